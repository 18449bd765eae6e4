"""Reads and restores objects as of an earlier time, with the sender's rights. The rules are in `peer.objects.versions.past`.

past       reads and lists objects as they were
rewinder   restores them to that state, by adding versions and delete markers (a *rewind*)
progress   the order of a rewind's passes, and the state that one request hands to the next
"""
