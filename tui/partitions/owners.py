"""Which peer owns what, and which copies a ring change moves from whom to whom. Pure.

The web UI has the same logic in `control/ring/owners.js`.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from itertools import zip_longest
from typing import NamedTuple

from rich.text import Text

from tui.clean import clean
from tui.model import Cluster, Peer, share_words
from tui.partitions.heatmap import COLOURS, INK, Tile, arriving_tile, copy_tile
from tui.partitions.ranks import UNAVAILABLE, Ownership, Standing

MAX_NAME = 20
BAR = 20
DAMAGE = ("chunks_damaged", "rows_damaged", "chunks_missing", "objects_damaged", "recovering")
UNWRITABLE = frozenset({"full", "read-only", "slow"})  # a hanging disk has only the flag "slow"


class Move(NamedTuple):
    """One copy that changes its owner, by member id. A side is None if the number of copies changes, and `giver` also if
    it has left the cluster."""

    giver: str | None
    taker: str | None


Moves = Mapping[int, Sequence[Move]]
"""The moves by partition. Partitions whose owners stay are absent."""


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


def catching_up(moves: Moves, standing: Standing, cluster: Cluster) -> frozenset[str]:
    """The members that merely catch up during a move. Nobody does while the cluster reports damage.

    Their partitions count as degraded, but are drawn as a move: otherwise every join would look like a failure.
    A member that replaces the copies of a failed one is never among them.
    """
    if not moves or any(reason["code"] in DAMAGE for reason in cluster.record["reasons"]):
        return frozenset()
    behind = (standing.voting - standing.whole) & {
        peer.id
        for peer in cluster.peers
        if peer.node["state"] == "alive" and UNWRITABLE.isdisjoint(peer.node["flags"])
    }
    intact = standing.whole | behind
    return behind - {taker for row in moves.values() for giver, taker in row if giver not in intact}


def as_up(peer: Peer) -> Peer:
    return replace(peer, node=peer.node | {"standing": peer.standing | {"down": False}})


def tiles_of(
    peers: Mapping[str, Peer], moves: Moves, whole: Collection[str], *, unicode: bool
) -> dict[tuple[str, str | None], Tile]:
    """The tiles by (member, giver). The giver is None for a copy that stays, and "" if it is unknown."""
    tiles: dict[tuple[str, str | None], Tile] = {
        (peer.id, None): copy_tile(peer, is_behind=peer.id not in whole, unicode=unicode)
        for peer in peers.values()
    }
    for giver, taker in {Move(None, member) for member in peers}.union(*moves.values()):
        if peer := peers.get(taker or ""):
            arriving = arriving_tile(peers.get(giver or ""), peer, unicode=unicode)
            tiles[peer.id, giver or ""] = tiles[peer.id, None] if peer.standing["down"] else arriving
    return tiles


def caption(table: Ownership, selected: str | None, *, has_bands: bool) -> str:
    if selected is not None:
        words = f"{dict(table.members)[selected]} owns {len(table.now.held[selected]):,} partitions"
        if table.seats is not None:
            words += f", and holds fragments of {len(table.seats.held[selected]):,}"
        return words
    if not has_bands:
        return f"A peer's bar is as long as its share of all {'fragments' if table.seats else 'copies'}."
    band = "one fragment of all large objects" if table.seats else "one copy of all data"
    return f"Each band is {band}, sorted by who keeps it."


def transfers(table: Ownership, moves: Moves, selected: str | None) -> str:
    """What the selected member takes from whom and gives to whom. Without one, the same for all that gain copies, or
    all that lose some, whichever are fewer."""
    pairs = [move for row in moves.values() for move in row]
    gives, takes = Counter(move.giver for move in pairs), Counter(move.taker for move in pairs)
    sides = [set(filter(None, side)) for side in (gives - takes, takes - gives, takes)]
    members = {selected} if selected else min(filter(None, sides), key=len, default=set[str]())
    names = dict(table.members)
    who = (
        ", ".join(sorted(names[member] for member in members))
        if len(members) <= 4
        else f"{len(members)} peers"
    )
    taken = Counter(giver for giver, taker in pairs if taker in members)
    given = Counter(taker for giver, taker in pairs if giver in members)
    sentences = []
    for verb, direction, others, unnamed in (
        ("take", "from", taken, "the other copies"),
        ("give", "to", given, "nobody"),
    ):
        parts = [
            f"{count:,} {direction} {names.get(other or '', unnamed)}"
            for other, count in others.most_common()
        ]
        if len(parts) > 5:
            parts[2:] = [f"the rest {direction} {len(parts) - 2} more"]
        if parts:
            sentences.append(f"{who} {verb}{'s' if len(members) == 1 else ''} {', '.join(parts)}")
    return ("metadata: " if table.seats and sentences else "") + "; ".join(sentences)


def badge(peer: Peer) -> Text:
    """The peer's number on its colour, as on the map."""
    return Text.assemble((f" {peer.label} ", f"bold {INK} on {peer.colour}"))


def shares_legend(
    table: Ownership, peers: Collection[Peer], selected: str | None, size: tuple[int, int], *, unicode: bool
) -> Text:
    """Each peer's share of all copies or fragments, within `size` (columns, lines). Peers that are down come first."""
    width, lines = size
    old = table.before or table.former
    name_width = min(MAX_NAME, max((len(peer.name) for peer in peers), default=0))
    drawn = table.seats or table.now
    max_held = max([1, *map(len, drawn.held.values())])
    entries, selected_at = [], 0
    # Peers that join or leave come before those that stay.
    staying = {
        member for member, held in table.now.held.items() if not old or (held and old.held.get(member))
    }
    for index, peer in enumerate(
        sorted(peers, key=lambda peer: (not peer.standing["down"], peer.id in staying))
    ):
        held = len(drawn.held.get(peer.id, ()))
        name = Text(clean(peer.name, unicode=unicode)[-name_width:].ljust(name_width))
        if peer.id == selected:
            name.stylize("bold reverse")
            selected_at = index
        share = share_words(held / max(1, table.partitions * drawn.width))
        entry = Text.assemble(badge(peer), " ", name, f" {share:>6}")
        if len(peers) <= lines and width >= name_width + BAR + 32:
            entry.append(
                " " + (("━" if unicode else "=") * round(BAR * held / max_held)).ljust(BAR), peer.colour
            )
        if old and not table.seats and (gain := held - len(old.held.get(peer.id, ()))):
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
