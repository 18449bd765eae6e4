"""Chunks: immutable bytes named by their hash, a copy at each of their owners.

    timings       the timeouts and delays of a put, and their order
    headers       the requests of bulk transfers
    rows          how the rows of chunks and references are encoded
    index         where each chunk is on the disk, and which rows are being committed
    damage        quarantines chunks, marks them as lost, and adopts found ones
    store         the chunks one peer holds: put, read, refer, remove
    unsynced      what the store has written and not yet synced, and its flushes
    shared        what the puts and gets of one peer share: the store and the connections
    put, get      sends one chunk to its owners; fetches it from them
    patience      whether a put keeps waiting for a peer, or skips it
    ownwrites     the queue of puts for this peer's own disk
    readahead     fetches the chunks of a download before they are needed
    spread        spreads large reads over the disks of this machine
    window        the chunks of one request, written now and confirmed later
    receipts      which peers have written these chunks, and which have confirmed them
    confirm       sends and handles the message CONFIRM
    ranges        fetches a byte range of a copy or a fragment from another peer
    refer         adds references to many chunks that are stored already
    coordinator   what other packages use: `Chunks`

May import the base of `peer.replication`, and `fragments`. Start at `coordinator`; follow a put through `put` to `store`.
"""
