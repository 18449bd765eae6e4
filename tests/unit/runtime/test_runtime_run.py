"""The life of a peer's process: it rejoins as often as needed, stops in order, and a signal ends also a start that waits."""

import asyncio
import threading
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from atoll.errors import AtollError, StartupError
from peer.replication.healing.departure import Evicted, Overruled, Removed
from peer.runtime import identity_files, older_database, rejoin, run, segment_check
from peer.runtime.advertise import Moved
from peer.runtime.join import LeftOut
from peer.runtime.notify import Supervisor
from peer.runtime.recovery.watermark import Watermark
from peer.runtime.rejoin import Forgot
from peer.storage.datadir import DataDir
from tests.support.replication.world import member, ring_of

ENDS_S = 30.0


class Fates:
    """Simulated peers that end one after the other with the given errors. The one after the last lives until a signal."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, *fates: AtollError) -> None:
        self.fates = list(fates)
        self.story: list[str] = []
        self.started = asyncio.Event()
        self.hold: asyncio.Event | None = None  # a start waits for it
        monkeypatch.setattr(run, "Peer", lambda *_: _Doomed(self))
        monkeypatch.setattr(rejoin, "come_back", self._come_back)
        monkeypatch.setattr(rejoin, "check_database", lambda _: None)
        monkeypatch.setattr(identity_files, "cluster_keys", lambda *_: [])

    async def _come_back(
        self, config: Any, directory: Any, key: bytes, why: Any, *, keep: bool, is_approved: bool
    ) -> None:
        self.story.append(f"{type(why).__name__}{' kept' * keep}")


class _Doomed:
    def __init__(self, world: Fates) -> None:
        self.world, self.ended = world, asyncio.Event()
        self.fatal: AtollError | None = None
        self.on_confirmed: list[object] = []

    def waits_for(self) -> list[str]:
        return []

    async def start(self) -> None:
        self.world.story.append("start")
        self.world.started.set()
        if self.world.hold is not None:
            await self.world.hold.wait()
        if self.world.fates:
            self.fatal = self.world.fates.pop(0)
            self.ended.set()
        else:
            self.world.story.append("lives")

    async def stop(self) -> None:
        self.world.story.append("stop")


async def lives(world: Fates, tmp_path: Path, stop: asyncio.Event, shared: Any = None) -> None:
    config: Any = SimpleNamespace(drain_s=0.0, advertised_host="here", advertise="", api_port=1)
    directory = DataDir.open(tmp_path / "data")
    try:
        async with asyncio.timeout(ENDS_S):
            await run._run_until_signal(config, directory, stop, Supervisor({}), shared)
    finally:
        directory.close()


def test_the_process_rejoins_after_each_loss_and_ends_when_it_is_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: one process rejoins after each eviction, loss of its database or override. When the operator has removed the
    peer, the process ends."""
    monkeypatch.setattr(run, "RETURNS_EVERY_S", 0.0)

    async def scenario() -> None:
        fates = [Evicted("away"), Evicted("again"), Forgot("gone"), Overruled("newer"), Removed("asked to")]
        world = Fates(monkeypatch, *fates)
        await lives(world, tmp_path, asyncio.Event())
        returns = ["Evicted", "Evicted", "Forgot", "Overruled kept"]
        expected = [word for one in returns for word in ("start", "stop", one)]
        assert world.story == [*expected, "start", "stop"]

    asyncio.run(scenario())


