"""The previews of one peer: a queue in which tenants take turns, a cache in memory, and the child processes.

Children start when they are needed. They end, and the cache is emptied, when nobody has asked for a while.
"""

import asyncio
import contextlib
import logging
import os
import random
import socket
import sys
from collections import OrderedDict
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Hashable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

from atoll.errors import Invalid, Unavailable
from peer.base.buffers import Lease
from peer.base.machine import Shared
from peer.base.memory import MB, PLENTY, Budget
from peer.gateway.console.previews.confinement import MEMORY_BYTES
from peer.gateway.console.previews.excerpts import ReadRange, choose_parts, read_parts
from peer.gateway.console.previews.kinds import (
    ANSWER,
    DECODER_FAILED,
    FACTS,
    HEIF,
    IS_HEIF,
    KINDS,
    MADE,
    PART,
    REQUEST,
    SIZES,
    STOPPED,
    TOO_LARGE,
    UNREADABLE,
    UNSUPPORTED,
    VIDEO,
    Kind,
    Size,
    TooLarge,
)

log = logging.getLogger("peer.console.previews.service")

CHILDREN: Final = 2
WAITING: Final = 256
WAITING_OF_TENANT: Final = 64
WAIT_S: Final = 20.0
RETRY_S: Final = 0.03
MIN_SPARE_BYTES: Final = 16 * MB
WORK_S: Final = 30.0
"""To fetch an object and decode it. A worker also has a limit of CPU time."""
CHILD_IDLE_S: Final = 60.0
CACHE_IDLE_S: Final = 600.0
CACHE_BYTES: Final = 32 << 20
ENTRY_BYTES: Final = 512
"""What an entry of the cache takes besides its preview."""
WHY: Final = {
    UNREADABLE: "it is damaged, or not what its type says",
    TOO_LARGE: "it is too large",
    UNSUPPORTED: "Atoll cannot decode its format",
    STOPPED: "decoding it failed, or took too much time or memory",
    DECODER_FAILED: "its decoder failed (the peer's log says why)",
}
_DECODER_FAILED_WARNING: Final = (
    "a decoder for previews failed: %r. Install Atoll with its locked versions, or report this"
)
_NO_CHILD_WARNING: Final = (
    "the process that makes previews cannot start, or has ended: %r. Its own error is on the peer's standard error."
    " If previews keep failing, install Atoll again"
)
_START: Final = (
    "import sys; sys.path[:] = sys.argv[1:]; from peer.gateway.console.previews.child import main; main({})"
)


class Source(NamedTuple):
    """An object of which a preview is wanted."""

    id: Hashable
    """Two sources with the same id have the same bytes, and the same readers."""
    tenant: Hashable
    length: int
    gzipped: bool
    read: Callable[[], AsyncGenerator[Lease]]
    is_wanted: Callable[[], bool]
    """Whether the client still waits."""
    for_guest: bool = False
    """Guests of links wait apart from the tenant's users. All together get one tenant's turns, and half of the queue."""
    read_range: ReadRange | None = None
    """Needed for videos."""


class Preview(NamedTuple):
    content: bytes
    content_type: str
    facts: str = ""
    """Of a picture: "4000x3000 2024-06-01T12:30:00", or only the pixels."""


def no_preview(why: str) -> Invalid:
    return Invalid(f"this file has no preview: {why}; download it instead", code="NoPreview", status=415)


def _busy() -> Unavailable:
    return Unavailable("this peer is making too many previews; try again later", code="SlowDown")


async def _excerpt_of(source: Source) -> Source:
    if (read := source.read_range) is None or source.gzipped:
        raise no_preview("it was uploaded with gzip, so it cannot be read in parts")
    parts = await choose_parts(read, source.length)
    length = sum(PART.size + len(part) for part in parts)
    return source._replace(length=length, read=lambda: read_parts(read, parts))


@dataclass(slots=True)
class _Line:
    """The requests of one tenant. Only CHILDREN of them are in the common queue at a time."""

    count: int = 0
    front: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(CHILDREN))


