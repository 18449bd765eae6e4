"""Corrects the ring's zones after a disk has moved to another machine, so that copies are on separate machines.

A member whose zone is not the machine on which it runs is a *stray* (ZONE-1). A stray proposes the ring change
itself. Where it cannot, status shows the operator what to do. If there are strays, a snapshot's epoch is a
`RealZonesEpoch`.

ZONE-3  Zones are corrected only while every member accepts writes, and only if the data fits. A member's zone
    changes at most once for each start of its peer, so `atoll node set` and `atoll ring abort` are not undone.
"""

from __future__ import annotations

from contextlib import suppress
from shlex import quote
from typing import Protocol

from peer.base.machine import Board
from peer.errors import AtollError
from peer.replication.replica import Replica
from peer.reports.advice import Step, step
from peer.status.capacity import forecast
from peer.status.members import Snapshot
from peer.status.tolerance.zones import RealZonesEpoch
from ring.members import Member
from ring.room import FULLEST

POLL_INTERVAL_S = 3.0
MAX_POLL_INTERVAL_S = 60.0


class View(Protocol):
    """The part of `ClusterView` that this module needs."""

    def is_living(self, member: str) -> bool: ...

    async def poll_snapshot(self) -> Snapshot: ...


async def watch(replica: Replica, view: View, board: Board, zone: str) -> None:
    """Try to `rezone` while zones and machines differ, until this member has left its initial `zone` (ZONE-3).

    `board` is shared by the peers of this machine. A difference may be permanent, so a peer that is not a stray
    itself polls the cluster less and less often.
    """
    last_seen: object = None
    due_s = pause_s = 0.0
    while (zones := {member.id: member.zone for member in replica.epoch.everybody}).get(replica.me) == zone:
        in_zone = {member for member in zones if zones[member] == zone and view.is_living(member)}
        elsewhere = in_zone - set(board.members())  # in this zone, but on another machine
        is_stray = replica.me in replica.strays or board.notice().machine[0] != zone
        if is_stray or (zones, elsewhere) != last_seen:
            last_seen, due_s, pause_s = (zones, elsewhere), replica.env.now(), POLL_INTERVAL_S
        if (is_stray or elsewhere or replica.strays) and replica.env.now() >= due_s:
            due_s, pause_s = replica.env.now() + pause_s, min(2 * pause_s, MAX_POLL_INTERVAL_S)
            with suppress(AtollError):
                await rezone(replica, await view.poll_snapshot())
        await replica.env.sleep(replica.env.until_tick_s(POLL_INTERVAL_S))


async def rezone(replica: Replica, snapshot: Snapshot) -> None:
    """Propose the real zones for all strays, if this peer is one of them and ZONE-3 allows it."""
    epoch = snapshot.epoch
    if not isinstance(epoch, RealZonesEpoch) or replica.me not in epoch.strays:
        return
    if _is_unsafe_to_change(snapshot):
        return
    strays = (member for member in epoch.ring.members if member.id in epoch.strays)
    unchanged_since_start = all(
        member.zone == snapshot.info(member.id)["machine"]["zone"] for member in strays
    )
    if unchanged_since_start and not _overfull_member(snapshot, epoch):
        await replica.change_ring(lambda base: epoch.rezoned if base == epoch.ring else base)


def steps_to_correct_zones(snapshot: Snapshot) -> list[Step]:
    """What the operator must do, or wait for, until the zones are the real machines; empty if they are."""
    epoch = snapshot.epoch
    previous_zones = {member.id: member.zone for member in epoch.previous_members}
    if any(previous_zones.get(member.id, member.zone) != member.zone for member in epoch.members):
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
    return bool(faulty or snapshot.reach.cuts) or snapshot.epoch.kind == "joint" or snapshot.epoch.unsettled


def _overfull_member(snapshot: Snapshot, epoch: RealZonesEpoch) -> Member | None:
    """A member that the corrected zones would fill beyond FULLEST, and further than now; None if there is none."""
    data = forecast.stored(epoch, {member.id: snapshot.info(member.id) for member in snapshot.answering})
    before, after = forecast.fills(epoch, data), forecast.fills(epoch.rezoned, data)
    overfull = [member_id for member_id, fill in after.items() if fill > FULLEST and fill > before[member_id]]
    return epoch.member(overfull[0]) if overfull else None
