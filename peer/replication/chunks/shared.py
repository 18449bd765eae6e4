"""What the puts and gets of one peer share: its own store, the connections to other peers, and how prompt each owner was."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Any, Protocol

from peer.base.buffers import Buffer
from peer.errors import AtollError, Corrupt, Full, NotFound, ReadOnly, Refused, Unavailable
from peer.replication.chunks.store import ChunkStore
from peer.replication.env import Cancellable, Cluster, Done, Env, Reply
from peer.replication.messages import BUSY, FAILED, IS_FULL, MISSING, OK, READ_ONLY
from peer.replication.selection import SILENT_S, LastHeard, Lateness
from ring.hashing import partition_of


class ChunkRing(Cluster, Protocol):
    """What puts and gets use of the ring, besides `Cluster`. Implemented by `peer.replication.replica.Replica`."""

    def places_of(self, name: bytes) -> list[str]:
        """The owners of a chunk, then its former owners, in the order in which to ask them; no fallbacks."""

    def fallbacks(self, partition: int) -> tuple[str, ...]:
        """The members that keep the partition's chunks for owners out of reach. May be empty."""

    @property
    def degraded(self) -> frozenset[str]:
        """Members that report a slow or read-only disk, or a blocked event loop."""

    def was_late(self, member: str) -> None:
        """Note that a hedge was sent because this member had not answered. For a while others are asked first."""

    def serve(self, kind: type[Any], handler: Callable[[Any, Reply], None]) -> None:
        """Set the handler for messages of this kind."""


class Bulk(Protocol):
    """Transfers of chunk bytes, each on a connection and in a thread of its own (`peer.rpc.bulkclient.BulkClient`)."""

    on_progress: Callable[[str], None]
    """Called with a member's id some times a second while bytes move to or from it. `Shared` sets it."""

    def call(
        self, member_id: str, header: tuple[Any, ...], payload: memoryview | None, into: Buffer | None,
        silence_s: float, done: Done,
    ) -> Cancellable:  # fmt: skip
        """Send `header` and `payload`. The payload of the answer is received into the buffer `into`.

        `done` gets (reply, bytes received) or an AtollError. From then on neither payload nor buffer is used. The
        transfer fails when none of its bytes has moved for `silence_s`, and after some minutes in any case. The
        returned object can cancel the transfer; `done` still runs.
        """


class Shared:
    """A peer has one. `Chunks` creates it and passes it to each `Put`, `Get` and `Refer`."""

    def __init__(self, env: Env, ring: ChunkRing, store: ChunkStore, bulk: Bulk) -> None:
        """Also sets `bulk.on_progress`, so that moving bytes count as a member's progress."""
        self.env = env
        self.me = ring.me
        self.ring = ring
        self.store = store
        self.bulk = bulk
        self.heard = LastHeard(env)
        """When each member last made progress: it completed a put or a get, or bytes of a transfer moved."""
        bulk.on_progress = self.heard.note
        self.stragglers = Lateness(env)
        """Owners that were silent until their put was over. For a while later puts use fallbacks instead, or cut their
        transfers sooner."""
        self.siblings: Callable[[], Collection[str]] = tuple
        """The ids of the peers that run under the same `atoll serve`."""
        self.counts = {
            "puts": 0, "gets": 0, "hedges": 0, "corrupt": 0, "missed": 0, "remote_gets": 0, "fallbacks": 0,
            "read_repairs": 0, "sibling_gets": 0,
        }  # fmt: skip

    def owners_of(self, name: bytes) -> tuple[str, ...]:
        """The owners of a chunk in the ring in force; in a joint epoch only the new ones."""
        epoch = self.ring.epoch
        return epoch.table.owners(partition_of(name, epoch.partition_power))

    def fallbacks_of(self, name: bytes) -> tuple[str, ...]:
        """The members that may keep a chunk for owners out of reach, in the order in which to ask them."""
        return self.ring.fallbacks(partition_of(name, self.ring.epoch.partition_power))


def silent_ones(members: Iterable[str]) -> list[tuple[str, AtollError]]:
    """The errors of members that were given up because they made no progress."""
    return [(member, Unavailable(f"silent for {SILENT_S:g} s")) for member in sorted(members)]


def summary_of(failures: Sequence[tuple[str, AtollError]]) -> str:
    """Which members failed, and why, for an error message; the first five only."""
    return "; ".join(f"{member}: {error}" for member, error in failures[:5])


def error_of(reply: Any) -> AtollError | None:
    """The error that a reply from another peer stands for; None if the reply is OK."""
    if isinstance(reply, AtollError):
        return reply
    if reply[0] == OK:
        return None
    if reply[0] == IS_FULL:
        return Full("its disk is full")
    if reply[0] == BUSY:
        return Unavailable("too many writes wait for its disk")
    if reply[0] == READ_ONLY:
        return ReadOnly("its disk is read-only")
    if reply[0] == MISSING:
        return NotFound("it does not hold the chunk")
    if reply[0] == FAILED:
        return Refused(str(reply[2]), code=str(reply[1]))
    return Refused(f"it refused with status {reply[0]}")


def has_none(error: AtollError) -> bool:
    """Whether a member's error counts as proof that it has no good copy: NotFound or Corrupt, also as the code of a
    refusal."""
    return isinstance(error, NotFound | Corrupt) or error.code == Corrupt.code
