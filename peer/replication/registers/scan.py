"""Listings: ordered pages over the shards of a key space (promise P4).

For each shard one owner sends its rows. The others of a majority each send a digest of (row key, ballot) over the same
range, tombstones included. Requests are batched by peer. If an owner is late, another one is sent the same request. If
digests differ or too few owners answer, all owners are asked for rows. A key whose newest value is not held by a
majority is then read as a register before it is listed.

From format level 2 on, owners **walk**: the owner that sends rows leaves out the tombstones, and adds a digest of all
rows that it passed. So one page can pass thousands of tombstones. Each costs an owner about a microsecond, and no
traffic.

From format level 7 on, what clients list goes by the owners' indexes (`seek`). This way remains while too few of these are
ready, and for work that acts on the absence of a row.

SCAN-1  A page lists every key of its range that existed during the whole scan, and none that was absent during the
    whole scan. Each listed state was held under one ballot by a majority, or was read as a register. In a joint epoch a
    shard with two sets of owners is listed from the rows of a majority of each. A value that only the old owners hold
    could otherwise be listed now and be missing in the final epoch.
SCAN-2  A page is valid up to the smallest last key among truncated answers. Keys beyond it belong to the next page.
SCAN-3  An owner answers only for shards that it owns and whose gate admits the request. A missing answer never means
    "empty".
SCAN-4  A scan waits for the pending commit of a gate. Rows queued before the gate are then visible. Otherwise a bucket
    could be found empty and be deleted while puts to it were still queued, which are acknowledged later.
SCAN-5  The rows and the request alone determine where an answer is cut, so that rows and digests cover the same range.
SCAN-6  An owner that walks leaves out a row only if it is a tombstone with a correct checksum. It sends damaged
    tombstones, and the coordinator reads their registers.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import accumulate, count
from operator import itemgetter
from typing import Any, NamedTuple

import blake3

from peer.errors import Corrupt
from peer.replication import messages
from peer.replication.env import Env, Reply, RowStore
from peer.replication.keys import OBJECT, PREFIX_BYTES, Space, gate_key_of, prefix_end
from peer.replication.messages import EpochOk, Items, R, Refusal, ShardDigest, ShardRows
from peer.replication.quorum import HEDGE_S, Owners, Round, Send
from peer.replication.record import Array
from peer.replication.registers.coordinator import BUDGET_S, Current, Registers
from peer.replication.registers.gates import Gates
from peer.replication.registers.refusals import Ring, error_of, wait_to_retry
from peer.replication.registers.seek import READING_S, WALK_S, Seek, View, is_proven
from peer.replication.value import (
    BALLOT_SLICE,
    KIND_SLICE,
    TOMBSTONES,
    decode_row,
    payload_in,
    payload_of,
    without_tombstones,
)
from ring.levels import SEEKS_LEVEL, WALK_LEVEL

ROWS, DIGEST = 0, 1  # what a SCAN message asks for
ROWS_MOST = 1_000  # the longest page, in rows
SHARDS_MOST = 4_096  # answered in one message
SHARDS_A_MESSAGE = 64  # asked for in one message
ROW_BYTES = 1_536
"""The most bytes of an answer, for each row of its limit. SHARDS_A_MESSAGE shards that share 3/2 of a page's rows make
about 3 MiB. A message may have 4 MiB, which leaves room to send the first row of each shard however large it is
(SCAN-5)."""
WALK_ROWS = 8_000
"""The most rows that an owner walks for one message, shared evenly by its shards. They take about 8 ms."""
STEP_LEAST = 64
"""How many rows a walk reads at least in its second step and later, after the first found too few live ones."""
SCAN_S = 2.0
"""How long to wait for the answers that a page needs, without a sign of life from an owner that has yet to answer."""
ALL_S = 0.03
"""How long to wait for all owners of a doubtful shard, before a majority is enough."""
READS_AT_ONCE = 32
ROWS_IN_DOUBT = SHARDS_A_MESSAGE * 31
"""The most rows of doubtful shards in one answer, so that it fits into a message (ROW_BYTES)."""
MIN_RETRIES = 3
"""While the ring changes, a page is tried again this often, even if cold disks have used up its time."""
_KEY = itemgetter(0)


class _NoMajority(Exception):
    def __init__(self, rounds: Sequence[Round[Any]]) -> None:
        self.rounds = [one for one in rounds if not one.oks]


# --- an owner's side


def answer_scan(
    rows: RowStore, gates: Gates, waits_for: Callable[[bytes, Callable[[], None]], bool], message: messages.Scan,
    reply: Reply[Items[Array]], again: Callable[[], None] | None = None,
) -> None:  # fmt: skip
    """Answer with a page of rows, or its digest, for each of the first SHARDS_MOST shards. If the gate of one shard
    refuses, that refusal is the whole answer (SCAN-3). `waits_for(gate key, resume)` says whether a commit of that gate
    is pending, and if so calls `resume` after it; the scan then begins anew, by `again` if given (SCAN-4). Raises Cold."""
    prefixes = message.prefixes[:SHARDS_MOST]
    again = again or partial(answer_scan, rows, gates, waits_for, message, reply)
    if shards_admit(rows, gates, waits_for, prefixes, message.gate, reply, again):
        reply(Items(rows.cache.impatiently(partial(read_shards, rows, message))))


def shards_admit(
    rows: RowStore, gates: Gates, waits_for: Callable[[bytes, Callable[[], None]], bool],
    prefixes: Sequence[bytes], generation: int, reply: Reply[Refusal], again: Callable[[], None],
) -> bool:  # fmt: skip
    """Whether the gates of all these shards admit a listing now. If not, the refusal was sent (SCAN-3), or `again` is
    called after the pending commit of a gate (SCAN-4). Raises Cold."""
    asked = tuple(prefixes), generation
    if asked in gates.admitted:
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
    gates.remember_admitted(*asked)
    return True


def read_shards(rows: RowStore, message: messages.Scan) -> list[ShardRows | ShardDigest]:
    """The answer for each shard (COLD-2)."""
    start, end, limit = message.start, message.end, min(message.limit, ROWS_MOST + 1)
    walk = min(message.walk, WALK_ROWS)
    answers: list[ShardRows | ShardDigest] = []
    for prefix in message.prefixes[:SHARDS_MOST]:
        stop = prefix + end if end else prefix_end(prefix)
        if walk:
            answers.append(_walk_shard(rows, prefix + start, stop, limit, walk, message.mode))
        else:
            answers.append(_answer_shard(rows, prefix + start, stop, limit, message.mode))
    return answers


def _answer_shard(
    rows: RowStore, start: bytes, stop: bytes, limit: int, mode: int
) -> ShardRows | ShardDigest:
    """Read up to `limit` rows with start <= key < stop, tombstones included; fewer if they are large (`_that_fit`).
    Return (truncated, last key if so, rows), or their digest in place of the rows in mode DIGEST. `truncated` means
    that more rows may follow."""
    if mode == ROWS:
        found = rows.scan("rows", start, stop, limit)
        kept = _that_fit([len(key) + len(row) for key, row in found], limit)
    else:
        heads = rows.heads("rows", start, stop, limit, BALLOT_SLICE.stop)
        found = [(key, head) for key, head, _ in heads]
        kept = _that_fit([len(key) + size for key, _, size in heads], limit)
    truncated = kept < len(found) or len(found) >= limit
    del found[kept:]
    last = found[-1][0] if truncated else b""
    if mode == DIGEST:
        return ShardDigest(truncated, last, digest_of(found))
    return ShardRows(truncated, last, found)


def _walk_shard(
    rows: RowStore, start: bytes, stop: bytes, limit: int, walk: int, mode: int
) -> ShardRows | ShardDigest:
    """Return (truncated, last key if so, rows without tombstones, digest of all rows); in mode DIGEST without the rows.

    The first step reads `limit` rows, which is enough for a listing without tombstones. If fewer than half of `limit`
    live rows were found, larger steps follow. The answer holds at most `limit` live rows, fewer if they are large
    (`_that_fit`), and damaged tombstones (SCAN-6). The walk ends after a step that brings the live rows to half of
    `limit`, at `stop`, or after `walk` rows in all (SCAN-5).
    """
    found: list[tuple[bytes, bytes]] = []
    sizes: list[int] = []  # of the live rows
    step = limit
    while True:
        # For rows of usual sizes this is faster than `heads`, also for a digest.
        some = rows.scan("rows", start, stop, step)
        found += some
        sizes += [len(key) + len(row) for key, row in some if row[KIND_SLICE] < TOMBSTONES]
        truncated = len(some) == step
        if not truncated or 2 * len(sizes) >= limit or len(found) >= walk:
            break
        start = some[-1][0] + b"\0"
        step = min(max(4 * step, STEP_LEAST), ROWS_MOST, walk - len(found))
    kept = _that_fit(sizes[:limit], limit)
    if kept < len(sizes):
        live = [at for at, (_, row) in enumerate(found) if row[KIND_SLICE] < TOMBSTONES]
        del found[live[kept] :]
        truncated = True
    last = found[-1][0] if truncated else b""
    if mode == DIGEST:
        return ShardDigest(truncated, last, digest_of(found))
    sent = found if kept == len(found) else without_tombstones(found)  # SCAN-6
    return ShardRows(truncated, last, sent, digest_of(found))


def _that_fit(sizes: list[int], limit: int) -> int:
    """How many rows of these sizes fit into an answer to a request for `limit` rows; at least one, if there is any
    (SCAN-5)."""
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
    """Live keys in order, with their payloads. The page is complete up to the key `bound`; None: up to the end of the
    range."""

    entries: list[tuple[bytes, bytes]]
    bound: bytes | None


class _Range(NamedTuple):
    """The part of a request that is the same for all shards."""

    tag: int
    start: bytes
    end: bytes
    limit: int
    gate: int
    walk: int = 0


@dataclass(slots=True)
class _Shard:
    """One shard of a page: its owners, and what they have answered."""

    prefix: bytes
    owners: Owners
    order: list[str]  # the owners, in the order to ask them
    asked: int  # owners in `order` that were asked in the first round
    has_failure: bool = False  # then the first round need not wait for an owner that may be frozen
    rows: ShardRows | None = None
    digests: list[ShardDigest] = field(default_factory=list)
    answers: dict[str, ShardRows] = field(default_factory=dict)  # of the second round, by member

    @property
    def need(self) -> int:
        """How many owners are a majority, if there is one set of them."""
        return self.owners.need


@dataclass(slots=True)
class _Asked:
    """One request to one owner about a batch of shards."""

    member: str
    mode: int
    batch: list[_Shard]
    second: bool
    round: Round[Items[Array]]
    taken: bool = False

    def take(self) -> None:
        """Give each shard its part of the answer, if it has come. Further calls do nothing."""
        if self.taken or not self.round.future.done():
            return
        self.taken = True
        if not self.round.oks:
            for shard in self.batch:
                shard.has_failure = True
            return
        for shard, answer in zip(self.batch, self.round.reply.items, strict=True):
            if self.second:
                shard.answers[self.member] = ShardRows.of(answer)
            elif self.mode == DIGEST:
                shard.digests.append(ShardDigest.of(answer))
            elif shard.rows is None:  # otherwise a spare has answered first
                shard.rows = ShardRows.of(answer)


def _least_bound(answers: list[ShardRows]) -> bytes | None:
    """The smallest last key among truncated answers, without its shard prefix; None if none is truncated (SCAN-2)."""
    return min((answer.last[PREFIX_BYTES:] for answer in answers if answer.truncated), default=None)


def _awaited(rounds: list[Round[R]]) -> list[str]:
    """The members that have neither answered nor failed."""
    return sorted({member for one in rounds for member in one.sent})


def _are_outdated(rounds: list[Round[R]]) -> bool:
    return any(one.is_outdated for one in rounds)


class Scans:
    """Coordinates listings; one per peer."""

    def __init__(self, env: Env, ring: Ring, registers: Registers, send: Send) -> None:
        """`registers` reads the keys on which owners differ."""
        self._env = env
        self._ring = ring
        self._registers = registers
        self._send = send
        self.counts = {"pages": 0, "doubtful_shards": 0, "reads": 0, "by_index": 0}

    async def page(
        self, space: Space, start: bytes, end: bytes, limit: int, gate: int, *, shard: int | None = None,
        view: View | None = None,
    ) -> Page:  # fmt: skip
        """List up to `limit` live keys, but at most ROWS_MOST + 1, from `start` (inclusive) to `end` (exclusive; b"":
        no end), of all shards or only of `shard`. A page may be short, or even empty, although more keys follow:
        continue after `Page.bound` until that is None. With a `view`, a page of all shards may go by the index. It may
        then lack what the view does not show, and have a witness in place of the keys of a folder (`seek.FOLDER`).

        A `limit` below 1 counts as 1. `gate` is the generation of the bucket's configuration, or BEHIND - g to list
        behind gates that were closed at generation g. Raises Unavailable, or GateRefused if a gate is absent or does
        not admit `gate`. A key on which owners differ is read with `Registers.read`, which may repair it, or raise Full
        or ReadOnly.
        """
        self.counts["pages"] += 1
        page = partial(self._page_in_any_epoch, space, start, end, limit, gate, shard, view)
        return await (self._ring.spin_ups.read(page) if self._ring.spin_ups.idle else page())

    async def _page_in_any_epoch(
        self, space: Space, start: bytes, end: bytes, limit: int, gate: int, shard: int | None, view: View | None
    ) -> Page:  # fmt: skip
        until_s = self._env.now() + BUDGET_S
        for retries in count():
            tag, began_s = self._ring.tag, self._env.now()
            try:
                most = max(1, min(limit, ROWS_MOST + 1))
                if view is not None and shard is None and self._ring.epoch.format_level >= SEEKS_LEVEL:
                    page = await self._seek(space, _Range(tag, start, end, most, gate), view)
                    if page is not None:
                        return page
                return await self._page(space, start, end, most, gate, shard)
            except _NoMajority as failed:
                retry_s = min(self._env.now() - began_s, SCAN_S / 2)  # the rest was silence
                has_time = self._env.now() + retry_s < until_s
                may_retry = has_time or (retries < MIN_RETRIES and _are_outdated(failed.rounds))
                if not (may_retry and await wait_to_retry(self._env, self._ring, tag, failed.rounds)):
                    raise error_of(failed.rounds, "the owners") from None
        raise AssertionError("unreachable")

    async def _seek(self, space: Space, ask: _Range, view: View) -> Page | None:
        """Make one attempt by the owners' indexes; None if it must be made from the rows. Ask a majority of each shard's
        owners, and the others if one fails, is late or differs. Raises as `_page`."""
        seek = Seek(self._env, self._send, self._ring, space, view, ask[:5])
        began_s = self._env.now()
        if not await self._promptly(seek.rounds, seek.has_majorities):
            for member in _awaited(seek.rounds):
                self._ring.was_late(member)
            seek.ask_the_others()
            if not await self._patiently(seek.rounds, lambda: seek.has_majorities() or seek.lacks_index()):
                raise _NoMajority(seek.rounds)
            if not (seek.has_majorities() or await self._promptly(seek.rounds, seek.has_majorities)):
                return None
        proven = seek.judge()
        if (proven is None or proven.unsure) and not seek.has_all():
            seek.ask_the_others()
            await self._until(seek.rounds, seek.has_all, ALL_S + min(2 * (self._env.now() - began_s), SCAN_S))
            proven = seek.judge()
        if proven is None:
            return None
        self.counts["by_index"] += 1
        return await self._finish(proven.entries, proven.unsure, proven.bound, ask.limit, ask.gate)

    async def _page(
        self, space: Space, start: bytes, end: bytes, limit: int, gate: int, only: int | None
    ) -> Page:
        """Make one attempt, under one epoch, because answers of different epochs do not add up to a majority. `only`:
        the one shard to list, None for all. Raises as `page`, and _NoMajority."""
        numbers = range(space.shards) if only is None else range(only, only + 1)
        per_shard = min(limit, limit * 3 // (2 * space.shards) + 8) if len(numbers) > 1 else limit
        shards = []
        for number in numbers:
            prefix = space.prefix(number)
            owners = self._ring.owners_of_row(prefix)
            shards.append(_Shard(prefix, owners, self._ring.prefer(owners.everyone), owners.need))
        ask = _Range(self._ring.tag, start, end, per_shard, gate)
        simple = [shard for shard in shards if not shard.owners.joint]
        if simple:
            await self._first_round(simple, ask, walks=self._ring.epoch.format_level >= WALK_LEVEL)
        doubtful = [shard for shard in shards if shard.owners.joint or not self._agrees(shard)]
        first = [shard.rows for shard in simple if shard.rows is not None]
        bound = _least_bound(first)
        if doubtful:
            self.counts["doubtful_shards"] += len(doubtful)
            if first:  # ask for as many rows as cover the range that the other shards' answers cover
                most = ROWS_IN_DOUBT // min(len(doubtful), SHARDS_A_MESSAGE)
                ask = ask._replace(limit=max(per_shard, min(most, ROWS_MOST)))
            if bound is not None:
                ask = ask._replace(end=bound + b"\0")
            await self._second_round(doubtful, ask)
        return await self._merge(shards, bound, limit, gate)

    async def _first_round(self, shards: list[_Shard], ask: _Range, *, walks: bool) -> None:
        """Ask the first owner of each shard for rows, and the rest of a majority for digests. After HEDGE_S, send the
        requests of late owners to the next ones as well. An owner that has failed or refused by then is not replaced.
        Each owner gets only one of the two requests for a shard, so that rows and digests come from different owners
        (SCAN-1). `walks` says whether owners may leave tombstones out of their answers. The answers are stored in
        `shards`; missing ones raise no error."""
        batches: dict[tuple[str, int], list[_Shard]] = {}
        for shard in shards:
            batches.setdefault((shard.order[0], ROWS), []).append(shard)
            for member in shard.order[1 : shard.need]:
                batches.setdefault((member, DIGEST), []).append(shard)
        if walks:
            largest = min(max(map(len, batches.values())), SHARDS_A_MESSAGE)
            ask = ask._replace(walk=max(ask.limit, WALK_ROWS // largest))
        asked = self._ask_all(batches, ask)
        if await self._gather(asked, shards, self._complete, HEDGE_S):
            return
        spares: dict[tuple[str, int], list[_Shard]] = {}
        for one in asked:
            if one.round.future.done():
                continue
            self._ring.was_late(one.member)
            for shard in one.batch:
                if shard.asked < len(shard.order):
                    spares.setdefault((shard.order[shard.asked], one.mode), []).append(shard)
                    shard.asked += 1
        asked += self._ask_all(spares, ask)
        await self._gather(asked, shards, lambda shard: shard.has_failure or self._complete(shard))

    async def _second_round(self, shards: list[_Shard], ask: _Range) -> None:
        """Ask every owner of the doubtful shards for rows, which go to `answers` of each shard; its `rows` are cleared.
        If all answer, few differences need a read. So wait ALL_S for all answers, then for those of a majority. Raises
        _NoMajority if these do not come."""
        batches: dict[tuple[str, int], list[_Shard]] = {}
        for shard in shards:
            shard.rows = None
            for member in shard.owners.everyone:
                batches.setdefault((member, ROWS), []).append(shard)
        asked = self._ask_all(batches, ask, second=True)
        if await self._gather(
            asked, shards, lambda shard: len(shard.answers) == len(shard.owners.everyone), ALL_S
        ):
            return

        def has_majority(shard: _Shard) -> bool:
            return shard.owners.majority(shard.answers)

        def refused() -> dict[tuple[str, int], list[_Shard]]:
            return {(one.member, ROWS): batches[one.member, ROWS] for one in asked if one.round.refusals}

        again_s = self._env.now() + SCAN_S
        await self._gather(asked, shards, lambda shard: has_majority(shard) or bool(refused()))
        # An owner that was still starting may be ready before a silent one answers.
        pause_s = max(ALL_S, again_s - self._env.now())
        if refused() and not await self._gather(asked, shards, has_majority, pause_s):
            asked += self._ask_all(refused(), ask, second=True)
            await self._gather(asked, shards, has_majority)
        if not all(map(has_majority, shards)):
            raise _NoMajority([one.round for one in asked])

    def _ask_all(
        self, batches: dict[tuple[str, int], list[_Shard]], ask: _Range, *, second: bool = False
    ) -> list[_Asked]:
        """Send the requests for these batches, which map (member, mode) to shards, SHARDS_A_MESSAGE in each message.
        `second` marks the second round, whose answers go to `answers` of each shard."""
        fields = (ask.start, ask.end, ask.limit, ask.gate)
        asked = []
        for (member, mode), shards in batches.items():
            for at in range(0, len(shards), SHARDS_A_MESSAGE):
                batch = shards[at : at + SHARDS_A_MESSAGE]
                message = messages.Scan(ask.tag, [shard.prefix for shard in batch], *fields, mode, ask.walk)
                one = Round(self._env, self._send, message, 1, READING_S)
                one.start([member])
                asked.append(_Asked(member, mode, batch, second, one))
        return asked

    async def _gather(
        self,
        asked: list[_Asked],
        shards: list[_Shard],
        enough: Callable[[_Shard], bool],
        most_s: float | None = None,
    ) -> bool:
        """Take answers until `enough` holds for every shard, all requests have ended, or `most_s` seconds have passed
        (None: see `_patiently`). Return whether `enough` holds for every shard."""

        def taken() -> bool:
            for one in asked:
                one.take()
            return all(map(enough, shards))

        rounds = [one.round for one in asked]
        return await (
            self._patiently(rounds, taken) if most_s is None else self._until(rounds, taken, most_s)
        )

    async def _promptly(self, rounds: list[Round[R]], enough: Callable[[], bool]) -> bool:
        """As `_until`, for HEDGE_S. Owners that are alive get the time of a walk: another one's disk would be as cold."""
        if await self._until(rounds, enough, HEDGE_S):
            return True
        if not (awaited := _awaited(rounds)):
            return False
        alive = self._call(awaited)
        if await self._until(rounds, enough, HEDGE_S):
            return True
        return len(alive.oks) == len(awaited) and await self._until(rounds, enough, 2 * WALK_S)

    def _call(self, members: list[str]) -> Round[EpochOk]:
        """Send them a message that needs no disk, to learn which are alive."""
        alive = Round(self._env, self._send, messages.EpochGet(self._ring.tag), len(members), SCAN_S / 2)
        alive.start(members)
        return alive

    async def _patiently(self, rounds: list[Round[R]], enough: Callable[[], bool]) -> bool:
        """As `_until`, for SCAN_S; and on while an owner that is awaited is alive."""
        until_s = self._env.now() + READING_S  # a message to this peer itself has no deadline
        if await self._until(rounds, enough, SCAN_S / 2):
            return True
        while awaited := _awaited(rounds):
            alive = self._call(awaited)
            if await self._until(rounds, enough, SCAN_S / 2):
                return True
            while not (alive.oks or alive.future.done()):  # a far owner's answer may be in a queue (LINK-6)
                if await self._until(rounds, enough, HEDGE_S):
                    return True
                if all(one.future.done() for one in rounds):
                    break
            if enough():
                return True
            if not alive.oks or self._env.now() >= until_s:
                break
        return False

    async def _until(self, rounds: list[Round[R]], enough: Callable[[], bool], most_s: float) -> bool:
        """Wait until `enough()`, which is asked whenever a round ends; at most until all have, or for `most_s` seconds.
        Return whether it holds. Raises _NoMajority as soon as an owner knows a newer epoch or gate."""
        ended = self._env.future()

        def look(_: object = None) -> None:
            if ended.done():
                return
            if enough():
                ended.set_result(True)
            elif _are_outdated(rounds):
                ended.set_exception(_NoMajority(rounds))
            elif all(one.future.done() for one in rounds):
                ended.set_result(False)

        for one in rounds:
            one.future.add_done_callback(look)
        timer = self._env.call_later(most_s, lambda: None if ended.done() else ended.set_result(False))
        try:
            return bool(await ended)
        finally:
            timer.cancel()

    def _complete(self, shard: _Shard) -> bool:
        """Whether a majority has answered for this shard: one owner with rows, the others with digests. The answers may
        differ."""
        return shard.rows is not None and len(shard.digests) + 1 >= shard.need

    def _agrees(self, shard: _Shard) -> bool:
        """Whether every digest received for this shard matches its rows, in ballots and range. False until a majority
        has answered (`_complete`)."""
        if not self._complete(shard):
            return False
        if not shard.digests:
            return True
        mine = shard.rows
        assert mine is not None
        expected = mine.truncated, mine.last, mine.digest or digest_of(mine.rows)
        return all((theirs.truncated, theirs.last, theirs.digest) == expected for theirs in shard.digests)

    async def _merge(self, shards: list[_Shard], bound: bytes | None, limit: int, gate: int) -> Page:
        """Build a page of at most `limit` keys. It ends at `bound`, or earlier where the answer of an owner about a
        doubtful shard was truncated (SCAN-2). Keys whose rows are damaged or in doubt are read as registers, so this
        raises as `Registers.read`."""
        second = _least_bound([answer for shard in shards for answer in shard.answers.values()])
        if bound is None or (second is not None and second < bound):
            bound = second
        entries: list[tuple[bytes, bytes]] = []
        unsure: list[bytes] = []
        for shard in shards:
            if shard.rows is not None:
                self._take(shard, bound, entries, unsure)
            else:
                self._compare(shard, bound, entries, unsure)
        return await self._finish(entries, unsure, bound, limit, gate)

    async def _finish(
        self, entries: list[tuple[bytes, bytes]], unsure: list[bytes], bound: bytes | None, limit: int, gate: int
    ) -> Page:  # fmt: skip
        """The page of `entries` and of those rows in `unsure` that exist, with at most `limit` keys."""
        await self._read_registers(unsure, gate, entries)
        entries.sort(key=_KEY)
        if len(entries) > limit:
            del entries[limit:]
            bound = entries[-1][0]
        return Page(entries, bound)

    @staticmethod
    def _take(
        shard: _Shard, bound: bytes | None, entries: list[tuple[bytes, bytes]], unsure: list[bytes]
    ) -> None:
        """Add the live keys of one shard's rows, up to `bound`, to `entries`, and damaged rows to `unsure`, to be
        read."""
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
        """Compare the owners' rows up to `bound`. If a key's newest value `is_proven`, add it to `entries`, unless it is a
        tombstone. Add the other row keys, and those whose newest row is damaged, to `unsure`, to be read."""
        held: dict[bytes, dict[str, bytes]] = {}
        for member, answer in shard.answers.items():
            for row_key, row in answer.rows:
                if bound is None or row_key[PREFIX_BYTES:] <= bound:
                    held.setdefault(row_key, {})[member] = row
        for row_key, copies in held.items():
            best = max(row[BALLOT_SLICE] for row in copies.values())
            holders = [member for member, row in copies.items() if row[BALLOT_SLICE] == best]
            try:
                payload = payload_of(decode_row(row_key, copies[holders[0]]).value)
            except Corrupt:
                unsure.append(row_key)
                continue
            if not is_proven(shard.owners, holders, shard.answers.keys() - copies.keys(), payload is None):
                unsure.append(row_key)
            elif payload is not None:
                entries.append((row_key[PREFIX_BYTES:], payload))

    async def _read_registers(
        self, row_keys: list[bytes], gate: int, entries: list[tuple[bytes, bytes]]
    ) -> None:
        """Read these registers, READS_AT_ONCE at a time, and add those that exist to `entries`. Raises as
        `Registers.read`."""
        self.counts["reads"] += len(row_keys)
        for at in range(0, len(row_keys), READS_AT_ONCE):
            batch = row_keys[at : at + READS_AT_ONCE]
            tasks = [self._env.spawn(self._registers.read(row_key, gate=gate), "settle") for row_key in batch]
            results = await asyncio.gather(*tasks, return_exceptions=True)
            for row_key, result in zip(batch, results, strict=True):
                if isinstance(result, BaseException):
                    raise result
                assert isinstance(result, Current)
                if result.payload is not None:
                    entries.append((row_key[PREFIX_BYTES:], result.payload))
