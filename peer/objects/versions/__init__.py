"""The versions of a key. Start at `history`.

history       the versions of a key that are not current
listing       the versions of a bucket, in pages
locks         versions that cannot be removed for a time
past          what a key held at an earlier time
rewind        the writes of a rewind
from_backup   puts a version from a backup back at its place
"""
