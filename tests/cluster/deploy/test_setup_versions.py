"""Setup refuses an upgrade beside peers that are too old, and during a change of a ring below the floor."""

import asyncio
import json
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from io import BytesIO
from pathlib import Path
from unittest.mock import Mock

import pytest

from atoll.errors import Conflict
from peer.network.rpc.hello import Hello
from peer.network.rpc.listener import Listener
from peer.network.rpc.peers import Peers
from peer.replication.messages import Failed
from peer.runtime.local_keys import keys_of
from peer.runtime.recovery.disks import Disk
from peer.runtime.recovery.override import ring_note, write_ring
from peer.storage.datadir import CLUSTER_FILE
from ring.changes import joined, joint_of
from ring.epoch import Epoch
from ring.levels import FLOOR, WIRE_LEVEL
from ring.members import Member
from tests.support.deploy.stand_in import LocalHost, LocalHosts
from tools.clikit import local_peer
from tools.clikit.recovery_kit import CLUSTER
from tools.setup import steps
from tools.setup.host import Host, observe_host
from tools.setup.versions import MIN_WIRE_LEVEL, Versions

pytestmark = pytest.mark.slow
OLD, EARLIER, THIS = MIN_WIRE_LEVEL - 1, MIN_WIRE_LEVEL, WIRE_LEVEL


class Stopped:
    """A stopped machine whose ring has a second one."""

    def __init__(self, machine: LocalHost) -> None:
        self.machine = machine
        with Disk(machine.disk) as disk:
            self._base = replace(disk.epoch(), root_secret_key="plain", format_level=FLOOR)
        (self.own,) = self._base.members
        self.other = replace(self.own, id="ab" * 8, name="nas-2", zone="nas-2", host="127.0.0.3")

    def store_ring(self, level: int, *, is_changing: bool) -> None:
        base = replace(self._base, format_level=level)
        ring: Epoch = joined(base, self.other)
        ring = joint_of(base, ring) if is_changing else ring
        asyncio.run(write_ring(self.machine.disk / "rows/atoll.db", ring, ()))
        file = self.machine.disk / CLUSTER_FILE
        seeds = {"peers": [(member.host, member.peer_port) for member in (self.own, self.other)]}
        file.write_text(json.dumps(json.loads(file.read_text()) | ring_note(ring) | seeds))

    @contextmanager
    def greeting(self, member: Member, wire_level: int | None) -> Iterator[None]:
        """Answer the hello at the member's address; with None, let nothing listen there."""
        if wire_level is None:
            yield
            return
        hello = Hello(self._base.cluster_id, member.id, 1, wire_level, 0)
        keys = keys_of(self.machine.disk)

        async def start() -> tuple[Listener, Peers]:
            peers = Peers(
                hello=lambda: hello,
                keys=lambda: keys,
                handle=lambda _sender, _message, reply: reply(Failed("AccessDenied", "no member")),
                address_of=lambda _: None,
            )
            listener = Listener(lambda: hello, lambda: keys, {"calls": peers})
            await listener.start(member.host, member.peer_port)
            return listener, peers

        with closing(asyncio.new_event_loop()) as loop:
            parts = loop.run_until_complete(start())
            (thread := threading.Thread(target=loop.run_forever)).start()
            try:
                yield
            finally:
                loop.call_soon_threadsafe(loop.stop)
                thread.join()
                for part in parts:
                    loop.run_until_complete(part.close())

    def versions(self) -> Versions:
        with self.machine._entered():
            host = observe_host()
            return Versions(host, None, host.secrets[CLUSTER].split())

    def state(self) -> dict[Path, bytes]:
        on_disk = {path: path.read_bytes() for path in self.machine.disk.rglob("*") if path.is_file()}
        return self.machine.files() | on_disk


@pytest.fixture(scope="module")
def stopped(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stopped]:
    with closing(LocalHosts(tmp_path_factory.mktemp("site"))) as site:
        machine = site.machine("nas-1")
        machine.setup()
        machine._run("systemctl", "stop", "atoll")
        yield Stopped(machine)


@pytest.mark.parametrize("flag", ["--dry-run", "--yes"])
@pytest.mark.parametrize(
    ("other", "is_changing", "said"),
    [
        (OLD, False, r"too old on 127.0.0.3: versions before 0.36"),
        (OLD, True, "a change of the ring is under way"),
        (EARLIER, True, "a change of the ring is under way"),
        (None, True, "a change of the ring is under way"),
    ],
)
def test_a_refusal_changes_nothing(
    stopped: Stopped, flag: str, other: int | None, is_changing: bool, said: str
) -> None:
    stopped.store_ring(FLOOR - 1, is_changing=is_changing)
    before = stopped.state()
    with stopped.greeting(stopped.other, other):
        done = stopped.machine.attempt("setup", flag)
    assert done.code and said in done.said
    assert stopped.state() == before


@pytest.mark.parametrize(
    ("other", "level", "is_changing"),
    [(None, FLOOR - 1, False), (EARLIER, FLOOR - 1, False), (EARLIER, FLOOR, True), (THIS, FLOOR - 1, True)],
)
def test_setup_goes_on(stopped: Stopped, other: int | None, level: int, is_changing: bool) -> None:
    stopped.store_ring(level, is_changing=is_changing)
    with stopped.greeting(stopped.other, other):
        assert "Run Atoll" in stopped.machine.atoll("setup", "--dry-run")


@pytest.mark.parametrize(
    ("own", "other", "is_left_behind"),
    [(OLD, None, True), (OLD, THIS, True), (OLD, EARLIER, False), (EARLIER, None, False)],
)
def test_nobody_needs_an_old_machine_that_no_running_peer_works_with(
    stopped: Stopped, own: int, other: int | None, is_left_behind: bool
) -> None:
    stopped.store_ring(FLOOR - 1, is_changing=False)
    with stopped.greeting(stopped.own, own), stopped.greeting(stopped.other, other):
        versions = stopped.versions()
    versions.check()
    assert versions.is_left_behind is is_left_behind


def test_the_wait_for_a_restart_ends_if_an_old_peer_has_started(
    stopped: Stopped, monkeypatch: pytest.MonkeyPatch
) -> None:
    answer = b'{"verdict": "degraded", "safe": false, "outdated": true}'
    connection = Mock(getresponse=lambda: BytesIO(answer))
    for name in ("HTTPConnection", "HTTPSConnection"):
        monkeypatch.setattr(local_peer, name, lambda *_, **__: connection)
    with stopped.machine._entered(), pytest.raises(Conflict, match="From an older version"):
        steps.wait_until_safe_to_stop(observe_host())


def test_a_new_machine_does_not_join_a_ring_below_the_floor(stopped: Stopped) -> None:
    """Goal: its join would begin a change of the ring, during which it could take no writes."""
    newcomer = Host("nas-3", {})
    Versions(newcomer, stopped._base, []).check()
    with pytest.raises(Conflict, match="run `atoll ring upgrade`"):
        Versions(newcomer, replace(stopped._base, format_level=FLOOR - 1), []).check()
