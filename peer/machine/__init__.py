"""One machine with all its disks: `atoll serve`. It runs one peer (`peer.runtime`) for each disk.

settings     the machine's options
whereabouts  which entry of `--join` this machine is, and its addresses
entering     makes members of new disks, in one epoch
founding     the protocol by which machines find their cluster, or agree to found it
newcomer     the directory of a disk that is not a member yet
"""
