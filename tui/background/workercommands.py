"""The commands to a background worker: the question before one, and the result after it. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from math import isfinite
from typing import TYPE_CHECKING

from tui.background.workers import Line, peers_in

if TYPE_CHECKING:
    from peer.reports.records import Workers

RATE_MOST = 1e9
NAMED_MOST = 10


@dataclass(frozen=True, slots=True)
class Verb:
    """`verb`: as in the API. `key`: on the keyboard. `does`: the effect, for the dialog. `did`: the past tense, for the
    journal."""

    verb: str
    key: str
    label: str
    does: str
    did: str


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
    """The peers that a command on this row applies to, in words such as "on peer-2" or "on all 5 peers". "All" includes
    peers that a filter hides or that did not answer."""
    if line.peer is not None:
        return f"on {line.peer}"
    count = sum(one["worker"] == line.worker for one in repair["workers"]) + len(repair["failed"])
    return "on the only peer" if count == 1 else f"on all {count:,} peers"


def question(verb: Verb, line: Line, repair: Workers, per_second: float | None) -> tuple[str, list[str]]:
    """The title and the lines of the dialog that asks to confirm a command. `per_second` is the new limit for
    "throttle" (0: no limit), and None for other verbs."""
    title = f"{verb.verb.capitalize()} {line.worker} {where(line, repair)}?"
    lines = [verb.does if per_second is None else throttled(per_second) + ", also after a restart."]
    if line.peer is None and (silent := repair["failed"]):
        names = ", ".join(one["node"] for one in silent[:NAMED_MOST])
        lines.append(f"Did not answer and may continue as before: {names}{_more(len(silent))}.")
    return title, lines


def throttled(per_second: float) -> str:
    """What a limit of the rate means, as the beginning of a sentence. 0: no limit."""
    if not per_second:
        return "It works without a limit"
    return f"It handles at most {per_second:,g} item{'' if per_second == 1 else 's'} a second"


def rate_problem(words: str) -> str:
    """What is wrong with the rate that was typed; "" if nothing."""
    try:
        rate = float(words)
    except ValueError:
        return "Enter a number of items a second."
    good = isfinite(rate) and 0 <= rate <= RATE_MOST
    return "" if good else f"It must be a number from 0 to {RATE_MOST:,.0f}."


def outcome(verb: Verb, line: Line, done: Workers) -> tuple[str, str]:
    """The journal's sentence about the peers' answer to a command, and its level: "error" if it failed on any peer,
    else "good", or "warning" if nothing was done. At most NAMED_MOST failed peers are named."""
    reports, silent = done["workers"], done["failed"]
    did = f"{line.worker} {verb.did} on {_peers(done)}" if reports else f"{line.worker}: nothing was done"
    if not silent:
        return did, "good" if reports else "warning"
    failed = "; ".join(f"{one['node']}: {one['message']}" for one in silent[:NAMED_MOST])
    return f"{did}; NOT on {len(silent):,}: {failed}{_more(len(silent))}", "error"


def _peers(answer: Workers) -> str:
    """The name of the peer if only one reported, else the number of peers."""
    return answer["workers"][0]["node"]["name"] if peers_in(answer) == 1 else f"{peers_in(answer):,} peers"


def _more(count: int) -> str:
    """The ending " and N more" for a list of `count` peers that names only NAMED_MOST; "" if it names all."""
    return f" and {count - NAMED_MOST:,} more" if count > NAMED_MOST else ""
