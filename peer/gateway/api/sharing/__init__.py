"""Share links, and shares with people.

shares     /v1/shares: creates, lists, changes and revokes them
moves      /v1/shares/moves: lets them follow renamed files
news       /v1/shares/seen: what a user has not looked at yet
bodies     the JSON of /v1/shares
parties    the sender of a request, and a share's maker and recipient
guests     /s/...: serves share links to their visitors
receiving  stores the files that guests send to a link
"""
