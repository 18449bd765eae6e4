"""Restores a version from a backup at its original place, so that it keeps its id and its order among the others.

That place is old, and may be of another cluster. VERSION-1 and VERSION-3 are there to keep the head above all rows of
history, and to keep out of history what was never stored. These rules do the same:

RESTORE-1  A version goes into the head only if its place is above those of all versions of its key, and the head has not
    changed since they were read. Its ballot is above that place, so every later put gets a higher one.
RESTORE-2  Any other version goes into its row of history, if that is empty (VERSION-4); this is its moment. A removal of
    the current version may have missed the row. So the head is read again, and if it is below the row, it is settled anew.
    If the peer dies just then, the repeated request does that.
RESTORE-3  The old attempt only names the version; garbage collection may know it as dead. The chunks belong to a new
    attempt, the `holder`, with back pointers as in REWRITE-2. A holder is written at most once, so STATE-1 holds. Every
    restored head has one, so that no slow peer takes it for a head that it read before the version was removed.
RESTORE-4  In a bucket with versions nothing is replaced. If the key has another null version, the restored one gets the id
    of its place. No lock becomes weaker, and a delete marker hides no newer object.
RESTORE-5  A version that is there, but damaged, is **mended**: its bytes are stored again under a new holder, as in
    `backfill`. All else stays, so no lock stands in the way.
"""

import contextlib
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final, NamedTuple

from blake3 import blake3

from atoll.errors import Abstained, AtollError, Conflict, Invalid, Lost, NotFound, destination_changed
from peer.base.times import DAY_US
from peer.objects import fields
from peer.objects.commit import HeadChange
from peer.objects.conditions import Conditions
from peer.objects.copies import Changes, Copies
from peer.objects.damage import Damage
from peer.objects.encryption.bucketkeys import KeyId
from peer.objects.fields import By
from peer.objects.heads import (
    INLINE,
    KEPT,
    NEVER,
    NULL,
    NULL_VERSION,
    Bucket,
    Found,
    Head,
    Unsettled,
    version_at,
)
from peer.objects.layout import too_large
from peer.objects.multipart.parts import LIST_IN_HEAD, Part, encode_parts
from peer.objects.names import check_key
from peer.objects.upload import (
    Body,
    Upload,
    Uploads,
    VerifiedUploads,
    incomplete,
    is_etag_of,
    read_all,
    stored_inline,
)
from peer.objects.versions.history import (
    NULL_COLUMN,
    TRIES,
    UNCHANGED,
    History,
    Row,
    Verdict,
    Version,
    column_of,
    contended,
    decoded,
    report_replaced,
)
from peer.objects.versions.locks import COMPLIANCE, UNLOCKED, Default, Lock
from peer.objects.writes import Writes
from peer.replication.ballot import NONE, counter_of
from peer.replication.registers.coordinator import Assign, Current, Keep

FRESH_US: Final = 7 * DAY_US
"""A restored version is not read back again for this long, so that an interrupted restore resumes quickly."""
MENDED: Final = "a damaged object is mended"
MAX_AHEAD_US: Final = 1000 * 365 * DAY_US
"""How far in the future a place may be. It is relative to now, as later puts get higher places that must restore, too."""
_STORAGE_FIELDS: Final = (fields.HOLDER, fields.PARTS, fields.PART_LISTS)
"""The optional fields of a head that change when its bytes are stored again."""


class Saved(NamedTuple):
    """A version from a backup; `head` names no chunks. `encrypted`: its bucket was encrypted. `elsewhere`: it had
    another bucket or key."""

    head: Head
    parts: list[Part]
    encrypted: bool
    elsewhere: bool = False


class Content(NamedTuple):
    """A version's bytes and their hex BLAKE3. Without a hash, the sender must verify them before it sends the end."""

    body: Body
    hash: str


@dataclass(slots=True)
class Result:
    """What a restore of one version has done, and what is left to do. `why`: for the operator."""

    wrote: bool = False
    is_due: bool = False
    is_refused: bool = False
    wants_content: bool = False
    replaces: bool = False
    """Whether the restore supersedes a newer object, newer tags or a newer ACL."""
    why: str = ""
    is_older: bool = False
    """Whether it is due, and would replace an object that was stored after it."""


