"""The part of a peer that does no I/O of its own: registers, chunks and healing, and the order in which they start.

A real peer and a simulated one are the same `Core`. They differ in two things that are passed in:

    Devices    what it runs on: clock, network and disk
    Host       the steps of a start that depend on those, such as opening files and ports

`object_layer` adds objects, accounts and backups in the same way.

CORE-1  Only this module and `object_layer` build these parts, connect them and start their workers. A simulator may
    observe a part, or hold back a worker. It adds no connection of its own, so that it cannot drift from the product.
"""

import logging
import random
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Protocol

from atoll.errors import AtollError, StartupError
from peer.base import erasure
from peer.base.buffers import BufferPool
from peer.base.memory import PLENTY, Budget
from peer.health.status.local.sources import PeerState
from peer.network.membership.addressbook import AddressBook
from peer.objects.references import NAMING
from peer.replication import env, messages
from peer.replication.agreement.epochs import store
from peer.replication.agreement.identity import Amnesia
from peer.replication.chunks.coordinator import Chunks
from peer.replication.chunks.ranges import on_read_range
from peer.replication.chunks.shared import Bulk
from peer.replication.chunks.store import ChunkStore
from peer.replication.env import Env, Reply, Work, answer_later, durable, here
from peer.replication.garbage.attempts import ATTEMPT_BYTES
from peer.replication.healing.departure import Removed
from peer.replication.healing.service import Healing, HealingOptions
from peer.replication.healing.storage import Storage
from peer.replication.hints import Hints
from peer.replication.replica import Listeners, LocalMachine, Replica, RootSeal
from peer.replication.timekeeper import Timekeeper
from peer.runtime import join
from peer.runtime.cluster_file import joined_at
from ring.epoch import Epoch

log = logging.getLogger("atoll.peer")


