"""The texts beside the map of partitions: the legend, the progress of a change, the partition under the cursor. Pure."""

from collections.abc import Collection, Mapping, Sequence

from rich.text import Text

from peer.base.reports.node_status import CATCHING_UP
from tui.clean import clean
from tui.model import LOOKS, Peer, numbers_of
from tui.partitions.heatmap import COLOURS, MISSING, SIGNS, WORDS, colour_of
from tui.partitions.owners import badge
from tui.partitions.ranks import (
    CLASSES,
    DEGRADED,
    FULL,
    MOVED,
    MOVING,
    UNAVAILABLE,
    UNKNOWN,
    Counts,
    Ownership,
    Ranking,
    class_of,
    live_of,
)

BAR = 24
SHOWN_ALWAYS = (FULL, DEGRADED, UNAVAILABLE)


def legend(counts: Counts, overcount: int, *, digits: bool, catching_up: bool) -> Text:
    """The map's legend, with the number of partitions in each class of health.

    `overcount`: how many partitions the map shows as healthy although they are not. `digits`: the map shows live
    replicas. `catching_up`: it draws degraded partitions as a move.
    """
    text = Text("partitions:")
    for health, name in enumerate(CLASSES):
        if not counts[name] and health not in SHOWN_ALWAYS:
            continue
        sign = MISSING if health == DEGRADED and not digits else SIGNS.get(health, "")
        if not counts[name] or (health < DEGRADED and not digits):
            sign = ""
        text.append("  ")
        text.append(f"{sign} " if sign else "", style=COLOURS[health])
        text.append(f"{WORDS[health]} ")
        text.append(f"{counts[name]:,}", style=f"bold {COLOURS[health]}")
    if digits:
        text.append("  digits: confirmed copies", style="bright_black")
    elif catching_up:
        text.append("  owners are catching up", style="dim")
    if overcount:
        text.append(
            f"\n{overcount:,} fewer are healthy than the map shows; the peer that answers does not report which",
            style="yellow",
        )
    return text


def progress(total: int, pending: int, *, joint: bool, unicode: bool) -> Text:
    """The progress of a ring change (`joint`), or of the chunks that move after it."""
    done = max(0, total - pending)
    filled = BAR * done // total if total else BAR
    bar = ("█" * filled + "░" * (BAR - filled)) if unicode else f"[{'#' * filled}{'.' * (BAR - filled)}]"
    text = Text("moving ", style="bold")
    text.append(bar, style=COLOURS[MOVING])
    text.append(f" {done:,} of {total:,} partitions have moved", style="not bold")
    if joint and not pending:
        text.append("; the change is about to end", style="not bold")
    return text


def describe_partition(
    ranking: Ranking,
    partition: int,
    rank: int,
    peers: Mapping[str, Peer],
    width: int,
    *,
    unicode: bool,
) -> Text:
    """Describe a partition: its state and owners. `rank` encodes its class of health and its live replicas."""
    table = ranking.table
    assert table is not None
    text = Text(f"partition {partition:,}  ", style="bold")
    former, owners = table.owners(partition, before=True), table.owners(partition)
    up = {peer.id for peer in peers.values() if not peer.standing["down"]}
    owners_up = min(
        sum(member in up for member, _ in row) for row in (owners, former if table.before else owners)
    )
    text.append(_state(rank, table, owners_up), style=colour_of(rank))
    if partition in ranking.pending:
        text.append("; yet to move", style="not bold")
    elif class_of(rank) == MOVED:
        text.append("; its new owners have it, the change goes on", style="not bold")
    if former and set(former) != set(owners):
        text.append("\nbefore ")
        _append_owners(text, former, peers, width, unicode=unicode)
        text.append("\nnow    ")
    else:
        text.append("\nowners ")
    _append_owners(text, owners, peers, width, unicode=unicode)
    if holders := table.holders(partition):
        text.append("\nseats  ")
        text.append_text(_seats(holders, table.k, peers, unicode=unicode))
    return text


def _state(rank: int, table: Ownership, up: int) -> str:
    if class_of(rank) == UNKNOWN:
        return "its owners are not known"
    width = max(table.now.width, live_of(rank))
    if up > live_of(rank):
        return f"{up} of {width} owners up, {up - live_of(rank)} unconfirmed: {WORDS[class_of(rank)]}"
    return f"{live_of(rank)} of {width} replicas live: {WORDS[class_of(rank)]}"


def _seats(
    holders: Sequence[tuple[str, str] | None], k: int, peers: Mapping[str, Peer], *, unicode: bool
) -> Text:
    text, living = Text(style="not bold"), 0
    for holder in holders:
        peer = peers.get(holder[0]) if holder else None
        appearance = peer.look if peer is not None else LOOKS["unknown"]
        living += peer is not None and not peer.standing["down"]
        name = clean(holder[1], unicode=unicode) if holder else "vacant"
        text.append(f"{appearance.sign(unicode)}{name} ", style=appearance.colour)
    return text.append(f"({living} of {len(holders)} live, {k} needed)")


def _append_owners(
    text: Text, owners: Collection[tuple[str, str]], peers: Mapping[str, Peer], width: int, *, unicode: bool
) -> None:
    brief, verbose = [], []
    for member, name in owners:
        peer = peers.get(member)
        appearance = peer.look if peer is not None else LOOKS["unknown"]
        label = badge(peer)[1:2] + " " if peer is not None else Text()
        brief.append(
            label.append(
                f"{appearance.sign(unicode)} {clean(name, unicode=unicode)}", style=appearance.colour
            )
        )
        is_incomplete = peer is not None and not peer.standing["down"] and not peer.node.get("whole", True)
        note = ", unconfirmed" if is_incomplete and appearance.word != CATCHING_UP else ""
        verbose.append(Text.assemble(label, (f" {appearance.word}", "not bold"), (note, "yellow")))
    line = Text("  ").join(verbose)
    # Without room for the words, the signs alone show the states.
    text.append_text(line if len("owners ") + line.cell_len <= width else Text("  ").join(brief))
    if not owners:
        text.append("not known")


def epoch_note(table: Ownership, newest: tuple[int, int] | None) -> str:
    """A note if the table's epoch is known to differ from the cluster's (`newest`); else ""."""
    if newest is None or numbers_of(table.epoch) in (None, newest):
        return ""
    return "the ring has just changed, and not all figures here show that yet"