class _KeyState(NamedTuple):
    reading: Current
    """The head's register, which is read first."""
    head: Head | None
    top: Head | None
    """The head, or if that is empty, the newest row of history."""
    same: Head | None
    """The version at the saved one's place."""
    null: bool
    """Whether the saved one would be the null version."""


class _Difference(NamedTuple):
    """How a key differs from what the restore of one version wants."""

    shown: Head | None
    """The object that readers get now."""
    is_top: bool
    """The saved version belongs in the head, not in history."""
    is_hidden: bool
    """It is to be the current object, but a newer version hides it."""
    is_stranded: bool
    """It is the newest version, but only in history (RESTORE-2)."""
    has_other_attributes: bool
    """It is there, with other tags, ACL or lock."""


def destination_of(bucket: Bucket) -> str:
    """Return a token that changes if the bucket is transferred to another tenant, or recreated."""
    return f"{bucket.id.hex()}-{bucket.tenant.hex()}"


class Restoring:
    def __init__(self, writes: Writes, uploads: Uploads, copies: Copies, damage: Damage) -> None:
        self.damage = damage
        self.writes = writes
        self.uploads = uploads
        self.copies = copies

    async def put(
        self, bucket: str, key: bytes, saved: Saved, content: Content | None, *, current: bool, dry: bool = False,
        read: bool = True, only_mend: bool = False, destination: str = "",
    ) -> Result:  # fmt: skip
        """Restore a version, idempotently, without events, default retention or quotas.

        `current`: also make it current, if need be as a new version. `content` is read only if needed; a wrong size or
        hash raises Invalid and changes nothing. An existing version is mended if it is listed as damaged or, with
        `read`, is unreadable. `only_mend`: always mend it, and do nothing else.
        """
        check_key(key)
        if counter_of(saved.head.place) > self.writes.replica.env.wall_us() + MAX_AHEAD_US:
            raise Invalid(
                "this version cannot be restored: its id lies too far in the future", code="InvalidArgument"
            )
        with contextlib.ExitStack() as attempts:
            restore = _Restore(self, key, saved, content, attempts, current=current, dry=dry, read=read)

            async def act(known: Bucket) -> Result:
                if destination not in ("", destination_of(known)):  # the cached record may be the older one
                    known = await self.writes.buckets.find(bucket)
                    if destination != destination_of(known):
                        raise destination_changed(bucket)
                await restore.finish_swap(known)
                return await (restore.mend if only_mend else restore.run)(known)

            return await self.writes.in_bucket(bucket, act)


