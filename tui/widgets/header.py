"""The lines above every page: the verdict, which peer's view is shown, and the pages. Pure."""

from collections.abc import Mapping

from rich.text import Text

from tui.model import age_words, headline
from tui.state import Outage, State

STALE_AFTER_S = 3.0
STARTING_S = 10.0
"""A first answer may take this long before its absence is shown as an outage."""


def top_line(title: str, verdict: Text, state: State, *, age_s: float, paused: bool, width: int) -> Text:
    """The title and the verdict, and at the right the peer that answers. Title and peer are left out unless they fit.

    `age_s` is the age of the data on the screen. It is shown only once that data is stale.
    """
    left = Text.assemble(("PAUSED (p goes on)  " if paused else "", "bold yellow"), verdict)
    right = Text(f"  {age_words(age_s)} old" if age_s > STALE_AFTER_S else "", style="bold yellow")
    if left.cell_len + len(title) + 2 + right.cell_len <= width:
        left = Text.assemble((f"{title}  ", "bold"), left)
    if state.cluster is not None:
        short = f"  view of {state.answering or state.endpoint}"
        views = [f"{short} ({state.endpoint})", short] if state.answering else [short]
        room = width - left.cell_len - right.cell_len
        right = Text.assemble(next((view for view in views if len(view) <= room), ""), right)
    left.truncate(width - right.cell_len, overflow="crop", pad=True)
    return left.append_text(right)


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
