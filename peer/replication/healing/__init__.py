"""Background workers that restore every missing copy. Each works in small steps (`peer.jobs.workers`).

Start at `antientropy`. It is enough to make all owners hold the same in the end. The other workers get there sooner, or
handle what a comparison of owners does not show.

antientropy     compares with the other owners, and fetches every copy that is missing here
chunksync       how it fetches a missing chunk
fragmentsync    the same among the holders of fragments
ratelimit       keeps the limit on its bytes between machines equal on all peers
countdown       how long that fetching still takes
coder/          brings copies and fragments into the form that the epoch asks for
handoff         delivers hints: fetches what this peer missed while it was away
scrub           reads everything on this peer's disks, and repairs what is damaged
elevator        the order in which it reads: that of the disk
bodies          the same for inline bodies
indexing        builds the index of keys, and checks it against the rows
adoption        makes new rows for chunks whose database was lost

transition      a change of the ring: moves partitions to their new owners, and ends the joint epoch
merging         how a new owner takes over registers from the old ones
witness         remembers for status whether the last changes were planned
eviction        removes members that have been dead for too long
departure       stops this peer when the ring has removed it
mirror          when one of two members may go on without the other
release         when the others can do without a peer whose disk is read-only or hangs
recovery        merges what the survivors hold, after an operator's override of a lost majority

service         builds and runs the workers of one peer: where the peer's process meets this package
storage         what the workers use of this peer's disks

May import everything in `peer.replication`. Deleting garbage is the job of `peer.replication.garbage`.
"""
