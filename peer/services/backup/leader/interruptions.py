"""Records in the backup the time spans during which it was interrupted or far behind.

A claim for time T promises each key as it was at T or later. If the backup was interrupted before T, it lacks the states
that keys had only during that span. So before such a claim, the leader writes a marker file for the span. A restore to a
time within it then warns that changes may be missing.
"""

from typing import Final

from peer.base.times import SECOND_US
from peer.services.backup.instance import BackupInstance
from peer.services.backup.leader.claims import ClaimTracker
from peer.services.backup.target.claims import read_claimed_us
from peer.services.backup.target.interruptions import Interruption, interruption_at

MAX_NORMAL_LAG_US: Final = 120 * SECOND_US
"""Some lag is normal, because a key that changes often has a cooldown between two copies."""


class InterruptionRecorder:
    def __init__(self, target: BackupInstance, claims: ClaimTracker, guard_s: float) -> None:
        """The marker is written only if `target` was confirmed to be ours within the last `guard_s`."""
        self.was_interrupted = False
        """The leader sets this while the backup fails, is paused, or waits for an operator's confirmation."""
        self._target = target
        self._claims = claims
        self._guard_s = guard_s
        self._recorded_until_us = 0
        """The end of the last span that this leader has dealt with."""
        self._last_claimed_round = 1

    async def record_before_claim(self, open_round: int | None) -> bool:
        """Write a marker if the time since the last claim needs one, and return whether it does.

        `open_round` is the first round with uncopied keys."""
        claims = self._claims
        finished = claims.finished_rounds(open_round)
        if not finished:  # no claim will follow
            return False
        # The span includes the unfinished rounds, because their changes are delayed by the same queue.
        start_us, end_us = self._known_start_us(), claims.unclaimed_rounds()[-1].time_us
        # A long span is harmless if no key was copied in it. The last claimed round is included, because a key may have
        # been copied after its claim and before the next round.
        has_copied = claims.schedule.copied_round >= self._last_claimed_round
        is_behind = has_copied and end_us - start_us > MAX_NORMAL_LAG_US
        # Without a valid claim, the backup is new, or its target has been absent or has lost files.
        has_valid_claim = claims.complete_us != 0
        if is_due := self.was_interrupted or is_behind or not has_valid_claim:
            await self._write_marker(start_us, end_us)
            self._recorded_until_us, self.was_interrupted = end_us, False
        self._last_claimed_round = finished[-1].number
        return is_due

    async def record_once(self, span: Interruption) -> None:
        await self._target.require_writable(self._guard_s)
        recorded = await interruption_at(self._target.store, span.after_us + 1)
        if recorded is None or recorded.before_us < span.before_us:
            await self._target.store.put(span.name, b"")

    def _known_start_us(self) -> int:
        """Return the time up to which this leader knows the backup to have a claim or a marker, or 0."""
        if self._claims.is_repairing:
            return 0  # the target has lost files, perhaps including claims and markers
        last_claim_us = self._claims.announced_us  # unlike `complete_us`, it outlasts the claim's validity
        # A span excludes both its ends, so it must begin 1 µs before the previous one ends, to leave no hole.
        return max(last_claim_us, self._recorded_until_us - 1)

    async def _write_marker(self, known_start_us: int, end_us: int) -> None:
        store = self._target.store
        await self._target.require_writable(self._guard_s)
        last_claim_at_target_us = await read_claimed_us(store, end_us)
        start_us = max(known_start_us, last_claim_at_target_us)
        is_new_backup = start_us == 0  # it has no past that could be interrupted
        is_empty_span = end_us - start_us <= 1
        if not is_new_backup and not is_empty_span:
            await store.put(Interruption(after_us=start_us, before_us=end_us).name, b"")
