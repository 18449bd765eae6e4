"""Where misplaced bytes belong: as fragments on the holders while there is a code, else as copies on the owners.

Either way a partition has a list of destinations, its **places**, each a member or vacant. A chunk is in its final
**form** when all places have their bytes.
"""

from abc import ABC, abstractmethod
from collections.abc import Collection, Sequence

from atoll.errors import Refused
from peer.base.buffers import Lease
from peer.base.erasure import fragment_bytes
from peer.replication import messages
from peer.replication.chunks.confirm import Written
from peer.replication.chunks.coordinator import Chunks
from peer.replication.chunks.shared import error_of
from peer.replication.chunks.timings import CALL_S
from peer.replication.fragments.coordinator import Failures
from peer.replication.fragments.refer import Confirmed, Reference
from peer.replication.garbage.orphans import live_sets
from peer.replication.messages import Items
from peer.replication.quorum import answer_of
from peer.replication.replica import Replica
from ring.hashing import partition_of

MESSAGES_AT_ONCE = 256


class Form(ABC):
    """The form that chunks should have, under the epoch that is in force when this object is created."""

    k = 1

    def __init__(self, replica: Replica, chunks: Chunks) -> None:
        self.epoch, self.tag = replica.epoch, replica.tag
        self.made_s = replica.env.now()  # before any place is asked
        self._replica = replica
        self._fragments = chunks.fragments

    @abstractmethod
    def places(self, partition: int) -> Sequence[str | None]: ...

    def absent(self, partition: int) -> list[str | None]:
        """The places that cannot confirm anything now."""
        return [place for place in self.places(partition) if place is None or not self._may_confirm(place)]

    def _may_confirm(self, member: str) -> bool:
        return self._replica.may_be_alive(member)

    def bytes_each(self, length: int) -> int:
        return length

    @abstractmethod
    async def confirm(self, references: Sequence[Reference]) -> Confirmed:
        """Have the places that hold their bytes add these references. The indexes are those of `places`."""

    @abstractmethod
    async def send(
        self,
        lease: Lease,
        reference: Reference,
        indexes: Collection[int],
        by_coder: bool,
        failures: Failures,
        unconfirmed: list[Written],
    ) -> set[int]:
        """Send the chunk to these places, and return those that took it. Writes without a sync go to `unconfirmed`."""


class AsFragments(Form):
    def __init__(self, replica: Replica, chunks: Chunks) -> None:
        super().__init__(replica, chunks)
        assert self.epoch.seats is not None
        self._seats, self.k = self.epoch.seats, self.epoch.seats.code.k
        self._staying = {member.id for member in self.epoch.members}

    def places(self, partition: int) -> Sequence[str | None]:
        return self._seats.holders(partition)

    def _may_confirm(self, member: str) -> bool:
        return member in self._staying and super()._may_confirm(member)

    def bytes_each(self, length: int) -> int:
        return fragment_bytes(length, self.k)

    async def confirm(self, references: Sequence[Reference]) -> Confirmed:
        return await self._fragments.confirm(references)

    async def send(
        self,
        lease: Lease,
        reference: Reference,
        indexes: Collection[int],
        by_coder: bool,
        failures: Failures,
        unconfirmed: list[Written],
    ) -> set[int]:
        return await self._fragments.spread(
            lease, *reference, indexes, by_coder=by_coder, failures=failures, unconfirmed=unconfirmed
        )


class AsCopies(Form):
    def places(self, partition: int) -> Sequence[str]:
        """In a joint epoch this includes the old owners, because an abort would remove the new ones."""
        sets = live_sets(self.epoch, partition.to_bytes(2, "big"))
        return list(dict.fromkeys(owner for owners in sets for owner in owners))

    def _places_of(self, name: bytes) -> Sequence[str]:
        return self.places(partition_of(name, self.epoch.partition_power))

    async def confirm(self, references: Sequence[Reference]) -> Confirmed:
        replica, result = self._replica, Confirmed.nothing(self.tag, len(references))
        batches: dict[tuple[str, bytes, bytes], list[tuple[int, int]]] = {}  # ADD_REFS has one attempt
        for at, (name, attempt, back) in enumerate(references):
            for index, owner in enumerate(self._places_of(name)):
                if replica.may_be_alive(owner):
                    batches.setdefault((owner, attempt, back), []).append((at, index))
        left = list(batches.items())
        while left:
            calls = []
            for (owner, attempt, back), asked in left[:MESSAGES_AT_ONCE]:
                message = messages.AddRefs(self.tag, [references[at][0] for at, _ in asked], attempt, back)
                calls.append((owner, asked, answer_of(replica.env, replica.send, owner, message, CALL_S)))
            for owner, asked, call in calls:
                reply = await call
                if not isinstance(reply, Items) or len(reply.items) != len(asked):
                    result.failures[owner] = error_of(reply) or Refused("its answer is malformed")
                    continue
                for (at, index), has_it in zip(asked, reply.items, strict=True):
                    (result.indexes if has_it else result.lacking)[at].add(index)
            left = [pair for pair in left[MESSAGES_AT_ONCE:] if pair[0][0] not in result.failures]
        return result

    async def send(
        self,
        lease: Lease,
        reference: Reference,
        indexes: Collection[int],
        by_coder: bool,
        failures: Failures,
        unconfirmed: list[Written],
    ) -> set[int]:
        places = self._places_of(reference[0])
        members = [places[index] for index in sorted(indexes)]
        took = await self._fragments.copy_to(
            lease, *reference, members, by_coder=by_coder, failures=failures, unconfirmed=unconfirmed
        )
        return {index for index in indexes if places[index] in took}


def form_of(replica: Replica, chunks: Chunks) -> Form:
    return (AsCopies if replica.epoch.seats is None else AsFragments)(replica, chunks)
