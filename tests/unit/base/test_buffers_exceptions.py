"""Goal (BUF-1): no exception keeps a buffer. One is raised in turn in each line that runs while a buffer is lent."""

import asyncio
import contextlib
import gc
import linecache
import logging
import re
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

import peer
from atoll.errors import AtollError
from peer.base.buffers import BufferPool
from peer.objects.callers import as_system
from peer.objects.encryption.masters import Masters
from peer.objects.store import Objects
from peer.replication.copying.reconcile import Pulled
from peer.replication.fragments.names import fragment_name
from tests.support.bare_parts import bare_dataset, bare_objects
from tests.support.replication.chunks import LARGE, Store
from tests.support.replication.fragments import DATA, NAME, by_seat, discard, rebuild, set_code
from tests.support.replication.world import SimPeers
from tests.support.s3.inside import SimS3

PACKAGES = tuple(
    str(Path(peer.__file__).parent / room)
    for room in (
        "gateway/http/",
        "gateway/s3/",
        "objects/",
        "replication/chunks/",
        "replication/fragments/",
        "replication/healing/",
    )
)
CONTENT = bytes(range(251)) * 300  # two chunks
SETTLE_S = 200.0
Place = tuple[str, int]
Story = tuple[SimPeers, list[BufferPool], Callable[[], Any]]
"""A cluster, its pools, and a function that runs the operation to its end."""


class InjectedError(Exception):
    pass


class Body:
    def __init__(self) -> None:
        self._left = [b"", CONTENT]

    async def read(self, *, few: bool = False) -> bytes:
        return self._left.pop() if self._left else b""

    def holds_buffer(self, yes: bool) -> None: ...


def through_s3(method: str, target: str, headers: dict[str, str] | None = None, body: bytes = b"") -> Story:
    port = SimS3()
    assert port.ask("PUT", "/box").status == port.ask("PUT", "/box/old", body=CONTENT).status == 200
    upload = port.ask("POST", "/box/new?uploads").body.split(b"UploadId>")[1][:-2].decode()
    return port.world, [port.objects.pool], lambda: port.ask(method, target.format(upload), headers, body)


def among_peers(operation: str) -> Story:
    """Three peers with encrypted buckets; the first has lost its copies."""
    world = SimPeers(3)

    def run(work: Any) -> Any:
        with as_system():
            return world.loop.run_until_complete(work)

    run(world.found())

    async def prepare() -> tuple[list[Store], Objects, bytes]:
        stores = [Store(one) for one in world.peers]
        objects = bare_objects(
            world.peers[0].replica, stores[0].chunks, stores[0].pool, masters=Masters([bytes(32)])
        )
        await objects.keys.set_policy(True)
        for bucket in ("box", "other"):
            await objects.buckets.create(bucket, 1)
        await objects.put("box", b"old", Body(), size=len(CONTENT), content_type="x/y")
        world.isolate(world.peers[0])
        missed = await stores[1].put(LARGE)
        await asyncio.sleep(10)
        world.join_up()
        return stores, objects, missed

    stores, objects, missed = run(prepare())
    first = stores[0]

    async def act() -> None:
        if operation == "put":
            await objects.put("box", b"new", Body(), size=len(CONTENT), content_type="x/y")
            await first.put(LARGE + b"!")
        elif operation == "get":
            found = await objects.find("box", b"old")
            async with contextlib.aclosing(objects.read(found, 0, len(CONTENT))) as pieces:
                async for _ in pieces:
                    pass
            await first.chunks.load(missed)
        elif operation == "copy":
            await objects.copies.copy(await objects.find("box", b"old"), "other", b"new")
        else:
            named: Any = None
            chunks = bare_dataset(first.peer.env, first.chunks, named, named, first.peer.replica.throttle)
            key = first.chunks.store.key_of(missed) + b"attempt1"
            await chunks.fetch_reference(key, b"back", Pulled())

    pools = [pool for store in stores for pool in (store.pool, store.replica_pool)]
    return world, pools, lambda: run(asyncio.wait_for(act(), SETTLE_S))


