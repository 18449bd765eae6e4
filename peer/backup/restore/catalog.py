"""The steps of a restore that concern no object. Each may be repeated, and must run as the system.

Everything:  `begin`; `account` for tenants; `bucket` for all, closed; other accounts; `accounts-done`; the buckets; `end`.
             If buckets are not closed: `begin`; `account` for turns 1 to 3; the buckets; `account` for turn 4; `end`.
A bucket:    `readers`; `bucket`; its versions; `bucket-done`.

CATALOG-1  Accounts are written only between `begin` and `end`, and `begin` needs an empty cluster. So no restore brings
    a revoked key or a deleted user back into a cluster that is in use. Only one that was refused, and so never was here,
    may still come after `end`. `accounts-done` acts as an early `end`, as people work while the buckets are filled.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from msgspec import UNSET

from peer.accounts.records import OPERATOR
from peer.accounts.service import Accounts
from peer.backup.catalog.accounts import TENANTS, USERS
from peer.backup.catalog.buckets import closed_buckets
from peer.backup.catalog.common import CatalogState, rows_in
from peer.backup.records import (
    ACCOUNTS_DONE,
    SETTLED,
    UNRESTORED_ACCOUNTS,
    BackupTable,
    Restored,
    Secrets,
    seal,
)
from peer.backup.restore.accounts import AccountsRestore
from peer.backup.restore.buckets import BucketsRestore
from peer.backup.restore.readers import Readers
from peer.backup.restore.shares import ended_shares
from peer.backup.restore.steps import Entry, Note, Outcome, Step
from peer.backup.takeover import BeginAction, decide_begin, invalidates_progress
from peer.base.times import iso_time
from peer.errors import Conflict, NotFound, invalid_argument
from peer.objects.callers import OPERATORS
from peer.objects.heads import bucket_names
from peer.objects.levels import need
from peer.objects.store import Objects
from peer.objects.versions.from_backup import destination_of
from peer.replication.replica import Replica
from ring.levels import CLOSED_LEVEL, GIVEN_LEVEL

AT_ONCE: Final = 8
LEFT_MOST: Final = 100


class CatalogRestore:
    """`need_masters` raises unless all living peers have a master key."""

    def __init__(
        self, replica: Replica, objects: Objects, accounts: Accounts, need_masters: Callable[[], Awaitable[object]]
    ) -> None:  # fmt: skip
        self._replica = replica
        self._people = accounts
        self._find = objects.buckets.find
        self._sealer = accounts.sealer
        self._table = BackupTable(replica)
        self._accounts = AccountsRestore(replica, objects, accounts, need_masters)
        self._buckets = BucketsRestore(replica, objects, accounts.tenants, need_masters)

    async def run(self, step: Step) -> list[Outcome]:
        """Take any step but `version`."""
        note = step.note
        try:
            salt = bytes.fromhex(note.salt)
            if step.step in ("begin", "end") and not note.backup:
                raise ValueError("it names no backup")
        except ValueError as error:
            raise invalid_argument(f"the note of the step is malformed: {error}") from None
        if step.step == "begin":
            return [await self._begin(note, salt, step.dry)]
        if step.step == "end":
            return [await self._state(note.backup) if step.dry else await self._end(note)]
        if step.step == "shares":
            return [await self._shares(step)]
        if step.step == "readers":
            return [await self._readers(step)]
        if step.step in ("running", "stopped", "accounts-done") and step.dry:
            return [Outcome("missing")]
        if step.step in ("running", "stopped"):
            if note.percent == 100 and note.everything:
                await self._mark(SETTLED)
            await self._table.set_heartbeat(note.percent, step.step == "running")
            return [Outcome("restored")]
        if step.step == "accounts-done":
            await self._note_left(await self._begun(), step.entries, [Outcome("left")] * len(step.entries))
            await self._mark(ACCOUNTS_DONE)
            return [Outcome("restored")]
        if step.step == "open":
            return [await self._buckets.open(note.into, dry=step.dry)]
        return await self._entries(step)

    async def _mark(self, flag: str) -> None:
        await self._table.change_restored(
            lambda now: now._replace(more=(now.more or {}) | {flag: True}) if now else _not_begun()
        )

    async def _entries(self, step: Step) -> list[Outcome]:
        note = step.note
        take: Callable[[str, CatalogState], Awaitable[Outcome]]
        begun = await self._begun() if step.step == "account" and not step.dry else None
        if step.step == "account":
            take = partial(self._account, begun=begun)
        elif step.step == "bucket":
            restored = await self._table.restored() if note.claimed_us and note.everything else None
            take = partial(
                self._buckets.before,
                into=note.into,
                prefix=note.prefix,
                dry=step.dry,
                everything=note.everything,
                close=note.close,
                claimed_us=note.claimed_us if restored and restored.skips_completed else 0,
                tenant=note.tenant,
            )
        else:
            restored = await self._table.restored() if note.backup else None
            take = partial(
                self._buckets.after,
                as_everything=note.everything
                or (restored is not None and restored[:2] == (note.backup, note.at_us)),
                into=note.into,
                dry=step.dry,
                tenant=note.tenant,
                destination=note.destination,
                prefix=note.prefix,
                claimed_us=note.claimed_us,
            )
        outcomes: list[Outcome] = []
        for at in range(0, len(step.entries), AT_ONCE):
            taken = (take(entry.key, entry.state) for entry in step.entries[at : at + AT_ONCE])
            for outcome in await asyncio.gather(*taken, return_exceptions=True):
                if isinstance(outcome, BaseException):
                    raise outcome
                outcomes.append(outcome)
        if begun is not None:
            await self._note_left(begun, step.entries, outcomes)
        if step.dry and note.everything:  # the tenants are not there yet
            outcomes = [
                Outcome(one.outcome, is_complete=one.is_complete) if step.step == "bucket" else one
                for one in outcomes
            ]
        return outcomes

    async def _readers(self, step: Step) -> Outcome:
        if not step.entries:
            raise invalid_argument("the step names no bucket")
        bucket, *links = step.entries
        sources, destination = await self._buckets.sides(bucket.key, bucket.state, step.note)
        saved = {link.key: link.state for link in links}
        readers = Readers(self._people, sources, destination, saved, self._replica.env.wall_us())
        found = await readers.all(step.note.tenant)
        if destination.bucket is None:
            return Outcome("missing", readers=found)
        return Outcome("there", readers=found, destination=destination_of(destination.bucket))

    async def _shares(self, step: Step) -> Outcome:
        if not step.entries or not isinstance(created_us := step.entries[0].state.get("created_us"), int):
            raise invalid_argument("the step names no bucket")
        name, present = step.entries[0].key, None
        with suppress(NotFound):
            present = await self._find(name, fresh=True)
        destination = await self._find(step.note.into or name, fresh=True)
        return await ended_shares(
            self._people, name, created_us, present, destination, self._replica.env.wall_us()
        )

    async def _begin(self, note: Note, salt: bytes, dry: bool) -> Outcome:
        before, found = await self._table.restored(), await self._content()
        state = before.state if before and before.backup_id == note.backup else None
        begin = decide_begin(state, note.at_us, is_empty=not found)
        if begin is BeginAction.REFUSE:  # first, as nothing else would help
            raise _not_empty(found, before)
        need(self._replica.epoch, GIVEN_LEVEL)
        await self._buckets.need_masters(note.encrypted)
        if begin is BeginAction.START:
            return Outcome("missing") if dry else await self._start(note, salt, before)
        if not dry and (snapshot := note.snapshot):
            await self._table.change_restored(
                lambda now: (
                    now and now.with_snapshot(snapshot, is_behind=invalidates_progress(now.state, snapshot))
                )
            )
        if begin is BeginAction.RESUME:
            return Outcome("there")
        return Outcome("there", "this restore has ended before; accounts stay as they are now")

    async def _start(self, note: Note, salt: bytes, before: Restored | None) -> Outcome:
        row = Restored(note.backup, note.at_us, seal(self._sealer, note.backup, Secrets(None, salt)))
        row = row.with_snapshot(note.snapshot, is_behind=False)
        other = Conflict(
            "another restore has begun meanwhile; let it end", code="ClusterNotEmpty", status=409
        )

        def judge(now: Restored | None) -> Restored | Conflict:
            return row if now is None or now == before or now[:2] == row[:2] else other

        await self._table.change_restored(judge)
        if self._replica.epoch.format_level >= CLOSED_LEVEL:
            await self._table.set_heartbeat(0, runs=True)
        return Outcome("restored")

    async def _state(self, backup_id: str) -> Outcome:
        state = await self._table.restore_state(backup_id)
        return Outcome("missing", cluster=self._replica.epoch.cluster_id, restore=state or UNSET)

    async def _begun(self) -> Restored:
        if (note := await self._table.restored()) is None:
            raise _not_begun()
        return note

    async def _account(self, key: str, state: CatalogState, begun: Restored | None) -> Outcome:
        dry = begun is None or (
            begun.has_accounts and (key not in begun.unrestored_accounts or not _is_single(state))
        )
        outcome = await self._accounts.put(key.encode(), state, dry=dry)
        if outcome.outcome == "missing" and begun is not None:
            since = "had ended" if begun.complete else "had brought the accounts"
            return Outcome("left", f"it was removed after this restore {since}")
        return outcome

    async def _note_left(
        self, begun: Restored, entries: Sequence[Entry], outcomes: Sequence[Outcome]
    ) -> None:
        """CATALOG-1. After the end, none is added."""
        refused = {
            entry.key
            for entry, one in zip(entries, outcomes, strict=True)
            if one.outcome == "left"
            and _is_single(entry.state)
            and (not begun.has_accounts or entry.key in begun.unrestored_accounts)
        }
        brought = {entry.key for entry in entries} - refused

        def noted(now: Restored | None) -> Restored | None:
            if now is None or now[:2] != begun[:2]:
                return now
            left = sorted({*now.unrestored_accounts, *refused} - brought)[:LEFT_MOST]
            return now._replace(more=(now.more or {}) | {UNRESTORED_ACCOUNTS: left})

        if refused.difference(begun.unrestored_accounts) or brought.intersection(begun.unrestored_accounts):
            await self._table.change_restored(noted)

    async def _end(self, note: Note) -> Outcome:
        """Note that everything is restored, so that this cluster may take the target over."""
        if closed := await closed_buckets(self._replica):
            raise Conflict(
                f"bucket {closed[0]!r} is still closed; restore it by its name, or open it with"
                f" `atoll bucket set {closed[0]} --open`. Then run this again",
                code="InvalidBucketState",
                status=409,
            )

        def ended(now: Restored | None) -> Restored | Conflict:
            if now is None or now.backup_id != note.backup:
                return _not_begun()
            if note.snapshot == now.state.snapshot:  # TAKEOVER-1
                now = now.with_snapshot(note.snapshot, is_behind=False)
            return now._replace(complete=True, used=False)

        await self._table.change_restored(ended)
        return Outcome("restored")

    async def _content(self) -> str:
        """Name something that an empty cluster does not have; "" if there is nothing."""
        replica, operators = self._replica, 0
        async for name, _ in rows_in(replica, bucket_names(replica.epoch.partition_power)):
            return f"the bucket {name.decode()!r}"
        users, tenants = USERS.table(replica), TENANTS.table(replica)
        async for _, payload in rows_in(replica, users.space):
            user = users.decode(payload)
            operators += 1
            if user.role != OPERATOR or operators > 1:
                return f"the user {user.name!r}"
        async for id, payload in rows_in(replica, tenants.space):
            if id != OPERATORS:
                return f"the tenant {tenants.decode(payload).name!r}"
        return ""


def _is_single(state: CatalogState) -> bool:
    """Of a state with several rows, some may have been restored and removed since."""
    rows = state.get("rows")
    return not isinstance(rows, dict) or len(rows) == 1


def _not_empty(found: str, begun: Restored | None) -> Conflict:
    way = "restore into a new cluster, or name a bucket"
    if begun is not None and not begun.complete:
        time = f"with --at {iso_time(begun.at_us)}" if begun.at_us else "without --at"
        way = f"a restore of backup {begun.backup_id} {time} is unfinished here: run that again, or {way}"
    return Conflict(
        f"everything is restored only into an empty cluster, and this one has {found}; {way}",
        code="ClusterNotEmpty", status=409,
    )  # fmt: skip


def _not_begun() -> Conflict:
    return Conflict(
        "no restore of everything from this backup was begun here; run `atoll backup restore` again",
        code="RestoreNotBegun", status=409,
    )  # fmt: skip
