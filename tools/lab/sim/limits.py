"""Makes the product's pages, batches, queues and caches tiny, and counts how often each was full.

At their real sizes no simulated run fills them, so no loop would take a second turn and no queue would overflow. As with
the controls, the product has no switch: constants are replaced while a seed runs, and LIMITS cannot be imported after one
was renamed.

Not listed are the limits on which safety or availability depends (such as remembered operations and starts, requests that
wait for a key, or open buffers), those of stored formats, and those that clients see.
"""

import ast
import inspect
import random
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Sized
from contextlib import ExitStack
from dataclasses import dataclass
from functools import cache, partial
from types import ModuleType
from typing import Any

from peer.objects import buckets, damage_search, upload, writes
from peer.objects.encryption import bucketkeys
from peer.objects.lifecycle import upkeep
from peer.objects.multipart import completion, parts, uploads
from peer.replication import hints, meta, ownrows, replica
from peer.replication.chunks import coordinator as chunks
from peer.replication.chunks import refer, rows, window
from peer.replication.copying import digests, reconcile, registersync, unconfirmed
from peer.replication.fragments import coordinator as fragments
from peer.replication.fragments import holder
from peer.replication.garbage import attempt_state, attempts, audit, batches, garbage, orphans, purge
from peer.replication.healing import adoption, antientropy, indexing, merging, scrub, transition
from peer.replication.healing.coder import misplaced, worker
from peer.replication.registers import promises, scan, seek, shard_gates
from tools.lab.sim.control import Replaced, replacing, wrapped
from tools.lab.sim.machine.story import Story

SMALL = 0.5
"""The share of seeds with small limits."""
TINY = 0.6
"""The share of the limits that are tiny in such a seed. The others keep their values."""
FEW = (2, 3, 5)
PARTITIONS = (8, 16, 32)
"""For workers that visit every partition. With fewer in a step, a pass would outlast the run."""


@dataclass(frozen=True)
class Limit:
    """A constant of the product, and the values that it may get."""

    module: ModuleType
    constant: str
    tiny: tuple[int, ...] = FEW
    backlog: tuple[type, str, Callable[..., Sized]] | None = None
    """If a method takes a slice of a collection, which `Watched` cannot see: (class, method, its arguments -> that
    collection)."""
    can_starve: bool = False
    """Whether a tiny value can make requests fail. A run with `minority` then keeps the real one."""

    def __post_init__(self) -> None:
        assert max(self.tiny) < getattr(self.module, self.constant), f"{self.name} is smaller already"
        if self.backlog is not None:
            getattr(self.backlog[0], self.backlog[1])

    @property
    def name(self) -> str:
        return ".".join([*self.module.__name__.split(".")[-2:], self.constant])


def _of(module: ModuleType, constants: str, tiny: tuple[int, ...] = FEW) -> list[Limit]:
    return [Limit(module, constant, tiny) for constant in constants.split()]


