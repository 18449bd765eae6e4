"""Writes and reads a backup's inventory: a stored list of its files, by which the loss of a file can be detected later.

The inventory has a line for each record and removal that one listing showed. Files that are known to be lost keep their
lines. Contents are left out, since their records name them.

The inventory holds only parts of file names, so it is not encrypted, and the cluster can read it without the private key.
It is gzipped text, and is always streamed.
"""

import re
import zlib
from collections.abc import AsyncIterator, Iterator
from typing import Final, NamedTuple

import msgspec

from peer.services.backup.target.control import ROOT, delete_all
from peer.services.backup.target.folders import Folder
from peer.services.backup.target.names import TIME_PATTERN, Record, Removal, time_from_name, time_to_name
from peer.services.backup.target.records import FORMAT, HasFormat, check_format, close_stream
from peer.services.backup.target.store import Store, TargetError

INVENTORIES: Final = f"{ROOT}inventory/"
BLOCK_BYTES: Final = 1 << 16
REMOVED: Final = "-"
_GZIP: Final = 16 + zlib.MAX_WBITS
_NAME: Final = re.compile(rf"(\d{{8}})_({TIME_PATTERN})_[0-9a-f]{{16}}\.gz", re.ASCII)
_LINE: Final = re.compile(
    r"([^\t]+@/)\t([0-9a-z]+)\t(\d{1,18})\t(-|[0-9a-f]{8})\t(\d{1,18})\t([01])", re.ASCII
)


class Line(NamedTuple):
    """One record or removal, and the time span for which a restore needs it."""

    folder: str
    slot: str
    time_us: int
    state: str
    """The first digits of the hash of a record's metadata, or REMOVED for a removal."""
    until_us: int
    """The time of the slot's next file, or 0 if there is none."""
    lost: bool = False
    """Whether the file was already missing when the inventory was written."""

    def spans(self, at_us: int | None) -> bool:
        """Whether a restore to `at_us` needs this file. None stands for a restore of the newest state."""
        if at_us is None:
            return not self.until_us
        return self.time_us <= at_us and not self.has_ended_by(at_us)

    def has_ended_by(self, time_us: int) -> bool:
        return 0 < self.until_us <= time_us


class Inventory(NamedTuple):
    """An inventory file, as its name describes it. Newer ones sort last."""

    number: int
    time_us: int
    """When its listing began, by the earlier of the peer's and the target's clock."""
    name: str


class Header(HasFormat):
    since_us: int
    """Since this time, each inventory was checked against its predecessor. Earlier losses are unknown."""


def state_of(file: Record | Removal | None) -> str:
    return file.digest[:8] if isinstance(file, Record) else REMOVED


def lines_of(folder: Folder) -> Iterator[tuple[Record | Removal, Line]]:
    for slot, files in folder.slots.items():
        for file, until_us in zip(files, [*(later.time_us for later in files[1:]), 0], strict=True):
            yield file, Line(folder.name, slot, file.time_us, state_of(file), until_us)


async def list_inventories(store: Store) -> list[Inventory]:
    """Return the inventories, newest first."""
    inventories = [
        Inventory(int(match[1]), time_us, entry.name)
        async for page in store.list(INVENTORIES)
        for entry in page
        if (match := _NAME.fullmatch(entry.name.removeprefix(INVENTORIES)))
        and (time_us := time_from_name(match[2]))
    ]
    return sorted(inventories, reverse=True)


async def write(
    store: Store, number: int, time_us: int, nonce: int, since_us: int, lines: AsyncIterator[Line]
) -> None:
    """Store a new inventory. If `lines` raises, no file appears at the target."""

    async def blocks() -> AsyncIterator[bytes]:
        compressor = zlib.compressobj(wbits=_GZIP)
        yield compressor.compress(msgspec.json.encode(Header(FORMAT, since_us)) + b"\n")
        async for line in lines:
            if block := compressor.compress(("{}\t{}\t{}\t{}\t{}\t{:d}\n".format(*line)).encode()):
                yield block
        yield compressor.flush()

    name = f"{INVENTORIES}{number:08d}_{time_to_name(time_us)}_{nonce:016x}.gz"
    stream = blocks()
    try:
        await store.put_stream(name, stream, 0)  # the size is not known yet
    finally:
        await close_stream(stream)
        await close_stream(lines)


async def delete_old(store: Store, previous: Inventory | None) -> None:
    """Delete all inventories except the newest and `previous`.

    `previous` stays because a check may still be reading it, and as a fallback in case the newest is damaged.
    """
    older = (await list_inventories(store))[1:]
    # Delete the oldest first: `delete_all` stops at a refusal, and object lock may still protect the newer ones.
    await delete_all(store, [old.name for old in reversed(older) if old != previous])


async def read(
    store: Store, inventory: Inventory, prefixes: tuple[str, ...]
) -> AsyncIterator[tuple[Header, list[Line]]]:
    """Yield the header with each page of the lines whose folder starts with one of `prefixes`.

    There is always a page, even if it is empty. A damaged file may raise only after its last page.
    """
    header, pages = None, _read_text_lines(store, inventory.name)
    try:
        async for page in pages:
            if header is None:
                check_format(first_line := page.pop(0).encode(), "the inventory of the backup")
                header = msgspec.json.decode(first_line, type=Header)
            yield header, [_parse_line(text) for text in page if text.startswith(prefixes)]
        if header is None:
            raise ValueError("it is empty")
    except (zlib.error, msgspec.DecodeError, ValueError) as error:
        raise TargetError(f"{inventory.name} is damaged at the target: {error}", "damaged") from None
    finally:
        await close_stream(pages)


async def _read_text_lines(store: Store, name: str) -> AsyncIterator[list[str]]:
    """Decompress a file in bounded steps, and yield its lines in pages."""
    decompressor, partial_line, blocks = zlib.decompressobj(_GZIP), b"", store.get(name)
    try:
        async for block in blocks:
            compressed = block
            while compressed and not decompressor.eof:
                complete_lines, _, partial_line = (
                    partial_line + decompressor.decompress(compressed, BLOCK_BYTES)
                ).rpartition(b"\n")
                compressed = decompressor.unconsumed_tail
                if len(partial_line) > BLOCK_BYTES:
                    raise ValueError("a line is too long")
                if complete_lines:
                    yield complete_lines.decode().split("\n")
    finally:
        await close_stream(blocks)
    if partial_line or not decompressor.eof:
        raise ValueError("it is cut short")


def _parse_line(text: str) -> Line:
    if (match := _LINE.fullmatch(text)) is None:
        raise ValueError("a line is malformed")
    folder, slot, time_us, state, until_us, lost = match.groups()
    return Line(folder, slot, int(time_us), state, int(until_us), lost == "1")
