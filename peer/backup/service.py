"""The backups of the cluster, as one peer takes part in them: it keeps a journal, syncs keys, and may lead.

A peer that knows of no backup sends and reads nothing. The owners of the rows notice a new one when they commit it, and
greet its leader; all others hear from the leader.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final, cast

from peer.accounts.sealing import Sealer
from peer.backup.catalog import areas as catalog
from peer.backup.catalog.common import rows_in
from peer.backup.instance import BackupInstance, scope_of, settings_digest_of
from peer.backup.journal import Cursor, Journal
from peer.backup.leader.backlog import Failure
from peer.backup.leader.comparison import display_name
from peer.backup.leader.driver import Leader
from peer.backup.leader.failures import failure_from_error
from peer.backup.leader.rounds import LeaderHost
from peer.backup.omissions import Omission, copies, omission_of
from peer.backup.options import DEFAULT, Options
from peer.backup.records import Backup, BackupTable, Progress, is_backup_row, is_heartbeat_row, unseal
from peer.backup.restore.monitor import RestoreMonitor
from peer.backup.target import listings
from peer.backup.target.folder_store import FolderStore
from peer.backup.target.store import Address, Credentials, Store, certificate_expiry_s
from peer.backup.worker import BackupWorker
from peer.errors import AtollError, Unavailable
from peer.objects.heads import Bucket, bucket_names
from peer.objects.store import Objects
from peer.replication import messages
from peer.replication.env import Reply, RowStore, answer_later
from peer.replication.keys import HISTORY, OBJECT, SYSTEM, prefix_end
from peer.replication.messages import ACK, Ack, Answer, BackupPullOk, Failed, Items
from peer.replication.quorum import Poll, call
from peer.replication.record import Array, Record
from peer.replication.replica import Replica
from peer.reports.backups import FILLING, BackupReport, CheckReport, SettingsReport

log = logging.getLogger(__name__)

WAKE_S: Final = 2.0
LOCATE_S: Final = 10.0
WATCHED_PART: Final = FILLING - 0.05
"""A folder this full is measured at each refresh. Its alert must end above this (`alerts.early_warnings.SLACK`)."""

OpenStore = Callable[[Address, Credentials | None, bool], Store]
"""Gets address, credentials, and whether the address may be a local one."""


def _used_part(folder: Path) -> float:
    """Of the blocks or the inodes of its file system, whichever is fuller. Some file systems report no total."""
    space = os.statvfs(folder)
    usable = space.f_blocks - space.f_bfree + space.f_bavail  # as `df` counts
    counts = (space.f_bavail, usable), (space.f_favail, space.f_files)
    return round(max((1 - free / total for free, total in counts if total > 0), default=0.0), 2)


@dataclass(slots=True)
class _LocalState:
    """This peer's part in one backup."""

    progress: Progress
    scope: str
    since_us: int
    complete_us: int = 0
    """The claim, as it was last stored or told."""
    instance: BackupInstance | None = None
    leader: Leader | None = None
    task: asyncio.Task[None] | None = None
    failure: Failure | None = None
    """Why this peer cannot take the lead."""
    greeted: str = ""
    """The member that it takes for the leader."""
    same_disk: bool = False
    disk_checked_us: int | None = None
    """`Progress.compared_us` when `same_disk` was found out."""
    used_part: float = 0.0
    measured_at: tuple[int, int] | None = None
    """`Progress.compared_us` and the bytes sent when `used_part` was measured; None if it is due again."""


