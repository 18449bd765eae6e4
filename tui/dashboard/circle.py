"""The ring as dots: a band with an arc for each peer, around a thin circle of partitions. Pure.

A braille cell is 2 dots wide and 4 high, and a terminal's cell is about twice as high as wide, so dots are square. The
band shows how much each peer owns: solid for a peer that answers, chequered for a suspect, hollow for a dead one. The
thin circle shows the partitions by position: solid where every owner is up, dotted where an owner is missing or copies
are on their way, open where no majority of the owners is up. So nothing depends on colour. Where braille cannot be
written, the band is made of the peers' labels.
"""

from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from math import atan2, cos, hypot, pi, sin
from operator import itemgetter

BRAILLE = 0x2800
# Bit of the dot at (column, row) of a cell, by Unicode's numbering of braille dots.
DOT_BITS = ((0x01, 0x02, 0x04, 0x40), (0x08, 0x10, 0x20, 0x80))
BAND_INNER = 0.76  # of the radius
CIRCLE_RADIUS = 0.62  # of the radius
HEALTH_COLOURS = {
    "full": "green",
    "moved": "cyan",
    "moving": "cyan",
    "degraded": "yellow",
    "unavailable": "red",
    "unknown": "bright_black",
}
TURN = 2 * pi
MIN_ROWS_WITH_NAMES = 8
MIN_ARC_DOTS = 5.0
"""An arc shorter than this many dots, as with hundreds of peers, gets neither a gap nor a label."""


@dataclass(frozen=True, slots=True)
class Arc:
    """One peer's part of the band. `share`s sum to 1; `texture` is solid, chequered or hollow."""

    label: str
    colour: str
    share: float
    texture: str = "solid"
    name: str = ""


@dataclass(frozen=True, slots=True)
class Cell:
    """One character of the drawing and its colour ("" is the terminal's own)."""

    char: str = " "
    colour: str = ""


Drawing = list[list[Cell]]


def texture_of(state: str) -> str:
    if state == "alive":
        return "solid"
    return "hollow" if state in ("dead", "left") else "chequered"


