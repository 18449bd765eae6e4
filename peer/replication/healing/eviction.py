"""Removes members from the ring that have been dead for too long. `ring.eviction` decides which ones, and gives the
reason if a dead member stays.

REMOVE-1  Before a member is removed, this peer calls it once more. If it answers, it stays, whatever gossip says and
    whatever its version is. It also stays while another member of its zone is silent but not yet declared dead, because
    the whole machine may be dead.
REMOVE-2  A removal is decided for one epoch, and changes only that epoch. So of two removals proposed at once, one
    takes effect.
REMOVE-3  A member's report of missing chunks (EVICT-8) counts for as long as the wait before a removal, because the member
    reports none while it retries, restarts or is slow to answer.
REMOVE-4  A change of the ring waits only STALLED_S for a single dead member whose machine says that its disk has failed
    or is gone. The long wait is meant for machines that restart.
"""

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import Any

from atoll.errors import AtollError
from peer.base.jobs.workers import Worker
from peer.base.roundtrips import FAR_S
from peer.replication import messages
from peer.replication.agreement.removal import remove_dead
from peer.replication.agreement.sizes import Sizes, reports_of, sizes
from peer.replication.healing.former import change_and_record
from peer.replication.quorum import Poll
from peer.replication.replica import Replica
from ring.epoch import Epoch
from ring.eviction import (
    EVICT_AFTER_S,
    FAR_AFTER_S,
    PAUSE_S,
    STALLED_S,
    PendingRemoval,
    Sightings,
    due_removals,
    duration_text,
    is_changing,
    obstacles,
    of_dead_machines,
    pending_removals,
    turn_s,
)

log = logging.getLogger(__name__)

LOOK_S = 2.0
CALL_S = 2.0  # how long a member has to answer before its removal (REMOVE-1)
AGAIN_S = 10.0  # after a removal that failed
MEASURE_S = 60.0  # how often the size of the data is asked for while a member is dead


