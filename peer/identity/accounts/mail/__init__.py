"""Sends mails and codes to users. Start at `outbox`.

outbox   sends mails and codes in the background
notices  mails about new shares and received files, and their rate limits
texts    the texts of mails
smtp     sends mails through a mail server
hook     sends codes through a configured command or URL
"""
