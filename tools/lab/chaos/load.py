"""The load on a cluster under faults: clients that record what was acknowledged and compare it with what they read.

The clients share one AsyncClient, on an event loop in a thread of its own. Each has its own keys, so it knows what each may
hold. A `Mix` says what they do. Bodies are slices of one random block, so that making them costs no time.
"""

import asyncio
import random
import threading
import time
import traceback
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from itertools import count, pairwise
from typing import Self

from blake3 import blake3

from atoll.client.aio import AsyncClient
from atoll.errors import AtollError, Corrupt, NotFound
from tools.lab.sim.background import Background

BUCKET, VERSIONED = "chaos", "chaos-versions"
KIB = 1024
RANGE_BYTES = 200_000
LIST_LIMIT = 50
KEPT_VERSIONS = 3
"""Older versions are removed for good, so that a long run does not fill the disks."""
FILLERS = 24
LATE_S = 5.0
"""An operation that takes longer counts as not answered in time."""
DELETED = -1
_BLOCK = memoryview(blake3(b"mixed load").digest(8 << 20))

Connect = Callable[[], AsyncClient]


@dataclass(frozen=True, slots=True)
class Mix:
    """What the clients do. `kinds` and `sizes` are drawn evenly, so repetitions are weights."""

    kinds: tuple[str, ...]
    sizes: tuple[int, ...]
    buckets: tuple[str, ...] = (BUCKET,)
    """The keys alternate between them. VERSIONED must exist and keep versions."""
    pause_s: float = 0.0
    """The mean pause before an operation."""
    once_every: int = 0
    """One in so many keys of each bucket is written only once. The others are replaced within seconds, which would
    hide a loss."""
    filled: bool = False
    """Whether every key is written before the load begins."""

    def body(self, key: str, write: int) -> memoryview:
        """The content that the write with this number stores."""
        drawn = int.from_bytes(blake3(f"{key} {write}".encode()).digest(8), "big")
        size = self.sizes[drawn % len(self.sizes)]
        start = (drawn >> 8) % (len(_BLOCK) - size)
        return _BLOCK[start : start + size]


FAST = Mix(
    kinds=(*("put",) * 7, *("get",) * 8, *("head",) * 2, "list", *("delete",) * 2),
    sizes=(*(4 * KIB,) * 10, *(64 * KIB,) * 4, *(256 * KIB,) * 3, *(1024 * KIB,) * 2, 3 * 1024 * KIB),
    filled=True,
)
"""For the figures of healing, with FAST_KEYS keys for each client."""
FAST_KEYS = 40
STEADY = Mix(
    kinds=(*("put",) * 10, "delete", *("get",) * 5, *("range",) * 4),
    sizes=(300, 300, 5_000, 40_000, 100_000, 300_000),
    buckets=(BUCKET, VERSIONED),
    pause_s=0.05,
    once_every=4,
)
"""For a run of faults. Its objects are stored inline, as one chunk, and as several (`run.CHUNK_BYTES`)."""


@dataclass(slots=True)
class Operation:
    """One request of a client. `begun_s` is monotonic time. `failure` is "ErrorClass: message", or "" after success."""

    kind: str
    begun_s: float
    took_s: float
    failure: str

    @property
    def ended_s(self) -> float:
        return self.begun_s + self.took_s


@dataclass(slots=True)
class Key:
    """What a client knows of one key. Writes are numbered; DELETED stands for no object."""

    bucket: str
    name: str
    once: bool = False
    may: set[int] = field(default_factory=lambda: {DELETED})
    """The writes that a read may return. There are several while the outcome of one is unknown."""
    versions: dict[str, int] = field(default_factory=dict)
    """The acknowledged writes that the bucket must keep, by the ids of their versions."""
    removed: set[str] = field(default_factory=set)
    """The ids of the versions whose removal was acknowledged."""


@contextmanager
def reporting_crash(wrong: list[str], who: str) -> Iterator[None]:
    """Suppress an exception of the block, print its traceback and add it to `wrong`, so that the run fails."""
    try:
        yield
    except Exception as error:  # noqa: BLE001 - reported as a problem of the run
        wrong.append(f"{who} ended early: {type(error).__name__}: {error}")
        traceback.print_exc()


