"""Reads and restores objects as of an earlier time, with the sender's rights. The rules are in `peer.objects.versions.past`.

past       reads and lists objects as they were
rewinder   restores them to that state
progress   the order of a rewind's passes
"""
