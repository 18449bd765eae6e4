"""Which disks, machines and links may fail.

spread       how the table spreads copies over machines, and which machines may fail
zones        the machines on which members really run
seatmap      the same for the seats of a code, once for each epoch
coding       with a code: what may fail by the seats, usable space, and the progress of recoding
reach        who reaches whom, and what may fail for the peers that would remain
links        the words for links that are cut or lose packets
shared_rows  disks that hold the databases of several members
"""
