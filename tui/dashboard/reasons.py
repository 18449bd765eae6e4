"""What is wrong, whether copies are missing, and what to do about it, in the API's own sentences with their codes."""

from __future__ import annotations

from itertools import chain
from textwrap import wrap
from typing import TYPE_CHECKING

from textual.widgets import Static

from tui.clean import one_line
from tui.model import colour_of
from tui.state import State
from tui.widgets.rows import lines_text

if TYPE_CHECKING:
    from peer.reports.records import Reason, Redundancy

SHOWN = 4
ROWS_EACH = 2
HINTS = 2
ROOM = 12
INDENT = 2
ANSWERED = "no_failures_tolerated"
"""This warning says the same as the line of the verdict, and is left out, unless it has a cause and a remedy
of its own."""
Line = tuple[str, str]
"""Words that fit one row, and their style."""
Wrong = tuple["Reason", str]


class Reasons(Static):
    """Takes as many rows as it needs, within the limits of `reason_lines`."""

    def __init__(self, *, id: str | None = None) -> None:
        """Begin without lines."""
        super().__init__(id=id)
        self._lines: list[Line] = []

    def show(self, state: State, *, unicode: bool, room: int) -> None:
        """Draw `reason_lines`, shortened if they exceed `room` rows; hide the widget if there are none."""
        lines = reason_lines(state, max(20, self.app.size.width - 2), unicode=unicode, room=room)
        if lines != self._lines:
            as_many = len(lines) == len(self._lines)
            self._lines = lines
            self.display = bool(lines)
            self.update(lines_text(lines), layout=not as_many)


def reason_lines(state: State, width: int, *, unicode: bool, room: int = ROOM) -> list[Line]:
    """Lines on what is wrong: the headline, redundancy, the first SHOWN reasons and warnings, and the first HINTS
    remedies. If the lines exceed `room` rows, each reason is cut to one row and only one remedy is shown.
    They may still exceed `room`. The offer of five replicas follows if it fits.

    If no peer answers, the lines instead name the first SHOWN endpoints that were tried, and why they failed. If no
    more events will come, they only say why.
    """
    if state.refused:
        return _bounded([({"code": "", "message": state.refused}, "red")], width, rows=ROWS_EACH)
    if state.outage is not None:
        asked: list[Wrong] = [
            ({"code": "", "message": f"{url}: {why}"}, "red") for url, why in state.outage.failures
        ]
        return _bounded(asked, width, rows=1)
    cluster = state.cluster
    if cluster is None:
        return []
    wrong = [(reason, cluster.look.colour) for reason in cluster.told["reasons"]]
    wrong += [
        (warning, "yellow")
        for warning in cluster.told["warnings"]
        if warning["code"] != ANSWERED or "remedy" in warning
    ]
    arrow = "\N{RIGHTWARDS ARROW}" if unicode else "->"
    later = {one["remedy"] for one in cluster.summary["remedies"][1:]}
    advice = sorted(cluster.summary["advice"], key=later.__contains__)  # a pause must not be crowded out
    with_steps = {one["remedy"] for one in cluster.summary["remedies"] if "steps" in one}
    hints = [_hint(f"{arrow} {one_line(hint)}", width, has_steps=hint in with_steps) for hint in advice]
    copies = _redundancy(cluster.told["redundancy"], width)
    if wrong and "machines" in cluster.told:
        headline = one_line("{title}. {told}".format_map(cluster.summary))
        copies = [(piece, "bold") for piece in _rows(headline, width)] + copies
    if coding := cluster.told.get("coding"):
        copies += [(piece, colour_of(coding["look"])) for piece in _rows(one_line(coding["message"]), width)]
    lines = [*copies, *_bounded(wrong, width, rows=ROWS_EACH), *chain(*hints[:HINTS])]
    if len(lines) > room:
        lines = [*copies, *_bounded(wrong, width, rows=1), *chain(*hints[:1])]
    offer = wrap(one_line(coding.get("offer", "")), width, break_on_hyphens=False) if coding else []
    if len(lines) + len(offer) <= room:  # never without its costs
        lines += [(piece, "bright_black") for piece in offer]
    return lines


def _hint(words: str, width: int, *, has_steps: bool) -> list[Line]:
    """A remedy on one row, unless it has a command or steps: these are never cut off."""
    if "`" not in words and not has_steps:
        return [(_cut(words, width), "bold")]
    pieces = wrap(words, width, subsequent_indent=" " * INDENT, break_on_hyphens=False)
    return [(piece, "bold") for piece in pieces]


def _redundancy(redundancy: Redundancy, width: int) -> list[Line]:
    """The API's sentence on whether all copies exist, on at most ROWS_EACH rows; nothing if it was not reported."""
    return [
        (piece, "green" if redundancy.get("whole") else "yellow")
        for piece in _rows(redundancy["message"], width)
    ]


def _rows(words: str, width: int) -> list[str]:
    pieces = wrap(words, width)
    return [pieces[0], _cut(" ".join(pieces[1:]), width)] if len(pieces) > ROWS_EACH else pieces


def _bounded(wrong: list[Wrong], width: int, *, rows: int) -> list[Line]:
    """The first `SHOWN` reasons, each on at most `rows` rows, and how many more there are. Codes are never cut off."""
    lines = []
    for reason, style in wrong[:SHOWN]:
        room = max(10, width - INDENT)
        message, code = one_line(reason["message"]), one_line(reason["code"])
        code = f" ({code})" if code else ""
        pieces = wrap((message + code).strip() or "no reason given", room)
        if len(pieces) > rows:
            rest = _cut(" ".join(wrap(message, room)[rows - 1 :]), max(10, room - len(code)))
            pieces = [*pieces[: rows - 1], rest + code]
        lines += [(" " * INDENT + piece, style) for piece in pieces]
    if len(wrong) > SHOWN:
        lines.append((f"  and {len(wrong) - SHOWN} more: atoll status", "bright_black"))
    return lines


def _cut(words: str, width: int) -> str:
    """The words, shortened to at most `width` characters ending in "..." if they are longer."""
    return words if len(words) <= width else words[: width - 3].rstrip() + "..."
