"""The peer port: encrypted connections between peers, for calls, chunk transfers and gossip over TCP.

Start reading at `hello` (how every connection opens), then `link` (one call connection) and `peers` (all of them).

noise       the handshake and the ciphers; no I/O
frames      what the bytes look like; no I/O
hello       handshake and hellos, as a state machine without I/O
sockets     runs that state machine on a socket; dialling
resolver    host names to addresses, with a deadline
listener    accepts connections on the peer port
siblings    private connections between the peers of one machine
link        one call connection
peers       all call connections of this process, dialled on demand
bulkclient  transfers of chunk bytes: the calling end, threads over blocking sockets
wanlinks    paces the transfers to far machines; no I/O
bulkserver  the receiving end, a thread for each connection
bulksocket  one connection for bulk transfers, at either end
exchange    one gossip exchange, at both ends
stats       what is counted

May import the base modules of `peer/`, and no other package.
"""
