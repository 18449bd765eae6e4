"""What the puts and gets of one peer share: its own store, the connections to other peers, and how prompt each owner was."""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, Protocol

from atoll.errors import AtollError, Corrupt, Full, NotFound, ReadOnly, Refused, Unavailable
from peer.base.buffers import Buffer, BufferPool
from peer.base.lanes import Lane
from peer.base.memory import Budget
from peer.replication import messages
from peer.replication.chunks.headers import Header
from peer.replication.chunks.ownwrites import OwnWrites
from peer.replication.chunks.patience import MAX_LINGERING, Load
from peer.replication.chunks.spread import Spread
from peer.replication.chunks.store import ChunkStore, OtherEpoch
from peer.replication.env import Cancellable, Cluster, Done, Env, Work
from peer.replication.fragments.memory import parity_buffer_bytes
from peer.replication.messages import BUSY, IS_FULL, OK, READ_ONLY, WORDS, Handler, M, R, Stale, refusal_in
from peer.replication.record import Array
from peer.replication.selection import SILENT_S, LastHeard, Lateness
from peer.replication.spinup import SpinUps
from ring.hashing import partition_of
from ring.zones import Quorum

OWN_WRITES = 8
"""Limits concurrent writes to this peer's disk to half of the buffers that uploads may hold."""
PARITY_BUFFERS = 16


class ChunkRing(Cluster, Protocol):
    """What puts and gets use of the ring, besides `Cluster`. Implemented by `peer.replication.replica.Replica`."""

    def places_of(self, name: bytes) -> list[str]:
        """The owners of a chunk, then its former owners, in the order in which to ask them; no fallbacks."""

    def is_prompt(self, member: str) -> bool:
        """See `Preference.is_prompt`."""

    def is_far(self, member: str) -> bool:
        """See `Preference.is_far`."""

    @property
    def zones(self) -> Mapping[str, str]:
        """The zone of each member."""

    def fallbacks(self, partition: int) -> tuple[str, ...]:
        """The members that keep the partition's chunks for unreachable owners. May be empty."""

    @property
    def degraded(self) -> frozenset[str]:
        """Members that report a slow or read-only disk, or a blocked event loop."""

    @property
    def spin_ups(self) -> SpinUps: ...

    def is_linked(self, member: str) -> bool:
        """Whether a call to this member needs no new connection. Only then do CONFIRM and READ_RANGE save time."""

    def serve(self, kind: messages.Kind[M, R], handler: Handler[M, R]) -> None:
        """Set the handler for messages of this kind."""

    def reads(self, kind: type[Any], read: Callable[[Any], object], lane: Lane) -> None:
        """Declare which rows the handler of this kind reads, so that they can be prefetched."""


class Bulk(Protocol):
    """Transfers of chunk bytes, each on a connection and in a thread of its own
    (`peer.network.rpc.bulkclient.BulkClient`)."""

    on_progress: list[Callable[[str], None]]
    """Called with a member's id several times a second while bytes move to or from it."""

    def call(
        self, member_id: str, header: Header, payload: memoryview | None,
        into: Buffer | memoryview | None, silence_s: float, done: Done,
    ) -> Cancellable:  # fmt: skip
        """Send `header` and `payload`. The payload of the answer is received into `into`: a buffer, or the start
        of a view.

        `done` gets (reply, bytes received) or an AtollError. From then on neither payload nor buffer is used. The
        transfer fails when none of its bytes has moved for `silence_s`, and after some minutes in any case. The
        returned object can cancel the transfer; `done` still runs.
        """


