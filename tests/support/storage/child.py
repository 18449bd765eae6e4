"""Stores chunks and rows and acknowledges them, to be killed or traced: `python -m tests.support.storage.child DIR COUNT
...`.

Each acknowledgement is one line on stdout, written with a single write(2) after the store reported it durable: `chunk NUMBER
NAME SEGMENT OFFSET LENGTH` or `row NUMBER NAME`. Contents are generated from the number, so the reader can check every byte.
With COUNT 0 it runs until it is killed. The options `--no-row-sync`, `--no-data-sync` and `--no-directory-sync` switch off
one safeguard each, for negative controls.
"""

import asyncio
import os
import sys
import threading
from pathlib import Path

from blake3 import blake3

from peer.base.buffers import Buffer
from peer.replication.chunks.rows import BOTH, tables_of
from peer.replication.fragments.names import fragment_name
from peer.storage.chunkfiles import ChunkFiles, ChunkOptions
from peer.storage.records import Extent, pack_trailer
from peer.storage.segments import Limits
from peer.storage.sqlite import SqliteRows
from peer.storage.sqlite_connections import SqliteOptions
from tests.support.faults.missing_syncs import leave_out
from tests.support.storage.tools import commit_wait

KIB = 1024
LIMITS = Limits(floor=0, smallest=512 * KIB, largest=512 * KIB, least=256 * KIB)


def payload_of(n: int) -> bytes:
    """The bytes of chunk number n: 20 to 50 KB. Those with odd numbers are fragments."""
    data = blake3(n.to_bytes(8, "big")).digest(20_000 + n * 7919 % 30_000)
    return data + pack_trailer(data[:32], 2, 1, 2 * len(data)) * (n % 2)


def chunk_rows(rows: SqliteRows) -> list[tuple[bytes, Extent]]:
    """The name and extent in every row of a chunk or a fragment."""
    found = [row for kind in BOTH for row in rows.scan(kind.chunks, b"", b"\xff" * 35, 1 << 30)]
    return [(bytes(key), Extent.decode(value)) for key, value in found]  # type: ignore[arg-type]


def acknowledge(text: str) -> None:
    os.write(1, text.encode() + b"\n")


def work(rows: SqliteRows, files: ChunkFiles, start: int, step: int, count: int) -> None:
    """Store and acknowledge the chunks and rows with the numbers start, start + step, ..."""
    buffer = Buffer(64 * KIB)
    n = start
    while not count or n < count:
        data = payload_of(n)
        buffer.payload(len(data))[:] = data
        hashed, fragment = blake3(data).digest(), fragment_name(2, 1, data[:32]) * (n % 2)
        name = fragment or hashed
        extent = files.append(buffer, len(data), fragment + hashed)
        commit_wait(rows, [(tables_of(name).chunks, name, extent.encode()), ("side", n + 1, data[:4096])])
        files.named(extent)
        acknowledge(f"chunk {n} {name.hex()} {extent.segment} {extent.offset} {extent.length}")
        commit_wait(rows, [("rows", b"%08d" % n, name)])
        acknowledge(f"row {n} {name.hex()}")
        n += step


def main() -> None:
    directory, count, threads = Path(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3])
    switches = set(sys.argv[4:])
    (directory / "rows").mkdir(parents=True, exist_ok=True)
    loop = asyncio.new_event_loop()
    row_options = SqliteOptions(
        synchronous="OFF" if "--no-row-sync" in switches else "FULL", wal_soft_bytes=256 * KIB
    )
    rows = SqliteRows(directory / "rows" / "atoll.db", loop, options=row_options)
    for sync in ("data", "directory"):
        if f"--no-{sync}-sync" in switches:
            leave_out(sync)
    files = ChunkFiles(directory / "segments", options=ChunkOptions(limits=LIMITS), may_sum=lambda: True)
    files.open(chunk_rows(rows), lambda *lost: acknowledge(f"lost {lost}"))
    acknowledge("ready")
    workers = [threading.Thread(target=work, args=(rows, files, n, threads, count)) for n in range(threads)]
    for worker in workers:
        worker.start()
    loop.call_later(0.01, lambda: None)
    ended = threading.Thread(
        target=lambda: [[w.join() for w in workers], loop.call_soon_threadsafe(loop.stop)]
    )
    ended.start()
    loop.run_forever()
    ended.join()
    rows.close()
    files.close()
    loop.close()


if __name__ == "__main__":
    main()