class _Restore:
    """The restore of one version. Its state survives retries with a fresh bucket record."""

    def __init__(
        self, restoring: Restoring, key: bytes, saved: Saved, content: Content | None, attempts: contextlib.ExitStack, *,
        current: bool, dry: bool, read: bool,
    ) -> None:  # fmt: skip
        self._writes, self._uploads, self._copies = restoring.writes, restoring.uploads, restoring.copies
        self._replica, self._keys = restoring.writes.replica, restoring.writes.rekeying.keys
        self._key, self._saved, self._content = key, saved, content
        self._attempts = attempts
        self._current, self._dry, self._read = current, dry, read
        self._damage = restoring.damage
        self._result = Result()
        self._began, self._holder = False, b""
        self._stored: tuple[tuple[KeyId, bytes], Version] | None = None
        """The uncommitted version, with the encryption key and the row for which its bytes were stored."""
        self._accepted = False
        self._swapping: Head | None = None
        """The damaged version, while it is not known whether it has the new bytes."""

    async def finish_swap(self, known: Bucket) -> None:
        """Complete a mend that had stored the new bytes when a change of the bucket's settings interrupted it."""
        if (old := self._swapping) is not None:
            versions = self._writes.history(known, self._key)
            stored = await versions.find(old.version)
            if stored is not None and stored.head.holder == self._holder:
                await versions.renew(stored.head)
                await self._note_mended(known, old)

    async def run(self, known: Bucket) -> Result:
        """Look at the key and make the next change, until none is left."""
        versions = _RestoreHistory(self._replica, known, self._key, self._writes.garbage)
        result, saved, above = self._result, self._saved.head, NONE
        for _ in range(TRIES):
            state = await versions.look(saved, above)  # first, as the owners refuse an outdated `known`
            if why := self._refusal(known, state):
                return replace(result, is_refused=True, why=why)
            wanted = self._wanted(known, state)
            difference = self._compare(known, state, wanted)
            shown, is_top, is_hidden, is_stranded, has_other_attributes = difference
            self._note_conflicts(known, state, difference)
            if state.same is not None and (damaged := await self._damaged(known, state.same, shown)):
                mended = await self._mend(known, versions, damaged)
                if mended.is_due or mended.is_refused:
                    return mended
                continue
            if state.same is not None and not (is_hidden or is_stranded or has_other_attributes):
                return result
            wants = state.same is None and saved.size > 0 and self._stored is None
            if self._dry or (wants and self._content is None):
                is_older = result.replaces and shown is not None and shown.place > saved.place
                return replace(result, is_due=True, wants_content=wants, is_older=is_older)
            if state.same is None:
                version = await self._store(known, versions, wanted, read_back=bool(state.reading.ballot))
                above = await (versions.push if is_top else versions.insert)(
                    state, version, self._note_accepted
                )
                if is_top and self._stored is None:
                    return result
            elif is_stranded:
                above = await versions.settle_anew(state)
                result.wrote = True
            elif has_other_attributes:
                await versions.describe(state.same.version, partial(self._as_saved, wanted))
                result.wrote = True
            elif await self._make_current(known, versions, state.same, shown):
                return replace(result, wrote=True, why="a restored object is current again as a new version")
        raise contended()

    def _compare(self, known: Bucket, state: _KeyState, wanted: Head) -> _Difference:
        saved, same = self._saved.head, state.same
        shown = None if state.head is None or state.head.is_marker else state.head
        is_top = state.top is None or state.top.place <= saved.place or known.versioning == NEVER
        return _Difference(
            shown,
            is_top,
            is_hidden=self._current and not saved.is_marker and not is_top and not _equivalent(shown, saved),
            is_stranded=same is not None and is_top and not _is_current(state),
            has_other_attributes=same is not None and self._as_saved(wanted, same) != same,
        )

    def _note_conflicts(self, known: Bucket, state: _KeyState, difference: _Difference) -> None:
        result, saved = self._result, self._saved.head
        result.replaces |= state.same is not None and not _equivalent(state.same, saved)
        if difference.shown is not None:
            result.replaces |= difference.is_hidden or (known.versioning == NEVER and not state.same)
            if self._current and saved.is_marker and not difference.is_top:
                result.why = "the key was deleted at that time; the object that was stored since stays"

    async def mend(self, known: Bucket) -> Result:
        """Store the bytes of the saved version again, if the key has it."""
        if self._result.wrote:
            return self._result
        versions, saved = self._writes.history(known, self._key), self._saved.head
        for version in (version_at(saved.place), NULL):
            stored = await versions.find(version)
            if stored is not None and stored.head.place == saved.place:
                if (stored.head.etag, stored.head.size) != (saved.etag, saved.size) or not saved.size:
                    return Result(is_refused=True, why="the backup has other bytes under this version's id")
                return await self._mend(known, versions, stored.head)
        return Result(why="a damaged object was replaced or deleted meanwhile")

    async def _damaged(self, known: Bucket, same: Head, shown: Head | None) -> Head | None:
        """Return the saved version if it is damaged, or else a damaged copy of it that is current."""
        is_copy = self._current and shown is not None and _equivalent(shown, self._saved.head)
        for head in (same, shown) if is_copy and shown and shown.place != same.place else (same,):
            is_fresh = self._replica.env.wall_us() < (fields.RESTORED.of(head.more) or 0) + FRESH_US
            read = self._read and not is_fresh
            if head.holder != self._holder and await self._damage.fails(known, self._key, head, read=read):
                return head
        return None

    async def _mend(self, known: Bucket, versions: History, same: Head) -> Result:
        """Store a damaged version's bytes again (RESTORE-5)."""
        if known.key_number and await self._damage.is_lost(await self._keys.chunk_of(KeyId.of(known))):
            why = "the key of this encrypted bucket is lost; restore the bucket with --into another one"
            return Result(is_refused=True, why=why)
        if self._dry or self._content is None or self._began:
            return replace(self._result, is_due=True, wants_content=True, why="it is damaged")
        new, side = await self._store(known, versions, same, read_back=True)
        for _ in range(TRIES):
            # This stays set if the outcome is unknown; the garbage collector's walk decides then.
            self._accepted, self._swapping = True, same
            if await versions.swap(same, _with_bytes_of(new, same), side):
                await self._note_mended(known, same)
                return self._result
            self._accepted, self._swapping = False, None
            stored = await versions.find(same.version)  # its tags or its lock have changed
            if stored is None or stored.head.holder != same.holder:
                return self._result
            same = stored.head
        raise contended()

    async def _note_mended(self, known: Bucket, old: Head) -> None:
        await self._damage.forget(known.name, self._key, old.place, old.holder)
        self._result.wrote, self._result.why, self._stored, self._swapping = True, MENDED, None, None

    def _note_accepted(self) -> None:
        self._accepted, self._stored, self._result.wrote = True, None, True

    def _refusal(self, known: Bucket, state: _KeyState) -> str:
        saved, same = self._saved.head, state.same
        if same is not None:
            if (same.etag, same.size, same.is_marker) != (saved.etag, saved.size, saved.is_marker):
                return "the key has another version with this id"
            if known.versioning != NEVER:
                return ""
        if known.versioning == NEVER and saved.is_marker:
            return "the bucket keeps no versions, so it has no delete markers"
        if known.versioning == NEVER and not self._current and same is None:
            return "the bucket keeps no old versions; enable its versioning first"
        if self._saved.encrypted and not known.key_number and not saved.is_marker:
            return "it comes from an encrypted bucket, and this bucket is not encrypted; encrypt it first"
        if Default.of(known) is None and Lock.of(saved.more).refusal(self._replica.env.clocks.cautious_us()):
            return "it is locked, and this bucket has no object lock; enable that first"
        return ""

    def _wanted(self, known: Bucket, state: _KeyState) -> Head:
        """Adapt the saved head's null flag and lock to this bucket and key."""
        head = self._saved.head
        return head._replace(
            flags=head.flags & ~NULL_VERSION | (NULL_VERSION if state.null else 0),
            more=UNLOCKED.into(head.more) if Default.of(known) is None else head.more,
        )

    def _as_saved(self, wanted: Head, head: Head) -> Head:
        """Return `head` with the tags and ACL of `wanted`, and the stronger of their locks."""
        if head.place != wanted.place or head.is_marker:
            return head
        more = fields.ACL.into(fields.without(head.more, fields.ACL), fields.ACL.of(wanted.more))
        lock = _stronger(Lock.of(head.more), Lock.of(wanted.more), self._replica.env.clocks.cautious_us())
        return head._replace(tags=wanted.tags, more=lock.into(more))

    async def _store(self, known: Bucket, versions: History, head: Head, *, read_back: bool) -> Version:
        """Store the bytes at most once. `read_back` verifies them, because damaged equal chunks may be on the disks."""
        purpose = (KeyId.of(known), versions.row_of(Row.of(head)))
        if self._stored is not None and self._stored[0] == purpose:
            return self._stored[1]
        if self._began:  # the body is used up, and so is the holder (RESTORE-3)
            raise contended()
        self._began = True
        if head.size > self._uploads.largest:
            raise too_large(self._uploads.largest)
        if read_back or self._saved.elsewhere:
            self._uploads = VerifiedUploads(self._uploads)
        holder = self._holder = self._attempts.enter_context(self._replica.attempts.one())
        more = fields.HOLDER.into(fields.without(head.more, *_STORAGE_FIELDS), holder)
        more = fields.RESTORED.into(more, self._replica.env.wall_us())
        head = head._replace(kind=INLINE, names=b"", salt=b"", more=more)
        version = Version(head, None) if head.is_marker else await self._upload(known, head, purpose[1])
        self._stored = purpose, version
        return version

    async def _upload(self, known: Bucket, head: Head, back: bytes) -> Version:
        uploads, parts = self._uploads, self._saved.parts
        cipher = await self._writes.rekeying.keys.cipher(KeyId.of(known))
        body = _VerifiedBody(self._content, head.size)
        head = head._replace(key_number=known.key_number)
        if head.size <= uploads.inline_max and not parts:
            data = await read_all(body, head.size + 1)
            if not data or is_etag_of(head.etag, data):  # reads check inline bytes by the ETag
                stored = stored_inline(data, cipher)
                return Version(head._replace(salt=stored.salt), stored.inline)
            body.unread(data)
        compress = uploads.compresses(known, needs_key=head.needs_key)
        upload = Upload(
            uploads, body, head.holder, back, inline=False, cipher=cipher, compress=compress, size=head.size
        )
        lists: list[bytes] = []

        def abandon() -> None:
            if not self._accepted:
                self._writes.abandon(head.holder, back, [*upload.names(), (b"".join(lists), 0)])

        self._attempts.callback(abandon)
        stored = await upload.run()
        listed, more = encode_parts(parts), head.more
        if len(listed) > LIST_IN_HEAD:
            for at in range(0, len(listed), uploads.chunk_bytes):
                lists.append(await uploads.store(listed[at : at + uploads.chunk_bytes], head.holder, back))
            more = fields.PART_LISTS.into(more, b"".join(lists))
        elif parts:
            more = fields.PARTS.into(more, listed)
        return Version(head._replace(kind=stored.kind, names=stored.names, more=more), None)

    async def _make_current(self, known: Bucket, versions: History, same: Head, shown: Head | None) -> bool:
        """Copy an old version over the object `shown`. Return False if either has changed."""
        stored = await versions.find(same.version, want_side=True)
        if stored is None or stored.head.place != same.place:
            return False
        head, side = stored
        if head.kind == INLINE and (
            cipher := await self._writes.rekeying.keys.cipher(KeyId(known.id, head.key_number))
        ):
            side = cipher.opened(side or b"", head.salt)

        async def last(change: HeadChange) -> HeadChange:
            return replace(change, with_id=True, silent=True)

        unchanged = Conditions(if_none_match=frozenset("*")) if shown is None else Conditions(judged=shown)
        source = Found(head, side, known.name, self._key, known.id)
        try:
            await self._copies.commit(
                source, known.name, self._key, Changes(by=By.RESTORE), unchanged, gains="none", last=last
            )
        except Conflict, NotFound:
            return False
        return True


