"""Copying between two owners: find the differences by digests, fetch them, and store them here.

A pull goes one way. After it, this owner holds everything of a partition that the other one held durably when it
answered.

There are three datasets: registers (`registersync`), references to chunks with the chunks themselves
(`healing.chunksync`), and the same for fragments, among holders (`healing.fragmentsync`).

COPY-1  Only committed rows are copied.
COPY-2  If this owner refuses a fetched row, because of a promise, the row is **settled**: the dataset repairs it in
    another way. A register's value is accepted anew by a majority.
COPY-3  If the source cannot read a row, it reports that, and the row is settled. A damaged row never counts as absent.
COPY-4  Every message carries the epoch's tag. A pull reads only from peers that have stored the same epoch.
COPY-5  Fetched chunks are written without a sync. Until they are confirmed as durable, their comparison does not count as
    done, and their hints are not reported as delivered.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Literal, Protocol

from atoll.errors import ProtocolError, Unavailable
from peer.base.jobs.throttle import Throttle
from peer.replication import messages
from peer.replication.copying.digests import LEAVES, Digests, leaf_of
from peer.replication.copying.unconfirmed import Unconfirmed
from peer.replication.env import Env, Reply, Ring, RowStore, answer_later, read_rows
from peer.replication.keys import scan_ranges
from peer.replication.messages import CopyLeavesOk, CopyListOk, Items, R, Request, Stale
from peer.replication.quorum import Send, ask
from peer.replication.record import Array

ASK_S, FAR_ASK_S = 5.0, 30.0
"""The deadline of one request; and of one to a far member, whose answer shares a slow link with chunks."""
PARTITIONS_MOST = 512  # in one COPY_DIGESTS message
PARTITIONS_AT_ONCE = 4  # compared in parallel
LIST_MOST = 1_000  # rows read for one COPY_LIST answer
LIST_BYTES_MOST = 128 * 1024  # of their keys
LOOKS_MOST, LOOK_AGAIN_S = 8, 0.25  # at the leaves of a partition that changes
FETCH_KEYS_MOST = 256  # in one COPY_FETCH message
SLOW_FETCH_BYTES = 32 * 1024
"""The intended size of a far member's answer to COPY_FETCH. Clients' messages wait behind it: 50 ms at 5 Mbit/s."""
SLOW_FETCH_CHUNKS = 16
"""References in such an answer. Their chunks must be fetched before their objects may be gone."""
SETTLE_CROSSINGS = 3
"""How often a row's bytes travel when it is settled: it is read from one other owner, and written to two."""
PAUSED_S = 1.0

Occasion = Literal["regular", "absence", "ring change"]
"""Why a peer pulls (COPY-7): a regular pass, one of the two peers was away, or partitions have changed owners."""


class CopyFailed(Unavailable):
    """A member (`member`) refused or did not answer a request for copying. Ask it again later, or ask another one."""

    def __init__(self, member: str, why: str) -> None:
        super().__init__(f"cannot compare with {member}: {why}")
        self.member = member


@dataclass(slots=True)
class Pulled:
    """What a pull did. `rows` were stored. `settled` is the number of rows that could not be stored as they were,
    `missing` that of chunks that could not be fetched. `bytes` estimates the traffic in both directions.
    `rows` and `missing` are final once nothing is `unconfirmed`."""

    partitions: int = 0
    rows: int = 0
    settled: int = 0
    missing: int = 0
    bytes: int = 0
    unconfirmed: Unconfirmed = field(default_factory=Unconfirmed, compare=False)
    is_paused: Callable[[], bool] = field(default=lambda: False, compare=False)
    occasion: Occasion = field(default="regular", compare=False)
    awaited: int = 0
    """How many of the `missing` chunks belong to uploads that may be open (COPY-7)."""
    chunks: int = 0
    """How many chunks or fragments were fetched. Several `rows` may refer to one, or to one that was here already."""
    damaged: int = 0
    """How many of the `settled` rows the source could not read. This peer need not have lacked them."""


