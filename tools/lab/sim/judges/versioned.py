"""Checks whether the history of one key with versions is linearizable.

The key's state is the sequence of its versions, in the order in which they became current; the last one is current. Each
operation needs one instant between its call and its answer, so that all of them, executed in that order, give the answers
that were really given. An operation without an answer may take effect at any time after its call, once, or never.

The search is that of `linear`, without its shortcuts for unknown operations: there a later write hides an earlier one, here
both remain. Instead it relies on a promise, which is checked in this way:

ORDER-1  The ids of versions have the order in which they became current. This holds between null versions and others, but
    not among null versions, as a bucket that never kept versions does not order them.
"""

import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from tools.lab.sim.judges import linear
from tools.lab.sim.judges.linear import MAX_STEPS, Undecided

NULL_NAME = "null"
NEVER = math.inf
"""The end of an operation that got no answer."""


class Version(NamedTuple):
    """`content` and `tags` are all that a reader sees of a version."""

    id: str
    content: str = ""
    tags: str = ""
    marker: bool = False  # a delete marker
    null: bool = False  # replaces the null version there is

    def __repr__(self) -> str:
        words = (
            ["marker"] * self.marker + [self.id] + [f"({NULL_NAME})"] * self.null + [self.content, self.tags]
        )
        return " ".join(word for word in words if word)

    def is_named(self, name: str) -> bool:
        """Whether `name` is this version's id, or "null" for a null version."""
        return self.id == name or (self.null and name == NULL_NAME)


State = tuple[Version, ...]


def find(state: State, name: str | None) -> Version | None:
    """The version with this id, even a delete marker; for "null", the null version. Without a name, the current version
    unless that is a delete marker. None if there is none."""
    if name is None:
        return state[-1] if state and not state[-1].marker else None
    return next((version for version in state if version.is_named(name)), None)


class Write(NamedTuple):
    """Adds a new current version; with `if_absent` only if there is no object."""

    version: Version
    if_absent: bool = False

    def after(self, state: State) -> State | None:
        """The state with `version` as the current one; a null version drops the former null version. None (impossible)
        if `if_absent` is set and there is a current object."""
        if self.if_absent and find(state, None) is not None:
            return None
        if self.version.null:
            state = tuple(version for version in state if not version.null)
        return (*state, self.version)


class Remove(NamedTuple):
    """Removes a version for good. Two operations that remove the same version may both report success."""

    name: str

    def after(self, state: State) -> State | None:
        """The state without the named version, whether or not it existed; never None."""
        return tuple(version for version in state if not version.is_named(self.name))


class Expire(NamedTuple):
    """Removes an old version for good, never the current one."""

    name: str

    def after(self, state: State) -> State | None:
        """The state without the named version; None (impossible) if that is the current one."""
        current = bool(state) and state[-1].is_named(self.name)
        return None if current else Remove(self.name).after(state)


class Retag(NamedTuple):
    """Replaces the tags of the version `name`, or of the current one if `name` is None. `found`: whether it existed;
    None if that is not known. Delete markers have no tags."""

    name: str | None
    tags: str
    found: bool | None = None

    def after(self, state: State) -> State | None:
        """The state with the version's tags replaced, if it exists; None if `state` contradicts `found`. A delete
        marker counts as absent."""
        there = find(state, self.name)
        if there is not None and there.marker:
            there = None
        if self.found is not None and (there is not None) != self.found:
            return None
        return tuple(version._replace(tags=self.tags) if version is there else version for version in state)


class Read(NamedTuple):
    """A read of the version `name`, or of the current one if `name` is None. `found` is its answer; None for absent."""

    name: str | None
    found: Version | None

    def after(self, state: State) -> State | None:
        """The unchanged state if the read would return `found` in it; else None (impossible)."""
        return state if find(state, self.name) == self.found else None


class Refused(NamedTuple):
    """A write that required that there is no object was refused, because there was one."""

    def after(self, state: State) -> State | None:
        """The unchanged state if it has a current object; else None (impossible)."""
        return None if find(state, None) is None else state


class ReadAll(NamedTuple):
    """Finds exactly these versions, oldest first."""

    found: State

    def after(self, state: State) -> State | None:
        """The unchanged state if it equals `found`; else None (impossible)."""
        return state if state == self.found else None


Act = Write | Remove | Expire | Retag | Read | Refused | ReadAll
READS = (Read, Refused, ReadAll)


@dataclass(frozen=True, slots=True)
class Op:
    """One operation."""

    act: Act
    start: float
    end: float = NEVER
    client: str = ""

    def __str__(self) -> str:
        end = "..." if self.end == NEVER else f"{self.end:g}"
        return f"[{self.start:g} {end}] {self.client}: {self.act}"


Verdict = linear.Verdict[Op, State]


