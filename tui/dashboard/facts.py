"""The figures of the overview's Storage panel: space, backups and partitions. Pure."""

from collections.abc import Mapping
from typing import TYPE_CHECKING

from rich.text import Text

from peer.base.reports.node_status import free_bytes, space_severity
from peer.base.words import used_text
from tui.clean import clean
from tui.model import DASH, Cluster, colour_of, partition_words, size_words
from tui.state import State
from tui.widgets.spark import bar

if TYPE_CHECKING:
    from peer.base.reports.records import Coding

LABEL_WIDTH = 11
MAX_BAR_WIDTH = 24
PRIORITY = ("code", "backup", "room", "stored", "partitions", "fullest")
"""The lines by importance. If not all fit, the last ones are left out."""


def most_important(lines: Mapping[str, Text], count: int) -> list[Text]:
    kept = sorted(lines, key=PRIORITY.index)[:count]
    return [line for label, line in lines.items() if label in kept]


def fact_lines(state: State, width: int, *, unicode: bool) -> dict[str, Text]:
    """The lines by their labels, in the order of display. There are none until the cluster is known."""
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
        texts["partitions"] = _partitions(state.cluster, width)
    return {label: Text.assemble((label.ljust(LABEL_WIDTH), "bold"), text) for label, text in texts.items()}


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


def _partitions(cluster: Cluster, width: int) -> Text:
    """The number of partitions in each state, after their total and the number of replicas if those fit."""
    total, replicas = cluster.record["partitions"].get("total"), cluster.record.get("replicas")
    whole = f"{DASH if total is None else f'{total:,}'} x {DASH if replicas is None else replicas}: "
    counts = Text(", ").join(Text(*part) for part in partition_words(cluster))
    return Text.assemble(whole if LABEL_WIDTH + len(whole) + counts.cell_len <= width else "", counts)


def _percent(part: float) -> str:
    return f"{part * 100:.0f} %" if part >= 0.0995 else f"{part * 100:.1f} %"
