"""A supervisor such as systemd is told when a peer is ready, alive and stopping (sd_notify)."""

import asyncio
import os
import signal
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from peer.runtime.notify import Supervisor
from tests.support.cluster.world import ClusterWorld
from tests.support.deploy.sd_notify import Listener
from tests.support.waiting import DEADLINE_S, wait_until


@pytest.fixture
def listener(tmp_path: Path) -> Iterator[Listener]:
    found = Listener(tmp_path / "notify")
    yield found
    found.close()


def test_ready_is_sent_once_and_a_status_only_when_it_changes(listener: Listener) -> None:
    """Goal: READY is sent once, as soon as the peer waits for nothing. A status is sent only when it changes."""
    waits = ["waiting for the other peers"]
    supervisor = Supervisor({"NOTIFY_SOCKET": str(listener.path)})
    supervisor.report()
    supervisor.set_peer(lambda: waits, "serving at 127.0.0.1:7401")
    supervisor.report()
    supervisor.report()
    assert listener.hear() == [{"STATUS": "starting"}, {"STATUS": "waiting for the other peers"}]
    waits.clear()
    supervisor.report()
    waits.append("out of the ring")
    supervisor.report()
    waits.clear()
    supervisor.report()
    assert listener.hear()[2:] == [
        {"READY": "1", "STATUS": "serving at 127.0.0.1:7401"},
        {"STATUS": "out of the ring"},
        {"STATUS": "serving at 127.0.0.1:7401"},
    ]
    supervisor.set_peer(None)
    supervisor.report()
    assert listener.hear()[-1] == {"STATUS": "coming back under a new id"}


def test_a_peer_that_stops_before_it_is_ready_never_sends_ready(listener: Listener) -> None:
    """Goal: a peer that stops before it was ready never sends READY, and its last status says that it is stopping."""
    supervisor = Supervisor({"NOTIFY_SOCKET": str(listener.path)})
    supervisor.set_peer(list, "serving")
    supervisor.stopping(10.0)
    supervisor.report()
    assert listener.hear() == [{"STOPPING": "1", "STATUS": "stopping: requests in flight get 10 s"}]


def test_a_message_that_meets_a_full_queue_is_sent_again(listener: Listener) -> None:
    """Goal: a message that finds the supervisor's queue full is sent again later."""
    supervisor = Supervisor({"NOTIFY_SOCKET": str(listener.path), "WATCHDOG_USEC": "1000000"}, pid=1)
    sent = 0
    with pytest.raises(BlockingIOError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as other:
        other.setblocking(False)
        while True:
            other.sendto(b"NOISE=1", str(listener.path))
            sent += 1
    supervisor.set_peer(list, "serving")
    supervisor.report()
    assert len(listener.hear()) == sent and not listener.values("READY")
    supervisor.report()
    assert listener.values("READY") == ["1"] and listener.values("STATUS") == ["serving"]


def test_watchdog_messages_are_sent_repeatedly_if_watchdog_pid_matches(listener: Listener) -> None:
    """Goal: the watchdog gets several messages within its interval, from the event loop, also before a peer is running. If
    WATCHDOG_PID names another process, none is sent."""
    environment = {"NOTIFY_SOCKET": str(listener.path), "WATCHDOG_USEC": "40000", "WATCHDOG_PID": "7"}
    assert Supervisor(environment, pid=8).watchdog_s is None
    supervisor = Supervisor(environment, pid=7)
    assert supervisor.watchdog_s == 0.04

    async def scenario() -> None:
        following = asyncio.create_task(supervisor.follow())
        await asyncio.to_thread(wait_until, lambda: len(listener.values("WATCHDOG")) >= 5, "signs of life")
        following.cancel()

    asyncio.run(scenario())
    assert not listener.values("READY")


def test_a_missing_supervisor_raises_no_error(tmp_path: Path) -> None:
    """Goal: without a supervisor, or if its socket is gone, nothing is raised."""
    asyncio.run(asyncio.wait_for(Supervisor({}).follow(), DEADLINE_S))
    for address in (str(tmp_path / "nowhere"), "not a path", "vsock:2:1"):
        gone = Supervisor({"NOTIFY_SOCKET": address})
        gone.report()
        gone.stopping(1.0)


def test_an_address_with_a_leading_at_sign_is_an_abstract_socket() -> None:
    """Goal: an address that begins with @ is a socket in the abstract namespace."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as there:
        there.bind(f"\0atoll-test-{os.getpid()}")
        there.settimeout(DEADLINE_S)
        Supervisor({"NOTIFY_SOCKET": f"@atoll-test-{os.getpid()}"}).report()
        assert there.recv(100) == b"STATUS=starting"


def test_a_real_peer_sends_ready_watchdog_and_stopping_in_order(tmp_path: Path) -> None:
    """Goal: a real peer sends READY once it serves, then watchdog messages, and STOPPING at its end. After a restart without
    a majority it sends READY only when the majority is back."""
    listener = Listener(tmp_path / "notify")
    told = {"NOTIFY_SOCKET": str(listener.path), "WATCHDOG_USEC": "400000"}

    def under(index: int) -> list[str]:
        return ["/usr/bin/env", *(f"{name}={value}" for name, value in told.items())] if index == 1 else []

    with ClusterWorld(tmp_path / "peers", under=under) as world:
        wait_until(lambda: listener.values("READY") == ["1"], "it is ready")
        wait_until(lambda: len(listener.values("WATCHDOG")) > 4, "it gives signs of life")
        serving = f"serving at 127.0.0.1:{world.place(1).api_port}"
        wait_until(lambda: listener.values("STATUS")[-1] == serving, "nothing is waited for")
        world.signal(1, signal.SIGTERM)
        wait_until(lambda: listener.values("STOPPING") == ["1"], "it says that it stops")
        assert world.stop(1) == 0 and listener.values("READY") == ["1"]
        world.kill_all()
        world.start(1)
        waits = "waiting for the other peers to confirm this peer's identity"
        wait_until(lambda: listener.values("STATUS")[-1] == waits, "it says what it waits for")
        assert listener.values("READY") == ["1"]
        world.start(0)
        wait_until(lambda: listener.values("READY") == ["1", "1"], "with a majority it is ready")
        world.signal(1, signal.SIGKILL)
    listener.close()


def test_atoll_serve_is_told_whenever_a_peer_begins_or_ceases_to_serve() -> None:
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with ours, theirs:
        supervisor, heard = Supervisor({}, link=ours), []
        for waits in (["not joined yet"], [], ["out of the ring"], []):
            supervisor.set_peer(waits.copy, "at work")
            supervisor.report()
            heard.append("SERVING=1" in theirs.recv(1000).decode().split("\n"))
    assert heard == [False, True, False, True]
