"""What the kernel tells about a connection's round trip."""

import socket
from types import SimpleNamespace

from atoll.errors import Unavailable
from peer.base.roundtrips import FAR_S, MAX_GRACE_S, RoundTrips
from peer.base.tcpinfo import TcpInfo, tcp_info
from peer.network.rpc import sockets
from peer.network.rpc.sockets import tell_round_trip
from tests.support.network.rpc_world import pair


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


def test_the_kernel_counts_bytes_also_if_it_is_too_old_for_the_shortest_round_trip() -> None:
    class Linux44(socket.socket):
        def getsockopt(self, level, option, size):
            return super().getsockopt(level, option, size)[:144]

    with socket.create_server(("127.0.0.1", 0)) as server, Linux44() as old:
        old.connect(server.getsockname())
        with server.accept()[0] as new:
            old.sendall(bytes(10))
            new.recv(10, socket.MSG_WAITALL)
            new.sendall(bytes(20))
            old.recv(20, socket.MSG_WAITALL)
            assert (tcp_info(old).received, tcp_info(old).least_s) == (20, 0)
            assert tcp_info(old).acknowledged >= 10
            assert tcp_info(new).received == 10 and tcp_info(new).least_s > 0
    assert tcp_info(old) == TcpInfo()


def test_a_call_on_a_slow_line_outlasts_its_deadline_by_the_lines_delay(run, monkeypatch) -> None:
    """Goal (LINK-6), and no grace on a LAN."""

    async def main() -> None:
        async with pair() as (a, b):
            await a.call(b.id, "echo", 0)
            link = a.peers._routes[b.id].link
            assert sockets.grace_s(link._transport.get_extra_info("socket")) == 0
            monkeypatch.setattr(sockets, "tcp_info", lambda _: TcpInfo(present_s=9.0, least_s=0.04))
            answers = []
            link.call(("hold",), 10.0**9, answers.append)
            link.expire(10.0**9 + MAX_GRACE_S - 0.1)
            assert not answers
            link.expire(10.0**9 + MAX_GRACE_S)
            assert isinstance(answers[0], Unavailable)

    run(main())