class Dataset(Protocol):
    """One kind of rows that owners copy from each other. Each row has a key and a version. `listed`, `lacks`
    and `fetch` change nothing (COLD-2)."""

    @property
    def digests(self) -> Digests: ...

    def ranges(self, partition: int) -> Sequence[tuple[bytes, bytes]]:
        """The key ranges of a partition, ascending."""

    def listed(self, start: bytes, end: bytes, limit: int) -> list[tuple[bytes, bytes | None]]:
        """At most `limit` committed rows in key order, each as (key, version). The version None marks an unreadable row
        that has to be settled (COPY-3)."""

    def lacks(self, key: bytes, version: bytes) -> bool:
        """Whether this peer should fetch this version, because it has no such row or an older version."""

    def fetch(self, keys: Sequence[bytes]) -> list[Any]:
        """The rows of these keys, as they are sent: each is a list that begins with the key. If there is too much to
        send, only the first rows are returned, but at least one."""

    async def apply(self, found: Sequence[Any], pulled: Pulled) -> list[bytes]:
        """Store those of the fetched rows that this peer needs: durably, or as `pulled.unconfirmed`. Return the keys of
        those that have to be settled. Raises an AtollError if that cannot be done now."""

    async def settle(self, key: bytes, pulled: Pulled) -> None:
        """Repair a row that cannot be stored as it is. Raises an AtollError if that fails; then try again later."""


def differing_leaves(mine: bytes, theirs: bytes) -> list[int]:
    """The numbers of the leaves in which two digests differ."""
    return [at for at in range(LEAVES) if theirs[8 * at : 8 * at + 8] != mine[8 * at : 8 * at + 8]]


def _lacking(dataset: Dataset, listed: Sequence[tuple[bytes, bytes | None]]) -> list[bytes]:
    return [key for key, version in listed if version is not None and dataset.lacks(key, version)]


def _size(rows: Sequence[Sequence[object]]) -> int:
    return sum(len(part) for row in rows for part in row if isinstance(part, bytes))


