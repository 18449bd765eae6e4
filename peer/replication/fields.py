"""The fields of messages: which values they may have, and how a received array becomes a record.

A field's type is annotated with its **reader**: a function that takes the value from msgpack and returns the field's
value, or raises `Wrong`. Lists become tuples, so that a record cannot change after it was checked.
"""

import re
from collections.abc import Callable, Sequence
from typing import Annotated, Any, get_type_hints

from atoll.errors import ProtocolError
from peer.replication.ballot import BALLOT_BYTES
from peer.replication.keys import PREFIX_BYTES
from peer.storage.records import NAME_BYTES
from ring.code import MAX_DATA, MAX_PARITY
from ring.epoch import Epoch
from ring.members import Member

MAX_RANGE_BYTES = 256 * 1024
KEY_MOST = 4096
"""Most bytes of a row key. An object's name takes up to 1,024 of them; the rest is reserved for later versions."""
ATTEMPT_MOST = 32
PARTITION_BYTES = 2
_MEMBER_ID = re.compile(r"[0-9a-f]{16}")

Read = Callable[[Any], Any]


class Wrong(ValueError):
    """A field has a wrong value. The text says what was expected."""


# --- readers


class Plain:
    """A reader that checks a value and does not convert it. The test is an expression with `{0}` in place of the value,
    so that `Decoder` can join the tests of a whole message in one expression. `what` describes valid values."""

    def __init__(self, test: str, what: str) -> None:
        """Compile `test` with `eval`, so it must never come from a message."""
        self.test = test
        self.what = what
        self._holds = eval(f"lambda value: {test.format('value')}", {"member_id": _MEMBER_ID})

    def __call__(self, value: Any) -> Any:
        """Return the value if it passes the test; else raise Wrong."""
        if self._holds(value):
            return value
        raise Wrong(self.what)


def whole(least: int, most: int) -> Plain:
    """A reader of integers from `least` to `most`, both included."""
    return Plain(f"type({{0}}) is int and {least} <= {{0}} <= {most}", f"an integer from {least} to {most}")


def data(least: int, most: int) -> Plain:
    """A reader of byte strings of `least` to `most` bytes, both included."""
    what = f"{least} bytes" if least == most else f"{least} to {most} bytes"
    return Plain(f"type({{0}}) is bytes and {least} <= len({{0}}) <= {most}", what)


def optional(read: Plain) -> Plain:
    """A reader of None, and of what `read` accepts."""
    return Plain(f"({{0}} is None or {read.test})", f"{read.what} or nothing")


def many(read: Read, least: int = 0) -> Read:
    """A reader of lists with at least `least` elements, each read by `read`."""

    def read_all(value: Any) -> tuple[Any, ...]:
        """Read each element of a list, and return the results as a tuple. Raises Wrong."""
        if not isinstance(value, list | tuple) or len(value) < least:
            raise Wrong(f"a list of {least} or more" if least else "a list")
        return tuple([read(one) for one in value])

    return read_all


def row(*reads: Read) -> Read:
    """A reader of lists with exactly one element for each of `reads`."""

    def read_row(value: Any) -> tuple[Any, ...]:
        """Read each element of a list with its own reader, and return the results as a tuple. Raises Wrong."""
        if not isinstance(value, list | tuple) or len(value) != len(reads):
            raise Wrong(f"a list of {len(reads)}")
        return tuple([read(one) for read, one in zip(reads, value, strict=True)])

    return read_row


def epoch(value: Any) -> Any:
    """Check an encoded epoch, and return it still encoded. Raises Wrong. `Epoch.decode` caches its last results, so
    handlers can decode it again at no cost."""
    if type(value) is not bytes:
        raise Wrong("an encoded epoch")
    try:
        Epoch.decode(value)
    except ValueError as error:
        raise Wrong(f"an epoch ({error})") from None
    return value


def epoch_or_none(value: Any) -> Any:
    """As `epoch`, or None."""
    return None if value is None else epoch(value)


def member(value: Any) -> Member:
    """Make a `Member` from the list of its fields. Raises Wrong."""
    if not isinstance(value, list | tuple):
        raise Wrong("the fields of a member")
    try:
        return Member(*value)
    except (TypeError, ValueError) as error:
        raise Wrong(f"a member ({error})") from None


integer = Plain("type({0}) is int", "an integer")
number = Plain("type({0}) in (int, float) and 0 <= {0} < 1e18", "a number from 0 to 1e18")
flag = Plain("type({0}) is bool", "true or false")
text = Plain("type({0}) is str", "text")
member_id = Plain("type({0}) is str and member_id.fullmatch({0})", "a member id")
value = Plain("type({0}) is bytes", "bytes")
row_key = data(PREFIX_BYTES, KEY_MOST)
key = data(0, KEY_MOST)
ballot = data(BALLOT_BYTES, BALLOT_BYTES)
chunk_name = data(NAME_BYTES, NAME_BYTES)
chunk_key = data(PARTITION_BYTES + NAME_BYTES, PARTITION_BYTES + NAME_BYTES)
reference = data(PARTITION_BYTES + NAME_BYTES + 1, PARTITION_BYTES + NAME_BYTES + ATTEMPT_MOST)
item = data(1 + PREFIX_BYTES, 1 + KEY_MOST)
attempt = data(1, ATTEMPT_MOST)
back = data(PARTITION_BYTES + 1, KEY_MOST)
k = whole(2, MAX_DATA)
index = whole(0, MAX_DATA + MAX_PARITY - 1)
label = data(1, 64)
partition = whole(0, 2**16 - 1)
count = whole(0, 2**64 - 1)

