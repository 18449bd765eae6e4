"""The text of the overview's first panel: the four answers, what is wrong, and what to do. Pure."""

from itertools import zip_longest

from rich.text import Text
from textual.geometry import Size

from tui.dashboard.answers import GAP, answer_rows, explained_rows
from tui.dashboard.reasons import reason_lines
from tui.dashboard.tiling import BRIEF_HEALTH_ROWS
from tui.state import State

MIN_COLUMN = 90


def health_lines(state: State, size: Size, *, unicode: bool, is_large: bool) -> list[Text]:
    """The lines for this room. First some reasons are left out, then the answers; the remedy stays.

    On a large page, each answer is explained, and the reasons stand beside them if there is room.
    """
    answers = () if state.stale or state.cluster is None else state.cluster.summary["answers"]
    rows = explained_rows(answers) if is_large else answer_rows(answers, size.width)
    column = max([MIN_COLUMN, *(row.cell_len + GAP for row in rows)])
    if is_large and rows and column + MIN_COLUMN <= size.width:
        reasons = _reasons(state, Size(size.width - column, size.height), unicode=unicode)
        pairs = zip_longest(rows, reasons, fillvalue=Text())
        return [Text.assemble(row, " " * (column - row.cell_len), reason) for row, reason in pairs]
    room = max(size.height - len(rows), min(size.height, BRIEF_HEALTH_ROWS))
    reasons = _reasons(state, Size(size.width, room), unicode=unicode)
    return rows + reasons if len(rows) + len(reasons) <= size.height else reasons


def _reasons(state: State, size: Size, *, unicode: bool) -> list[Text]:
    return [
        Text(*line) for line in reason_lines(state, max(20, size.width), unicode=unicode, room=size.height)
    ]
