"""How a new owner takes over the registers of a partition: it merges what a majority of the old owners have accepted.

A copy of a single old owner's rows would not be safe. That owner may hold a value that was never chosen, because
promises of the other old owners have blocked it. The new owners do not know of these promises. If the value were copied
to two of three new owners, it would count as chosen in the final epoch, and replace a value that readers have seen. So
for each register:

MERGE-1  If a majority of the old owners has accepted a value under one ballot, it is chosen, and this peer takes it
    over. Higher promises do not matter: the coordinator that obtained them has reached one of those owners, so its
    proposal is based on this value.
MERGE-2  The register is settled if the owners differ, if one of them cannot read its row, or if the row has changed by
    the time it is fetched. To settle it means that a majority of the old owners and a majority of the new ones accept
    its value again, this peer included (but see MERGE-6).
MERGE-3  If this peer was an old owner, too, it is part of the majority from which it merges. Otherwise it could keep a
    value that only it has accepted.
MERGE-4  If this peer has accepted a value with a higher ballot in this epoch, it keeps that value, as its ballot was
    promised by a majority of each set of owners.
MERGE-5  This peer takes over the old owners' purge promises and floors together with the rows (FLOOR-5).
MERGE-6  A peer with a full disk settles the rows that it has no room for, and does not wait for its own accept. The value
    is then chosen in the joint epoch, above whatever this peer holds, like any write that it has missed.

Partitions with equal digests need no comparison of rows. Every old owner answers under the joint epoch's tag, so it has
stored that epoch.
"""

import asyncio
from collections.abc import Sequence
from functools import partial

from atoll.errors import Unavailable
from peer.replication import messages
from peer.replication.copying.reconcile import ASK_S, CopyFailed, Pulled, differing_leaves
from peer.replication.env import Write, read_rows
from peer.replication.keys import OBJECT
from peer.replication.messages import REGISTERS
from peer.replication.quorum import Poll
from peer.replication.replica import Replica

SETTLES_AT_ONCE = 16

Versions = dict[bytes, list[bytes | None]]
"""Row key -> the ballots under which the sources hold the row; None if a source cannot read it."""
Row = tuple[bytes, bytes, bytes, bytes | None]
"""(key, chosen ballot, value, inline bytes)"""


def _page_end(ends: Sequence[bytes]) -> bytes | None:
    """The key up to which every source has listed its rows. Beyond it, some source may hold rows that it has not named."""
    return min(ends) if ends else None


