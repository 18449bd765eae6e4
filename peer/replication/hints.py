"""Hints: durable notes that an owner missed a write. The owner fetches them and repairs itself (`healing.handoff`).

A coordinator keeps a hint for each owner that did not take a write which a majority took. A fallback peer that stores a
chunk for an owner writes the hint in the commit that stores the chunk. The owner for which a hint is kept is its
*target*. It asks for its hints, fetches what it lacks, and confirms that. Only then is a hint deleted.

HINT-1  A hint names an item, never its value. So a hint that is delivered late cannot bring back old data: the target
    fetches what the owners hold then.
HINT-2  A hint is deleted only if it still has the value that the target confirmed. A hint that was renewed in the
    meantime stays.
HINT-3  Hints are dropped, and counted, if there are too many for one target or the disk is full. Hints that are not
    written yet are lost when the process ends. In both cases anti-entropy finds what the owner lacks, and status has doubts
    until then. A regular pass skips open attempts (COPY-7), so a drop counts again when its attempt ends.

The key in the table "hints" is the target's id (8 bytes), the kind (u8) and the key of the item:

REGISTER    a row's key; the value is the ballot that was missed
CHUNK       a reference's key; the value is the number of bytes kept here for the target (u32) and the back pointer
FRAGMENT    the key of a reference to a fragment, for the holder of its seat; the value as for CHUNK, never with bytes
"""

import contextlib
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial

from atoll.errors import AtollError, Corrupt, ReadOnly, Unavailable
from peer.base.lanes import Lane
from peer.replication import messages
from peer.replication.env import Env, Reply, RowStore, Write, answer_later, durable, read_rows
from peer.replication.messages import ACK, Ack, Failed, HintsOk

REGISTER, CHUNK, FRAGMENT = 1, 2, 3
TARGET_BYTES = 8
KEYS_MOST = 100_000
BYTES_PART = 10
"""The chunks that are kept here for one target may take up to 1/BYTES_PART of this peer's capacity."""
UNWRITTEN_MOST = 20_000
WRITE_AFTER_S = 0.05
READ_ONLY_AGAIN_S = 1.0
A_COMMIT = 500
PAGE = 256

Item = tuple[bytes, bytes]
"""(kind and item key, value)."""


def chunk_value(size: int, back: bytes) -> bytes:
    """The value of a chunk's hint. `size` is the chunk's length in bytes if it is kept here for the target, else 0."""
    return size.to_bytes(4, "big") + back


def size_in(item: bytes, value: bytes) -> int:
    """The length in bytes of the chunk that is kept here with this hint; 0 if none is, as for the hint of a register.
    `item` is the hint's key without the target."""
    return int.from_bytes(value[:4], "big") if item[0] == CHUNK else 0


@dataclass(slots=True)
class Kept:
    """The number of hints for one target, and the bytes of chunks that are kept for it. `since_s`: when this process
    saw the first hint."""

    keys: int = 0
    bytes: int = 0
    since_s: float = 0.0


@dataclass(slots=True)
class _Queued:
    """A hint that queued commits change. `commits` is their number. `size` is the number of bytes kept with the hint
    once all are durable; None if there is no hint then."""

    size: int | None
    commits: int = 0


_NOTHING = Kept()