class Eviction(Worker):
    """One peer's part in automatic removal. `seen(member)` says whether gossip has heard of the member and believes it
    alive or suspect. `after_s` is how long a member must have been dead; with 0 none is removed. With None, a
    far machine gets longer (EVICT-9)."""

    name = "eviction"
    every_s = LOOK_S

    def __init__(
        self,
        replica: Replica,
        seen: Callable[[str], bool],
        after_s: float | None = None,
        *,
        host_of: Callable[[str], str],
    ) -> None:
        super().__init__(replica.env)
        self._replica = replica
        self._seen = seen
        self._send = replica.preference.patient(replica.send)
        self._after_s = EVICT_AFTER_S if after_s is None else after_s
        self._waits_longer_if_far = after_s is None
        self.host_of = host_of
        """The host at which a member is reached now; "" if that is not known."""
        self._far: set[str] = set()  # dead members that are far away, and so get a day
        self._others_see_far = False
        self._sightings = Sightings(replica.me)
        self._pending: list[PendingRemoval] = []
        self._sizes = Sizes()
        self._lacked_s: dict[str, float] = {}  # member -> when it last reported missing chunks
        self._failed: set[str] = set()  # members whose disk is known to have failed (REMOVE-4)
        self._measure_s = 0.0  # when to ask for `_sizes` next
        self._obstacles_for: tuple[int, frozenset[str], Sizes] = (-1, frozenset(), Sizes())
        """The epoch's tag, the dead members and the size of the data for which `_obstacles` was computed."""
        self._obstacles: dict[str, str] = {}
        """Dead member -> why it cannot be removed."""
        self._removing: asyncio.Task[Any] | None = None
        self._last_step_s: float | None = None
        self._not_before_s = 0.0
        self.detail = {"dead": 0, "held_back": 0, "removed": 0, "answered": 0, "restarts": 0}

    def outlook(self) -> dict[str, str]:
        """Say for each dead member whether and when it will be removed, as text that follows "NAME is dead". A worker that
        has not run for PAUSE_S counts as paused. Empty without a majority, because no time is counted then (EVICT-1)."""
        if self._last_step_s is None or self.env.now() - self._last_step_s <= PAUSE_S:
            return {} if self._sightings.cut_off else {p.member: self._describe(p) for p in self._pending}
        epoch = self._replica.epochs.current
        others = [member.id for member in epoch.everybody] if epoch is not None else []
        dead = [member for member in others if member != self._replica.me and not self._seen(member)]
        return dict.fromkeys(
            dead, "and not removed automatically: `atoll repair resume eviction` allows it again"
        )

    def _describe(self, removal: PendingRemoval) -> str:
        for_s = duration_text(removal.dead_s)
        if removal.left_s is None:
            return f"({for_s}), and not removed automatically: {removal.why_not}"
        if removal.due:
            return f"({for_s}), and about to be removed"
        after_s = removal.dead_s + removal.left_s
        why = (
            ", since machines are far apart"
            if removal.member in self._far and after_s > FAR_AFTER_S / 2
            else ""
        )
        fate = "its joining is given up" if removal.member in self._replica.epoch.joining else "it is removed"
        return f"({for_s}); {fate} after {duration_text(after_s)}{why}"

    # --- Worker

    def queue(self) -> int:
        """How many members were dead at the last step."""
        return len(self._pending)

    def oldest_s(self) -> float | None:
        """The longest time for which this peer has continuously seen a member dead."""
        return max((removal.dead_s for removal in self._pending), default=None)

    async def step(self) -> bool:
        """Update which members are dead, and start a removal that is due. It runs in a task of its own, because time
        counts only while this step is repeated regularly (EVICT-1)."""
        epoch = self._replica.epochs.current
        if epoch is None or not self._replica.is_member:
            return False
        now = self.env.now()
        self._last_step_s = now
        self._sightings.update(epoch, self._seen, now)
        self._note_far(epoch)
        dead_s = self._sightings.dead_s()
        if dead_s and self._after_s and now >= self._measure_s:
            self._measure_s = now + MEASURE_S
            self.env.spawn(self._measure(), "eviction")
        if (judged := (self._replica.tag, frozenset(dead_s), self._sizes)) != self._obstacles_for:
            self._obstacles_for, self._obstacles = judged, obstacles(epoch, dead_s.keys(), *self._sizes)
        stalls = len(dead_s) == 1 and self._failed.issuperset(dead_s) and is_changing(epoch)
        after_s = min(self._after_s, STALLED_S) if stalls else self._after_s
        self._pending = pending_removals(epoch, dead_s, after_s, self._obstacles, self._far)
        held_back = [removal for removal in self._pending if removal.why_not]
        self.detail |= {
            "dead": len(dead_s),
            "held_back": len(held_back),
            "restarts": self._sightings.restarts,
        }
        if not self._busy and now >= self._not_before_s:
            self.last_error = self._blocker_text(epoch, held_back)
            if due := self._due_here(epoch):
                self._removing = self.env.spawn(self._remove(epoch, due, set(dead_s)), "eviction")
        return False

    def _note_far(self, epoch: Epoch) -> None:
        """Determine the dead members on far machines, which get a day to return (EVICT-9)."""
        dead, before = self._sightings.dead_s(), self._far
        self._far = set()
        if not dead:
            self._others_see_far = False
        elif self._waits_longer_if_far and (self._others_see_far or self._sees_far(epoch)):
            self._far = of_dead_machines(epoch, dead, self.host_of)
        for member in before - self._far:  # the peers of a machine return one after another
            self._sightings.answered(member)

    def _sees_far(self, epoch: Epoch) -> bool:
        return any(self._replica.preference.is_far(member.id) for member in epoch.everybody)

    async def _ask_distances(self, epoch: Epoch) -> None:
        """A peer that has never reached a dead member learns from the others whether it was far."""
        dead = self._sightings.dead_s()
        if not self._waits_longer_if_far or all(map(self._replica.preference.round_trip_s, dead)):
            return
        living = [member.id for member in epoch.members if member.id not in dead]
        for report in (await reports_of(self.env, self._send, living)).values():
            self._others_see_far |= max(report.get("round_trips_s", {}).values(), default=0.0) > FAR_S

    async def _measure(self) -> None:
        replica = self._replica
        await self._ask_distances(replica.epoch)
        measured = await sizes(self.env, self._send, replica.epoch, replica.may_be_alive)
        now = self.env.now()
        recent = {member: at_s for member, at_s in self._lacked_s.items() if now - at_s < self._after_s}
        self._lacked_s = recent | dict.fromkeys(measured.lacking, now)
        self._sizes = measured._replace(lacking=frozenset(self._lacked_s))  # older reports count (REMOVE-3)
        self._failed = await self._failed_disks(replica.epoch) if is_changing(replica.epoch) else set()

    async def _failed_disks(self, epoch: Epoch) -> set[str]:
        dead = self._sightings.dead_s()
        zones = {m.zone for m in epoch.members if m.id in dead}
        siblings = {m.zone: m.id for m in epoch.members if m.zone in zones and m.id not in dead}
        reports = await reports_of(self.env, self._send, list(siblings.values()))
        disks = (disk for report in reports.values() for disk in report.get("disks", ()))
        return {disk["member"] for disk in disks if disk["state"] in ("failed", "not_mounted")}

    @property
    def _busy(self) -> bool:
        return self._removing is not None and not self._removing.done()

    def _blocker_text(self, epoch: Epoch, held_back: list[PendingRemoval]) -> str:
        """What prevents a removal, for `atoll repair status`; "" if nothing does."""
        if self._sightings.cut_off:
            return "this peer does not see a majority of the members alive"
        if not held_back:
            return ""
        return f"{_name(epoch, held_back[0].member)} is dead {self._describe(held_back[0])}"

    def _due_here(self, epoch: Epoch) -> list[PendingRemoval]:
        """The members that are due for removal (EVICT-5), if it is this peer's turn to propose that (EVICT-6)."""
        due = due_removals(epoch, self._pending)
        if not due:
            return []
        wait_s = turn_s(epoch, self._replica.me, [removal.member for removal in self._pending])
        return due if wait_s is not None and due[0].overdue_s >= wait_s else []

    async def _remove(self, epoch: Epoch, due: list[PendingRemoval], dead: set[str]) -> None:
        """Remove members after a last check, but only from `epoch` (REMOVE-2). A change of the ring that waits for them
        is aborted first (EVICT-4)."""
        members = [removal.member for removal in due]
        names = ", ".join(_name(epoch, member) for member in members)
        if objection := await self._last_check(epoch, members, dead):
            self._postpone(objection)
            return
        await self._measure()
        if why_not := obstacles(epoch, dead, *self._sizes)[members[0]]:
            self._postpone(f"{names} could not be removed: {why_not}")
            return
        for removal in due:
            log.info(
                "removing %s (id %s) from the ring: it has been dead for %s",
                _name(epoch, removal.member), removal.member, duration_text(removal.dead_s),
            )  # fmt: skip
        replica = self._replica
        remove = partial(remove_dead, replica.change_ring, epoch, *members, copy_bytes=self._sizes.copy_bytes)
        try:
            decided = await change_and_record(replica, epoch, members, remove, on_request=False)
        except AtollError as error:
            self._postpone(f"{names} could not be removed: {error}")
            return
        if gone := sum(decided.member(member) is None for member in members):
            self.detail["removed"] += gone
            self.did(gone)

    async def _last_check(self, epoch: Epoch, due: list[str], dead: set[str]) -> str:
        """Ping these members and the living ones of their zone (REMOVE-1). Return why none may be removed now, or ""."""
        zones = {m.zone for m in epoch.members if m.id in due}
        neighbors = [m.id for m in epoch.members if m.zone in zones and m.id not in dead]
        poll = Poll(self.env, self._send, messages.EpochGet(0), [*due, *neighbors], CALL_S)
        await poll.run()
        too_old = (member for member, error in poll.silent if error.code == "OldVersion")
        answered = {*too_old, *(member for member, _ in poll.oks)}
        if alive := [member for member in due if member in answered]:
            for member in alive:
                self._sightings.answered(member)
            self.detail["answered"] += len(alive)
            return f"{_name(epoch, alive[0])} seemed dead, but answers calls; it stays in the ring"
        if silent := [member for member in neighbors if member not in answered]:
            return f"{_name(epoch, due[0])} stays until it is known whether {_name(epoch, silent[0])} is dead, too"
        return ""

    def _postpone(self, why: str) -> None:
        log.info("%s", why)
        self.last_error = why
        self._not_before_s = self.env.now() + AGAIN_S


def _name(epoch: Epoch, member_id: str) -> str:
    return next((member.name for member in epoch.everybody if member.id == member_id), member_id[:8])
