"""Damages the bytes on real peers' disks."""

import os
import re
import sqlite3
from collections.abc import Callable, Iterable
from contextlib import closing
from pathlib import Path

from peer.replication.chunks.rows import decode_chunk_row
from peer.storage.records import HEADER_BYTES, NAME_BYTES, Extent, fragment_sum, lay_out
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until


def files_of(world: ClusterWorld, peer: int) -> list[Path]:
    return list((world.place(peer).directory / "segments").glob("[0-9]*"))


def rot(world: ClusterWorld, mark: bytes, peers: Iterable[int]) -> int:
    """Overwrite four bytes wherever these peers' segments hold `mark`; return in how many places."""
    places = 0
    for path in [path for peer in peers for path in files_of(world, peer)]:
        with path.open("r+b") as file:
            while (start := _data_after(file.fileno(), file.tell())) is not None:
                end = os.lseek(file.fileno(), start, os.SEEK_HOLE)
                for found in re.finditer(re.escape(mark), os.pread(file.fileno(), end - start, start)):
                    os.pwrite(file.fileno(), bytes(255 - one for one in mark[:4]), start + found.start())
                    places += 1
                os.lseek(file.fileno(), end, os.SEEK_SET)
            os.fsync(file.fileno())
    return places


def _data_after(descriptor: int, offset: int) -> int | None:
    try:
        return os.lseek(descriptor, offset, os.SEEK_DATA)
    except OSError:
        return None


def rot_copies(world: ClusterWorld, mark: bytes, peers: Iterable[int]) -> None:
    """The last copy may still be on its way."""
    for peer in peers:
        wait_until(lambda peer=peer: rot(world, mark, [peer]), "the peer has a copy")  # type: ignore[misc]


def rows_of(world: ClusterWorld, peer: int) -> closing[sqlite3.Connection]:
    return closing(sqlite3.connect(world.place(peer).directory / "rows" / "atoll.db", isolation_level=None))


def rot_records(world: ClusterWorld, peer: int, table: str, names: Iterable[bytes]) -> None:
    """Damage the copies or the fragments of these chunks, whose bytes the test cannot know."""
    files, wanted = {int(path.stem): path for path in files_of(world, peer)}, set(names)
    with rows_of(world, peer) as rows:
        for key, row in rows.execute(f"select k, v from {table}").fetchall():
            if key[-32:] in wanted:
                extent = decode_chunk_row(key, row)[1]
                with files[extent.segment].open("r+b", buffering=0) as file:
                    os.pwrite(file.fileno(), b"rot!", extent.offset + HEADER_BYTES + extent.length // 2)
                    os.fsync(file.fileno())


def flip(disk: Path, extent: Extent, at: int) -> None:
    """Flip a bit, `at` bytes behind the start of the payload."""
    (path,) = (disk / "segments").glob(f"{extent.segment:08d}.*")
    with path.open("r+b", buffering=0) as file:
        (byte,) = os.pread(file.fileno(), 1, extent.offset + HEADER_BYTES + at)
        os.pwrite(file.fileno(), bytes([byte ^ 1]), extent.offset + HEADER_BYTES + at)
        os.fsync(file.fileno())


def forge(disk: Path, name: bytes, extent: Extent, change: Callable[[bytes], bytes]) -> None:
    """Change a payload as a holder of the disk could: all sums that need no key fit afterwards."""
    (path,) = (disk / "segments").glob(f"{extent.segment:08d}.*")
    with path.open("r+b", buffering=0) as file:
        payload = change(os.pread(file.fileno(), extent.length, extent.offset + HEADER_BYTES))
        record = bytearray(HEADER_BYTES) + payload + bytes(extent.record_bytes)
        total = fragment_sum(payload, b"", xxh3=True) if len(name) > NAME_BYTES else b""
        os.pwrite(
            file.fileno(), lay_out(memoryview(record), name + total, extent.length, extent), extent.offset
        )
        os.fsync(file.fileno())
