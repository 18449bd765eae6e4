"""Listings: ordered pages over the shards of a key space (promise P4).

For each shard one owner sends its rows. The others of a majority each send a digest of (row key, ballot) over the same
range, tombstones included. Requests are batched by peer. If an owner is late, another one is sent the same request. If
digests differ or too few owners answer, all owners are asked for rows. A key whose newest value is not held by a
majority is then read as a register before it is listed.

In the first round, owners **walk**: the owner that sends rows leaves out the tombstones, and adds a digest of all
rows that it read. So one page can skip thousands of tombstones. Each costs an owner about a microsecond, and no
traffic.

From format level 7 on, listings for clients use the owners' indexes (`seek`). Rows are still scanned while too few indexes
are ready, and for work that acts on the absence of a row.

SCAN-1  A page lists every key of its range that existed during the whole scan, and none that was absent during the
    whole scan. Each listed state was held under one ballot by a majority, or was read as a register. In a joint epoch a
    shard with two sets of owners is listed from the rows of a majority of each. A value that only the old owners hold
    could otherwise be listed now and be missing in the final epoch.
SCAN-2  A page is valid up to the smallest last key among truncated answers. Keys beyond it belong to the next page.
SCAN-3  An owner answers only for shards that it owns and whose gate admits the request. A missing answer never means
    "empty". It answers for all shards of a message or for none, because the coordinator takes an answer for whole.
SCAN-4  A scan waits for the pending commit of a gate. Rows queued before the gate are then visible. Otherwise a bucket
    could be found empty and be deleted while puts to it were still queued, which are acknowledged later.
SCAN-5  The rows and the request alone determine where an answer is cut, so that rows and digests cover the same range.
SCAN-6  An owner that walks leaves out a row only if it is a tombstone with a correct checksum. It sends damaged
    tombstones, and the coordinator reads their registers.
"""

import asyncio
from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import accumulate, count
from operator import itemgetter
from typing import Any

import blake3

from atoll.errors import Corrupt
from peer.replication import messages
from peer.replication.env import Env, Reply, RowStore
from peer.replication.keys import OBJECT, PREFIX_BYTES, Space, gate_key_of, prefix_end
from peer.replication.messages import EpochOk, Items, R, Refusal, ShardDigest, ShardRows
from peer.replication.quorum import HEDGE_S, Owners, Round, Send
from peer.replication.record import Array
from peer.replication.registers.coordinator import BUDGET_S, Current, Registers
from peer.replication.registers.refusals import Ring, error_of, wait_to_retry
from peer.replication.registers.seek import READING_S, WALK_S, DigestsDiffer, Query, Seek, View, is_proven
from peer.replication.registers.shard_gates import ShardGates
from peer.replication.value import (
    BALLOT_SLICE,
    KIND_SLICE,
    TOMBSTONES,
    decode_row,
    payload_in,
    payload_of,
    without_tombstones,
)

ROWS, DIGEST = 0, 1  # what a SCAN message asks for
MAX_BOUND_BYTES = 3072
"""Longer than any key, so cutting a bound here selects the same keys, and it still fits into a message."""
MAX_ROWS = 1_000  # the longest page, in rows
MAX_SHARDS = 4_096  # answered in one message
SHARDS_PER_MESSAGE = 64  # asked for in one message
ROW_BYTES = 1_536
"""An answer may have this many bytes for each row of its limit. A full batch of shards that share 3/2 of a page's rows
makes about 3 MiB. A message may have 4 MiB, which leaves room for the first row of each shard, however large it is."""
WALK_ROWS = 8_000
"""How many rows an owner may walk for one message, shared evenly by its shards. They take about 8 ms."""
MIN_STEP = 64
"""The minimum number of rows in each step of a walk after the first."""
SCAN_S = 2.0
"""How long to wait for the answers that a page needs, without a sign of life from an owner that has yet to answer."""
WAIT_FOR_ALL_S = 0.03
"""How long to wait for all owners of a doubtful shard (one whose owners may differ), before a majority is enough."""
READS_AT_ONCE = 32
MAX_DOUBTFUL_ROWS = SHARDS_PER_MESSAGE * 31
"""The maximum number of rows of doubtful shards in one answer, so that it fits into a message (ROW_BYTES)."""
MIN_RETRIES = 3
"""While the ring changes, a page is tried again this often, even if cold disks have used up its time."""
_KEY = itemgetter(0)


