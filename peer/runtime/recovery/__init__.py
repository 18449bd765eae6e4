"""Recovers data when the cluster itself cannot: reads the disks of stopped peers, and installs an operator's override.

May import `peer.storage`, `peer.replication`, `peer.objects`, `ring` and the base. `atoll recover`
uses `export` and `override`, `atoll chaos` uses `audit`.

Start reading with `disks`.

    disks       the data directory of one stopped peer, read-only; an index of all chunks in several of them
    decoding    a chunk from any k of its fragments
    export      the objects that several such directories hold, each in its newest version
    override    a new generation of the ring without the peers that are lost for good
    watermark   the file by which a disk shows that its database was replaced by an older copy
    stale_log   whether the database's write-ahead log may be applied
    audit       counts missing copies in data directories, also while their peers run
"""
