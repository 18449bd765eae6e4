"""The interface through which the parts of the state machine use `swim.Swim`, its only implementation."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from gossip.awareness import Awareness
from gossip.config import Config
from gossip.exchange import Entry
from gossip.members import Member, Members
from gossip.messages import Address
from gossip.record import Record
from gossip.roster import Rng
from gossip.timers import Timers


class Send(NamedTuple):
    """A request to the caller: seal `body` and send it as one datagram, which may be lost."""

    address: Address
    body: bytes


class Exchange(NamedTuple):
    """A request to the caller: send `payload` over TCP, and pass the reply to `Swim.answered` with `token`. Without a
    reply within `timeout_s`, pass None."""

    token: int
    address: Address
    payload: bytes
    timeout_s: float


@dataclass(slots=True)
class Stats:
    """Counts since the start, for metrics and tests."""

    probes: int = 0
    probes_failed: int = 0
    accusations: int = 0  # by this member, of others
    refutations: int = 0  # by this member, of accusations of itself
    deaths: int = 0  # members that this member itself declared dead
    pauses: int = 0  # how often this process was paused
    twins: int = 0  # signs of another process with this member's id
    misdirected: int = 0  # pings meant for another member
    stale: int = 0  # claims overruled by newer beliefs
    unknown: int = 0  # messages of unknown kinds, and claims about unknown members
    relays_refused: int = 0
    exchanges: int = 0
    exchanges_failed: int = 0
    exchanges_skipped: int = 0  # too many in progress


class Host(Protocol):
    """The state machine, as its parts see it."""

    config: Config
    rng: Rng
    me: Record
    timers: Timers
    members: Members
    awareness: Awareness
    stats: Stats
    leaving: bool
    queue_s: Callable[[str], float]

    def send(self, address: Address, *messages: bytes) -> None:
        """Queue one datagram with these encoded messages, for the caller to send. News fill the room that is left."""

    def ask(self, exchange: Exchange) -> None:
        """Queue an exchange over TCP, for the caller to carry out."""

    def accuse(self, member: Member) -> None:
        """Accuse a member whose probe failed, and tell it so. An alive member becomes suspect."""

    def probe_by_tcp(self, member: Member, sequence: int, timeout_s: float) -> None:
        """Probe a member over TCP, unless too many exchanges are pending. If it answers, `acknowledged_by_tcp` is
        called with the sequence."""

    def merge(self, sender: str, entries: list[Entry]) -> None:
        """Adopt each belief of `sender` about another member that overrules the present one. But a member that is dead
        there and living here becomes only suspect, and an unknown one that is dead or has left is not added. An
        accusation of this member is refuted."""

    def own_entry(self) -> tuple[bytes, int, int, int]:
        """This member, as an entry of an exchange: (encoded record, boot, incarnation, state)."""

    def acknowledged_by_tcp(self, sequence: int, member: str) -> None:
        """Treat the reply to `probe_by_tcp` as an Ack. `member`: the id of the one that answered, perhaps not the
        target."""
