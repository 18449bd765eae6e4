"""Gives strays (ZONE-1) the zone of their machine, so that the ring spreads copies over real machines again.

ZONE-3  That happens only while every member takes writes, and if the data fits. A member's zone changes at most once for
    each start of its peer, so `atoll node set` and `atoll ring abort` are not undone.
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

EVERY_S = 3.0
MAX_PAUSE_S = 60.0


class View(Protocol):
    def is_living(self, member: str) -> bool: ...

    async def poll_snapshot(self) -> Snapshot: ...


async def watch(replica: Replica, view: View, board: Board, zone: str) -> None:
    """Ends when this member has left `zone` (ZONE-3). Polls only while zones and machines differ. That may last for good,
    so a peer that is no stray polls less and less often."""
    before: object = None
    due_s = pause_s = 0.0
    while (zones := {one.id: one.zone for one in replica.epoch.everybody}).get(replica.me) == zone:
        elsewhere = {one for one in zones if zones[one] == zone and view.is_living(one)} - set(
            board.members()
        )
        is_stray = replica.me in replica.strays or board.notice().machine[0] != zone
        if is_stray or (zones, elsewhere) != before:
            before, due_s, pause_s = (zones, elsewhere), replica.env.now(), EVERY_S
        if (is_stray or elsewhere or replica.strays) and replica.env.now() >= due_s:
            due_s, pause_s = replica.env.now() + pause_s, min(2 * pause_s, MAX_PAUSE_S)
            with suppress(AtollError):
                await rezone(replica, await view.poll_snapshot())
        await replica.env.sleep(replica.env.until_tick_s(EVERY_S))


async def rezone(replica: Replica, snapshot: Snapshot) -> None:
    """Propose the change, if this peer is a stray and ZONE-3 allows it."""
    epoch = snapshot.epoch
    if not isinstance(epoch, RealZonesEpoch) or replica.me not in epoch.strays or _is_busy(snapshot):
        return
    strays = (one for one in epoch.ring.members if one.id in epoch.strays)
    untouched = all(one.zone == snapshot.info(one.id)["machine"]["zone"] for one in strays)
    if untouched and not _overfull(snapshot, epoch):
        await replica.change_ring(lambda base: epoch.rezoned if base == epoch.ring else base)


def steps_to_correct_zones(snapshot: Snapshot) -> list[Step]:
    """What leads to a ring whose zones are the real machines; nothing if they are."""
    epoch = snapshot.epoch
    before = {one.id: one.zone for one in epoch.previous_members}
    if any(before.get(one.id, one.zone) != one.zone for one in epoch.members):
        return [step("wait", purpose="the data is spread over the machines again")]
    if not isinstance(epoch, RealZonesEpoch):
        return []
    strays = [one for one in epoch.members if one.id in epoch.strays]
    if full := _overfull(snapshot, epoch):
        return [step("add_disks", machine=full.zone, count=1, bytes=sum(one.weight for one in strays))]
    if _is_busy(snapshot):
        return [step("wait", purpose="all disks work; Atoll then spreads the data over the machines again")]
    command = f"atoll node set {quote(strays[0].name)} --zone {quote(strays[0].zone)}"
    return [step("run", purpose=f"tell Atoll that {strays[0].name} is in {strays[0].zone}", command=command)]


def _is_busy(snapshot: Snapshot) -> bool:
    unable = snapshot.non_voting | snapshot.behind | snapshot.read_only | snapshot.full
    return bool(unable or snapshot.reach.cuts) or snapshot.epoch.kind == "joint" or snapshot.epoch.unsettled


def _overfull(snapshot: Snapshot, epoch: RealZonesEpoch) -> Member | None:
    data = forecast.stored(epoch, {one.id: snapshot.info(one.id) for one in snapshot.answering})
    before, after = forecast.fills(epoch, data), forecast.fills(epoch.rezoned, data)
    overfull = [one for one, fill in after.items() if fill > FULLEST and fill > before[one]]
    return epoch.member(overfull[0]) if overfull else None
