"""Deletes tombstones once no older value of their registers can come back (FLOOR-1 to FLOOR-3).

The first owner of a partition coordinates. It takes a ballot from `age_s` ago and has every owner promise it for the
whole partition. If all owners then hold the same rows, the ballot becomes the partition's purge floor, and each owner
deletes its tombstones up to the floor. While an owner is unreachable or the ring changes, nothing is purged. So an
owner that was down, for however long, still finds the tombstones.

Listings have to skip tombstones. So a partition with more than `CROWDED` of them is purged sooner: after `early_s`.

PURGE-1  If one owner has a floor, all owners had agreed to it. So every owner may adopt it at any later time, also one
    that has joined since: it holds only what it merged from those owners. The floor is sent again until all owners have
    it.
PURGE-2  A partition is searched once, usually while its digest is built. From then on its tombstones are noted as they
    are stored, unless there are more than MAX_NOTED in all partitions together.
"""

from collections import deque
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from atoll.errors import AtollError, Corrupt
from peer.base.jobs.workers import Worker
from peer.replication import messages
from peer.replication.ballot import NONE, ceiling
from peer.replication.copying.digests import Digests
from peer.replication.env import Cluster, Env, Reply, RowStore, answer_later, read_rows
from peer.replication.keys import partition_in, ranges_of, scan_ranges
from peer.replication.messages import ACK, REGISTERS, Ack, Failed, Items, NoRoom, R, Request, status_of
from peer.replication.quorum import Poll
from peer.replication.registers.acceptor import Acceptor, Stored
from peer.replication.value import KIND_SLICE, TOMBSTONES, decode_row, is_tombstone
from ring.epoch import Epoch

AGE_S = 3600.0
EARLY_S = 600.0
CROWDED = 10_000
PARTITIONS_PER_STEP = 32
CROWDED_PER_STEP = 4
ROWS_PER_SLICE = 500
ROWS_PER_COMMIT = 1_000
MAX_NOTED = 50_000
ASK_S = 5.0
REMOVE_S = 60.0
"""How long an owner may take to delete its tombstones. A million take about 20 s. After that it is asked again."""


@dataclass(slots=True)
class _Wait:
    """The wait before the next pass, which purges the tombstones from before `since_s`. Times are those of `env.now()`."""

    age_s: float
    since_s: float
    ends_s: float
    ahead: dict[int, bytes] = field(default_factory=dict)
    """The ballot of a tombstone that the last pass found to be in the future, by partition."""


@dataclass(slots=True)
class _Noted:
    """Keys of rows of one partition. Once a search has ended (`whole`), they include all its tombstones."""

    keys: set[bytes] = field(default_factory=set)
    whole: bool = False
    cursor: bytes = b""  # the keys include all tombstones before it


