"""What a peer knows about the cluster, and what it reports to other peers and to clients. Nothing here deals with HTTP.

The types of these reports are in `peer.base.reports`. Start at `cluster`, then `members`.
Status is made in three steps: `members` collects facts, `verdict` finds faults, and `faults` and `summary` word them.

- A *member* is a peer with one disk, and its `zone` is the name of its machine. It is *served* if the supervisor,
  `atoll serve`, runs it. Status is *by machine* if it lists machines with their disks, rather than single peers.
- Gossip says which members are *living*: alive or suspect. When a member is *polled*, it sends a *report* about itself;
  `infos` and `reports` hold these by member id. A living member that did not answer the last poll is *silent*.
- The *verdict* is healthy, degraded or unavailable. A fault has a health `code`. It is a *reason* if it worsens the
  verdict, because copies may be missing or requests fail, and otherwise a *warning*. Both are a `Fault` here, and a `Reason`
  in the API.
- *Advice* is a fixed text, or *steps* that `faults.advice` words; the API calls it a `remedy`. A step's `purpose` is free
  text for its sentence. A step with `otherwise=CASE` reads "If CASE, ...", and begins an alternative to those before it.
- In the API, a `standing` is a state as text (`word`) with its severity (`look`).
- After a ring change, a new owner first *merges* a partition's metadata, and then *fetches* its chunks, which can outlast
  the change. *Recoding* converts stored data to the code and the seats that the ring prescribes.

cluster          the cluster as one peer sees it: answers most of /v1/cluster
members          a snapshot of what is known about the cluster at one moment
member_states    the base of a snapshot: which members are dead, behind, full and so on
overview         assembles the answer of /v1/cluster
readiness        why this peer should not get requests from clients
nodes            the entry of each member in the list of nodes
standing         sums up a member's state in a word and a severity
opinions         whether the peers agree on who is alive
stopping         whether members can be stopped without harm
poller           asks the members for their reports about themselves
deltas           compresses a report against the previous one
starts           recognises a cluster whose peers have just started
estimates        words shares and durations that are only estimates
disks            the disks of machines under `atoll serve`, and their faults
backups          the state of each backup, and its faults
precautions      notes that no backup or alert is set up, or that a former member's database is left
restores         the status of an unfinished restore
reasons          the health rules that need only the peers' own reports
distances        the round-trip times between machines
endpoints        the addresses at which clients reach the members
self_healing     sums up and words hinted handoff, read repair, anti-entropy and moving data
workers          lists and controls the background workers of all peers

verdict/         finds the faults, and decides whether the cluster is healthy
faults/          the kinds of faults, and their messages and advice
summary/         the title, four questions with their answers, and what to do first
tolerance/       which disks, machines and links may fail
capacity/        free space, now and after a change of the ring
placement/       which peers own what, and changes of the ring
timeline/        events, journals, and figures over time
local/           what this peer reports about itself

May import `ring`, `peer.network.membership`, `peer.objects`, `peer.replication`, `peer.storage`, `peer.network.tls` and the
base.
"""
