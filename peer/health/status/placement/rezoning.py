"""Corrects the ring's zones after a disk has moved to another machine, so that copies are on separate machines.

A stray (ZONE-1) under `atoll serve` proposes the ring change itself. Where it cannot, status shows the operator what to do.

If there are strays, a snapshot's `epoch` is a `RealZonesEpoch`.

ZONE-3  Zones are corrected only while every member accepts writes, and only if the data fits. A member's zone
    changes at most once for each start of its peer. So if the operator sets a zone by hand or aborts the correction,
    the peer does not try again.
"""

from contextlib import suppress
from shlex import quote
from typing import Protocol

from atoll.errors import AtollError
from peer.base.machine import Board
from peer.base.reports.steps import Step
from peer.health.status.capacity import forecast
from peer.health.status.faults.advice import step
from peer.health.status.members import Snapshot
from peer.health.status.tolerance.zones import RealZonesEpoch
from peer.replication.replica import Replica
from ring.members import Member
from ring.room import MAX_FILL

POLL_INTERVAL_S = 3.0
MAX_POLL_INTERVAL_S = 60.0


class View(Protocol):
    """The part of `ClusterView` that this module needs."""

    def is_living(self, member: str) -> bool: ...

    async def poll_snapshot(self) -> Snapshot: ...


async def watch(replica: Replica, view: View, board: Board, zone: str) -> None:
    """Try to `rezone` while zones and machines differ. Ends when the ring changes this member's `zone` (ZONE-3).

    `board` is shared by the peers of this machine. A difference may be permanent, so a peer that is not a stray
    itself polls the cluster less and less often, until something changes.
    """
    env = replica.env
    last_situation: object = None
    next_poll_s = pause_s = 0.0
    while True:
        zones = {member.id: member.zone for member in replica.epoch.everybody}
        if zones.get(replica.me) != zone:
            return
        in_my_zone = {member for member in zones if zones[member] == zone and view.is_living(member)}
        on_other_machines = in_my_zone - set(board.members())
        machine_name = board.notice().machine[0]
        is_stray = replica.me in replica.strays or machine_name != zone
        situation = zones, on_other_machines
        if is_stray or situation != last_situation:  # poll at once, and begin again with the shortest pause
            last_situation = situation
            next_poll_s = env.now()
            pause_s = POLL_INTERVAL_S
        may_have_strays = is_stray or on_other_machines or replica.strays
        if may_have_strays and env.now() >= next_poll_s:
            next_poll_s = env.now() + pause_s
            pause_s = min(2 * pause_s, MAX_POLL_INTERVAL_S)
            with suppress(AtollError):
                await rezone(replica, await view.poll_snapshot())
        await env.sleep(env.until_tick_s(POLL_INTERVAL_S))


async def rezone(replica: Replica, snapshot: Snapshot) -> None:
    """Propose the real zones for all strays, if this peer is one of them and ZONE-3 allows it."""
    epoch = snapshot.epoch
    if not isinstance(epoch, RealZonesEpoch) or replica.me not in epoch.strays:
        return
    if _is_unsafe_to_change(snapshot):
        return
    strays = (member for member in epoch.ring.members if member.id in epoch.strays)
    unchanged_since_start = all(member.zone == _zone_at_start(snapshot, member) for member in strays)
    if unchanged_since_start and not _overfull_member(snapshot, epoch):
        await replica.change_ring(lambda base: epoch.rezoned if base == epoch.ring else base)


def _zone_at_start(snapshot: Snapshot, member: Member) -> str:
    return snapshot.info(member.id)["machine"]["zone"]


def steps_to_correct_zones(snapshot: Snapshot) -> list[Step]:
    """What the operator must do, or wait for, until the zones are the real machines; empty if they are."""
    epoch = snapshot.epoch
    previous_zones = {member.id: member.zone for member in epoch.previous_members}
    is_rezoning = any(previous_zones.get(member.id, member.zone) != member.zone for member in epoch.members)
    if is_rezoning:
        return [step("wait", purpose="the data is spread over the machines again")]
    if not isinstance(epoch, RealZonesEpoch):
        return []
    strays = [member for member in epoch.members if member.id in epoch.strays]
    if full := _overfull_member(snapshot, epoch):
        return [step("add_disks", machine=full.zone, count=1, bytes=sum(member.weight for member in strays))]
    if _is_unsafe_to_change(snapshot):
        return [step("wait", purpose="all disks work; Atoll then spreads the data over the machines again")]
    command = f"atoll node set {quote(strays[0].name)} --zone {quote(strays[0].zone)}"
    return [step("run", purpose=f"tell Atoll that {strays[0].name} is in {strays[0].zone}", command=command)]


def _is_unsafe_to_change(snapshot: Snapshot) -> bool:
    """Whether a member or a link is faulty, or data is still moving, so that a ring change could stall."""
    faulty = snapshot.non_voting | snapshot.behind | snapshot.read_only | snapshot.full
    is_ring_changing, are_fragments_moving = snapshot.epoch.kind == "joint", snapshot.epoch.unsettled
    return bool(faulty or snapshot.reach.cuts) or is_ring_changing or are_fragments_moving


def _overfull_member(snapshot: Snapshot, epoch: RealZonesEpoch) -> Member | None:
    """A member that the corrected zones would fill beyond MAX_FILL, and further than now; None if there is none."""
    data = forecast.estimate_stored(
        epoch, {member.id: snapshot.info(member.id) for member in snapshot.answering}
    )
    before, after = forecast.fill_fractions(epoch, data), forecast.fill_fractions(epoch.rezoned, data)
    overfull = [
        member_id for member_id, fill in after.items() if fill > MAX_FILL and fill > before[member_id]
    ]
    return epoch.member(overfull[0]) if overfull else None
