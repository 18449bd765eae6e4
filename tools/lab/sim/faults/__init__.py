"""What goes wrong in a cluster. Each module adds faults to the class of the one below it.

Modules:
    minority              faults of a minority only, which no client may notice
    nemesis               draws the faults from the seed; those of network, processes and disks
    codes                 an erasure code is set and changed; drained members, disks at their floor
    zones                 faults of whole machines with several peers
    changes               changes of the ring as faults
    lagging               owners that miss writes in turns, beside the other faults
    striking, survival    which peer a fault may strike; which data may be destroyed without breaking a promise
"""
