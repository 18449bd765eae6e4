"""The commands to a background worker: the question before one, and the result after it. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass
from math import isfinite
from typing import TYPE_CHECKING

from tui.background.workers import Line, peers_in

if TYPE_CHECKING:
    from peer.base.reports.records import Workers

MAX_RATE = 1e9
MAX_NAMED = 10


@dataclass(frozen=True, slots=True)
class Verb:
    """`verb` is the API's name. `effect` is shown in the dialog, and `past_tense` in the journal."""

    verb: str
    key: str
    label: str
    effect: str
    past_tense: str


VERBS: Mapping[str, Verb] = {
    verb.verb: verb
    for verb in (
        Verb(
            "pause", "P", "pause worker",
            "It stands still until it is resumed, also after a restart. Meanwhile it heals nothing.",
            "paused",
        ),
        Verb("resume", "R", "resume", "It continues, also after a restart.", "resumed"),
        Verb("throttle", "T", "throttle", "", "throttled"),
        Verb(
            "start", "S", "start now",
            "It begins its next pass now instead of later. It does nothing where it is paused.", "started",
        ),
    )
}  # fmt: skip


def where(line: Line, repair: Workers) -> str:
    """The peers that a command on this row applies to. "All" includes peers that a filter hides or that did not answer."""
    if line.peer is not None:
        return f"on {line.peer}"
    count = sum(report["worker"] == line.worker for report in repair["workers"]) + len(repair["failed"])
    return "on the only peer" if count == 1 else f"on all {count:,} peers"


def question(verb: Verb, line: Line, repair: Workers, per_second: float | None) -> tuple[str, list[str]]:
    """The title and lines of the confirmation. `per_second` is the new limit for "throttle" (0: none), else None."""
    title = f"{verb.verb.capitalize()} {line.worker} {where(line, repair)}?"
    lines = [verb.effect if per_second is None else _limit_text(per_second) + ", also after a restart."]
    if line.peer is None and (silent := repair["failed"]):
        names = ", ".join(failure["node"] for failure in silent[:MAX_NAMED])
        lines.append(f"Did not answer and may continue as before: {names}{_and_more(len(silent))}.")
    return title, lines


def _limit_text(per_second: float) -> str:
    if not per_second:
        return "It works without a limit"
    return f"It handles at most {per_second:,g} item{'' if per_second == 1 else 's'} a second"


def rate_problem(typed: str) -> str:
    """What is wrong with the rate that was typed; "" if nothing."""
    try:
        rate = float(typed)
    except ValueError:
        return "Enter a number of items a second."
    is_valid = isfinite(rate) and 0 <= rate <= MAX_RATE
    return "" if is_valid else f"It must be a number from 0 to {MAX_RATE:,.0f}."


def outcome(verb: Verb, line: Line, answer: Workers) -> tuple[str, str]:
    """The journal's message about the peers' answer to a command, and its level."""
    reports, silent = answer["workers"], answer["failed"]
    message = (
        f"{line.worker} {verb.past_tense} on {_peers(answer)}"
        if reports
        else f"{line.worker}: nothing was done"
    )
    if not silent:
        return message, "good" if reports else "warning"
    failed = "; ".join(f"{failure['node']}: {failure['message']}" for failure in silent[:MAX_NAMED])
    return f"{message}; NOT on {len(silent):,}: {failed}{_and_more(len(silent))}", "error"


def _peers(answer: Workers) -> str:
    return answer["workers"][0]["node"]["name"] if peers_in(answer) == 1 else f"{peers_in(answer):,} peers"


def _and_more(count: int) -> str:
    return f" and {count - MAX_NAMED:,} more" if count > MAX_NAMED else ""
