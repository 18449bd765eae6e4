"""The four questions that users ask about a cluster, with their answers, in as few lines as the terminal's width allows."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from rich.text import Text

from tui.clean import one_line
from tui.model import colour_of

if TYPE_CHECKING:
    from peer.base.reports.records import Answer

GAP = 3


def explained_rows(answers: Sequence[Answer]) -> list[Text]:
    """A row for each question, with its answer and the reason for it, in columns."""
    question_width = max((len(answer["question"]) for answer in answers), default=0) + GAP
    answer_width = max((len(answer["answer"]) for answer in answers), default=0) + GAP
    return [
        Text.assemble(
            one_line(answer["question"]).ljust(question_width),
            (one_line(answer["answer"]).ljust(answer_width), f"bold {colour_of(answer['look'])}"),
            one_line(answer["because"]),
        )
        for answer in answers
    ]


def answer_rows(answers: Sequence[Answer], width: int) -> list[Text]:
    """Questions and answers in one row if all fit. Otherwise in two columns, or one a row where two do not fit."""
    cells = [
        Text.assemble(
            f"{one_line(answer['question'])} ",
            (one_line(answer["answer"]), f"bold {colour_of(answer['look'])}"),
        )
        for answer in answers
    ]
    if not cells:
        return []
    if sum(cell.cell_len for cell in cells) + GAP * (len(cells) - 1) <= width:
        return [Text(" " * GAP).join(cells)]
    column = max(cell.cell_len for cell in cells[::2]) + GAP
    rows = []
    for left, right in zip(cells[::2], [*cells[1::2], Text()], strict=False):
        if column + right.cell_len > width:
            rows += [left, right]
        else:
            rows.append(Text.assemble(left, " " * (column - left.cell_len), right))
    return rows
