"""Is the history of one key linearizable? (Wing and Gong 1993, with Lowe's memoisation, 2017.)

A history is a set of operations with invocation and response times. It is linearizable if every
operation can be given one instant between the two so that, executed in that order on a plain register,
each one answers what it really answered; refusals (404, 412) are answers like any other.

The search keeps a configuration (operations already placed, value of the register) and extends it by
any operation that no unplaced one precedes. Five observations keep it small; each preserves the verdict:

LINEAR-1  A read or refusal that may come next and is legal may be placed at once, without trying
    alternatives: it never changes anything, so every continuation stays legal without it. (Not so a
    delete that finds nothing now: placed later it may remove something.)
LINEAR-2  A configuration that failed once fails always, so it is remembered and not entered again.
LINEAR-3  An operation of unknown outcome never has to be placed. It is placed only where the very next
    operation is impossible without it: otherwise it can move behind that operation, or be dropped.
LINEAR-4  Having used fewer unknown operations is never worse. So a configuration fails if one with the same
    placed operations and value, and a subset of its used unknowns, has failed.
LINEAR-5  A value that no unplaced operation can write again must not be overwritten while an unplaced
    operation still has to find it. (Values are mostly written once, so this ends most dead ends.)
"""

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass

GET, SEEN, PUT, DELETE = "get", "seen", "put", "delete"
PUT_IF_ABSENT, PUT_IF_MATCH, DELETE_IF_MATCH = "put-if-absent", "put-if-match", "delete-if-match"
KINDS = (GET, SEEN, PUT, DELETE, PUT_IF_ABSENT, PUT_IF_MATCH, DELETE_IF_MATCH)

OK = "ok"  # done; a get's answer is `output`
ABSENT = "absent"  # 404: there was nothing (for a get an answer, for a condition a refusal)
MISMATCH = "mismatch"  # 412: there was something else (for put-if-absent: anything)
FAILED = "failed"  # the caller was told that nothing changed and nothing will
UNKNOWN = "unknown"  # may take effect at any time after `start`, once, or never

MAX_STEPS = 2_000_000


State = str | None  # a register's value


class Undecided(Exception):
    """The search reached its bound without a verdict."""


@dataclass(frozen=True, slots=True)
class Op:
    """One operation on one key. A value stands for itself and for its etag; None is absence.

    `end` is the time of the answer in the unit of `start`; it is ignored for an unknown outcome.
    """

    client: str
    kind: str
    key: str
    start: float
    end: float
    outcome: str = OK
    value: str | None = None  # what a put writes
    expect: str | None = None  # what a condition demands
    output: str | None = None  # what a get answered

    def __str__(self) -> str:
        """One line with times, client, operation and answer. An unknown outcome has "..." as its end."""
        text = f"{self.kind} {self.key}"
        if self.expect is not None:
            text += f" (if {self.expect})"
        if self.value is not None:
            text += f" := {self.value}"
        answer = repr(self.output) if self.kind == GET and self.outcome == OK else self.outcome
        end = "..." if self.outcome == UNKNOWN else f"{self.end:.6f}"
        return f"[{self.start:.6f} {end}] {self.client}: {text} -> {answer}"


@dataclass(frozen=True)
class Verdict[Placed, Held]:
    """If `ok`, `order` is one that explains every answer. Otherwise it is the longest order found, and none of the
    operations in `stuck` can follow it."""

    ok: bool
    order: tuple[Placed, ...]
    state: Held
    stuck: tuple[Placed, ...]

    def explain(self, last: int = 8) -> str:
        """The reason for a bad verdict: the `last` operations of the longest order, the value after it, and the
        operations that cannot follow. "linearizable" for a good verdict."""
        if self.ok:
            return "linearizable"
        lines = [f"not linearizable: after {len(self.order)} operations, ending"]
        lines += [f"    {op}" for op in self.order[-last:]]
        lines.append(f"  the value is {self.state!r} and none of these can come next:")
        lines += [f"    {op}" for op in self.stuck]
        return "\n".join(lines)


Move = tuple[int, int, State, tuple[Op, ...]]  # placed, used, value, the operations that led there
ILLEGAL = object()


def _next_state(op: Op, state: State) -> object:
    """The register's value after `op` runs on `state`; ILLEGAL if its recorded answer is impossible there. An UNKNOWN
    write is treated as successful. `op` must be neither FAILED nor an UNKNOWN read."""
    kind, done = op.kind, op.outcome in (OK, UNKNOWN)
    if kind == GET:
        return state if state == (op.output if op.outcome == OK else None) else ILLEGAL
    if kind == SEEN:
        return state if (state is not None) == (op.outcome == OK) else ILLEGAL
    if kind == PUT:
        return op.value
    if kind == DELETE:
        return None
    if kind == PUT_IF_ABSENT:
        if state is None:
            return op.value if done else ILLEGAL
        return ILLEGAL if done else state
    if state is None:
        return state if op.outcome == ABSENT else ILLEGAL
    if state == op.expect:
        return (op.value if kind == PUT_IF_MATCH else None) if done else ILLEGAL
    return state if op.outcome == MISMATCH else ILLEGAL


