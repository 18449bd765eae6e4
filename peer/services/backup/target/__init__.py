"""Reads and writes the target of a backup: the folder or S3 bucket in which the backup is stored.

This package knows nothing of the cluster, so a restore needs only the target. Start at `names`, then read `folders` and
`store`. docs/internals/formats.md specifies every stored name and byte.

Each key has one **folder**, with three kinds of files, which are never modified:

- A **content** holds a version's bytes. Its name has a time at or after the version's modification, but no version id.
- A **record** holds a version's metadata. It is written after the content, and names it. Its own name has a digest of
  the metadata, so a listing shows what was copied. New tags or a new lock add a record.
- A **removal** is an empty file, which says that a version was deleted.

The name of a record or removal has a time and a **slot**: the version id, or NULL for all null versions, which replace one
another. Each file is in force for a **span** of time, until the next file of its slot supersedes it. **Pruning** deletes the
files that were superseded before the **horizon** (now minus the retention period), and old **orphans**: contents that no
record names.

names                the folder of each key, and the names of the files in it
hidden_names         encrypts the keys in those folders' names
folders              derives from those names a key's versions at any time, and what may be pruned
listings             the same in bounded memory, for a key with very many files
listing_database     the temporary database that holds such a long listing
recordings           keeps a listing of many keys in a temporary file
records              encodes the metadata of a version; reads and verifies metadata and contents
marks                control files: the backup's id, its writer, and its retention
claims               control files that say up to when the backup is complete
control              lists, decodes and deletes control files
creation             creates a backup, or takes one over
pruning              deletes old files, after recording that it does
identity             tells a target from its copies
serials              numbered files that show how far a cluster has written the backup
snapshots            digests that show whether and how the backup has changed since a restore
interruptions        the time spans for which the backup may lack states
inventory            the stored list of a target's files
inventory_check      finds the files on that list that the target has lost
store, opening       the storage interface and its addresses; choosing the implementation for an address
folder_store         the implementation for a local folder
folder_walk          lists a folder in the order of its inodes
prefetching          caches a folder's files in the disk's order, before a command reads them
batches              groups writes to a folder, so that they share disk flushes
s3_store, s3_requests, s3_faults    the implementation for S3; its HTTP client; classifying its errors
s3_past              a read-only view of an S3 target at an earlier time
escaping             a wrapper that escapes names which some S3 stores leave out of listings
ciphers, fast_age    encryption in the age format; faster code for X25519 keys
"""
