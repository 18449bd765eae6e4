"""Renames: a version gets another name, keeps its time and its user, and leaves the old name, so that it counts once.

No transaction covers two keys. So a rename is written down first, as an **intent**, and any peer can finish it:

    1. claim     The intent is stored, in the one register that belongs to the version.
    2. copy      The target gets a new version, whose `Origin` names the intent. Now the rename has taken effect.
    3. hide      If the version is still current, a delete marker that says where it went replaces it.
    4. remove    The version is removed from history, and the intent is deleted.

RENAME-1  A version is hidden or removed only after its copy was accepted: by the request that made the copy, or by one that
    has just read it. An intent alone proves nothing. A copy is never taken back, so one of the two always remains.
RENAME-2  A rename hides and removes no other version than the one that was copied, whatever has been stored since. So its
    copy and its marker have version ids also while versioning is suspended: they would replace null versions.
RENAME-3  A version has one intent at a time, and is read again after the claim. A request for the same target joins the
    intent, and one for another target is refused. So a version is copied once, and the copy needs no room.
RENAME-4  An intent outlives its request until the version is gone. The repeated request finishes it, as do a rename of
    the copy and upkeep. It is given up, and the version stays, if that was locked; or if, LEASE_S after the last claim,
    the copy is missing, or deleted while the version is still current.
RENAME-5  Steps 3 and 4 were allowed with step 2, and are not judged again. So a client cannot keep both versions by
    giving up a right. It could by a lock, so a rename out of a bucket with locks needs room, as a copy does.
RENAME-6  The versions under the old name stay the renamed file's history, unless the file has only **passed** through that
    name: its version came by a rename, too, which was no step of a save. They are then a deleted or replaced file.

    row key      table SYSTEM, space RENAMES | the version's attempt 20
    payload      the fields of `Intent`
"""

import contextlib
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any, Final, NamedTuple

import msgpack

from atoll.errors import AtollError, Conflict, Denied, NotFound, UnknownOutcome
from peer.base.filetimes import with_time
from peer.base.times import SECOND_US, iso_time
from peer.objects import callers, fields
from peer.objects.buckets import rights_id
from peer.objects.commit import HeadChange, QuotaScope
from peer.objects.conditions import Conditions, try_again
from peer.objects.copies import Changes, Copies, Moved, check_move
from peer.objects.fields import By
from peer.objects.heads import (
    NEVER,
    Bucket,
    Destination,
    FormerName,
    Found,
    Head,
    Origin,
    fields_in,
    version_at,
)
from peer.objects.metadata import split, with_user_metadata
from peer.objects.notifications import DELETE, PUT, TAGGED
from peer.objects.saves import sets_aside
from peer.objects.versions.history import TRIES, contended
from peer.objects.versions.listing import VersionLister
from peer.objects.versions.locks import LOCKED, Default, Lock
from peer.objects.writes import Writes
from peer.replication.keys import SYSTEM, Space
from peer.replication.registers.coordinator import Assign, Current, Keep

RENAMES_ID: Final = (19).to_bytes(8, "big")
SHARDS: Final = 64
LEASE_S: Final = 15.0
"""How long after a claim the copy may still arrive. A later copy, or a wrong clock, leaves a duplicate at worst."""
MAX_SEARCHED: Final = 1000
MAX_FORMER_NAMES: Final = 8
MAX_FORMER_BYTES: Final = 2200
"""Bounds of the former names that a head keeps. Two keys of the greatest length fit."""


class Intent(NamedTuple):
    id: bytes
    """The operation id of the copy."""
    claimed_us: int
    claimant: bytes
    """The attempt of the request that claimed it last."""
    tenant: bytes
    bucket: str
    key: bytes
    version: str
    attempt: bytes
    """The source version's attempt. Unlike a version id, it distinguishes null versions."""
    tags: dict[str, str] | None
    """The tags at the time of the copy."""
    to_bucket: str
    to_key: bytes
    more: dict[str, Any] | None = None

    def encode(self) -> bytes:
        return bytes(msgpack.packb((1, *self)))

    @staticmethod
    def decode(payload: bytes) -> Intent:
        return Intent(*fields_in(payload, (len(Intent._fields) + 1,), "the intent of a rename"))

    def made(self, head: Head) -> bool:
        """Whether `head` is the copy of this rename."""
        origin = head.origin
        return origin is not None and (origin.intent, origin.attempt) == (self.id, self.attempt)


def renames_space(partition_power: int) -> Space:
    return Space(SYSTEM, RENAMES_ID, SHARDS, partition_power)