class _NoMajority(Exception):
    def __init__(self, rounds: Sequence[Round[Any]]) -> None:
        self.rounds = [round_ for round_ in rounds if not round_.oks]


# --- an owner's side


def answer_scan(
    rows: RowStore, gates: ShardGates, waits_for: Callable[[bytes, Callable[[], None]], bool], message: messages.Scan,
    reply: Reply[Items[Array]], again: Callable[[], None] | None = None,
) -> None:  # fmt: skip
    """Answer with a page of rows, or its digest, for each of the first MAX_SHARDS shards. Raises Cold.

    If one gate refuses, that is the whole answer (SCAN-3). If a gate's commit is pending (`Acceptor.waits_for`), the scan
    starts over after it, by `again` if given, so that it sees the rows queued before the gate (SCAN-4).
    """
    prefixes = message.prefixes[:MAX_SHARDS]
    again = again or partial(answer_scan, rows, gates, waits_for, message, reply)
    if shards_admit(rows, gates, waits_for, prefixes, message.gate, reply, again):
        reply(Items(rows.cache.impatiently(partial(read_shards, rows, message))))


def shards_admit(
    rows: RowStore, gates: ShardGates, waits_for: Callable[[bytes, Callable[[], None]], bool],
    prefixes: Sequence[bytes], generation: int, reply: Reply[Refusal], again: Callable[[], None],
) -> bool:  # fmt: skip
    """Whether the gates of all these shards admit a listing now. If not, the refusal was sent (SCAN-3), or `again` is
    called after the pending commit of a gate (SCAN-4). Raises Cold."""
    cache_key = tuple(prefixes), generation
    if cache_key in gates.admitted:
        return True
    rows.cache.impatiently(partial(gates.touch, prefixes))
    for prefix in prefixes:
        if prefix[0] >= OBJECT:
            gate_key = gate_key_of(prefix)
            if waits_for(gate_key, again):
                return False
            refusal = gates.shard_refusal(gate_key, generation)
            if refusal is not None:
                reply(refusal)
                return False
    gates.remember_admitted(*cache_key)
    return True


def read_shards(rows: RowStore, message: messages.Scan) -> list[ShardRows | ShardDigest]:
    """The answer for each shard. It may run in a thread, so it changes nothing (COLD-2)."""
    start, end, limit = message.start, message.end, min(message.limit, MAX_ROWS + 1)
    walk = min(message.walk, WALK_ROWS)
    answers: list[ShardRows | ShardDigest] = []
    for prefix in message.prefixes[:MAX_SHARDS]:
        stop = prefix + end if end else prefix_end(prefix)
        if walk:
            answers.append(_walk_shard(rows, prefix + start, stop, limit, walk, message.mode))
        else:
            answers.append(_answer_shard(rows, prefix + start, stop, limit, message.mode))
    return answers


def _answer_shard(
    rows: RowStore, start: bytes, stop: bytes, limit: int, mode: int
) -> ShardRows | ShardDigest:
    """Read up to `limit` rows in [start, stop), tombstones included; fewer if they are large. Return them or a digest."""
    if mode == ROWS:
        page = rows.scan("rows", start, stop, limit)
        kept = _count_fitting([len(key) + len(row) for key, row in page], limit)
    else:
        heads = rows.heads("rows", start, stop, limit, BALLOT_SLICE.stop)
        page = [(key, head) for key, head, _ in heads]
        kept = _count_fitting([len(key) + size for key, _, size in heads], limit)
    truncated = kept < len(page) or len(page) >= limit
    del page[kept:]
    last = page[-1][0] if truncated else b""
    if mode == DIGEST:
        return ShardDigest(truncated, last, digest_of(page))
    return ShardRows(truncated, last, page)


