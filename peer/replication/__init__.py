"""Replication: the protocols that keep N copies of all metadata and chunks, and agree on where they belong.

Start at `registers.coordinator`, which shows how a key changes, then `replica`, which receives the messages.

Each line may import only the lines above it:

    ballot, keys, value             what a register holds
    record, fields, messages        the requests between replicas, checked when they arrive, and their replies
    env                             clock, randomness, network and disk as interfaces
    tally                           counts completed repairs
    meta                            what a peer stores about itself, with checksums
    quorum                          owners and their majorities; rounds of messages to owners
    selection                       the choice of replicas: which to ask first, when to give up
    spinup                          lets requests wait for disks that spin up
    hints                           durable notes that an owner missed a write; `healing.handoff` delivers them
    agreement/                      epochs and identity: the ring in force, and which peers may vote
    registers/                      metadata: owner, coordinator, listings
    chunks/, fragments/             the bytes of objects, as copies or coded: owner and coordinator
    copying/                        finds and fetches the differences between two owners
    garbage/                        removes chunks that nothing references, and old tombstones
    replica                         one peer's registers, epochs and identity together
    timekeeper                      reads the clocks of other peers
    ownrows                         this peer's copies of rows, for workers that look for something to do
    healing/                        the workers that restore missing copies and carry out changes of the ring

Besides, all may import `ring`, the base modules of `peer`, `peer.base.jobs` and `peer.storage.records`. Time, randomness,
sockets and files are used only through `env`, so that the simulator runs the same code. `peer.runtime.core` and
`peer.replication.healing.service` build all of it.
"""
