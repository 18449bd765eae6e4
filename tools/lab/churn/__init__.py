"""Hundreds of members that come and go, on virtual time: gossip, the ring and its changes together.

Each member is the product's `Core`, with the state machine of gossip and its codec. Of its workers only those run that
complete changes of the ring and remove dead members. Every partition holds a register that clients keep changing,
so that a change of the ring takes two epochs and new owners have something to merge. There are no chunks.

    machine    the simulated machine, with gossip
    fleet      all machines, the network between them, and a record of which machine was away when
    faults     what goes wrong, and what operators do
    clients    a light load of registers, and what was acknowledged
    judge      what must hold, at every change and at the end
    run        one seeded run
    command    `atoll sim ring-churn`
"""