class Load(Background):
    """`clients` clients with `keys` keys each, which send one request after the other during a `with` block.

    An AtollError is the failure of an operation. `wrong` lists the wrong answers, and any other error, which ends the load.
    """

    def __init__(self, connect: Connect, mix: Mix, clients: int, keys: int) -> None:
        super().__init__("load")
        self._connect = connect
        self._mix = mix
        self._writes = count(1)
        self._chance = random.Random("load")
        self._begun = threading.Event()
        self.keys = [[self._key(client, number) for number in range(keys)] for client in range(clients)]
        self.operations: list[Operation] = []
        self.wrong: list[str] = []

    def _key(self, client: int, number: int) -> Key:
        mix = self._mix
        place, bucket = divmod(number, len(mix.buckets))
        once = mix.once_every > 0 and (place + 1) % mix.once_every == 0
        return Key(mix.buckets[bucket], f"{client}/{number:05d}", once)

    def __enter__(self) -> Self:
        """Start the clients, and wait until the first writes of a `filled` mix have ended."""
        super().__enter__()
        self._begun.wait()
        return self

    def _run(self) -> None:
        with reporting_crash(self.wrong, "the load"):
            asyncio.run(self._run_clients())
        self._begun.set()

    async def _run_clients(self) -> None:
        async with self._connect() as client:
            await client.create_bucket(BUCKET)
            if self._mix.filled:
                await asyncio.gather(*(self._write_all(client, keys) for keys in self.keys))
            self._begun.set()
            await asyncio.gather(*(self._loop(client, keys) for keys in self.keys))

    async def _write_all(self, client: AsyncClient, keys: Sequence[Key]) -> None:
        for key in keys:
            await self.do("put", client, key)

    async def _loop(self, client: AsyncClient, keys: Sequence[Key]) -> None:
        while not self._stop.is_set():
            if self._mix.pause_s:
                await asyncio.sleep(2 * self._mix.pause_s * self._chance.random())
            kind, key = self._chance.choice(self._mix.kinds), self._chance.choice(keys)
            if kind in ("put", "delete") and key.once and DELETED not in key.may:
                kind = "range"
            # Only after an acknowledged write is the newest version, which stays, one that cannot be lost.
            if await self.do(kind, client, key) and kind == "put" and len(key.versions) > KEPT_VERSIONS:
                await self.do("prune", client, key)

    async def do(self, kind: str, client: AsyncClient, key: Key) -> bool:
        """Run one operation and add it to `operations`. Returns whether it succeeded."""
        begun_s = time.monotonic()
        failure = await _failure_of(getattr(self, f"_{kind}")(client, key))
        self.operations.append(Operation(kind, begun_s, time.monotonic() - begun_s, failure))
        return not failure

    async def verify(self, client: AsyncClient) -> int:
        """Read every key and every version that must be kept, and close the client. Returns the number of keys. Raises the
        client's errors."""
        keys = [key for own in self.keys for key in own]
        async with client:
            for key in keys:
                await self._get(client, key)
                if key.versions:
                    await self._listed_versions(client, key)
                for version in key.versions:
                    await self._get(client, key, version=version)
        return len(keys)

    # --- the kinds of operations

    async def _put(self, client: AsyncClient, key: Key) -> None:
        write = next(self._writes)
        key.may.add(write)
        stored = await client.put(key.bucket, key.name, self._mix.body(key.name, write))
        key.may = {write}
        if key.bucket == VERSIONED:
            key.versions[str(stored.version)] = write

    async def _delete(self, client: AsyncClient, key: Key) -> None:
        key.may.add(DELETED)
        await client.delete(key.bucket, key.name)
        key.may = {DELETED}

    async def _get(
        self, client: AsyncClient, key: Key, span: tuple[int, int] | None = None, version: str | None = None
    ) -> None:
        """An answer that the object is damaged is wrong, too: no single fault excuses it."""
        what, found = f"{key.bucket}/{key.name}" + (f" in version {version}" if version else ""), None
        try:
            with suppress(NotFound):
                found = await (await client.get(key.bucket, key.name, span=span, version=version)).read()
        except Corrupt as error:
            self.wrong.append(f"{what} is damaged: {error}")
            raise
        part = slice(*span) if span else slice(None)
        bodies = self._bodies(key, {key.versions[version]} if version else key.may)
        allowed: list[object] = [body and body[part] for body in bodies]
        if found not in allowed:
            held = "nothing" if found is None else f"{len(found)} other bytes"
            self.wrong.append(f"{what} holds {held}" + (f" from {span[0]} on" if span else ""))

    async def _range(self, client: AsyncClient, key: Key) -> None:
        """Get a random range that begins within every body that the key may hold."""
        sizes = (len(body) for body in self._bodies(key, key.may) if body)
        start = self._chance.randrange(min(sizes, default=1))
        await self._get(client, key, (start, start + self._chance.randint(1, RANGE_BYTES)))

    async def _head(self, client: AsyncClient, key: Key) -> None:
        size = None
        with suppress(NotFound):
            size = (await client.stat(key.bucket, key.name)).size
        if size not in (body and len(body) for body in self._bodies(key, key.may)):
            self.wrong.append(f"{key.bucket}/{key.name} is said to have {size} bytes")

    async def _list(self, client: AsyncClient, key: Key) -> None:
        """List one page of the client's keys. The result is not checked."""
        await client.list_page(key.bucket, key.name.partition("/")[0] + "/", limit=LIST_LIMIT)

    async def _prune(self, client: AsyncClient, key: Key) -> None:
        """Remove all but the newest KEPT_VERSIONS versions and delete markers. Each is read first."""
        for version in (await self._listed_versions(client, key))[KEPT_VERSIONS:]:
            if version in key.versions:
                await self._get(client, key, version=version)
                del key.versions[version]
            await client.delete(key.bucket, key.name, version=version)
            key.removed.add(version)

    async def _listed_versions(self, client: AsyncClient, key: Key) -> list[str]:
        """The ids of the key's versions, newest first. They must include all that are kept, and none that was removed."""
        listed = [one.version async for one in client.versions(key.bucket, key.name)]
        lost, back = key.versions.keys() - listed, key.removed.intersection(listed)
        if lost or back:
            self.wrong.append(
                f"{key.bucket}/{key.name} has lost {len(lost)} versions, and {len(back)} are back"
            )
        return listed

    def _bodies(self, key: Key, writes: set[int]) -> list[memoryview | None]:
        return [None if write == DELETED else self._mix.body(key.name, write) for write in writes]


