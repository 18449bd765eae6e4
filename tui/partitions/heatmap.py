"""How a cell of the map looks. One that stands for several partitions has the health of the worst of them. Pure."""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from rich.cells import cell_len

from peer.base.reports.node_status import CATCHING_UP
from tui.clean import clean
from tui.model import Peer
from tui.partitions.ranks import (
    CLASSES,
    DEGRADED,
    FULL,
    MOVED,
    MOVING,
    UNAVAILABLE,
    UNKNOWN,
    class_of,
    live_of,
)


def worst_in(ranks: bytes, within: Iterable[int]) -> int:
    """The partition that decides how a cell looks: the first one with the worst rank."""
    return max(within, key=lambda partition: (ranks[partition], -partition))


def next_trouble(ranks: bytes, after: int) -> int | None:
    """The next partition that is not FULL, searching from `after` + 1 around the ring; None if there is none."""
    order = (*range(after + 1, len(ranks)), *range(min(after + 1, len(ranks))))
    return next((partition for partition in order if class_of(ranks[partition]) != FULL), None)


# --- how a cell looks

COLOURS: Mapping[int, str] = {
    FULL: "#2e9e4f",
    MOVED: "#5fc9c9",
    MOVING: "#3f7fe0",
    DEGRADED: "#d9a400",
    UNAVAILABLE: "#d03030",
    UNKNOWN: "#808080",
}
LAST_COPY = "#e0701a"
"""The colour of a degraded partition with one live replica at most."""
SIGNS: Mapping[int, str] = {MOVED: "+", MOVING: "~", UNAVAILABLE: "!", UNKNOWN: "?"}
"""Signs that are drawn instead of the number of live replicas."""
WORDS = ("healthy", *CLASSES[1:])
"""What the screen calls each class."""
KEY, CHUNK = "key", "chunk"
SPOTS: Mapping[str, tuple[str, str]] = {KEY: ("◉", "@"), CHUNK: ("◆", "*")}
INK = "#101418"
"""The colour of text on a coloured background."""
MISSING = "-"
"""The sign of a degraded partition."""
FILLS = {
    "down": "╱x",
    "arriving": "░~",
    "behind": "▒:",
    "other": "·.",
    "line": "━=",
    "dashed": "╌~",
    "edge": "▏|",
    "to": "→>",
}
"""Each has a Unicode character and an ASCII one."""


class Tile(NamedTuple):
    """How a cell is drawn. A run of equal tiles shows the first of `labels` that fits. `solid` fills the background."""

    fill: str
    colour: str
    solid: bool = False
    labels: tuple[str, ...] = ()


def colour_of(rank: int) -> str:
    health = class_of(rank)
    return LAST_COPY if health == DEGRADED and live_of(rank) <= 1 else COLOURS.get(health, COLOURS[UNKNOWN])


def sign_of(rank: int) -> str:
    return SIGNS.get(class_of(rank)) or str(min(live_of(rank), 9))


def health_tile(rank: int, *, unicode: bool) -> Tile:
    """A cell of the line below the bands."""
    health = class_of(rank)
    line = FILLS["dashed" if health == MOVING else "line"][not unicode]
    fill = line if health < DEGRADED else SIGNS.get(health, MISSING)
    return Tile(fill, colour_of(rank), health >= UNAVAILABLE, (WORDS[health],))


def copy_tile(peer: Peer | None, *, is_behind: bool, unicode: bool) -> Tile:
    """The tile for a peer's copies. `is_behind`: it may lack some of them."""
    if peer is None:
        return Tile(SIGNS[UNKNOWN], COLOURS[UNKNOWN], labels=("no peer",))
    name, word = clean(peer.name, unicode=unicode), clean(peer.look.word, unicode=unicode)
    labels = (f"{name} {word}", f"{peer.label} {word}", name, peer.label)
    if peer.standing["down"]:
        return Tile(FILLS["down"][not unicode], COLOURS[UNAVAILABLE], labels=labels)
    if is_behind:
        return Tile(FILLS["behind"][not unicode], peer.colour, labels=labels)
    return Tile(" ", peer.colour, True, labels[2:] if word in ("alive", CATCHING_UP) else labels)


def arriving_tile(giver: Peer | None, taker: Peer, *, unicode: bool) -> Tile:
    arrow = FILLS["to"][not unicode]
    name, label = (giver.name, giver.label) if giver else ("", "")
    labels = clean(f"{name} {arrow} {taker.name}".strip(), unicode=unicode), f"{label}{arrow}{taker.label}"
    return Tile(FILLS["arriving"][not unicode], taker.colour, labels=labels)


def with_health(tile: Tile, rank: int) -> Tile:
    """Add the sign of the partition's health to a tile. This is for bars, which have no health line."""
    health = class_of(rank)
    if health >= UNAVAILABLE:
        return Tile(SIGNS[health], colour_of(rank), True, tile.labels)
    return tile._replace(fill=MISSING) if health == DEGRADED and tile.fill not in FILLS["down"] else tile


def run_text(tile: Tile, width: int, edge: str, *, labelled: bool) -> str:
    """Draw a run of equal tiles. A label never hides all of a pattern. A run without a pattern begins with `edge`."""
    is_plain = tile.fill == " "
    edge = edge if is_plain else ""
    labels = tile.labels if is_plain else [f"{tile.fill} {label} " for label in tile.labels]
    label = next((label for label in labels if labelled and cell_len(label) < width), "")
    spare = width - len(edge) - cell_len(label)
    return edge + tile.fill * (spare // 2) + label + tile.fill * (spare - spare // 2)