class Renames:
    def __init__(self, writes: Writes, copies: Copies) -> None:
        self._writes = writes
        self._copies = copies
        self._replica = writes.replica

    async def rename(
        self,
        source: Found,
        bucket: str,
        key: bytes,
        *,
        conditions: Conditions | None = None,
        operation: bytes = b"",
        content_type: str | None = None,
        more: fields.More | None = None,
    ) -> Moved:
        """Rename a current version, or finish an interrupted rename to this target. After NotFound, try `repeated`.
        `source` and `conditions` are as for `Copies.copy`."""
        check_move(source, bucket, key)
        head = source.head
        changes = Changes(content_type, metadata_with_time(head), more=more, by=By.RENAME)
        self._check_lock(head)
        if head.origin is not None:
            await self.resume(head.origin.attempt)
        seen = await self._read(head.attempt)
        moved = None if seen is None else await self._resume(seen)
        if seen and moved and (seen.to_bucket, seen.to_key) == (bucket, key):
            return moved
        known = await self._writes.buckets.find(source.bucket, cached=True)
        gains: QuotaScope = (
            "all" if Default.of(known) is not None else "none" if bucket == source.bucket else "bucket"
        )
        former = await self._former_names(known, source, _has_passed(head, source.key, bucket, key))
        own_id = operation or self._replica.env.rng.getrandbits(64).to_bytes(8, "big")
        claimed: list[Intent] = []

        async def claim(change: HeadChange) -> HeadChange:
            """Claim the version now that the bytes are stored, and link the copy to the intent."""
            copy = change.head
            assert copy is not None
            own = Intent(
                own_id, self._replica.env.wall_us(), copy.attempt, known.tenant, source.bucket, source.key,
                head.version, head.attempt, head.tags, bucket, key,
            )  # fmt: skip
            intent = await self._claim(own, seen)
            claimed.extend((own, intent))
            await self._check_source(intent)
            origin = Origin(copy.modified_us, head.stored_us, intent.id, head.attempt, former)
            more = fields.ending_with(origin.into(copy.more), fields.USER)
            return replace(
                change, head=copy._replace(more=more), operation=intent.id, with_id=True, gains=gains
            )

        try:
            done = await self._copies.commit(
                source, bucket, key, changes, conditions, gains=gains, last=claim
            )
        except AtollError as error:
            if claimed and not isinstance(error, UnknownOutcome):
                await self._release(claimed[0])  # has no effect on an intent that this request only joined
            raise
        intent = claimed[1]
        assert done.head is not None
        if done.accepted and intent.made(done.head):
            moved = await self._finish_unchanged(intent, head, done.head)
            return moved or await self._finish(intent, done.head)
        if (moved := await self._resume(intent)) is not None:
            return moved
        # The operation was done before, but its copy is gone, or is that of an earlier version of the source.
        await self._end(intent)
        if intent.id != own_id:
            raise _busy()
        return Moved(await self._copies.made_by(bucket, key, own_id) or done.head, False)

    async def repeated(self, bucket: str, key: bytes, to_bucket: str, to_key: bytes) -> Head | None:
        """Handle a retry whose source is gone: if the target came from there, finish the rename and return its head."""
        head = await self._writes.in_bucket(to_bucket, partial(self._current, key=to_key))
        origin = None if head is None else head.origin
        if origin is None or (origin.former[0].bucket, origin.former[0].key) != (bucket, key):
            return None
        await self.resume(origin.attempt)
        return head

    async def resume(self, attempt: bytes) -> None:
        """Finish the rename of the version with this attempt, if there is one, or give it up (RENAME-4)."""
        if (intent := await self._read(attempt)) is not None:
            await self._resume(intent)

    # --- before the copy

    def _check_lock(self, head: Head) -> None:
        lock = Lock.of(head.more)
        if lock.refusal(self._replica.env.clocks.cautious_us()):
            why = (
                "has a legal hold"
                if lock.held
                else f"is locked until {iso_time(lock.until_us)} ({lock.mode} mode)"
            )
            raise Denied(f"the object {why}, so it cannot be renamed or moved; copy it instead", code=LOCKED)

    async def _check_source(self, intent: Intent) -> None:
        """Raise unless the version is still current and unlocked (RENAME-3)."""
        current = await self._writes.in_bucket(intent.bucket, partial(self._current, key=intent.key))
        if current is None or current.is_marker:
            raise NotFound("the object was deleted or renamed meanwhile", code="NoSuchKey")
        if current.attempt != intent.attempt:
            raise try_again("the object was replaced meanwhile, so nothing changed; try again")
        self._check_lock(current)

    async def _former_names(self, known: Bucket, source: Found, passed: bool) -> list[FormerName]:
        """Return the copy's former names, always including the latest. Over the limits, names without older versions
        are dropped first, then the oldest."""
        head, left = source.head, version_at(source.head.place)
        has_older = False
        if known.versioning != NEVER and not passed:
            older = await self._versions(known, source.key, left, 1, head)
            has_older = not all(old.ends_history for old in older)
        names = [FormerName(source.bucket, source.key, left, has_older)]
        names += head.origin.former if head.origin else ()
        while len(names) > MAX_FORMER_NAMES or sum(len(name.key) for name in names) > MAX_FORMER_BYTES:
            del names[max(range(1, len(names)), key=lambda at: (not names[at].has_older, at))]
        return names

    # --- after the copy

    async def _resume(self, intent: Intent) -> Moved | None:
        """Look for the copy and finish the rename. None if there is no copy, or the user has deleted it."""
        with callers.acting_for(intent.tenant):
            versions: list[Head] = []
            with contextlib.suppress(NotFound):
                versions = await self._writes.in_bucket(
                    intent.to_bucket, partial(self._versions, key=intent.to_key)
                )
            copy = next(filter(intent.made, versions), None)
            if copy is None:
                if self._is_stale(intent):
                    await self._release(intent)
                return None
            if versions[0].is_marker and not versions[0].has_moved and (await self._read_source(intent))[1]:
                if not self._is_stale(intent):
                    raise _busy()  # its request may still go on
                await self._end(intent)  # the user saw both, and has chosen the old name
                return None
            return await self._finish(intent, copy)

    async def _finish_unchanged(self, intent: Intent, head: Head, copy: Head) -> Moved | None:
        """Fast path for steps 3 and 4: rely on conditions instead of reading. Return None if `head` has changed."""
        if head.tags != intent.tags:
            return None
        same = Conditions(judged=head)
        with callers.acting_for(intent.tenant), contextlib.suppress(Conflict, NotFound):  # RENAME-5
            marker = await self._hide(intent, head, copy, same)
            if marker is None or await self._remove(intent, head, replace(same, old=True)):
                await self._end(intent)
                return Moved(copy, True)
        return None

    async def _finish(self, intent: Intent, copy: Head) -> Moved:
        """Do steps 3 and 4. `copy` was accepted (RENAME-1)."""
        tags = intent.tags
        with callers.acting_for(intent.tenant):  # RENAME-5
            for tries in range(TRIES):
                head, is_current, is_free = await self._read_source(intent)
                if head is None or Lock.of(head.more).refusal(self._replica.env.clocks.cautious_us()):
                    await self._end(intent)
                    return Moved(copy, head is None and is_free)
                if head.tags != tags:
                    await self._carry_tags(intent, copy, tags, head.tags)
                    tags = head.tags
                # A client that keeps changing the tags must not hold the version back.
                same = Conditions(judged=head) if tries < TRIES // 2 else Conditions(attempt=head.attempt)
                with contextlib.suppress(Conflict, NotFound):  # it has changed, so it is read again
                    if is_current:
                        await self._hide(intent, head, copy, same)
                    else:
                        await self._remove(intent, head, replace(same, old=True))
        raise contended()

    async def _read_source(self, intent: Intent) -> tuple[Head | None, bool, bool]:
        """Return (the source version or None, whether it is current, whether its key has no object)."""

        async def read(known: Bucket) -> tuple[Head | None, bool, bool]:
            current = await self._current(known, intent.key)
            if current is not None and current.attempt == intent.attempt:
                return current, True, False
            old = None
            if known.versioning != NEVER:
                old = await self._writes.history(known, intent.key).find(intent.version)
            head = old.head if old is not None and old.head.attempt == intent.attempt else None  # RENAME-2
            return head, False, current is None or current.is_marker

        try:
            return await self._writes.in_bucket(intent.bucket, read)
        except NotFound:  # the bucket
            return None, False, True

    async def _hide(self, intent: Intent, head: Head, copy: Head, same: Conditions) -> Head | None:
        """Return the delete marker; None in a bucket that never kept versions, where the version is gone now."""
        went = Destination(
            intent.to_bucket, intent.to_key, copy.version, version_at(head.place), head.modified_us
        )
        passed = _has_passed(head, intent.key, intent.to_bucket, intent.to_key)
        change = HeadChange(None, None, same, moves=True, went=went, passed=passed, with_id=True)
        with contextlib.ExitStack() as attempts:
            return (await self._writes.commit(intent.bucket, intent.key, change, attempts)).head

    async def _remove(self, intent: Intent, head: Head, same: Conditions) -> bool:
        """Return whether this call has removed the version."""

        async def remove(known: Bucket) -> Head | None:
            history = self._writes.history(known, intent.key)
            removal = partial(history.remove, head.version, same)
            return await self._writes.events.removing(known, intent.key, head.version, removal)

        try:
            return await self._writes.in_bucket(intent.bucket, remove) is not None
        except Denied as error:
            if error.code != LOCKED:
                raise
            return False

    async def _carry_tags(
        self, intent: Intent, copy: Head, copied: dict[str, str] | None, tags: dict[str, str] | None
    ) -> None:
        """Apply the source's later tag changes to the copy, unless the copy's tags changed, too. Skip buckets with
        rights: tags may grant access there, and these were never authorized."""

        def changed(head: Head) -> Head:
            return head._replace(tags=tags) if intent.made(head) and head.tags == copied else head

        async def carry(known: Bucket) -> None:
            if not rights_id(known):
                change = partial(self._writes.history(known, intent.to_key).describe, copy.version, changed)
                kind = f"{TAGGED}:{PUT if tags else DELETE}"
                await self._writes.events.describing(known, intent.to_key, kind, copy.version, change)

        with contextlib.suppress(NotFound):
            await self._writes.in_bucket(intent.to_bucket, carry)

    # --- the intent

    async def _read(self, attempt: bytes) -> Intent | None:
        payload = (await self._replica.registers.read(self._row(attempt))).payload
        return None if payload is None else Intent.decode(payload)

    async def _claim(self, own: Intent, seen: Intent | None) -> Intent:
        """Store the intent or join an existing one (RENAME-3). `seen`: an earlier intent whose copy was not found."""

        def judge(current: Current) -> Any:
            other = None if current.payload is None else Intent.decode(current.payload)
            if other is not None and other.claimant == own.claimant:
                return Keep
            if other is None or (other == seen and self._is_stale(other)):
                return Assign(own.encode())
            if (other.to_bucket, other.to_key) != (own.to_bucket, own.to_key):
                return _busy()
            return Assign(other._replace(claimed_us=own.claimed_us, claimant=own.claimant).encode())

        result = await self._replica.registers.change(self._row(own.attempt), judge)
        stored = None if result.payload is None else Intent.decode(result.payload)
        if stored is None or (stored.to_bucket, stored.to_key) != (own.to_bucket, own.to_key):
            raise _busy()
        return stored

    async def _release(self, intent: Intent) -> None:
        """Delete an intent without a copy, unless a request has claimed it since."""
        await self._delete(intent, lambda stored: stored == intent)

    async def _end(self, intent: Intent) -> None:
        await self._delete(intent, lambda stored: stored.id == intent.id)

    async def _delete(self, intent: Intent, matches: Callable[[Intent], bool]) -> None:
        def judge(current: Current) -> Any:
            return (
                Assign(None)
                if current.payload is not None and matches(Intent.decode(current.payload))
                else Keep
            )

        with contextlib.suppress(AtollError):  # upkeep finds it
            await self._replica.registers.change(self._row(intent.attempt), judge)

    def _is_stale(self, intent: Intent) -> bool:
        return abs(self._replica.env.wall_us() - intent.claimed_us) > LEASE_S * SECOND_US

    def _row(self, attempt: bytes) -> bytes:
        return renames_space(self._writes.power).row_key(attempt)

    # --- reading versions

    async def _current(self, known: Bucket, key: bytes) -> Head | None:
        version = await self._writes.history(known, key).current()
        return None if version is None else version.head

    async def _versions(
        self, known: Bucket, key: bytes, after: str = "", limit: int = MAX_SEARCHED, head: Head | None = None
    ) -> list[Head]:
        """The newest versions of a key that are older than `after`. `head`: its current one, if that was read already."""

        async def current(known: Bucket, key: bytes) -> Head | None:
            return head or await self._current(known, key)

        heads: list[Head] = []
        while len(heads) < limit:
            lister = VersionLister(
                self._replica, known, current, prefix=key, delimiter=b"", limit=limit - len(heads)
            )
            page = await lister.of_key(key, after)
            heads += [entry.head for entry in page.entries]
            if page.next is None:
                break
            after = page.next[1]
        return heads


def metadata_with_time(head: Head) -> dict[str, str]:
    own = split(head.metadata)[1]
    return with_user_metadata(head.metadata, with_time(own, head.stored_us * 1000)) or {}


def _has_passed(head: Head, key: bytes, to_bucket: str, to_key: bytes) -> bool:
    """Whether a version that leaves `key` has only passed through it (RENAME-6), or returns to where it came from."""
    if head.origin is None:
        return False
    came_from = head.origin.former[0]
    return (came_from.bucket, came_from.key) == (to_bucket, to_key) or not sets_aside(key, came_from.key)


def _busy() -> Conflict:
    return try_again("another request is renaming this object, so nothing changed; try again")