class Hints:
    """The hints one peer keeps for others."""

    def __init__(
        self,
        env: Env,
        rows: RowStore,
        capacity_bytes: int,
        at_end: Callable[[bytes, Callable[[], None]], None],
    ) -> None:
        """`capacity_bytes` is this peer's capacity. It limits the chunks kept for one target (BYTES_PART).
        `at_end(key, callback)` is `Attempts.at_end` for the attempt in the key of a chunk's hint."""
        self._env = env
        self._at_end = at_end
        self._rows = rows
        self._bytes_most = capacity_bytes // BYTES_PART
        self.on_chunk_delivered: list[Callable[[str, bytes], None]] = []
        """Called with (target, reference) when a target has a chunk that was kept here for it."""
        self.kept: dict[str, Kept] = {}
        self.counts = {"kept": 0, "dropped": 0, "delivered": 0, "redirected": 0}
        """`delivered` counts all hints that were deleted, including those that were only `redirected`."""
        self.dropped_at_s: float | None = None  # when the last one was dropped
        self.on_kept: list[Callable[[], None]] = []
        """Called for a target's first hint, and after queued hints were written."""
        self.on_written: list[Callable[[bytes], None]] = []
        """Called with the key of a new or repeated hint when it is durable."""
        self._new: dict[bytes, bytes] = {}  # not written yet
        self._writing: dict[bytes, bytes] = {}
        self._counted: bytes | None = b""  # hints below this key are counted; None: all are
        self._queued: dict[bytes, _Queued] = {}

    # --- keeping

    def missed(self, member: str, key: bytes, ballot: bytes) -> None:
        """Queue a hint that the owner `member` did not accept `ballot` for the row `key`, although a majority did. The
        hint is written a moment later, or dropped (HINT-3)."""
        self._note(bytes.fromhex(member) + bytes((REGISTER,)) + key, ballot)

    def missed_chunk(self, member: str, reference: bytes, back: bytes) -> None:
        """Queue a hint that the owner `member` lacks a reference to a chunk that other owners hold. `reference` is the
        reference's key, `back` its back pointer. The hint is written a moment later, or dropped (HINT-3). A stored hint
        for the same reference is not overwritten."""
        self._note(bytes.fromhex(member) + bytes((CHUNK,)) + reference, chunk_value(0, back))

    def missed_fragment(self, member: str, reference: bytes, back: bytes) -> None:
        """As `missed_chunk`, for the holder of a seat. `reference` is the key of the reference to its own fragment."""
        self._note(bytes.fromhex(member) + bytes((FRAGMENT,)) + reference, chunk_value(0, back))

    def room_for(self, member: str, size: int) -> bool:
        """Whether a chunk of `size` bytes may be kept for this target, within KEYS_MOST and BYTES_PART. Only the
        durable hints in `kept` count."""
        kept = self.kept.get(member, _NOTHING)
        return kept.keys < KEYS_MOST and kept.bytes + size <= self._bytes_most

    def write_of(
        self, member: str, reference: bytes, size: int, back: bytes
    ) -> tuple[Write, Callable[[AtollError | None], None]]:
        """Make a hint for a chunk that is stored here for `member`. Return the write, for the commit that stores the
        chunk, and a function to call with the result of that commit. The limits (`room_for`) are not checked."""
        key, value = bytes.fromhex(member) + bytes((CHUNK,)) + reference, chunk_value(size, back)
        return ("hints", key, value), self._queue(key, value)

    async def keep(self, member: str, items: Sequence[Item]) -> None:
        """Store hints for the target `member` that another peer kept until now. Returns when they are durable. The
        limits for one target are not checked, and existing hints for these items are overwritten. Raises Full, ReadOnly
        or Unavailable."""
        target = bytes.fromhex(member)
        writes = [("hints", target + item, value) for item, value in items]
        await durable(self._env, partial(self._commit, writes))

    def _note(self, key: bytes, value: bytes) -> None:
        """Queue a hint to be written with others. It replaces a queued hint with the same key. Any other hint is
        dropped if UNWRITTEN_MOST are queued."""
        if len(self._new) >= UNWRITTEN_MOST and key not in self._new:
            return self._drop([key])
        if not self._new and not self._writing:
            self._env.call_later(WRITE_AFTER_S, self._write)
        self._new[key] = value
        return None

    def _drop(self, keys: Iterable[bytes]) -> None:
        """Count hints that are not kept (HINT-3)."""
        for key in keys:
            self.counts["dropped"] += 1
            self._note_drop()
            if key[TARGET_BYTES] != REGISTER:
                self._at_end(key, self._note_drop)

    def _note_drop(self) -> None:
        self.dropped_at_s = self._env.now()

    def _write(self) -> None:
        """Commit the queued hints, up to A_COMMIT at once. Only one such commit runs at a time."""
        keys = list(self._new)[:A_COMMIT]
        if self._rows.cache.cold:
            self._rows.cache.fetch(
                partial(self.touch, keys), Lane.BACKGROUND, lambda _: self._write_these(keys)
            )
        else:
            self._write_these(keys)

    def _write_these(self, keys: list[bytes]) -> None:
        """New hints beyond KEYS_MOST for a target are dropped, and an existing hint for a chunk is not overwritten."""
        writes: list[Write] = []
        wanted: dict[bytes, int] = {}
        for key in keys:
            value = self._new.pop(key)
            target, there = key[:TARGET_BYTES], self._size_of(key) is not None
            if there and key[TARGET_BYTES] != REGISTER:
                for listener in self.on_written:
                    listener(key)
                continue  # the old hint may say that bytes are kept here
            if not there:
                wanted[target] = wanted.get(target, 0) + 1
                if self.kept.get(target.hex(), _NOTHING).keys + wanted[target] > KEYS_MOST:
                    self._drop([key])
                    continue
            writes.append(("hints", key, value))
            self._writing[key] = value
        if not writes:
            self._written(None)
            return
        with contextlib.suppress(Unavailable):  # the database is closed or dead: the process ends (HINT-3)
            self._commit(writes, self._written)

    def _written(self, error: AtollError | None) -> None:
        """Called when the commit of queued hints has ended. After ReadOnly they are queued again; after another
        error they are dropped. In every case, schedule the next commit if hints are queued, and call `on_kept`."""
        again_s = WRITE_AFTER_S
        if isinstance(error, ReadOnly):  # the disk may recover: keep the hints in memory, within their bound
            self._new, again_s = {**self._writing, **self._new}, READ_ONLY_AGAIN_S
        elif error is not None:
            self._drop(self._writing)
        self._writing.clear()
        if self._new:
            self._env.call_later(again_s, self._write)
        for listener in self.on_kept:
            listener()

    # --- counting

    @property
    def total(self) -> int:
        """The number of hints for all targets, durable or waiting to be written. Left out are new hints whose commit is
        running, and hints from before the start that `count_some` has not reached."""
        return sum(kept.keys for kept in self.kept.values()) + len(self._new)

    def owing(self) -> dict[str, int]:
        """Target -> the number of its hints, durable or not written yet. A hint that renews another one counts as one
        more until it is written. Hints from before the start count only once `count_some` has reached them."""
        unwritten = Counter(key[:TARGET_BYTES].hex() for key in (*self._new, *self._writing))
        return dict(unwritten + Counter({member: kept.keys for member, kept in self.kept.items()}))

    def oldest_s(self) -> float | None:
        """The longest time, in seconds, for which a target has had durable hints without a break. Time before this
        process started does not count. None if no durable hints are counted."""
        since = [kept.since_s for kept in self.kept.values()]
        return self._env.now() - min(since) if since else None

    def count_some(self) -> bool:
        """Count the next page of the hints on disk, after a start. Return False once all are counted."""
        if self._counted is None:
            return False
        page = self._uncounted()
        for key, value in page:
            self._add(key, 1, size_in(key[TARGET_BYTES:], value))
        self._counted = page[-1][0] + b"\0" if len(page) == 2000 else None
        return self._counted is not None

    async def count_next(self) -> bool:
        """`count_some`, without making the loop wait for the disk."""
        if self._counted is None:
            return False
        return await read_rows(self._env, self._rows, self.count_some, touch=self._uncounted)

    def _uncounted(self) -> list[Item]:
        return self._rows.scan("hints", self._counted, b"\xff" * 80, 2000)

    def touch(self, keys: Iterable[bytes]) -> None:
        """Read these hints (COLD-2)."""
        for key in keys:
            self._rows.get("hints", key)

    def touch_items(self, message: messages.Hinted | messages.HintKeep) -> None:
        self.touch(bytes.fromhex(message.target) + item for item, _ in message.items)

    def _size_of(self, key: bytes) -> int | None:
        """The number of bytes kept with this hint once all queued commits are durable; None if there will be no hint or
        its row cannot be read. Never raises: this is only for counting, and must not make a put fail that stores a
        chunk with a hint."""
        queued = self._queued.get(key)
        if queued is not None:
            return queued.size
        with contextlib.suppress(Corrupt, Unavailable):
            value = self._rows.get("hints", key)
            return None if value is None else size_in(key[TARGET_BYTES:], value)
        return None

    def _queue(self, key: bytes, value: bytes | None) -> Callable[[AtollError | None], None]:
        """Note that a commit is being queued that writes this hint, or deletes it (`value` None). Return a function to
        call with the commit's result: it updates the counts. Several queued commits may change the same hint."""
        old = self._size_of(key)
        new = None if value is None else size_in(key[TARGET_BYTES:], value)
        queued = self._queued.setdefault(key, _Queued(new))
        queued.size = new
        queued.commits += 1

        def ended(error: AtollError | None) -> None:
            """Count the change of the hint; after an error, restore its earlier size instead."""
            queued.commits -= 1
            if not queued.commits:
                del self._queued[key]
            if error is not None:
                queued.size = old
            else:
                self._count(key, (new is not None) - (old is not None), (new or 0) - (old or 0))
                if value is not None:
                    for listener in self.on_written:
                        listener(key)

        return ended

    def _commit(self, writes: Sequence[Write], done: Callable[[AtollError | None], None]) -> None:
        """Commit these writes of hints, and update the counts if that succeeds. `done` gets None or the error."""
        endings = [self._queue(key, value) for _, key, value in writes]

        def committed(error: AtollError | None) -> None:
            """Pass the commit's result to the counting of each hint, then to `done`."""
            for ended in endings:
                ended(error)
            done(error)

        self._rows.commit(writes, committed)

    def _count(self, key: bytes, keys: int, size: int) -> None:
        """Count the change that a commit made to one hint: `keys` is 1 if it is new, -1 if it was deleted, else 0. `size`
        is the change in bytes. This updates `counts`, and `kept` unless `count_some` has yet to reach the hint."""
        if keys:
            self.counts["kept" if keys > 0 else "delivered"] += 1
        if self._counted is None or key < self._counted:  # else `count_some` will count it
            self._add(key, keys, size)

    def _add(self, key: bytes, keys: int, size: int) -> None:
        """Add `keys` hints and `size` bytes to what `kept` has for the target of the hint `key`. A target without hints
        is removed."""
        target = key[:TARGET_BYTES].hex()
        kept = self.kept.get(target)
        if kept is None:
            kept = self.kept[target] = Kept(since_s=self._env.now())
        kept.keys += keys
        kept.bytes += size
        if kept.keys <= 0:
            del self.kept[target]
        elif kept.keys == keys:
            for listener in self.on_kept:
                listener()

    # --- delivering

    def page(self, after: bytes) -> list[Item]:
        """Up to PAGE durable hints of any target, as (key, value), from the key `after` on (inclusive)."""
        return self._rows.scan("hints", after, b"\xff" * 80, PAGE)

    def on_hints(self, message: messages.Hints, reply: Reply[HintsOk]) -> None:
        """Answer only with durable hints."""
        target = bytes.fromhex(message.target)
        found = self._rows.scan(
            "hints", target + message.after, target + b"\xff" * 72, min(message.limit, PAGE)
        )
        kept = self.kept.get(message.target, _NOTHING).keys
        reply(HintsOk([(key[TARGET_BYTES:], value) for key, value in found], kept))

    def on_hinted(self, message: messages.Hinted, reply: Reply[Ack]) -> None:
        """Delete hints that their target no longer needs, with their chunks. A renewed hint stays (HINT-2)."""
        target = bytes.fromhex(message.target)

        def forgotten(error: AtollError | None) -> None:
            reply(ACK if error is None else Failed(error.code, str(error)))

        self.forget([(target + item, value) for item, value in message.items], [], forgotten)

    def on_keep(self, message: messages.HintKeep, reply: Reply[Ack]) -> None:
        """Answer OK once the hints are durable here, or dropped because too much is kept for the target (HINT-3)."""
        answer_later(self._env, partial(self._keep_then, message), reply, "keep hints")

    async def _keep_then(self, message: messages.HintKeep, reply: Reply[Ack]) -> None:
        if not self.room_for(message.target, 0):
            self._drop(bytes.fromhex(message.target) + item for item, _ in message.items)
            return reply(ACK)
        try:
            await self.keep(message.target, message.items)
        except AtollError as error:
            return reply(Failed(error.code, str(error)))
        return reply(ACK)

    def forget(
        self, items: Sequence[Item], instead: Sequence[Write], done: Callable[[AtollError | None], None]
    ) -> None:
        """Delete hints, each given as (key, value). A hint that has another value by now stays (HINT-2). `instead` are
        other writes of hints for the same commit.

        If the commit succeeds, `on_chunk_delivered` is called for each reference whose bytes were kept here and that no
        hint names any more. `done` gets None or the commit's error. Raises Corrupt or Unavailable, without calling
        `done`, if the rows cannot be read.
        """
        gone = [(key, value) for key, value in items if self._has_value(key, value)]

        def committed(error: AtollError | None) -> None:
            """After a success, report the kept chunks that no hint names any more. Call `done` in any case."""
            if error is None:
                for key, value in gone:
                    item = key[TARGET_BYTES:]
                    if size_in(item, value) and not self._named_by_another(item):
                        for listener in self.on_chunk_delivered:
                            listener(key[:TARGET_BYTES].hex(), item[1:])
            done(error)

        writes: list[Write] = [("hints", key, None) for key, _ in gone]
        if not writes and not instead:
            return done(None)
        return self._commit([*writes, *instead], committed)

    def _has_value(self, key: bytes, value: bytes) -> bool:
        """Whether the durable hint still has this value, and no other one waits to be written."""
        queued = self._new.get(key) or self._writing.get(key)
        return queued in (None, value) and self._rows.get("hints", key) == value

    def _named_by_another(self, item: bytes) -> bool:
        """Whether any target in `kept` has a durable hint for this item. Call it after the delivered hint was deleted.
        True also if the rows cannot be read, so that the chunk stays until the garbage collector checks it."""
        try:
            return any(self._rows.get("hints", bytes.fromhex(one) + item) is not None for one in self.kept)
        except Corrupt, Unavailable:
            return True