def with_a_code(operation: str) -> Story:
    """Three peers with 2+1; the last has lost its fragment."""
    world = SimPeers(3)

    async def prepare() -> list[Store]:
        await world.found()
        stores = [Store(one) for one in world.peers]
        await set_code(stores, "2+1")
        a, b, c = by_seat(stores)
        await a.put(DATA)
        await discard(c, 2, 2)
        return [a, b, c]

    a, b, c = world.loop.run_until_complete(prepare())

    async def act() -> None:
        if operation == "put":
            await a.put(DATA, b"attempt2")
            b.files.full = True
            await a.put(DATA[1:])
        elif operation == "get":
            for store, wanted in ((a, None), (a, range(5, 99)), (c, None)):
                (await store.chunks.get(NAME, len(DATA), wanted)).release()
        else:
            await rebuild(a, fragment_name(2, 2, NAME), b"attempt1")
            await rebuild(c, fragment_name(2, 2, NAME), b"attempt1")
            await a.chunks.fragments.forward(fragment_name(2, 2, NAME), b"attempt2", b"back")
            with (await b.chunks.fragments.whole(NAME))[0] as lease:
                await b.chunks.fragments.spread(lease, NAME, b"attempt3", b"back", range(3))
                await b.chunks.fragments.copy_to(lease, NAME, b"attempt3", b"back", [a.peer.id, b.peer.id])
            await b.get(NAME)

    pools = [pool for store in (a, b, c) for pool in store.pools]
    return world, pools, lambda: world.loop.run_until_complete(asyncio.wait_for(act(), SETTLE_S))


RANGE = {"x-amz-copy-source": "/box/old", "x-amz-copy-source-range": "bytes=5-70000"}
STORIES: dict[str, Callable[[], Story]] = {
    "s3 put": lambda: through_s3("PUT", "/box/new", body=CONTENT[::-1]),
    "s3 get": lambda: through_s3("GET", "/box/old"),
    "s3 copy": lambda: through_s3("PUT", "/box/new?partNumber=1&uploadId={}", RANGE),
    **{name: lambda name=name: among_peers(name) for name in ("put", "get", "copy", "repair")},
    **{f"coded {name}": lambda name=name: with_a_code(name) for name in ("put", "get", "repair")},
}


@contextlib.contextmanager
def traced(pools: list[BufferPool], at: Callable[[Place], None]) -> Iterator[None]:
    """Call `at` for each line in PACKAGES while a buffer is lent."""

    def trace(frame: FrameType, event: str, _: object) -> Any:
        if not frame.f_code.co_filename.startswith(PACKAGES):
            return None
        if event == "line" and any(pool.stats.lent for pool in pools):
            at((frame.f_code.co_filename, frame.f_lineno))
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        yield
    finally:
        sys.settrace(before)


OPENS_BLOCK = re.compile(r"with |try:|.* as \w+,$")
"""Also one item of a `with` that has several lines."""


def lent_after_an_exception(story: Story, place: Place) -> int:
    world, pools, act = story
    world.loop.call_exception_handler = lambda context: None  # a real peer logs these, and goes on
    for one in world.peers:
        one.env.failed = lambda what, error: AtollError(what)

    def fail(reached: Place) -> None:
        if reached == place:
            raise InjectedError  # this also ends the tracing

    with contextlib.suppress(Exception), traced(pools, fail):
        act()
    world.loop.run_until_complete(asyncio.sleep(SETTLE_S))
    if OPENS_BLOCK.match(linecache.getline(*place).strip()):
        # Only a tracer can raise between a block and its `__exit__`. The pool then finds the dropped lease (BUF-2).
        gc.collect()
        for pool in pools:
            pool.trim()
    lent = sum(pool.stats.lent for pool in pools)
    world.loop.run(asyncio.sleep(0))
    return lent


@pytest.fixture
def quiet() -> Iterator[None]:
    """Log nothing, as pytest keeps the records with their tracebacks. Keep the searches for cycles short."""
    logging.disable()
    gc.freeze()
    yield
    gc.collect()
    logging.disable(logging.NOTSET)


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize(
    "name",
    [pytest.param(name, marks=() if name == "s3 get" else pytest.mark.slow) for name in STORIES],
)
def test_all_buffers_come_back_after_an_exception_at_any_place(name: str, quiet: None) -> None:
    places: dict[Place, None] = {}
    world, pools, act = STORIES[name]()
    with traced(pools, lambda place: places.setdefault(place)):
        act()
    world.loop.run(asyncio.sleep(0))
    assert len(places) > 10
    assert [place for place in places if lent_after_an_exception(STORIES[name](), place)] == []
