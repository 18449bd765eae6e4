"""Sends mails and codes to users. Start at `outbox`.

outbox   sends mails and codes in the background
notices  mails about new shares and received files, and their limits
texts    the texts of mails
smtp     sends mails through a mail server
hook     a command or URL of the operators that sends codes
"""
