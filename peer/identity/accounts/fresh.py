"""Caches the records of accounts for a few seconds, so that most requests send no message to the records' owners.

FRESH-1  A record is used for TTL_S, counted from the moment its read was sent. So a change takes effect on every peer
    at most TTL_S after it was acknowledged. When the record is older, the request waits for another read, or fails with
    503.
FRESH-2  If a record older than REFRESH_AFTER_S is used, it is read again in the background. So requests do not wait while a
    credential is in steady use.
FRESH-3  The absence of a record is not cached, so a new record works on every peer at once.
FRESH-4  A change takes effect immediately on the peer that made it, and on that peer's siblings.
"""

import asyncio
import zlib
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from atoll.errors import AtollError, Unavailable
from peer.base.caches import remember
from peer.replication.env import Env

TTL_S: Final = 4.0
REFRESH_AFTER_S: Final = 2.5
MAX_CACHED: Final = 10_000


class _Entry[R](NamedTuple):
    record: R
    sent_s: float
    stamp: int


class RecordCache[R]:
    def __init__(self, env: Env, read: Callable[[bytes], Awaitable[R | None]]) -> None:
        """`read(key)` fetches a record from its owners."""
        self._env = env
        self._read = read
        self._known: OrderedDict[bytes, _Entry[R]] = OrderedDict()
        self._reading: dict[bytes, asyncio.Task[R | None]] = {}
        self.stamps: memoryview | None = None
        """Invalidation counters that siblings share (`Board.stamps`), indexed by a hash of the key."""

    def known(self, key: bytes) -> R | None:
        """Return the cached record, or None if `get` must read it. May start a background refresh (FRESH-2)."""
        entry = self._known.get(key)
        if entry is None:
            return None
        age_s = self._env.now() - entry.sent_s
        if age_s >= TTL_S or (self.stamps is not None and entry.stamp != self._stamp(key)):
            return None
        if age_s >= REFRESH_AFTER_S and key not in self._reading:
            self._start_read(key).add_done_callback(_ignore_error)
        return entry.record

    async def get(self, key: bytes) -> R | None:
        """Return the record as it was at most TTL_S ago; None if there is none."""
        cached = self.known(key)
        if cached is not None:
            return cached
        pending = self._reading.get(key)
        record = None if pending is None else await asyncio.shield(pending)
        if record is not None and (self.stamps is None or self.known(key) is not None):
            return record
        return await asyncio.shield(self._start_read(key))  # the pending read may predate a change

    def forget(self, key: bytes) -> None:
        """Invalidate a record here and on siblings. Call it after every change."""
        self._known.pop(key, None)
        self._reading.pop(key, None)
        if self.stamps is not None:
            self.stamps[zlib.crc32(key) % len(self.stamps)] += 1

    def _stamp(self, key: bytes) -> int:
        return 0 if self.stamps is None else self.stamps[zlib.crc32(key) % len(self.stamps)]

    def _start_read(self, key: bytes) -> asyncio.Task[R | None]:
        """Start a read of a record. It supersedes one that is under way, whose result is then not cached."""
        task = self._reading[key] = self._env.spawn(self._load(key), "account")
        return task

    async def _load(self, key: bytes) -> R | None:
        """Read a record, and cache it unless `forget` or `_start_read` was called for it meanwhile."""
        this_task = asyncio.current_task()
        sent_s, stamp = self._env.now(), self._stamp(key)
        try:
            record = await self._read(key)
            if self._env.now() - sent_s >= TTL_S:
                raise Unavailable("the owners of an account's record answer too slowly; try again")
            if self._reading.get(key) is not this_task:
                return record  # it was changed meanwhile, so this may be the old value
            self._known.pop(key, None)
            if record is not None:
                remember(self._known, key, _Entry(record, sent_s, stamp), MAX_CACHED)
            return record
        finally:
            if self._reading.get(key) is this_task:
                del self._reading[key]


def _ignore_error[R](task: asyncio.Task[R | None]) -> None:
    """Ignore a failed background refresh: the next request that needs the record reads it again."""
    if not task.cancelled() and task.exception() is not None:
        assert isinstance(task.exception(), AtollError)
