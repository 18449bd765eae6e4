"""Decides whether the bytes of a version are lost, and keeps the cluster's list of such versions.

The list consists of registers in one shard, so all peers that find a loss write the same row, and it outlives any of them.

DAMAGE-1  A version is listed only if it named the same holder before and after its bytes were looked for. So its references
    existed throughout, and neither a put under way nor a deletion explains why nothing was found.
DAMAGE-2  A chunk is lost only if every member answers and has indexed its disk, and two gets in a row under one epoch find
    it nowhere (CHUNK-4, FRAG-6). Inline bytes are lost if every owner answers, and none can read them.
DAMAGE-3  An entry is removed when its version is gone or has another holder, or when all its bytes are there again. It
    stays while that cannot be decided.
DAMAGE-4  A part of an unfinished upload is removed if it has lost a chunk, under the conditions of DAMAGE-1 and DAMAGE-2.
    No repair could end that damage, and its client sends a missing part again.
"""

import logging
from collections import OrderedDict
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing, suppress
from typing import Final, NamedTuple

import msgpack

from atoll.errors import AtollError, Corrupt, Lost, NotFound, Unavailable
from peer.base.caches import remember
from peer.objects import fields
from peer.objects.encryption.bucketkeys import KeyId
from peer.objects.heads import INLINE, Bucket, Head, decode_head, fields_in
from peer.objects.layout import names_in_head, runs_of
from peer.objects.multipart.parts import PartRecord
from peer.objects.references import first_row, rows_naming
from peer.objects.versions.history import Row
from peer.objects.writes import Writes
from peer.replication import messages
from peer.replication.chunks.rows import split_names
from peer.replication.keys import HISTORY, OBJECT, PART, SYSTEM, Space, bucket_in, escaped, key_in
from peer.replication.messages import NO_GATE, Abstain
from peer.replication.quorum import Poll
from peer.replication.registers import judges
from peer.replication.registers.coordinator import ROUND_S, Assign, Current, Keep
from peer.replication.value import payload_of

log = logging.getLogger(__name__)

DAMAGED_ID: Final = (25).to_bytes(8, "big")
CONCURRENCY: Final = 8
REACHABLE_CACHE_S: Final = 0.25
BUCKETS_PER_PAGE, BUCKETS_CACHED = 1000, 10_000


class Unsure(Unavailable):
    """No reachable peer has the bytes, but an unreachable one might."""


class Entry(NamedTuple):
    """A damaged version. `chunk` names one of its lost chunks, or is b"" if its inline bytes are lost."""

    bucket: str
    key: bytes
    version: str
    place: bytes
    holder: bytes
    size: int
    chunk: bytes
    found_us: int

    def encode(self) -> bytes:
        return bytes(msgpack.packb((1, *self)))

    @staticmethod
    def decode(payload: bytes) -> Entry:
        return Entry(*fields_in(payload, (9,), "an entry of the list of damaged objects"))


def damaged_space(partition_power: int) -> Space:
    return Space(SYSTEM, DAMAGED_ID, 1, partition_power)


