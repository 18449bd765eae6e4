"""Detects that a backup's target has disappeared, was exchanged or was rolled back, and writes claims only if it has not.

A rollback would make a claim false, so the leader checks its witnesses (WITNESS-1). It also writes serials, which reveal the
reverse: a cluster that is older than its backup (LINEAGE-1).

EXCHANGE-1  A claim holds only for the target that was compared. A copy that broke off may have the marker and all witnesses,
    and lack any other file. So the target's identity is stored with the claim, and checked before each comparison and with
    the witnesses. If it differs, or the claim has none, the leader withdraws the claim and compares everything.
    Nothing shows whether a copy lacks files that came and went after its inventory, so that span is **unverified**.
    It reaches back to the first interruption whose marker the copy lacks.
"""

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Final

from atoll.errors import AtollError
from peer.base.times import SECOND_US
from peer.replication.replica import Replica
from peer.services.backup.instance import BackupInstance, cause_of
from peer.services.backup.leader import events
from peer.services.backup.leader.claim_schedule import CLAIM_INTERVAL_S
from peer.services.backup.leader.interruptions import MAX_NORMAL_LAG_US
from peer.services.backup.leader.rollback_witnesses import NEWEST_KEPT, WitnessSet, file_exists
from peer.services.backup.options import Options
from peer.services.backup.records import Progress
from peer.services.backup.target.claims import Cover, read_claimed_us, write_claim
from peer.services.backup.target.interruptions import list_interruptions

log = logging.getLogger("peer.backup.leader.watch")  # the name appears in logs, so it must not change

IDLE_POLLS_PER_WITNESS_CHECK: Final = 3
OVERDUE_CLAIM_S: Final = 1.25 * CLAIM_INTERVAL_S
CHECK_CONCURRENCY: Final = 8
MAX_FORMER_TARGETS: Final = 8
MAX_INTERRUPTIONS: Final = 32
_UNDETERMINED: Final = (0, 0)
_TARGET_GONE_CAUSES: Final = (
    "marker",  # the file that identifies the backup is missing, or is that of another backup
    "writer",  # another cluster writes the target
    "newer",  # a newer copy of this cluster has written it
    "no-bucket",  # its S3 bucket does not exist
)


def span_of_exchanges(stored: Progress, kept_since_us: int) -> list[int]:
    """Return one span around the unverified one and all interruptions in which the target was exchanged; or []."""
    exchanges_us = [left_us for _, left_us, _ in stored.former_targets]
    forgotten_until_us = exchanges_us[0] if len(exchanges_us) == MAX_FORMER_TARGETS else 0
    spans = [stored.unverified] if any(stored.unverified) else []
    for start_us, end_us in stored.interruptions:
        if start_us < forgotten_until_us or any(start_us <= time_us <= end_us for time_us in exchanges_us):
            spans.append((start_us, end_us))
    times_us = [time_us for span in spans if span[1] > kept_since_us for time_us in span]
    return [min(times_us), max(times_us)] if times_us else []


