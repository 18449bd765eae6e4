"""The figures beside the ring: storage, partitions, repair, and the latest rates of requests. Pure functions and one
widget."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from rich.text import Text
from textual.widgets import Static

from peer.base.words import used_text
from peer.status.node_status import free_bytes, space_severity
from tui.background.workers import in_short
from tui.clean import clean
from tui.model import DASH, Cluster, colour_of, partition_words, size_words
from tui.state import State
from tui.widgets.spark import bar, peak, sparkline

if TYPE_CHECKING:
    from peer.reports.records import Coding

LABEL = 11
BAR_MOST = 24
NUMBERS = 24
"""Columns for the newest value and the peak."""
KEEP = (
    "requests/s",
    "code",
    "backup",
    "room",
    "stored",
    "repair",
    "backlog",
    "partitions",
    "bytes/s",
    "errors/s",
    "fullest",
)
"""The lines by importance: where there is no room for all, the last ones are left out."""


class Facts(Static):
    """Shows as many lines as there is room for."""

    def show(self, state: State, *, unicode: bool) -> None:
        """Draw as many lines of facts as fit, preferring those that come first in KEEP."""
        lines = fact_lines(state, self.size.width, unicode=unicode)
        height = self.size.height
        kept = sorted(lines, key=lambda label: KEEP.index(label))[: max(height, 0)]
        chosen = [words for label, words in lines.items() if label in kept]
        if height > len(chosen):
            chosen.insert(0, Text())
        self.update(Text("\n").join(chosen), layout=False)


def fact_lines(state: State, width: int, *, unicode: bool) -> dict[str, Text]:
    """Label (one of `KEEP`) -> its line, in the order of display. Until the cluster is known there are only the
    sparklines. Sums include only peers whose numbers are known."""
    found: dict[str, Text] = {}
    if state.cluster is not None:
        if coding := state.cluster.told.get("coding"):
            found["code"] = _code(coding)
        if backups := state.cluster.told.get("backups"):
            worst = max(
                backups, key=lambda one: (("fine", "mind", "act").index(one["look"]), one["behind_s"])
            )
            found["backup"] = Text(clean(f"{worst['name']}: {worst['message']}"))
        found["stored"] = _stored(state.cluster, width, unicode=unicode)
        if room := state.cluster.told.get("room"):
            found["room"] = Text(
                clean(room["message"].removeprefix("room ")), style="" if room["bytes"] else "red"
            )
        found["fullest"] = _fullest(state.cluster)
        found["partitions"] = _partitions(state.cluster)
        found["repair"] = Text(*in_short(state.repair))
    found["requests/s"] = _rate(state, ("all",), width, _count, unicode=unicode)
    found["bytes/s"] = _rate(state, ("bytes_in", "bytes_out"), width, _size, unicode=unicode)
    found["errors/s"] = _rate(state, ("errors",), width, _count, unicode=unicode, bad=True)
    found["backlog"] = _rate(state, ("backlog",), width, _count, unicode=unicode)
    dim = "dim" if state.stale else ""
    lines = {}
    for label, words in found.items():
        lines[label] = Text.assemble((label.ljust(LABEL), "bold"), words, style=dim)
        lines[label].truncate(max(width, LABEL), overflow="crop")
    return lines


def _stored(cluster: Cluster, width: int, *, unicode: bool) -> Text:
    """How much of the disks' room is taken, in words and, if there is room, as a bar. Only peers whose numbers are known
    count; a dash if there are none."""
    known = [peer.node for peer in cluster.peers if peer.used_part is not None]
    used = sum(node["used_bytes"] or 0 for node in known)
    capacity = used + sum(free_bytes(node) or 0 for node in known)
    if not capacity:
        return Text(DASH)
    part = used / capacity
    words = f" {used_text(used)}/{size_words(capacity)}, {_percent(part)}"
    unknown = len(cluster.peers) - len(known)
    missing = f", {unknown} unknown" if unknown else ""
    room = min(BAR_MOST, width - LABEL - len(words) - len(missing))
    text = Text()
    if room >= 4:
        text.append(bar(part, room, unicode=unicode), style=colour_of(space_severity(part)))
    else:
        words = words[1:]
    text.append(words)
    return text.append(missing, style="yellow")


def _code(coding: Coding) -> Text:
    """The code, and how much data it holds. The line below it has the bytes on the disks."""
    text = Text(f"{clean(coding['code'] or 'off')}: {used_text(coding.get('used_bytes'), DASH)} of data")
    if (part := coding["part"]) is not None:
        text.append(f", {int(100 * part)} % done", style="cyan")
    return text


def _fullest(cluster: Cluster) -> Text:
    """The fullest peer or database disk, by the used part of its room; a dash if that is known of no peer."""
    parts = [(part, peer) for peer in cluster.peers if (part := peer.used_part) is not None]
    if not parts:
        return Text(DASH)
    part, peer = max(parts, key=lambda one: one[0])
    name, free = peer.name, free_bytes(peer.node)
    for node in (other.node for other in cluster.peers):
        if (disk := node.get("database_disk")) and disk["used_part"] > part:
            part, name, free = disk["used_part"], f"{disk['path']} on {node['zone']}", disk["free_bytes"]
    full = f" {_percent(part)}", colour_of(space_severity(part))
    return Text.assemble(clean(name), full, f", {size_words(free)} free")


def _partitions(cluster: Cluster) -> Text:
    """The number of partitions and of replicas, and how many partitions are in which class."""
    total, replicas = cluster.told["partitions"].get("total"), cluster.told.get("replicas")
    text = Text(f"{total:,}" if total is not None else DASH)
    text.append(f" x {replicas if replicas is not None else DASH}:")
    for number, (words, colour) in enumerate(partition_words(cluster)):
        text.append(f"{',' if number else ''} ")
        text.append(words, style=colour)
    return text


def _rate(
    state: State,
    rates: Sequence[str],
    width: int,
    words: Callable[[float | None], str],
    *,
    unicode: bool,
    bad: bool = False,
) -> Text:
    """A sparkline of the sum of `rates`, one value a second, with the newest value and the peak of those shown. The
    sparkline is left out if it has no room. `rates` are keys of `State.history`, `width` is that of the whole line, and
    `words` formats a value. With `bad`, values above zero make the sparkline red."""
    room = max(0, width - LABEL - NUMBERS)
    values = [_sum(each) for each in zip(*(state.recent(rate, max(room, 1)) for rate in rates), strict=False)]
    newest = values[-1] if values else None
    text = Text()
    if room >= 6:
        text.append(sparkline(values, room, unicode=unicode), style="red" if bad and peak(values) else "cyan")
    text.append(f" {words(newest):>9}", style="bold red" if bad and newest else "bold")
    return text.append(f"  peak {words(peak(values) if values else None)}", style="bright_black")


def _sum(values: Sequence[float | None]) -> float | None:
    """The sum; None if any value is unknown."""
    known = [value for value in values if value is not None]
    return sum(known) if len(known) == len(values) else None


def _count(value: float | None) -> str:
    """The value as text, with one decimal for a fraction below 10; a dash for None."""
    return (
        DASH if value is None else f"{value:,.0f}" if value >= 10 or value == int(value) else f"{value:.1f}"
    )


def _size(value: float | None) -> str:
    """Bytes as text, with a unit; a dash for None."""
    return size_words(None if value is None else int(value))


def _percent(part: float) -> str:
    """A fraction (1 is 100 %) as a percentage, with one decimal below 10 %."""
    return f"{part * 100:.0f} %" if part >= 0.0995 else f"{part * 100:.1f} %"
