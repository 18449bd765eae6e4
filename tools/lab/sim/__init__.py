"""The deterministic simulator: the real code of peers on virtual time, and the checkers that judge it.

It may import every package; only other tools and tests import it. Start reading with `machine.host`, then
`registers.world`, one seeded run of a cluster.

What the simulators share:
    machine          the one simulated machine: time, process, network and disk
    cluster          such machines as peers in a ring
    faults           what goes wrong, drawn from the seed
    judges           whether the clients' answers are linearizable
    control          removes one safeguard from outside; the judges must notice
    limits           makes pages, batches, queues and caches tiny, also from outside
    batch            many seeds: totals of faults and safeguards
    command          `atoll sim`
    hours, background    the progress of long runs, from a thread

The simulators, each with its `world`:
    registers        peers that hold only registers
    objects          whole peers: objects, chunks, garbage collection
    backup           whole peers that keep a backup
    versions         a model of the protocol that keeps several versions of one key
    founding         machines that found a cluster
    chunks           one peer's chunk store, while the power fails
    gossip           gossip alone, with thousands of members

Figures:
    ring_table, space_table    balance and movement of the ring; what typical clusters hold with a code
"""
