"""Arranges every copy of every partition in the lanes of the map. Pure.

In the order of their hashes, neighbouring partitions have unrelated owners, which looks like noise. So partitions with
the same owners are put side by side, and a peer keeps to one band where it can. Under an erasure code, the fragments take
the place of the copies. Once the bands are drawn, they are not sorted anew: that would look as if all data had moved.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from operator import ne
from typing import NamedTuple

from tui.partitions.owners import Moves
from tui.partitions.ranks import Ownership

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


class Run(NamedTuple):
    """Neighbouring partitions that have the same member in each band, before and after the current move."""

    before: Row
    after: Row
    partitions: list[int]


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


def runs_of(groups: Groups, drawn: Sequence[Run], width: int, height: int) -> list[Run]:
    """The runs from left to right; none if bands would not be legible in so many columns and lines.

    Copies that have not moved keep the place that they have in `drawn`. Every change of the ring splits the runs
    further, so they are sorted anew once there are more of them than columns.
    """
    band_count = max((len(after) for _, after in groups), default=height)
    if band_count >= height:  # the health needs a line too
        return []
    same_bands = bool(drawn) and len(drawn[0].after) == band_count
    if same_bands and sum(len(run.partitions) for run in drawn) == sum(map(len, groups.values())):
        runs = _split(drawn, groups)
        if len(runs) <= width:
            return runs
    return _sorted_anew(groups) if len(groups) * MIN_GROUP_COLUMNS <= width else []


def _sorted_anew(groups: Groups) -> list[Run]:
    rest, runs = list(groups), []
    while rest:
        before, after = rest.pop(0)
        runs.append(Run(before, after, list(groups[before, after])))
        # The most similar group comes next, so that runs of one colour continue.
        differences = {key: sum(map(ne, key[0] + key[1], before + after, strict=False)) for key in rest}
        rest.sort(key=differences.__getitem__)
    return runs


def _split(drawn: Sequence[Run], groups: Groups) -> list[Run]:
    """Divide each run by the owners that its partitions have now. Equal neighbours become one run."""
    group_of = {partition: key for key, partitions in groups.items() for partition in partitions}
    runs: list[Run] = []
    for old in drawn:
        by_group = defaultdict(list)
        for partition in old.partitions:
            by_group[group_of[partition]].append(partition)
        parts = [_in_bands_of(old, Run(*key, partitions)) for key, partitions in by_group.items()]
        for part in sorted(parts, key=lambda run: list(map(ne, run.after, old.after, strict=False))):
            if runs and (runs[-1].before, runs[-1].after) == (part.before, part.after):
                runs[-1].partitions.extend(part.partitions)
            else:
                runs.append(part)
    return runs


def _in_bands_of(old: Run, new: Run) -> Run:
    """Put the members that stay into their bands of `old`, and the others into the bands that became free."""
    unplaced = list(zip(new.before, new.after, strict=True))
    placed = {}
    for band, member in enumerate(old.after):
        if pair := next((pair for pair in unplaced if pair[1] == member), None):
            placed[band] = pair
            unplaced.remove(pair)
    row = [placed.get(band) or unplaced.pop(0) for band in range(len(old.after))]
    before, after = zip(*row, strict=True)
    return Run(before, after, new.partitions)


def bands_of(runs: Sequence[Run], ranks: bytes, pending: Collection[int]) -> list[list[Copy]]:
    """A lane for each replica. All have the partitions in the same order."""
    columns = [
        _copies(partition, run.before, run.after, pending)
        for run in runs
        for partition in sorted(run.partitions, key=lambda part: (part in pending, ranks[part]))
    ]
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
