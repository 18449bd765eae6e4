"""What background repair does, in a few words: from GET /v1/cluster/workers. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from tui.clean import clean
from tui.fields import Json, as_mapping, as_mappings
from tui.model import age_words


def workers(repair: Json | None, peer_id: str | None = None) -> list[Json]:
    """The workers in the answer of GET /v1/cluster/workers: those of one peer, or of all if `peer_id` is None. Entries
    that are no mappings are left out."""
    return [
        one
        for one in as_mappings((repair or {}).get("workers"))
        if peer_id is None or as_mapping(one.get("node")).get("id") == peer_id
    ]


def paused(repair: Json | None) -> bool:
    """Whether an operator has paused at least one worker."""
    return any(one.get("state") == "paused" for one in workers(repair))


def in_short(repair: Json | None) -> tuple[str, str]:
    """What repair is doing, as one line and its style; a dash if that was not reported."""
    every = workers(repair)
    if not every:
        return "-", "bright_black"
    by_state: dict[str, list[Json]] = {}
    for one in every:
        by_state.setdefault(str(one.get("state")), []).append(one)
    words = [
        f"{_names(by_state[state])} {state}" for state in ("failing", "busy", "paused") if state in by_state
    ]
    waiting = [one for one in every if isinstance(one.get("left_s"), int | float)]
    if waiting:
        left = f"{age_words(max(one['left_s'] for one in waiting))} left"
        words.insert(0, left if words else f"{left} for {_names(waiting)}")
    style = "red" if "failing" in by_state else "yellow" if words else ""
    return "; ".join(words) or "idle", style


def _names(entries: Iterable[Json]) -> str:
    """The distinct names of these workers, sorted and separated by commas."""
    return ", ".join(sorted({clean(str(one.get("worker"))) for one in entries}))
