"""The map of all partitions: how many share a cell, and how a cell looks. Pure.

A row holds a power of two of cells if that wastes no space, else a multiple of eight, so that rows begin at round
numbers. A cell that stands for several partitions has the health of the worst of them, and the first owner shown in it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from peer.status.placement.partitions import (
    DEGRADED,
    FULL,
    MOVED,
    MOVING,
    UNAVAILABLE,
    UNKNOWN,
    class_of,
    live_of,
)


@dataclass(frozen=True, slots=True)
class Fit:
    """`partitions` in `columns` × `rows` cells of `per_cell`; each drawn `zoom_x` wide and `zoom_y` high."""

    partitions: int = 0
    per_cell: int = 1
    columns: int = 1
    rows: int = 0
    zoom_x: int = 1
    zoom_y: int = 1

    @property
    def cells(self) -> int:
        """The number of cells needed to show all partitions."""
        return -(-self.partitions // self.per_cell)

    def cell_of(self, partition: int) -> int:
        """The index of the cell that contains a partition."""
        return partition // self.per_cell

    def within(self, cell: int) -> range:
        """The partitions of a cell."""
        return range(cell * self.per_cell, min((cell + 1) * self.per_cell, self.partitions))

    def cell_at(self, x: int, y: int) -> int | None:
        """The index of the cell drawn at (x, y), in the units that `fit` was given; None outside the map."""
        column, row = x // self.zoom_x, y // self.zoom_y
        cell = row * self.columns + column
        return cell if 0 <= column < self.columns and row >= 0 and cell < self.cells else None


def fit(partitions: int, width: int, height: int) -> Fit:
    """Lay out all partitions in `width` × `height` units: characters across, and lines down. A cell gets
    as few partitions as possible, and is then drawn as large as possible while it stays about square. An empty Fit if
    there is no room or no partition."""
    if partitions <= 0 or width <= 0 or height <= 0:
        return Fit()
    step = 8 if width >= 8 else 1
    widest = width - width % step
    per_cell = -(-partitions // (widest * height))
    cells = -(-partitions // per_cell)
    best, best_score = Fit(), (-1, False, -1)
    for columns in range(widest, 0, -step):
        rows = -(-cells // columns)
        if rows > height:
            break
        zoom_x, zoom_y = width // columns, height // rows
        zoom_x, zoom_y = min(zoom_x, 4 * zoom_y), min(zoom_y, 2 * zoom_x)  # keep cells about square
        even = columns & (columns - 1) == 0
        score = min(zoom_x, zoom_y), even, columns * zoom_x * rows * zoom_y
        if score > best_score:
            best, best_score = Fit(partitions, per_cell, columns, rows, zoom_x, zoom_y), score
    return best


def cells_of(ranks: bytes, fitted: Fit) -> bytes:
    """For each cell: the rank of its worst partition."""
    if fitted.per_cell == 1:
        return ranks
    return bytes(
        max(ranks[first : first + fitted.per_cell]) for first in range(0, len(ranks), fitted.per_cell)
    )


def worst_in(ranks: bytes, within: range) -> int:
    """The partition that decides how a cell looks: the first one with the worst rank."""
    return max(within, key=lambda partition: (ranks[partition], -partition))


def next_trouble(ranks: bytes, after: int) -> int | None:
    """The next partition whose health class is not FULL; None if there is none. The search begins behind the partition
    `after`, wraps around, and ends with `after` itself."""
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
SHADES, PLAIN_SHADES = "·░▒▓█", ".,:%#"
"""From none of a cell's partitions to all of them."""
KEY, CHUNK = "key", "chunk"
SPOTS: Mapping[str, tuple[str, str]] = {KEY: ("◉", "@"), CHUNK: ("◆", "*")}
INK = "#101418"
"""The colour of text on a coloured background."""
MISSING = "-"
"""The sign of a degraded partition where digits stand for peers."""
Badge = tuple[str, str]
"""A peer's label and colour."""


class Tile(NamedTuple):
    """How a cell is drawn. A run of equal tiles begins with `label`, if there is room. `solid`: the colour is the
    background."""

    fill: str
    colour: str
    solid: bool = False
    label: str = ""


def colour_of(rank: int) -> str:
    """The colour of a partition's health class; LAST_COPY if it is degraded with at most one live copy."""
    found = class_of(rank)
    return LAST_COPY if found == DEGRADED and live_of(rank) <= 1 else COLOURS.get(found, COLOURS[UNKNOWN])


def sign_of(rank: int) -> str:
    """The sign of the partition's class if it has one, else the number of live replicas, at most 9."""
    return SIGNS.get(class_of(rank)) or str(min(live_of(rank), 9))


def tile_of(rank: int, owners: Sequence[Badge | None], *, solid: bool, unicode: bool) -> Tile:
    """The look of a cell, from its worst rank and the owner to show for each of its partitions. Without `solid`, only
    trouble gets a background."""
    health, shown = class_of(rank), [owner for owner in owners if owner]
    if health >= UNAVAILABLE:
        return Tile(SIGNS[health], colour_of(rank), solid=True)
    if not shown:
        if health == FULL:
            return Tile(shade(0, 1, unicode=unicode), COLOURS[UNKNOWN])
        return Tile(SIGNS.get(health, MISSING), colour_of(rank) if health == DEGRADED else COLOURS[UNKNOWN])
    label, colour = shown[0]
    if health == DEGRADED:
        return Tile(MISSING, colour_of(rank), solid=True, label=label)
    if health == MOVING:
        return Tile(SIGNS[MOVING], colour, solid, label)
    if len(shown) < len(owners):
        return Tile(shade(len(shown), len(owners), unicode=unicode), colour)
    return Tile(" " if solid else label, colour, solid, label)


def run_text(tile: Tile, width: int) -> str:
    """A run of equal tiles. In a single column, a sign of health is more important than the label."""
    has_room = width > 1 or tile.fill == " "
    return (tile.label if has_room else "").ljust(width, tile.fill)


def shade(share: int, of: int, *, unicode: bool) -> str:
    """A glyph for `share` out of `of` partitions. The lightest shade is used only for none, the darkest only for
    all."""
    glyphs = SHADES if unicode else PLAIN_SHADES
    if share <= 0 or of <= 0:
        return glyphs[0]
    return glyphs[-1] if share >= of else glyphs[1 + min(2, 3 * share // of)]


def spots_of(partitions: Mapping[int, str], fitted: Fit) -> dict[int, str]:
    """The mark of each cell that has one, KEY or CHUNK. `partitions` has the marks by partition. If a cell contains the
    key's partition, it is marked KEY, whatever else it contains."""
    found: dict[int, str] = {}
    for partition, kind in partitions.items():
        if 0 <= partition < fitted.partitions and found.get(fitted.cell_of(partition)) != KEY:
            found[fitted.cell_of(partition)] = kind
    return found