class _Child(NamedTuple):
    process: asyncio.subprocess.Process
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    @staticmethod
    async def start(spare_bytes: int) -> _Child:
        """Start a new interpreter, which has nothing of the peer's memory and environment."""
        paths = [str(Path(__file__).parents[4]), *(path for path in sys.path if os.path.isabs(path))]
        ours, its = socket.socketpair()
        with its:
            reader, writer = await asyncio.open_unix_connection(sock=ours)
            try:
                process = await asyncio.create_subprocess_exec(
                    sys.executable, "-ISB" if sys.dont_write_bytecode else "-IS", "-c", _START.format(spare_bytes), *paths,
                    stdin=its.fileno(), stdout=its.fileno(), cwd="/", start_new_session=True,
                    env={name: os.environ[name] for name in ("LD_LIBRARY_PATH",) if name in os.environ},
                )  # fmt: skip
            except BaseException:
                writer.close()
                raise
        return _Child(process, reader, writer)

    async def ask(self, source: Source, kind: Kind, size: Size) -> tuple[int, bytes]:
        """Return the outcome and the preview."""
        await self._send(REQUEST.pack(KINDS.index(kind), SIZES.index(size), source.gzipped, source.length))
        async with contextlib.aclosing(source.read()) as pieces:
            async for piece in pieces:
                await self._send(bytes(piece.data))
        outcome, length = ANSWER.unpack(await self.reader.readexactly(ANSWER.size))
        return outcome, await self.reader.readexactly(length)

    async def _send(self, data: bytes) -> None:
        if self.writer.is_closing():  # uvloop would raise RuntimeError
            raise BrokenPipeError
        self.writer.write(data)
        await self.writer.drain()


