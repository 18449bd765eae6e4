"""What a member states about itself: its record. Only the member itself makes new ones.

Members pass a record on in the bytes in which its owner encoded it, so that fields of another software version are kept.
The pair (boot, incarnation) orders the records of one member. `boot` is a durable count of its starts, and `incarnation`
begins at 0 with each start. As `boot` comes first, the record of a restarted member overrules all earlier beliefs about
it, even that it is dead.
"""

from dataclasses import dataclass
from functools import lru_cache

import msgpack

from gossip.errors import Malformed

ID_BYTES = 8
NAME_BYTES = 64
HOST_BYTES = 253  # the longest DNS name
VERSION_BYTES = 32
FLAGS_MAX = 8
FLAG_BYTES = 24
BOOT_MAX = 2**32 - 1
INCARNATION_MAX = 2**48 - 1
NUMBER_MAX = 2**63 - 1
# The longest record of this version has less than 700 bytes. The limit leaves room for fields of later versions, and
# still fits in a datagram beside a ping.
RECORD_BYTES = 1024
_FIELDS = 13


@dataclass(frozen=True, slots=True)
class Record:
    """One member's addresses and facts, as of one boot and incarnation.

    `id` is 16 hex digits. `epoch` is the (generation, number) of the newest epoch that the member knows. Raises
    ValueError if a field is out of its bounds.
    """

    id: str
    name: str
    host: str
    peer_port: int
    s3_port: int
    api_port: int
    boot: int
    incarnation: int
    version: str
    format_level: int
    epoch: tuple[int, int] = (0, 0)
    flags: frozenset[str] = frozenset()

    def __post_init__(self) -> None:
        """Raise ValueError if a field is out of its bounds."""
        if len(self.id) != 2 * ID_BYTES or bytes.fromhex(self.id).hex() != self.id:
            raise ValueError(f"member id {self.id!r} is not {2 * ID_BYTES} lowercase hex digits")
        _text("name", self.name, NAME_BYTES)
        _text("host", self.host, HOST_BYTES)
        _text("version", self.version, VERSION_BYTES)
        _number("peer port", self.peer_port, 2**16 - 1, least=1)
        _number("S3 port", self.s3_port, 2**16 - 1)
        _number("API port", self.api_port, 2**16 - 1)
        _number("boot", self.boot, BOOT_MAX)
        _number("incarnation", self.incarnation, INCARNATION_MAX)
        _number("format level", self.format_level, 2**16 - 1)
        if len(self.epoch) != 2:
            raise ValueError("an epoch is (generation, number)")
        for part in self.epoch:
            _number("epoch", part, NUMBER_MAX)
        if len(self.flags) > FLAGS_MAX:
            raise ValueError(f"a record has {len(self.flags)} flags; at most {FLAGS_MAX} are allowed")
        for flag in self.flags:
            _text("flag", flag, FLAG_BYTES)

    @property
    def address(self) -> tuple[str, int]:
        """(host, peer port)."""
        return self.host, self.peer_port

    @property
    def life(self) -> tuple[int, int]:
        """(boot, incarnation), which orders the records of one member."""
        return self.boot, self.incarnation


def encode_record(record: Record) -> bytes:
    """The record as bytes, fewer than 700."""
    fields = (
        bytes.fromhex(record.id),
        record.name,
        record.host,
        record.peer_port,
        record.s3_port,
        record.api_port,
        record.boot,
        record.incarnation,
        record.version,
        record.format_level,
        record.epoch[0],
        record.epoch[1],
        sorted(record.flags),
    )
    return bytes(msgpack.packb(fields))


# Each record arrives about a dozen times while it spreads, and is decoded once.
@lru_cache(maxsize=8192)
def decode_record(raw: bytes) -> Record:
    """Decode a record. Fields that a later version has appended are ignored. Raises Malformed."""
    if len(raw) > RECORD_BYTES:
        raise Malformed(f"a record has {len(raw)} bytes; at most {RECORD_BYTES} are allowed")
    try:
        fields = msgpack.unpackb(raw, use_list=False)
        if type(fields) is not tuple or len(fields) < _FIELDS:
            raise Malformed("a record must be an array of at least 13 fields")
        member, name, host, peer, s3, api, boot, incarnation, version, level, *rest = fields[:_FIELDS]
        generation, number, flags = rest
        if type(member) is not bytes or type(flags) is not tuple or len(flags) > FLAGS_MAX:
            raise Malformed("a record with fields of the wrong type")
        epoch = generation, number
        facts = (boot, incarnation, version, level, epoch, frozenset(flags))
        return Record(member.hex(), name, host, peer, s3, api, *facts)
    except (ValueError, TypeError, OverflowError) as error:
        raise Malformed(f"a record cannot be decoded: {error}") from None


def read_id(value: object) -> str:
    """A member id in hex digits, from its bytes. Raises Malformed."""
    if type(value) is not bytes or len(value) != ID_BYTES:
        raise Malformed(f"a member id must be {ID_BYTES} bytes")
    return value.hex()


def read_number(value: object, most: int) -> int:
    """Return `value` if it is an integer from 0 to `most`. Raises Malformed."""
    if type(value) is not int or not 0 <= value <= most:
        raise Malformed(f"not a whole number from 0 to {most}")
    return value


def _text(what: str, value: str, limit: int) -> None:
    """Raise ValueError unless `value` is text of 1 to `limit` bytes. `what` names the field in the message."""
    if type(value) is not str or not 0 < len(value.encode()) <= limit:
        raise ValueError(f"{what} {value!r} is not 1 to {limit} bytes of UTF-8")


def _number(what: str, value: int, most: int, least: int = 0) -> None:
    """Raise ValueError unless `value` is an integer from `least` to `most`. `what` names the field in the message."""
    if type(value) is not int or not least <= value <= most:
        raise ValueError(f"{what} {value!r} is not a whole number from {least} to {most}")
