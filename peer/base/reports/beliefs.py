"""Reads the peers' views of who is alive (`View`), for `peer.health.status.opinions` and the terminal UI."""

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from peer.base.reports.records import Opinion, State, View

    Sides = list[tuple[State, list[View]]]
    """Each belief about one member, with the peers that hold it; the rarest first."""

STATES: Final[Sequence[State]] = ("alive", "suspect", "dead", "left", "unknown")
"""The best first."""


def belief(view: View, member: str) -> State | None:
    """The state in which a peer believes `member` to be; None for itself, or if its view is unknown."""
    if view["believes"] is None or member == view["id"]:
        return None
    if (state := view["believes"].get(member)) is None:
        return "alive"
    return state if state in STATES else "unknown"


def sides(views: Collection[View], member: str) -> Sides:
    """Group the peers by what they believe about a member. Of two equally rare beliefs, the worse comes first."""
    by_state: dict[State, list[View]] = {}
    for view in views:
        if state := belief(view, member):
            by_state.setdefault(state, []).append(view)
    return sorted(by_state.items(), key=lambda side: (len(side[1]), -STATES.index(side[0])))


def no_opinion() -> Opinion:
    return {"agree": None, "sentences": ["no peer has reported its view yet"], "usual": {}}
