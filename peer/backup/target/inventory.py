"""The inventory of a target: the records and removals that one listing showed, and those that are known to be lost.

Contents are not in it, as their records name them. It holds only parts of names, so it is not encrypted, and the cluster
can read it. It is written and read as a stream.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import AsyncIterator, Iterator
from typing import Final, NamedTuple

import msgspec

from peer.backup.target.folders import Folder
from peer.backup.target.marks import ROOT, delete_all
from peer.backup.target.names import TIME_PATTERN, Record, Removal, time_from_name, time_to_name
from peer.backup.target.records import FORMAT, HasFormat, check_format, close_stream
from peer.backup.target.store import Store, TargetError

INVENTORIES: Final = f"{ROOT}inventory/"
BLOCK_BYTES: Final = 1 << 16
REMOVED: Final = "-"
_GZIP: Final = 16 + zlib.MAX_WBITS
_NAME: Final = re.compile(rf"(\d{{8}})_({TIME_PATTERN})_[0-9a-f]{{16}}\.gz", re.ASCII)
_LINE: Final = re.compile(
    r"([^\t]+@/)\t([0-9a-z]+)\t(\d{1,18})\t(-|[0-9a-f]{8})\t(\d{1,18})\t([01])", re.ASCII
)


class Line(NamedTuple):
    """One record or removal, and the span of time in which a restore needs it."""

    folder: str
    slot: str
    time_us: int
    state: str
    """See `state_of`."""
    until_us: int
    """The time of the slot's next file; 0 if there is none."""
    lost: bool = False

    def spans(self, at_us: int | None) -> bool:
        """Whether it is of the state at this time, or of the newest."""
        if at_us is None:
            return not self.until_us
        return self.time_us <= at_us and not 0 < self.until_us <= at_us


class Inventory(NamedTuple):
    """An inventory as its name shows it. A later one is greater."""

    number: int
    time_us: int
    """When its listing began, by the earlier of the peer's and the target's clock."""
    name: str


class Header(HasFormat):
    since_us: int
    """From this time on, each inventory was checked against the one before. Earlier losses are not known."""


def state_of(file: Record | Removal | None) -> str:
    return file.digest[:8] if isinstance(file, Record) else REMOVED


def lines_of(folder: Folder) -> Iterator[tuple[Record | Removal, Line]]:
    for slot, files in folder.slots.items():
        for file, until_us in zip(files, [*(one.time_us for one in files[1:]), 0], strict=True):
            yield file, Line(folder.name, slot, file.time_us, state_of(file), until_us)


async def list_inventories(store: Store) -> list[Inventory]:
    """The newest first."""
    found = [
        Inventory(int(name[1]), time_us, entry.name)
        async for page in store.list(INVENTORIES)
        for entry in page
        if (name := _NAME.fullmatch(entry.name.removeprefix(INVENTORIES)))
        and (time_us := time_from_name(name[2]))
    ]
    return sorted(found, reverse=True)


async def write(
    store: Store, number: int, time_us: int, nonce: int, since_us: int, lines: AsyncIterator[Line]
) -> None:
    """Nothing appears at the target unless `lines` comes to its end."""

    async def blocks() -> AsyncIterator[bytes]:
        packer = zlib.compressobj(wbits=_GZIP)
        yield packer.compress(msgspec.json.encode(Header(FORMAT, since_us)) + b"\n")
        async for line in lines:
            if block := packer.compress(("{}\t{}\t{}\t{}\t{}\t{:d}\n".format(*line)).encode()):
                yield block
        yield packer.flush()

    stream = blocks()
    try:
        await store.put_stream(
            f"{INVENTORIES}{number:08d}_{time_to_name(time_us)}_{nonce:016x}.gz", stream, 0
        )
    finally:
        await close_stream(stream)
        await close_stream(lines)


async def delete_old(store: Store, previous: Inventory | None) -> None:
    """Delete all but the newest and the `previous` one, which somebody may be reading, and which stands in if the newest
    is damaged. The oldest go first, as a lock may still hold the others."""
    await delete_all(store, [one.name for one in (await list_inventories(store))[:0:-1] if one != previous])


async def read(
    store: Store, inventory: Inventory, prefixes: tuple[str, ...]
) -> AsyncIterator[tuple[Header, list[Line]]]:
    """The lines of folders that begin so, in pages; at least one. Damage may show only after the last."""
    head, texts = None, _texts(store, inventory.name)
    try:
        async for page in texts:
            if head is None:
                check_format(first := page.pop(0).encode(), "the inventory of the backup")
                head = msgspec.json.decode(first, type=Header)
            yield head, [_parsed(text) for text in page if text.startswith(prefixes)]
        if head is None:
            raise ValueError("it is empty")
    except (zlib.error, msgspec.DecodeError, ValueError) as error:
        raise TargetError(f"{inventory.name} is damaged at the target: {error}", "damaged") from None
    finally:
        await close_stream(texts)


async def _texts(store: Store, name: str) -> AsyncIterator[list[str]]:
    unpacker, rest, blocks = zlib.decompressobj(_GZIP), b"", store.get(name)
    try:
        async for block in blocks:
            packed = block
            while packed and not unpacker.eof:
                whole, _, rest = (rest + unpacker.decompress(packed, BLOCK_BYTES)).rpartition(b"\n")
                packed = unpacker.unconsumed_tail
                if len(rest) > BLOCK_BYTES:
                    raise ValueError("a line is too long")
                if whole:
                    yield whole.decode().split("\n")
    finally:
        await close_stream(blocks)
    if rest or not unpacker.eof:
        raise ValueError("it is cut short")


def _parsed(text: str) -> Line:
    if (found := _LINE.fullmatch(text)) is None:
        raise ValueError("a line is malformed")
    folder, slot, time_us, state, until_us, lost = found.groups()
    return Line(folder, slot, int(time_us), state, int(until_us), lost == "1")