REGISTER_LIMITS = (
    *_of(antientropy, "BATCH", (32, 64)),
    *_of(antientropy, "GAINED_BATCH", (4, 8)),
    *_of(digests, "SLICE_ROWS"),
    *_of(shard_gates, "GATES_KEPT"),
    *_of(indexing, "ROWS_PER_STEP SHARDS_PER_STEP"),
    *_of(merging, "SETTLES_AT_ONCE", (1, 2)),
    *_of(meta, "_PAGE"),
    Limit(promises, "ENTRIES_KEPT", can_starve=True),  # concurrent changes evict each other's promises
    *_of(reconcile, "LIST_MOST", (1, 2, 5)),
    Limit(reconcile, "FETCH_KEYS_MOST", (1, 2, 5), (reconcile.Copies, "rows", lambda *given: given[-1])),
    *_of(reconcile, "LIST_BYTES_MOST", (150, 300)),  # at least one key must fit
    *_of(reconcile, "PARTITIONS_MOST", PARTITIONS),
    *_of(registersync, "FETCH_BYTES_MOST", (1, 200)),
    *_of(scan, "MAX_ROWS WALK_ROWS READS_AT_ONCE"),
    *_of(scan, "SHARDS_PER_MESSAGE", (1, 2)),
    *_of(seek, "MAX_EXAMINED MAX_READ_AHEAD MAX_UNSURE"),
    *_of(transition, "SLICE_ROWS"),
    Limit(transition, "BATCH", PARTITIONS, (transition.Transition, "_merge_some", lambda *given: given[-1])),
    Limit(transition, "CLEAN_BATCH", PARTITIONS, (transition.Transition, "_clean", lambda self: self._todo)),
    Limit(
        transition, "SEARCH_BATCH", PARTITIONS, (transition.Transition, "_merge", lambda self, _: self._todo)
    ),
)
LIMITS = (
    *REGISTER_LIMITS,
    *_of(adoption, "RECORDS_PER_STEP"),
    *_of(antientropy, "MAX_SOON MAX_REPORTED"),
    *_of(attempt_state, "MAX_PAIRS MAX_KNOWN_DEAD MAX_GUESSED"),
    *_of(attempts, "MAX_ASKED"),
    Limit(attempts, "MAX_LISTED", FEW, (attempts.Attempts, "on_list", lambda self, *_: self._open)),
    *_of(audit, "MAX_NOTES NOTES_PER_STEP"),
    *_of(bucketkeys, "CACHE_SIZE ROWS_PER_PAGE", (1, 2)),
    *_of(buckets, "CACHE_SIZE SCAN_ROWS", (1, 2)),
    *_of(chunks, "MAX_REPAIRS", (1, 2)),
    *_of(completion, "PAGE"),
    *_of(damage_search, "JOBS_PER_STEP"),
    *_of(fragments, "MAX_REMEMBERED"),
    *_of(garbage, "MAX_NOTED NOTED_PER_STEP KEYS_PER_STEP KEYS_PER_MESSAGE CHECKS_PER_STEP"),
    *_of(garbage, "MAX_REPLACED MAX_FAILED MAX_DOUBTED"),
    *_of(hints, "UNWRITTEN_MOST PAGE"),  # `KEYS_MOST` stays, as a fallback without room for a hint refuses puts
    Limit(hints, "A_COMMIT", FEW, (hints.Hints, "_write", lambda self: self._new)),
    *_of(holder, "MAX_REFERENCES"),
    *_of(misplaced, "ROWS_PER_PAGE ROWS_PER_STEP"),
    *_of(orphans, "CHUNKS_PER_STEP MAX_REFERENCES MAX_OFFERED"),
    *_of(orphans, "MAX_ORPHANS", (16, 32)),  # only so many are deleted in each grace period
    *_of(ownrows, "ROWS_A_PAGE"),
    *_of(parts, "DROP_CONCURRENCY"),
    *_of(purge, "CROWDED ROWS_PER_SLICE ROWS_PER_COMMIT MAX_NOTED"),
    *_of(refer, "MAX_NAMES"),
    *_of(rows, "ROWS_PER_PAGE"),
    *_of(scrub, "CHUNKS_PER_STEP ROWS_PER_STEP"),
    *_of(unconfirmed, "MAX_WRITES"),
    *_of(upkeep, "ROWS_PER_PAGE VERSIONS_PER_PAGE SHARDS_PER_STEP GATES_PER_STEP KEYS_PER_STEP MAX_CHANGED_KEYS"),
    *_of(upkeep, "BUCKETS_PER_PAGE", (1,)),
    *_of(upkeep, "MAX_STRAYS", (3, 6)),  # it is divided in three
    *_of(upload, "REFERENCE_BATCH"),
    *_of(uploads, "MAX_DROPPING", (1,)),
    *_of(window, "MAX_CHUNKS", (2, 4)),  # `confirm.MAX_WRITES` stays, as one message must hold a whole window
    *_of(worker, "CHUNKS_PER_STEP ROWS_PER_STEP MAX_SOON"),
    *_of(writes, "MAX_TIDYING", (1,)),
)  # fmt: skip
MERGED_PAGES = "pages of a merge"
"""Counted by itself, because anti-entropy fills the same pages far more often."""


def names_of(limits: tuple[Limit, ...]) -> list[str]:
    """What a run with these limits counts."""
    return [MERGED_PAGES, *(limit.name for limit in limits)]


