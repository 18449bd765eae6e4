"""Whether the cluster is healthy, why, and what to do.

health      the verdict: healthy, degraded or unavailable, and why
answers     the cluster's state in words: four questions with answers, and what to do
causes      what is wrong, with its disk or machine, for the headline
machines    the cluster by machine: how each is doing, and what to say and do about it
missing     what to do about missing machines and disks
keyless     peers that lack the master key, and who must keep running meanwhile
ailing      what to do about read-only and hanging disks, and which disks a change of the ring waits for
redundancy  whether every object has its copies
losses      how many objects are lost, and when scrub last looked
service     whether clients' requests keep failing by Atoll's own fault
opinions    whether the peers agree on who is alive
work        how the background workers are doing, and what holds them back
"""