class TargetMonitor:
    def __init__(
        self,
        replica: Replica,
        options: Options,
        target: BackupInstance,
        stored: Progress,
        dispatch: Callable[[events.Event], Awaitable[None]],
    ) -> None:
        self._replica, self._env = replica, replica.env
        self._options = options
        self._target = target
        self._dispatch = dispatch
        self.witnesses = WitnessSet(stored.witnesses)
        self.identity = stored.identity
        self.unverified, self.former_targets = stored.unverified, stored.former_targets
        self.interruptions, self.has_new_interruptions = stored.interruptions, True
        self._inherits_claim = bool(stored.complete_us)
        self.has_seen_target = False
        self._identity_read_s = -math.inf
        self._last_check_s = -math.inf
        self._first_unchecked_s = math.inf
        """When the oldest unchecked witness was added; infinite if there is none."""
        self.is_serial_due = False
        """Set this to have the next `poll` write a serial."""
        self._has_written_serial = False
        self._serial_lock = asyncio.Lock()

    async def require_serial(self) -> None:
        """Write this leader's first serial, unless a claim has done so (LINEAGE-4)."""
        if not self._has_written_serial:
            await self._target.require_writable(max_age_s=self._options.guard_s)
            await self._write_serial(only_first=True)

    async def _write_serial(self, claim_us: int = 0, *, only_first: bool = False) -> None:
        async with self._serial_lock:
            if not (only_first and self._has_written_serial):
                await self._target.lineage.advance(claim_us)
                self._has_written_serial, self.is_serial_due = True, False

    def add_witnesses(self, names: Sequence[str]) -> None:
        for name in names:
            self.witnesses.add(name, self._env.now())
            self._first_unchecked_s = min(self._first_unchecked_s, self._env.now())

    async def write_claim(self, time_us: int, left_out: Sequence[str], cover: Cover | None = None) -> bool:
        """Write a claim between two checks of the witnesses. Return False if the target was exchanged or rolled back.

        `left_out` and `cover` are further contents of the claim's file, which then replaces the earlier witnesses."""
        target, identity = self._target, self.identity
        await target.require_writable(max_age_s=self._options.guard_s)
        if not await self.check_witnesses():
            return False
        earlier_witnesses = self.witnesses.names()
        spans = await self._read_interruptions() if self.has_new_interruptions else self.interruptions
        await self._write_serial(time_us)
        claim_file = await write_claim(target.store, time_us, target.backup.buckets, left_out, cover)
        if not await self.check_witnesses() or self.identity != identity:
            # The target was exchanged or rolled back just now, and may have received the claim afterwards.
            with suppress(AtollError):
                await target.store.delete(claim_file)
            return False
        self.witnesses.forget(earlier_witnesses)
        self.witnesses.add(claim_file, self._env.now())
        if older := spans[:-MAX_INTERRUPTIONS]:
            # The merged span matches no marker, so every exchange treats it as missing.
            spans = [[older[0][0], max(end for _, end in older)], *spans[-MAX_INTERRUPTIONS:]]
        self.interruptions, self.has_new_interruptions = spans, False
        return True

    async def _read_interruptions(self) -> list[list[int]]:
        return sorted([list(span) async for span in list_interruptions(self._target.store)])

    async def poll(self, failure_cause: str) -> None:
        """Check the target if that is due, even while no claims are written. `failure_cause` is "" if nothing fails."""
        options = self._options
        # A target that is gone is checked more often, so that its return is noticed soon.
        await self._check_ownership(
            options.guard_s if failure_cause in _TARGET_GONE_CAUSES else options.marker_poll_s
        )
        if not self.has_seen_target or await self._is_another_folder():
            await self.check_identity()
        # The next claim will check new witnesses anyway, so they are checked here only if it is overdue.
        due_s = min(
            self._first_unchecked_s + OVERDUE_CLAIM_S,
            self._last_check_s + IDLE_POLLS_PER_WITNESS_CHECK * options.marker_poll_s,
        )
        if self._env.now() >= due_s:
            has_copied = self._first_unchecked_s < math.inf
            await self.check_witnesses()
            if has_copied:  # the target is newer than its last numbered file shows
                await self._write_serial()
        if self.is_serial_due and self._has_written_serial:
            await self._check_ownership(options.guard_s)
            await self._write_serial()

    async def _is_another_folder(self) -> bool:
        """The kernel answers from its cache. Absence is left to `_check_ownership`, so a quick remount costs nothing."""
        is_due = self._env.now() - self._identity_read_s >= self._options.round_s / 2
        return (
            is_due
            and bool(self._target.backup.machine)
            and await self._read_identity() not in ("", self.identity)
        )

    async def _read_identity(self) -> str:
        """Return "" if it cannot be read."""
        self._identity_read_s = self._env.now()
        with suppress(AtollError):
            return await self._target.read_identity()
        return ""

    async def check_identity(self) -> bool:
        """Return whether the target is still the same. If not, report that (EXCHANGE-1)."""
        identity = await self._read_identity()
        if not identity or identity != self.identity:
            await self._check_ownership(max_age_s=0)  # the disk may be unplugged, or hold another backup
            identity = await self._target.read_identity()
        is_first = not self.identity and not self._inherits_claim  # everything is yet to be compared
        is_same = identity == self.identity or is_first
        if self.identity and not is_same:
            former = [self.identity, self._env.wall_us(), self.unverified]
            self.former_targets = [*self.former_targets, former][-MAX_FORMER_TARGETS:]
            self.unverified = _UNDETERMINED
        self.identity, self.has_seen_target = identity, True
        if not is_same:
            self.witnesses.forget(self.witnesses.names())
            log.warning(
                "backup %s: its target is not known to be the one that was compared, and may be an incomplete copy",
                self._target.backup.name,
            )
            await self._dispatch(events.TargetRolledBack())
        return is_same

    async def determine_unverified(self, inventory_us: int) -> None:
        """Set `unverified` once after an exchange, from the time of the target's inventory."""
        await self.check_identity()
        if self.unverified != _UNDETERMINED:
            return
        identity, now_us = self.identity, self._env.wall_us()
        found, recorded = await self._target.read_marks(), await self._read_interruptions()
        created_us = int(datetime.fromisoformat(found.marker.created).timestamp()) * SECOND_US
        start_us = max(created_us, inventory_us - MAX_NORMAL_LAG_US)
        for after_us, before_us in self.interruptions:
            if before_us >= found.pruned_us and [after_us, before_us] not in recorded:
                start_us = min(start_us, after_us)
        span = (start_us, now_us)
        claimed_us = await read_claimed_us(self._target.store, now_us)
        for former, left_us, former_span in self.former_targets:
            # A former target is as good as it was, unless a later claim shows that it was copied over since.
            if former == identity and claimed_us <= left_us and tuple(former_span) != _UNDETERMINED:
                span = tuple(former_span)
        if identity == self.identity:
            self.unverified = span

    async def _check_ownership(self, max_age_s: float) -> None:
        """Raise unless the target is present and ours to write. A result of up to `max_age_s` ago is reused."""
        try:
            await self._target.require_writable(max_age_s)
        except AtollError as error:
            if cause_of(error) in _TARGET_GONE_CAUSES:
                await self._dispatch(events.TargetGone())
            raise

    async def check_witnesses(self) -> bool:
        """Return whether the target is the same, and has all witnesses. If not, report that."""
        if not await self.check_identity():
            return False
        names, missing = self.witnesses.names(), list[str]()
        first_unchecked_s, self._first_unchecked_s = self._first_unchecked_s, math.inf

        async def check(name: str) -> None:
            if not await file_exists(self._target.store, name):
                missing.append(name)

        try:
            # Unlike other background work, this takes no rests while clients keep the peer busy.
            await self._replica.throttle.each(names, check, CHECK_CONCURRENCY, rests=False)
            if missing:
                await self._check_ownership(max_age_s=0)  # the disk may only be unplugged
        except AtollError:
            self._first_unchecked_s = min(self._first_unchecked_s, first_unchecked_s)
            raise
        self._last_check_s = self._env.now()
        if not missing:
            self.witnesses.forget(names[:-NEWEST_KEPT])  # from now on, the newest vouch for the older ones
            return True
        self.witnesses.forget(self.witnesses.names())  # so that this rollback is reported only once
        log.warning(
            "backup %s: its target has lost %r, and may have gone back to an earlier state",
            self._target.backup.name,
            min(missing),
        )
        await self._dispatch(events.TargetRolledBack())
        return False
