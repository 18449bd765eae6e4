"""Registers: each piece of metadata is a key whose value changes only by consensus among its owners (CASPaxos).

coordinator     changes and reads a register through its owners; start here
turns           serializes this peer's requests for one key
tickets         orders the coordinators that compete for a busy key
refusals        whether to retry a round without a majority, and which error to raise
judges          common change functions (a *judge* maps the current value to the next): delete, compare-and-swap
acceptor        one owner: promises, accepts, answers reads
promises        the acceptor's promises, in memory under one durable bound
shard_gates     the row that says whether a shard of a bucket takes requests
sums            usage totals of the rows, by label and partition
floors          the ballot below which the owners of a partition keep no tombstones
scan            listings: ordered pages over the shards of a key space
index           a local index of this owner's keys, sorted across the shards
seek            listings that use the index, and skip a folder with one seek

May import `ring`, the modules directly in `peer.replication`, and the base modules of `peer`.
"""
