"""What a peer stores about itself: the rows of the table `meta`, each with a checksum.

No other peer has a copy of these rows. An owner with a damaged register abstains and fetches it from the other owners
(ACC-4). But if the bound of this peer's promises read too low, it would break promises, and if a start were missing in
its lineage, it would not notice that it lost data. So:

META-1  Every row is written with `write` and read with `load` or `scan`, which verify its checksum. The checksum also
    covers the key.
META-2  At the start a peer reads all these rows (`check`), and does not start if one is damaged. This also finds rows
    with a damaged key, which a read by name would miss.
"""

import zlib
from contextlib import suppress
from functools import partial
from typing import Any, Protocol

import msgpack

from atoll.errors import AtollError, Corrupt
from peer.replication.env import Env, RowStore, Write, durable

TABLE = "meta"
CRC_BYTES = 4
_PAGE = 256
_WHAT = {
    b"member": "the member id",
    b"boot": "its own starts",
    b"boot-ends": "the last commits of its own starts",
    b"boots": "the starts it has seen of others",
    b"lineages": "the lineages of others",
    b"amnesiac": "whether it may vote",
    b"bound": "the bound of its promises",
    b"epoch": "the ring",
    b"accepted": "the founding to which it has agreed",
    b"founder": "whether encryption has yet to be turned on",
    b"paxos": "its votes on the next ring",
    b"given_up": "the members that were declared lost",
    b"merged": "the generation whose rows it has merged",
    b"workers/paused": "the paused workers",
    b"workers/rates": "the rates set for workers",
    b"workers/bandwidth": "the limit on repair between machines",
    b"epochs/": "the history of the ring",
    b"tables/": "the tables of earlier epochs",
    b"joint/": "how far a change of the ring has come",
    b"floors/": "which tombstones were purged",
    b"adopting": "whether its segments are being read for chunks",
    b"segments/newest": "the highest id of a segment",
    b"clock": "the time that it trusts",
    b"cluster key": "which cluster key is in use",
    b"index": "whether its index of keys is complete",
    b"scrub": "how far everything was checked",
    b"scrub/ended": "when everything was last checked",
    b"damage/walked": "whether its objects were checked after an override",
    b"damage/found": "when damage was last found",
    b"garbage/walk": "how far garbage was looked for",
    b"upkeep/walk": "how far its buckets were looked after",
    b"probation": "how long all members have run this version",
    b"growth": "the used space of the last days",
    b"journal/": "its journal",
    b"key use/": "when access keys were last used",
    b"alerts": "what the operator was last told",
    b"access/widened": "which policies to point out after an upgrade",
}


class Readable(Protocol):
    """A `RowStore`, or the database of a stopped peer."""

    def get(self, table: str, key: bytes, /) -> bytes | None: ...


def write(key: bytes, value: bytes) -> Write:
    """The write that stores `value` under `key`, for a commit."""
    return (TABLE, key, _crc(key, value) + value)


def remove(key: bytes) -> Write:
    """The write that deletes the row with this key, for a commit."""
    return (TABLE, key, None)


def value_of(key: bytes, stored: bytes) -> bytes:
    """The value in a stored row. Raises Corrupt if its checksum disagrees."""
    value = stored[CRC_BYTES:]
    if stored[:CRC_BYTES] != _crc(key, value):
        name = repr(key)[2:-1]
        what = _WHAT.get(key) or _WHAT.get(key.partition(b"/")[0] + b"/", "not known here")
        raise Corrupt(f"the row {name!r} of this peer's own data ({what}) does not match its checksum")
    return value


def load(rows: Readable, key: bytes) -> bytes | None:
    """The value stored under `key`; None if there is none. Raises Corrupt if its checksum disagrees."""
    stored = rows.get(TABLE, key)
    return None if stored is None else value_of(key, stored)


def scan(rows: RowStore, prefix: bytes, limit: int) -> list[bytes]:
    """The values of at most `limit` keys that begin with `prefix`, in their order. Raises Corrupt."""
    return [value for _, value in items(rows, prefix, limit)]


def items(rows: RowStore, prefix: bytes, limit: int) -> list[tuple[bytes, bytes]]:
    """At most `limit` keys that begin with `prefix`, in their order, each with its value. Raises Corrupt."""
    found = rows.scan(TABLE, prefix, prefix + b"\xff" * 9, limit)
    return [(key, value_of(key, stored)) for key, stored in found]


def check(rows: RowStore) -> None:
    """Verify the checksum of every row of `meta` (META-2): some thousand small ones. Raises Corrupt for the first
    damaged one."""
    start = b""
    while page := rows.scan(TABLE, start, b"\xff" * 256, _PAGE):
        for key, stored in page:
            value_of(key, stored)
        start = page[-1][0] + b"\0"


class Notes:
    """Rows of `meta` whose values are msgpack."""

    def __init__(self, env: Env, rows: RowStore) -> None:
        self._env = env
        self._rows = rows
        self._position: tuple[bytes, bytes] | None = None  # as last stored

    def load(self, key: bytes, default: Any) -> Any:
        """Raises Corrupt."""
        stored = load(self._rows, key)
        return msgpack.unpackb(stored) if stored else default

    async def keep(self, key: bytes, value: Any) -> None:
        """Return once the value is durable. Raises Full or another AtollError."""
        await durable(self._env, partial(self._rows.commit, [write(key, bytes(msgpack.packb(value)))]))

    async def keep_position(self, key: bytes, position: Any) -> bool:
        """Store the position of a pass, unless it is stored already. If the commit fails, return False: a
        restarted peer repeats a part of the pass."""
        packed = key, bytes(msgpack.packb(position))
        with suppress(AtollError):
            if packed != self._position:
                await self.keep(key, position)
                self._position = packed
        return packed == self._position


def _crc(key: bytes, value: bytes) -> bytes:
    """The checksum of a row: the CRC32 of its key and value, big-endian."""
    return zlib.crc32(value, zlib.crc32(key)).to_bytes(CRC_BYTES, "big")
