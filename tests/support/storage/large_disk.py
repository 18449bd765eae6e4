"""Makes a stopped peer's disk large without puts: its rows are written directly, and its segments are empty files."""

import sqlite3
from contextlib import closing
from pathlib import Path

from blake3 import blake3

from peer.replication import meta
from peer.replication.chunks.rows import (
    COPIES,
    FRAGMENTS,
    LIVE,
    chunk_key,
    decode_reference,
    encode_chunk_row,
    encode_reference,
)
from peer.replication.fragments.names import fragment_name
from peer.replication.keys import OBJECT, Space
from peer.replication.registers.index import INDEX_TABLE, entry_of, kind_of
from peer.replication.value import decode_row, encode_row
from peer.storage.records import Extent
from peer.storage.rows import LATER_TABLES
from ring.epoch import Epoch
from ring.hashing import partition_of

LENGTH, RECORD_BYTES = 30_000, 32_768
CHUNKS_A_SEGMENT = 1024
FIRST_SEGMENT = 100


def enlarge(data: Path, chunks: int, objects: int, shards: int, power: int) -> None:
    """Add chunks, each with a reference, and objects, to a peer that holds one object of one chunk. The objects are copies
    of that one in its bucket of `shards` shards, and the references name its attempt, so nothing is garbage. With a
    code, which must seat the peer in every partition, it gets its fragments of these chunks."""
    with closing(sqlite3.connect(data / "rows" / "atoll.db")) as db, db:
        db.execute("pragma synchronous = off")
        db.execute("pragma cache_size = -3000000")
        me, seats = _kept(db, b"member").decode(), Epoch.decode(_kept(db, b"epoch")).seats
        tables = COPIES if seats is None else FRAGMENTS

        def key_of(number: int) -> bytes:
            name = blake3(b"%d" % number).digest()
            if seats is not None:
                name = fragment_name(seats.code.k, seats.holders(partition_of(name, power)).index(me), name)
            return chunk_key(name, power)

        ((reference, row),) = db.execute(f"select k, v from {tables.refs}")
        attempt, back = reference[tables.name_end :], decode_reference(reference, row)
        head = decode_row(back, db.execute("select v from rows where k = ?", (back,)).fetchone()[0])
        space = Space(OBJECT, back[3:11], shards, power)
        keys = sorted(space.row_key(b"copy-%09d" % number) for number in range(objects))
        db.executemany(
            "insert into rows values (?, ?)",
            ((key, encode_row(key, head.ballot, 0, head.value)) for key in keys),
        )
        if db.execute("pragma user_version").fetchone()[0] >= LATER_TABLES[INDEX_TABLE]:
            entries = sorted(entry_of(key, head.ballot, kind_of(head.value)) for key in keys)
            db.executemany(f"insert into {INDEX_TABLE} values (?, ?)", entries)
        for first in range(0, chunks, 100_000):
            some = [(key_of(at), at) for at in range(first, min(chunks, first + 100_000))]
            db.executemany(
                f"insert into {tables.chunks} values (?, ?)",
                ((key, encode_chunk_row(key, LIVE, _extent(at))) for key, at in some),
            )
            db.executemany(
                f"insert into {tables.refs} values (?, ?)",
                ((key + attempt, encode_reference(key + attempt, back)) for key, _ in some),
            )
    for segment in range(FIRST_SEGMENT, _extent(chunks - 1).segment + 1):
        with (data / "segments" / f"{segment:08d}.seg").open("wb") as file:
            file.truncate(CHUNKS_A_SEGMENT * RECORD_BYTES)


def _kept(db: sqlite3.Connection, key: bytes) -> bytes:
    return meta.value_of(key, db.execute("select v from meta where k = ?", (key,)).fetchone()[0])


def _extent(number: int) -> Extent:
    segment, at = divmod(number, CHUNKS_A_SEGMENT)
    return Extent(FIRST_SEGMENT + segment, at * RECORD_BYTES, LENGTH)
