"""Checks a request that changes something against its If header and the locks.

DAVLOCK-3  A token counts only in requests of the user who took the lock. Nobody else learns it, or the lock's owner.
DAVLOCK-5  Locks do not stop the page or S3. But the holder cannot overwrite what these have stored since the lock began.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from itertools import chain

from peer.api.context import Call
from peer.api.dav import visible
from peer.api.dav.dates import arrived_us
from peer.api.dav.ifheader import Clause, parse_if
from peer.api.dav.locktable import Lock, LockTable, contains, locked
from peer.api.dav.places import Place, find, resolve_in_header
from peer.errors import AtollError, Conflict, Invalid
from peer.objects import fields
from peer.objects.conditions import Conditions
from peer.objects.heads import Head


async def bucket_id(call: Call, bucket: str, *, fresh: bool = False) -> bytes:
    return (await call.context.gate.reach(call.principal, bucket, call, fresh=fresh))[0].id


async def locks_in(call: Call, bucket: str) -> list[Lock]:
    if not bucket:
        return []
    table, cached_id = LockTable(call.context.replica), await bucket_id(call, bucket)
    locks = await table.live(cached_id)
    submitted = call.request.headers.get("If", "") + call.request.headers.get("Lock-Token", "")
    if "<" not in submitted or any(lock.token in submitted for lock in locks):
        return locks
    # The token may belong to a new bucket of this name. No gate guards the locks, so nothing else would tell.
    present_id = await bucket_id(call, bucket, fresh=True)
    return locks if present_id == cached_id else await table.live(present_id)


def is_own(call: Call, lock: Lock) -> bool:
    return lock.user == call.principal.caller.user


def applies(lock: Lock, place: Place) -> bool:
    return lock.covers(place.prefix) or (not place.slash and lock.covers(place.key))


def clauses_of(call: Call) -> list[Clause]:
    return parse_if(" ".join(call.request.headers.getall("If", ())))


def if_failed() -> Conflict:
    return Conflict("the If header does not hold: the file has changed, or its lock has ended; open it again")


class Guard:
    """One for a request. Ask the gate first, or a refusal would tell a stranger what is locked."""

    def __init__(self, call: Call) -> None:
        self._call = call
        self._clauses = clauses_of(call)
        self._tokens = {term.text for clause in self._clauses for term in clause.terms}
        self._places: dict[str, Place] = {}  # by resource, as are the next two
        self._valid: dict[str, set[str]] = {}
        self._etags: dict[str, str] = {}
        self._locks: dict[str, list[Lock]] = {}  # by bucket
        self._needs: list[tuple[Place, bool, bool]] = []
        self._ending: dict[Place, list[Lock]] = {}

    @classmethod
    async def of(cls, call: Call, place: Place) -> Guard:
        """Raises Conflict unless the If header holds. What the sender cannot see has no ETag."""
        guard = cls(call)
        compared = {clause.resource for clause in guard._clauses if clause.etags}
        for resource in {clause.resource for clause in guard._clauses}:
            with suppress(Invalid):
                named = await resolve_in_header(call, resource) if resource else place
                if resource in compared and (head := await visible.file_at(call, named.bucket, named.key)):
                    guard._etags[resource] = head.etag
                locks = _near(await guard._read(named.bucket), named)
                guard._valid[resource] = {lock.token for lock in locks if is_own(call, lock)}
                guard._places[resource] = named
        if guard._clauses and not guard._holds(guard._etags):
            raise if_failed()
        return guard

    async def need(self, place: Place, *, removes: bool = False, tokenless: bool = False) -> None:
        """Raise Conflict (423) if a lock forbids the change. `removes`: the name goes, with all below it. `tokenless`: the
        sender's own locks forbid nothing."""
        call = self._call
        if call.principal.limits and not await visible.may_list(call, place.bucket, place.name):
            # This sender may have read no object, so no owner has refused the record of a deleted bucket.
            await bucket_id(call, place.bucket, fresh=True)
        self._needs.append((place, removes, tokenless))
        await self._check(place, removes, tokenless)

    async def _check(self, place: Place, removes: bool, tokenless: bool) -> None:
        gate = self._call.context.gate
        known = gate.cached(place.bucket)
        if not (locks := _near(await self._read(place.bucket), place)):
            return
        entry = await find(self._call, place)
        if gate.cached(place.bucket) != known:  # the locks may be those of a deleted bucket
            self._locks[place.bucket] = await locks_in(self._call, place.bucket)
            locks = _near(self._locks[place.bucket], place)
        keys = {place.key} if not place.slash else set()
        if entry is None or entry.is_folder:
            keys.add(place.prefix)
        if removes:
            self._ending[place] = [lock for lock in locks if any(contains(key, lock.key) for key in keys)]
            keys.update(lock.key for lock in self._ending[place])
        if removes or entry is None:
            keys.add(place.parent.prefix)
        held = [
            lock for lock in locks if self._is_submitted(lock) or (tokenless and is_own(self._call, lock))
        ]
        for key in keys:  # of shared locks one is enough
            if not any(lock.covers(key) for lock in held) and any(lock.covers(key) for lock in locks):
                raise locked()

    async def again(self) -> None:
        """Repeat each `need` with the present locks. Also refuse if one of the sender's has ended, because somebody else
        may have written since."""
        earlier, self._locks = self._locks, {}
        for need in self._needs:
            await self._check(*need)
        for bucket, locks in earlier.items():
            ids = {lock.id for lock in await self._read(bucket)}
            if any(lock.id not in ids and self._is_submitted(lock) for lock in locks):
                raise if_failed()

    def conditions(self, place: Place, conditions: Conditions | None) -> Conditions | None:
        """Narrow the conditions for the commit at `place` to the ETags with which the If header holds."""
        resources = [resource for resource, named in self._places.items() if named == place]
        etags = frozenset[str]().union(*(c.etags for c in self._clauses if c.resource in resources)) - {"*"}
        if not etags:
            return conditions
        conditions = conditions or Conditions()
        if self._etags.keys().isdisjoint(resources):  # the outcome must not tell the ETag of a hidden file
            return replace(conditions, if_none_match=frozenset("*"))
        good = frozenset(etag for etag in etags if self._holds(self._etags | dict.fromkeys(resources, etag)))
        if self._holds(
            {resource: etag for resource, etag in self._etags.items() if resource not in resources}
        ):
            return replace(conditions, if_none_match=conditions.if_none_match | (etags - good))
        if not (good := good & (conditions.if_match - {"*"} or good)):
            raise if_failed()
        return replace(conditions, if_match=good)

    @property
    def mark(self) -> fields.More | None:
        """The optional fields of a file that this request stores."""
        return fields.BY_HOLDER.into(None, any(map(self._is_submitted, chain(*self._locks.values()))))

    def undisturbed(self, place: Place, old: Head | None, conditions: Conditions | None) -> Conditions | None:
        """Check DAVLOCK-5 for the file that is replaced, and narrow the conditions so that it holds at the commit."""
        held = [
            lock for lock in self._locks[place.bucket] if self._is_submitted(lock) and lock.covers(place.key)
        ]
        since_us = max((lock.since_us or 0 for lock in held), default=0)
        if old is None or not since_us or (conditions and conditions.if_match - {"*"}):
            return conditions
        if old.size and arrived_us(old) > since_us and not fields.BY_HOLDER.of(old.more):
            raise Conflict("the file was changed elsewhere since you opened it; save under another name")
        return replace(conditions or Conditions(), attempt=old.attempt)

    async def release(self, place: Place) -> None:
        """End the locks of what has been removed. If that fails, they expire."""
        if locks := self._ending.get(place):
            with suppress(AtollError):
                bucket = await bucket_id(self._call, place.bucket)
                await LockTable(self._call.context.replica).remove(bucket, locks)
                self._tokens -= {lock.token for lock in locks}

    async def _read(self, bucket: str) -> list[Lock]:
        if bucket not in self._locks:
            self._locks[bucket] = await locks_in(self._call, bucket)
        return self._locks[bucket]

    def _is_submitted(self, lock: Lock) -> bool:
        return is_own(self._call, lock) and lock.token in self._tokens  # DAVLOCK-3

    def _holds(self, etags: dict[str, str]) -> bool:
        return any(
            clause.holds(self._valid.get(clause.resource, ()), etags.get(clause.resource))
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
