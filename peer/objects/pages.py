"""What all listings of a bucket share: prefix, delimiter, positions, and how a page fills up.

A listing reads rows in the order of their keys. With a delimiter it shows one **common prefix** instead of all keys
that begin with it, and continues after them. A scan may return a single key, the **witness**, for such a prefix. Any
page may be short or empty although more follow (PAGE_TIMEOUT_S).
"""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from typing import Any

from peer.objects.callers import JUDGED
from peer.objects.heads import Bucket, Head
from peer.objects.names import MAX_KEY_BYTES
from peer.replication.env import Env
from peer.replication.keys import prefix_end
from peer.replication.registers.seek import View
from peer.replication.replica import Replica
from peer.replication.value import REMOVING

MAX_LIMIT = 1000
SETTLE_CONCURRENCY = 32
PAGE_TIMEOUT_S = 10.0
"""A page ends after this time, so that the client gets an answer however many deleted keys the scan must skip."""

Current = Callable[[Bucket, bytes], Coroutine[Any, Any, Head | None]]
"""Returns the version in the head of a key, which may be a delete marker. An unfinished removal is finished first."""

Position = tuple[bytes, str]
"""A key and one of its versions or uploads, or "" for all of them. Or a common prefix and ""."""


class PageBuilder[E]:
    """Collects up to `limit` entries and common prefixes. `next` is set once another page must follow."""

    def __init__(self, env: Env, prefix: bytes, delimiter: bytes, limit: int) -> None:
        self._now = env.now
        self._until_s = env.now() + PAGE_TIMEOUT_S
        self._prefix = prefix
        self._delimiter = delimiter
        self._limit = max(0, min(limit, MAX_LIMIT))
        self._last: Position = (b"", "")
        is_lone = any(prefix in permit.lone_keys for permit in (JUDGED.get() or {}).values())
        self.end = prefix + b"\0" if is_lone else prefix_end(prefix)
        """The listing ends before this key; b"" if it has no end."""
        self.behind = b""
        """Keys before this one are covered by the last common prefix."""
        self.entries: list[E] = []
        self.prefixes: list[bytes] = []
        self.next: Position | None = None

    @property
    def left(self) -> int:
        return self._limit - len(self.entries) - len(self.prefixes)

    def view(self, *, markers: bool = False, folders: bool = True) -> View:
        """Return the view for scans. With `folders`, they return only a witness for each common prefix."""
        folders = folders and len(self._delimiter) <= MAX_KEY_BYTES  # no key has a longer one
        return View(len(self._prefix), self._delimiter if folders else b"", markers)

    def begin(self, after: bytes) -> bytes | None:
        """Return the first key to read after the key or common prefix `after`; None if there is nothing to read."""
        start = self._prefix
        if after:
            common = self.common(after)
            follows = (prefix_end(after) or after + b"\xff" * 8) if common == after else after + b"\0"
            start = max(start, follows)
        return None if not self._limit or (self.end and start >= self.end) else start

    def lists(self, key: bytes) -> bool:
        """Whether a key has the listing's prefix and falls under no common prefix. Always False with the limit 0."""
        is_key = len(key) <= MAX_KEY_BYTES
        return self._limit > 0 and is_key and key.startswith(self._prefix) and self.common(key) is None

    def resume(self, passed: bytes) -> bytes | None:
        """Return where to continue after all keys up to `passed` were read; None if the page ends here."""
        if self.next is not None:
            return None
        if self.behind > passed:
            if self.late_at(self._last):
                return None
        elif self.common(passed) != passed and self.late_at((passed, "")):
            return None
        start = max(self.behind, passed + b"\0")
        return None if self.end and start >= self.end else start

    def late_at(self, position: Position) -> bool:
        """End the page at `position` if its time is up. Return whether it has ended, now or earlier."""
        if self._now() >= self._until_s:
            self.end_at(position)
        return self.next is not None

    def end_at(self, position: Position) -> Position:
        """End the page early, and return `next`. The cursor must not reveal a key in a folder that the caller may not
        list. The page then ends with that folder, even though all its keys may turn out to be deleted."""
        if self.common(position[0]) and not all(
            permit.lists_below for permit in (JUDGED.get() or {}).values()
        ):
            self.add(position[0], None)
            position = self._last
        self.next = position
        return position

    def add(self, key: bytes, entry: E | None, entry_id: str = "") -> bool:
        """Add an entry (None for a witness) or its common prefix. `entry_id` is its version id or upload id. If the page
        is full, set `next` and return False."""
        if key < self.behind:
            return True
        if self.left <= 0:
            self.next = self._last
            return False
        common = self.common(key)
        if common is None:
            assert entry is not None, "a witness is in a folder"
            self.entries.append(entry)
            self._last = key, entry_id
        else:
            self.prefixes.append(common)
            self._last = common, ""
            self.behind = prefix_end(common) or key + b"\0"
        return True

    def add_all[V](self: PageBuilder[tuple[bytes, V]], entries: Sequence[tuple[bytes, V]]) -> None:
        """Add as many (key, value) entries as fit. This is only for listings without a delimiter."""
        taken = entries[: self.left]
        if taken:
            self.entries += taken
            self._last = taken[-1][0], ""
        if len(taken) < len(entries):
            self.next = self._last

    def common(self, key: bytes) -> bytes | None:
        if not self._delimiter or not key.startswith(self._prefix):
            return None
        at = key.find(self._delimiter, len(self._prefix))
        return None if at < 0 else key[: at + len(self._delimiter)]


async def first_key(replica: Replica, known: Bucket, page: PageBuilder[Any], after: bytes) -> bytes | None:
    """`page.begin`. If the page needs no scan, one row is read, because only owners notice an outdated record."""
    if (start := page.begin(after)) is None:
        row = known.objects(replica.epoch.partition_power).row_key(b"")
        await replica.registers.read(row, gate=known.generation)
    return start


async def settle_heads(
    env: Env, entries: Sequence[tuple[bytes, bytes]], known: Bucket, current: Current
) -> dict[bytes, Head | None]:
    """Finish the interrupted removals among these (key, payload) pairs. Return the new heads of those keys only."""
    keys = [key for key, payload in entries if payload.startswith(REMOVING)]
    settled: dict[bytes, Head | None] = {}
    for at in range(0, len(keys), SETTLE_CONCURRENCY):
        batch = keys[at : at + SETTLE_CONCURRENCY]
        tasks = [env.spawn(current(known, key), "settle") for key in batch]
        heads = await asyncio.gather(*tasks, return_exceptions=True)
        for key, head in zip(batch, heads, strict=True):
            if isinstance(head, BaseException):
                raise head
            settled[key] = head
    return settled
