"""The deterministic simulator: the real code of peers on virtual time, and the checkers that judge it.

It may import every room; only other tools and tests import it. Start reading with `world`, one seeded run of a cluster.

Runs:
    world            a cluster of registers: clients work while faults strike, then everything is read and judged
    object_world     the same with whole peers: objects, chunks, garbage collection
    backup_world     whole peers that keep a backup
    chunk_world      one peer's chunk store, while the power fails
    object_day       a long run of whole peers, which heal at the intervals of real ones
    versions         a model of the protocol that keeps several versions of one key
    version_world    random schedules of that model
    machine_world    machines that found a cluster
    batch, object_batch    many seeds: totals of faults and safeguards
    run              what the parts of one run share
    result, story, spell   the result of a run, and its events in words
    command          `atoll sim`
    hours, background      the progress of long runs, from a thread
    gossip_sim, gossip_world, gossip_air    gossip alone, with thousands of members
    ring_table       figures of the ring
    space_table      what typical clusters hold with a code

Clients and faults:
    workload         clients that remember every answer
    object_run       the values that clients of whole peers write, and their requests
    object_uploads   puts in parts, through several peers
    object_versions  clients of a bucket that keeps versions
    faults           what goes wrong, drawn from the seed
    ringfaults       changes of the ring as faults
    machinefaults    faults of whole machines with several peers
    codefaults       an erasure code is set and changed; drained members, disks at their floor
    striking         the base of these: which peer a fault may strike, and for how long
    schedules, ringschedules, ringmachines, codeschedules    directed runs, for violations that random faults seldom cause
    survival         which data may be destroyed without breaking a promise

Judges:
    linear           the history of one key is linearizable (P3)
    versioned        the history of one key with versions is linearizable (P3)
    listing          a page of a listing agrees with the keys' histories (P4)
    backup_judge     the target holds what is claimed, and loses nothing too early (BACKUP-1, BACKUP-2)
    object_end       after all faults, owners and holders have exactly what heads name
    margins          with a code: no acknowledgement or deletion leaves less redundancy than promised (P2)
    wholeness        with a code: status says "whole" only if it is so (P7)
    holdings         which copies and fragments the disks hold
    damage           how much of a disk is damaged
    control          removes one safeguard from outside; the judges must notice
    register_controls, object_controls, version_controls, founding_controls, backup_controls, chunk_controls    the lists

What a peer gets in place of a machine:
    machine          the one simulated machine: start, pause, crash, disk and clock
    loop, env        time; one process, which can pause, die and have a wrong clock
    network, belief  messages between peers; what gossip reports
    disk, extents    metadata rows; chunk bytes
    bulk             transfers of chunk bytes
    files            a directory of files that loses unsynced blocks in a crash
    chunkfiles       the chunk store on such files
    cluster, founding    the peers, and their first ring
    object_store     what a whole peer has besides its registers
    expiry           its worker that lets objects expire, with its deletions recorded
    notified         the target of its notifications
    target           the target of a backup, in memory
"""
