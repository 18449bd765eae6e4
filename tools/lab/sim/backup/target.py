"""The target of a backup, in memory, with faults. It runs on any event loop, the virtual one included."""

import asyncio
import builtins
import copy
import random
import time
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from typing import Literal, NamedTuple

from peer.services.backup.target.store import Entry, Retry, TargetError, read_all, retried

BLOCK_BYTES = 1 << 16


@dataclass
class TargetFaults:
    """What is wrong with a target. Shares are between 0 and 1."""

    down: bool = False
    delay_s: float = 0.0
    """A request, and its answer, each take up to so long."""
    lost: float = 0.0
    """The share of requests that take effect, and fail."""
    late: float = 0.0
    """The share of puts and deletes that fail, and take effect up to `late_s` afterwards."""
    late_s: float = 5.0
    full: bool = False
    refuses_deletes: bool = False


class File(NamedTuple):
    data: bytes
    modified_us: int


class Change(NamedTuple):
    """A put or a delete that has taken effect, at a time of the target's clock."""

    kind: Literal["put", "delete"]
    name: str
    data: bytes
    at_us: int


class MemoryStore:
    """A `peer.services.backup.target.store.Store`. `files` and `faults` may be changed at any time. A listing is no
    snapshot: each of its pages, of `page` names, is a request."""

    def __init__(
        self, clock_us: Callable[[], int] | None = None, rng: random.Random | None = None, page: int = 1000
    ) -> None:
        self.files: dict[str, File] = {}
        self.faults = TargetFaults()
        self.log: builtins.list[Change] = []
        self.watchers: builtins.list[Callable[[Change], None]] = []
        """Each is called before a change takes effect."""
        self.requests: Counter[str] = Counter()
        """By kind: put, get, list, delete, now, duplicate. The last is a put, too."""
        self.struck: Counter[str] = Counter()
        """How often each fault has met a request."""
        self._clock_us = clock_us or (lambda: time.time_ns() // 1000)
        self._rng = rng or random.Random(0)
        self._page = page
        self._sleep: Callable[[float], Awaitable[None]] = asyncio.sleep

    def through(self, sleep: Callable[[float], Awaitable[None]]) -> MemoryStore:
        """The same target for a simulated process that waits with `sleep`, so that its pauses hold requests back."""
        view = copy.copy(self)
        view._sleep = sleep
        return view

    async def put(self, name: str, data: bytes) -> None:
        await self._change("put", name, bytes(data))

    async def put_stream(self, name: str, blocks: AsyncIterator[bytes], size_hint: int) -> None:
        await self.put(name, b"".join([bytes(block) async for block in blocks]))

    async def duplicate(self, source: str, name: str, size: int) -> None:
        await self._arrive("duplicate")
        if source not in self.files:
            raise TargetError(f"{source} is not at the target", "missing")
        await self.put(name, self.files[source].data)

    async def get(self, name: str) -> AsyncGenerator[bytes]:
        await self._arrive("get")
        file = self.files.get(name)
        await self._answer()
        if file is None:
            raise TargetError(f"{name} is not at the target", "missing")
        for start in range(0, len(file.data), BLOCK_BYTES):
            yield file.data[start : start + BLOCK_BYTES]

    async def read(self, name: str, max_bytes: int) -> bytes:
        return await read_all(self.get(name), max_bytes, name)

    async def list(self, prefix: str, retry: Retry | None = None) -> AsyncIterator[builtins.list[Entry]]:
        assert not prefix or prefix.endswith("/"), prefix
        after, more = "", True
        while more:
            await retried(lambda: self._arrive("list"), retry)
            names = sorted(name for name in self.files if name > after and name.startswith(prefix))
            page = [
                Entry(name, len(self.files[name].data), self.files[name].modified_us)
                for name in names[: self._page]
            ]
            await retried(self._answer, retry)
            more = len(names) > len(page)
            if page:
                after = page[-1].name
                yield page

    async def folders(self, prefix: str) -> builtins.list[str]:
        await self._arrive("list")
        below = (name[len(prefix) :].partition("/") for name in self.files if name.startswith(prefix))
        found = sorted({f"{prefix}{first}/" for first, slash, _ in below if slash})
        await self._answer()
        return found

    async def delete(self, name: str) -> None:
        await self._change("delete", name, b"")

    async def abort_uploads(self, is_dead: Callable[[str], bool]) -> int:
        return 0

    async def has_versions(self, name: str) -> bool:
        return False

    async def now_us(self) -> int:
        await self._arrive("now")
        now_us = self._clock_us()
        await self._answer()
        return now_us

    async def probe(self) -> None:
        await self.now_us()

    async def close(self) -> None:
        pass

    async def _change(self, kind: Literal["put", "delete"], name: str, data: bytes) -> None:
        assert not {"", ".", ".."} & set(name.split("/")), f"no store takes the name {name!r}"
        await self._arrive(kind)
        if kind == "put" and self._strikes("target full", self.faults.full):
            raise TargetError("the target is full", "full")
        if kind == "delete" and self._strikes("delete refused", self.faults.refuses_deletes):
            raise TargetError(f"the target refuses to delete {name}", "forbidden")
        if self._strikes(f"late {kind}", self.faults.late):
            late_s = self.faults.late_s * self._rng.random()
            asyncio.get_running_loop().call_later(late_s, self._apply, kind, name, data)
            raise TargetError("the target did not answer in time", "slow")
        self._apply(kind, name, data)
        await self._answer()

    def _apply(self, kind: Literal["put", "delete"], name: str, data: bytes) -> None:
        if kind == "delete" and name not in self.files:
            return
        change = Change(kind, name, data, self._clock_us())
        for watcher in self.watchers:
            watcher(change)
        self.log.append(change)
        if kind == "put":
            self.files[name] = File(data, change.at_us)
        else:
            del self.files[name]

    async def _arrive(self, kind: str) -> None:
        await self._sleep(self.faults.delay_s * self._rng.random())
        if self._strikes("target down", self.faults.down):
            raise TargetError("the target cannot be reached", "unreachable")
        self.requests[kind] += 1

    async def _answer(self) -> None:
        await self._sleep(self.faults.delay_s * self._rng.random())
        if self._strikes("answer lost", self.faults.lost):
            raise TargetError("the connection to the target broke", "unreachable")

    def _strikes(self, fault: str, share: float) -> bool:
        strikes = bool(share) and self._rng.random() < share
        self.struck[fault] += strikes
        return strikes
