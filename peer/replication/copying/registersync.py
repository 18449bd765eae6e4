"""Registers as a dataset to copy. A row's version is its accepted ballot. A fetched row is stored like an accept that
arrived late."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

from atoll.errors import Corrupt, Full, ReadOnly, Unavailable
from peer.replication.ballot import NONE
from peer.replication.copying.digests import Digests
from peer.replication.copying.reconcile import Pulled
from peer.replication.env import Awaited, Env, RowStore
from peer.replication.keys import OBJECT, partition_in, ranges_of
from peer.replication.messages import BUSY, CONFLICT, NO_ROOM, OK, READ_ONLY
from peer.replication.registers.acceptor import Acceptor
from peer.replication.value import decode_row

FETCH_BYTES_MOST = 256 * 1024
"""The most bytes of rows in one answer. Four partitions are copied at once, and at 0.5 MB/s all four answers must
arrive within `reconcile.ASK_S`. Far members are asked for less."""
COLD_BODY_BYTES = 8 * 1024
"""While rows are cold, an inline body counts as at least this. Each costs a seek, and the answer must still come in time."""
SETTLE_S, SETTLE_TRIES = 1.0, 20  # how long, and in how many steps, to wait for this owner's accept
_READ_ONLY = "this peer's disk is read-only; it cannot store missed writes"


class RegisterDataset:
    """The registers that one peer owns, as a dataset for `Copies`.

    `settle_row(key)` has a register's value accepted anew, with a ballot above this peer's promise.

    `plain(key)` says whether a row that another owner has accepted may be copied as it is. It may not while a partition
    has old and new owners, because promises of the old owners may have blocked the value, and the new owners do not
    know of them (`healing.merging`). The register is then settled instead.
    """

    def __init__(
        self,
        env: Env,
        rows: RowStore,
        acceptor: Acceptor,
        settle_row: Callable[[bytes], Awaitable[None]],
        plain: Callable[[bytes], bool],
    ) -> None:
        """Listen to the acceptor, so that the digests follow its rows."""
        self._env = env
        self._rows = rows
        self._acceptor = acceptor
        self._settle_row = settle_row
        self._plain = plain
        self.copied = 0
        """How many fetched rows it has stored."""
        self.void_promises = False
        """Whether rows are stored even if their ballots are below promises. True while the rows of a new generation are
        merged (`healing.recovery`). No peer votes then, so no row can be settled, and none has to be."""
        self.digests = Digests(self._scan, ranges_of, partition_in, lambda key: key[0] == OBJECT)
        acceptor.on_commit.append(self.digests.fold)
        acceptor.on_damage.append(lambda key: self.digests.drop(partition_in(key)))

    def _scan(self, start: bytes, end: bytes, limit: int) -> list[tuple[bytes, bytes | None]]:
        """Up to `limit` rows in this range with their committed ballots (`Acceptor.committed_ballot`), for the
        digests."""
        found = self._rows.scan("rows", start, end, limit)
        return [(key, self._acceptor.committed_ballot(key, row)) for key, row in found]

    def ranges(self, partition: int) -> Sequence[tuple[bytes, bytes]]:
        """The key ranges of a partition's registers, ascending."""
        return ranges_of(partition)

    def listed(self, start: bytes, end: bytes, limit: int) -> list[tuple[bytes, bytes | None]]:
        """Up to `limit` rows in the range, each as (key, accepted ballot); the ballot of a damaged row is None."""
        return [(key, _ballot(key, row)) for key, row in self._rows.scan("rows", start, end, limit)]

    def lacks(self, key: bytes, version: bytes) -> bool:
        """Whether this peer should fetch this version: it is newer than the accepted one, and its row was not purged
        here (FLOOR-3). A row that proves damaged here, or has vanished, counts as absent."""
        if self._acceptor.has_vanished(key):
            return True
        held = self._acceptor.ballot_of(key)
        return version > held and not (held == NONE and version <= self._acceptor.floors.floor(key))

    def fetch(self, keys: Sequence[bytes]) -> list[Any]:
        """Return (key, ballot, value, inline bytes | None) for the keys in their order, and stop once FETCH_BYTES_MOST
        is reached. The ballot is None if the row is damaged, and NONE (b"") if there is no row."""
        found: list[tuple[bytes, bytes | None, bytes, bytes | None]] = []
        size, least_bytes = 0, COLD_BODY_BYTES if self._rows.cache.cold else 0
        for key in keys:
            try:
                accepted, side = self._acceptor.stored(key)
                found.append((key, accepted.ballot, accepted.value, side))
                size += len(accepted.value) + (0 if side is None else max(len(side), least_bytes))
            except Corrupt:
                found.append((key, None, b"", None))
            if size >= FETCH_BYTES_MOST:
                break
        return found

    async def apply(self, found: Sequence[Any], pulled: Pulled) -> list[bytes]:
        """Store those of the fetched rows that this peer lacks, and add to `pulled`. Return the keys of those that were
        refused, are damaged, or may not be copied as they are (`plain`); they have to be settled.

        Raises Full, ReadOnly or Unavailable if this peer's disk cannot store some of them. To settle these would fail,
        too.
        """
        refused: list[bytes] = []
        merges: list[tuple[bytes, Awaited]] = []
        for key, ballot, value, side in found:
            pulled.bytes += len(key) + len(value) + len(side or b"") + 20
            if ballot is not None and not self.lacks(key, ballot):
                continue  # this peer has received it in another way
            may_copy = self.void_promises or (self._plain(key) and not self._acceptor.has_vanished(key))
            if ballot is None or not may_copy:
                refused.append(key)
            else:
                merges.append((key, merged := self._env.future()))
                self._acceptor.merge(key, ballot, value, side, merged.set_result, self.void_promises)
        no_room: set[int] = set()
        for key, merged in merges:
            status = (await merged)[0]
            if status == OK:
                pulled.rows += 1
                self.copied += 1
            elif status in NO_ROOM:
                no_room.add(status)
            else:
                refused.append(key)
        if BUSY in no_room:
            raise Unavailable("too many writes wait for this peer's disk; it will fetch missed writes later")
        if READ_ONLY in no_room:
            raise ReadOnly(_READ_ONLY)
        if no_room:
            raise Full("this peer's disk is full; free space, so that it can store missed writes")
        return refused

    async def learn(self, found: Sequence[Any], chosen: Mapping[bytes, bytes], pulled: Pulled) -> list[bytes]:
        """Store fetched rows whose values are known to be chosen, whatever this peer has promised, and wait until they
        are durable. `chosen` maps each key to its chosen ballot. Return the keys of rows with another ballot; these are
        not stored.

        A row is skipped if this peer has accepted a ballot as high, but is still counted in `pulled`. Raises
        Unavailable if the disk cannot store some rows.
        """
        changed = [key for key, ballot, _, _ in found if ballot != chosen[key]]
        rows = [row for row in found if row[1] == chosen[row[0]]]
        ends = [self._env.future() for _ in rows]
        with self._rows.together():
            for (key, ballot, value, side), end in zip(rows, ends, strict=True):
                pulled.rows += 1
                pulled.bytes += len(key) + len(value) + len(side or b"") + 20
                self._acceptor.learn(key, ballot, value, side, end.set_result)
        if {(await end)[0] for end in ends} - {OK, CONFLICT}:
            raise Unavailable(
                "this peer's disk cannot store copies of rows, as it is full, read-only or busy; it will fetch them later"
            )
        return changed

    async def settle(self, key: bytes, pulled: Pulled) -> None:
        """Have the register's value accepted anew by a majority, and wait until this owner has accepted a higher ballot
        than before. Its commit may still be pending then.

        Does nothing while `void_promises` is set: no peer votes during the recovery after an override. Raises what
        `settle_row` raises, or Unavailable if this owner's accept does not follow within SETTLE_S.
        """
        if self.void_promises:
            return
        if self._rows.read_only:  # only the other owners would write, at every attempt
            raise ReadOnly(_READ_ONLY)
        before = self._acceptor.ballot_of(key)
        await self._settle_row(key)
        for _ in range(SETTLE_TRIES):
            if self._acceptor.ballot_of(key) > before:
                return
            await self._env.sleep(SETTLE_S / SETTLE_TRIES)
        raise Unavailable("a repaired row has not reached this owner yet; trying again")


def _ballot(key: bytes, row: bytes) -> bytes | None:
    """The accepted ballot in a stored row; None if the row is damaged."""
    try:
        return decode_row(key, row).ballot
    except Corrupt:
        return None
