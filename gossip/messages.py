"""The messages in datagrams between members, one class each. `codec.py` has their wire form.

They are NamedTuples because these are made in a third of the time of a dataclass. In the simulator, a thousand members
under heavy loss exchange half a million claims a second.
"""

from typing import Final, NamedTuple

from gossip.record import Record

Address = tuple[str, int]

# The states of a member. Within the same boot and incarnation, the larger overrules the smaller.
ALIVE: Final = 0
SUSPECT: Final = 1
DEAD: Final = 2
LEFT: Final = 3
STATE_NAMES: Final = ("alive", "suspect", "dead", "left")


class Ping(NamedTuple):
    """Asks the member `target` to answer with an Ack. Another process may have its address now, and must not answer."""

    sequence: int
    target: str


class PingRequest(NamedTuple):
    """Asks the receiver to ping `target` at this address for the sender."""

    sequence: int
    target: str
    host: str
    port: int


class Ack(NamedTuple):
    """`member` has answered the ping with this sequence."""

    sequence: int
    member: str


class Nack(NamedTuple):
    """A relay reports that the target of a PingRequest has not answered it yet. So the relay itself is alive."""

    sequence: int


class Alive(NamedTuple):
    """A member's record, with the bytes in which that member encoded it."""

    record: Record
    raw: bytes


class Claim(NamedTuple):
    """`accuser` claims that `member` is suspect or dead, or `member` itself announces that it leaves."""

    state: int
    member: str
    boot: int
    incarnation: int
    accuser: str


Message = Ping | PingRequest | Ack | Nack | Alive | Claim


class Packet(NamedTuple):
    """The content of one datagram. `unknown` counts messages of kinds that this version does not know."""

    sender: str
    messages: list[Message]
    unknown: int = 0
