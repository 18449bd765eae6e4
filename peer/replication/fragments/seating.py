"""The holders of one chunk's fragments under one epoch, and which of them suffice.

FRAG-2  A reference, with or without bytes, is acknowledged on a majority of copies, or on enough fragments of one k
    (`Epoch.enough`) that were confirmed under one epoch. Copies and fragments are never counted together.
"""

from collections.abc import Collection

from peer.replication.chunks.receipts import Receipt
from peer.replication.chunks.shared import Shared
from peer.replication.fragments.names import fragment_name
from ring.hashing import partition_of


class Seating:
    """The seats of a chunk in the epoch that is in force now, which must have a code. It does not follow later epochs."""

    __slots__ = ("_epoch", "_partition", "_shared", "_zones", "holders", "k", "name", "own", "row", "tag")

    def __init__(self, shared: Shared, name: bytes) -> None:
        self._shared = shared
        self._epoch = epoch = shared.ring.epoch
        self._zones = shared.ring.zones
        assert epoch.seats is not None
        self._partition = partition_of(name, epoch.partition_power)
        self.name, self.tag, self.k = name, shared.ring.tag, epoch.seats.code.k
        self.row = {i: m for i, m in enumerate(epoch.seats.holders(self._partition)) if m is not None}
        """The holder of each seat that is not vacant."""
        self.holders = self.row
        """Like `row`, without the members that this epoch removes. Only these may be given bytes and references."""
        if epoch.previous is not None:
            staying = {member.id for member in epoch.members}
            self.holders = {index: m for index, m in self.row.items() if m in staying}
        self.own = epoch.seats.seat_of(shared.me, self._partition)
        """The index of this peer's seat."""

    def enough(self, indexes: Collection[int]) -> bool:
        """Whether the fragments of these `holders` suffice to acknowledge a reference (FRAG-2)."""
        return self._epoch.enough(self._partition, indexes, self._zones)

    def receipt(self) -> Receipt:
        """An empty receipt for a put to these seats."""

        def enough(holders: Collection[str]) -> bool:
            return self.enough([index for index, holder in self.row.items() if holder in holders])

        records = {holder: fragment_name(self.k, index, self.name) for index, holder in self.row.items()}
        return Receipt(self.name, self.tag, records, enough, self.k)

    def lacks_own(self) -> bool:
        """Whether this peer has a seat but lacks its fragment. Then the other holders probably lack theirs too."""
        return self.own is not None and not self._shared.holds(
            self._shared.store.fragments, fragment_name(self.k, self.own, self.name)
        )

    def hint(self, index: int, attempt: bytes, back: bytes) -> None:
        """Keep a hint that the holder of this seat lacks its fragment or this reference."""
        store = self._shared.store
        key = store.fragments.key_of(fragment_name(self.k, index, self.name))
        store.hints.missed_fragment(self.row[index], key + attempt, back)
