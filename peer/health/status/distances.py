"""The network round-trip times between machines, for status. Pure.

Each peer reports the times that it has measured (`to_report`), and status merges these reports (`between_machines`).
"""

from collections.abc import Callable, Collection, Iterable
from typing import TYPE_CHECKING, Final

from peer.base.roundtrips import FAR_S
from peer.base.words import round_trip_text

if TYPE_CHECKING:
    from peer.base.reports.records import RoundTrip, RoundTrips
    from peer.health.status.members import Snapshot
    from ring.members import Member

MAX_REPORTED: Final = 16
"""The most machines in one peer's report."""
MAX_LISTED: Final = 45
"""The most pairs of machines in the status document. Ten machines make this many."""
MAX_NAMED: Final = 6
"""The most pairs that its message names, as with four machines. If there are more, it names only the farthest pair."""


def to_report(
    members: Iterable[Member], round_trip_s: Callable[[str], float], dead: Collection[str]
) -> dict[str, float]:
    """Return member id -> round-trip time for the nearest member of each machine, the farthest machine first.

    Living members are preferred, because the time to a dead one may date from before its machine was moved.
    """
    measured = [member for member in members if round_trip_s(member.id)]
    # The best member of a zone sorts last, so it is the one that stays in the dictionary below.
    measured.sort(key=lambda member: (member.id in dead, round_trip_s(member.id)), reverse=True)
    chosen = sorted({member.zone: member.id for member in measured}.values(), key=round_trip_s, reverse=True)
    return {member: round_trip_s(member) for member in chosen[:MAX_REPORTED]}


def between_machines(snapshot: Snapshot) -> RoundTrips | None:
    """None if no time is known. The shortest time reported for a pair is used, as it includes the least queueing."""
    zone_of = {member.id: member.zone for member in snapshot.epoch.members}
    shortest_s: dict[tuple[str, ...], float] = {}
    for source in snapshot.answering:
        for target, time_s in snapshot.info(source.id).get("round_trips_s", {}).items():
            if zone_of.get(target, source.zone) != source.zone:
                pair = tuple(sorted((source.zone, zone_of[target])))
                shortest_s[pair] = min(time_s, shortest_s.get(pair, time_s))
    if not shortest_s:
        return None
    longest = sorted(shortest_s, key=shortest_s.__getitem__, reverse=True)[:MAX_LISTED]
    pairs: list[RoundTrip] = [
        {"machines": list(pair), "round_trip_s": round(shortest_s[pair], 4)} for pair in sorted(longest)
    ]
    is_far = max(shortest_s.values()) > FAR_S
    return {
        "each": pairs,
        "far": is_far,
        "message": f"Round trips between machines: {_format_pairs(pairs, is_far)}.",
    }


def are_far(snapshot: Snapshot) -> bool:
    """Whether some machines are so far apart that they must be connected over the internet."""
    round_trips = between_machines(snapshot)
    return round_trips is not None and round_trips["far"]


def _format_pairs(pairs: list[RoundTrip], is_far: bool) -> str:
    longest = max(pairs, key=lambda pair: pair["round_trip_s"])
    if not is_far:
        return f"{round_trip_text(longest['round_trip_s'])} at most"
    return (
        "; ".join(map(_format_pair, pairs)) if len(pairs) <= MAX_NAMED else f"at most {_format_pair(longest)}"
    )


def _format_pair(pair: RoundTrip) -> str:
    return f"{round_trip_text(pair['round_trip_s'])} from {' to '.join(pair['machines'])}"
