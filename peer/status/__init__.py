"""What a peer knows about the cluster, and what it reports to other peers and to clients. Nothing here deals with HTTP.

The records are in `peer.reports`. Start at `cluster`, then `members`.

cluster          the cluster as one peer sees it: answers most of /v1/cluster
members          a snapshot of all members
poller           asks the members what they report about themselves
deltas           sends a report as its difference from the last one
disks            the disks of machines under `atoll serve`, and their faults
node_status      how one peer is doing, in a word
backups          how each backup stands, and the warnings about it
precautions      notes about a missing backup or alert
restores         what status says of an unfinished restore
reasons          a sentence for each fault of a peer
distances        the round trips between machines
endpoints        where clients reach the members
workers          background workers of all peers, and commands to them

verdict/         whether the cluster is healthy, why, and what to do
tolerance/       which disks, machines and links may fail
capacity/        free space, now and after a change of the ring
placement/       which peers own what, and changes of the ring
timeline/        events, journals, and figures over time
local/           what this peer reports about itself

May import `ring`, `peer.membership`, `peer.objects`, `peer.replication`, `peer.storage`, `peer.tls` and the base.
"""

from peer.base import moved

moved.keep(__name__, "verdict", "health answers machines redundancy losses service opinions work")
moved.keep(__name__, "tolerance", "spread seatmap coding reach links shared_rows")
moved.keep(__name__, "capacity", "room forecast plans")
moved.keep(__name__, "placement", "ringview partitions lookup ringadmin")
moved.keep(__name__, "timeline", "events journal reporter health_journal rates history growth")
moved.keep(__name__, "local", "about sources arrivals interface vitals looplag")