class Network(env.Network, join.Dialer, Protocol):
    """Calls to other peers, by member id or by address."""

    def is_known_alive(self, member_id: str) -> bool:
        """Whether gossip has heard of the member, and believes it alive or suspect."""

    def host_of(self, member_id: str) -> str:
        """The host at which a member is reached now; "" if that is not known."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Devices:
    """The clock, network and disk of one process. `Core` sends and writes nothing before `start`."""

    env: Env
    network: Network
    book: AddressBook
    bulk: Bulk
    storage: Storage
    """`storage.pool` has the buffers for clients and workers."""
    replica_pool: BufferPool
    serve_pool: BufferPool
    capacity_bytes: int
    machine: LocalMachine
    root_seal: RootSeal
    boot_id: str = ""
    """Changes when the machine reboots."""
    chance: random.Random = join.CHANCE
    work: Work = here
    budget: Budget = PLENTY


class Host(Protocol):
    """The steps that a process adds to a start, in their order. An AtollError from any of them ends `Core.start`."""

    async def open(self, before: Epoch | None) -> bool:
        """Open the chunk files, and listen to other peers. `before` is the stored epoch. Return whether chunks without
        rows may have to be adopted."""

    async def enter_ring(self) -> None:
        """Found or join a ring, and install its epoch. Called only if there is none."""

    def check_ring(self, newest: Epoch) -> None:
        """Raise if the options contradict the ring. The start is not recorded yet."""

    async def prepare(self, before: Epoch | None, newest: Epoch) -> None:
        """Write the identity files and check the keys. The start is recorded, and the clocks are not compared yet."""

    async def serve(self) -> None:
        """Start gossip, and open the ports for clients."""

    def confirmed(self) -> None:
        """The peer votes from now on. This is called after `Core.start` has returned, and must not raise."""


class Core:
    """The replica, chunks and healing of member `me`. `end(why)` is called when the peer has to end by itself."""

    def __init__(
        self,
        me: str,
        devices: Devices,
        options: HealingOptions,
        state: PeerState,
        end: Callable[[AtollError], None],
    ) -> None:
        self.me, self.devices = me, devices
        self.env, self.rows = devices.env, devices.storage.rows
        self._state = state
        self._end = end
        self.on_epoch: list[Callable[[Epoch], None]] = [self._follow_ring]
        """Called in this order when a new epoch is in force."""
        self.on_level: list[Callable[[], None]] = []
        """See `Listeners.level`."""
        self.on_workers: list[Callable[[], None]] = []
        """Called once, to start the background work that needs a vote."""
        self.before_admission: list[Callable[[], None]] = []
        """Called when a peer asks to join. One that raises an AtollError refuses that peer."""

        listeners = Listeners(self._on_epoch, end, self._on_missed, self._on_level)
        replica = self.replica = Replica(
            self.env, devices.network, self.rows, me, listeners, devices.machine, devices.root_seal
        )
        replica.serve(messages.Join, self._on_join, votes=False)
        self.timekeeper = Timekeeper(replica, self.rows, devices.boot_id)
        if (epoch := replica.epochs.current) is not None and epoch.has_fragments:
            erasure.load()

        storage = devices.storage
        hints = Hints(self.env, self.rows, devices.capacity_bytes, self._at_end_of_attempt)
        self.store = ChunkStore(self.env, self.rows, storage.disk, replica, devices.replica_pool, hints)
        self.chunks = Chunks(
            self.env,
            replica,
            self.store,
            devices.bulk,
            storage.pool,
            devices.replica_pool,
            devices.machine.siblings,
            work=devices.work,
            budget=devices.budget,
        )
        replica.serve(messages.ReadRange, partial(on_read_range, self.store, devices.serve_pool))
        self.healing = Healing(
            replica,
            self.chunks,
            storage,
            NAMING,
            devices.network.is_known_alive,
            end,
            options,
            host_of=devices.network.host_of,
        )

    # --- start

    async def start(self, host: Host) -> None:
        """Enter the ring and start to serve. The identity is then confirmed in the background, and the workers start.

        Raises LeftOut or Removed if the peer is no member any more, Full or Unavailable if the disk does not record the
        start, and whatever `host` raises.
        """
        replica = self.replica
        before = replica.epochs.current
        if before is not None:
            self.devices.book.ring(joined_at(before, self.me))
        adopting = await host.open(before)
        if replica.epochs.current is None:
            await host.enter_ring()
        newest = replica.epoch if before is None else await self._check_membership(before)
        host.check_ring(newest)
        await replica.begin()
        await host.prepare(before, newest)
        await self.timekeeper.compare()  # before the first certificate and the first stamp
        await host.serve()
        self.env.spawn_loop(partial(self._confirm, host, adopting), "identity")

    async def _check_membership(self, before: Epoch) -> Epoch:
        """Ask other members whether this peer was removed from the ring while it was away, and raise LeftOut if so.
        `before` is the epoch that it knew last. If it was removed after an operator asked it to leave, store the new
        epoch and raise Removed instead, so that it does not come back by itself. Raises StartupError if only peers of
        another ring respond. Returns the newest epoch that it has heard of."""
        devices, alone = self.devices, [one.id for one in before.everybody] == [self.me]
        try:
            # A ring of one asks its seeds before it serves, as an override may have left it behind (DISK-6).
            places = devices.book.seeds if alone else devices.book.latest()
            return await join.check_membership(before, self.me, devices.network, places, devices.chance)
        except StartupError:
            if alone:  # another ring has taken a former address
                return before
            raise
        except join.LeftOut as error:
            if not error.asked:
                raise
            # Keep the new epoch, so that another start, by an operator, joins again.
            await durable(self.env, partial(store, self.rows, error.epoch, ()))
            raise Removed(str(error)) from error

    async def _confirm(self, host: Host, adopting: bool) -> None:
        """Wait until this peer may vote, then have its workers started. If its disk is an old copy, end the peer."""
        try:
            await self.replica.confirm()
        except Amnesia as error:
            self._end(error)
            return
        log.info("identity confirmed: start %d", self.replica.identity.boot)
        self.env.spawn(self._start_workers(adopting), "start of workers")  # once, even if it fails
        host.confirmed()

    async def _start_workers(self, adopting: bool) -> None:
        self.env.spawn_loop(self.timekeeper.run, "clocks")
        self.healing.begin(adopting)
        for start in self.on_workers:
            start()

    # --- events

    def heard(self, member: str, state: str, boot: int, epoch: tuple[int, int]) -> None:
        """Take gossip's news of another member. If it knows a newer `epoch`, fetch that in the background."""
        self.healing.heard(member, state, boot)
        generation, number = epoch
        tag = generation << 40 | number  # one integer that orders epochs, packed as in `epochs.tag_of`
        if tag > self.replica.tag:
            self.env.spawn(self.replica.epochs.catch_up(tag, member), "catch up")

    def _on_epoch(self, epoch: Epoch) -> None:
        for listener in self.on_epoch:
            listener(epoch)

    def _on_level(self) -> None:
        for listener in self.on_level:
            listener()

    def _on_missed(self, member: str, key: bytes, ballot: bytes) -> None:
        self.store.hints.missed(member, key, ballot)

    def _at_end_of_attempt(self, hint_key: bytes, callback: Callable[[], None]) -> None:
        self.replica.attempts.at_end(hint_key[-ATTEMPT_BYTES:], callback)

    def _follow_ring(self, epoch: Epoch) -> None:
        if epoch.has_fragments:
            erasure.load()
        self.devices.book.ring(joined_at(epoch, self.me))
        self._state.forgetful.intersection_update(member.id for member in epoch.everybody)
        self.healing.ring_changed(epoch)

    def _on_join(self, message: messages.Join, reply: Reply[messages.EpochOk]) -> None:
        """Answer a JOIN message in a task, because an admission takes several calls to other peers. Raises Unavailable
        if this peer is in no ring yet."""
        for listener in self.before_admission:
            listener()
        admission = partial(
            join.admit, self.replica, self.replica.epoch, self.devices.network, self._state.membership, message,
            forgot=self._state.forgetful.add,
        )  # fmt: skip
        answer_later(self.env, admission, reply, "admission")
