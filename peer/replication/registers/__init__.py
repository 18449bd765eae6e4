"""Registers: each piece of metadata is a key whose value changes only by consensus among its owners (CASPaxos).

coordinator     changes and reads a register through its owners; start here
turns           one request at a time changes a key through this peer
tickets         the coordinators of a busy key take turns, too
refusals        when a round without a majority is tried again, and its error otherwise
judges          common decisions of a change: delete a value, or replace it if it is still the same
acceptor        one owner: promises, accepts, answers reads
promises        the acceptor's promises, in memory under one durable bound
gates           the row that says whether a shard of a bucket takes requests
sums            what the rows weigh, by label and partition
floors          the ballot below which the owners of a partition keep no tombstones
scan            listings: ordered pages over the shards of a key space
index           this owner's keys in order across the shards
seek            listings by that index, in which a folder costs a seek

May import `ring`, the modules directly in `peer.replication`, and the base modules of `peer`.
"""
