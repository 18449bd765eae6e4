"""Free space, now and after a change of the ring.

room      how much more the disks and the cluster can take
shortage  what to do about disks that are full
space     where the space went: the figures
explain   that table, and the note about old uploads, in words
forecast  what a change of the ring writes, and the space and safety that a code gives
plans     what a change of the ring means: how full the peers get, and what may fail afterwards
"""
