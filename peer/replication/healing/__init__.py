"""Background workers that restore every missing copy. Each works in small steps (`peer.base.jobs.workers`).

Start at `antientropy`. It alone makes the owners converge eventually. The other workers get there sooner, or
handle what a comparison of owners does not show.

antientropy     compares with the other owners, and fetches every copy that is missing here
chunksync       compares chunk references, and fetches missing chunks
fragmentsync    compares fragment references, and rebuilds missing fragments
ratelimit       distributes the bandwidth limit between machines to all peers
countdown       estimates how long anti-entropy needs to catch up
coder/          converts and moves copies and fragments to match the epoch's code and seats
handoff         delivers hints: fetches what this peer missed while it was away
scrub           reads everything on this peer's disks, and repairs what is damaged
elevator        sorts chunks into disk order for scrub
bodies          sorts inline bodies into database order for scrub
indexing        builds the index of keys, and checks it against the rows
adoption        makes new rows for chunks whose database was lost

transition      a change of the ring: moves partitions to their new owners, and ends the joint epoch
merging         how a new owner takes over registers from the old ones
witness         records for status whether the last changes of the ring were planned
eviction        removes members that have been dead for too long
former          records why a member has left, so that one that was removed on request stays out
departure       stops this peer when the ring has removed it
mirror          decides when one of two members may continue without the other
release         decides when a peer whose disk is read-only or hangs may exit
override_merge  merges what the survivors hold, after an operator's override of a lost majority

service         builds and runs the workers of one peer; the entry point for the peer's process
storage         the workers' interface to this peer's disks

May import everything in `peer.replication`. Deleting garbage is the job of `peer.replication.garbage`.
"""