def _validate(op: Op) -> None:
    """Raise ValueError if an operation is malformed: there is no such kind, the kind cannot have this outcome, or it is
    answered before it starts."""
    allowed = {
        GET: (OK, ABSENT),
        SEEN: (OK, ABSENT),
        PUT: (OK,),
        DELETE: (OK,),
        PUT_IF_ABSENT: (OK, MISMATCH),
        PUT_IF_MATCH: (OK, ABSENT, MISMATCH),
        DELETE_IF_MATCH: (OK, ABSENT, MISMATCH),
    }
    if op.kind not in allowed or op.outcome not in (*allowed[op.kind], FAILED, UNKNOWN):
        raise ValueError(f"no such operation or outcome: {op}")
    if op.outcome != UNKNOWN and op.end < op.start:
        raise ValueError(f"answered before it was asked: {op}")


def _writes(op: Op) -> State:
    """The value that a put wrote or may have written; None for a refused or failed put, and for other operations."""
    return op.value if op.outcome in (OK, UNKNOWN) else None


def _finds(op: Op) -> State:
    """The value that a successful get returned, or that a successful conditional operation required; otherwise None."""
    return (op.output if op.kind == GET else op.expect) if op.outcome == OK else None


def _masks(ops: Sequence[Op], value_of: Callable[[Op], State]) -> dict[str, int]:
    """Value -> the set of operations for which `value_of` returns it, as bits. None is left out."""
    masks: dict[str, int] = {}
    for index, op in enumerate(ops):
        value = value_of(op)
        if value is not None:
            masks[value] = masks.get(value, 0) | 1 << index
    return masks


