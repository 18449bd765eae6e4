"""Finds and calls other peers, and makes the greeting with which each connection opens."""

from collections.abc import Callable
from typing import Any

from atoll.errors import Unavailable
from peer.health.status.local.sources import PeerState
from peer.health.status.local.vitals import FULL, READ_ONLY, SLOW
from peer.network.membership.addressbook import AddressBook
from peer.network.rpc.hello import Hello, Keys
from peer.network.rpc.peers import Peers
from peer.network.rpc.stats import Stats
from peer.replication.env import Done
from peer.replication.replica import Replica
from peer.runtime.dispatch import answer
from ring import levels

UNMET_S = 30.0
"""Gossip never declares a member dead that was gone before this peer started. Its duties pass to others after this time."""


class Network:
    """`core.Network` on real sockets.

    The replica calls members through the network, and the greeting of each connection contains the ring and the boot of
    the replica. So the network is built first, and calls `get_replica` only once the peer runs.
    """

    def __init__(
        self,
        book: AddressBook,
        state: PeerState,
        keys: Keys,
        stats: Stats,
        get_replica: Callable[[], Replica],
    ) -> None:
        self._book = book
        self._state = state
        self._get_replica = get_replica
        self._unmet_s: dict[str, float] = {}
        self.peers = Peers(
            self.hello,
            keys,
            lambda sender, message, reply: answer(get_replica(), sender, message, reply),
            self.address_of,
            stats=stats,
            measured=book.round_trips.measured,
        )

    def call(self, member_id: str, message: tuple[Any, ...], deadline_s: float, done: Done) -> None:
        """Send a message to a member. `done` gets the reply, or an AtollError within about `deadline_s` from now
        (`rpc.peers.Peers.call`)."""
        self.peers.call(member_id, message, deadline_s, done)

    async def call_address(
        self, host: str, port: int, message: tuple[Any, ...], deadline_s: float
    ) -> list[Any]:
        return await self.peers.call_address(host, port, message, deadline_s)

    async def answers(self, host: str, port: int, member_id: str, timeout_s: float) -> bool | None:
        return await self.peers.answers(host, port, member_id, timeout_s)

    def round_trip_s(self, member_id: str) -> float:
        return self._book.round_trips.of(member_id)

    def is_linked(self, member_id: str) -> bool:
        return self.peers.is_linked(member_id)

    def readable_level(self, member_id: str) -> int:
        members = self._state.membership
        view = members.get(member_id) if members is not None else None
        return view.format_level if view is not None else 0

    def may_be_alive(self, member_id: str) -> bool:
        """False if gossip believes that the member is dead or has left, or has not met it within UNMET_S of the first
        call. True before gossip runs."""
        members = self._state.membership
        if members is None or members.is_alive(member_id):
            return True
        if members.get(member_id) is not None:
            return False
        now_s = self._get_replica().env.now()
        return now_s < self._unmet_s.setdefault(member_id, now_s) + UNMET_S

    def is_known_alive(self, member_id: str) -> bool:
        """Whether gossip runs, and believes the member alive or suspect."""
        members = self._state.membership
        return members is not None and members.is_alive(member_id)

    def is_stuck(self, member_id: str) -> bool:
        """Whether gossip shows that the member's disk ails, and has not stored the newest epoch."""
        members = self._state.membership
        view = members.get(member_id) if members is not None else None
        if members is None or view is None or view.flags.isdisjoint((FULL, READ_ONLY, SLOW)):
            return False
        return any(other.epoch > view.epoch for other in members.members())

    def hello(self) -> Hello:
        """The greeting in which this peer describes itself when a connection opens. Until the peer has an epoch, it
        names no cluster and no member id."""
        replica = self._get_replica()
        epochs = replica.epochs
        epoch = epochs.current
        least_level = levels.needs(max(epochs.level, levels.FLOOR)).wire
        if epoch is None:
            return Hello("", "", 0, levels.WIRE_LEVEL, 0, least_level=least_level)
        boot, power = replica.identity.boot, epoch.partition_power
        return Hello(epoch.cluster_id, replica.me, boot, levels.WIRE_LEVEL, power, epochs.mark, least_level)

    def address_of(self, member_id: str) -> tuple[str, int] | None:
        """The address of a member's peer port: the one that it last stated in gossip, or else the one with which it
        joined. None if neither is known."""
        if (stated := self._book.of(member_id)) is not None:
            return stated
        membership = self._state.membership
        view = membership.get(member_id) if membership is not None else None
        if view is not None:
            return view.host, view.peer_port
        epoch = self._get_replica().epochs.current
        everybody = epoch.everybody if epoch is not None else ()
        return next(((member.host, member.peer_port) for member in everybody if member.id == member_id), None)

    def host_of(self, member_id: str) -> str:
        address = self.address_of(member_id)
        return "" if address is None else address[0]

    async def on_exchange(self, payload: bytes) -> bytes:
        """Answer another peer's gossip exchange. Raises Unavailable while gossip has not started here."""
        if self._state.membership is None:
            raise Unavailable("this peer is starting")
        return await self._state.membership.handle_exchange(payload)
