"""One machine with all its disks: `atoll serve`. It runs one peer (`peer.runtime`) for each disk.

supervisor   starts the peers, starts them again, and says when the machine is ready; start reading here
outage       tells the operator when no disk can be used
children     the processes that it forks
planner  the latest plan of the disks, from looks that may hang
settings     the machine's options
network_identity  which entry of `--join` this machine is, and its addresses
address      follows a new address of the machine
mounts       where a path lies: mount point, file system, disk
hardware     the disks below a file system, with model and serial number
mount_monitor  notices that an idle disk has failed
roster       what a machine remembers of its disks
disk_scan  reads what one path holds
roster_check  which of its disks are present, and which are absent
triage       which paths get a peer, and why the others do not
peer_options  the names, ports and options of the machine's peers
disks        decides what becomes of each path, and readies it
enrollment  makes members of new disks, in one epoch
bootstrap  the protocol by which machines find their cluster, or agree to found it
first_epoch  the first epoch, with the code that was asked for
admission    gets new disks into an epoch: the first, or one in which a seed admits them
new_disk  the directory of a disk that is not a member yet
"""
