"""The text of the overview's first panel: the four answers, what is wrong, and what to do. Pure."""

from __future__ import annotations

from itertools import zip_longest

from rich.text import Text
from textual.geometry import Size

from tui.dashboard.answers import GAP, answer_rows, explained_rows
from tui.dashboard.reasons import reason_lines
from tui.state import State

MIN_COLUMN = 90


def health_lines(state: State, size: Size, *, unicode: bool, is_large: bool) -> list[Text]:
    """At most `size.height` lines. First the reasons are shortened, then the answers go; the remedy stays longest.

    On a large page, each answer is explained, and the reasons stand beside them if there is room.
    """
    answers = () if state.stale or state.cluster is None else state.cluster.summary["answers"]
    rows = explained_rows(answers) if is_large else answer_rows(answers, size.width)
    column = max([MIN_COLUMN, *(row.cell_len + GAP for row in rows)])
    if is_large and rows and column + MIN_COLUMN <= size.width:
        reasons = _reasons(state, Size(size.width - column, size.height), unicode=unicode)
        pairs = zip_longest(rows, reasons, fillvalue=Text())
        lines = [Text.assemble(row, " " * (column - row.cell_len), reason) for row, reason in pairs]
        return lines[-size.height :]
    # Reasons are given in full only if they are brief, since the other panels need the rows.
    reasons = _reasons(
        state, Size(size.width, min(size.height // 2, size.height - len(rows))), unicode=unicode
    )
    if len(rows) + len(reasons) <= size.height:
        return rows + reasons
    return reasons[max(0, len(reasons) - size.height) :]


def _reasons(state: State, size: Size, *, unicode: bool) -> list[Text]:
    return [
        Text(*line) for line in reason_lines(state, max(20, size.width), unicode=unicode, room=size.height)
    ]
