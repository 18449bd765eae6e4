"""Counts damage on a simulated disk: rows whose checksum is wrong, chunks whose bytes do not match their name."""

from collections.abc import Callable

from atoll.errors import Corrupt
from peer.replication.chunks.rows import BOTH, decode_chunk_row, decode_reference
from peer.replication.keys import partition_in
from peer.replication.value import decode_row, decode_side
from tools.lab.sim.machine.disk import SimDisk


def damaged_rows(disk: SimDisk) -> int:
    """How many registers are damaged, inline bytes included."""
    tables, count = disk.tables, 0
    for key, row in tables["rows"].items():
        if fails(decode_row, key, row):
            count += 1
            continue
        side_id = decode_row(key, row).side_id
        count += bool(side_id) and fails(decode_side, key, tables["side"].get(side_id, b""))
    return count


def damaged_partitions(disk: SimDisk) -> set[int]:
    """The partitions in which the row of a register is damaged."""
    return {partition_in(key) for key, row in disk.tables["rows"].items() if fails(decode_row, key, row)}


def damaged(disk: SimDisk) -> int:
    """How many registers, references, copies and fragments are damaged. The latter two count if their row is damaged, or
    if their bytes are wrong or missing."""
    count = damaged_rows(disk)
    for tables in BOTH:
        count += sum(fails(decode_reference, key, row) for key, row in disk.tables[tables.refs].items())
        for key, row in disk.tables[tables.chunks].items():
            extent = None if fails(decode_chunk_row, key, row) else decode_chunk_row(key, row)[1]
            count += extent is None or extent not in disk.extents or disk.name_in(extent) != key[2:]
    return count


def fails(decode: Callable[[bytes, bytes], object], key: bytes, row: bytes) -> bool:
    """Whether decoding the row raises Corrupt."""
    try:
        decode(key, row)
    except Corrupt:
        return True
    return False
