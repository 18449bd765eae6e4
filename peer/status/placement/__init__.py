"""Which peers own what, and changes of the ring.

ringview    the owners of every partition
partitions  the class of each partition, for maps of the ring
lookup      the owners of one key, and the copies they hold
ringadmin   plans and makes the changes of the ring that operators ask for
rezoning    gives a disk that was moved the zone of its new machine
"""
