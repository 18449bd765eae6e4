"""Gossip on real sockets: which members are alive, and at which address. Start reading at `service`.

service        runs `gossip.swim.Swim` with a UDP socket, the loop's timers and exchanges over TCP
datagrams      the UDP socket: every datagram is sealed
links          which members this peer itself reaches with packets of full size, and whose packets are lost
addressbook    the addresses of the other members, also after a restart

May import `gossip`, `peer.network.rpc.resolver` and the base modules of `peer/`.
"""
