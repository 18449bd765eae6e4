"""Checks a request that changes something against its If header and the locks.

DAVLOCK-3  A token counts only in requests of the user who took the lock. Nobody else learns it, or the lock's owner.
DAVLOCK-5  Locks do not stop the page or S3. But the holder cannot overwrite what these have stored since the lock began.
"""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from itertools import chain
from typing import NamedTuple

from atoll.errors import AtollError, Conflict, Invalid
from peer.gateway.api.context import Call
from peer.gateway.dav import visible
from peer.gateway.dav.ifheader import Clause, parse_if
from peer.gateway.dav.locktable import Lock, LockTable, contains, locked
from peer.gateway.dav.places import Place, find, resolve_in_header
from peer.objects import fields
from peer.objects.conditions import Conditions
from peer.objects.heads import Head


async def bucket_id(call: Call, bucket: str, *, cached: bool = False) -> bytes:
    record, _ = await call.context.gate.reach(call.principal, bucket, call, cached=cached)
    return record.id


async def locks_in(call: Call, bucket: str) -> list[Lock]:
    if not bucket:
        return []
    table = LockTable(call.context.replica)
    cached_id = await bucket_id(call, bucket, cached=True)
    locks = await table.live(cached_id)
    submitted = call.request.headers.get("If", "") + call.request.headers.get("Lock-Token", "")
    has_token = "<" in submitted
    if not has_token or any(lock.token in submitted for lock in locks):
        return locks
    # The token may belong to a new bucket of this name. Reading locks does not detect an outdated bucket record.
    present_id = await bucket_id(call, bucket)
    return locks if present_id == cached_id else await table.live(present_id)


def is_own(call: Call, lock: Lock) -> bool:
    return lock.user == call.principal.caller.user


def applies(lock: Lock, place: Place) -> bool:
    return lock.covers(place.prefix) or (not place.slash and lock.covers(place.key))


def clauses_of(call: Call) -> list[Clause]:
    return parse_if(" ".join(call.request.headers.getall("If", ())))


def if_failed() -> Conflict:
    return Conflict("the If header does not hold: the file has changed, or its lock has ended; open it again")


class _Change(NamedTuple):
    """The arguments of `Guard.check_locks`."""

    place: Place
    removes: bool
    tokenless: bool


