"""What is wrong, whether copies are missing, and what to do about it, in the API's own sentences with their codes."""

from __future__ import annotations

from itertools import chain
from textwrap import wrap
from typing import TYPE_CHECKING

from tui.clean import one_line
from tui.model import colour_of
from tui.state import State

if TYPE_CHECKING:
    from peer.reports.records import Reason, Redundancy

MAX_REASONS = 4
ROWS_PER_REASON = 2
MAX_HINTS = 2
ROOM = 12
INDENT = 2
REDUNDANT_WARNING = "no_failures_tolerated"
"""This warning repeats the verdict's line, so it is left out unless it has a remedy of its own."""
Line = tuple[str, str]
"""Text that fits one row, and its style."""
Problem = tuple["Reason", str]


def reason_lines(state: State, width: int, *, unicode: bool, room: int = ROOM) -> list[Line]:
    """Lines on what is wrong: the headline, redundancy, the first reasons and warnings, and the first remedies.

    If they exceed `room` rows, each reason is cut to one row and only one remedy is shown, which may still be too much.

    If no peer answers, the lines instead name the first endpoints that were tried, and why they failed. If no
    more events will come, they only say why.
    """
    if state.refused:
        return _bounded([({"code": "", "message": state.refused}, "red")], width, rows=ROWS_PER_REASON)
    if state.outage is not None:
        failures: list[Problem] = [
            ({"code": "", "message": f"{url}: {error}"}, "red") for url, error in state.outage.failures
        ]
        return _bounded(failures, width, rows=1)
    cluster = state.cluster
    if cluster is None:
        return []
    problems = [(reason, cluster.look.colour) for reason in cluster.record["reasons"]]
    problems += [
        (warning, "yellow")
        for warning in cluster.record["warnings"]
        if warning["code"] != REDUNDANT_WARNING or "remedy" in warning
    ]
    arrow = "\N{RIGHTWARDS ARROW}" if unicode else "->"
    later = {remedy["remedy"] for remedy in cluster.summary["remedies"][1:]}
    advice = sorted(cluster.summary["advice"], key=later.__contains__)  # a pause must not be crowded out
    with_steps = {remedy["remedy"] for remedy in cluster.summary["remedies"] if "steps" in remedy}
    hints = [_hint(f"{arrow} {one_line(hint)}", width, has_steps=hint in with_steps) for hint in advice]
    copies = _redundancy(cluster.record["redundancy"], width)
    if problems and "machines" in cluster.record:
        headline = one_line("{title}. {told}".format_map(cluster.summary))
        copies = [(piece, "bold") for piece in _rows(headline, width)] + copies
    if coding := cluster.record.get("coding"):
        copies += [(piece, colour_of(coding["look"])) for piece in _rows(one_line(coding["message"]), width)]
    lines = [*copies, *_bounded(problems, width, rows=ROWS_PER_REASON), *chain(*hints[:MAX_HINTS])]
    if len(lines) > room:
        lines = [*copies, *_bounded(problems, width, rows=1), *chain(*hints[:1])]
    offer = wrap(one_line(coding.get("offer", "")), width, break_on_hyphens=False) if coding else []
    if len(lines) + len(offer) <= room:  # show the offer whole or not at all, since it names its costs
        lines += [(piece, "bright_black") for piece in offer]
    return lines


def _hint(text: str, width: int, *, has_steps: bool) -> list[Line]:
    """A remedy on one row, unless it has a command or steps: these are never cut off."""
    if "`" not in text and not has_steps:
        return [(_cut(text, width), "bold")]
    pieces = wrap(text, width, subsequent_indent=" " * INDENT, break_on_hyphens=False)
    return [(piece, "bold") for piece in pieces]


def _redundancy(redundancy: Redundancy, width: int) -> list[Line]:
    """The API's sentence on whether all copies exist; nothing if it was not reported."""
    return [
        (piece, "green" if redundancy.get("whole") else "yellow")
        for piece in _rows(redundancy["message"], width)
    ]


def _rows(text: str, width: int) -> list[str]:
    pieces = wrap(text, width)
    return [pieces[0], _cut(" ".join(pieces[1:]), width)] if len(pieces) > ROWS_PER_REASON else pieces


def _bounded(problems: list[Problem], width: int, *, rows: int) -> list[Line]:
    """The first reasons, each on at most `rows` rows, and how many more there are. Codes are never cut off."""
    lines = []
    for reason, style in problems[:MAX_REASONS]:
        room = max(10, width - INDENT)
        message, code = one_line(reason["message"]), one_line(reason["code"])
        code = f" ({code})" if code else ""
        pieces = wrap((message + code).strip() or "no reason given", room)
        if len(pieces) > rows:
            rest = _cut(" ".join(wrap(message, room)[rows - 1 :]), max(10, room - len(code)))
            pieces = [*pieces[: rows - 1], rest + code]
        lines += [(" " * INDENT + piece, style) for piece in pieces]
    if len(problems) > MAX_REASONS:
        lines.append((f"  and {len(problems) - MAX_REASONS} more: atoll status", "bright_black"))
    return lines


def _cut(text: str, width: int) -> str:
    return text if len(text) <= width else text[: width - 3].rstrip() + "..."