def test_a_changed_address_restarts_the_peer_without_a_rejoin(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: if the machine's address changes, the peer restarts under its id, without rejoining."""

    async def scenario() -> None:
        world = Fates(monkeypatch, Moved("elsewhere"), Removed("asked to"))
        await lives(world, tmp_path, asyncio.Event())
        assert world.story == ["start", "stop"] * 2

    asyncio.run(scenario())


def test_an_error_that_a_rejoin_cannot_solve_ends_the_process(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: an error that rejoining cannot solve ends the process."""

    async def scenario() -> None:
        world = Fates(monkeypatch, Evicted("away"), StartupError("a copy runs"))
        with pytest.raises(StartupError, match="a copy runs"):
            await lives(world, tmp_path, asyncio.Event())
        assert world.story == ["start", "stop", "Evicted", "start", "stop"]

    asyncio.run(scenario())


def test_a_second_rejoin_soon_after_the_first_waits(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: if the database is lost at every start, the second return waits, so that the ring does not change all the time.
    A signal ends the wait."""

    async def scenario() -> None:
        stop = asyncio.Event()
        pauses: list[float] = []

        async def pause(delay_s: float, _: asyncio.Event) -> None:
            pauses.append(delay_s)
            if len(pauses) == 2:
                stop.set()

        monkeypatch.setattr(run, "_pause", pause)
        world = Fates(monkeypatch, Forgot("gone"), Forgot("gone"))
        await lives(world, tmp_path, stop)
        assert world.story.count("start") == 2
        assert pauses[0] <= 0 < pauses[1] <= run.RETURNS_EVERY_S

    asyncio.run(scenario())


@pytest.mark.parametrize("has_returned", [False, True])
def test_a_slow_rejoin_ends_the_process_of_a_machine_and_delays_the_next(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_returned: bool
) -> None:
    """Goal: the supervisor may have closed the ports meanwhile. The new process keeps the pause between two returns."""
    pauses: list[float] = []
    reported = asyncio.Event()

    async def pause(delay_s: float, _: asyncio.Event) -> None:
        pauses.append(delay_s)
        reported.clear()
        await reported.wait()

    monkeypatch.setattr(run, "_pause", pause)
    monkeypatch.setattr(run, "SLOW_RETURN_S", 0.01)
    monkeypatch.setattr(Supervisor, "report", lambda _: reported.set())
    world = Fates(monkeypatch, Forgot("gone"))
    asyncio.run(lives(world, tmp_path, asyncio.Event(), SimpleNamespace(has_returned=has_returned)))
    assert world.story == ["start", "stop", "Forgot"] and (pauses[0] > 0) == has_returned


def test_a_signal_stops_a_peer_that_is_still_starting(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: a signal ends a peer whose start is still waiting, and the peer is stopped in order."""

    async def scenario() -> None:
        stop = asyncio.Event()
        world = Fates(monkeypatch)
        world.hold = asyncio.Event()
        task = asyncio.create_task(lives(world, tmp_path, stop))
        await world.started.wait()
        stop.set()
        await task
        assert world.story == ["start", "stop"]

    asyncio.run(scenario())


def test_a_start_that_is_cancelled_waits_for_its_thread() -> None:
    """Goal: a cancelled start waits for the thread that reads the directory, before its files are closed."""

    async def scenario() -> None:
        begun, goes_on, over = threading.Event(), threading.Event(), threading.Event()

        def reads() -> None:
            begun.set()
            goes_on.wait(ENDS_S)
            over.set()

        task = asyncio.create_task(segment_check.in_thread(reads))
        await asyncio.to_thread(begun.wait, ENDS_S)
        task.cancel()
        await asyncio.sleep(0)
        goes_on.set()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert over.is_set()

    asyncio.run(scenario())


def test_a_disk_that_was_asked_to_leave_does_not_rejoin_with_an_older_database(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def removed_meanwhile(*_: Any) -> LeftOut:
        return LeftOut(ring_of(member(1)), overrules=False, asked=True)

    async def scenario() -> None:
        directory: Any = SimpleNamespace(rows_path=tmp_path)
        world = Fates(monkeypatch, older_database.Older(directory, "", Watermark("")))
        monkeypatch.setattr(older_database, "wait_for_decision", removed_meanwhile)
        await lives(world, tmp_path, asyncio.Event())
        assert (
            world.story == ["start", "stop"]
            and '"left": true' in (tmp_path / "data/cluster.json").read_text()
        )

    asyncio.run(scenario())
