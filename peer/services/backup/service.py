"""Runs one peer's part in all backups of the cluster.

This module follows the backups' stored settings, elects the leaders, handles their messages, and reports each backup's
status.

A peer that knows of no backup sends and reads nothing. The peers that store the backups' rows notice a new backup when they
commit it, and notify its leader. All other peers learn of it from the leader's first poll.
"""

import asyncio
import logging
import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path
from typing import Final, cast

from atoll.errors import AtollError, Unavailable
from peer.base.reports.backups import FILLING, BackupReport, CheckReport, ComparisonReport, SettingsReport
from peer.base.times import SECOND_US
from peer.identity.accounts.sealing import Sealer
from peer.objects.heads import Bucket, bucket_names
from peer.objects.store import Objects
from peer.replication import messages
from peer.replication.env import Reply, RowStore, answer_later
from peer.replication.keys import HISTORY, OBJECT, SYSTEM, prefix_end
from peer.replication.messages import ACK, Ack, BackupPullOk, Items
from peer.replication.quorum import Poll, call
from peer.replication.record import Array
from peer.replication.replica import Replica
from peer.services.backup.catalog import areas as catalog
from peer.services.backup.catalog.common import rows_in
from peer.services.backup.instance import BackupInstance, scope_of, settings_digest_of
from peer.services.backup.journal import Cursor, Journal
from peer.services.backup.leader.backlog import Failure
from peer.services.backup.leader.comparison import display_name
from peer.services.backup.leader.driver import LOOK_TIMEOUT_S, Leader
from peer.services.backup.leader.failures import failure_from_error
from peer.services.backup.leader.rounds import LeaderHost
from peer.services.backup.leader.target_monitor import span_of_exchanges
from peer.services.backup.omissions import Omission, copies_bucket, omission_of
from peer.services.backup.options import DEFAULT, Options
from peer.services.backup.records import (
    Backup,
    BackupTable,
    Progress,
    is_backup_row,
    is_heartbeat_row,
    unseal,
)
from peer.services.backup.restore.monitor import RestoreMonitor
from peer.services.backup.target import listings
from peer.services.backup.target.folder_store import FolderStore
from peer.services.backup.target.identity import identity_reader
from peer.services.backup.target.store import Address, Credentials, Store, certificate_expiry_s
from peer.services.backup.worker import BackupWorker

log = logging.getLogger("peer.backup.service")

WAKE_TIMEOUT_S: Final = 2.0
DISK_TIMEOUT_S: Final = 10.0
NEARLY_FULL: Final = FILLING - 0.05
"""A disk is normally measured only after it was used. From this fraction on, a little below the alert threshold FILLING, it
is measured at every refresh, so that the alert ends when someone frees space. The alert ends at FILLING minus
`alerts.early_warnings.SLACK`, and this fraction must stay below that."""
_NO_FAILURE: Final = Failure(cause="", message="", since_us=0)

OpenStore = Callable[[Address, Credentials | None, bool], Store]
"""The last argument says whether the address may be a loopback or link-local one."""


def _used_fraction(folder: Path) -> float:
    """Return how full a file system is, by blocks or by inodes, whichever is higher. Some report no total."""
    stats = os.statvfs(folder)
    usable_blocks = stats.f_blocks - stats.f_bfree + stats.f_bavail  # as `df` counts
    counts = (stats.f_bavail, usable_blocks), (stats.f_favail, stats.f_files)
    return round(max((1 - free / total for free, total in counts if total > 0), default=0.0), 2)


