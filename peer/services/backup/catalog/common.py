"""Helpers for backing up and restoring the catalog.

Its rows are in the table SYSTEM, which has a numbered space for each kind of record. The cluster stores them as msgpack, and
a backup stores them as JSON. This module reads the rows, converts between both forms, and lists what is not backed up.

The backup treats each entity, such as a user or a bucket with its settings, like an object. An entity may have several
rows. Each row is a consensus register, whose ballot begins with the time of its last write.
"""

import contextlib
from collections.abc import AsyncIterator, Iterator, Mapping
from typing import Any, Final

import msgpack
import msgspec

from atoll.errors import AtollError, invalid_argument
from peer.objects.heads import Bucket, bucket_names
from peer.replication.ballot import counter_of
from peer.replication.keys import Space, prefix_end
from peer.replication.messages import NO_GATE
from peer.replication.registers.coordinator import Current
from peer.replication.replica import Replica
from peer.services.backup.items import Item

ROWS_PER_PAGE: Final = 500

LEFT_OUT: Final = {
    4: "index of e-mail addresses: rebuilt",
    6: "sessions",
    8: "index of a tenant's buckets: rebuilt",
    11: "audit log",
    12: "index of names: rebuilt",
    14: "counts of sign-in attempts",
    16: "events that wait for a webhook",
    18: "what `atoll apply` last applied: HMACs under the cluster key",
    19: "intents of renames",
    20: "the backups' own rows",
    25: "the list of damaged objects",
    26: "index of the users who have links into a bucket: rebuilt",
    29: "index of the recipients of shares: rebuilt",
    40: "running moves",
    41: "ended moves",
    42: "WebDAV locks",
    50: "former members of this cluster",
}
"""The spaces that are not backed up. A test fails if a space is neither here nor in `areas.BACKED_UP_SPACES`."""

CatalogState = dict[str, Any]
"""The JSON that a backup stores for one entity."""


def catalog_item(state: CatalogState, changed_us: int) -> Item:
    """Present an entity as the only version of a key, without an id or content."""
    return Item(version="", null=True, modified_us=0, changed_us=changed_us, state=state)


def to_json(value: Any) -> Any:
    """Convert a msgpack value to JSON. Bytes, and maps whose keys JSON cannot express, are tagged for `from_json`."""
    if isinstance(value, bytes):
        return {"$hex": value.hex()}
    if isinstance(value, list | tuple):
        return [to_json(element) for element in value]
    if not isinstance(value, Mapping):
        return value
    if all(isinstance(name, str) and not name.startswith("$") for name in value):
        return {name: to_json(element) for name, element in value.items()}
    return {"$map": to_json(list(value.items()))}


def from_json(value: Any) -> Any:
    if isinstance(value, list):
        return [from_json(element) for element in value]
    if not isinstance(value, dict):
        return value
    if "$hex" in value:
        return bytes.fromhex(value["$hex"])
    return (
        dict(from_json(value["$map"]))
        if "$map" in value
        else {name: from_json(element) for name, element in value.items()}
    )


def check_types[T](value: Any, expected: type[T]) -> T:
    """Validate and convert a value from a backup, so that a restore stores no row that a peer could not read later."""
    return msgspec.convert(msgpack.unpackb(msgpack.packb(value)), expected, builtin_types=(bytes,))


@contextlib.contextmanager
def reject_malformed(subject: str) -> Iterator[None]:
    """Turn any error from parsing a state into `invalid_argument`. Its message is hidden, as it may quote a secret."""
    try:
        yield
    except (
        AttributeError,
        LookupError,
        TypeError,
        ValueError,
        OverflowError,
        msgspec.ValidationError,
        AtollError,
    ):
        raise invalid_argument(
            f"the backup describes {subject} in a way that this version does not know; upgrade this cluster"
        ) from None


def without[T](mapping: Mapping[str, T] | None, *names: str) -> dict[str, T]:
    return {name: value for name, value in (mapping or {}).items() if name not in names}


class RowReader:
    """Reads the rows that make up one entity, and tracks when the latest of them changed."""

    def __init__(self, replica: Replica) -> None:
        self.replica = replica
        self._latest_us = 0

    @property
    def changed_us(self) -> int:
        """The time of the latest change, or the current time if no row had one."""
        return self._latest_us or self.replica.env.wall_us()

    async def settle(self, noted: Mapping[bytes, bytes]) -> None:
        """Force a decision on the noted writes."""
        for row, ballot in noted.items():
            if (await self.row(row)).ballot < ballot:
                await self.replica.registers.settle(row, gate=NO_GATE, above=ballot)

    async def row(self, row: bytes) -> Current:
        """Read a row linearizably, with its attachment (`side`), which holds large values."""
        current = await self.replica.registers.read(row, want_side=True)
        self._latest_us = max(self._latest_us, counter_of(current.ballot))
        return current

    async def bucket(self, name: str) -> Bucket | None:
        """Read a bucket's record, whichever tenant owns it. A bucket whose deletion is not decided yet still counts."""
        row = bucket_names(self.replica.epoch.partition_power).row_key(name.encode())
        payload = (await self.row(row)).payload
        return None if payload is None else Bucket.decode(payload)


async def rows_in(
    replica: Replica, space: Space, prefix: bytes = b"", shard: int | None = None
) -> AsyncIterator[tuple[bytes, bytes]]:
    """Yield (key, payload) of the rows whose keys begin with `prefix`."""
    start: bytes | None = prefix
    while start is not None:
        page = await replica.scans.page(space, start, prefix_end(prefix), ROWS_PER_PAGE, NO_GATE, shard=shard)
        for entry in page.entries:
            yield entry
        start = None if page.bound is None else page.bound + b"\0"