class Guard:
    """The checks of one request. Check the sender's rights first, or a refusal would tell a stranger what is locked."""

    def __init__(self, call: Call) -> None:
        self._call = call
        self._clauses = clauses_of(call)
        self._submitted = {term.text for clause in self._clauses for term in clause.terms}
        # By resource of the If header:
        self._places: dict[str, Place] = {}
        self._own_tokens: dict[str, set[str]] = {}
        self._etags: dict[str, str] = {}

        self._locks_by_bucket: dict[str, list[Lock]] = {}
        self._changes: list[_Change] = []
        self._to_release: dict[Place, list[Lock]] = {}

    @classmethod
    async def of(cls, call: Call, place: Place) -> Guard:
        """Raises Conflict unless the If header holds. What the sender cannot see has no ETag."""
        guard = cls(call)
        with_etags = {clause.resource for clause in guard._clauses if clause.etags}
        for resource in {clause.resource for clause in guard._clauses}:
            with suppress(Invalid):
                named = await resolve_in_header(call, resource) if resource else place
                if resource in with_etags and (head := await visible.file_at(call, named.bucket, named.key)):
                    guard._etags[resource] = head.etag
                locks = _near(await guard._read_locks(named.bucket), named)
                guard._own_tokens[resource] = {lock.token for lock in locks if is_own(call, lock)}
                guard._places[resource] = named
        if guard._clauses and not guard._holds(guard._etags):
            raise if_failed()
        return guard

    async def check_locks(self, place: Place, *, removes: bool = False, tokenless: bool = False) -> None:
        """Raise Conflict (423) if a lock forbids changing `place`.

        `removes`: the change removes the place and all below it. `tokenless`: the sender needs no token for its own locks.
        """
        call = self._call
        if call.principal.limits and not await visible.may_list(call, place.bucket, place.name):
            # Only reading an object detects the cached record of a deleted bucket, and this sender may have read none.
            await bucket_id(call, place.bucket)
        change = _Change(place, removes, tokenless)
        self._changes.append(change)
        await self._check(change)

    async def _check(self, change: _Change) -> None:
        call, place = self._call, change.place
        bucket_before = call.context.gate.cached(place.bucket)
        locks = _near(await self._read_locks(place.bucket), place)
        if not locks:
            return
        entry = await find(call, place)
        if call.context.gate.cached(place.bucket) != bucket_before:
            # The locks may be those of a deleted bucket.
            self._locks_by_bucket[place.bucket] = await locks_in(call, place.bucket)
            locks = _near(self._locks_by_bucket[place.bucket], place)

        changed_keys = set() if place.slash else {place.key}
        if entry is None or entry.is_folder:
            changed_keys.add(place.prefix)
        if change.removes:
            ending = [lock for lock in locks if any(contains(key, lock.key) for key in changed_keys)]
            self._to_release[place] = ending
            changed_keys.update(lock.key for lock in ending)
        if change.removes or entry is None:  # the folder loses or gains a member
            changed_keys.add(place.parent.prefix)

        for key in changed_keys:
            covering = [lock for lock in locks if lock.covers(key)]
            if covering and not any(self._permits(lock, change) for lock in covering):
                raise locked()  # of several shared locks, the sender needs only one

    async def recheck_locks(self) -> None:
        """Repeat each `check_locks` with the present locks. Also refuse if a lock whose token was submitted has ended,
        because somebody else may have written since."""
        earlier = self._locks_by_bucket
        self._locks_by_bucket = {}
        for change in self._changes:
            await self._check(change)
        for bucket, locks in earlier.items():
            live_ids = {lock.id for lock in await self._read_locks(bucket)}
            if any(lock.id not in live_ids and self._is_submitted(lock) for lock in locks):
                raise if_failed()

    def conditions(self, place: Place, conditions: Conditions | None) -> Conditions | None:
        """Narrow the conditions for the commit at `place` to the ETags with which the If header holds."""
        resources = [resource for resource, named in self._places.items() if named == place]
        clauses = [clause for clause in self._clauses if clause.resource in resources]
        named_etags = {etag for clause in clauses for etag in clause.etags if etag != "*"}
        if not named_etags:
            return conditions
        conditions = conditions or Conditions()
        if not any(resource in self._etags for resource in resources):
            # The file is missing or hidden, and the outcome must not tell the ETag of a hidden file.
            return replace(conditions, if_none_match=frozenset({"*"}))

        def holds_with(etag: str | None) -> bool:
            return self._holds(self._etags | dict.fromkeys(resources, etag))

        allowed = {etag for etag in named_etags if holds_with(etag)}
        if holds_with(None):  # then it also holds with every ETag that it does not name
            forbidden = named_etags - allowed
            return replace(conditions, if_none_match=conditions.if_none_match | forbidden)
        if required := conditions.if_match - {"*"}:
            allowed &= required
        if not allowed:
            raise if_failed()
        return replace(conditions, if_match=frozenset(allowed))

    @property
    def holder_field(self) -> fields.More | None:
        """The optional field that marks a file as stored by the holder of a lock; None if no token was submitted."""
        locks = chain.from_iterable(self._locks_by_bucket.values())
        return fields.BY_HOLDER.into(None, any(self._is_submitted(lock) for lock in locks))

    def check_unchanged(
        self, place: Place, old: Head | None, conditions: Conditions | None
    ) -> Conditions | None:
        """Check DAVLOCK-5 for the file that is replaced, and narrow the conditions so that it holds at the commit."""
        locks = self._locks_by_bucket[place.bucket]
        held = [lock for lock in locks if self._is_submitted(lock) and lock.covers(place.key)]
        since_us = max((lock.since_us or 0 for lock in held), default=0)
        if old is None or not since_us:
            return conditions
        if conditions and conditions.if_match - {"*"}:  # the sender says itself which file it replaces
            return conditions
        if old.size and old.arrived_us > since_us and not fields.BY_HOLDER.of(old.more):
            raise Conflict("the file was changed elsewhere since you opened it; save under another name")
        return replace(conditions or Conditions(), attempt=old.attempt)

    async def release(self, place: Place) -> None:
        """End the locks of what has been removed. If that fails, they expire."""
        if locks := self._to_release.get(place):
            with suppress(AtollError):
                bucket = await bucket_id(self._call, place.bucket)
                await LockTable(self._call.context.replica).remove(bucket, locks)
                self._submitted -= {lock.token for lock in locks}

    async def _read_locks(self, bucket: str) -> list[Lock]:
        if bucket not in self._locks_by_bucket:
            self._locks_by_bucket[bucket] = await locks_in(self._call, bucket)
        return self._locks_by_bucket[bucket]

    def _is_submitted(self, lock: Lock) -> bool:
        return is_own(self._call, lock) and lock.token in self._submitted  # DAVLOCK-3

    def _permits(self, lock: Lock, change: _Change) -> bool:
        return is_own(self._call, lock) if change.tokenless else self._is_submitted(lock)

    def _holds(self, etags: Mapping[str, str | None]) -> bool:
        """Whether the If header holds if its resources have these ETags."""
        return any(
            clause.holds(self._own_tokens.get(clause.resource, ()), etags.get(clause.resource))
            for clause in self._clauses
        )


def _near(locks: list[Lock], place: Place) -> list[Lock]:
    """The locks on a place, on its folder and below it."""
    parent = place.parent.prefix
    return [
        lock
        for lock in locks
        if applies(lock, place) or lock.key == parent or contains(place.prefix, lock.key)
    ]