def check(history: Iterable[Op], initial: State = (), max_steps: int = MAX_STEPS) -> Verdict:
    """Check whether the history of one key is linearizable, with version ids ordered as ORDER-1 requires. `initial`:
    its versions beforehand, oldest first. An unanswered change takes effect once or never; an unanswered read is
    ignored. Raises Undecided after searching `max_steps` configurations."""
    ops = sorted(
        (op for op in history if op.end < NEVER or not isinstance(op.act, READS)),
        key=lambda op: (op.end == NEVER, op.start, op.end),
    )
    return _Search(ops, max_steps).run(initial)


_Move = tuple[list[int], int, State]
"""(indexes of the operations that this move places, bit set of all placed ones, the versions afterwards)"""


class _Search:
    """A depth-first search. `placed` is the set of operations that have an instant, as bits."""

    def __init__(self, ops: Sequence[Op], max_steps: int) -> None:
        """`ops`: first those with an answer, then those without, each in the order of their calls."""
        self.ops = ops
        self.answered = sum(op.end < NEVER for op in ops)
        seen = {version.id for op in ops for version in found_by(op.act)}
        writes = [(index, op.act.version) for index, op in enumerate(ops) if isinstance(op.act, Write)]
        needed = {*range(self.answered), *(index for index, version in writes if version.id in seen)}
        self.needed = _bits(needed)
        self.before = {
            index: _bits(
                other
                for other, earlier in writes
                if other in needed and earlier.id < version.id and not (earlier.null and version.null)
            )
            for index, version in writes
        }
        """For each write, the writes that must come before it (ORDER-1)."""
        self.reads = [_reads(op.act) for op in ops]
        self.failed: set[tuple[int, State]] = set()
        self.max_steps = max_steps

    def run(self, initial: State) -> Verdict:
        """Search for an order of the operations that explains all answers, starting from the versions `initial`. Raises
        Undecided after `max_steps` configurations."""
        start = self._with_reads(0, initial)
        path = start[0].copy()
        longest, best = path.copy(), start
        stack = [(self._moves(*start[1:]), len(path))]
        while stack and best[1] & self.needed != self.needed:
            moves, length = stack[-1]
            del path[length:]
            move = next(moves, None)
            if move is None:
                stack.pop()
                continue
            path += move[0]
            # A dead end may be longer than a complete order, as it may hold more unanswered operations.
            if len(path) > len(longest) or move[1] & self.needed == self.needed:
                longest, best = path.copy(), move
            stack.append((self._moves(*move[1:]), len(path)))
        _, placed, state = best
        ok = placed & self.needed == self.needed
        return Verdict(ok, self._named(longest), state, () if ok else self._named(self._ready(placed)))

    def _named(self, path: Iterable[int]) -> tuple[Op, ...]:
        """The operations at these indices of `ops`."""
        return tuple(self.ops[index] for index in path)

    def _moves(self, placed: int, state: State) -> Iterator[_Move]:
        """Every next configuration: one possible change that keeps ORDER-1, and all reads that can follow it directly.
        Adds this configuration to `failed`, and yields nothing if it was there already. Raises Undecided after
        `max_steps` configurations."""
        if (placed, state) in self.failed:
            return
        self.failed.add((placed, state))
        if len(self.failed) > self.max_steps:
            raise Undecided(f"no verdict on {len(self.ops)} operations within {self.max_steps} steps")
        for index in self._ready(placed):
            if not self.before.get(index, 0) & ~placed:
                after = self.ops[index].act.after(state)
                if after is not None:
                    reads, now, _ = self._with_reads(placed | 1 << index, after)
                    yield [index, *reads], now, after

    def _with_reads(self, placed: int, state: State) -> _Move:
        """Place all reads that may come next and whose answers fit `state`. They change nothing, so there is no reason
        to place them later."""
        path: list[int] = []
        while True:
            ready = self._ready(placed)
            reads = [
                index for index in ready if self.reads[index] and self.ops[index].act.after(state) == state
            ]
            if not reads:
                return path, placed, state
            path += reads
            placed |= _bits(reads)

    def _ready(self, placed: int) -> list[int]:
        """The indexes of the operations that may come next, as no other unplaced one precedes them. Those without an
        answer are last, because most of them never took effect."""
        found, bound = [], NEVER
        index = (~placed & (placed + 1)).bit_length() - 1  # the first one that is not placed
        while index < self.answered and (op := self.ops[index]).start <= bound:
            if not placed >> index & 1:
                found.append(index)
                bound = min(bound, op.end)
            index += 1
        found.sort(key=lambda index: self.ops[index].end)
        for index in range(self.answered, len(self.ops)):
            if self.ops[index].start <= bound and not placed >> index & 1:
                found.append(index)
        return found


def _reads(act: Act) -> bool:
    """Whether the operation is a read, a refused write, or a retag that found nothing. These never change the state."""
    return isinstance(act, READS) or (isinstance(act, Retag) and act.found is False)


def _bits(indices: Iterable[int]) -> int:
    """A bit mask with the bits at these distinct indices set."""
    return sum(1 << index for index in indices)


def found_by(act: Act) -> State:
    """The versions that a Read or ReadAll returned; empty for any other operation."""
    if isinstance(act, ReadAll):
        return act.found
    return (act.found,) if isinstance(act, Read) and act.found is not None else ()