class Shared:
    """The per-peer state that `Chunks` passes to each `Put`, `Get` and `Refer`."""

    def __init__(
        self,
        env: Env,
        ring: ChunkRing,
        store: ChunkStore,
        bulk: Bulk,
        siblings: Callable[[], Collection[str]],
        chunk_bytes: int,
        work: Work,
        budget: Budget,
    ) -> None:
        self.env = env
        self.me = ring.me
        self.ring = ring
        self.store = store
        self.bulk = bulk
        self.heard = LastHeard(env)
        """When each member last made progress: it completed a put or a get, or bytes of a transfer moved."""
        bulk.on_progress.append(self.heard.note)
        self.on_put_progress: list[Callable[[], None]] = []
        """Called every few seconds by a slow put that is still making progress."""
        self.stragglers = Lateness(env)
        """Owners that were silent until a put ended. For a while, puts use fallbacks or cancel transfers to them sooner."""
        self.unfit = Lateness(env)
        """Holders that had no room, or were so far behind that a put gave up its fragments. For a while they get none."""
        self.late_holders = Lateness(env)
        """Holders for which a get needed a hedge. For a while ranges are decoded without them."""
        self.work = work
        lingering = budget.scaled(MAX_LINGERING)
        self.load = Load(
            env, self.heard, self._is_healthy, budget.peers, self._is_local, ring.is_far, lingering
        )
        self.own_writes = OwnWrites(budget.scaled(OWN_WRITES))
        bound, size = budget.scaled(PARITY_BUFFERS), parity_buffer_bytes(chunk_bytes)
        self.parity_pool = BufferPool(bound, name="parity", chunk_bytes=size)
        """Used by reads. Puts have a pool of their own, so that reads never wait for them."""
        # One extra buffer is the reserve for users who have none (TURN-2).
        self.encoding_pool = BufferPool(bound + 1, name="encoding", chunk_bytes=size)
        self.siblings = siblings
        """The ids of the peers that run under the same `atoll serve`."""
        self.asked_bytes: Counter[str] = Counter()
        """Bytes in unanswered messages, by member: READ_RANGE for a sibling, STORE_CHUNK for a far member."""
        self.spread = Spread(
            lambda member: member in (self.me, *self.siblings()) and ring.is_prompt(member),
            store.is_disk_cold,
        )
        self.counts = {
            "puts": 0, "gets": 0, "hedges": 0, "corrupt": 0, "missed": 0, "remote_gets": 0, "fallbacks": 0,
            "read_repairs": 0, "sibling_gets": 0, "coded_puts": 0, "puts_as_copies": 0, "remote_fragments": 0,
            "sibling_fragments": 0, "decoded": 0, "searches": 0, "confirmed": 0, "unconfirmed": 0,
        }  # fmt: skip

    def note_put_progress(self) -> None:
        for listener in self.on_put_progress:
            listener()

    def send(self, member: str, message: tuple[Any, ...], deadline_s: float, done: Done) -> None:
        """Like `Cluster.send`, but send the message once more if it fails and this process was paused meanwhile."""
        resumed_s = self.env.awake.resumed_s()

        def answered(answer: object) -> None:
            if isinstance(answer, Unavailable) and self.env.awake.resumed_s() != resumed_s:
                self.ring.send(member, message, deadline_s, done)
            else:
                done(answer)

        self.ring.send(member, message, deadline_s, answered)

    def _is_healthy(self, member: str) -> bool:
        """Degraded members count as healthy if most are degraded, as on a shared bus: skipping one would gain nothing."""
        ring = self.ring
        stands_out = member in ring.degraded and 2 * len(ring.degraded) <= len(ring.epoch.everybody)
        return ring.may_be_alive(member) and not stands_out

    def _is_local(self, member: str) -> bool:
        siblings = self.siblings()
        return bool(siblings) and (member == self.me or member in siblings)

    def avoided(self, member: str) -> bool:
        """Whether a put should skip this holder. Call it once per put (`Lateness.avoided`)."""
        return self.stragglers.avoided(member) or self.unfit.avoided(member)

    @staticmethod
    def holds(store: ChunkStore, name: bytes) -> bool:
        """Whether this peer holds the bytes. True also if its rows cannot be read: a request for them will then fail."""
        try:
            return store.find(name) is not None
        except Corrupt, Unavailable:
            return True

    def owners_of(self, name: bytes) -> tuple[str, ...]:
        """The owners of a chunk in the ring in force; in a joint epoch only the new ones."""
        epoch = self.ring.epoch
        return epoch.table.owners(partition_of(name, epoch.partition_power))

    def quorum(self, name: bytes) -> Quorum:
        """The quorum that a reference needs among a chunk's copies. Fragments do not count towards it (FRAG-2)."""
        epoch = self.ring.epoch
        return Quorum.of(epoch, partition_of(name, epoch.partition_power), self.ring.zones)

    def has_quorum_without(self, members: Collection[str], name: bytes) -> bool:
        """Whether the other owners and fallbacks are enough for the `quorum` of a chunk's copies."""
        others = {*self.owners_of(name), *self.fallbacks_of(name)}.difference(members)
        return not members or self.quorum(name).is_possible(others)

    def need_majority_without(self, silent: Collection[str], name: bytes) -> None:
        """Raise Unavailable if the other owners and fallbacks are too few."""
        if not self.has_quorum_without(silent, name):
            raise Unavailable(
                f"too few peers stored the bytes ({summary_of(timeouts_of(silent))}); try again"
            )

    def fallbacks_of(self, name: bytes) -> tuple[str, ...]:
        """The members that may keep a chunk for unreachable owners, in the order in which to ask them."""
        return self.ring.fallbacks(partition_of(name, self.ring.epoch.partition_power))


def timeouts_of(members: Iterable[str]) -> list[tuple[str, AtollError]]:
    """An error for each member that was given up because it made no progress."""
    return [(member, Unavailable(f"silent for {SILENT_S:g} s")) for member in sorted(members)]


def summary_of(failures: Sequence[tuple[str, AtollError]]) -> str:
    """Format the first five failures for an error message."""
    return "; ".join(f"{member}: {getattr(error, 'brief', error)}" for member, error in failures[:5])


Transferred = tuple[Array, int] | AtollError
"""The result of a bulk call: the reply, and how many bytes were received."""


def error_of(reply: Array | AtollError) -> AtollError | None:
    """The error that an answer stands for; None if it is OK."""
    if isinstance(reply, AtollError):
        return reply
    return None if reply[0] == OK else failure_of(refusal_in(reply))


def failure_of(answer: messages.Refusal | AtollError) -> AtollError:
    if isinstance(answer, AtollError):
        return answer
    if isinstance(answer, messages.NoRoom):
        return {IS_FULL: Full, BUSY: Unavailable, READ_ONLY: ReadOnly}[answer.cause](WORDS[answer.cause])
    if isinstance(answer, messages.Missing):
        return NotFound("it does not hold the chunk")
    if isinstance(answer, Stale):
        return OtherEpoch(answer.tag)
    if isinstance(answer, messages.Failed):
        return Refused(str(answer.text), code=str(answer.code))
    return Refused(f"it refused with status {answer.status}")


def newest_tag(errors: Iterable[AtollError]) -> int:
    """The tag of the newest epoch that one of these refusals names; 0 if none does."""
    return max((error.tag for error in errors if isinstance(error, OtherEpoch)), default=0)


def lacks_data(error: AtollError) -> bool:
    """Whether a member's error proves that it has no good copy."""
    return isinstance(error, NotFound | Corrupt) or error.code == Corrupt.code
