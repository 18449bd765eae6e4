"""How each connection opens: the handshake, then the exchange of hellos. A state machine without I/O.

    dialler                                             listener
    u16 length | Noise message 1          ->
                                          <-            u16 length | Noise message 2   (length 0: wrong key)
    u16 length | sealed hello             ->
                                          <-            u16 length | sealed welcome or refusal

`dial` and `answer` are generators: they yield bytes to be written, or the exact number of bytes they need next, and
return a Session. The caller must not read further than that: the bytes after the hello belong to the next owner of the
socket, a transport or a blocking thread. The listener acts on nothing before the sealed hello, because a recorded
message 1 can be replayed.
"""

import string
from collections.abc import Callable, Generator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

import msgpack

from atoll.errors import AtollError, ProtocolError, Refused
from peer.network.rpc import frames
from peer.network.rpc.noise import FIRST_MESSAGE_BYTES, TAG_BYTES, Cipher, Handshake, SealError

PROLOGUE: Final = b"atoll peer port 1"  # must be the same on both sides, else it fails like a wrong key
VERSION: Final = 2
MAX_HELLO_BYTES: Final = 2048
KINDS: Final = ("calls", "bulk", "gossip")
MEMBER_ID_DIGITS: Final = 16
RING_NUMBER_BYTES: Final = 8
RING_BYTES: Final = 12
OUTDATED: Final = "OldVersion"

Steps = Generator[bytes | int, bytes, "Session"]
Keys = Callable[[], Sequence[bytes]]
"""Returns the cluster keys that a process accepts now, in the order in which it dials with them. Any thread may call it."""
_HEX: Final = frozenset(string.hexdigits.lower())


@dataclass(frozen=True, slots=True)
class Hello:
    """What a process states about itself when a connection opens."""

    cluster_id: str  # 32 hex digits; "" if it is not known yet
    member_id: str  # 16 hex digits; "" for a peer that has yet to join
    boot: int
    wire_level: int
    partition_power: int  # 0 = not known yet
    ring: bytes = b""
    """Number (8 bytes) and checksum (4 bytes) of its ring; b"" if it is in none yet."""
    least_level: int = 0
    """Peers of a lower wire level are refused. It is not sent: each side checks the other by its own value."""

    def packed(self) -> tuple[object, ...]:
        """The fields that are sent, in the order in which `_parse` reads them."""
        return self.cluster_id, self.member_id, self.boot, self.wire_level, self.partition_power, self.ring


@dataclass(frozen=True, slots=True)
class Session:
    """A connection that is open and authenticated, before any message has been sent over it."""

    kind: str
    mine: Hello
    theirs: Hello
    dialled: bool  # True if this side opened the connection
    send: Cipher
    receive: Cipher
    where: str  # the other side's address, for messages
    key: bytes = field(repr=False)  # the cluster key that both sides have proved


class WrongKeyError(SealError):
    """The dialler does not hold our cluster key: its first message does not open."""


def dial(key: bytes, mine: Hello, kind: str, wanted: str, where: str) -> Steps:
    """The dialler's handshake: yield bytes to send, or the number of bytes to receive, and return the Session. `mine`
    is this peer's hello, `kind` is one of KINDS. `wanted` is the member id that must answer there, or "" for any.
    `where` names the address in messages.

    Raises ProtocolError, or Refused if either side refuses the other; its code says why (WrongKey, WrongCluster, ...).
    """
    assert kind in KINDS
    handshake = Handshake(initiator=True, key=key, prologue=PROLOGUE)
    yield _framed(handshake.write_first())
    answer = yield from _read(_length((yield 2), where, FIRST_MESSAGE_BYTES))
    if not answer:
        raise Refused(
            f"the peer at {where} rejected this peer's cluster key: copy cluster.key from a peer of that cluster",
            code="WrongKey",
        )
    try:
        handshake.read_second(answer)
    except SealError:
        raise Refused(
            f"the process at {where} does not have this peer's cluster key", code="WrongKey"
        ) from None
    send, receive = handshake.split()
    yield _framed(send.seal(_pack((VERSION, *mine.packed(), kind, wanted))))
    sealed = yield from _read(_length((yield 2), where, MAX_HELLO_BYTES))
    fields = frames.unpack(receive.open(sealed))
    if type(fields) is list and len(fields) == 2 and fields[0] is False:
        refusal = frames.restore(fields[1])
        raise type(refusal)(f"the peer at {where} refused: {refusal}", code=refusal.code)
    if type(fields) is not list or len(fields) != 7 or fields[0] is not True:
        raise ProtocolError(f"the peer at {where} sent a malformed answer to the hello")
    theirs = _parse(fields[1:])
    if refused := refusal_of(mine, theirs, wanted) or _too_old(kind, mine, theirs, "it"):
        raise Refused(f"we refuse the peer at {where}: {refused}", code=refused.code)
    return Session(kind, mine, theirs, True, send, receive, where, key)


