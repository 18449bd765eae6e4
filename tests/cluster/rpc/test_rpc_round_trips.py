"""What the kernel tells about a connection's round trip."""

from __future__ import annotations

import socket
from types import SimpleNamespace

from peer.base.roundtrips import FAR_S, RoundTrips
from peer.rpc.sockets import tell_round_trip


def test_the_kernel_times_tcp_connections() -> None:
    trips, session = RoundTrips(), SimpleNamespace(theirs=SimpleNamespace(member_id="a", boot=1))
    with socket.socket(socket.AF_UNIX) as private, socket.socket() as unconnected:
        for sock in (private, unconnected):
            tell_round_trip(sock, session, trips.measured)
    assert not trips.known_s
    with socket.create_server(("127.0.0.1", 0)) as server:
        for _ in range(5):
            with socket.create_connection(server.getsockname()) as sock:
                tell_round_trip(sock, session, trips.measured)
    assert 0 < trips.of("a") < FAR_S
