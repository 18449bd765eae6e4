"""Which members are alive: SWIM with the Lifeguard extensions, as a state machine without I/O.

Start at `swim`: events go in (a datagram, an exchange, the passing of time), messages and changes come out.

swim            one member's state machine; the others below are its parts
config          every number, with its reason
members         what this member believes about the others, and which belief overrules another
roster          a set of members to draw from in random order
probe           finds failures: a ping, then indirect pings and a probe over TCP, then an accusation
suspicion       how long an accused member may defend itself; then `swim` declares it dead (`Swim._on_due`)
awareness       how far this member trusts its own view
broadcast       the queue of news to pass on
pushpull        compares whole memberships over TCP
host            the interface through which these parts use `swim`
timers          deadlines on a clock that stops while the process does not run

The wire:
record          what a member states about itself
messages        what a datagram can carry
codec           datagrams as bytes
exchange        whole memberships as bytes, over TCP
keyring         seals datagrams
errors          raised for bytes that cannot be used

Nothing here imports another package of Atoll, reads a clock, opens a socket, starts a thread or draws randomness of its
own. `peer/network/membership/service.py` runs it on real sockets; `tools/lab/sim/gossip` runs thousands of members in
virtual time.

Gossip says which members are alive. It never decides which members own which partitions.
"""
