"""Computes for status how much space is used and free, now and after a change of the ring. Start at `room`.

A member's `weight` is its nominal capacity in bytes. Its *room* is how many bytes it can hold, including those it has now.

room            how much more data fits on each disk and in the cluster
shortage        advises the operator on full data disks
database_disks  reports room and advice for disks that hold only databases
space           breaks the size of the disks down into files, redundancy, free space and so on
explain         adds titles and hints to that breakdown
memory          notes databases that outgrow the memory
forecast        estimates what a ring change writes, and the space and fault tolerance afterwards
"""
