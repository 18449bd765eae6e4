"""Writes objects directly to the disks of a stopped cluster without a code, as puts in random order would have.

A tenth of the objects are inline, and the others have one chunk or three: 1.5 chunks an object. All can be read back.
Nearly all chunks are tiny, so that millions fit; one object in 2,000 is large enough to be erasure-coded.
"""

import random
import sqlite3
from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path

import msgpack
from blake3 import blake3

from atoll.base.etag import etag_of
from peer.objects.heads import CHUNKS, INLINE, PIECES, Bucket, Head, bucket_names
from peer.objects.layout import PIECE
from peer.replication import meta
from peer.replication.chunks.rows import LIVE, chunk_key, chunk_partition, encode_chunk_row, encode_reference
from peer.replication.keys import partition_in
from peer.replication.registers.index import INDEX_TABLE, entry_of, kind_of
from peer.replication.value import decode_row, encode_row, encode_side, payload_of, wrap
from peer.storage.records import Extent, pack_header
from ring.epoch import Epoch

FOLDER_FILES = 200
CHUNKS_AN_OBJECT = 1.5
LARGE_EVERY, LARGE_BYTES = 2000, 270_000
SEGMENT_BYTES = 64 << 20
BATCH_OBJECTS = 64
"""So few that the pages of the tables are interleaved in the file, as after real commits."""


def key_of(number: int) -> str:
    folder = number // FOLDER_FILES
    return f"{folder // 100:03d}/album-{folder:05d}/IMG_{number:07d}.jpg"


def body_of(bucket: str, number: int) -> bytes:
    size = LARGE_BYTES if number % LARGE_EVERY == 1 else 300 + number % 401
    return blake3(f"{bucket}/{number}".encode()).digest(size)


class _Disk:
    def __init__(self, data: Path) -> None:
        self._data = data
        self._db = sqlite3.connect(data / "rows" / "atoll.db")
        self._db.executescript(
            "pragma journal_mode = off; pragma synchronous = off; pragma cache_size = -1500000"
        )
        self.pending = defaultdict(list)
        self.side_id = self._db.execute("select coalesce(max(k), 0) from side").fetchone()[0]
        self._segment, self._records = 100, bytearray()

    def get(self, table: str, key: bytes) -> bytes:
        return self._db.execute(f"select v from {table} where k = ?", (key,)).fetchone()[0]

    def meta(self, key: bytes) -> bytes:
        return meta.value_of(key, self.get(meta.TABLE, key))

    def append(self, record: bytes, length: int) -> Extent:
        if len(self._records) + len(record) > SEGMENT_BYTES:
            self._seal()
        extent = Extent(self._segment, len(self._records), length)
        self._records += record
        return extent

    def _seal(self) -> None:
        (self._data / "segments" / f"{self._segment:08d}.seg").write_bytes(self._records)
        self._segment, self._records = self._segment + 1, bytearray()

    def insert(self) -> None:
        for table, rows in self.pending.items():
            self._db.executemany(f"insert or replace into {table} values (?, ?)", rows)
        self.pending.clear()

    def close(self) -> None:
        boot, _ = msgpack.unpackb(self.meta(b"segments/newest"))
        self.pending[meta.TABLE].append(
            meta.write(b"segments/newest", msgpack.packb([boot, self._segment]))[1:]
        )
        self._seal()
        self.insert()
        self._db.commit()
        self._db.execute("pragma journal_mode = wal")
        self._db.close()


class _Filler:
    def __init__(self, directories: Sequence[Path]) -> None:
        self.disks = [_Disk(data) for data in directories]
        by_id = {disk.meta(b"member").decode(): disk for disk in self.disks}
        epoch = Epoch.decode(self.disks[0].meta(b"epoch"))
        self.power = epoch.partition_power
        self._owners = [[by_id[owner] for owner in owners] for owners in epoch.table.all_owners]

    def bucket(self, name: str) -> tuple[Bucket, bytes]:
        """The bucket, and the ballot with which it was created."""
        key = bucket_names(self.power).row_key(name.encode())
        row = decode_row(key, self._owners[partition_in(key)][0].get("rows", key))
        return Bucket.decode(payload_of(row.value)), row.ballot

    def put(self, bucket: Bucket, ballot: bytes, number: int, serial: int) -> None:
        key, body = bucket.objects(self.power).row_key(key_of(number).encode()), body_of(bucket.name, number)
        attempt = ballot[8:] + (int.from_bytes(ballot[:8]) - serial - 1).to_bytes(8)
        if number % 10 == 0:
            kind, names = INLINE, b""
        elif number % 10 < 7:
            kind, names = CHUNKS, self._store(body, attempt, key)
        else:
            pieces = body[:100], body[100:200], body[200:]
            kind = PIECES
            names = b"".join(PIECE.pack(self._store(one, attempt, key), len(one), b"") for one in pieces)
        head = Head(len(body), etag_of(body), bucket.created_us, "image/jpeg", None, attempt, kind, names)
        value = wrap(head.encode(), b"", serial.to_bytes(8))
        entry = entry_of(key, ballot, kind_of(value))
        for disk in self._owners[partition_in(key)]:
            if kind == INLINE:
                disk.side_id += 1
                disk.pending["side"].append((disk.side_id, encode_side(key, body)))
            disk.pending["rows"].append(
                (key, encode_row(key, ballot, disk.side_id * (kind == INLINE), value))
            )
            disk.pending[INDEX_TABLE].append(entry)

    def _store(self, chunk: bytes, attempt: bytes, back: bytes) -> bytes:
        name = blake3(chunk).digest()
        key = chunk_key(name, self.power)
        record = (pack_header(name, len(chunk)) + chunk).ljust(Extent(0, 0, len(chunk)).record_bytes, b"\0")
        reference = key + attempt, encode_reference(key + attempt, back)
        for disk in self._owners[chunk_partition(key)]:
            disk.pending["chunks"].append((key, encode_chunk_row(key, LIVE, disk.append(record, len(chunk)))))
            disk.pending["refs"].append(reference)
        return name


def fill(directories: Sequence[Path], objects: Mapping[str, int]) -> None:
    """Give each of these existing buckets so many objects."""
    filler = _Filler(directories)
    buckets = {name: filler.bucket(name) for name in objects}
    puts = [(name, number) for name, count in objects.items() for number in range(count)]
    random.Random(1).shuffle(puts)
    for serial, (name, number) in enumerate(puts):
        filler.put(*buckets[name], number, serial)
        for disk in () if serial % BATCH_OBJECTS else filler.disks:
            disk.insert()
    for disk in filler.disks:
        disk.close()
