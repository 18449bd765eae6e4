"""Whether the cluster is healthy, why not, and what to do. Start at `health`.

health         runs the rules, and decides the verdict: healthy, degraded or unavailable
rules          the health rules, in tables
assessment     what the rules share: the partitions by state, and how many peers may fail
clocks         the rule about wrong clocks
keyless        peers that lack the master key
losses         objects that cannot be read any more
service        requests that keep failing through Atoll's own fault
machines       the state of each machine, and who joins or leaves
may_fail       the warnings that a disk or a machine must not fail
peer_remedies  chooses the remedies that bring back, remove or add peers
missing        adds steps to the reasons about missing machines and disks
outages        the steps that bring back, replace or remove one missing machine or disk
last_resort    the steps if data is unreachable, and the missing members do not come back
stalled_disks  the steps for read-only and hanging disks
redundancy     whether every object has all its copies
"""
