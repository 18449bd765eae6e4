"""One machine's disk: metadata rows and chunk segments.

Knows nothing of rings, peers or the network. May import only the base.

Start reading with `rows`, the key-value interface that everything above uses, and `segments`, the life of a chunk's bytes as
a state machine without I/O.

Rows:
    rows                the interface: get, scan, commit a batch -> durable
    sqlite              its implementation: one writer thread, group commit
    sqlite_log          checkpoints, which bound the log
    sqlite_failures     what each error of SQLite means, and which ones end the process
    sqlite_readers      reads, on the event loop and in threads
    sqlite_shrinking    gives free pages back to the file system
    sqlite_erasing      erases what the files still hold of deleted small objects
    sqlite_padding      extends and reads the log ahead of its commits, so that each needs one flush and no seek
    rowcache            notices reads that wait for the disk, and has threads wait in place of the loop
    sqlite_connections  the connections beneath both; schema and SQL

Chunks:
    segments            the state machine: allocated -> written -> synced -> named -> unnamed -> punched
    chunkfiles          the chunk store: threads that execute what `segments` decides, and verified reads
    segmentdir          the files of the segments: create, seal, punch, remove, scan
    records             what a chunk looks like on disk: the 64-byte header, its checksum, an extent's encoding
    blocks              the sums by which a range of a record is checked

The disk:
    datadir             the data directory: lock, layout, checks at start-up
    relocation          moves the database to another disk
    leftovers           sets aside stale files in a copy of the directory, and removes them later
    monitor             whether a disk is slow, or read-only
    rhythm              lets the writers of a hard disk share their flushes
    ballast             space that is given up when the disk is full, so that deletions still commit
    durable             atomic small files, directory syncs, and the end of the process when an fsync fails
    scratch             a temporary file, in which passes sort
    syscalls            system calls that Python does not offer in the form needed
    offline             a stopped peer's database and segments, read-only

docs/internals/formats.md lists the files of a data directory.
"""