class _RestoreHistory(History):
    """Changes that only a restore makes. Each returns the ballot above which the head must be read again, or NONE."""

    async def look(self, saved: Head, above: bytes) -> _KeyState:
        """Finish an interrupted removal, and read what a restore of `saved` must know."""
        for _ in range(TRIES):
            try:
                reading = await self._read_head(above, want_side=self._known.versioning != NEVER)
            except Abstained:  # its inline bytes are damaged
                reading = await self._read_head(above)
            if not isinstance(head := decoded(reading), Unsettled):
                break
            await self.settle()
        else:
            raise contended()
        if head is not None and head.place == saved.place:
            return _KeyState(reading, head, head, head, head.is_null)
        if self._known.versioning == NEVER:
            return _KeyState(reading, head, head, None, True)
        top = head or await self.newest()
        if top is None or (top.place < saved.place and not saved.is_null and head is None):
            return _KeyState(reading, head, top, None, saved.is_null)
        same = await self._row(column_of(saved.place, False))
        null = head if head is not None and head.is_null else None
        if same is None and null is None and (saved.is_null or top.place >= saved.place):
            null = await self._row(NULL_COLUMN)
        if same is None and null is not None and null.place == saved.place:
            same = null
        return _KeyState(reading, head, top, same, same.is_null if same else saved.is_null and null is None)

    async def _row(self, column: bytes) -> Head | None:
        read = await self._registers.read(self.row_of(Row(column)), gate=self._known.generation)
        return None if read.payload is None else Head.decode(read.payload)

    async def push(self, state: _KeyState, version: Version, accepted: Callable[[], None]) -> bytes:
        """Write a version into the head (RESTORE-1)."""
        if above := await self._keep_head(state):
            return above
        head, reading = version.head, state.reading

        def judge(current: Current) -> Any:
            is_same = current.ballot == reading.ballot and (current.ballot or current.floor < reading.under)
            return Assign(head.encode(), version.side) if is_same else Keep

        result = await self._registers.change(
            self.row, self._replica.attempts.while_open(head.holder, judge), gate=self._known.generation,
            above=head.place,
        )  # fmt: skip
        if result.done:
            accepted()
            if self._known.versioning == NEVER and result.replaced is not None:
                report_replaced(self._garbage, Head.decode(result.replaced))
            elif head.is_marker:
                with contextlib.suppress(AtollError):  # upkeep does it then
                    await self.tidy(head)
        return NONE

    async def insert(self, state: _KeyState, version: Version, accepted: Callable[[], None]) -> bytes:
        """Write a version into its row of history (RESTORE-2)."""

        def judge(row: Current) -> Verdict:
            return Assign(version.head.encode(), version.side) if row.payload is None else UNCHANGED

        verdict, _ = await self._alter(
            Row.of(version.head), state.reading, judge, attempt=version.head.holder
        )
        if isinstance(verdict, Assign):
            accepted()
        return verdict if isinstance(verdict, bytes) else NONE

    async def settle_anew(self, state: _KeyState) -> bytes:
        """Make the newest row of history current, as the removal of a version that never existed does (RESTORE-2)."""
        if above := await self._keep_head(state):
            return above
        token = self._registers.clock.next(state.top.place if state.top else NONE)
        mark = Assign(Unsettled(token, token, False).encode())
        if await self._replace(state.reading.payload, mark, since=state.reading.ballot):
            await self.settle()
        return NONE

    async def _keep_head(self, state: _KeyState) -> bytes:
        if state.head is None or state.head.flags & KEPT or self._known.versioning == NEVER:
            return NONE
        if state.head.kind == INLINE and state.head.size and state.reading.side is None:
            raise Lost("the current version of this key is damaged; mend it with --damaged, or remove it")
        return await self.keep(state.reading)  # VERSION-2


