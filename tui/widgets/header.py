"""The lines above every page: which peer's view is shown and how old it is, the verdict, the pages. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from rich.text import Text

from tui.model import age_words, epoch_words, headline
from tui.state import Outage, State

STALE_AFTER_S = 3.0
STARTING_S = 10.0
"""A first answer may take this long before its absence is shown as an outage."""


def view_line(
    title: str, state: State, now: float, *, reported_at: float | None, paused: bool, width: int
) -> Text:
    """The top line: the title, the peer that answers, the epoch, and the data's age. Peer and epoch appear if they fit."""
    text = Text(title, style="bold", no_wrap=True, overflow="crop")
    if paused:
        text.append("  PAUSED (p goes on)", style="bold yellow")
    cluster = state.cluster
    if cluster is None or reported_at is None:
        return text
    age_s = max(0.0, now - reported_at)
    age = Text(f"  age {age_words(age_s)}", style="bold yellow" if age_s > STALE_AFTER_S else "not bold")
    parts = [
        f"  view of {state.answering or state.endpoint}",
        f" ({state.endpoint})" if state.answering else ", which has not reported everything yet",
        f"  epoch {epoch_words(cluster.epoch, cluster.record['epoch']['kind'])}",
    ]
    for part in parts:
        if text.cell_len + len(part) + age.cell_len <= width:
            text.append(part, style="not bold")
    return text.append_text(age)


def verdict_line(state: State, now: float, *, unicode: bool) -> Text:
    if state.refused:
        words = f"{'✗' if unicode else 'X'} THE VIEW IS NO LONGER UPDATED; q quits"
        return Text(words, style="bold red")
    if state.outage is not None:
        return _outage_line(state.outage, now, unicode=unicode, had_data=state.cluster is not None)
    if state.cluster is None:
        return Text("asking the first peer ...", style="bright_black")
    look = state.cluster.look
    colour = "red" if state.cluster.summary.get("look") == "act" else look.colour
    return Text(f"{look.sign(unicode)} {headline(state.cluster)}", style=f"bold {colour}")


def _outage_line(outage: Outage, now: float, *, unicode: bool, had_data: bool) -> Text:
    """An alarm, unless no peer has answered yet and the cluster may still be starting."""
    down_s = now - outage.since
    if not had_data and down_s < STARTING_S:
        return Text(f"waiting for a peer to answer, {age_words(down_s)}", style="yellow")
    glyph = "✗" if unicode else "X"
    stale = "; what is below is old" if had_data else ""
    return Text(f"{glyph} NO PEER ANSWERS for {age_words(down_s)}, still trying{stale}", style="bold red")


def page_line(titles: Mapping[int, str], current: int, *, width: int) -> Text:
    """The pages with their keys, the current one in reverse. In a narrow terminal only the current one has its name."""
    full = " ".join(f" {number} {title} " for number, title in titles.items())
    text = Text(no_wrap=True, overflow="crop")
    for number, title in titles.items():
        is_current = number == current
        text.append(" " if text else "")
        label = f"{number} {title}" if is_current or len(full) <= width else str(number)
        text.append(f" {label} ", style="reverse bold" if is_current else "")
    return text