def draw(
    width: int,
    height: int,
    arcs: Sequence[Arc],
    health: Sequence[str],
    middle: Sequence[str],
    *,
    braille: bool,
) -> Drawing:
    """The ring as `height` rows of `width` cells; blank if either is below 3.

    `health` has the class of the partitions ("full", "degraded", ...) for each of equal parts of the circle, clockwise
    from the top. `middle` are short lines written in the centre. Without `braille` the band is made of the peers'
    labels ('?' where chequered, 'x' where hollow), and `health` is not drawn. The peers' names stand beside
    their arcs if the circle need not shrink much for that.
    """
    cells = [[Cell() for _ in range(width)] for _ in range(height)]
    if width < 3 or height < 3:
        return cells
    margin = 1 + max((len(arc.name) for arc in arcs), default=0)
    rows_with_names = min(height, width // 2 - margin)
    has_names = rows_with_names >= max(len(arcs), MIN_ROWS_WITH_NAMES, height * 3 // 4)
    rows = rows_with_names if has_names else height
    circle = cells[(height - rows) // 2 :][:rows]
    if braille:
        _draw_dots(circle, arcs, health)
    else:
        _draw_labels(circle, arcs)
    if has_names:
        _write_names(circle, arcs)
    _write_middle(circle, middle)
    return cells


def _draw_dots(cells: Drawing, arcs: Sequence[Arc], health: Sequence[str]) -> None:
    """Draw the band and the thin circle in braille, and label the arcs."""
    height, width = len(cells), len(cells[0])
    radius, middle_x, middle_y = _geometry(width * 2, height * 4)
    bounds = _bounds(arcs)
    for row in range(height):
        for column in range(width):
            bits, colour = 0, ""
            for dx in range(2):
                for dy in range(4):
                    x, y = column * 2 + dx, row * 4 + dy
                    dot_colour = _dot(x, y, x - middle_x, y - middle_y, radius, arcs, bounds, health)
                    if dot_colour is not None:
                        bits |= DOT_BITS[dx][dy]
                        colour = dot_colour
            if bits:
                cells[row][column] = Cell(chr(BRAILLE + bits), colour)
    label_radius = (1 + BAND_INNER) / 2 * radius
    for arc, (start, end) in zip(arcs, bounds, strict=True):
        if (end - start) * TURN * label_radius < MIN_ARC_DOTS:
            continue
        angle = (start + end) / 2 * TURN
        column, row = (
            int((middle_x + label_radius * sin(angle)) / 2),
            int((middle_y - label_radius * cos(angle)) / 4),
        )
        if 0 <= row < height and 0 <= column < width:
            cells[row][column] = Cell(arc.label, arc.colour)


def _dot(
    x: int,
    y: int,
    dx: float,
    dy: float,
    radius: float,
    arcs: Sequence[Arc],
    bounds: Sequence[tuple[float, float]],
    health: Sequence[str],
) -> str | None:
    """The colour of the dot at (x, y), which lies (dx, dy) dots from the centre; None where nothing is drawn."""
    distance = hypot(dx, dy)
    turn = (atan2(dx, -dy) % TURN) / TURN
    if BAND_INNER * radius <= distance <= radius and arcs:
        index = _arc_at(turn, bounds)
        start, end = bounds[index]
        broad = (end - start) * TURN * distance >= MIN_ARC_DOTS
        if len(arcs) > 1 and broad and min(turn - start, end - turn) * TURN * distance < 0.9:
            return None  # the gap between two arcs
        arc = arcs[index]
        edge = distance > radius - 1 or distance < BAND_INNER * radius + 1
        if arc.texture == "hollow" and not edge:
            return None
        if arc.texture == "chequered" and (x + y) % 2:
            return None
        return arc.colour
    if abs(distance - CIRCLE_RADIUS * radius) <= 0.55 and health:
        mark = health[min(int(turn * len(health)), len(health) - 1)]
        if mark == "unavailable" or (mark not in ("full", "moved") and (x + y) % 2):
            return None
        return HEALTH_COLOURS.get(mark, "")
    return None


def _draw_labels(cells: Drawing, arcs: Sequence[Arc]) -> None:
    height, width = len(cells), len(cells[0])
    radius, middle_x, middle_y = _geometry(width, height * 2)
    bounds = _bounds(arcs)
    for row in range(height):
        for column in range(width):
            dx, dy = column - middle_x, row * 2 + 0.5 - middle_y
            if not arcs or not 0.7 * radius <= hypot(dx, dy) <= radius + 0.25:
                continue
            turn = (atan2(dx, -dy) % TURN) / TURN
            arc = arcs[_arc_at(turn, bounds)]
            plain = {"solid": arc.label, "chequered": "?", "hollow": "x"}[arc.texture]
            cells[row][column] = Cell(plain, arc.colour)


def _write_names(cells: Drawing, arcs: Sequence[Arc]) -> None:
    """Write each name beside its arc. A row has room for one on each side."""
    height = len(cells)
    taken = set()
    for arc, (start, end) in zip(arcs, _bounds(arcs), strict=True):
        angle = (start + end) / 2 * TURN
        row = int((1 - (1 + BAND_INNER) / 2 * cos(angle)) * height / 2)
        is_right = angle <= pi
        drawn = [column for column, cell in enumerate(cells[row]) if cell.char != " "]
        if drawn and (row, is_right) not in taken:
            taken.add((row, is_right))
            first = drawn[-1] + 2 if is_right else drawn[0] - 1 - len(arc.name)
            cells[row][first : first + len(arc.name)] = map(Cell, arc.name)


def _write_middle(cells: Drawing, lines: Sequence[str]) -> None:
    height, width = len(cells), len(cells[0])
    room = int(min(width, height * 2) * (CIRCLE_RADIUS - 0.12))
    first = (height - len(lines)) // 2
    if any(len(text) > room for text in lines):
        return
    for offset, text in enumerate(lines):
        start = (width - len(text)) // 2
        for index, char in enumerate(text):
            if 0 <= first + offset < height:
                cells[first + offset][start + index] = Cell(char)


def _geometry(width: int, height: int) -> tuple[float, float, float]:
    return min(width, height) / 2 - 0.5, (width - 1) / 2, (height - 1) / 2


def _arc_at(turn: float, bounds: Sequence[tuple[float, float]]) -> int:
    """The index of the arc at this fraction of a turn; the last arc where rounding leaves a gap."""
    return min(bisect_right(bounds, turn, key=itemgetter(1)), len(bounds) - 1)


def _bounds(arcs: Sequence[Arc]) -> list[tuple[float, float]]:
    """The beginning and the end of each arc, as fractions of a turn."""
    bounds, start = [], 0.0
    for arc in arcs:
        bounds.append((start, start + arc.share))
        start += arc.share
    return bounds