class _VerifiedBody:
    def __init__(self, content: Content | None, size: int) -> None:
        self._content = content
        self._size = size
        self._received = 0
        self._hash = blake3()
        self._unread = b""

    def unread(self, data: bytes) -> None:
        self._unread = data

    async def read(self, *, few: bool = False) -> bytes:
        if self._unread or self._content is None:
            piece, self._unread = self._unread, b""
            return piece
        piece = await self._content.body.read(few=few)
        self._received += len(piece)
        self._hash.update(piece)
        if self._received > self._size:
            raise Invalid(
                f"the content has more than {self._size} bytes; nothing was stored", code="BadDigest"
            )
        if not piece and self._received < self._size:
            raise incomplete(self._received, self._size)
        if not piece and self._content.hash not in ("", self._hash.hexdigest()):
            raise Invalid("the content does not have its hash; nothing was stored", code="BadDigest")
        return piece

    def holds_buffer(self, held: bool) -> None:
        if self._content is not None:
            self._content.body.holds_buffer(held)


def _with_bytes_of(stored: Head, head: Head) -> Head:
    more = fields.without(head.more, *_STORAGE_FIELDS)
    for field in _STORAGE_FIELDS:
        more = field.into(more, field.of(stored.more))
    return head._replace(
        kind=stored.kind, names=stored.names, salt=stored.salt, key_number=stored.key_number, more=more
    )


def _is_current(state: _KeyState) -> bool:
    """Whether the head is as it must be if `state.same` is the newest version."""
    assert state.same is not None
    return state.same.is_marker if state.head is None else state.head.place == state.same.place


def _equivalent(head: Head | None, saved: Head) -> bool:
    """Whether both have the same content, properties and ACL."""
    if head is None or head.described != saved.described:
        return False
    return fields.ACL.of(head.more) == fields.ACL.of(saved.more)


def _stronger(present: Lock, saved: Lock, now_us: int) -> Lock:
    """The present lock, with the saved hold and the saved retention unless that weakens it."""
    binds = present.mode == COMPLIANCE and present.until_us > now_us
    longer = (saved.until_us, saved.mode == COMPLIANCE) > (present.until_us, present.mode == COMPLIANCE)
    retention = saved if longer and (saved.mode == COMPLIANCE or not binds) else present
    return retention._replace(held=present.held or saved.held)
