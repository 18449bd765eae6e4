"""The round trips between machines, from what the members report. Pure."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from typing import TYPE_CHECKING, Final

from peer.base.roundtrips import FAR_S
from peer.base.words import round_trip_text

if TYPE_CHECKING:
    from peer.reports.records import RoundTrip, RoundTrips
    from peer.status.members import Snapshot
    from ring.members import Member

MAX_REPORTED: Final = 16
"""Zones in one member's report."""
MAX_LISTED: Final = 45
"""Pairs in the status document: all those of ten machines."""
MAX_NAMED: Final = 6
"""Pairs in its sentence: all those of four machines. With more, it names only the farthest."""


def to_report(
    members: Iterable[Member], round_trip_s: Callable[[str], float], dead: Collection[str]
) -> dict[str, float]:
    """The time to one member of each zone, the farthest first. A dead member may not have moved with its machine, so
    living ones are preferred."""
    known = [one for one in members if round_trip_s(one.id)]
    known.sort(key=lambda one: (one.id in dead, round_trip_s(one.id)), reverse=True)
    chosen = sorted({one.zone: one.id for one in known}.values(), key=round_trip_s, reverse=True)
    return {member: round_trip_s(member) for member in chosen[:MAX_REPORTED]}


def between_machines(snapshot: Snapshot) -> RoundTrips | None:
    """None if no time is known. Of several times for a pair, the least has the least queueing in it."""
    zone_of = {one.id: one.zone for one in snapshot.epoch.members}
    least_s: dict[tuple[str, ...], float] = {}
    for source in snapshot.answering:
        for target, time_s in snapshot.info(source.id).get("round_trips_s", {}).items():
            if zone_of.get(target, source.zone) != source.zone:
                pair = tuple(sorted((source.zone, zone_of[target])))
                least_s[pair] = min(time_s, least_s.get(pair, time_s))
    if not least_s:
        return None
    longest = sorted(least_s, key=least_s.__getitem__, reverse=True)[:MAX_LISTED]
    each: list[RoundTrip] = [
        {"machines": list(pair), "round_trip_s": round(least_s[pair], 4)} for pair in sorted(longest)
    ]
    far = max(least_s.values()) > FAR_S
    return {"each": each, "far": far, "message": f"Round trips between machines: {_times(each, far)}."}


def are_far(snapshot: Snapshot) -> bool:
    """Whether some machines are connected by internet lines."""
    round_trips = between_machines(snapshot)
    return round_trips is not None and round_trips["far"]


def _times(each: list[RoundTrip], far: bool) -> str:
    longest = max(each, key=lambda one: one["round_trip_s"])
    if not far:
        return f"{round_trip_text(longest['round_trip_s'])} at most"
    return "; ".join(map(_named, each)) if len(each) <= MAX_NAMED else f"at most {_named(longest)}"


def _named(one: RoundTrip) -> str:
    return f"{round_trip_text(one['round_trip_s'])} from {' to '.join(one['machines'])}"
