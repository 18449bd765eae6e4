"""The figures beside the ring: storage, partitions, repair, and the latest request rates."""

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

LABEL_WIDTH = 11
MAX_BAR_WIDTH = 24
NUMBERS_WIDTH = 24
"""Columns for the newest value and the peak."""
PRIORITY = (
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
"""The lines by importance. If not all fit, the last ones are left out."""


class Facts(Static):
    def show(self, state: State, *, unicode: bool) -> None:
        lines = fact_lines(state, self.size.width, unicode=unicode)
        height = self.size.height
        kept = sorted(lines, key=lambda label: PRIORITY.index(label))[: max(height, 0)]
        chosen = [line for label, line in lines.items() if label in kept]
        if height > len(chosen):
            chosen.insert(0, Text())
        self.update(Text("\n").join(chosen), layout=False)


def fact_lines(state: State, width: int, *, unicode: bool) -> dict[str, Text]:
    """The lines by their labels, in the order of display. Until the cluster is known, there are only the sparklines."""
    texts: dict[str, Text] = {}
    if state.cluster is not None:
        if coding := state.cluster.record.get("coding"):
            texts["code"] = _code(coding)
        if backups := state.cluster.record.get("backups"):
            worst = max(
                backups,
                key=lambda backup: (("fine", "mind", "act").index(backup["look"]), backup["behind_s"]),
            )
            texts["backup"] = Text(clean(f"{worst['name']}: {worst['message']}"))
        texts["stored"] = _stored(state.cluster, width, unicode=unicode)
        if room := state.cluster.record.get("room"):
            texts["room"] = Text(
                clean(room["message"].removeprefix("room ")), style="" if room["bytes"] else "red"
            )
        texts["fullest"] = _fullest(state.cluster)
        texts["partitions"] = _partitions(state.cluster)
        texts["repair"] = Text(*in_short(state.repair))
    texts["requests/s"] = _rate(state, ("all",), width, _count, unicode=unicode)
    texts["bytes/s"] = _rate(state, ("bytes_in", "bytes_out"), width, _size, unicode=unicode)
    texts["errors/s"] = _rate(state, ("errors",), width, _count, unicode=unicode, bad=True)
    texts["backlog"] = _rate(state, ("backlog",), width, _count, unicode=unicode)
    dim = "dim" if state.stale else ""
    lines = {}
    for label, text in texts.items():
        lines[label] = Text.assemble((label.ljust(LABEL_WIDTH), "bold"), text, style=dim)
        lines[label].truncate(max(width, LABEL_WIDTH), overflow="crop")
    return lines


def _stored(cluster: Cluster, width: int, *, unicode: bool) -> Text:
    """The used space, with a bar if it fits. Only peers whose numbers are known count."""
    known = [peer.node for peer in cluster.peers if peer.used_part is not None]
    used = sum(node["used_bytes"] or 0 for node in known)
    capacity = used + sum(free_bytes(node) or 0 for node in known)
    if not capacity:
        return Text(DASH)
    part = used / capacity
    words = f" {used_text(used)}/{size_words(capacity)}, {_percent(part)}"
    unknown = len(cluster.peers) - len(known)
    missing = f", {unknown} unknown" if unknown else ""
    room = min(MAX_BAR_WIDTH, width - LABEL_WIDTH - len(words) - len(missing))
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
    """The peer or database disk with the largest used fraction."""
    parts = [(part, peer) for peer in cluster.peers if (part := peer.used_part) is not None]
    if not parts:
        return Text(DASH)
    part, peer = max(parts, key=lambda pair: pair[0])
    name, free = peer.name, free_bytes(peer.node)
    for node in (other.node for other in cluster.peers):
        if (disk := node.get("database_disk")) and disk["used_part"] > part:
            part, name, free = disk["used_part"], f"{disk['path']} on {node['zone']}", disk["free_bytes"]
    full = f" {_percent(part)}", colour_of(space_severity(part))
    return Text.assemble(clean(name), full, f", {size_words(free)} free")


def _partitions(cluster: Cluster) -> Text:
    total, replicas = cluster.record["partitions"].get("total"), cluster.record.get("replicas")
    text = Text(f"{total:,}" if total is not None else DASH)
    text.append(f" x {replicas if replicas is not None else DASH}:")
    for number, (count, colour) in enumerate(partition_words(cluster)):
        text.append(f"{',' if number else ''} ")
        text.append(count, style=colour)
    return text


def _rate(
    state: State,
    rates: Sequence[str],
    width: int,
    text_of: Callable[[float | None], str],
    *,
    unicode: bool,
    bad: bool = False,
) -> Text:
    """A sparkline of the sum of `rates`, with its newest value and peak. With `bad`, values above zero are red."""
    room = max(0, width - LABEL_WIDTH - NUMBERS_WIDTH)
    values = [
        _sum(second) for second in zip(*(state.recent(rate, max(room, 1)) for rate in rates), strict=False)
    ]
    newest = values[-1] if values else None
    text = Text()
    if room >= 6:
        text.append(sparkline(values, room, unicode=unicode), style="red" if bad and peak(values) else "cyan")
    text.append(f" {text_of(newest):>9}", style="bold red" if bad and newest else "bold")
    return text.append(f"  peak {text_of(peak(values) if values else None)}", style="bright_black")


def _sum(values: Sequence[float | None]) -> float | None:
    known = [value for value in values if value is not None]
    return sum(known) if len(known) == len(values) else None


def _count(value: float | None) -> str:
    return (
        DASH if value is None else f"{value:,.0f}" if value >= 10 or value == int(value) else f"{value:.1f}"
    )


def _size(value: float | None) -> str:
    return size_words(None if value is None else int(value))


def _percent(part: float) -> str:
    return f"{part * 100:.0f} %" if part >= 0.0995 else f"{part * 100:.1f} %"