class Watched(int):
    """A tiny limit that calls `reached` when the product finds it reached: by a comparison, or by adding it to the
    offset of a later batch. Python prefers the operators of a subclass, so `len(queue) >= limit` calls `__le__`."""

    original: int
    reached: Callable[[], None]

    def see(self, size: object, beyond: int = 0) -> None:
        # Anything as large as the real limit is another limit, as in `min(limit, MAX_LIMIT)`.
        if type(size) is int and int(self) + beyond <= size < self.original:
            self.reached()

    def __le__(self, size: int) -> bool:
        self.see(size)
        return int(self) <= size

    def __gt__(self, size: int) -> bool:
        self.see(size)
        return int(self) > size

    def __lt__(self, size: int) -> bool:
        self.see(size, beyond=1)
        return int(self) < size

    def __ge__(self, size: int) -> bool:
        self.see(size, beyond=1)
        return int(self) >= size

    def __eq__(self, size: object) -> bool:
        self.see(size)
        return int(self) == size

    def __radd__(self, offset: int) -> int:
        self.see(offset)
        return offset + int(self)

    __hash__ = int.__hash__


def draw(
    rng: random.Random, share: float, limits: tuple[Limit, ...], minority: bool = False
) -> dict[Limit, int]:
    """The limits that are tiny in one run, with their values. Only `share` of the runs have any."""
    if rng.random() >= share:
        return {}
    drawn = {limit: rng.choice(limit.tiny) for limit in limits if rng.random() < TINY}
    return {limit: value for limit, value in drawn.items() if not (minority and limit.can_starve)}


def shrunk(values: dict[Limit, int], reached: Counter[str], story: Story) -> ExitStack:
    """Give the limits these values until the end of the `with` block. `reached` counts how often each was."""
    replaced = [wrapped(merging.Merging, "_page", partial(_count_merged_pages, reached))]
    if values:
        replaced.append(Replaced(batches, "MIN_ITEMS", min(FEW)))  # it must not exceed a message's limit
        replaced.append(wrapped(scan.Scans, "page", _count_listed_pages))
        replaced.append(wrapped(replica, "own", _with_plain_numbers))
    for limit, value in values.items():
        story.note("world", f"{limit.name} is {value}")
        watched = Watched(value)
        watched.original = getattr(limit.module, limit.constant)
        watched.reached = partial(reached.update, [limit.name])
        replaced += [Replaced(module, limit.constant, watched) for module in _holders(limit)]
        if limit.backlog is not None:
            owner, method, backlog = limit.backlog
            replaced.append(wrapped(owner, method, partial(_count_backlog, watched, backlog)))
    return replacing(replaced)


def _holders(limit: Limit) -> Iterator[ModuleType]:
    """The module that defines the limit, and those that have imported it by name."""
    yield limit.module
    for name, module in list(sys.modules.items()):
        has_name = name.startswith("peer.") and limit.constant in vars(module)
        if has_name and (limit.module.__name__, limit.constant) in _imports(module):
            yield module


@cache
def _imports(module: ModuleType) -> set[tuple[str | None, str]]:
    statements = ast.parse(inspect.getsource(module)).body
    imports = [statement for statement in statements if isinstance(statement, ast.ImportFrom)]
    return {(statement.module, alias.name) for statement in imports for alias in statement.names}


def _with_plain_numbers(real: Callable[..., Any], message: tuple[Any, ...]) -> Any:
    """A peer's message to itself is not packed, and its reader refuses a subclass of int."""
    fields = [int(field) if isinstance(field, Watched) else field for field in message]
    return real(tuple.__new__(type(message), fields))


def _count_backlog(
    limit: Watched, backlog: Callable[..., Sized], real: Callable[..., Any], *given: Any
) -> Any:
    if len(backlog(*given)) > int(limit):
        limit.reached()
    return real(*given)


async def _count_merged_pages(reached: Counter[str], real: Callable[..., Any], *arguments: Any) -> Any:
    versions, following = await real(*arguments)
    reached[MERGED_PAGES] += following is not None
    return versions, following


async def _count_listed_pages(real: Callable[..., Any], *arguments: Any, **named: Any) -> Any:
    """A listing compares its limit with other limits, so only its result tells whether a page was full."""
    scans, space, start, end, limit, *more = arguments
    page = await real(scans, space, start, end, int(limit), *more, **named)
    if isinstance(limit, Watched) and page.bound is not None:
        limit.reached()
    return page
