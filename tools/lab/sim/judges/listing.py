"""Checks that listing pages agree with the histories of their keys (promise P4).

A page says of every key in its range "present, with this value" or "absent". Each of these statements counts as a read of
the key that lasted as long as the page, and is checked for linearizability together with all other operations on the key.
There are two kinds of faults:

- P4: the page misses a key that was present throughout, or shows one that was absent throughout, in whatever order the other
  operations happened. One page alone contradicts the history.
- order: each page could be right by itself, but not all of them and the reads together: listings go back in time. Atoll's
  pages come from chosen states (SCAN-1 in peer/replication/registers/scan.py), so this is a fault, too.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from atoll.errors import Corrupt
from peer.replication.keys import OBJECT, UPLOAD
from peer.replication.registers.index import INDEX_TABLE, entry_of, index_key, kind_of
from peer.replication.value import decode_row
from tools.lab.sim.judges.linear import ABSENT, GET, OK, SEEN, Op, Verdict, check_key
from tools.lab.sim.machine.disk import SimDisk


@dataclass(frozen=True, slots=True)
class PageSeen:
    """A page as its client saw it, between the times `start` and `finish`. It covers the keys from `first` to `bound`
    inclusive, or to the end of the range if `bound` is None. The range ends before `end`, or has no end if that is
    None. An entry without a value shows only that the key is present. Of its `folders` it covers only the listed keys."""

    client: str
    start: float
    finish: float
    first: str
    end: str | None
    bound: str | None
    entries: tuple[tuple[str, str | None], ...]
    folders: tuple[str, ...] = ()

    def covers(self, key: str) -> bool:
        """Whether the key is in the page's range, listed or not."""
        return (
            key >= self.first
            and (self.bound is None or key <= self.bound)
            and (self.end is None or key < self.end)
            and (not key.startswith(self.folders) or key in dict(self.entries))
        )


@dataclass(frozen=True, slots=True)
class Fault:
    """A broken promise: `kind` is "P3", "P4", "order" or "page"; `text` is the contradiction."""

    kind: str
    key: str
    text: str


def is_indexed(disk: SimDisk) -> bool:
    """Whether the index has the right entry for each intact row, one for each damaged row, and no other (INDEX-2)."""
    entries = dict(disk.tables[INDEX_TABLE].items())
    for key, row in disk.tables["rows"].items():
        if OBJECT <= key[0] <= UPLOAD:
            entry = entries.pop(index_key(key), None)
            try:
                ballot, value, _ = decode_row(key, row)
                if entry != entry_of(key, ballot, kind_of(value))[1]:
                    return False
            except Corrupt:
                if entry is None:
                    return False
    return not entries


def shape_faults(page: PageSeen, keys: frozenset[str]) -> list[Fault]:
    """What is wrong with a page by itself: order, repetition, range, or entries that are not in `keys`, the keys that
    the run uses."""
    listed = [key for key, _ in page.entries]
    faults = []
    if listed != sorted(set(listed)):
        faults.append(Fault("page", "", f"keys out of order or repeated: {listed} in {page}"))
    for key in listed:
        if key not in keys:
            faults.append(Fault("page", key, f"a key that nobody ever wrote, in {page}"))
        elif not page.covers(key):
            faults.append(Fault("page", key, f"a key outside the page's range, in {page}"))
    return faults


def sentences(page: PageSeen, keys: Iterable[str]) -> list[Op]:
    """What the page says about each of `keys` that it covers, as reads that last as long as its request."""
    shown = dict(page.entries)
    who = f"{page.client} (listing)"
    ops = []
    for key in keys:
        if not page.covers(key):
            continue
        if key not in shown:
            ops.append(Op(who, SEEN, key, page.start, page.finish, ABSENT))
        elif shown[key] is None:
            ops.append(Op(who, SEEN, key, page.start, page.finish, OK))
        else:
            ops.append(Op(who, GET, key, page.start, page.finish, OK, output=shown[key]))
    return ops


def judge(history: Iterable[Op], pages: Sequence[PageSeen], keys: Iterable[str]) -> list[Fault]:
    """The faults of malformed pages, and one fault for each key whose history is not linearizable together with what
    the pages say about it. `keys` are all keys that operations may have touched; at first all are absent. Raises
    ValueError for a malformed operation, and Undecided if a search reaches its bound."""
    universe = sorted(set(keys))
    by_key: dict[str, list[Op]] = defaultdict(list)
    for op in history:
        by_key[op.key].append(op)
    listed: dict[str, list[Op]] = defaultdict(list)
    faults: list[Fault] = []
    known = frozenset(universe)
    for page in pages:
        faults += shape_faults(page, known)
        for op in sentences(page, universe):
            listed[op.key].append(op)
    for key in universe:
        verdict = check_key([*by_key[key], *listed[key]])
        if not verdict.ok:
            faults.append(_classify(key, by_key[key], listed[key], verdict))
    return faults


def _classify(key: str, ops: list[Op], listed: list[Op], together: Verdict[Op, str | None]) -> Fault:
    """The fault of a key whose `ops` and `listed`, the pages' reads, are not linearizable (the verdict `together`). Its
    kind is "P3" if `ops` alone are not, "P4" if one read of `listed` contradicts `ops`, and "order" if only several
    reads together do."""
    alone = check_key(ops)
    if not alone.ok:
        return Fault("P3", key, alone.explain())
    for op in listed:
        with_one = check_key([*ops, op])
        if not with_one.ok:
            return Fault("P4", key, f"{op} contradicts the history:\n{with_one.explain()}")
    return Fault("order", key, together.explain())
