"""What a peer knows about the cluster, and what it reports to other peers and to clients. Nothing here deals with HTTP.

The records are in `peer.reports`. Start at `cluster`, then `members`.

cluster          the cluster as one peer sees it: answers most of /v1/cluster
members          a snapshot of all members
infos            asks the members what they report about themselves
health           the verdict: healthy, degraded or unavailable, and why
spread           how the table spreads copies over machines, and which machines may fail
reach            who reaches whom, and what may fail for the peers that would remain
links            the words for links that are cut or lose packets
seatmap          the same for the seats of a code, once for each epoch
coding           with a code: what may fail by the seats, usable space, and the progress of recoding
machines         the cluster by machine: how each is doing, and what to say and do about it
disks            the disks of machines under `atoll serve`, and their faults
shared_rows      disks that hold the databases of several members
answers          the cluster's state in words: four questions with answers, and what to do
partitions       the class of each partition, for maps of the ring
standing         how one peer is doing, in a word
opinions         whether the peers agree on who is alive
work             how the background workers are doing, and what holds them back
plans            what a change of the ring means: how full the peers get, and what may fail afterwards
room             how much more the disks and the cluster can take
growth           the stored data of the last 30 days, and when the cluster is full
forecast         what a change of the ring writes, and the space and safety that a code gives
backups          how each backup stands, and the warnings about it
reasons          a sentence for each fault of a peer
service          whether clients' requests keep failing by Atoll's own fault
losses           how many objects are lost, and when scrub last looked
redundancy       whether every object has its copies
endpoints        where clients reach the members
ringview         the owners of every partition
lookup           the owners of one key, and the copies they hold
workers          background workers of all peers, and commands to them
ringadmin        plans and makes the changes of the ring that operators ask for

events           changes as they happen, for clients that follow
rates            requests a second
history          requests and latencies of the last hour
journal          past events for operators: the entries of this peer, and those of all peers merged
reporter         writes a peer's own journal
health_journal   writes the entries about the cluster's health

about            what this peer reports about itself
arrivals         the peers that wait to be admitted
sources          the parts of the peer that `about` reads
interface        its IP and MAC address
vitals           the condition of disk and event loop, as flags in gossip
looplag          detects that the event loop stands still

May import `ring`, `peer.membership`, `peer.objects`, `peer.replication`, `peer.storage`, `peer.tls` and the base.
"""
