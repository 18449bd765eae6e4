"""The four mechanisms of self-healing, in the peers' own words, for the overview and the Repair page. Pure."""

from typing import TYPE_CHECKING

from rich.text import Text
from textual.geometry import Size

from tui.clean import printable
from tui.model import colour_of
from tui.state import State

if TYPE_CHECKING:
    from peer.base.reports.records import Mechanism

TITLES = ("hinted handoff", "read repair", "anti-entropy", "moving data")
"""Shown without figures until a peer has sent them."""
TITLE_WIDTH = 18
FIGURES_WIDTH = 44
GAP = 3


def mechanism_lines(state: State, size: Size, *, unicode: bool) -> list[Text]:
    """A line for each mechanism. Its purpose stands beside it or below it, if there is room for that."""
    mechanisms = state.requests.get("self_healing") if state.requests is not None else None
    if not mechanisms:
        return [Text(f"  {title}", style="bold") for title in TITLES]
    figures = [_figures(mechanism, size.width, unicode=unicode) for mechanism in mechanisms]
    purposes = [Text(printable(mechanism["purpose"]), style="dim") for mechanism in mechanisms]
    column = max(TITLE_WIDTH + FIGURES_WIDTH, *(line.cell_len + GAP for line in figures))
    lines = []
    for line, purpose in zip(figures, purposes, strict=True):
        if column + max(map(len, purposes)) <= size.width:
            lines.append(Text.assemble(line, " " * (column - line.cell_len), purpose))
        elif size.height >= 2 * len(mechanisms):
            lines += [line, Text.assemble("  ", purpose)]
        else:
            lines.append(line)
    return lines


def _figures(mechanism: Mechanism, width: int, *, unicode: bool) -> Text:
    """What the mechanism does now, and its total if that fits. At rest, the total says it all."""
    now = Text(printable(mechanism["now"]))
    mark = Text("○ " if unicode else "- ", style="bright_black")
    if mechanism.get("active"):
        colour = "cyan" if mechanism["look"] == "fine" else colour_of(mechanism["look"])
        now.stylize(f"bold {colour}")
        mark = Text("● " if unicode else "* ", style=colour)
    total = Text(printable(mechanism["total"]) if mechanism["done"] else "")
    parts = [now]
    if total and not mechanism.get("active") and mechanism["look"] == "fine":
        parts = [total]
    elif total and TITLE_WIDTH + now.cell_len + len("; ") + total.cell_len <= width:
        parts = [now, total]
    title = printable(mechanism["title"]).ljust(TITLE_WIDTH - 2)
    return Text.assemble(mark, (title, "bold"), Text("; ").join(parts))
