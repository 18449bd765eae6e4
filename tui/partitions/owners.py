"""Which peer owns what, and which copies a ring change moves from whom to whom. Pure.

The web UI has the same logic in `control/ring/owners.js`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from itertools import zip_longest
from typing import NamedTuple

from rich.text import Text

from peer.status.placement.partitions import UNAVAILABLE, Ownership, Standing
from tui.clean import clean
from tui.model import Peer, share_words
from tui.partitions.heatmap import COLOURS, INK

MAX_NAME = 20
BAR = 20


class Move(NamedTuple):
    """One copy that changes its owner, by member id. A side is None if the number of copies changes, and `giver` also if
    it has left the cluster."""

    giver: str | None
    taker: str | None


Moves = Mapping[int, Sequence[Move]]
"""By partition; only those whose owners change."""


def moves_of(table: Ownership) -> Moves:
    if table.before is None and table.former is None:
        return {}
    moves = {}
    for partition in range(table.partitions):
        old, new = table.owners(partition, before=True), table.owners(partition)
        givers = [owner[0] for owner in old if owner not in new]
        takers = [owner[0] for owner in new if owner not in old]
        if givers or takers:
            moves[partition] = [Move(*pair) for pair in zip_longest(givers, takers)]
    return moves


def receiving(table: Ownership, moves: Moves, standing: Standing) -> frozenset[str]:
    """The new members that are catching up while they take copies, all from peers that lack none.

    Their partitions count as degraded, but are drawn as a move: otherwise every join would look like a failure.
    A member that owned partitions before may lack copies of those, so it is never among them.
    """
    old = table.before or table.former
    pairs = {move for row in moves.values() for move in row}
    restoring = {taker for giver, taker in pairs if giver not in standing.whole}
    new = {taker for _, taker in pairs if old and taker and not old.held.get(taker)}
    return (standing.voting - standing.whole) & (new - restoring)


def shown_owners(
    table: Ownership, moves: Moves, pending: Collection[int], selected: str | None
) -> list[str | None]:
    """For each partition, the member in whose colour the map draws it, if any."""
    shown: list[str | None] = [None] * table.partitions
    if selected is not None:
        for placement in filter(None, (table.now, table.seats)):
            for partition in placement.held.get(selected, ()):
                shown[partition] = selected
    elif moves:
        for partition, ((giver, taker), *_) in moves.items():
            shown[partition] = giver if partition in pending else taker
    else:
        for partition in range(table.partitions):
            if owners := table.owners(partition):
                shown[partition] = owners[0][0]
    return shown


def caption(table: Ownership, moves: Moves, selected: str | None) -> str:
    """Says what `shown_owners` draws."""
    if selected is not None:
        words = f"{dict(table.members)[selected]} owns {len(table.now.held[selected]):,} partitions"
        if table.seats is not None:
            words += f", and holds fragments of {len(table.seats.held[selected]):,}"
        return words
    if moves:
        return "A partition that moves shows its old owner (~), then its new one."
    return "A hash puts all data into partitions. Each shows the first peer that owns it."


def transfers(table: Ownership, moves: Moves, selected: str | None) -> str:
    """What the selected member, or else the one that is affected most, takes from whom and gives to whom."""
    counts = Counter(move for row in moves.values() for move in row)
    affected = Counter(member for move in counts.elements() for member in move if member)
    member = selected or max(affected, key=affected.__getitem__, default=None)
    if member is None:
        return ""
    names = dict(table.members)
    taken = {move.giver: count for move, count in counts.most_common() if move.taker == member}
    given = {move.taker: count for move, count in counts.most_common() if move.giver == member}
    sentences = []
    for verb, direction, others, unnamed in (
        ("takes", "from", taken, "the other copies"),
        ("gives", "to", given, "nobody"),
    ):
        parts = [
            f"{count:,} {direction} {names.get(other or '', unnamed)}" for other, count in others.items()
        ]
        if len(parts) > 5:
            parts[3:] = [f"the rest {direction} {len(parts) - 3} more"]
        if parts:
            sentences.append(f"{names[member]} {verb} {', '.join(parts)}")
    return "; ".join(sentences)


def badge(peer: Peer) -> Text:
    """The peer's number on its colour, as on the map."""
    return Text.assemble((f" {peer.label} ", f"bold {INK} on {peer.colour}"))


def shares_legend(
    table: Ownership, peers: Collection[Peer], selected: str | None, size: tuple[int, int], *, unicode: bool
) -> Text:
    """Each peer's share of all copies, within `size` (columns, lines). Peers that are down come first."""
    width, lines = size
    old = table.before or table.former
    name_width = min(MAX_NAME, max((len(peer.name) for peer in peers), default=0))
    most = max([1, *map(len, table.now.held.values())])
    entries, selected_at = [], 0
    for index, peer in enumerate(sorted(peers, key=lambda peer: not peer.standing["down"])):
        held = len(table.now.held.get(peer.id, ()))
        name = Text(clean(peer.name, unicode=unicode)[-name_width:].ljust(name_width))
        if peer.id == selected:
            name.stylize("bold reverse")
            selected_at = index
        share = share_words(held / max(1, table.partitions * table.now.width))
        entry = Text.assemble(badge(peer), " ", name, f" {share:>6}")
        if len(peers) <= lines and width >= name_width + BAR + 32:
            entry.append(" " + (("━" if unicode else "=") * round(BAR * held / most)).ljust(BAR), peer.colour)
        if old is not None and (gain := held - len(old.held.get(peer.id, ()))):
            entry.append(f" {gain:+,}", "bold")
        if peer.standing["down"]:
            entry.append(" ").append(peer.look.word, f"bold #ffffff on {COLOURS[UNAVAILABLE]}")
        entries.append(entry)
    return _grid(entries, selected_at, width, lines)


def _grid(entries: list[Text], wanted: int, width: int, lines: int) -> Text:
    """The entries in columns. If not all fit, the page with the entry at index `wanted`."""
    cell = max((entry.cell_len for entry in entries), default=0) + 1
    room = max(1, (width + 1) // cell) * lines
    if len(entries) > room:
        per_page = max(1, room - 1)
        page = entries[wanted - wanted % per_page :][:per_page]
        entries = [*page, Text(f"{len(entries) - len(page)} more: o", "dim")]
    for entry in entries:
        entry.pad_right(cell - entry.cell_len)
    return Text("\n").join(Text().join(entries[line::lines]) for line in range(min(lines, len(entries))))