class Purge(Worker):
    """Purges tombstones on one peer. It coordinates the partitions whose first owner it is, and answers the
    coordinators of the others.

    A tombstone stays for at least `age_s`, or `early_s` in a crowded partition, unless an operator starts a pass
    (`start`). `digests` are those of the registers.
    """

    name = "tombstones"
    every_s = 1.0

    def __init__(
        self, env: Env, rows: RowStore, cluster: Cluster, acceptor: Acceptor, digests: Digests, *,
        age_s: float = AGE_S, early_s: float = EARLY_S,
    ) -> None:  # fmt: skip
        super().__init__(env)
        self._rows = rows
        self._cluster = cluster
        self._acceptor = acceptor
        self._digests = digests
        self._noted: dict[int, _Noted] = {}  # by partition, so that each is searched only once (PURGE-2)
        self._noted_keys = 0
        acceptor.watchers.append(self._watch)
        digests.followers.append(self._follow)
        self._next = _Wait(age_s, env.now(), env.now() + age_s)
        self._next_early = _Wait(early_s, env.now(), env.now() + early_s)
        self._counted = False  # whether tombstones from before the start have been counted
        self._early = False  # whether this pass is only for crowded partitions
        self._pass: deque[int] = deque()
        self._pass_size = 0
        self._floor = self._began = NONE  # this pass's floor, and the ballot of its start
        self._reported: dict[int, tuple[bytes, tuple[str, ...]]] = {}
        """Partition -> (floor, owners), if all these owners have adopted the floor."""
        self.detail = dict.fromkeys(("purged", "partitions", "waiting", "passes"), 0)

    def summary(self) -> tuple[Any, Any]:
        """Which rows may be tombstones, and which floors all owners have."""
        return {at: list(noted.keys) for at, noted in self._noted.items() if noted.whole}, self._reported

    def resume(self, summary: tuple[Any, Any]) -> None:
        """Restore the state from the previous process's `summary`."""
        noted, self._reported = summary
        self._noted = {at: _Noted(set(keys), whole=True) for at, keys in noted.items()}
        self._noted_keys = sum(map(len, noted.values()))

    def _watch(self, stored: Stored) -> None:
        if is_tombstone(stored.value):
            self._note(partition_in(stored.key), [stored.key])

    def _note(self, partition: int, keys: list[bytes]) -> None:
        noted = self._noted.get(partition)
        if noted is not None:
            self._noted_keys -= len(noted.keys)
            noted.keys.update(keys)
            if self._noted_keys + len(noted.keys) > MAX_NOTED:
                del self._noted[partition]
            else:
                self._noted_keys += len(noted.keys)

    # --- coordinating as the first owner

    def queue(self) -> int:
        """The number of partitions left in the present pass."""
        return len(self._pass)

    def start(self) -> None:
        """Make a full pass due now; a pass in progress ends first. The new pass purges the tombstones written before
        the last full pass began (before this peer started, if there was none), even those younger than `age_s`."""
        self._next.ends_s = self.env.now()
        self.wake()

    def due_s(self) -> float:
        """The time of the next pass, full or early, on the clock of `env.now()`."""
        early = self._next_early.age_s < self._next.age_s
        return min(self._next.ends_s, self._next_early.ends_s) if early else self._next.ends_s

    async def step(self) -> bool:
        """Purge the next partitions, beginning a pass if one is due, and resend floors that an owner may lack (PURGE-1).
        Return whether the pass has partitions left. Does nothing while the ring changes or the time is unknown."""
        # All messages carry this epoch's tag. Under a later one they would leave out new owners (FLOOR-2).
        epoch, tag = self._cluster.epoch, self._cluster.tag
        if epoch.previous is not None or not self.env.clocks.known:
            return False
        if not self._pass:
            if self.env.now() < self.due_s():
                return False
            self._begin(epoch)
        count = CROWDED_PER_STEP if self._early else PARTITIONS_PER_STEP
        batch = [self._pass.popleft() for _ in range(min(count, len(self._pass)))]
        self.set_progress(1 - len(self._pass) / self._pass_size if self._pass else None)
        to_agree: dict[tuple[tuple[str, ...], bytes], list[int]] = {}
        to_resend: dict[tuple[str, ...], list[tuple[int, bytes]]] = {}
        for partition in batch:
            # Without other owners, nothing else builds the digest.
            await self._digests.make_ready(partition, self.env, self._rows)
            if self._early and not await self._is_crowded(partition):
                continue
            owners, known = epoch.table.owners(partition), self._acceptor.floors.floor_of(partition)
            floor = await self._floor_for(partition)
            if floor != NONE:
                to_agree.setdefault((owners, floor), []).append(partition)
            elif known != NONE and self._reported.get(partition) != (known, owners):
                to_resend.setdefault(owners, []).append((partition, known))
        for (owners, floor), partitions in to_agree.items():
            lacking = len(partitions) - await self._agree(tag, owners, partitions, floor)
            self.detail["waiting"] += 0 if self._early else lacking
        for owners, floors in to_resend.items():
            await self._send_floors(tag, owners, floors)
        return bool(self._pass)

    def _begin(self, epoch: Epoch) -> None:
        """Begin the due pass over the partitions whose first owner is this peer. An early pass covers only those that may
        be crowded, except for the first one after startup, which has no counts yet."""
        self._early = self.env.now() < self._next.ends_s
        wait = self._next_early if self._early else self._next
        now_s, now_us = self.env.now(), self.env.clocks.cautious_us()
        self._floor = ceiling(max(0, now_us - round((now_s - wait.since_s) * 1e6)))
        self._began = ceiling(now_us)
        wait.since_s, wait.ends_s = now_s, now_s + wait.age_s
        mine = [
            partition
            for partition in range(1 << epoch.partition_power)
            if epoch.table.owners(partition)[0] == self._cluster.me
        ]
        if self._early:
            if self._counted:
                mine = [partition for partition in mine if self._acceptor.tombstones[partition] > CROWDED]
            self._counted = True
        else:
            self.detail["passes"] += 1
            self.detail["waiting"] = 0
        self._pass.extend(mine)
        self._pass_size = len(mine)

    async def _is_crowded(self, partition: int) -> bool:
        """Count the tombstones in the rows, until they exceed CROWDED, and correct `Acceptor.tombstones`. The acceptor only
        counts writes since startup, including tombstones that were replaced."""
        count = 0
        async with aclosing(self._tombstones(partition)) as slices:
            async for page in slices:
                count += len(page)
                if count > CROWDED:
                    break
                await self.env.sleep(0)
        self._acceptor.tombstones[partition] = count
        return count > CROWDED

    async def _floor_for(self, partition: int) -> bytes:
        """The floor to propose for a partition in this pass; NONE if the partition has no tombstone at or below it.

        If a clock ran ahead, tombstones have ballots in the future. A pass notes the newest that it reads, and the
        next pass of its kind raises its floor to that ballot.
        """
        ahead = (self._next_early if self._early else self._next).ahead
        floor = max(self._floor, ahead.pop(partition, NONE))
        newest, count, old = NONE, 0, False
        async with aclosing(self._tombstones(partition)) as slices:
            async for page in slices:
                ballots = [ballot for _, ballot in page]
                newest, count = max(newest, *ballots, NONE), count + len(ballots)
                old = old or any(ballot <= floor for ballot in ballots)
                if old and count >= ROWS_PER_COMMIT:
                    break
                await self.env.sleep(0)
        if newest > self._began:
            ahead[partition] = newest
        return floor if old else NONE

    async def _agree(self, tag: int, owners: Sequence[str], partitions: list[int], floor: bytes) -> int:
        """Have all owners promise the floor (FLOOR-1), and purge the partitions in which their rows are equal (FLOOR-2).
        Return the number of those partitions, even if the purge then fails."""
        promised = await self._ask(owners, messages.PurgePromise(tag, partitions, floor))
        if promised is None:
            return 0
        roots = await self._ask(owners, messages.CopyDigests(tag, REGISTERS, partitions))
        if roots is None:
            return 0
        agreed: list[tuple[int, bytes]] = []
        behind: list[tuple[int, bytes]] = []
        for i, partition in enumerate(partitions):
            floors = {reply.items[i] for reply in promised}
            if len({reply.items[i] for reply in roots}) == 1 and max(floors) <= floor:
                agreed.append((partition, floor))
            elif max(floors):
                behind.append((partition, max(floors)))  # all owners once agreed to it (PURGE-1)
        for group in (agreed, behind):
            if group:
                await self._send_floors(tag, owners, group)
        return len(agreed)

    async def _send_floors(self, tag: int, owners: Sequence[str], floors: list[tuple[int, bytes]]) -> None:
        """Have all owners adopt these (partition, floor) pairs and purge. After a failure, a later pass sends them again."""
        if await self._ask(owners, messages.Purge(tag, floors), REMOVE_S) is not None:
            self._reported.update((partition, (floor, tuple(owners))) for partition, floor in floors)

    async def _ask(
        self, owners: Sequence[str], message: Request[R], within_s: float = ASK_S
    ) -> list[R] | None:
        """The replies of all owners. If one fails or refuses, set `last_error` and return None."""
        poll = Poll(self.env, self._cluster.send, message, owners, within_s)
        if await poll.run():
            return [reply for _, reply in poll.oks]
        self.last_error = f"not all owners agree on what may be purged: {poll.summary()}"
        return None

    async def _tombstones(self, partition: int) -> AsyncGenerator[list[tuple[bytes, bytes]]]:
        """Yield a partition's intact tombstones as (row key, ballot), in one list, possibly empty, for each slice of rows.
        The caller must let other tasks run in between."""
        noted = self._noted.setdefault(partition, _Noted())
        if noted.whole:
            keys = sorted(noted.keys)
            for offset in range(0, len(keys), ROWS_PER_SLICE):
                batch = keys[offset : offset + ROWS_PER_SLICE]
                page = _tombstones_in(await read_rows(self.env, self._rows, partial(self._rows_at, batch)))
                if self._noted.get(partition) is noted:
                    gone = noted.keys.intersection(batch).difference(key for key, _ in page)
                    noted.keys -= gone
                    self._noted_keys -= len(gone)
                yield page
            return
        start: bytes | None = b""
        while start is not None:
            page, start = await self._search(partition, noted, start)
            yield page

    async def _follow(self, partition: int, is_first: bool) -> None:
        noted = self._noted.setdefault(partition, _Noted()) if is_first else self._noted.get(partition)
        if noted is not None and not noted.whole:
            await self._search(partition, noted, noted.cursor)

    async def _search(
        self, partition: int, noted: _Noted, start: bytes
    ) -> tuple[list[tuple[bytes, bytes]], bytes | None]:
        """Note the tombstones in the slice at `start`. Return them, and where the next slice begins."""
        scan = partial(
            scan_ranges, partial(self._rows.scan, "rows"), ranges_of(partition), start, ROWS_PER_SLICE
        )
        page, following = await read_rows(self.env, self._rows, scan)
        tombstones = _tombstones_in(page)
        self._note(partition, [key for key, _ in tombstones])
        if following is None:
            noted.whole = True
        else:
            noted.cursor = max(noted.cursor, following)
        return tombstones, following

    def _rows_at(self, keys: list[bytes]) -> list[tuple[bytes, bytes]]:
        return [(key, row) for key in keys if (row := self._rows.get("rows", key))]

    # --- answering as an owner

    def on_promise(self, message: messages.PurgePromise, reply: Reply[Items[bytes]]) -> None:
        """Answer once the promise is durable (FLOOR-1)."""
        partitions = message.partitions[:PARTITIONS_PER_STEP]
        floors = self._acceptor.floors

        def durable(error: AtollError | None) -> None:
            if error is not None:
                return reply(NoRoom(status_of(error)))
            return reply(Items([floors.floor_of(partition) for partition in partitions]))

        floors.promise(partitions, message.ballot, durable)

    def on_purge(self, message: messages.Purge, reply: Reply[Ack]) -> None:
        """Answer once the floors are durable and the tombstones deleted (FLOOR-3)."""
        answer_later(self.env, partial(self._purge, message), reply, "purge")

    async def _purge(self, message: messages.Purge, reply: Reply[Ack]) -> None:
        """If the ring changes or a commit fails, what was purged until then stays purged."""
        answer: messages.Answer[Ack] = Failed("ServiceUnavailable", "the ring changed during the purge")
        try:
            for partition, floor in message.floors[:PARTITIONS_PER_STEP]:
                if not await self._purge_one(partition, floor, message.tag):
                    break
                self.detail["partitions"] += 1
            else:
                answer = ACK
        except AtollError as error:
            answer = NoRoom(status_of(error))
        reply(answer)

    async def _purge_one(self, partition: int, floor: bytes, tag: int) -> bool:
        """Adopt the floor and delete the tombstones up to it. Return False if the ring has changed, because this peer
        may no longer own the partition. Raises the error of a failed commit."""
        keys: list[tuple[bytes, bytes]] = []
        adopted = False
        async with aclosing(self._tombstones(partition)) as slices:
            async for page in slices:
                if self._cluster.tag != tag:
                    return False
                keys += [(key, ballot) for key, ballot in page if ballot <= floor]
                if len(keys) >= ROWS_PER_COMMIT:
                    await self._remove(partition, floor, keys)
                    keys, adopted = [], True
                await self.env.sleep(0)
        if self._cluster.tag != tag:
            return False
        if keys or not adopted:
            await self._remove(partition, floor, keys)
        return True

    async def _remove(self, partition: int, floor: bytes, keys: list[tuple[bytes, bytes]]) -> None:
        """Delete these (row key, ballot) tombstones, unless they were replaced, and adopt the floor, in one commit."""
        keys = [(key, ballot) for key, ballot in keys if self._acceptor.may_purge(key, ballot)]
        folds = [self._digests.deleting(key, ballot) for key, ballot in keys]
        done = self.env.future()

        def committed(error: AtollError | None) -> None:
            if error is not None:
                self._digests.drop(partition)
            for fold in folds:
                fold()
            done.set_result(error)

        removed = self._acceptor.purge(partition, floor, keys, committed)
        error = await done
        if error is not None:
            raise error
        self.detail["purged"] += removed
        self.did(removed)


def _tombstones_in(rows: Sequence[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
    tombstones: list[tuple[bytes, bytes]] = []
    for key, row in rows:
        if row[KIND_SLICE] >= TOMBSTONES:
            with suppress(Corrupt):
                tombstones.append((key, decode_row(key, row).ballot))
    return tombstones