class Damage:
    """Its methods raise Unsure, or another Unavailable, if they cannot decide yet."""

    def __init__(self, writes: Writes, all_answer: Callable[[], Awaitable[bool]]) -> None:
        self._writes = writes
        self._replica = writes.replica
        self._registers = writes.replica.registers
        self._chunks = writes.chunks
        self._buckets = OrderedDict[bytes, str]()  # by id; "" for one that is deleted
        self.all_answer = all_answer
        """Whether every member answers, and knows what its disk holds (DAMAGE-2)."""
        self._reachable_until: tuple[int, float] = -1, 0.0
        self.on_listed: list[Callable[[Entry], None]] = []
        self.undecided = 0
        """How often `page` could not decide whether an entry's bytes are there again."""

    async def _all_reachable(self) -> bool:
        """Cache a positive `all_answer` briefly: a lost disk causes many calls, and each get asks all peers anyway."""
        tag, now_s = self._replica.tag, self._replica.env.now()
        if self._reachable_until <= (tag, now_s):
            if not await self.all_answer():
                return False
            self._reachable_until = tag, now_s + REACHABLE_CACHE_S
        return True

    # --- finding a loss

    async def examine(self, known: Bucket, key: bytes, head: Head, chunk: bytes = b"") -> bool:
        """Add a freshly read version to the list if its bytes (or just `chunk`) are lost. Return whether it is listed."""
        if await self.is_listed(known, key, head):
            return True
        lost = await self._find_lost(known, key, head, chunk)
        if lost is None or not await self._version(known, key, head.version, head.holder):  # DAMAGE-1
            return False
        now_us = self._replica.env.wall_us()
        entry = Entry(known.name, key, head.version, head.place, head.holder, head.size, lost, now_us)
        await self._registers.change(self._row(known.name, key, head.place), lambda _: Assign(entry.encode()))
        name = f"{known.name}/{key.decode(errors='replace')}"
        log.error("version %s of %r is damaged: its bytes are lost", head.version, name)
        for listener in self.on_listed:
            listener(entry)
        return True

    async def examine_row(self, back: bytes, holder: bytes = b"", chunk: bytes = b"") -> None:
        """Examine the version or part (DAMAGE-4) behind a reference; without `holder`, the version in the row `back`."""

        async def examine(known: Bucket) -> None:
            if known.id != bucket_in(back):  # the name now belongs to another bucket
                return
            if back[0] == PART:
                await self._examine_part(known, back, holder, chunk)
                return
            for row in (first_row(back), *rows_naming(back, holder)) if holder else (back,):
                payload = (await self._registers.read(row, gate=known.generation)).payload
                head = None if payload is None else decode_head(payload)
                if isinstance(head, Head) and holder in (b"", head.holder):
                    await self.examine(known, key_in(back), head, chunk)
                    return

        if back[0] in (OBJECT, HISTORY, PART) and (bucket := await self._bucket_name(bucket_in(back))):
            with suppress(NotFound):
                await self._writes.in_bucket(bucket, examine)

    async def _examine_part(self, known: Bucket, row: bytes, attempt: bytes, chunk: bytes) -> None:
        payload = (await self._registers.read(row, gate=known.generation)).payload
        if payload is None or PartRecord.decode(payload).attempt != attempt or not await self.is_lost(chunk):
            return
        if (await self._registers.change(row, judges.replace(payload, None), gate=known.generation)).done:
            log.error("a part of an unfinished upload in %r has lost its bytes, and is removed", known.name)
            if self._writes.garbage is not None:
                self._writes.garbage.replaced(attempt, *names_in_head(PartRecord.decode(payload)))

    async def _bucket_name(self, id: bytes) -> str:
        name, after = self._buckets.get(id), ""
        while name is None:
            page, rest = await self._writes.buckets.page(after, BUCKETS_PER_PAGE)
            for bucket in page:
                remember(self._buckets, bucket.id, bucket.name, BUCKETS_CACHED)
            name = next((each.name for each in page if each.id == id), "" if rest is None else None)
            after = rest or ""
        return remember(self._buckets, id, name, BUCKETS_CACHED)

    async def _version(self, known: Bucket, key: bytes, version: str, holder: bytes) -> Head | None:
        stored = await self._writes.history(known, key).find(version)
        return stored.head if stored is not None and stored.head.holder == holder else None

    async def _find_lost(self, known: Bucket, key: bytes, head: Head, chunk: bytes = b"") -> bytes | None:
        """Return a lost chunk's name, b"" for lost inline bytes, or None. With `chunk`, check only it and manifests."""
        try:
            async with aclosing(self._names(known, head)) as names:
                async for name in names:
                    suspect = name == chunk if chunk else not await self._chunks.fragments.is_held(name)
                    if suspect and await self.is_lost(name):
                        return name
        except Lost as error:  # a manifest
            if await self.is_lost(error.chunk):
                return error.chunk
            raise Unavailable("a list of chunks was out of reach for a moment") from error
        if head.kind == INLINE and head.size and await self._lacks_inline(known, key, head):
            return b""
        return None

    async def _names(self, known: Bucket, head: Head) -> AsyncGenerator[bytes]:
        """Yield the names of all chunks that are needed to read the version."""
        if head.key_number and head.size:
            yield await self._writes.rekeying.keys.chunk_of(KeyId(known.id, head.key_number))
        for name in split_names(fields.PART_LISTS.of(head.more) or b""):
            yield name
        for run in runs_of(head, self._replica.epoch.chunk_bytes):
            if run.manifest:
                yield run.manifest
            for piece in run.pieces(await self._chunks.load(run.manifest) if run.manifest else run.listed):
                yield piece.name

    async def is_lost(self, name: bytes) -> bool:
        """Whether a chunk is lost (DAMAGE-2). This reads the chunk if it exists."""
        tag, reachable = self._replica.tag, await self._all_reachable()
        if not reachable and not await self._chunks.fragments.is_held(name):
            raise Unsure("some data is on no peer that answers")
        for _ in range(2):
            with suppress(Lost), await self._chunks.get(name):
                return False
        if not reachable or tag != self._replica.tag:
            raise Unavailable("the ring or its members changed while a chunk was looked for")
        return True

    async def _lacks_inline(self, known: Bucket, key: bytes, head: Head) -> bool:
        """Whether a version's inline bytes are lost (DAMAGE-2)."""
        replica, history = self._replica, self._writes.history(known, key)
        current = await history.current()
        is_current = current is not None and current.head.place == head.place
        row = history.row if is_current else history.row_of(Row.of(head))
        owners, reachable = replica.owners_of_row(row).everyone, await self._all_reachable()
        message = messages.Read(replica.tag, row, known.generation, True)
        poll = Poll(replica.env, replica.send, message, owners, ROUND_S)
        await poll.run()
        payloads = (payload_of(reply.value) for _, reply in poll.oks)
        heads = (decode_head(payload) for payload in payloads if payload is not None)
        if not poll.refused(Abstain) or any(
            isinstance(stored, Head) and stored.holder == head.holder for stored in heads
        ):
            return False
        if not reachable or len(poll.oks) + len(poll.refused(Abstain)) < len(owners):
            raise Unsure("some data is on no peer that answers")
        return True

    async def fails(self, known: Bucket, key: bytes, head: Head, *, read: bool) -> bool:
        """Whether a version is listed or, with `read`, cannot be read now. Reading finds damage that no peer knew of."""
        if not head.size:
            return False
        if await self.is_listed(known, key, head):
            return True
        try:
            if read and head.kind == INLINE:
                await self._writes.history(known, key).find(head.version, want_side=True)
            elif read:
                async with aclosing(self._names(known, head)) as names:
                    async for name in names:
                        (await self._chunks.get(name)).release()
        except Corrupt, Unavailable:
            return True
        return False

    async def chunks_of(self, entry: Entry) -> AsyncGenerator[bytes]:
        """Yield the chunk names of a listed version, up to the first error."""
        with suppress(AtollError):
            known = await self._writes.buckets.find(entry.bucket, cached=True)
            if head := await self._version(known, entry.key, entry.version, entry.holder):
                async for name in self._names(known, head):
                    yield name

    # --- the list

    def _row(self, bucket: str, key: bytes, place: bytes) -> bytes:
        space = damaged_space(self._replica.epoch.partition_power)
        return space.row_key(bucket.encode() + b"\0" + escaped(key) + place)

    async def is_listed(self, known: Bucket, key: bytes, head: Head) -> bool:
        payload = (await self._registers.read(self._row(known.name, key, head.place))).payload
        return payload is not None and Entry.decode(payload).holder == head.holder

    async def forget(self, bucket: str, key: bytes, place: bytes, holder: bytes) -> None:
        def judge(current: Current) -> Assign | type[Keep]:
            matches = current.payload is not None and Entry.decode(current.payload).holder == holder
            return Assign(None) if matches else Keep

        await self._registers.change(self._row(bucket, key, place), judge)

    async def page(
        self, start: bytes, limit: int, *, bytes_too: bool = False
    ) -> tuple[list[Entry], bytes | None]:
        """Return entries by bucket, key and age, and the next `start`. This also removes the entries of deleted
        versions and, with `bytes_too`, of recovered ones (DAMAGE-3)."""
        space = damaged_space(self._replica.epoch.partition_power)
        page = await self._replica.scans.page(space, start, b"", limit, NO_GATE)
        entries = dict.fromkeys(Entry.decode(payload) for _, payload in page.entries)

        async def check(entry: Entry) -> None:
            try:
                if not await self._is_still_damaged(entry, bytes_too):
                    del entries[entry]
                    await self.forget(entry.bucket, entry.key, entry.place, entry.holder)
            except AtollError:
                if bytes_too:
                    self.undecided += 1

        await self._replica.throttle.each(list(entries), check, CONCURRENCY, rests=bytes_too)
        return list(entries), None if page.bound is None else page.bound + b"\0"

    async def _is_still_damaged(self, entry: Entry, bytes_too: bool) -> bool:
        async def check(known: Bucket) -> bool:
            head = await self._version(known, entry.key, entry.version, entry.holder)
            if head is None or not bytes_too:
                return head is not None
            if entry.chunk and await self.is_lost(entry.chunk):
                return True
            return await self._find_lost(known, entry.key, head) is not None

        try:
            return await self._writes.in_bucket(entry.bucket, check)
        except NotFound:
            return False
