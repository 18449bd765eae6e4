"""Share links, and shares with people.

shares     /v1/shares: share links, for their users
guests     /s/...: share links, for people who have one
receiving  stores the files that guests send to a link
"""