def _walk_shard(
    rows: RowStore, start: bytes, stop: bytes, limit: int, walk: int, mode: int
) -> ShardRows | ShardDigest:
    """Read up to `limit` live rows, fewer if they are large. Return them with a digest that covers the tombstones, too.

    The first step reads `limit` rows, which is enough without tombstones. Larger steps follow until half of `limit` are
    live, or `walk` rows are read. So the cut depends only on the rows and the request, and digests are comparable (SCAN-5).
    """
    walked: list[tuple[bytes, bytes]] = []
    sizes: list[int] = []  # of the live rows
    step = limit
    while True:
        # For rows of usual sizes this is faster than `heads`, also for a digest.
        batch = rows.scan("rows", start, stop, step)
        walked += batch
        sizes += [len(key) + len(row) for key, row in batch if row[KIND_SLICE] < TOMBSTONES]
        truncated = len(batch) == step
        if not truncated or 2 * len(sizes) >= limit or len(walked) >= walk:
            break
        start = batch[-1][0] + b"\0"
        step = min(max(4 * step, MIN_STEP), MAX_ROWS, walk - len(walked))
    kept = _count_fitting(sizes[:limit], limit)
    if kept < len(sizes):
        live = [index for index, (_, row) in enumerate(walked) if row[KIND_SLICE] < TOMBSTONES]
        del walked[live[kept] :]
        truncated = True
    last = walked[-1][0] if truncated else b""
    if mode == DIGEST:
        return ShardDigest(truncated, last, digest_of(walked))
    sent = walked if kept == len(walked) else without_tombstones(walked)  # keeps damaged ones (SCAN-6)
    return ShardRows(truncated, last, sent, digest_of(walked))


def _count_fitting(sizes: list[int], limit: int) -> int:
    """How many rows of these sizes fit into an answer for `limit` rows. The first row always fits."""
    budget = limit * ROW_BYTES
    if sum(sizes) <= budget:
        return len(sizes)
    return max(1, sum(total <= budget for total in accumulate(sizes)))


def digest_of(rows: list[tuple[bytes, bytes]]) -> bytes:
    """A hash over (row key, ballot) of stored rows. The rows may be cut off after the ballot."""
    parts = [key + row[BALLOT_SLICE] for key, row in rows]
    return bytes(blake3.blake3(b"\xff\x00\xff".join(parts)).digest(16))


# --- the coordinator's side


@dataclass(slots=True)
class Page:
    """Live keys in order, with their payloads. It is complete up to the key `bound` (None: to the end of the range)."""

    entries: list[tuple[bytes, bytes]]
    bound: bytes | None


@dataclass(slots=True)
class _Shard:
    """One shard of a page: its owners, and what they have answered."""

    prefix: bytes
    owners: Owners
    order: list[str]  # the owners, in the order to ask them
    asked: int  # owners in `order` that were asked in the first round
    answered: int = 0  # those of them that have answered
    has_failure: bool = False  # if set, the first round does not wait for an owner that may be frozen
    rows: ShardRows | None = None
    digests: list[ShardDigest] = field(default_factory=list)
    answers: dict[str, ShardRows] = field(default_factory=dict)  # of the second round, by member

    @property
    def need(self) -> int:
        return self.owners.need


@dataclass(slots=True)
class _Request:
    member: str
    mode: int
    batch: list[_Shard]
    second: bool
    round: Round[Items[Array]]
    collected: bool = False

    def collect(self) -> None:
        """Distribute the answer to the shards, once it has arrived. Further calls do nothing."""
        if self.collected or not self.round.future.done():
            return
        if not self.round.oks:
            for shard in self.batch:
                shard.has_failure = True
            return
        self.collected = True
        for shard, answer in zip(self.batch, self.round.reply.items, strict=True):
            if self.second:
                shard.answers[self.member] = ShardRows.of(answer)
                continue
            shard.answered += 1
            if self.mode == DIGEST:
                shard.digests.append(ShardDigest.of(answer))
            elif shard.rows is None:  # otherwise another owner has answered first
                shard.rows = ShardRows.of(answer)


def _split(shards: list[_Shard], member: str) -> Iterator[list[_Shard]]:
    """The shards of each message to a member. Those that it gains go separately (`Owners.is_new`)."""
    kept = [shard for shard in shards if not shard.owners.is_new(member)]
    gained = [shard for shard in shards if shard.owners.is_new(member)]
    for part in (kept, gained):
        for start in range(0, len(part), SHARDS_PER_MESSAGE):
            yield part[start : start + SHARDS_PER_MESSAGE]


def _smallest_bound(answers: list[ShardRows]) -> bytes | None:
    """Where the first truncated answer ends, without its shard prefix. The page is valid up to there (SCAN-2)."""
    return min((answer.last[PREFIX_BYTES:] for answer in answers if answer.truncated), default=None)


def _awaited(rounds: list[Round[R]]) -> list[str]:
    """The members that have neither answered nor failed."""
    return sorted({member for round_ in rounds for member in round_.sent})


def _are_outdated(rounds: list[Round[R]]) -> bool:
    return any(round_.is_outdated for round_ in rounds)