async def fill(client: AsyncClient, prefix: str, objects: int, size: int) -> list[str]:
    """Put `objects` different objects of `size` bytes, at most 8 MiB, as fast as possible, and close the client. Returns the
    failures. Raises AtollError if the bucket cannot be created."""
    names = (f"{prefix}{number:06d}" for number in range(objects))

    async def put_some() -> list[str]:
        bodies = ((name, name.encode() + _BLOCK[: size - len(name)]) for name in names)
        return [await _failure_of(client.put("filled", name, body)) for name, body in bodies]

    async with client:
        await client.create_bucket("filled")
        ends = await asyncio.gather(*(put_some() for _ in range(FILLERS)))
    return [failure for some in ends for failure in some if failure]


async def _failure_of(request: Awaitable[object]) -> str:
    try:
        await request
    except AtollError as error:
        return f"{type(error).__name__}: {error}"
    return ""


def failures(operations: Sequence[Operation]) -> list[str]:
    return [one.failure for one in operations if one.failure]


def availability(operations: Sequence[Operation]) -> float:
    """The share of operations that succeeded within LATE_S; 0 if there are no operations."""
    good = sum(not one.failure and one.took_s <= LATE_S for one in operations)
    return good / len(operations) if operations else 0.0


def longest_outage_s(operations: Sequence[Operation]) -> float:
    """The longest gap between the ends of successful operations; 0 if fewer than two succeeded."""
    ends = sorted(one.ended_s for one in operations if not one.failure)
    return max((later - earlier for earlier, later in pairwise(ends)), default=0.0)
