"""Arranges every copy of every partition in the lanes of the map. Pure.

In the order of their hashes, neighbouring partitions have unrelated owners, which looks like noise. So partitions with
the same owners are put side by side, and a peer keeps to one band where it can. Under an erasure code, the fragments take
the place of the copies.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from operator import ne
from typing import NamedTuple

from peer.status.placement.partitions import Ownership
from tui.partitions.owners import Moves

NOBODY = ""
"""In place of a member's id: the seat is vacant, or the owner is not known."""
MIN_GROUP_COLUMNS = 3
"""Bands are legible if each set of owners gets this many columns on average."""
Row = tuple[str, ...]
Groups = Mapping[tuple[Row, Row], Sequence[int]]
"""The partitions, grouped by the member in each band before and after the current move."""


class Copy(NamedTuple):
    """`giver` is None unless the copy has yet to move to `member`."""

    partition: int
    member: str
    giver: str | None = None


def groups_of(table: Ownership, moves: Moves, members: Sequence[str]) -> Groups:
    """Group the partitions by their owners. Members that are early in `members` choose their band first."""
    order = {member: index for index, member in enumerate(members)}
    old = table.before or table.former
    width = max(1, (table.seats or table.now).width)
    groups = defaultdict(list)
    for partition in range(table.partitions):
        now = [holder[0] for holder in table.holders(partition) or table.owners(partition) if holder]
        if table.seats is None:
            givers = {move.taker: move.giver or NOBODY for move in moves.get(partition, ())}
        else:  # The former holders are not reported, but all seats of a new member have moved.
            givers = {member: NOBODY for member in now if old and not old.held[member]}
        row = [(NOBODY, NOBODY)] * width
        free, displaced = list(range(width)), []
        pairs = [(givers.get(member, member), member) for member in now]
        for index, pair in sorted((order.get(pair[0] or pair[1], len(order)), pair) for pair in pairs):
            if index in free:
                row[index] = pair
                free.remove(index)
            else:
                displaced.append(pair)
        for band, pair in zip(free, displaced, strict=False):
            row[band] = pair
        before, after = zip(*row, strict=True)
        groups[before, after].append(partition)
    keys = sorted(groups, key=lambda key: [order.get(member, len(order)) for member in key[0] + key[1]])
    return {key: groups[key] for key in keys}


def bands_fit(groups: Groups, width: int, height: int) -> bool:
    """Whether the bands, and the line of health below them, are legible in so many columns and lines."""
    return 0 < len(groups) * MIN_GROUP_COLUMNS <= width and all(len(row) < height for row, _ in groups)


def bands_of(groups: Groups, ranks: bytes, pending: Collection[int]) -> list[list[Copy]]:
    """A lane for each replica. All have the partitions in the same order."""
    rest, columns = list(groups), []
    while rest:
        before, after = rest.pop(0)
        for partition in sorted(groups[before, after], key=lambda part: (part in pending, ranks[part])):
            columns.append(_copies(partition, before, after, pending))
        # The most similar group comes next, so that runs of one colour continue.
        differences = {key: sum(map(ne, key[0] + key[1], before + after)) for key in rest}
        rest.sort(key=differences.__getitem__)
    return [list(band) for band in zip(*columns, strict=True)]


def bars_of(
    groups: Groups, ranks: bytes, pending: Collection[int], members: Sequence[str], height: int
) -> list[list[Copy]]:
    """A lane for each member, with its healthiest copies first. Members share lanes if there are more than `height`."""
    held: dict[str, list[Copy]] = {member: [] for member in members}
    for (before, after), partitions in groups.items():
        for partition in partitions:
            for copy in _copies(partition, before, after, pending):
                held.setdefault(copy.member, []).append(copy)
    bars = [
        sorted(copies, key=lambda copy: (copy.giver is not None, copy.giver, ranks[copy.partition]))
        for copies in held.values()
        if copies
    ]
    per_lane = max(1, -(-len(bars) // max(1, height)))
    return [
        [copy for bar in bars[first : first + per_lane] for copy in bar]
        for first in range(0, len(bars), per_lane)
    ]


def _copies(partition: int, before: Row, after: Row, pending: Collection[int]) -> list[Copy]:
    return [
        Copy(partition, member, giver if giver != member and partition in pending else None)
        for giver, member in zip(before, after, strict=True)
    ]


def cells_of(lanes: Sequence[list[Copy]], width: int) -> list[list[list[Copy]]]:
    """Cut each lane into cells, scaled so that the longest has `width` cells. A copy may span several cells."""
    longest = max(map(len, lanes), default=0)
    bounds = [(x * longest // width, (x + 1) * longest // width) for x in range(width)]
    return [
        [lane[start : max(end, start + 1)] for start, end in bounds if start < len(lane)] for lane in lanes
    ]