class Scans:
    """Coordinates listings; one per peer."""

    def __init__(self, env: Env, ring: Ring, registers: Registers, send: Send) -> None:
        self._env = env
        self._ring = ring
        self._registers = registers
        self._send = send
        self.counts = {"pages": 0, "doubtful_shards": 0, "reads": 0, "by_index": 0}

    async def page(
        self, space: Space, start: bytes, end: bytes, limit: int, gate: int, *, shard: int | None = None,
        view: View | None = None,
    ) -> Page:  # fmt: skip
        """List up to `limit` live keys in [start, end), of all shards or only of `shard`. An empty `end` means no end.

        `limit` is clamped to between 1 and MAX_ROWS + 1. A page may be short, or even empty, although more keys follow:
        continue after `Page.bound` until that is None. With a `view`, a page of all shards may come from the index. It may
        then omit what the view does not show, and have one witness in place of the keys of a folder (`seek.FOLDER`).

        `gate` is the generation of the bucket's configuration, or BEHIND - g to list behind gates that were closed at
        generation g. Raises Unavailable, or ShardGateRefused if a gate is absent or does not admit `gate`. A key on which
        owners differ is read with `Registers.read`, which may repair it, or raise Full or ReadOnly.
        """
        self.counts["pages"] += 1
        start, end = start[:MAX_BOUND_BYTES], end[:MAX_BOUND_BYTES]
        page = partial(self._page_in_any_epoch, space, start, end, limit, gate, shard, view)
        return await (self._ring.spin_ups.read(page) if self._ring.spin_ups.idle else page())

    async def _page_in_any_epoch(
        self, space: Space, start: bytes, end: bytes, limit: int, gate: int, shard: int | None, view: View | None
    ) -> Page:  # fmt: skip
        until_s = self._env.awake.now() + BUDGET_S
        for retries in count():
            tag, began_s = self._ring.tag, self._env.awake.now()
            try:
                page_limit = max(1, min(limit, MAX_ROWS + 1))
                if view is not None and shard is None:
                    page = await self._seek(space, Query(tag, start, end, page_limit, gate), view)
                    if page is not None:
                        return page
                return await self._page(space, start, end, page_limit, gate, shard)
            except _NoMajority as failed:
                # A retry does not repeat the wait for silent owners.
                retry_s = min(self._env.awake.now() - began_s, SCAN_S / 2)
                has_time = self._env.awake.now() + retry_s < until_s
                may_retry = has_time or (retries < MIN_RETRIES and _are_outdated(failed.rounds))
                if not (may_retry and await wait_to_retry(self._env, self._ring, tag, failed.rounds)):
                    raise error_of(failed.rounds, "the owners") from None
        raise AssertionError("unreachable")

    async def _seek(self, space: Space, query: Query, view: View) -> Page | None:
        """Make a page from the owners' indexes, or return None if the rows must be scanned."""
        try:
            return await self._seek_once(space, query, view, digests=True)
        except DigestsDiffer as differing:
            bound = differing.common_bound
        if bound is not None:  # owners of different shards stop at different keys, and may agree up to there
            with suppress(DigestsDiffer):
                page = await self._seek_once(space, query._replace(end=bound + b"\0"), view, digests=True)
                return page and Page(page.entries, bound if page.bound is None else page.bound)
        return await self._seek_once(space, query, view, digests=False)

    async def _seek_once(self, space: Space, query: Query, view: View, *, digests: bool) -> Page | None:
        """Ask a majority of each shard's owners, and the others if one fails, is late or differs."""
        seek = Seek(self._env, self._send, self._ring, space, view, query, digests=digests)
        began_s = self._env.now()
        if not await self._wait_briefly(seek.rounds, seek.has_majorities):
            for member in _awaited(seek.rounds):
                self._ring.was_late(member)
            seek.ask_the_others()
            if not await self._wait_while_alive(
                seek.rounds, lambda: seek.has_majorities() or seek.lacks_index()
            ):
                raise _NoMajority(seek.rounds)
            if not (seek.has_majorities() or await self._wait_briefly(seek.rounds, seek.has_majorities)):
                return None
        merged = seek.judge()
        if (merged is None or merged.unsure) and not seek.has_all():
            seek.ask_the_others()
            await self._wait_until(
                seek.rounds, seek.has_all, WAIT_FOR_ALL_S + min(2 * (self._env.now() - began_s), SCAN_S)
            )
            merged = seek.judge()
        if merged is None:
            return None
        self.counts["by_index"] += 1
        return await self._finish(merged.entries, merged.unsure, merged.bound, query.limit, query.gate)

    async def _page(
        self, space: Space, start: bytes, end: bytes, limit: int, gate: int, only_shard: int | None
    ) -> Page:
        """Make one attempt with the rows, under one epoch: answers of different epochs do not add up to a majority."""
        numbers = range(space.shards) if only_shard is None else range(only_shard, only_shard + 1)
        per_shard = min(limit, limit * 3 // (2 * space.shards) + 8) if len(numbers) > 1 else limit
        shards = []
        for number in numbers:
            prefix = space.prefix(number)
            owners = self._ring.owners_of_row(prefix)
            shards.append(_Shard(prefix, owners, self._ring.prefer(owners.everyone), owners.need))
        query = Query(self._ring.tag, start, end, per_shard, gate)
        simple = [shard for shard in shards if not shard.owners.joint]
        if simple:
            await self._first_round(simple, query)
        doubtful = [shard for shard in shards if shard.owners.joint or not self._agrees(shard)]
        first_answers = [shard.rows for shard in simple if shard.rows is not None]
        bound = _smallest_bound(first_answers)
        if doubtful:
            self.counts["doubtful_shards"] += len(doubtful)
            if first_answers:  # ask for as many rows as cover the range that the other shards' answers cover
                max_rows = MAX_DOUBTFUL_ROWS // min(len(doubtful), SHARDS_PER_MESSAGE)
                query = query._replace(limit=max(per_shard, min(max_rows, MAX_ROWS)))
            if bound is not None:
                query = query._replace(end=bound + b"\0")
            await self._second_round(doubtful, query)
        return await self._merge(shards, bound, limit, gate)

    async def _first_round(self, shards: list[_Shard], query: Query) -> None:
        """Ask the first owner of each shard for rows, and the rest of a majority for digests. Store the answers in `shards`.

        After HEDGE_S, the requests of late owners go to the next owners as well; an owner that failed is not replaced. No
        owner is asked for both rows and digest, so that it counts only once towards the majority (SCAN-1).
        """
        batches: dict[tuple[str, int], list[_Shard]] = {}
        for shard in shards:
            batches.setdefault((shard.order[0], ROWS), []).append(shard)
            for member in shard.order[1 : shard.need]:
                batches.setdefault((member, DIGEST), []).append(shard)
        largest = min(max(map(len, batches.values())), SHARDS_PER_MESSAGE)
        query = query._replace(walk=max(query.limit, WALK_ROWS // largest))
        requests = self._ask_all(batches, query)
        if await self._gather(requests, shards, self._is_complete, HEDGE_S):
            return
        hedges: dict[tuple[str, int], list[_Shard]] = {}
        for request in requests:
            if request.round.future.done():
                continue
            self._ring.was_late(request.member)
            for shard in request.batch:
                if shard.asked < len(shard.order):
                    hedges.setdefault((shard.order[shard.asked], request.mode), []).append(shard)
                    shard.asked += 1
        requests += self._ask_all(hedges, query)
        # A majority may have sent only digests, or only rows. The second round is then quicker than an owner that hangs.
        await self._gather(requests, shards, lambda shard: shard.has_failure or shard.answered >= shard.need)

    async def _second_round(self, shards: list[_Shard], query: Query) -> None:
        """Ask every owner of the doubtful shards for rows. If all answer, few differences need a read. So wait briefly
        for all, then for a majority, or raise _NoMajority."""
        batches: dict[tuple[str, int], list[_Shard]] = {}
        for shard in shards:
            shard.rows = None
            for member in shard.owners.everyone:
                batches.setdefault((member, ROWS), []).append(shard)
        requests = self._ask_all(batches, query, second=True)
        if await self._gather(
            requests, shards, lambda shard: len(shard.answers) == len(shard.owners.everyone), WAIT_FOR_ALL_S
        ):
            return

        def has_majority(shard: _Shard) -> bool:
            return shard.owners.majority(shard.answers)

        def refused() -> dict[tuple[str, int], list[_Shard]]:
            again: dict[tuple[str, int], list[_Shard]] = {}
            for sent in requests:
                if sent.round.refusals:
                    again.setdefault((sent.member, ROWS), []).extend(sent.batch)
            return again

        again_s = self._env.now() + SCAN_S
        await self._gather(requests, shards, lambda shard: has_majority(shard) or bool(refused()))
        # An owner that was still starting may be ready before a silent one answers.
        pause_s = max(WAIT_FOR_ALL_S, again_s - self._env.now())
        if refused() and not await self._gather(requests, shards, has_majority, pause_s):
            requests += self._ask_all(refused(), query, second=True)
            await self._gather(requests, shards, has_majority)
        if not all(map(has_majority, shards)):
            raise _NoMajority([sent.round for sent in requests])

    def _ask_all(
        self, batches: dict[tuple[str, int], list[_Shard]], query: Query, *, second: bool = False
    ) -> list[_Request]:
        """Send the requests for `batches`, which maps (member, mode) to shards. `second` marks the second round."""
        fields = (query.start, query.end, query.limit, query.gate)
        requests = []
        for (member, mode), shards in batches.items():
            for batch in _split(shards, member):
                message = messages.Scan(
                    query.tag, [shard.prefix for shard in batch], *fields, mode, query.walk
                )
                round_ = Round(self._env, self._send, message, 1, READING_S)
                round_.start([member])
                requests.append(_Request(member, mode, batch, second, round_))
        return requests

    async def _gather(
        self,
        requests: list[_Request],
        shards: list[_Shard],
        enough: Callable[[_Shard], bool],
        timeout_s: float | None = None,
    ) -> bool:
        """Collect answers until `enough` holds for every shard, and return whether it does. Give up when all requests have
        ended, or after `timeout_s` (None: see `_wait_while_alive`)."""

        def collect() -> bool:
            for request in requests:
                request.collect()
            return all(map(enough, shards))

        rounds = [request.round for request in requests]
        return await (
            self._wait_while_alive(rounds, collect)
            if timeout_s is None
            else self._wait_until(rounds, collect, timeout_s)
        )

    async def _wait_briefly(self, rounds: list[Round[R]], enough: Callable[[], bool]) -> bool:
        """Wait HEDGE_S for `enough()`. Live owners get the time of a walk, because another owner's disk would be as cold."""
        if await self._wait_until(rounds, enough, HEDGE_S):
            return True
        if not (awaited := _awaited(rounds)):
            return False
        alive = self._ping(awaited)
        if await self._wait_until(rounds, enough, HEDGE_S):
            return True
        return len(alive.oks) == len(awaited) and await self._wait_until(rounds, enough, 2 * WALK_S)

    def _ping(self, members: list[str]) -> Round[EpochOk]:
        """Send the members a message that needs no disk, to learn which are alive."""
        alive = Round(self._env, self._send, messages.EpochGet(self._ring.tag), len(members), SCAN_S / 2)
        alive.start(members)
        return alive

    async def _wait_while_alive(self, rounds: list[Round[R]], enough: Callable[[], bool]) -> bool:
        """Wait SCAN_S for `enough()`, and up to READING_S while an owner that has not answered is alive. Its disk may
        hang, so new owners that had yet to clean their shards are asked again meanwhile."""
        until_s = self._env.awake.now() + READING_S  # a message to this peer itself has a longer deadline
        if await self._wait_until(rounds, enough, SCAN_S / 2):
            return True
        while awaited := _awaited(rounds):
            alive = self._ping(awaited)
            for round_ in rounds:
                round_.repeat_after(messages.UNCLEAN)
            if await self._wait_until(rounds, enough, SCAN_S / 2):
                return True
            while not (alive.oks or alive.future.done()):  # a far owner's answer may be in a queue (LINK-6)
                if await self._wait_until(rounds, enough, HEDGE_S):
                    return True
                if all(round_.future.done() for round_ in rounds):
                    break
            if enough():
                return True
            if not alive.oks or self._env.awake.now() >= until_s:
                break
        return False

    async def _wait_until(self, rounds: list[Round[R]], enough: Callable[[], bool], timeout_s: float) -> bool:
        """Wait until `enough()` holds, all rounds have ended, or `timeout_s` has passed. Return whether it holds. Raises
        _NoMajority as soon as an owner knows a newer epoch or gate."""
        ended = self._env.future()

        def check(_: object = None) -> None:
            if ended.done():
                return
            if enough():
                ended.set_result(True)
            elif _are_outdated(rounds):
                ended.set_exception(_NoMajority(rounds))
            elif all(round_.future.done() for round_ in rounds):
                ended.set_result(False)

        for round_ in rounds:
            round_.future.add_done_callback(check)
        timer = self._env.call_later(timeout_s, lambda: None if ended.done() else ended.set_result(False))
        try:
            return bool(await ended) or enough()  # after a pause, the timer may run before the answers
        finally:
            timer.cancel()

    def _is_complete(self, shard: _Shard) -> bool:
        return shard.rows is not None and len(shard.digests) + 1 >= shard.need

    def _agrees(self, shard: _Shard) -> bool:
        """Whether a majority has answered, and every digest matches the rows in ballots and range."""
        if not self._is_complete(shard):
            return False
        if not shard.digests:
            return True
        answer = shard.rows
        assert answer is not None
        expected = answer.truncated, answer.last, answer.digest
        return all((other.truncated, other.last, other.digest) == expected for other in shard.digests)

    async def _merge(self, shards: list[_Shard], bound: bytes | None, limit: int, gate: int) -> Page:
        """Build the page. It ends at `bound`, or earlier if an answer of the second round was truncated (SCAN-2)."""
        second_bound = _smallest_bound([answer for shard in shards for answer in shard.answers.values()])
        if bound is None or (second_bound is not None and second_bound < bound):
            bound = second_bound
        entries: list[tuple[bytes, bytes]] = []
        unsure: list[bytes] = []
        for shard in shards:
            if shard.rows is not None:
                self._add_rows(shard, bound, entries, unsure)
            else:
                self._compare(shard, bound, entries, unsure)
        return await self._finish(entries, unsure, bound, limit, gate)

    async def _finish(
        self, entries: list[tuple[bytes, bytes]], unsure: list[bytes], bound: bytes | None, limit: int, gate: int
    ) -> Page:  # fmt: skip
        await self._read_registers(unsure, gate, entries)
        entries.sort(key=_KEY)
        if len(entries) > limit:
            del entries[limit:]
            bound = entries[-1][0]
        return Page(entries, bound)

    @staticmethod
    def _add_rows(
        shard: _Shard, bound: bytes | None, entries: list[tuple[bytes, bytes]], unsure: list[bytes]
    ) -> None:
        assert shard.rows is not None
        rows = shard.rows.rows
        if bound is not None:
            rows = rows[: bisect_right(rows, shard.prefix + bound, key=_KEY)]
        for row_key, row in rows:
            try:
                payload = payload_in(row_key, row)
            except Corrupt:
                unsure.append(row_key)
                continue
            if payload is not None:
                entries.append((row_key[PREFIX_BYTES:], payload))

    @staticmethod
    def _compare(
        shard: _Shard, bound: bytes | None, entries: list[tuple[bytes, bytes]], unsure: list[bytes]
    ) -> None:
        """Add the live keys up to `bound` whose newest value `is_proven` to `entries`, and doubtful ones to `unsure`."""
        copies_by_key: dict[bytes, dict[str, bytes]] = {}
        for member, answer in shard.answers.items():
            for row_key, row in answer.rows:
                if bound is None or row_key[PREFIX_BYTES:] <= bound:
                    copies_by_key.setdefault(row_key, {})[member] = row
        for row_key, copies in copies_by_key.items():
            newest = max(row[BALLOT_SLICE] for row in copies.values())
            agreeing = [member for member, row in copies.items() if row[BALLOT_SLICE] == newest]
            try:
                payload = payload_of(decode_row(row_key, copies[agreeing[0]]).value)
            except Corrupt:
                unsure.append(row_key)
                continue
            if not is_proven(shard.owners, agreeing, shard.answers.keys() - copies.keys(), payload is None):
                unsure.append(row_key)
            elif payload is not None:
                entries.append((row_key[PREFIX_BYTES:], payload))

    async def _read_registers(
        self, row_keys: list[bytes], gate: int, entries: list[tuple[bytes, bytes]]
    ) -> None:
        self.counts["reads"] += len(row_keys)
        for offset in range(0, len(row_keys), READS_AT_ONCE):
            batch = row_keys[offset : offset + READS_AT_ONCE]
            tasks = [self._env.spawn(self._registers.read(row_key, gate=gate), "settle") for row_key in batch]
            results = await asyncio.gather(*tasks, return_exceptions=True)
            for row_key, result in zip(batch, results, strict=True):
                if isinstance(result, BaseException):
                    raise result
                assert isinstance(result, Current)
                if result.payload is not None:
                    entries.append((row_key[PREFIX_BYTES:], result.payload))