class _Search:
    """Depth-first search over configurations; `placed` and `used` are bit sets over `known` and `unknown`, the
    operations of known and of unknown outcome. FAILED operations and UNKNOWN reads are left out."""

    def __init__(self, ops: Sequence[Op], max_steps: int) -> None:
        """Sort the operations of one key by start, and index which of them write or need each value."""
        known = [op for op in ops if op.outcome not in (UNKNOWN, FAILED)]
        self.known = sorted(known, key=lambda op: (op.start, op.end))
        self.pure = [op.kind in (GET, SEEN) or op.outcome != OK for op in self.known]
        writes = (op for op in ops if op.outcome == UNKNOWN and op.kind not in (GET, SEEN))
        self.unknown = sorted(writes, key=lambda op: op.start)
        self.writers, self.late_writers = _masks(self.known, _writes), _masks(self.unknown, _writes)
        self.finders = _masks(self.known, _finds)
        self.all_placed = (1 << len(self.known)) - 1
        self.failed: dict[tuple[int, State], list[int]] = {}
        self.max_steps = max_steps
        self.steps = 0
        self.path: list[Op] = []
        self.best_length = -1
        self.best: tuple[tuple[Op, ...], State, tuple[Op, ...]] = ((), None, ())

    def candidates(self, placed: int) -> tuple[list[int], float]:
        """(indexes, bound): the unplaced known operations that no other unplaced one precedes, and their earliest end.
        The operation placed next must not start after `bound`."""
        index = (~placed & (placed + 1)).bit_length() - 1  # first zero bit
        known, found, bound = self.known, [], math.inf
        while index < len(known):
            op = known[index]
            if op.start > bound:
                break
            if not placed >> index & 1:
                found.append(index)
                bound = min(bound, op.end)
            index += 1
        return [i for i in found if known[i].start <= bound], bound

    def settle(self, placed: int, state: State) -> tuple[int, list[int], float]:
        """LINEAR-1: place legal reads and refusals until there are none, and append them to `path`. Returns the new
        `placed`, followed by its `candidates`."""
        while True:
            ready, bound = self.candidates(placed)
            before = placed
            for i in ready:
                if self.pure[i] and _next_state(self.known[i], state) == state:
                    placed |= 1 << i
                    self.path.append(self.known[i])
            if placed == before:
                return placed, ready, bound

    def seen_failing(self, placed: int, used: int, state: State) -> bool:
        """Whether the configuration is known to fail (LINEAR-2, LINEAR-4). If not, it is recorded as failing now; that
        is safe, as a success ends the search."""
        masks = self.failed.setdefault((placed, state), [])
        if any(mask & used == mask for mask in masks):
            return True
        masks[:] = [mask for mask in masks if mask & used != used]
        masks.append(used)
        return False

    def lost(self, value: State, placed: int, used: int) -> bool:
        """LINEAR-5: whether an unplaced operation must still find `value`, while no remaining operation can write it
        again. Always False for None (absence)."""
        return bool(
            value is not None
            and self.finders.get(value, 0) & ~placed
            and not self.writers.get(value, 0) & ~placed
            and not self.late_writers.get(value, 0) & ~used
        )

    def moves(self, ready: list[int], bound: float, placed: int, used: int, state: State) -> Iterator[Move]:
        """Every next configuration that LINEAR-5 allows: one known operation, after the unknown ones it needs
        (LINEAR-3). `ready` and `bound` are the result of `candidates`."""
        for i in ready:
            after, now = _next_state(self.known[i], state), placed | 1 << i
            if after is not ILLEGAL and not (after != state and self.lost(state, now, used)):
                yield now, used, after, (self.known[i],)  # type: ignore[misc]
        for before, after, used_now, chain in self.chains(ILLEGAL, state, bound, placed, used, ()):
            for i in ready:
                op = self.known[i]
                if _next_state(op, before) is ILLEGAL:
                    last, now = _next_state(op, after), placed | 1 << i
                    if last is not ILLEGAL and not (last != after and self.lost(after, now, used_now)):
                        yield now, used_now, last, (*chain, op)  # type: ignore[misc]

    def chains(
        self, before: object, state: State, bound: float, placed: int, used: int, chain: tuple[Op, ...]
    ) -> Iterator[tuple[State, State, int, tuple[Op, ...]]]:
        """Yield each way to extend `chain` by unused operations of unknown outcome that start by `bound`. Each must
        change the value, and must be impossible without the one before it (LINEAR-3). Ways that LINEAR-5 rules out are
        skipped. Of equal operations only the earliest is tried.

        `state` is the value after `chain`, `before` the value before its last operation; ILLEGAL if it is empty. Each
        item is (value before the last operation, value after it, new `used`, the extended chain).
        """
        tried = set()
        for j, op in enumerate(self.unknown):
            if op.start > bound:
                break
            effect = (op.kind, op.value, op.expect)
            if used >> j & 1 or effect in tried:
                continue  # among equal ones the earliest will do
            tried.add(effect)
            after = _next_state(op, state)
            if after is ILLEGAL or after == state:
                continue
            if before is not ILLEGAL and _next_state(op, before) is not ILLEGAL:  # type: ignore[arg-type]
                continue
            now = used | 1 << j
            if self.lost(state, placed, now):
                continue
            yield state, after, now, (*chain, op)  # type: ignore[misc]
            yield from self.chains(state, after, bound, placed, now, (*chain, op))  # type: ignore[arg-type]

    def enter(self, placed: int, used: int, state: State) -> Iterator[Move] | None:
        """Visit a configuration: `settle` it, and update `best`. Returns its moves; an empty iterator if it is known to
        fail; None if all known operations are placed, which is success. Raises Undecided after `max_steps`
        configurations."""
        self.steps += 1
        if self.steps > self.max_steps:
            raise Undecided(f"no verdict on {len(self.known)} operations within {self.max_steps} steps")
        placed, ready, bound = self.settle(placed, state)
        # A dead end may be longer than a complete order, as it may hold more unknown operations.
        if len(self.path) > self.best_length or placed == self.all_placed:
            self.best_length = len(self.path)
            self.best = (tuple(self.path), state, tuple(self.known[i] for i in ready))
        if placed == self.all_placed:
            return None
        if self.seen_failing(placed, used, state):
            return iter(())
        return self.moves(ready, bound, placed, used, state)

    def run(self, initial: State) -> bool:
        """Whether there is an order of the operations that explains all answers. `path` then holds it. Raises Undecided
        after `max_steps` configurations."""
        stack: list[tuple[Iterator[Move], int]] = []
        found = self.enter(0, 0, initial)
        while found is not None:
            stack.append((found, len(self.path)))
            while stack:
                moves, length = stack[-1]
                del self.path[length:]
                move = next(moves, None)
                if move is not None:
                    break
                stack.pop()
            else:
                return False
            placed, used, state, ops = move
            self.path.extend(ops)
            found = self.enter(placed, used, state)
        return True


def check_key(history: Iterable[Op], initial: State = None, max_steps: int = MAX_STEPS) -> Verdict[Op, State]:
    """Verdict on the operations of one key, whose register held `initial` before them.

    Raises ValueError for a malformed operation, and Undecided after `max_steps` configurations.
    """
    ops = list(history)
    for op in ops:
        _validate(op)
    search = _Search(ops, max_steps)
    ok = search.run(initial)
    order, state, stuck = search.best
    return Verdict(ok, order, state, () if ok else stuck)


def check(history: Iterable[Op], max_steps: int = MAX_STEPS) -> dict[str, Verdict[Op, State]]:
    """The verdict on each key. Linearizability is local: a history is linearizable if the history of each key is. All
    keys are absent at first. Raises ValueError for a malformed operation, and Undecided after `max_steps`
    configurations of one key."""
    keys: dict[str, list[Op]] = defaultdict(list)
    for op in history:
        keys[op.key].append(op)
    return {key: check_key(ops, max_steps=max_steps) for key, ops in sorted(keys.items())}
