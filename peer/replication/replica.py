"""One peer's registers, listings, epochs and identity, put together: `Replica`.

It passes the messages of other peers to their handlers, and knows the owners of every partition in the epoch in force.
It has no threads, clock or sockets of its own, so the simulator can run hundreds of replicas in one process.

Each message passes these checks before a handler sees it:

MSG-1  The epoch. If the sender's is newer, this peer fetches it and makes it durable before it answers. If the sender's
    is older, this peer refuses, with the tag of its own epoch.
MSG-2  A peer whose identity is not confirmed does not vote.
MSG-3  A peer answers only for rows of partitions that it owns, and not while the epoch is fenced. In a joint epoch both
    old and new owners answer. A new owner answers only after it has deleted what it held from an earlier time as owner
    (`progress`).
MSG-4  In a new generation (after an operator's override) a peer answers for no rows until it has merged what all
    members hold.
"""

from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Protocol

from atoll.errors import AtollError, Unavailable
from peer.base.jobs.bandwidth import Bandwidth
from peer.base.jobs.throttle import Activity, Throttle
from peer.base.lanes import Cold, Lane
from peer.replication import messages, meta
from peer.replication.agreement.epochs import Epochs
from peer.replication.agreement.identity import ASK_S, MEMBERS_KEPT, Amnesia, Identity
from peer.replication.agreement.progress import CLEAN, Progress
from peer.replication.agreement.proposals import Proposals, RingRefused
from peer.replication.agreement.raising import Raising
from peer.replication.agreement.sizes import copy_size
from peer.replication.copying.reconcile import Copies
from peer.replication.copying.registersync import RegisterDataset
from peer.replication.env import (
    Cancellable,
    Done,
    Env,
    Network,
    Reply,
    RowStore,
    answer_later,
    durable,
    warm_rows,
)
from peer.replication.garbage.attempts import Attempts
from peer.replication.keys import partition_in
from peer.replication.messages import REGISTERS, Answer, Handler, Kind, M, Message, R, Stale, own
from peer.replication.quorum import Owners, Poll
from peer.replication.record import Array, Record
from peer.replication.registers.acceptor import Acceptor
from peer.replication.registers.coordinator import Registers
from peer.replication.registers.scan import Scans, answer_scan, read_shards, shards_admit
from peer.replication.registers.seek import answer_seek
from peer.replication.registers.tickets import TicketQueues
from peer.replication.selection import Preference
from peer.replication.spinup import SpinUps
from ring.changes import ChangeRefused
from ring.circle import Circle
from ring.epoch import Epoch
from ring.hashing import partition_of
from ring.levels import SEEKS_LEVEL
from ring.members import LEAVING
from ring.zones import fallbacks_among

_MERGED = b"merged"
_UNCLEAN, _ANSWERS = 1, 2
"""States of a partition on this peer: a new owner for which PROGRESS-1 does not hold yet, and an owner that answers. 0:
this peer is no owner."""
MIN_OWN_DEADLINE_S = 20.0
"""How long this peer waits at least for an answer from itself. Its disk may be slow, and be the only one."""
POSTPONE_S = 1.0
"""The longest that a message about rows waits while this peer stores an epoch, or cleans a new partition."""
DIVERGED_S = 900.0  # how long status names a peer that has refused to rejoin
WAITING_MOST = 10_000
"""Most messages that wait while this peer fetches a newer epoch. Further ones are refused as if their epoch were old."""
PARTITIONS_MOST = 1 << 16
FETCHES_MOST = 4
"""For one message. Another is needed only if its rows have changed, or left the cache again."""


