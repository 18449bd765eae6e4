"""Agreement: the ring that is in force, how the next one is decided, and which peers may vote.

epochs          one peer's epoch, and its vote on the next; start here
proposals       has the next epoch decided; says why a change of owners is safe while rows are written
earlier         the tables of earlier epochs, which show where chunks may still be
removal         has members admitted, and dead ones removed or replaced, also during a change that waits for them
raising         raises the ring's format level by itself
sizes           asks how much the ring holds, for changes that need room
progress        how far this peer has come as a new owner in a joint epoch
identity        keeps a peer that was started from an old copy of its data from voting
lineages        shows afterwards that such a copy has voted

May import `ring`, the modules directly in `peer.replication`, and the base modules of `peer`.
docs/internals/consensus.md describes a change of the ring step by step.
"""
