"""Chunks: immutable bytes named by their hash, a copy at each of their owners.

    timings       the timeouts and delays of a put, and their order
    headers       the requests of bulk transfers
    rows          how the rows of chunks and references are encoded
    index         where each chunk is on the disk, and which rows are being committed
    damage        quarantines chunks, marks them as lost, and adopts found ones
    store         the chunks one peer holds: put, read, refer, remove
    unsynced      what the store has written and not yet synced, and its flushes
    shared        what the puts and gets of one peer share: the ways to the owners
    put, get      one chunk on its way to its owners, and from them
    patience      whether a put waits for a holder, or passes it by
    ownwrites     the queue of puts for this peer's own disk
    readahead     fetches the chunks of a download before they are needed
    spread        spreads large reads over the disks of this machine
    window        the chunks of one request, written now and confirmed later
    receipts      who has written them, and who has confirmed
    confirm       the message that confirms, at both ends
    ranges        a range of a copy or a fragment on its way from another peer
    refer         references to many chunks that are stored already
    coordinator   what other packages use: `Chunks`

May import the base of `peer.replication`, and `fragments`. Start at `coordinator`; follow a put through `put` to `store`.
"""
