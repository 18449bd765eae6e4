"""Goal: the simulator's time, tasks, network and disks behave as those of a real machine, and cause the faults that they
should."""

import asyncio
import io
import random
from collections.abc import Callable
from contextvars import Context, ContextVar
from typing import Any

import pytest
from rich.console import Console

from atoll.errors import AtollError, Full, Unavailable
from tests.support.waiting import wait_until
from tools.lab.sim.chunks.files import BLOCK_BYTES, SimFiles
from tools.lab.sim.hours import VirtualHours
from tools.lab.sim.machine.disk import SimDisk, SimRows
from tools.lab.sim.machine.env import SimEnv
from tools.lab.sim.machine.loop import Crashed, Deadlock, Stuck, VirtualLoop
from tools.lab.sim.machine.network import SimLink, SimNetwork, Weather
from tools.lab.sim.machine.story import Story


def test_sleeping_tasks_wake_in_order_at_their_exact_virtual_times() -> None:
    """Goal: tasks that sleep for up to an hour wake in the order of their times, each exactly at its virtual time."""
    seen = []

    async def sleeper(delay_s: float) -> None:
        await asyncio.sleep(delay_s)
        seen.append((asyncio.get_running_loop().time(), delay_s))

    async def main() -> str:
        await asyncio.gather(*(sleeper(delay_s) for delay_s in (1800.0, 0.5, 3599.0)))
        return "done"

    assert VirtualLoop().run(main()) == "done"
    assert seen == [(0.5, 0.5), (1800.0, 1800.0), (3599.0, 3599.0)]


def test_a_task_keeps_its_context() -> None:
    """Goal: a task that was created with an empty context does not get the context variables of the task that wakes it."""
    name = ContextVar("name", default="nobody")
    loop = VirtualLoop()

    async def main() -> None:
        woken = loop.create_future()

        async def wait() -> str:
            await woken
            return name.get()

        task = loop.create_task(wait(), context=Context())
        await asyncio.sleep(0)
        name.set("another")
        woken.set_result(None)
        assert await task == "nobody"

    loop.run(main())


