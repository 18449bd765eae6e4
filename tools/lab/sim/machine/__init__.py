"""What a process gets in place of a machine, and what the parts of one run share.

Modules:
    machines              the one simulated machine: start, pause, crash, disk and clock
    host                  such a machine with the product's peer in its process
    stand_ins             what that peer gets in place of the parts that are not simulated
    loop, env             time; one process, which can pause, die and have a wrong clock
    network, lines, disk  messages between peers; slow uplinks of machines; metadata rows
    bulk, extents         transfers and files of chunk bytes
    motor, scratch        a disk that spins down and up; a temporary file
    run, result, story    the base of every world; its result; its events in words
"""