@dataclass(frozen=True, slots=True)
class Listeners:
    """Functions that a replica calls to report events. They run on the event loop, and must neither raise nor block."""

    epoch: Callable[[Epoch], None]
    """A new epoch is durable and in force. Not called for the epoch that the disk holds at the start."""
    amnesia: Callable[[Amnesia], None]
    """This peer has turned out to run on an old copy of its disk. It no longer votes, and must stop."""
    missed: Callable[[str, bytes, bytes], None]
    """Called with (member id, row key, ballot) if an owner did not accept a change that a majority accepted."""
    level: Callable[[], None]
    """`Epochs.level` has risen: the peer must cut its connections with peers that read only lower levels (EPOCH-7)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalMachine:
    """What a replica needs to know about its own disk, and about the other peers on its machine."""

    is_disk_waking: Callable[[bool], Awaitable[bool]]
    """See `SpinUps.own_disk`."""
    disk_waits: Callable[[], bool]
    """See `Throttle.disk_waits`."""
    siblings: Callable[[], Collection[str]]
    """The members on this machine."""
    booked_s: memoryview[float] | None
    """See `Bandwidth`."""


class RootSeal(Protocol):
    """Encrypts and decrypts the root secret in an epoch with the cluster key."""

    def seal_root(self, epoch: Epoch, /) -> Epoch: ...

    def open_root(self, epoch: Epoch, /) -> Epoch: ...


def _refuse(postponed: list[tuple[Message, Reply[Any], messages.Refusal]]) -> None:
    due = postponed.copy()
    postponed.clear()
    for _, reply, refusal in due:
        reply(refusal)


class Replica:
    """The registers, scans, epochs and identity of one peer.

    `me` is the member id. After construction: `await begin()`, then either `epochs.install(founding epoch)` or
    a join, then `await confirm()`; from then on it votes and coordinates.
    """

    def __init__(
        self,
        env: Env,
        net: Network,
        rows: RowStore,
        me: str,
        listeners: Listeners,
        machine: LocalMachine,
        root_seal: RootSeal,
    ) -> None:
        """Build the parts, set their message handlers, and use the epoch stored in `rows`, if any. Nothing is sent."""
        self.env = env
        self.me = me
        self._net = net
        self.rows = rows
        self.notes = meta.Notes(env, rows)
        self.preference = Preference(env, me, net.may_be_alive, net.round_trip_s)
        self.prefer = self.preference.order
        self.is_prompt, self.is_far = self.preference.is_prompt, self.preference.is_far
        self.spin_ups = SpinUps(env, self, machine.is_disk_waking)
        self._siblings = machine.siblings
        self._owned = b""
        self._owners: list[Owners] = []
        self._circle: Circle | None = None
        self._fallbacks: dict[int, tuple[str, ...]] = {}
        self._zones: dict[str, str] = {}
        self._waiting = 0
        self._postponed: list[tuple[Message, Reply[Any], messages.Refusal]] = []
        self._listed = 0  # fetches for listings
        self.strays: dict[str, str] = {}
        """The real machines of members that run outside of their zones (ZONE-1), as status saw them last."""
        self.asked = 0
        """The number of messages about rows so far. Clients' requests cause them, so their rate shows how busy this
        peer is."""
        self._diverged: dict[str, float] = {}
        self.identity = Identity(env, rows, me, self.send, listeners.amnesia)
        boot = self.identity.boot
        self.acceptor = Acceptor(rows, env.now, self._may_lack)
        self.epochs = Epochs(
            env, rows, me, self.send, self._holds_rows, self._epoch_installed, listeners.level
        )
        self.proposals = Proposals(env, me, boot, self.epochs, self.send, self._holds_rows)
        self.raising = Raising(self, net)
        self.seal_root, self.open_root = root_seal.seal_root, root_seal.open_root
        self.progress = Progress(rows)
        self.tickets = TicketQueues(env, self.is_far)
        self.registers = Registers(env, me, boot, self, self.send, listeners.missed, self._is_healthy_sibling)
        self.scans = Scans(env, self, self.registers, self.send)
        activity = Activity(env, lambda: self.asked + self._listed, machine.disk_waits)
        bandwidth = Bandwidth(env, self._is_remote, machine.booked_s)
        self.throttle = Throttle(env, bandwidth, busy=activity, disk_waits=machine.disk_waits)
        self.copies = Copies(env, self, self.send, self.throttle, rows, self.is_far)
        self.register_dataset = RegisterDataset(env, rows, self.acceptor, self.settle, self.plain)
        self.copies.add(REGISTERS, self.register_dataset)
        merged = meta.load(rows, _MERGED)
        self._merged = int.from_bytes(merged, "big") if merged is not None else 0
        self._new_here = self.epochs.current is None
        self.attempts = Attempts(me, boot, self.registers.clock)
        self._on_epoch = listeners.epoch
        self._row_handlers: dict[object, Handler[Any, Any]] = {
            messages.Prepare: self.acceptor.prepare,
            messages.Accept: self.acceptor.accept,
            messages.Read: self.acceptor.read,
            messages.Ballot: self.acceptor.ballot,
        }
        self._handlers: dict[object, Handler[Any, Any]] = {}
        self._open_handlers: dict[object, Handler[Any, Any]] = {}
        self._cache = rows.cache
        self._reads: dict[object, tuple[Callable[[Any], object], Lane]] = dict.fromkeys(
            self._row_handlers, (self._touch_row, Lane.KEY)
        )
        self.serve(messages.Scan, self._on_scan)
        self.reads(messages.Scan, self._touch_scan, Lane.LISTING)
        self.serve(messages.Seek, self._on_seek)
        self.reads(messages.Seek, lambda message: self.acceptor.gates.touch(message.prefixes), Lane.LISTING)
        self.serve(messages.EpochPrepare, self.epochs.on_prepare)
        self.serve(messages.EpochAccept, self.epochs.on_accept)
        self.serve(messages.EpochRelease, self.epochs.on_release)
        self.serve(messages.EpochDecided, self.epochs.on_decided, votes=False)
        self.serve(messages.EpochGet, self._on_get, votes=False)
        self.serve(messages.Founding, self._on_founding, votes=False)
        self.serve(messages.Boots, self._on_boots, votes=False)
        self.serve(messages.Lineages, self._on_lineages, votes=False)
        self.serve(messages.Ticket, self.tickets.on_ticket, votes=False)
        self.serve(messages.Wake, self.spin_ups.on_wake, votes=False)
        self.serve(messages.CopyDigests, self.copies.on_digests)
        self.serve(messages.CopyLeaves, self.copies.on_leaves)
        self.serve_reading(messages.CopyList, self.copies.on_list)
        self.serve_reading(messages.CopyFetch, self.copies.on_fetch)
        self.serve(messages.Attempts, self.attempts.on_ask)
        self.serve(messages.OpenAttempts, self.attempts.on_list, votes=False)
        if self.epochs.current is not None:
            self._use(self.epochs.current)

    # --- life

    async def begin(self) -> None:
        """Record this start durably. Call it before any message is sent. Raises AtollError if the commit fails."""
        await self.identity.begin()
        if self.raising.is_pending:
            await self.raising.store()

    async def confirm(self) -> None:
        """Return once this peer may vote, and start its regular reports to the voters (`Identity.report`). Waits
        without a deadline for a majority of them. Raises Amnesia if its disk is an old copy."""
        assert self.epochs.current is not None, "found or join first"
        await self.identity.confirm(lambda: self.epoch)
        self.env.spawn_loop(partial(self.identity.report, lambda: list(self.epoch.voters())), "boot reports")
        if self.raising.is_pending:
            self.env.spawn_loop(self.raising.run, "format level")

    def serve(self, kind: Kind[M, R], handler: Handler[M, R], *, votes: bool = True) -> None:
        """Set the `handler` for messages of this kind. With `votes`, it gets only messages with the tag of this peer's
        epoch, and only once this peer's identity is confirmed (MSG-1, MSG-2).

        Chunks, healing and the views of the cluster use the replica and also answer messages. Each sets its handlers
        when it is created, before the first message can arrive.
        """
        (self._handlers if votes else self._open_handlers)[kind] = handler

    def reads(self, kind: type[M], read: Callable[[M], object], lane: Lane) -> None:
        """Say which rows the handler of this kind reads. While the rows are cold, and after the handler has raised Cold,
        `read(message)` runs in a thread first (COLD-2). The message then passes all checks, as if it had arrived late."""
        self._reads[kind] = read, lane

    def serve_touching(
        self, kind: Kind[M, R], handler: Handler[M, R], touch: Callable[[M], object], lane: Lane
    ) -> None:
        """`serve` and `reads`, for a handler that changes things while it reads many rows. `touch` reads the same rows."""

        def handle(message: M, reply: Reply[R]) -> None:
            with suppress(AtollError):  # the handler meets it again
                self._cache.impatiently(partial(touch, message))
            handler(message, reply)

        self.serve(kind, handle)
        self._reads[kind] = touch, lane

    def serve_reading(
        self, kind: Kind[M, R], handler: Handler[M, R], lane: Lane = Lane.BACKGROUND, *, votes: bool = True
    ) -> None:
        """`serve` and `reads`, for a handler that only reads rows (COLD-2) and answers before it returns."""

        def read(message: M) -> Answer[R]:
            answers: list[Answer[R]] = []
            handler(message, answers.append)
            return answers[0]

        self.serve(
            kind, lambda asked, reply: reply(self._cache.impatiently(partial(read, asked))), votes=votes
        )
        self._reads[kind] = read, lane

    # --- the ring in force (registers.coordinator.Ring)

    @property
    def tag(self) -> int:
        """The tag of the epoch in force (`tag_of`); -1 before this peer has joined."""
        return self.epochs.tag

    @property
    def epoch(self) -> Epoch:
        """The epoch in force. Raises Unavailable before this peer has joined."""
        if self.epochs.current is None:
            raise Unavailable("this peer has not joined a cluster yet; try another peer")
        return self.epochs.current

    @property
    def is_member(self) -> bool:
        """Whether this peer is a member of the ring that it knows; in a joint epoch, an old or a new one. If not, it
        coordinates no changes."""
        return self.me in self._zones

    @property
    def is_below_floor(self) -> bool:
        return self.epoch.format_level < self.raising.floor

    @property
    def is_leaving(self) -> bool:
        """Whether this peer hands over its data in order to be removed."""
        me = None if self.epochs.current is None else self.epoch.member(self.me)
        return me is not None and me.state == LEAVING

    def owners_of_row(self, row_key: bytes) -> Owners:
        """The owners of a row. Raises Unavailable before this peer has joined a cluster."""
        if not self._owners:
            raise Unavailable("this peer has not joined a cluster yet; try another peer")
        return self._owners[(row_key[1] << 8) | row_key[2]]

    def owners_of(self, partition: int) -> Owners:
        """The owners of a partition's rows; two sets in a joint epoch that changes them. Call it only after this peer
        has joined."""
        return self._owners[partition]

    def former_owners(self, partition: int) -> list[str]:
        """Members of the ring that owned a partition earlier and do not own it now, the latest first. They may still
        hold chunks of it. Only the last `earlier.KEPT` partition tables are remembered."""
        epoch = self.epoch
        before = () if epoch.previous is None else epoch.previous.owners(partition)
        known = {member.id for member in epoch.everybody}.difference(epoch.table.owners(partition))
        return [m for m in dict.fromkeys((*before, *self.epochs.earlier.owners(partition))) if m in known]

    def places_of(self, name: bytes) -> list[str]:
        """The owners of the chunk `name`, then its former owners, each group in the order in which to ask them.
        Fallbacks are not included. Raises Unavailable before this peer has joined."""
        partition = partition_of(name, self.epoch.partition_power)
        owners = self.epoch.table.owners(partition)
        return [*self.prefer(owners), *self.prefer(self.former_owners(partition))]

    def plain(self, row_key: bytes) -> bool:
        """Whether a row may be copied from another owner as it is: the row has one set of owners, and this peer is one
        of them and is not fenced (`Epochs.fenced`)."""
        owners = self.owners_of_row(row_key)
        return not owners.joint and self.me in owners.everyone and not self.epochs.fenced

    def newly_owned(self, partition: int) -> bool:
        """Whether a partition's owners are changing (a joint epoch), and this peer is not among the old ones. The
        caller must know that this peer is an owner: that is not checked."""
        return self._owners[partition].is_new(self.me)

    def _may_lack(self, row_key: bytes) -> bool:
        """Whether this peer may lack a row that exists, because it is a new owner and may not have merged the row yet."""
        return self.newly_owned(partition_in(row_key))

    def cleaned(self, partitions: Iterable[int]) -> None:
        """Answer for these partitions from now on. Called when this new owner has durably deleted their rows from an
        earlier time as owner (PROGRESS-1)."""
        owned = bytearray(self._owned)
        for partition in partitions:
            owned[partition] = _ANSWERS
        self._owned = bytes(owned)
        self._resume_postponed()

    def unclean(self, partition: int) -> bool:
        """Whether this peer is a new owner of the partition that does not answer for it yet, because it must first
        delete any rows from an earlier time as owner (PROGRESS-1)."""
        return self._owned[partition] == _UNCLEAN

    @property
    def zones(self) -> Mapping[str, str]:
        """The zone of each member, old and new ones; for a stray, the machine on which it runs."""
        return self._zones | self.strays if self.strays else self._zones

    def fallbacks(self, partition: int) -> tuple[str, ...]:
        """The members that keep chunks for owners out of reach (`fallbacks_among`). Members that own no partition, such
        as leaving ones, are left out, and so are joining ones, which an abort would remove. May be empty."""
        known = self._fallbacks.get(partition)
        if known is None:
            epoch = self.epoch
            owners, held = epoch.table.owners(partition), epoch.table.partitions_of
            unfit = epoch.joining.union(owners)
            others = [member.id for member in epoch.members if member.id not in unfit and held(member.id)]
            if others:
                self._circle = self._circle or Circle(epoch.members)
                others = self._circle.order(others, partition, epoch.partition_power)
            known = self._fallbacks[partition] = fallbacks_among(others, owners, self._zones)
        return known

    async def catch_up(self, tag: int, first: str = "") -> None:
        """Try to fetch and install the epoch `tag` or a newer one, if this peer's own is older. It is no error if none
        is found or stored (`Epochs.catch_up`). Raises ValueError if a member sends a malformed epoch."""
        await self.epochs.catch_up(tag, first)

    async def lift_fence(self) -> None:
        """Try to release members that an unfinished change of the ring left fenced, by having the same ring decided
        again as a new epoch. It is no error if that fails (`Proposals.lift_fence`)."""
        await self.proposals.lift_fence()

    @property
    def degraded(self) -> frozenset[str]:
        """Members that report a slow or read-only disk, or a blocked event loop."""
        return self.preference.degraded

    def may_be_alive(self, member: str) -> bool:
        """False if gossip believes the member dead. True also for this peer itself, and for an unknown member."""
        return member == self.me or self._net.may_be_alive(member)

    def _is_healthy_sibling(self, member: str) -> bool:
        return (
            member in self._siblings()
            and member not in (self.me, *self.degraded)
            and self.may_be_alive(member)
        )

    def _is_remote(self, member: str) -> bool:
        """Under `atoll serve` a zone is a machine."""
        return self.zones.get(member) != self.zones.get(self.me)

    def is_linked(self, member: str) -> bool:
        """Whether a call to this member needs no new connection. True for this peer itself."""
        return member == self.me or self._net.is_linked(member)

    def was_late(self, member: str) -> None:
        """Count a hedge that was sent because this member had not answered. For a while other members are asked before
        it."""
        self.preference.was_late(member)
        self.registers.counts["hedges"] += 1

    async def settle(self, row_key: bytes) -> None:
        """Have a register's value accepted again by a majority, under a ballot above what this peer has promised. A
        register without a row gets a tombstone. Raises as `Registers.change`."""
        await warm_rows(self.env, self.rows, partial(self.acceptor.touch, row_key))
        gate = self.acceptor.gates.generation_for(row_key)
        await self.registers.settle(row_key, gate=gate, above=self.acceptor.promised(row_key))

    async def change_ring(self, transform: Callable[[Epoch], Epoch]) -> Epoch:
        """Have the cluster decide `transform(present epoch)`, a change from `ring.changes`. `transform` is called again
        after each attempt, until it returns its argument. Return the epoch that is then in force; it is joint if data
        has to move.

        Raises RingRefused (nothing changed) or Unavailable (the change may be decided later).
        """

        def sealing(base: Epoch) -> Epoch:
            wanted = transform(base)
            return wanted if wanted == base else self.seal_root(wanted)

        if self.spin_ups.idle:
            await self.spin_ups.wake(list(self._zones))
        try:
            return await self.proposals.propose(sealing)
        except ChangeRefused as error:
            raise RingRefused(str(error), code=error.code) from error

    def members_on(self, machine: str) -> list[str]:
        """The members of this zone that have not moved to another machine; all members for ""."""
        everybody = self.epoch.everybody
        return [m.id for m in everybody if not machine or (m.zone == machine and m.id not in self.strays)]

    async def copy_bytes(self) -> int:
        """The size of one copy of everything, as far as living owners tell."""
        return await copy_size(self.env, self.send, self.epoch, self.may_be_alive)

    # --- messages

    def send(self, member: str, message: tuple[Any, ...], deadline_s: float, done: Done) -> None:
        """Send a message to a member. `done` gets the reply or the error. A failure is not raised, because the caller
        may have sent the same message to other members already.

        A message to this peer itself does not use the network, and gets at least MIN_OWN_DEADLINE_S. Its `done` may run
        before this returns. If such a message is malformed, ProtocolError may be raised.
        """
        if member == self.me:
            self._ask_itself(own(message), max(deadline_s, MIN_OWN_DEADLINE_S), done)
        else:
            self._net.call(member, message, deadline_s, done)

    def _ask_itself(self, message: Message, deadline_s: float, done: Done) -> None:
        is_answered = False
        timer: Cancellable | None = None

        def reply(answer: Any) -> None:
            nonlocal is_answered
            if timer is not None:
                timer.cancel()
            if not is_answered:
                is_answered = True
                done(answer)

        self.handle(self.me, message, reply)
        if not is_answered:  # most reads are answered at once, and need no timer
            timer = self.env.call_later(deadline_s, lambda: reply(Unavailable("no answer in time")))

    def handle(self, sender: str, message: Message, reply: Reply[Any], fetches: int = 0) -> None:
        """Answer one message from the member `sender` ("" for a peer that has yet to join). `reply` is called at once
        or later; a second time only if a handler raises after it has answered. Never raises.

        If a handler raises an AtollError, that is the answer. Any other exception is a fault of this software: it is
        logged, and the answer says that this peer failed.
        """
        try:
            if self._cache.cold and not fetches and self._reads_rows(message):
                self._fetch(sender, message, reply, fetches)
            else:
                self._handle(sender, message, reply)
        except Cold:
            self._fetch(sender, message, reply, fetches)
        except AtollError as error:
            reply(error)
        except Exception as error:  # noqa: BLE001 - the caller waits for an answer whatever happens
            reply(
                self.env.failed(
                    f"the answer to {type(message).__name__} from {sender or 'a stranger'}", error
                )
            )

    def _reads_rows(self, message: Any) -> bool:
        """Whether the handler may read cold rows. An accept finds those that its prepare has fetched."""
        if type(message) is messages.Accept:
            return not self.acceptor.has_prepared(message.key, message.ballot)
        return type(message) in self._reads

    def _fetch(self, sender: str, message: Message, reply: Reply[Record], fetches: int) -> None:
        """Handle a message after a thread has read its rows (COLD-1), or refuse it. `fetches`: how often one has."""
        if fetches >= FETCHES_MOST:
            return reply(Unavailable("this peer has too little memory to cache the rows that it reads"))

        def fetched(error: AtollError | None) -> None:
            self.handle(sender, message, reply, fetches + 1) if error is None else reply(error)

        read, lane = self._reads[type(message)]
        self._listed += lane is Lane.LISTING
        return self._cache.fetch(partial(read, message), lane, fetched)

    def _touch_row(self, message: Any) -> None:
        self.acceptor.touch(message.key, getattr(message, "want_side", type(message) is messages.Accept))

    def _touch_scan(self, message: messages.Scan) -> None:
        self.acceptor.gates.touch(message.prefixes)
        read_shards(self.rows, message)

    def _handle(self, sender: str, message: Any, reply: Reply[Record]) -> None:
        """Pass a message to its handler, after these checks: the sender's epoch, this peer's confirmed identity, and
        for a request about a row also fence and ownership (MSG-1 to MSG-4). Kinds served with `votes=False` are not
        checked. A kind without a handler is answered with FAILED. Raises what the handler raises."""
        kind = type(message)
        handler = self._row_handlers.get(kind)
        if handler is not None:
            self.asked += 1
            if message.tag != self.epochs.tag:
                return self._other_epoch(sender, message, reply)
            if not self.identity.confirmed:
                return reply(messages.UNCONFIRMED)
            key = message.key
            if self.epochs.fenced or self._owned[(key[1] << 8) | key[2]] != _ANSWERS:
                self._answers_for([key], message, reply)
                return None
            if self.tickets.by_key and kind is messages.Prepare and (queued := self.tickets.refusal(message)):
                return reply(queued)
            return handler(message, reply)
        handler = self._open_handlers.get(kind)
        if handler is not None:
            return handler(message, reply)
        if message.tag != self.epochs.tag:
            return self._other_epoch(sender, message, reply)
        if not self.identity.confirmed:
            return reply(messages.UNCONFIRMED)
        handler = self._handlers.get(kind)
        if handler is None:
            return reply(
                messages.Failed("NotImplemented", f"{kind.__name__} is not implemented by this version")
            )
        return handler(message, reply)

    def _on_scan(self, message: messages.Scan, reply: Reply[messages.Items[Array]]) -> None:
        """Answer a part of a listing."""
        if self._answers_for(message.prefixes, message, reply):
            again = partial(self.handle, self.me, message, reply)
            answer_scan(self.rows, self.acceptor.gates, self.acceptor.waits_for, message, reply, again)

    def _on_seek(self, message: messages.Seek, reply: Reply[messages.SeekOk]) -> None:
        """Answer a part of a listing by the index. Under a newer epoch the rows that were read may have been given away."""
        rows, acceptor, again = self.rows, self.acceptor, partial(self.handle, self.me, message, reply)

        def walked(answer: Answer[messages.SeekOk]) -> None:
            reply(answer if self.tag == message.tag else Stale(self.tag))

        if self._answers_for(message.prefixes, message, reply) and shards_admit(
            rows, acceptor.gates, acceptor.waits_for, message.prefixes, message.gate, reply, again
        ):
            answer_seek(self.env, rows, acceptor.index, message, walked, at_rest=acceptor.at_rest)

    def _answers_for(self, keys: Iterable[bytes], message: Message, reply: Reply[Any]) -> bool:
        """Whether this peer may answer for these rows or shards now (MSG-3). If not, the message is refused or postponed."""
        states = {self._owned[partition_in(key)] for key in keys}
        if self.epochs.is_installing:
            self._postpone(message, reply, messages.Fenced())
        elif self.epochs.fenced:
            reply(messages.Fenced())
        elif not all(states):
            reply(messages.NotOwner())
        elif _UNCLEAN in states:
            self._postpone(message, reply, messages.UNCLEAN)
        else:
            return True
        return False

    def _postpone(self, message: Message, reply: Reply[Any], refusal: messages.Refusal) -> None:
        """Handle a message after a commit that is due. After a refusal, its sender would wait for any frozen owner."""
        if not self._postponed:
            self.env.call_later(POSTPONE_S, partial(_refuse, self._postponed))
        self._postponed.append((message, reply, refusal))
        if len(self._postponed) >= WAITING_MOST:
            _refuse(self._postponed)

    def _resume_postponed(self) -> None:
        postponed, self._postponed = self._postponed, []
        for message, reply, _ in postponed:
            self.handle(self.me, message, reply)
        postponed.clear()  # for its timer

    def _on_get(self, message: Message, reply: Reply[messages.EpochOk]) -> None:
        if self.epochs.current is None:
            return reply(messages.Failed("ServiceUnavailable", "this peer has not joined a cluster yet"))
        return self.epochs.on_get(messages.EpochGet(message.tag), reply)

    def _on_founding(self, message: messages.Founding, reply: Reply[messages.FoundingOk]) -> None:
        self._on_get(
            message,
            lambda got: reply(messages.FoundingOk(got.epoch) if isinstance(got, messages.EpochOk) else got),
        )

    def diverged(self) -> list[str]:
        """The names of peers that have lately refused to rejoin, and in whose place no member has run since."""
        since_s = self.env.now() - DIVERGED_S
        self._diverged = {name: told_s for name, told_s in self._diverged.items() if told_s > since_s}
        return sorted(self._diverged)

    def _on_boots(self, message: messages.Boots, reply: Reply[Any]) -> None:
        if self._diverged and (ring := self.epochs.current) and (member := ring.member(message.table[0][0])):
            self._diverged.pop(member.name, None)
        self.identity.on_boots(message, reply)

    def _on_lineages(self, message: messages.Lineages, reply: Reply[messages.Items[Any]]) -> None:
        for member, boot, sequence, nonce in message.withdrawn:
            self.identity.seen.withdraw(member, (boot, nonce), sequence)
        if message.withdrawn:
            return reply(messages.Items([]))
        if message.diverged and len(self.diverged()) < MEMBERS_KEPT:
            self._diverged[message.diverged] = self.env.now()
        if message.gather:
            return answer_later(self.env, self._gather_lineages, reply, "lineages")
        if not self.identity.confirmed:
            return reply(Unavailable("this peer may be an old copy"))
        return reply(messages.Items([self.identity.known_lineages()]))

    async def _gather_lineages(self, reply: Reply[messages.Items[Any]]) -> None:
        """A member asks the voters, because a peer that was away may not know their addresses."""
        voters = self.epoch.voters()
        poll = Poll(self.env, self.send, messages.Lineages(0, gather=False), voters, ASK_S)
        await poll.run()
        if 2 * len(poll.silent) >= len(voters):
            return reply(messages.Failed("ServiceUnavailable", "no majority of the voters answers"))
        return reply(messages.Items([known for _, answer in poll.oks for known in answer.items]))

    def _other_epoch(self, sender: str, message: Message, reply: Reply[Record]) -> None:
        """Handle a message with another epoch's tag (MSG-1): refuse an older one, and fetch the newer epoch before
        answering a newer one. A newer one is refused with STALE, too, if WAITING_MOST messages wait or this peer has
        not joined yet."""
        if message.tag < self.epochs.tag or self.epochs.current is None or self._waiting >= WAITING_MOST:
            return reply(Stale(self.epochs.tag))
        self._waiting += 1
        answer_later(self.env, partial(self._learn_then, sender, message), reply, "catch up")
        return None

    async def _learn_then(self, sender: str, message: Message, reply: Reply[Record]) -> None:
        """Try to fetch the sender's newer epoch, then handle its message. Answer STALE if the two epochs still differ."""
        try:
            await self.epochs.catch_up(message.tag, sender)
        except AtollError, ValueError:
            pass  # this peer still has the older epoch, and says so below
        finally:
            self._waiting -= 1
        if self.epochs.tag == message.tag:
            self.handle(sender, message, reply)
        else:
            reply(Stale(self.epochs.tag))

    # --- epochs

    def _holds_rows(self) -> bool:
        """Whether this peer holds or is committing registers, or has a purge promise or floor. These count because new
        owners must take them over (FLOOR-5)."""
        acceptor = self.acceptor
        return not acceptor.idle or acceptor.floors.any or bool(self.rows.scan("rows", b"", b"\xff" * 8, 1))

    def _epoch_installed(self, epoch: Epoch) -> None:
        """Called when a new epoch is durable: use it, report this peer's start to new voters if its identity is
        confirmed (ID-6), and call `Listeners.epoch`."""
        self._use(epoch)
        if self.identity.confirmed and len(epoch.members) > 1:  # the only member of a ring confirms itself
            self.env.spawn(self.identity.report_start(list(epoch.voters())), "boot report")
        self._on_epoch(epoch)
        self._resume_postponed()

    def _use(self, epoch: Epoch) -> None:
        """Compute the owners of all partitions from an epoch, and drop what was computed from the previous one. Also
        update `identity`, `attempts` and `progress`. On a peer that has just joined, record the epoch's generation as
        merged (MSG-4)."""
        if self._new_here:  # a peer that joins has nothing to merge
            self._new_here, self._merged = False, epoch.generation
            if epoch.generation:
                self.rows.commit([meta.write(_MERGED, epoch.generation.to_bytes(8, "big"))], lambda _: None)
        if epoch.format_level >= SEEKS_LEVEL:
            self.acceptor.index.keep()
        self._circle = None
        self._fallbacks = {}
        self._zones = {member.id: member.zone for member in epoch.everybody}
        self.identity.ring_changed(frozenset(self._zones))
        self.preference.ring_changed(epoch.everybody)
        self.attempts.ring_changed(epoch, self.epochs.tag)
        self.progress.load(self.epochs.tag)
        known: dict[Any, Owners] = {}
        self._owners = []
        before = epoch.table if epoch.previous is None else epoch.previous
        for old, new in zip(before.all_owners, epoch.table.all_owners, strict=True):
            owners = known.get((old, new))
            if owners is None:
                owners = known[old, new] = Owners(new) if set(old) == set(new) else Owners(old, new)
            self._owners.append(owners)
        self._own()

    @property
    def recovering(self) -> bool:
        """Whether, after an operator's override, this peer has yet to merge what the other survivors hold (MSG-4)."""
        epoch = self.epochs.current
        return epoch is not None and epoch.generation > self._merged

    async def recovered(self, generation: int) -> None:
        """Store durably that this peer has merged the rows of `generation` (MSG-4), and answer for rows from then on.
        Raises Full or Unavailable if the commit fails."""
        write = meta.write(_MERGED, generation.to_bytes(8, "big"))
        await durable(self.env, partial(self.rows.commit, [write]))
        self._merged = generation
        self._own()

    def _own(self) -> None:
        """Compute for which partitions this peer answers: those that it owns, except new ones that are not clean yet
        (MSG-3), and none while it recovers after an override (MSG-4)."""
        owned = bytearray(PARTITIONS_MOST)  # a key may name a partition that this ring does not have
        for partition, owners in enumerate(self._owners):
            if self.me in owners.everyone and not self.recovering:
                late = self.newly_owned(partition) and self.progress.state(partition) < CLEAN
                owned[partition] = _UNCLEAN if late else _ANSWERS
        self._owned = bytes(owned)