def answer(
    keys: Sequence[bytes],
    hello: Callable[[], Hello],
    refuse: Callable[[str, Hello], AtollError | None],
    where: str,
) -> Steps:
    """The listener's handshake: yield bytes to send, or the number of bytes to receive, and return the Session.
    `refuse(kind, their hello)` may return a further reason to refuse, after those of `refusal_of`.

    Raises WrongKeyError, ProtocolError, or the reason for a refusal. A refusal is sent to the dialler first.
    """
    first = yield from _read(_length((yield 2), where, FIRST_MESSAGE_BYTES))
    for key in keys:
        handshake = Handshake(initiator=False, key=key, prologue=PROLOGUE)
        with suppress(SealError):
            handshake.read_first(first)
            break
    else:
        yield _framed(b"")
        raise WrongKeyError(f"{where} does not hold our cluster key")
    yield _framed(handshake.write_second())
    send, receive = handshake.split()
    sealed = yield from _read(_length((yield 2), where, MAX_HELLO_BYTES))
    fields = frames.unpack(receive.open(sealed))
    if type(fields) is not list or len(fields) != 9 or fields[0] != VERSION:
        raise ProtocolError(f"{where} sent a malformed hello")
    theirs, kind, wanted = _parse(fields[1:7]), fields[7], fields[8]
    if kind not in KINDS or type(wanted) is not str:
        raise ProtocolError(f"{where} asked for a connection of an unknown kind")
    mine = hello()
    refused = (
        refusal_of(theirs, mine, wanted)
        or _too_old(kind, mine, theirs, "the peer that connects")
        or refuse(kind, theirs)
    )
    if refused:
        yield _framed(send.seal(_pack((False, frames.describe(refused)))))
        raise refused
    yield _framed(send.seal(_pack((True, *mine.packed()))))
    return Session(kind, mine, theirs, False, send, receive, where, key)


def refusal_of(dialler: Hello, listener: Hello, wanted: str) -> Refused | None:
    """Why these two peers must not be connected; None if they may. Both sides call this, but the error is worded from
    the listener's side. `wanted` is the member id that the dialler expects, or ""."""
    if dialler.cluster_id and listener.cluster_id and dialler.cluster_id != listener.cluster_id:
        return Refused(
            f"this peer belongs to cluster {listener.cluster_id}, not {dialler.cluster_id}",
            code="WrongCluster",
        )
    if (
        dialler.partition_power
        and listener.partition_power
        and dialler.partition_power != listener.partition_power
    ):
        return Refused(
            f"this cluster has partition power {listener.partition_power}, not {dialler.partition_power}",
            code="WrongPartitionPower",
        )
    if (
        dialler.ring[:RING_NUMBER_BYTES] == listener.ring[:RING_NUMBER_BYTES]
        and dialler.ring != listener.ring
    ):
        return Refused(
            f"this peer knows another ring under the number {int.from_bytes(listener.ring[:RING_NUMBER_BYTES], 'big')}: at"
            " least one of the two was not decided by this cluster (was `atoll recover epoch` run twice?)",
            code="WrongRing",
        )
    if listener.member_id and listener.member_id == dialler.member_id:
        if listener.boot == dialler.boot:
            return Refused("that address is the dialling peer itself", code="Self")
        return Refused(
            f"another live process uses member id {listener.member_id}; a data directory must not be copied",
            code="SameMember",
        )
    if wanted and wanted != listener.member_id:
        return Refused(f"this is peer {listener.member_id or '(new)'}, not {wanted}", code="WrongMember")
    return None


def _too_old(kind: str, mine: Hello, theirs: Hello, who: str) -> Refused | None:
    """Gossip is exempt, so that peers of any two versions see each other alive, and neither evicts the other."""
    return outdated(who) if kind != "gossip" and theirs.wire_level < mine.least_level else None


def outdated(who: str) -> Refused:
    """The error for a peer whose wire level is below `Hello.least_level`. `who` is the subject of its text."""
    return Refused(
        f"{who} runs an old version of Atoll, which cannot work with this one; upgrade it",
        code=OUTDATED,
    )


def _pack(value: object) -> bytes:
    """Pack a hello, or the answer to one, as msgpack. Safe in any thread."""
    packed: bytes = msgpack.packb(value)  # not `frames.pack`: bulk connections are dialled in threads
    return packed


def _framed(message: bytes) -> bytes:
    """A message of the handshake with its length before it."""
    return len(message).to_bytes(2, "big") + message


def _read(n: int) -> Generator[int, bytes, bytes]:
    """Yield `n`, and return the `n` bytes that are sent into the generator. If `n` is 0, return b"" without
    yielding."""
    return (yield n) if n else b""


def _length(prefix: bytes, where: str, limit: int) -> int:
    """Decode a length, which is 0 or between TAG_BYTES and `limit`. Raises ProtocolError for any other."""
    n = int.from_bytes(prefix, "big")
    if n and not TAG_BYTES <= n <= limit:
        raise ProtocolError(f"{where} does not speak Atoll's peer protocol; is it the peer port?")
    return n


def _parse(fields: list[Any]) -> Hello:
    """The other side's hello. Raises ProtocolError if a field has the wrong type or is out of range."""
    cluster_id, member_id, boot, wire_level, partition_power, ring = fields
    if (
        type(cluster_id) is not str
        or len(cluster_id) > 64
        or type(member_id) is not str
        or not (member_id == "" or (len(member_id) == MEMBER_ID_DIGITS and _HEX.issuperset(member_id)))
        or not all(type(n) is int and 0 <= n < 1 << 32 for n in (boot, wire_level, partition_power))
        or type(ring) is not bytes
        or len(ring) not in (0, RING_BYTES)
    ):
        raise ProtocolError("a hello has invalid values")
    return Hello(cluster_id, member_id, boot, wire_level, partition_power, ring)
