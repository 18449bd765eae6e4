"""Objects at an earlier time, with the rights of a request's sender. The rules are in `peer.objects.versions.past`.

past       reads and lists objects as they were
rewinder   makes them so again
progress   the order of its passes
"""