class Backups:
    """One for each peer. Call `begin` once its identity is confirmed, and run `worker`."""

    def __init__(
        self, replica: Replica, rows: RowStore, objects: Objects, sealer: Sealer, open_store: OpenStore,
        options: Options = DEFAULT, on_data_disk: Callable[[Path], bool] = lambda _: False, spool: Path | None = None,
        is_stuck: Callable[[str], bool] = lambda _: False,
    ) -> None:  # fmt: skip
        """`spool`: a directory of this peer alone, for long listings. `is_stuck(member)`: whether it cannot store the
        newest epoch, so that the others refuse its requests."""
        if spool is not None:
            listings.delete_leftovers(spool)
        self._spool = spool
        self._is_stuck = is_stuck
        self._replica, self._env = replica, replica.env
        self._rows = rows
        self._objects = objects
        self._sealer = sealer
        self._open_store = open_store
        self._on_data_disk = on_data_disk
        self._options = options
        self.table = BackupTable(replica)
        self.known: dict[str, Backup] = {}
        self.worker = BackupWorker(replica, options, self._waiting)
        self.restores = RestoreMonitor(replica, rows, objects.buckets)
        self._journal = Journal(replica.env, options.journal_bytes)
        self._local: dict[str, _LocalState] = {}
        self._older: set[str] = set()
        """Members whose version has no backups."""
        self._outdated = asyncio.Event()
        self._refreshing = asyncio.Lock()
        self._begun = False
        replica.acceptor.on_row = self._on_row
        replica.serve(messages.BackupPull, self._on_pull)
        replica.serve(messages.BackupSync, self._on_sync, votes=False)
        replica.serve(messages.BackupWake, self._on_wake, votes=False)

    def begin(self) -> None:
        self._begun = True
        self._env.spawn_loop(self._run, "backups")
        self._env.spawn_loop(self.restores.run, "restores")

    async def close(self) -> None:
        """Close the stores, after the peer's tasks have ended."""
        for part in self._local.values():
            if part.instance is not None:
                await part.instance.store.close()

    async def wake(self) -> None:
        """Have all living peers read the rows anew. One that misses this does so within `refresh_s`."""
        with suppress(AtollError):
            await self._refresh()
        await self._tell_others(changed=True)

    async def want_claims(self) -> None:
        """Have each leader write a claim to its target soon. The request may be lost."""
        self._want_claims()
        await self._tell_others(claim=True)

    def _want_claims(self) -> None:
        for part in self._local.values():
            if part.leader is not None:
                part.leader.want_claim()

    async def _tell_others(self, *, changed: bool = False, claim: bool = False) -> None:
        replica = self._replica
        others = [
            one.id for one in replica.epoch.everybody if one.id != replica.me and replica.may_be_alive(one.id)
        ]
        if others:
            await Poll(self._env, replica.send, messages.BackupWake(0, changed, claim), others, WAKE_S).run()

    async def check(self, name: str, everything: bool) -> int:
        """Ask for a check, durably. Return the `asked_us` by which its report is known."""
        backup = await self.table.find(name)
        now_us = max(self._env.wall_us(), backup.created_us)

        def ask(now: Progress) -> Progress:
            is_open = now.asked_us > (now.checked or {}).get("asked_us", 0)
            return now._replace(
                asked_us=max(now_us, now.asked_us + 1), asked_all=everything or (is_open and now.asked_all)
            )

        progress = await self.table.change_progress(name, ask)
        await self.wake()
        return progress.asked_us

    # --- reports

    def reports(self) -> list[BackupReport]:
        """What this peer knows of each backup, from memory."""
        return [self._report(backup, self._local[name]) for name, backup in self.known.items()]

    def covers(self, bucket: Bucket, but_not: Bucket | None = None) -> bool:
        """Whether any backup copies this bucket, but not the other."""
        return any(
            copies(one, bucket) and not (but_not and copies(one, but_not)) for one in self.known.values()
        )

    async def omission(self, backups: Sequence[Backup]) -> Omission | None:
        """The buckets that none of these backups copies; None without any backup. Raises Unavailable."""
        if not backups or any(one.recipient and not one.buckets for one in backups):
            return None
        rows = rows_in(self._replica, bucket_names(self._replica.epoch.partition_power))
        return omission_of(backups, [Bucket.decode(payload) async for _, payload in rows])

    def _report(self, backup: Backup, part: _LocalState) -> BackupReport:
        leader, target, scope = part.leader, part.instance, part.scope
        stored = leader.register.progress if leader else part.progress
        stored = (
            stored
            if stored.is_same_backup(scope)
            else Progress(asked_us=stored.asked_us, asked_all=stored.asked_all)
        )
        was_complete_us = stored.was_complete_us if stored.scope == scope else 0
        before = Failure(*stored.failing) if stored.failing else None
        failure = (
            (leader.failures.current() if leader else None) or part.failure or (None if leader else before)
        )
        oldest = leader.backlog.oldest_order() if leader else None
        running = sorted(leader.comparisons, key=lambda one: not one.plan.fills_gap) if leader else []
        checks = [one.check for one in running if one.plan.why == "check" or one.check["found"]]
        settings = SettingsReport(
            folder=backup.address if backup.machine else "", buckets=list(backup.buckets), recipient=backup.recipient,
            keep_s=backup.keep_s,
        )  # fmt: skip
        return BackupReport(
            name=backup.name, created_us=backup.created_us, machine=backup.machine, settings=settings,
            leads=leader is not None or part.failure is not None,
            complete_us=leader.claims.complete_us if leader else part.complete_us,
            was_complete_us=leader.claims.was_complete_us if leader else was_complete_us,
            claimed_us=leader.claims.at_target_us(self._env.wall_us()) if leader else 0,
            left_out=leader.changes.left_out if leader else list(stored.left_out),
            problem=failure.message if failure else "", cause=failure.cause if failure else "",
            failing_since_us=failure.since_us if failure else 0,
            held=self._replica.epoch.generation != backup.generation or bool(failure and failure.cause == "newer"),
            waiting=len(leader.backlog) if leader else 0, oldest=display_name(oldest) if oldest else "",
            sent_bytes=target.sent_bytes if target else 0,
            comparing=running[0].report.copy() if running else None, compared_us=stored.compared_us,
            pruning_refused=leader.pruning_refused if leader else "", asked_us=stored.asked_us,
            asked_all=stored.asked_all, checking=checks[0].copy() if checks else None,
            checked=cast(CheckReport | None, stored.checked), same_disk=part.same_disk,
            used_part=part.used_part, expires_s=certificate_expiry_s(target.store) if target and leader else 0,
        )  # fmt: skip

    def _waiting(self) -> int:
        return sum(len(part.leader.backlog) for part in self._local.values() if part.leader is not None)

    # --- rows and messages

    def _on_row(self, row: bytes, ballot: bytes) -> None:
        table = row[0]
        if table == SYSTEM and is_backup_row(row):
            self._outdated.set()
        elif table == SYSTEM and is_heartbeat_row(row):
            self.restores.on_heartbeat()
        elif self._journal.id and (table in (OBJECT, HISTORY) or catalog.key_of_row(row) is not None):
            self._journal.note(row, ballot)

    def _on_pull(self, message: messages.BackupPull, reply: Reply[BackupPullOk]) -> None:
        if not self.known:
            self._outdated.set()
        for part in self._local.values():
            if part.scope == message.scope:
                part.complete_us = message.complete_us
        entries, cursor, end = self._journal.pull(Cursor(message.journal, message.number))
        reply(BackupPullOk(entries, *cursor, end))

    def _on_sync(self, message: messages.BackupSync, reply: Reply[Items[Array]]) -> None:
        backup = self.known.get(message.name)
        if backup is None or settings_digest_of(backup) != message.setting or not self._begun:
            self._outdated.set()
            raise Unavailable("this peer has other settings of the backup")
        self.worker.on_sync(self._target(backup), message, reply)

    def _on_wake(self, message: messages.BackupWake, reply: Reply[Ack]) -> None:
        async def refresh(reply: Reply[Ack]) -> None:
            await self._refresh()
            reply(ACK)

        if message.claim:
            self._want_claims()
        if self._begun and (message.changed or not self.known):
            return answer_later(self._env, refresh, reply, "backups")
        return reply(ACK)

    def _answered(self, member: str, reply: Answer[Record]) -> None:
        if not isinstance(reply, Failed | AtollError):
            self._older.discard(member)
        elif reply.code == "NotImplemented":
            self._older.add(member)

    # --- following the rows, and leading

    async def _run(self) -> None:
        prefix = self.table.prefix
        with suppress(AtollError):
            if self._rows.scan("rows", prefix, prefix_end(prefix), 1):
                self._outdated.set()
        due_s = 0.0
        while True:
            if not self.known:
                await self._outdated.wait()
            if self._outdated.is_set() or self._env.now() >= due_s:
                self._outdated.clear()
                try:
                    await self._refresh()
                    due_s = self._env.now() + self._options.refresh_s
                except AtollError as error:
                    self._outdated.set()
                    log.debug("the backups cannot be read: %s", error)
                for part in self._local.values():
                    part.greeted = ""
                self._older &= {one.id for one in self._replica.epoch.everybody}
                for member in sorted(self._older):
                    self._greet(member)
            self._elect()
            await self._env.sleep(self._env.until_tick_s(self._options.round_s / 2))

    async def _refresh(self) -> None:
        try:
            async with self._refreshing:
                leaders = {name: part.leader for name, part in self._local.items() if part.leader}
                found = {backup.name: backup for backup in await self.table.all()}
                stored = {name: await self.table.progress(name) for name in found}
                self._follow(found, stored)
                for name, leader in leaders.items():
                    leader.register.observe(stored.get(name, Progress()))
                for name, backup in found.items():
                    await self._check_same_disk(backup, self._local[name])
                    await self._measure_disk_usage(backup, self._local[name])
        except AtollError:
            self._outdated.set()
            raise

    async def _check_same_disk(self, backup: Backup, part: _LocalState) -> None:
        """Find out whether a folder shares this peer's disk. Again after each comparison, when its disk is awake anyway."""
        me = self._replica.epoch.member(self._replica.me)
        if (
            backup.machine
            and me
            and me.zone == backup.machine
            and part.disk_checked_us != part.progress.compared_us
        ):
            part.disk_checked_us = part.progress.compared_us
            with suppress(AtollError, TimeoutError):
                async with asyncio.timeout(LOCATE_S):
                    part.same_disk = await FolderStore(backup.address).examine(self._on_data_disk)

    async def _measure_disk_usage(self, backup: Backup, part: _LocalState) -> None:
        """Find out how full a folder's disk is: when it was just used, and to see a warning end.

        After a failure the last figure stays, or its alert would end. The next try waits for the next use, because each
        one on a disk that hangs leaves a thread behind.
        """
        state = part.progress.compared_us, part.instance.sent_bytes if part.instance else 0
        is_here = part.disk_checked_us is not None and not part.same_disk
        if not is_here or state == part.measured_at:
            return
        part.measured_at = state
        with suppress(AtollError, TimeoutError):
            async with asyncio.timeout(LOCATE_S):
                part.used_part = await FolderStore(backup.address).examine(_used_part)
            if part.used_part >= WATCHED_PART:
                part.measured_at = None

    def _follow(self, found: dict[str, Backup], stored: dict[str, Progress]) -> None:
        for name, before in self.known.items():
            if name not in found or settings_digest_of(found[name]) != settings_digest_of(before):
                self._drop(self._local.pop(name))
        if found and not self.known:
            self._outdated.set()  # `_run` waits for it
        self.known = found
        for name, backup in found.items():
            part = self._local.setdefault(
                name, _LocalState(stored[name], scope_of(backup), self._env.wall_us())
            )
            stored_us = stored[name].complete_us if stored[name].scope == part.scope else 0
            part.complete_us = stored_us and max(stored_us, part.complete_us)
            part.progress = stored[name]
            if part.instance is not None:
                part.instance.backup = backup
        if not found:
            self._journal.stop()

    def _drop(self, part: _LocalState) -> None:
        self._resign(part)
        if part.instance is not None:
            self.worker.drop(part.instance)
            self._env.spawn(self._close_later(part.instance.store), "backup store")

    async def _close_later(self, store: Store) -> None:
        """Cancelled uploads need their store to clean up."""
        try:
            await self._env.sleep(self._options.max_retry_s)
        finally:
            await store.close()

    def _target(self, backup: Backup) -> BackupInstance:
        part = self._local[backup.name]
        if part.instance is None:
            credentials = unseal(self._sealer, backup).credentials
            store = self._open_store(Address.parse(backup.address), credentials, backup.local)
            part.instance = BackupInstance(
                self._replica, self._objects, self._sealer, self._options, backup, store,
                self._is_paused, partial(self.worker.did, 0), part.since_us, self._spool,
            )  # fmt: skip
        return part.instance

    def _is_paused(self) -> bool:
        return self.worker.paused

    def _leader_of(self, backup: Backup) -> str | None:
        """The first living member that can lead: an owner of the rows if possible; for a folder, one of its machine."""
        replica = self._replica
        owners = replica.owners_of_row(self.table.prefix).everyone
        able = replica.members_on(backup.machine)
        ranked = (*(member for member in owners if member in able), *able)
        living = (one for one in ranked if replica.may_be_alive(one) and one not in self._older)
        return next((one for one in living if not self._is_stuck(one)), None)

    def _elect(self) -> None:
        for name, backup in self.known.items():
            part, leader = self._local[name], self._leader_of(backup)
            if leader != self._replica.me:
                self._resign(part)
                if leader is not None and leader != part.greeted:
                    self._greet(leader)
            elif part.task is None:
                part.task = self._env.spawn(self._lead(name, part), "backup leader")
            part.greeted = leader or ""

    def _greet(self, member: str) -> None:
        message = messages.BackupWake(0, False, False)
        call(self._replica.send, member, message, WAKE_S, partial(self._answered, member))

    def _resign(self, part: _LocalState) -> None:
        if part.task is not None:
            part.task.cancel()
        if part.leader is not None:
            part.progress = part.leader.register.progress
        part.task = part.leader = part.failure = None

    async def _lead(self, name: str, part: _LocalState) -> None:
        change = partial(self.table.change_progress, name)
        host = LeaderHost(self._replica, self._options, change, self._is_paused, self._older, self._answered)
        while True:
            try:
                part.leader = await Leader.take_lead(host, self._target(self.known[name]), part.complete_us)
                part.failure = None
                self._outdated.set()  # a check may have been asked for meanwhile
                await part.leader.run()
                part.progress = await self.table.progress(name)
            except Exception as error:  # noqa: BLE001 - WORK-2
                part.failure = failure_from_error(self._env, "leader", error, part.failure)
            part.leader = None
            await self._env.sleep(self._options.round_s * (1 + self._env.rng.random()))