@dataclass(slots=True)
class _LocalState:
    """What this peer keeps in memory about one backup."""

    progress: Progress
    scope: str
    """Identifies the settings that a claim is valid for. A stored claim with another scope is ignored."""
    since_us: int
    """When this peer learned of the backup."""
    complete_us: int = 0
    """The latest claim, from the stored progress or from the leader's poll."""
    was_polled: bool = False
    """Whether a leader has polled this peer yet."""
    instance: BackupInstance | None = None
    leader: Leader | None = None
    """Set while this peer leads."""
    lead_task: asyncio.Task[None] | None = None
    lead_failure: Failure | None = None
    """Why this peer cannot lead, although it is elected."""
    notified_leader: str = ""
    same_disk: bool = False
    """Whether the target is a folder on one of this peer's data disks."""
    is_folder_local: bool = False
    """Whether the target is a folder on this peer's machine."""
    disk_checked_us: int | None = None
    """The value of `progress.compared_us` when `same_disk` was checked."""
    used_part: float = 0.0
    """How full the folder's disk is, from 0 to 1."""
    measured_at: tuple[int, int] | None = None
    """(`progress.compared_us`, bytes sent) when `used_part` was measured; None if a measurement is due."""


def _current_failure(local: _LocalState, progress: Progress) -> Failure | None:
    if local.leader:
        return local.leader.failures.current() or local.lead_failure
    return local.lead_failure or (Failure(*progress.failing) if progress.failing else None)