# --- types of fields

Flag = Annotated[bool, flag]
Tag = Annotated[int, integer]
"""The tag of the sender's epoch."""
Count = Annotated[int, count]
Limit = Annotated[int, whole(1, 2**32)]
Gate = Annotated[int, integer]
Partition = Annotated[int, partition]
Partitions = Annotated[Sequence[int], many(partition)]
MemberId = Annotated[str, member_id]
InsteadOf = Annotated[str, Plain(f"({{0}} == '' or {member_id.test})", "a member id or nothing")]
"""The owner for which bytes are kept because it is out of reach, or ""."""
PeerName = Annotated[str, Plain("type({0}) is str and len({0}) <= 255", "the name of a peer")]
Ballot = Annotated[bytes, ballot]
RowKey = Annotated[bytes, row_key]
Key = Annotated[bytes, key]
"""A key of any table, or the beginning or end of a range of keys."""
Keys = Annotated[Sequence[bytes], many(key)]
Value = Annotated[bytes, value]
"""Bytes of any length; the size of a frame limits them."""
ChunkName = Annotated[bytes, chunk_name]
Attempt = Annotated[bytes, attempt]
K = Annotated[int, k]
"""How many fragments restore a chunk."""
Index = Annotated[int, index]
Back = Annotated[bytes, back]
"""The row key of the head that a reference points back to: long enough to name a partition."""
EncodedEpoch = Annotated[bytes, epoch]


# --- records

_new: Callable[..., Any] = tuple.__new__


class Decoder[R]:
    """Makes records of one type, a `Record` or NamedTuple whose fields are annotated with readers. Fields with a
    default may be missing at a message's end. With `grows`, fields after the known ones are ignored; otherwise such a
    message is refused."""

    def __init__(self, name: str, record: Callable[..., R], grows: bool) -> None:
        """Collect the readers of the class `record`. `name` is what errors call the message."""
        hints = get_type_hints(record, include_extras=True)
        hints = {name: hint for name, hint in hints.items() if not name.startswith("_")}
        self._name = name
        self._code = getattr(record, "_code", ())
        self._defaults = record.__new__.__defaults__ or ()
        self._record = record
        self._names = tuple(hints)
        self._reads: tuple[Read, ...] = tuple(hint.__metadata__[0] for hint in hints.values())
        self._most = len(hints)
        self._least = self._most - len(self._defaults)
        self._grows = grows
        plain = [read for read in self._reads if isinstance(read, Plain)]
        self._quick = self._compiled(plain) if len(plain) == len(hints) else None

    def __call__(self, message: Sequence[Any]) -> R:
        """Make the record of a message, whose first element, the operation, is ignored. Raises ProtocolError."""
        if self._quick is not None:
            try:
                if record := self._quick(*message):
                    return record
            except TypeError:
                pass  # too many fields, or too few
        return self._checked(message[1:])

    def _compiled(self, reads: Sequence[Plain]) -> Callable[..., R | None]:
        """Compile a function that takes a message's elements and returns the record, or None if a test fails. The
        function raises TypeError for a wrong number of elements. It takes a fifth of the time of `_checked`. This
        matters because every read and every change of an object sends several messages."""
        names = ", ".join(self._names)
        elements = ", ".join([*map(repr, self._code), names])
        tests = " and ".join(read.test.format(name) for read, name in zip(reads, self._names, strict=True))
        known = {"new": _new, "record": self._record, "member_id": _MEMBER_ID}
        compiled: Callable[..., R | None] = eval(
            f"lambda _, {names}: new(record, ({elements},)) if {tests} else None", known
        )
        compiled.__defaults__ = self._defaults
        return compiled

    def _checked(self, fields: Sequence[Any]) -> R:
        """Make the record with the readers of all fields. Raises ProtocolError, which names the first wrong or missing
        field, or says that there are too many."""
        if not self._least <= len(fields) <= self._most:
            fields = self._cut(fields)
        try:
            values = [read(value) for read, value in zip(self._reads, fields, strict=False)]
        except Wrong:
            raise self._refusal(fields) from None
        record: R = _new(self._record, (*self._code, *values, *self._defaults[len(values) - self._least :]))
        return record

    def own(self, message: Any) -> R:
        """The record of a message from this peer itself. A record with only `Plain` fields is not checked."""
        record: R = message if self._quick and type(message) is self._record else self(message)
        return record

    def _cut(self, fields: Sequence[Any]) -> Sequence[Any]:
        """Return the fields without unknown ones at the end. Call it only if their number is wrong. Raises
        ProtocolError if a field is missing or unknown ones are not allowed."""
        if len(fields) < self._least:
            raise ProtocolError(f"{self._name}: the field {self._names[len(fields)]!r} is missing")
        if not self._grows:
            raise ProtocolError(f"{self._name}: {len(fields)} fields, but this version knows {self._most}")
        return fields[: self._most]

    def _refusal(self, fields: Sequence[Any]) -> ProtocolError:
        """The error that names the first wrong field and what was expected in it. One of `fields` must be wrong."""
        for name, read, value in zip(self._names, self._reads, fields, strict=False):
            try:
                read(value)
            except Wrong as why:
                return ProtocolError(f"{self._name}: expected {why} in the field {name!r}")
        raise AssertionError("a reader refused a value, and took it when asked again")