class Copies:
    """Copying on one peer: answers the comparisons of other peers, and pulls from them. In its methods, `number`
    identifies a dataset, and `tag` is that of the epoch in which a pull began."""

    def __init__(
        self,
        env: Env,
        ring: Ring,
        send: Send,
        throttle: Throttle,
        rows: RowStore,
        is_far: Callable[[str], bool],
    ) -> None:
        self._env = env
        self._rows = rows
        self._ring = ring
        self._send = send
        self._datasets: dict[int, Dataset] = {}
        self._throttle = throttle
        self.is_far = is_far
        self._slow_keys = 2  # how many registers make SLOW_FETCH_BYTES, by the last answer
        self.on_pulled: list[Callable[[int, str, int], None]] = []
        """Called when a pull has completed a partition, and missed no chunk meanwhile."""
        self._rechecked: dict[tuple[int, str, int], int] = {}
        """(dataset, member, partition) -> the difference for which this peer last rebuilt its digest, in one epoch."""
        self._rechecked_tag = -1

    def add(self, number: int, dataset: Dataset) -> None:
        """Add a dataset to copy. `number` identifies it in messages (REGISTERS, CHUNKS, FRAGMENTS)."""
        self._datasets[number] = dataset

    def dataset(self, number: int) -> Dataset:
        """The dataset with this number."""
        return self._datasets[number]

    @property
    def numbers(self) -> list[int]:
        """The numbers of all datasets, registers first."""
        return sorted(self._datasets)

    async def build(self, dataset: Dataset, partitions: Sequence[int]) -> None:
        """Build the digests of these partitions. On return only the last one is sure to be ready, as the others may
        have been dropped meanwhile."""
        for partition in partitions:
            # After a change of seats, reading `dataset.digests` drops some, even one that was just built.
            while not dataset.digests.ready(partition):
                await dataset.digests.make_ready(partition, self._env, self._rows)

    # --- this peer answers

    def _asked(self, number: int) -> Dataset:
        """The dataset that a message names. Raises ProtocolError if there is no such dataset."""
        dataset = self._datasets.get(number)
        if dataset is None:
            raise ProtocolError(f"this peer copies no dataset {number}")
        return dataset

    def on_digests(self, message: messages.CopyDigests, reply: Reply[Items[bytes]]) -> None:
        """Missing digests are built first; STALE if the ring changes meanwhile."""
        dataset, partitions = self._asked(message.dataset), message.partitions[:PARTITIONS_MOST]
        if all(dataset.digests.ready(partition) for partition in partitions):
            return reply(Items([dataset.digests.root(partition) for partition in partitions]))
        answer_later(
            self._env, partial(self._digests_later, dataset, partitions, message.tag), reply, "digests"
        )
        return None

    async def _digests_later(
        self, dataset: Dataset, partitions: Sequence[int], tag: int, reply: Reply[Items[bytes]]
    ) -> None:
        roots = []
        for partition in partitions:
            await self.build(dataset, [partition])
            # Read each as soon as it is ready: under load they are never all ready at the same time.
            roots.append(dataset.digests.root(partition))
        reply(Items(roots) if self._ring.tag == tag else Stale(self._ring.tag))

    def on_leaves(self, message: messages.CopyLeaves, reply: Reply[CopyLeavesOk]) -> None:
        """A missing digest is built first; STALE if the ring changes meanwhile."""
        dataset, partition = self._asked(message.dataset), message.partition
        if dataset.digests.ready(partition):
            return reply(CopyLeavesOk(dataset.digests.leaves(partition)))
        answer_later(self._env, partial(self._leaves_later, dataset, partition, message.tag), reply, "leaves")
        return None

    async def _leaves_later(
        self, dataset: Dataset, partition: int, tag: int, reply: Reply[CopyLeavesOk]
    ) -> None:
        await self.build(dataset, [partition])
        leaves = dataset.digests.leaves(partition)
        reply(CopyLeavesOk(leaves) if self._ring.tag == tag else Stale(self._ring.tag))

    def on_list(self, message: messages.CopyList, reply: Reply[CopyListOk]) -> None:
        self._asked(message.dataset)
        reply(CopyListOk(*self.page(message.dataset, message.partition, message.leaves, message.after)))

    def page(
        self, number: int, partition: int, leaves: Sequence[int], after: bytes
    ) -> tuple[list[tuple[bytes, bytes | None]], bytes | None]:
        """Return a page of this peer's rows in these leaves, with their versions, and the key at which the next page
        begins (None after the last page). The page begins at the key `after`. `number` is the dataset. A page may be
        empty although more follow."""
        dataset, wanted = self._datasets[number], set(leaves)
        rows, following = scan_ranges(dataset.listed, dataset.ranges(partition), after, LIST_MOST)
        rows, size = [row for row in rows if leaf_of(row[0]) in wanted], 0
        for at, (key, _) in enumerate(rows):
            if (size := size + len(key)) > LIST_BYTES_MOST:
                return rows[:at], key
        return rows, following

    def on_fetch(self, message: messages.CopyFetch, reply: Reply[Items[Array]]) -> None:
        """A long answer is cut off, but not before its first row."""
        reply(Items(self._asked(message.dataset).fetch(message.keys[:FETCH_KEYS_MOST])))

    # --- this peer pulls

    async def pull(self, number: int, member: str, partitions: Sequence[int]) -> Pulled:
        """Fetch the rows of the dataset `number` in these partitions that `member` holds and this peer lacks.
        `Dataset.apply` decides which are stored. Chunks that cannot be fetched raise no error (`Pulled.missing`).
        Raises Unavailable, or what `Dataset.apply` and `Dataset.settle` raise. Rows copied by then stay."""
        pulled = await self.pull_unconfirmed(number, member, partitions)
        await pulled.unconfirmed.confirm()
        return pulled

    async def pull_unconfirmed(
        self,
        number: int,
        member: str,
        partitions: Sequence[int],
        is_paused: Callable[[], bool] = lambda: False,
        occasion: Occasion = "regular",
    ) -> Pulled:
        """As `pull`, but the caller must confirm the result (COPY-5). On a slow link a pull can take hours, so there it
        waits between two pages while `is_paused`."""
        dataset = self._datasets[number]
        pulled = Pulled(len(partitions), is_paused=is_paused, occasion=occasion)
        tag = self._ring.tag
        for at in range(0, len(partitions), PARTITIONS_MOST):
            some = list(partitions[at : at + PARTITIONS_MOST])
            await self.build(dataset, some)
            roots = await self.roots(number, member, tag, some)
            pulled.bytes += 12 * len(some)
            differ = []
            for partition, root in zip(some, roots, strict=True):
                await self.build(dataset, [partition])  # it may have been dropped meanwhile
                if dataset.digests.root(partition) != root:
                    differ.append(partition)
                else:
                    self._rechecked.pop((number, member, partition), None)
                    for listener in self.on_pulled:
                        listener(number, member, partition)
            await self._throttle.each(
                differ,
                lambda partition: self._pull_partition(number, member, tag, partition, pulled),
                PARTITIONS_AT_ONCE,
                rests=False,  # the fetches in it rest already
            )
        return pulled

    async def _pull_partition(
        self, number: int, member: str, tag: int, partition: int, pulled: Pulled
    ) -> None:
        """Compare one partition with `member`, and fetch what this peer lacks. Rows that `member` cannot read are
        settled (COPY-3). Adds to `pulled`. Raises as `pull`."""
        dataset = self._datasets[number]
        differ, difference = await self._differing(number, member, tag, partition, pulled)
        behind, missing_before = False, pulled.missing
        after: bytes | None = b""
        while differ and after is not None:
            listed, after = await self.listed(number, member, tag, partition, differ, after)
            pulled.bytes += sum(len(key) + len(version or b"") for key, version in listed)
            damaged = [key for key, version in listed if version is None]
            wanted = await read_rows(self._env, self._rows, partial(_lacking, dataset, listed))
            behind = behind or bool(damaged or wanted)
            await self.fetch(number, member, tag, wanted, pulled)
            pulled.damaged += len(damaged)
            for key in damaged:
                pulled.settled += 1
                await dataset.settle(key, pulled)  # COPY-3
        if differ and not behind:
            self._recheck_digest(number, member, partition, difference)
        if pulled.missing == missing_before:
            for listener in self.on_pulled:
                listener(number, member, partition)

    def _recheck_digest(self, number: int, member: str, partition: int, difference: int) -> None:
        """Have a digest rebuilt that differs although this peer lacks no row: it may be wrong. Do so once for each
        difference, or every pass would read all rows again during the days in which a new disk is filled."""
        if self._rechecked_tag != self._ring.tag:
            self._rechecked, self._rechecked_tag = {}, self._ring.tag
        if self._rechecked.get((number, member, partition)) != difference:
            self._rechecked[number, member, partition] = difference
            self._datasets[number].digests.drop(partition)

    async def _differing(
        self, number: int, member: str, tag: int, partition: int, pulled: Pulled
    ) -> tuple[list[int], int]:
        """The leaves in which `member` may hold what this peer lacks, and a hash of the difference, which writes to both
        leave unchanged. Writes that are under way make leaves differ, too, and listing them reads the whole partition.
        So a large one is looked at again while it changes: a leaf that was equal once needs no pull."""
        dataset, differ, before = self._datasets[number], set(range(LEAVES)), (b"", b"")
        for look in range(LOOKS_MOST):
            if look:
                await self._env.sleep(LOOK_AGAIN_S)
            theirs = await self.leaves(number, member, tag, partition)
            await self.build(dataset, [partition])
            mine = dataset.digests.leaves(partition)
            pulled.bytes += len(theirs)
            differ.intersection_update(differing_leaves(mine, theirs))
            if not differ or (mine, theirs) == before or dataset.digests.rows_in(partition) < LIST_MOST:
                break
            before = mine, theirs
        return sorted(differ), hash(int.from_bytes(mine) ^ int.from_bytes(theirs))

    async def fetch(self, number: int, member: str, tag: int, keys: list[bytes], pulled: Pulled) -> None:
        """Fetch these rows from `member` and store them. Settle those that cannot be stored as they are (COPY-2,
        COPY-3). Adds to `pulled`. Raises as `pull`. Rows copied by then stay."""
        dataset = self._datasets[number]
        while keys:
            await self._wait_while_paused(member, pulled)
            found = await self.rows(number, member, tag, keys)
            refused = await dataset.apply(found, pulled)
            for key in refused:
                pulled.settled += 1
                await dataset.settle(key, pulled)  # COPY-2, COPY-3
            await self._pay(member, SETTLE_CROSSINGS * _size([row for row in found if row[0] in refused]))
            keys = keys[len(found) :]

    async def rows(self, number: int, member: str, tag: int, keys: Sequence[bytes]) -> list[Any]:
        """Request the rows of these keys from `member`. The result has the format of `Dataset.fetch`. It may be cut
        off, but has at least one row: ask again for the remaining keys. Raises Unavailable, also if the ring has
        changed since the epoch `tag` (COPY-4)."""
        keys = keys[: self._keys_at_once(number, member)]
        found = (await self._ask(member, messages.CopyFetch(tag, number, keys))).items
        if not found:
            raise Unavailable(f"{member} sent none of the rows it listed; trying again")
        size = _size(found)
        if number == messages.REGISTERS:  # it grows slowly, as small rows may be followed by large ones
            fitting = max(1, SLOW_FETCH_BYTES * len(found) // size)
            self._slow_keys = min(fitting, max(self._slow_keys, 2 * len(found)))
        await self._pay(member, size + sum(map(len, keys)))
        if self._ring.tag != tag:
            raise Unavailable("the ring changed while rows were copied; trying again")
        return list(found)

    async def _wait_while_paused(self, member: str, pulled: Pulled) -> None:
        while pulled.is_paused() and self._is_slow(member):
            await self._env.sleep(PAUSED_S)

    def _is_slow(self, member: str) -> bool:
        return self.is_far(member) or self._throttle.bandwidth.bytes_per_s > 0

    def _keys_at_once(self, number: int, member: str) -> int:
        if number != messages.REGISTERS:  # the chunks may come from other members
            return SLOW_FETCH_CHUNKS if self._is_slow(member) else FETCH_KEYS_MOST
        return min(self._slow_keys, FETCH_KEYS_MOST) if self.is_far(member) else FETCH_KEYS_MOST

    async def _pay(self, member: str, size: int) -> None:
        if size:
            await self._throttle.bandwidth.pay(size, [member], rows=True)

    async def roots(self, number: int, member: str, tag: int, partitions: Sequence[int]) -> list[bytes]:
        """Request another owner's digest roots of these partitions; PARTITIONS_MOST at most. Raises CopyFailed."""
        return list((await self._ask(member, messages.CopyDigests(tag, number, list(partitions)))).items)

    async def marks(self, member: str, me: str) -> list[bytes | None]:
        """Request, for each dataset, one digest of all that another owner shares with this one. Raises CopyFailed."""
        return list((await self._ask(member, messages.CopyMarks(self._ring.tag, me))).items)

    async def leaves(self, number: int, member: str, tag: int, partition: int) -> bytes:
        """Request the leaves of another owner's digest. Raises CopyFailed."""
        return bytes((await self._ask(member, messages.CopyLeaves(tag, number, partition))).leaves)

    async def listed(
        self, number: int, member: str, tag: int, partition: int, leaves: Sequence[int], after: bytes
    ) -> tuple[list[tuple[bytes, bytes | None]], bytes | None]:
        """Request a page of another owner's rows, as `page` returns it. Raises CopyFailed."""
        page = await self._ask(member, messages.CopyList(tag, number, partition, list(leaves), after))
        await self._pay(member, _size(page.versions))
        return page.versions, page.next_key

    async def _ask(self, member: str, message: Request[R]) -> R:
        """As `ask`, but raises CopyFailed."""
        try:
            return await ask(
                self._env, self._send, member, message, FAR_ASK_S if self.is_far(member) else ASK_S
            )
        except Unavailable as error:
            raise CopyFailed(member, str(error)) from None