class Backups:
    """Each peer has one. Call `begin` once the peer's identity is confirmed, and run `worker`."""

    def __init__(
        self,
        replica: Replica,
        rows: RowStore,
        objects: Objects,
        sealer: Sealer,
        open_store: OpenStore,
        options: Options = DEFAULT,
        *,
        on_data_disk: Callable[[Path], bool],
        spool: Path | None,
        is_stuck: Callable[[str], bool],
        identify_file: Callable[[Path], str],
    ) -> None:
        """No other peer may use `spool`. `is_stuck(member)` says whether a member cannot store the newest epoch of the ring.
        The others then refuse its requests, so it cannot lead. `identify_file` tells a file from its copies."""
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
        self._identify_file = identify_file
        self._options = options
        self.table = BackupTable(replica)
        self.known: dict[str, Backup] = {}
        self.worker = BackupWorker(replica, options, self._backlog_size, self._comparisons)
        self.restores = RestoreMonitor(replica, rows, objects.buckets)
        self.journal = Journal(replica.env, options.journal_bytes)
        self._local: dict[str, _LocalState] = {}
        self._refresh_needed = asyncio.Event()
        self._refresh_lock = asyncio.Lock()
        self._has_begun = self._has_refreshed = False
        replica.acceptor.on_row.append(self._on_row)
        replica.serve(messages.BackupPull, self._on_pull)
        # With `votes=False`, a message is accepted even if its sender has another version of the ring.
        replica.serve(messages.BackupSync, self._on_sync, votes=False)
        replica.serve(messages.BackupWake, self._on_wake, votes=False)

    def begin(self) -> None:
        self._has_begun = True
        self._env.spawn_loop(self._run, "backups")
        self._env.spawn_loop(self.restores.run, "restores")

    async def close(self) -> None:
        """Call this after the peer's tasks have ended."""
        for local in self._local.values():
            if local.instance is not None:
                await local.instance.store.close()

    async def wake(self) -> None:
        """Have all live peers reread the backups' rows. A peer that misses this does so within `Options.refresh_s`."""
        with suppress(AtollError):
            await self._refresh()
        await self._notify_others(changed=True)

    async def want_claims(self) -> None:
        """Ask each leader to write a claim to its target soon. The request may be lost."""
        self._request_local_claims()
        await self._notify_others(claim=True)

    async def look_at_targets(self) -> None:
        """Have each leader check for an exchanged target, so that its next report is true (EXCHANGE-1)."""
        if leaders := sorted(set(filter(None, map(self._leader_of, self.known.values())))):
            message = messages.BackupWake(tag=0, changed=False, claim=False, look=True)
            await Poll(self._env, self._replica.send, message, leaders, LOOK_TIMEOUT_S + 1).run()

    def _request_local_claims(self) -> None:
        for local in self._local.values():
            if local.leader is not None:
                local.leader.want_claim()

    async def _notify_others(self, *, changed: bool = False, claim: bool = False) -> None:
        replica = self._replica
        others = [
            member.id
            for member in replica.epoch.everybody
            if member.id != replica.me and replica.may_be_alive(member.id)
        ]
        if others:
            message = messages.BackupWake(tag=0, changed=changed, claim=claim)
            await Poll(self._env, replica.send, message, others, WAKE_TIMEOUT_S).run()

    async def check(self, name: str, everything: bool) -> int:
        """Store a request to verify the backup. Return the request's time, which its report will have as `asked_us`."""
        backup = await self.table.find(name)
        now_us = max(self._env.wall_us(), backup.created_us)

        def add_request(old: Progress) -> Progress:
            is_pending = old.asked_us > (old.checked or {}).get("asked_us", 0)
            return old._replace(
                asked_us=max(now_us, old.asked_us + 1), asked_all=everything or (is_pending and old.asked_all)
            )

        progress = await self.table.change_progress(name, add_request)
        await self.wake()
        return progress.asked_us

    # --- reports

    def reports(self) -> list[BackupReport]:
        """Report on each backup from memory. Only the leader's report is complete."""
        return [self._report(backup, self._local[name]) for name, backup in self.known.items()]

    def is_loading(self) -> bool:
        """Whether `reports` may lack backups, because their rows have not been read since the start."""
        return not self._has_refreshed and self._started_with_rows

    @cached_property
    def _started_with_rows(self) -> bool:
        with suppress(AtollError):
            return bool(self._rows.scan("rows", self.table.prefix, prefix_end(self.table.prefix), 1))
        return False

    def covers(self, bucket: Bucket, but_not: Bucket | None = None) -> bool:
        """Whether there is a backup that copies `bucket` and does not copy `but_not`."""
        return any(
            copies_bucket(backup, bucket) and not (but_not and copies_bucket(backup, but_not))
            for backup in self.known.values()
        )

    async def omission(self, backups: Sequence[Backup]) -> Omission | None:
        """Return the buckets that none of these backups copies; None if there are no such buckets, or no backups."""
        # A backup copies everything if it has no list of buckets, and is encrypted. A plain one omits encrypted buckets.
        if not backups or any(backup.recipient and not backup.buckets for backup in backups):
            return None
        rows = rows_in(self._replica, bucket_names(self._replica.epoch.partition_power))
        return omission_of(backups, [Bucket.decode(payload) async for _, payload in rows])

    def _report(self, backup: Backup, local: _LocalState) -> BackupReport:
        leader = local.leader
        progress = leader.register.progress if leader else local.progress
        if not progress.is_same_backup(local.scope):
            progress = Progress(asked_us=progress.asked_us, asked_all=progress.asked_all)
        failure = _current_failure(local, progress) or _NO_FAILURE
        # A backup is held, waiting for an operator, after a forced recovery or if the target is newer than the cluster.
        was_recovered = self._replica.epoch.generation != backup.generation
        is_held = was_recovered or failure.cause == "newer"
        withdrawn_claim_us = progress.was_complete_us if progress.scope == local.scope else 0
        settings = SettingsReport(
            folder=backup.address if backup.machine else "",
            buckets=list(backup.buckets),
            recipient=backup.recipient,
            keep_s=backup.keep_s,
        )
        report = BackupReport(
            name=backup.name,
            created_us=backup.created_us,
            machine=backup.machine,
            settings=settings,
            leads=leader is not None or local.lead_failure is not None,
            complete_us=local.complete_us,
            was_complete_us=withdrawn_claim_us,
            claimed_us=0,  # the last claim that is also stored at the target, which only the leader knows
            unseen=not (leader.monitor.has_seen_target if leader else local.was_polled),
            repairing=leader.claims.is_repairing if leader else progress.is_repairing,
            unverified_us=span_of_exchanges(progress, self._env.wall_us() - backup.keep_s * SECOND_US),
            left_out=list(progress.left_out),
            problem=failure.message,
            cause=failure.cause,
            failing_since_us=failure.since_us,
            held=is_held,
            waiting=0,
            oldest="",
            sent_bytes=local.instance.sent_bytes if local.instance else 0,
            comparing=None,
            compared_us=progress.compared_us,
            pruning_refused="",
            asked_us=progress.asked_us,
            asked_all=progress.asked_all,
            checking=None,
            checked=cast(CheckReport | None, progress.checked),
            same_disk=local.same_disk,
            used_part=local.used_part,
            expires_s=0,
        )
        if leader:
            self._add_leader_fields(report, leader, local.instance)
        return report

    def _add_leader_fields(
        self, report: BackupReport, leader: Leader, instance: BackupInstance | None
    ) -> None:
        report["complete_us"] = leader.claims.complete_us
        report["was_complete_us"] = leader.claims.was_complete_us
        report["claimed_us"] = leader.claims.at_target_us(self._env.wall_us())
        report["left_out"] = leader.changes.left_out
        report["waiting"] = len(leader.backlog)
        report["pruning_refused"] = leader.pruning_refused
        if instance:
            if oldest := leader.backlog.oldest_order():
                report["oldest"] = display_name(oldest, instance.copier.names)
            report["expires_s"] = certificate_expiry_s(instance.store)
        # Of several comparisons, prefer one that fills a gap in the journals, because the claim waits for it.
        comparisons = sorted(leader.comparisons, key=lambda comparison: not comparison.plan.fills_gap)
        if comparisons:
            report["comparing"] = comparisons[0].report.copy()
        for comparison in comparisons:
            if comparison.plan.why == "check" or comparison.check["found"]:
                report["checking"] = comparison.check.copy()
                break

    def _comparisons(self) -> list[ComparisonReport]:
        leaders = (local.leader for local in self._local.values() if local.leader is not None)
        return [comparison.report for leader in leaders for comparison in leader.comparisons]

    def _backlog_size(self) -> int:
        return sum(len(local.leader.backlog) for local in self._local.values() if local.leader is not None)

    # --- handlers for committed rows and for messages

    def _on_row(self, row: bytes, ballot: bytes) -> None:
        table = row[0]
        if table == SYSTEM and is_backup_row(row):
            self._refresh_needed.set()
        elif table == SYSTEM and is_heartbeat_row(row):
            self.restores.on_heartbeat()
        elif self.journal.id and (table in (OBJECT, HISTORY) or catalog.key_of_row(row) is not None):
            self.journal.note(row, ballot)

    def _on_pull(self, message: messages.BackupPull, reply: Reply[BackupPullOk]) -> None:
        """Answer a leader's poll of the journal. The poll also carries the leader's claim."""
        if not self.known:
            self._refresh_needed.set()
        for local in self._local.values():
            if local.scope == message.scope:
                local.complete_us, local.was_polled = message.complete_us, True
        entries, cursor, end = self.journal.pull(Cursor(message.journal, message.number))
        reply(BackupPullOk(entries, *cursor, end))

    def _on_sync(self, message: messages.BackupSync, reply: Reply[Items[Array]]) -> None:
        """Pass a leader's orders to the worker, if both peers have the same settings of the backup."""
        backup = self.known.get(message.name)
        if backup is None or settings_digest_of(backup) != message.setting or not self._has_begun:
            self._refresh_needed.set()
            raise Unavailable("this peer has other settings of the backup")
        self.worker.on_sync(self._instance_of(backup), message, reply)

    def _on_wake(self, message: messages.BackupWake, reply: Reply[Ack]) -> None:
        async def refresh(reply: Reply[Ack]) -> None:
            await self._refresh()
            reply(ACK)

        async def look(reply: Reply[Ack]) -> None:
            await asyncio.gather(
                *(local.leader.look_at_target() for local in self._local.values() if local.leader)
            )
            reply(ACK)

        if message.look:
            return answer_later(self._env, look, reply, "backups")
        if message.claim:
            self._request_local_claims()
        if self._has_begun and (message.changed or not self.known):
            return answer_later(self._env, refresh, reply, "backups")
        return reply(ACK)

    # --- following the stored settings

    async def _run(self) -> None:
        if self._started_with_rows or self.journal.id:  # a resumed journal stops if no backup is left
            self._refresh_needed.set()
        next_refresh_s = 0.0
        while True:
            if not self.known:
                await self._refresh_needed.wait()
            if self._refresh_needed.is_set() or self._env.now() >= next_refresh_s:
                self._refresh_needed.clear()
                try:
                    await self._refresh()
                    next_refresh_s = self._env.now() + self._options.refresh_s
                except AtollError as error:
                    self._refresh_needed.set()
                    log.debug("the backups cannot be read: %s", error)
                for local in self._local.values():
                    local.notified_leader = ""  # notify it again, in case it has restarted
            self._elect_leaders()
            await self._env.sleep(self._env.until_tick_s(self._options.round_s / 2))

    async def _refresh(self) -> None:
        try:
            async with self._refresh_lock:
                # A leader that starts during the read must not get its result: it would take an old row for a rival's.
                leaders = {name: local.leader for name, local in self._local.items() if local.leader}
                backups = {backup.name: backup for backup in await self.table.all()}
                progress = {name: await self.table.progress(name) for name in backups}
                self._apply_rows(backups, progress)
                for name, leader in leaders.items():
                    leader.register.observe(progress.get(name, Progress()))
                for name, backup in backups.items():
                    await self._check_same_disk(backup, self._local[name])
                    await self._measure_disk_usage(backup, self._local[name])
        except AtollError:
            self._refresh_needed.set()
            raise

    async def _check_same_disk(self, backup: Backup, local: _LocalState) -> None:
        """Check whether a folder is on one of this peer's data disks.

        This is repeated only after a comparison of the cluster with the target, when the disk is spun up anyway."""
        me = self._replica.epoch.member(self._replica.me)
        is_on_this_machine = backup.machine != "" and me is not None and me.zone == backup.machine
        if is_on_this_machine and local.disk_checked_us != local.progress.compared_us:
            local.is_folder_local = True
            local.disk_checked_us = local.progress.compared_us
            with suppress(AtollError, TimeoutError):
                async with asyncio.timeout(DISK_TIMEOUT_S):
                    local.same_disk = await FolderStore(backup.address).examine(self._on_data_disk)

    async def _measure_disk_usage(self, backup: Backup, local: _LocalState) -> None:
        """Measure how full a folder's disk is, if it was just used or is nearly full.

        After a failure the last figure stays, or else an alert about it would end. The next attempt waits for the disk's
        next use, because each attempt on a hung disk leaks a thread.
        """
        activity = local.progress.compared_us, local.instance.sent_bytes if local.instance else 0
        is_separate_local_disk = local.is_folder_local and not local.same_disk
        if not is_separate_local_disk or activity == local.measured_at:
            return
        local.measured_at = activity
        with suppress(AtollError, TimeoutError):
            async with asyncio.timeout(DISK_TIMEOUT_S):
                local.used_part = await FolderStore(backup.address).examine(_used_fraction)
            if local.used_part >= NEARLY_FULL:
                local.measured_at = None

    def _apply_rows(self, backups: dict[str, Backup], progress: dict[str, Progress]) -> None:
        for name, old in self.known.items():
            if name not in backups or settings_digest_of(backups[name]) != settings_digest_of(old):
                self._stop_backup(self._local.pop(name))
        if backups and not self.known:
            self._refresh_needed.set()  # `_run` waits for this while there is no backup
        self.known, self._has_refreshed = backups, True
        for name, backup in backups.items():
            local = self._local.setdefault(
                name, _LocalState(progress[name], scope_of(backup), self._env.wall_us())
            )
            stored_us = progress[name].complete_us if progress[name].scope == local.scope else 0
            if stored_us:
                local.complete_us = max(stored_us, local.complete_us)
            else:  # there is no claim, or it was withdrawn
                local.complete_us = 0
            local.progress = progress[name]
            if local.instance is not None:
                local.instance.backup = backup
        if not backups:
            self.journal.stop()

    def _stop_backup(self, local: _LocalState) -> None:
        self._resign(local)
        if local.instance is not None:
            self.worker.drop(local.instance)
            self._env.spawn(self._close_later(local.instance.store), "backup store")

    async def _close_later(self, store: Store) -> None:
        """Cancelled uploads still need the store to clean up."""
        try:
            await self._env.sleep(self._options.max_retry_s)
        finally:
            await store.close()

    def _instance_of(self, backup: Backup) -> BackupInstance:
        local = self._local[backup.name]
        if local.instance is None:
            credentials = unseal(self._sealer, backup).credentials
            address = Address.parse(backup.address)
            store = self._open_store(address, credentials, backup.local)
            local.instance = BackupInstance(
                self._replica,
                self._objects,
                self._sealer,
                self._options,
                backup,
                store,
                identity_reader(address, store, self._identify_file),
                is_paused=self._is_paused,
                on_transferred=lambda size: self.worker.did(items=0, size=size),
                since_us=local.since_us,
                spool=self._spool,
            )
        return local.instance

    def _is_paused(self) -> bool:
        return self.worker.paused

    # --- leading

    def _leader_of(self, backup: Backup) -> str | None:
        """Return the first live member that can lead, preferring those that store the backups' rows.

        A backup to a folder can be led only from the folder's machine."""
        replica = self._replica
        owners = replica.owners_of_row(self.table.prefix).everyone
        eligible = replica.members_on(backup.machine)
        ranked = (*(member for member in owners if member in eligible), *eligible)
        live = (member for member in ranked if replica.may_be_alive(member))
        return next((member for member in live if not self._is_stuck(member)), None)

    def _elect_leaders(self) -> None:
        """Each peer decides by its own view. If two lead at once, `Progress.term` stops the earlier one."""
        for name, backup in self.known.items():
            local, leader = self._local[name], self._leader_of(backup)
            if leader != self._replica.me:
                self._resign(local)
                if leader is not None and leader != local.notified_leader:
                    self._notify(leader)  # it may not know of the backup yet
            elif local.lead_task is None:
                local.lead_task = self._env.spawn(self._lead(name, local), "backup leader")
            local.notified_leader = leader or ""

    def _notify(self, member: str) -> None:
        message = messages.BackupWake(tag=0, changed=False, claim=False)
        call(self._replica.send, member, message, WAKE_TIMEOUT_S, lambda _: None)

    def _resign(self, local: _LocalState) -> None:
        if local.lead_task is not None:
            local.lead_task.cancel()
        if local.leader is not None:
            local.progress = local.leader.register.progress
        local.lead_task = local.leader = local.lead_failure = None

    async def _lead(self, name: str, local: _LocalState) -> None:
        change_progress = partial(self.table.change_progress, name)
        host = LeaderHost(
            self._replica,
            self._options,
            change_progress,
            self._is_paused,
        )
        while True:
            try:
                local.leader = await Leader.take_lead(
                    host, self._instance_of(self.known[name]), local.complete_us
                )
                local.lead_failure = None
                self._refresh_needed.set()  # a check may have been requested in the meantime
                await local.leader.run()
                local.progress = await self.table.progress(name)
            except Exception as error:  # noqa: BLE001 - any failure is reported in the status, and then retried
                local.lead_failure = failure_from_error(self._env, "leader", error, local.lead_failure)
            local.leader = None
            await self._env.sleep(self._options.round_s * (1 + self._env.rng.random()))