class Previews:
    """Makes and caches previews. It judges no rights."""

    def __init__(self, budget: Budget = PLENTY, shared: Shared | None = None) -> None:
        self._running = shared.board.previews if shared else memoryview(bytearray(1))
        self._slot = shared.slot if shared else 0
        self._budget = budget
        self._cache: OrderedDict[Hashable, tuple[int, bytes]] = OrderedDict()
        self._cached_bytes = 0
        self._lines: dict[Hashable, _Line] = {}
        self._turns = asyncio.Semaphore(CHILDREN)
        self._guests = asyncio.Semaphore(CHILDREN)
        # By `needs_media`. A child that has loaded FFmpeg forks more slowly, and leaves its workers less memory.
        self._idle: dict[bool, list[_Child]] = {False: [], True: []}
        self._warned: set[str] = set()
        self._ending: set[asyncio.Task[int]] = set()
        self._timers: list[asyncio.TimerHandle] = []

    async def get(self, source: Source, kind: Kind, size: Size) -> Preview:
        """Raises Invalid (415) if the object has none, Unavailable, and ConnectionError if the client has left."""
        if source.length > kind.most_bytes:
            raise no_preview(f"it is larger than {kind.most_bytes >> 20} MiB")
        self._require_decoder(kind)
        key = source.id, kind.module, size
        try:
            if (found := self._cached(key)) is None:
                async with self._turn(source):
                    if (found := self._cached(key)) is None:
                        found = await self._make(source, kind, size)
                        self._keep(key, found)
        finally:
            self._postpone_rest()
        outcome, made = found
        if outcome == IS_HEIF and kind is not HEIF:
            return await self.get(source, HEIF, size)
        facts, _, content = made.partition(b"\n")
        content_type = next((told for start, told in kind.made.items() if content.startswith(start)), None)
        if outcome != MADE or content_type is None:
            why, spare = WHY.get(outcome, WHY[UNREADABLE]), self._budget.spare_bytes
            if spare < MEMORY_BYTES and outcome not in (UNSUPPORTED, DECODER_FAILED):
                if outcome != TOO_LARGE:
                    why = WHY[STOPPED]  # some decoders report a lack of memory as damage
                why += f" (this machine has only {spare // MB} MB of memory for previews)"
            raise no_preview(why)
        return Preview(content, content_type, facts.decode() if FACTS.fullmatch(facts) else "")

    async def close(self) -> None:
        """End the children. Call it when no request is left."""
        for timer in self._timers:
            timer.cancel()
        self._end_children()
        await asyncio.gather(*self._ending)

    def _require_decoder(self, kind: Kind) -> None:
        if kind.is_installed():
            return
        self._warn_once(
            "HEIC pictures and videos have no previews. To add their decoders, run in Atoll's checkout:"
            " %s -m pip install -r requirements-media.txt (for an image, see docs/containers.md)",
            sys.executable,
        )
        raise no_preview("the operator has not installed the decoders for HEIC and videos")

    def _warn_once(self, template: str, detail: object) -> None:
        if template not in self._warned:
            self._warned.add(template)
            log.warning(template, detail)

    @contextlib.asynccontextmanager
    async def _turn(self, source: Source) -> AsyncIterator[None]:
        tenant = source.tenant, source.for_guest
        guests = self._guests if source.for_guest else contextlib.nullcontext()
        if sum(line.count for line in self._lines.values()) >= (
            WAITING // 2 if source.for_guest else WAITING
        ):
            raise _busy()
        line = self._lines.setdefault(tenant, _Line())
        if line.count >= WAITING_OF_TENANT:
            raise _busy()
        line.count += 1
        try:
            async with asyncio.timeout(WAIT_S) as waiting, line.front, guests, self._turns, self._memory():
                waiting.reschedule(None)
                yield
        except TimeoutError:
            raise _busy() from None
        finally:
            line.count -= 1
            if not line.count:
                del self._lines[tenant]

    @contextlib.asynccontextmanager
    async def _memory(self) -> AsyncIterator[None]:
        """Wait until the machine has memory for another worker. Peers that claim the last place at once both withdraw."""
        while True:
            self._running[self._slot] += 1
            try:
                if sum(self._running) <= max(1, self._budget.spare_bytes // MEMORY_BYTES):
                    yield
                    return
            finally:
                self._running[self._slot] -= 1
            await asyncio.sleep(random.uniform(0, RETRY_S))

    async def _make(self, source: Source, kind: Kind, size: Size) -> tuple[int, bytes]:
        if not source.is_wanted():
            raise ConnectionResetError("the client has left")
        child, idle = None, self._idle[kind.needs_media]
        try:
            async with asyncio.timeout(WORK_S):
                if kind is VIDEO:
                    source = await _excerpt_of(source)
                if (
                    2 * source.length + MIN_SPARE_BYTES > self._budget.spare_bytes
                ):  # it is read before the limit holds
                    raise TooLarge
                child = await self._child(idle)
                made = await child.ask(source, kind, size)
            if made[0] == DECODER_FAILED:
                self._warn_once(_DECODER_FAILED_WARNING, made[1][:200].decode(errors="replace"))
            if made[0] != STOPPED:
                idle.append(child)
                child = None
            return made
        except TooLarge:
            return TOO_LARGE, b""
        except (OSError, EOFError) as error:  # also the timeout
            if not isinstance(error, TimeoutError):
                self._warn_once(_NO_CHILD_WARNING, error)
            raise Unavailable(
                f"the process that makes previews gave no answer ({type(error).__name__}); try again"
            ) from error
        finally:
            if child is not None:
                self._end(child)

    async def _child(self, idle: list[_Child]) -> _Child:
        while idle:
            if (child := idle.pop()).process.returncode is None:
                return child
            self._end(child)
        return await _Child.start(self._budget.spare_bytes)

    def _end(self, child: _Child) -> None:
        """Its worker dies with it."""
        child.writer.transport.abort()
        with contextlib.suppress(ProcessLookupError):
            child.process.kill()
        self._ending.add(ending := asyncio.create_task(child.process.wait()))
        ending.add_done_callback(self._ending.discard)

    def _cached(self, key: Hashable) -> tuple[int, bytes] | None:
        if key in self._cache:
            self._cache.move_to_end(key)
        return self._cache.get(key)

    def _keep(self, key: Hashable, made: tuple[int, bytes]) -> None:
        """Refusals are kept too, so that a bad file is decoded once."""
        if key not in self._cache:
            self._cache[key] = made
            self._cached_bytes += len(made[1]) + ENTRY_BYTES
        while self._cached_bytes > self._budget.scaled(CACHE_BYTES):
            self._cached_bytes -= len(self._cache.popitem(last=False)[1][1]) + ENTRY_BYTES

    def _postpone_rest(self) -> None:
        for timer in self._timers:
            timer.cancel()
        later = asyncio.get_running_loop().call_later
        self._timers = [later(CHILD_IDLE_S, self._end_children), later(CACHE_IDLE_S, self._empty_cache)]

    def _end_children(self) -> None:
        for idle in self._idle.values():
            while idle:
                self._end(idle.pop())

    def _empty_cache(self) -> None:
        self._cache.clear()
        self._cached_bytes = 0