class Merging:
    """Merges partitions into one peer's registers."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._env = replica.env
        self._me = replica.me
        self._copies = replica.copies
        self._dataset = replica.register_dataset
        self._acceptor = replica.acceptor

    async def differing(self, tag: int, sources: Sequence[str], partitions: Sequence[int]) -> list[int]:
        """The partitions in which a source's digest differs from this peer's; the others need no merge. Pass at most
        `reconcile.PARTITIONS_MOST` partitions. Raises CopyFailed."""
        await self._copies.build(self._dataset, partitions)
        others = [source for source in sources if source != self._me]
        asked = [self._copies.roots(REGISTERS, source, tag, partitions) for source in others]
        roots = await asyncio.gather(*asked)
        differ = []
        for index, partition in enumerate(partitions):
            await self._copies.build(self._dataset, [partition])  # the digest may have been dropped meanwhile
            mine = self._dataset.digests.root(partition)
            if any(theirs[index] != mine for theirs in roots):
                differ.append(partition)
        return differ

    async def floors(self, tag: int, sources: Sequence[str], partitions: Sequence[int]) -> list[Write]:
        """Take over the sources' highest purge promise and floor of each partition (MERGE-5), and return the writes for
        the caller to commit. Raises CopyFailed, or Unavailable if the epoch has ended."""
        others = [source for source in sources if source != self._me]
        if not others:
            return []
        poll = Poll(self._env, self._replica.send, messages.Floors(tag, list(partitions)), others, ASK_S)
        if not await poll.run():
            failed = next(source for source in others if source not in {member for member, _ in poll.oks})
            raise CopyFailed(failed, poll.summary())
        self._require_epoch(tag)
        floors = self._acceptor.floors
        writes: list[Write] = []
        for index, partition in enumerate(partitions):
            known = [reply.items[index] for _, reply in poll.oks]
            promised, floor = (max(pair[which] for pair in known) for which in (0, 1))
            writes += floors.take_over(partition, promised, floor)
        return writes

    async def merge(
        self, tag: int, sources: Sequence[str], partition: int, later: list[Row] | None = None
    ) -> Pulled:
        """Merge one partition from `sources`, a majority of its old owners that includes this peer if it was one.

        The last rows may be appended to `later` instead of stored, so that small partitions share a commit; the caller
        must pass them to `store`. After an error the merge can be repeated, and rows merged so far stay merged.
        """
        pulled = Pulled(1)
        leaves = await self._leaves(tag, sources, partition)
        after: bytes | None = b""
        while leaves and after is not None:
            before_bytes = pulled.bytes
            versions, after = await self._page(tag, sources, partition, leaves, after, pulled)
            agreed: dict[bytes, bytes] = {}
            doubtful: list[bytes] = []
            mine = await read_rows(self._env, self._replica.rows, partial(self._ballots, list(versions)))
            for key in sorted(versions):
                ballot = self._agreed(versions[key], len(sources))
                if ballot is None:
                    doubtful.append(key)  # the sources differ (MERGE-2)
                elif mine[key] < ballot and self._lacks_room(key):
                    doubtful.append(key)  # no room here, so let the others accept it (MERGE-6)
                elif mine[key] < ballot:  # a higher ballot accepted here stays (MERGE-4)
                    agreed[key] = ballot
            is_last = after is None and not doubtful  # to settle a row, its gate must be here
            doubtful += await self._copy(tag, partition, sources, agreed, pulled, later if is_last else None)
            await self._settle(sorted(doubtful), pulled)
            await self._replica.throttle.spend(pulled.bytes - before_bytes)
        return pulled

    def _ballots(self, keys: list[bytes]) -> dict[bytes, bytes]:
        return {key: self._acceptor.ballot_of(key) for key in keys}

    def _agreed(self, ballots: list[bytes | None], sources: int) -> bytes | None:
        """The ballot under which all `sources` hold a row, which is then chosen (MERGE-1); else None."""
        first = ballots[0]
        return first if len(ballots) == sources and all(other == first for other in ballots) else None

    async def _leaves(self, tag: int, sources: Sequence[str], partition: int) -> list[int]:
        others = [source for source in sources if source != self._me]
        theirs = await asyncio.gather(
            *(self._copies.leaves(REGISTERS, other, tag, partition) for other in others)
        )
        await self._copies.build(self._dataset, [partition])
        mine = self._dataset.digests.leaves(partition)
        return sorted({leaf for other in theirs for leaf in differing_leaves(mine, other)})

    async def _page(
        self, tag: int, sources: Sequence[str], partition: int, leaves: Sequence[int], after: bytes, pulled: Pulled
    ) -> tuple[Versions, bytes | None]:  # fmt: skip
        """A page of the sources' row versions in these leaves, from the key `after` on, and the next page's first key."""
        pages = await asyncio.gather(
            *(self._source_page(source, tag, partition, leaves, after) for source in sources)
        )
        end = _page_end([more for _, more in pages if more is not None])
        versions: Versions = {}
        for page, _ in pages:
            for key, version in page:
                if end is None or key < end:
                    versions.setdefault(key, []).append(version)
                    pulled.bytes += len(key) + len(version or b"")
        return versions, end

    async def _source_page(
        self, source: str, tag: int, partition: int, leaves: Sequence[int], after: bytes
    ) -> tuple[list[tuple[bytes, bytes | None]], bytes | None]:
        if source == self._me:
            page = partial(self._copies.page, REGISTERS, partition, leaves, after)
            return await read_rows(self._env, self._replica.rows, page)
        return await self._copies.listed(REGISTERS, source, tag, partition, leaves, after)

    async def _copy(
        self,
        tag: int,
        partition: int,
        sources: Sequence[str],
        agreed: dict[bytes, bytes],
        pulled: Pulled,
        later: list[Row] | None,
    ) -> list[bytes]:
        """Fetch and store the chosen rows, whose ballots are in `agreed`. Return the keys of those that have changed
        since they were listed, and so must be settled (MERGE-2)."""
        others = [source for source in sources if source != self._me]
        source = others[partition % len(others)]
        changed: list[bytes] = []
        keys = sorted(agreed)
        while keys:
            rows = await self._copies.rows(REGISTERS, source, tag, keys)
            chosen = [row for row in rows if row[1] == agreed[row[0]]]
            changed += [row[0] for row in rows if row[1] != agreed[row[0]]]
            pulled.bytes += sum(len(field or b"") for row in chosen for field in row)
            keys = keys[len(rows) :]
            if later is None or keys or changed:
                await self.store(tag, chosen)
            else:
                later += chosen
        return changed

    async def store(self, tag: int, rows: Sequence[Row]) -> None:
        """Store chosen rows durably. Raises Unavailable, also if the epoch `tag` has ended."""
        self._require_epoch(tag)
        await self._dataset.learn(rows, {row[0]: row[1] for row in rows}, Pulled())

    def _require_epoch(self, tag: int) -> None:
        if self._replica.tag != tag or self._replica.epochs.fenced:
            raise Unavailable("the ring changed while rows were merged; trying again")

    async def _settle(self, keys: list[bytes], pulled: Pulled) -> None:
        """Settle these registers in batches. Gates come first, because the rows behind a gate need it to be settled."""
        for are_gates in (True, False):
            group = [key for key in keys if (key[0] < OBJECT) == are_gates]
            for start in range(0, len(group), SETTLES_AT_ONCE):
                batch = group[start : start + SETTLES_AT_ONCE]
                tasks = [self._env.spawn(self._settle_one(key, pulled), "merge a row") for key in batch]
                results = await asyncio.gather(*tasks, return_exceptions=True)
                pulled.settled += len(batch)
                for result in results:
                    if isinstance(result, BaseException):
                        raise result

    async def _settle_one(self, key: bytes, pulled: Pulled) -> None:
        await (self._replica.settle(key) if self._lacks_room(key) else self._dataset.settle(key, pulled))

    def _lacks_room(self, key: bytes) -> bool:
        """Gates and bucket records may use the reserve."""
        return key[0] >= OBJECT and not self._replica.rows.roomy
