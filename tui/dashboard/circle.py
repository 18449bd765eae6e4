"""The ring as dots: a band of arcs, one a peer, around a thin circle of partitions. Pure.

A braille cell is 2 dots wide and 4 high, and a terminal's cell is about twice as high as wide, so dots are square. The
band shows how much each peer owns: solid for a peer that answers, chequered for a suspect, hollow for a dead one. The
thin circle shows the partitions by position: solid where every owner is up, dotted where an owner is missing or copies
are on their way, open where no majority of the owners is up. So nothing depends on colour. Where braille cannot be
written, the band is made of the peers' labels.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from math import atan2, cos, hypot, pi, sin
from operator import itemgetter

BRAILLE = 0x2800
# Bit of the dot at (column, row) of a cell, by Unicode's numbering of braille dots.
DOT_BITS = ((0x01, 0x02, 0x04, 0x40), (0x08, 0x10, 0x20, 0x80))
BAND_INNER = 0.76  # of the radius
CIRCLE_AT = 0.62  # of the radius
HEALTH_COLOURS = {
    "full": "green",
    "moved": "cyan",
    "moving": "cyan",
    "degraded": "yellow",
    "unavailable": "red",
    "unknown": "bright_black",
}
TURN = 2 * pi
BROAD = 5.0
"""Length in dots that an arc needs for a gap beside it and a label on it. With hundreds of peers the arcs are shorter
and have neither."""


@dataclass(frozen=True, slots=True)
class Arc:
    """One peer's part of the band. `share`s sum to 1; `texture` is solid, chequered or hollow."""

    label: str
    colour: str
    share: float
    texture: str = "solid"


@dataclass(frozen=True, slots=True)
class Cell:
    """One character of the drawing and its colour ("" is the terminal's own)."""

    char: str = " "
    colour: str = ""


Drawing = list[list[Cell]]


def texture_of(state: str) -> str:
    """How the arc of a peer in this state is filled: "solid" if it lives, "hollow" if it is dead or has left, and
    "chequered" if it is suspect or its state is unknown."""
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
    labels ('?' where chequered, 'x' where hollow), and `health` is not drawn.
    """
    cells = [[Cell() for _ in range(width)] for _ in range(height)]
    if width < 3 or height < 3:
        return cells
    if braille:
        _draw_dots(cells, arcs, health)
    else:
        _draw_labels(cells, arcs)
    _write_middle(cells, middle)
    return cells


def _draw_dots(cells: Drawing, arcs: Sequence[Arc], health: Sequence[str]) -> None:
    """Draw the band and the thin circle with braille dots, and label each arc that is at least BROAD long."""
    height, width = len(cells), len(cells[0])
    radius, middle_x, middle_y = _geometry(width * 2, height * 4)
    bounds = _bounds(arcs)
    for row in range(height):
        for column in range(width):
            bits, colour = 0, ""
            for dx in range(2):
                for dy in range(4):
                    x, y = column * 2 + dx, row * 4 + dy
                    found = _dot(x, y, x - middle_x, y - middle_y, radius, arcs, bounds, health)
                    if found is not None:
                        bits |= DOT_BITS[dx][dy]
                        colour = found
            if bits:
                cells[row][column] = Cell(chr(BRAILLE + bits), colour)
    at = (1 + BAND_INNER) / 2 * radius
    for arc, (start, end) in zip(arcs, bounds, strict=True):
        if (end - start) * TURN * at < BROAD:
            continue
        angle = (start + end) / 2 * TURN
        column, row = int((middle_x + at * sin(angle)) / 2), int((middle_y - at * cos(angle)) / 4)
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
    """The colour of the dot at (x, y), whose offset from the centre is (dx, dy); None where nothing is drawn. All
    lengths are in dots."""
    distance = hypot(dx, dy)
    turn = (atan2(dx, -dy) % TURN) / TURN
    if BAND_INNER * radius <= distance <= radius and arcs:
        index = _arc_at(turn, bounds)
        start, end = bounds[index]
        broad = (end - start) * TURN * distance >= BROAD
        if len(arcs) > 1 and broad and min(turn - start, end - turn) * TURN * distance < 0.9:
            return None  # the gap between two arcs
        arc = arcs[index]
        edge = distance > radius - 1 or distance < BAND_INNER * radius + 1
        if arc.texture == "hollow" and not edge:
            return None
        if arc.texture == "chequered" and (x + y) % 2:
            return None
        return arc.colour
    if abs(distance - CIRCLE_AT * radius) <= 0.55 and health:
        mark = health[min(int(turn * len(health)), len(health) - 1)]
        if mark == "unavailable" or (mark not in ("full", "moved") and (x + y) % 2):
            return None
        return HEALTH_COLOURS.get(mark, "")
    return None


def _draw_labels(cells: Drawing, arcs: Sequence[Arc]) -> None:
    """Without braille: fill each arc of the band with its peer's label, or with '?' if it is chequered and 'x' if it is
    hollow."""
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


def _write_middle(cells: Drawing, lines: Sequence[str]) -> None:
    """Write the lines into the centre, unless one is too long for the room inside the circle."""
    height, width = len(cells), len(cells[0])
    room = int(min(width, height * 2) * (CIRCLE_AT - 0.12))
    first = (height - len(lines)) // 2
    if any(len(text) > room for text in lines):
        return
    for offset, text in enumerate(lines):
        start = (width - len(text)) // 2
        for index, char in enumerate(text):
            if 0 <= first + offset < height:
                cells[first + offset][start + index] = Cell(char)


def _geometry(width: int, height: int) -> tuple[float, float, float]:
    """(radius, centre x, centre y) of the largest circle in `width` × `height` dots."""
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
