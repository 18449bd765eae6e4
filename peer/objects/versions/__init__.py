"""The versions of a key. Start at `history`.

history       noncurrent versions
listing       the versions of a bucket, in pages
locks         object lock: retention and legal holds
replaced      what a version records about those before it
past          what a key held at an earlier time
rewind        the writes with which `peer.services.rewind` returns a key to an earlier state
from_backup   restores a version from a backup to its position in the history
"""