def test_a_long_run_reports_its_progress_and_a_short_one_does_not(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: a long run reports the virtual hours done and the time left. A short run reports nothing."""
    monkeypatch.setattr("tools.lab.sim.hours.LOG_EVERY_S", 0.001)
    loop = VirtualLoop(limit_s=1e6)
    loop.now = 7200.0
    said = io.StringIO()
    console = Console(file=said)
    with VirtualHours(loop, 6 * 3600.0, console) as told:
        assert told.line(600.0).strip() == "2.0 of 6.0 virtual hours, 10 min gone, 20 min left"
        wait_until(lambda: "2.0 of 6.0 virtual hours" in said.getvalue())
    short = io.StringIO()
    with VirtualHours(loop, 600.0, Console(file=short)):
        pass
    assert not short.getvalue()
    loop.close()


def test_deadlock_is_an_error() -> None:
    """Goal: a run in which nothing is scheduled any more ends with an error instead of hanging."""

    async def main() -> None:
        await asyncio.get_running_loop().create_future()

    with pytest.raises(Deadlock, match="nothing is scheduled"):
        VirtualLoop().run(main())


def test_livelock_is_an_error() -> None:
    """Goal: a run that exceeds its limit of virtual time or of turns of the event loop ends with an error."""

    async def main(delay_s: float) -> None:
        while True:  # noqa: ASYNC110 - an endless loop is the point
            await asyncio.sleep(delay_s)

    with pytest.raises(Stuck, match="s of virtual time"):
        VirtualLoop(limit_s=60).run(main(1.0))
    with pytest.raises(Stuck, match="turns"):
        VirtualLoop(max_turns=1000).run(main(0))


def test_unexpected_errors_end_the_run() -> None:
    """Goal: an exception in a callback ends the run with an error that has the exception as its cause."""

    def broken() -> None:
        raise KeyError("mine")

    async def main() -> None:
        asyncio.get_running_loop().call_later(1, broken)
        await asyncio.sleep(10)

    with pytest.raises(Crashed, match="mine") as caught:
        VirtualLoop().run(main())
    assert isinstance(caught.value.__cause__, KeyError)


def test_callbacks_from_threads_run_once() -> None:
    """Goal: call_soon_threadsafe queues the callback and raises nothing. If it raised an error, buffer pools would take the
    loop for closed and give the buffer to the next waiter as well."""
    ran: list[float] = []

    async def main() -> None:
        loop = asyncio.get_running_loop()
        loop.call_soon_threadsafe(lambda: ran.append(loop.time()))
        await asyncio.sleep(1)

    VirtualLoop().run(main())
    assert ran == [0.0]


def test_threads_are_refused() -> None:
    """Goal: code that starts a thread fails at once in the simulator."""

    async def main() -> None:
        await asyncio.to_thread(lambda: None)

    with pytest.raises(RuntimeError, match="a thread in the simulator"):
        VirtualLoop().run(main())


class EchoPeers:
    """Simulated peers that record each request and return it as the reply."""

    def __init__(self, seed: int = 1, names: str = "abc") -> None:
        self.loop = VirtualLoop(limit_s=600)
        self.story = Story(self.loop.time, keep=True)
        self.network = SimNetwork(self.loop, random.Random(seed), self.story)
        self.asked: list[tuple[str, str, Any]] = []
        self.envs: dict[str, SimEnv] = {}
        self.links: dict[str, SimLink] = {}
        for name in names:
            self.start(name)

    def start(self, name: str) -> None:
        env = self.envs[name] = SimEnv(self.loop, name, name)

        def handle(sender: str, message: Any, reply: Callable[[Any], None]) -> None:
            self.asked.append((name, sender, message))
            reply((0, *message))

        self.network.attach(name, env, handle)
        self.links[name] = self.network.link(name, env)

    async def call(self, sender: str, target: str, message: tuple[Any, ...], deadline_s: float = 1.0) -> Any:
        """Send a request and return the reply. If the call fails, the error is returned, not raised."""
        future = self.loop.create_future()
        self.links[sender].call(target, message, deadline_s, future.set_result)
        assert not future.done(), "done ran before call returned"
        return await future

    def run(self, main: Any) -> Any:
        return self.loop.run(main)


def test_messages_take_time_and_tuples_arrive_as_lists() -> None:
    """Goal: as on a real network, tuples arrive as lists, bytes and text arrive unchanged, and messages take time."""
    world = EchoPeers()

    async def main() -> Any:
        reply = await world.call("a", "b", (1, (b"\x00\xff", "text"), None))
        assert world.loop.time() > 0
        return reply

    assert world.run(main()) == [0, 1, [b"\x00\xff", "text"], None]
    assert world.asked == [("b", "a", [1, [b"\x00\xff", "text"], None])]


def test_a_cut_drops_messages_in_one_direction_until_it_is_healed() -> None:
    """Goal: a cut drops the messages of one direction only. A call whose request or reply is dropped ends with Unavailable
    at its deadline. After `heal` calls work again."""
    world = EchoPeers()

    async def main() -> None:
        world.network.cut.add(("b", "a"))
        assert isinstance(await world.call("a", "b", (1,)), Unavailable)  # the reply is lost
        assert world.loop.time() == pytest.approx(1.0)
        assert len(world.asked) == 1
        world.network.cut = {("a", "b")}
        assert isinstance(await world.call("a", "b", (2,)), Unavailable)  # the request is lost
        assert len(world.asked) == 1
        world.network.heal()
        assert await world.call("a", "b", (3,)) == [0, 3]

    world.run(main())


def test_loss_duplication_and_reordering_happen_and_are_counted() -> None:
    """Goal: messages are lost, duplicated and reordered, and the story counts these faults. Each call still ends exactly
    once."""
    world = EchoPeers()
    world.network.weather = Weather(loss=0.1, duplicate=0.2, straggle=0.2, straggle_s=0.5)

    async def main() -> list[Any]:
        return list(await asyncio.gather(*(world.call("a", "b", (i,), 5.0) for i in range(200))))

    results = world.run(main())
    good = [result for result in results if isinstance(result, list)]
    assert all(result == [0, i] for i, result in enumerate(results) if isinstance(result, list))
    assert 100 < len(good) < 200
    order = [message[0] for _, _, message in world.asked]
    assert order != sorted(order)
    assert len(order) > len(set(order))
    assert all(world.story.faults[name] > 5 for name in ("loss", "duplication", "reordering"))


def test_a_reset_fails_calls_at_once() -> None:
    """Goal: a reset of the connection between two peers ends their calls at once with Unavailable, although the other peer
    may still act on them."""
    world = EchoPeers()
    world.network.weather = Weather(delay_s=0.2)

    async def main() -> None:
        calls = [asyncio.ensure_future(world.call("a", "b", (1,), 5.0)) for _ in range(3)]
        await asyncio.sleep(0.01)
        assert world.network.reset("b", "a") == 3
        assert all(isinstance(result, Unavailable) for result in await asyncio.gather(*calls))
        assert world.loop.time() < 0.02
        await asyncio.sleep(1)
        assert len(world.asked) == 3

    world.run(main())


def test_a_paused_peer_answers_late_and_a_dead_one_never() -> None:
    """Goal: a paused peer gets its messages when it resumes. A killed peer gets none, and calls that it has begun never
    end."""
    world = EchoPeers()

    async def main() -> None:
        world.envs["b"].pause()
        call = asyncio.ensure_future(world.call("a", "b", (1,), 30.0))
        await asyncio.sleep(10)
        assert not call.done()
        world.envs["b"].resume()
        assert await call == [0, 1]
        lost = asyncio.ensure_future(world.call("b", "c", (2,), 1.0))
        await asyncio.sleep(0)
        world.envs["b"].kill()
        world.network.died("b")
        assert isinstance(await world.call("a", "b", (3,), 1.0), Unavailable)
        await asyncio.sleep(5)
        assert not lost.done()
        lost.cancel()
        world.start("b")
        assert await world.call("a", "b", (4,)) == [0, 4]

    world.run(main())


def test_timers_of_a_paused_peer_run_late_and_can_still_be_cancelled() -> None:
    """Goal: a timer that becomes due while its peer is paused runs when the peer resumes, unless it was cancelled in
    between."""
    loop = VirtualLoop()
    env = SimEnv(loop, "a", "a")
    ran = []

    async def main() -> None:
        env.call_later(1, lambda: ran.append("first"))
        second = env.call_later(1, lambda: ran.append("second"))
        env.call_later(1.5, lambda: ran.append("third"))
        env.pause()
        await asyncio.sleep(5)
        assert ran == []
        second.cancel()
        env.resume()
        assert ran == ["first", "third"]

    loop.run(main())


def test_tasks_end_with_their_peer() -> None:
    """Goal: the tasks of a killed peer stop. If a task of a living peer raises an error, that is reported."""
    loop = VirtualLoop()
    reports: list[Any] = []
    env = SimEnv(loop, "a", "a")
    env.on_task_failure = lambda name, error: reports.append((name, str(error)))
    steps = []

    async def worker() -> None:
        while True:
            await env.sleep(1)
            steps.append(loop.time())

    async def broken() -> None:
        await env.sleep(0.5)
        raise ValueError("oh")

    async def main() -> None:
        env.spawn(worker(), "worker")
        env.spawn(broken(), "broken")
        await asyncio.sleep(2.5)
        env.kill()
        await asyncio.sleep(5)

    loop.run(main())
    assert steps == [1.0, 2.0]
    assert reports == [("a/broken", "oh")]


class Store:
    """The rows of one simulated peer. They can crash and be opened again."""

    def __init__(self, seed: int = 1) -> None:
        self.loop = VirtualLoop(limit_s=600)
        self.rng = random.Random(seed)
        self.story = Story(self.loop.time)
        self.disk = SimDisk()
        self.open()

    def open(self) -> None:
        self.env = SimEnv(self.loop, "a", "a")
        self.rows = SimRows(self.disk, self.env, self.rng, self.story)

    def crash(self) -> None:
        self.env.kill()
        self.rows.crash()
        self.open()

    async def commit(self, *writes: Any) -> AtollError | None:
        future: asyncio.Future[AtollError | None] = self.loop.create_future()
        self.rows.commit(writes, future.set_result)
        return await future


def test_reads_return_only_committed_rows_in_key_order() -> None:
    """Goal: reads return committed rows only, in the order of their keys. `heads` shortens the values."""
    store = Store()

    async def main() -> None:
        store.rows.commit([("rows", b"b", b"2"), ("side", 7, b"x" * 100)], lambda error: None)
        assert store.rows.get("rows", b"b") is None
        assert store.rows.last("side") is None
        await store.commit(("rows", b"a", b"1"), ("rows", b"c", b"3"))
        assert store.rows.scan("rows", b"a", b"c", 10) == [(b"a", b"1"), (b"b", b"2")]
        assert store.rows.scan("rows", b"", b"z", 1) == [(b"a", b"1")]
        assert store.rows.heads("side", 0, 100, 10, 2) == [(7, b"xx", 100)]
        assert store.rows.last("side") == 7
        assert store.rows.sequence == 1
        await store.commit(("rows", b"b", None))
        assert store.rows.scan("rows", b"", b"z", 10) == [(b"a", b"1"), (b"c", b"3")]
        assert store.rows.sequence == 2

    store.loop.run(main())


@pytest.mark.parametrize("seed", range(40))
def test_a_crash_keeps_what_was_acknowledged(seed: int) -> None:
    """Goal: after a crash the rows are those of the first commits without a gap, and these include all acknowledged ones."""
    store = Store(seed)
    rng = random.Random(seed)
    acknowledged = []

    async def main() -> None:
        for number in range(60):
            key = b"k%d" % number
            store.rows.commit([("rows", key, b"v")], lambda error, n=number: acknowledged.append(n))  # type: ignore[misc]
            if rng.random() < 0.5:
                await asyncio.sleep(rng.random() * 0.003)
        before = store.disk.sequence
        store.crash()
        assert store.rows.sequence in (before, before + 1)
        kept = [int(key[1:]) for key, _ in store.rows.scan("rows", b"", b"z", 1000)]  # type: ignore[index]
        assert sorted(kept) == list(range(len(kept)))
        assert set(acknowledged) <= set(kept)
        await asyncio.sleep(1)
        assert len(acknowledged) <= len(kept)

    store.loop.run(main())


def test_commits_beyond_the_bound_of_the_queue_fail_in_order() -> None:
    """Goal (ROW-8): commits beyond the bound of the queue fail. Their errors are reported after the results of earlier
    commits."""
    store = Store()
    told: list[tuple[int, bool]] = []

    async def main() -> None:
        store.rows.traits.queue_soft, store.rows.traits.queue_hard = 1, 3
        for number in range(5):
            store.rows.commit(
                [("rows", b"%d" % number, b"v")],
                lambda error, n=number: told.append((n, error is None)),  # type: ignore[misc]
            )
        assert store.rows.congested and store.rows.saturated
        assert told == []
        await asyncio.sleep(1)
        assert told == [(0, True), (1, True), (2, True), (3, False), (4, False)]
        assert not store.rows.congested and not store.rows.saturated
        assert len(store.rows.scan("rows", b"", b"z", 9)) == 3
        assert await store.commit(("rows", b"later", b"v")) is None

    store.loop.run(main())


def test_a_lying_disk_loses_acknowledged_commits() -> None:
    """Goal (negative control): a disk that reports syncs without doing them loses acknowledged commits in a crash."""
    lost = 0
    for seed in range(10):
        store = Store(seed)
        store.disk.lying = True

        async def main(store: Store = store) -> int:
            for number in range(20):
                assert await store.commit(("rows", b"%02d" % number, b"v")) is None
            store.crash()
            kept = [key for key, _ in store.rows.scan("rows", b"", b"z", 1000)]
            assert kept == [b"%02d" % number for number in range(len(kept))]
            return 20 - len(kept)

        lost += store.loop.run(main())
    assert lost > 0


def test_a_full_disk_fails_everything_queued() -> None:
    """Goal: on a full disk the running commit and those queued behind it fail with Full, and no row changes."""
    store = Store()

    async def main() -> None:
        store.disk.full = True
        first = asyncio.ensure_future(store.commit(("rows", b"a", b"1")))
        await asyncio.sleep(0.0002)
        second = asyncio.ensure_future(store.commit(("rows", b"b", b"1")))
        assert isinstance(await first, Full)
        assert isinstance(await second, Full)
        assert store.rows.scan("rows", b"", b"z", 10) == []
        store.disk.full = False
        assert await store.commit(("rows", b"a", b"1")) is None

    store.loop.run(main())


def files(seed: int) -> tuple[VirtualLoop, random.Random, SimFiles]:
    """An event loop, a random generator, and simulated files whose operations take up to 10 ms."""
    loop = VirtualLoop(limit_s=600)
    rng = random.Random(seed)
    return loop, rng, SimFiles(lambda act: loop.call_later(rng.random() * 0.01, act) and None)


async def done(loop: VirtualLoop, operation: Callable[..., None], *args: Any) -> Any:
    """Run an operation of simulated files, and return its result."""
    future = loop.create_future()
    operation(*args, future.set_result)
    return await future


def block(letter: str) -> bytes:
    return letter.encode() * BLOCK_BYTES


def test_a_crash_keeps_synced_blocks_and_any_subset_of_the_others() -> None:
    """Goal: synced blocks survive a crash. Of the other blocks any subset survives, and a write under way may be among
    them."""
    outcomes = set()
    for seed in range(60):
        loop, rng, disk = files(seed)

        async def main(loop: VirtualLoop = loop, rng: random.Random = rng, disk: SimFiles = disk) -> bytes:
            await done(loop, disk.create, "f", 4 * BLOCK_BYTES)
            await done(loop, disk.write, "f", 0, block("a"))
            await done(loop, disk.sync, "f")
            await done(loop, disk.sync_directory)
            await done(loop, disk.write, "f", BLOCK_BYTES, block("b") + block("c"))
            disk.write("f", 3 * BLOCK_BYTES, block("d"), lambda error: None)  # in flight
            after = disk.crash(rng, lambda act: None)
            return after.read("f", 0, 4 * BLOCK_BYTES)

        data = loop.run(main())
        assert data[:BLOCK_BYTES] == block("a")
        outcomes.add(bytes(data[i * BLOCK_BYTES] for i in (1, 2, 3)))
    assert outcomes == {bytes((b, c, d)) for b in b"b\0" for c in b"c\0" for d in b"d\0"}


def test_a_sync_covers_only_what_returned_before_it_began() -> None:
    """Goal: a crash may lose a write that had not returned when the sync began, whichever of the two ends first."""
    kept = 0
    for seed in range(60):
        loop, rng, disk = files(seed)

        async def main(loop: VirtualLoop = loop, rng: random.Random = rng, disk: SimFiles = disk) -> bool:
            await done(loop, disk.create, "f", BLOCK_BYTES)
            await done(loop, disk.sync_directory)
            write = asyncio.ensure_future(done(loop, disk.write, "f", 0, block("a")))
            await asyncio.sleep(0)
            await asyncio.gather(write, done(loop, disk.sync, "f"))
            return disk.crash(rng, lambda act: None).read("f", 0, 1) == b"a"

        kept += loop.run(main())
    assert 10 < kept < 50


def test_a_crash_may_lose_a_new_file_until_its_directory_is_synced() -> None:
    """Goal: a crash may remove a new file until its directory was synced."""
    found = 0
    for seed in range(40):
        loop, rng, disk = files(seed)

        async def main(
            loop: VirtualLoop = loop, rng: random.Random = rng, disk: SimFiles = disk
        ) -> list[str]:
            await done(loop, disk.create, "old", BLOCK_BYTES)
            await done(loop, disk.sync_directory)
            await done(loop, disk.create, "new", BLOCK_BYTES)
            await done(loop, disk.sync, "new")
            return disk.crash(rng, lambda act: None).names()

        names = loop.run(main())
        assert "old" in names
        found += "new" in names
    assert 5 < found < 35


@pytest.mark.parametrize("turns", [0, 1])
def test_an_unawaited_error_at_the_end_of_main_is_raised(turns: int) -> None:
    """Goal: an error that no code awaits fails the run, also in the turn in which `main` ends and in the next one."""

    async def main() -> None:
        asyncio.get_running_loop().call_soon(int, "mine")
        for _ in range(turns):
            await asyncio.sleep(0)

    with pytest.raises(Crashed, match="mine"):
        VirtualLoop().run(main())
