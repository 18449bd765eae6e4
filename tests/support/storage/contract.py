"""The guarantees of row stores and chunk stores, as checks that every implementation must pass.

`tests/unit/storage/test_storage_contract.py` checks the implementations on disk, and the simulator's storage is checked
with the same lists, `ROWS_CONTRACT` and `CHUNKS_CONTRACT`. Each entry is a function that gets a new bench, and its
docstring states the guarantee. A bench adapts one implementation (see the two Protocols).
"""

import itertools
import os
from collections.abc import Callable, Sequence
from typing import Any, Protocol

import pytest
from blake3 import blake3

from atoll.errors import AtollError, Corrupt, Full, NotFound
from peer.base.lanes import EVERY_KEY
from peer.storage.records import Extent

# --- rows ---


class RowsBench(Protocol):
    """One database, and the power switch of its machine."""

    @property
    def rows(self) -> Any:
        """The open `RowStore`."""

    def settle(self) -> None:
        """Run the event loop until every commit so far has called back."""

    def reopen(self) -> None:
        """Close the database properly and open it again."""

    def crash(self) -> None:
        """Lose everything that is not durable, and open the database again. Commits may still be running."""

    def fill(self, full: bool) -> None:
        """Make the disk full, or free it again."""


def _commit(bench: RowsBench, writes: Sequence[tuple[str, Any, bytes | None]]) -> AtollError | None:
    """Commit, wait, and return the error. Checks that the callback is called once, and not from within `commit`."""
    answers: list[AtollError | None] = []
    bench.rows.commit(writes, answers.append)
    assert not answers, "done was called from within commit"
    bench.settle()
    assert len(answers) == 1, "done must be called exactly once"
    return answers[0]


def rows_put_get_delete(bench: RowsBench) -> None:
    """A committed value can be read, and a new one replaces it. A deleted or unknown key is None."""
    rows = bench.rows
    assert rows.get("rows", b"k") is None
    assert (
        _commit(bench, [("rows", b"k", b"one"), ("meta", b"k", b"other table"), ("side", 7, b"x" * 9000)])
        is None
    )
    assert (rows.get("rows", b"k"), rows.get("meta", b"k")) == (b"one", b"other table")
    assert rows.get("side", 7) == b"x" * 9000
    assert _commit(bench, [("rows", b"k", b""), ("side", 7, None), ("rows", b"never was", None)]) is None
    assert rows.get("rows", b"k") == b""
    assert rows.get("side", 7) is None


def rows_format(bench: RowsBench) -> None:
    """ROW-9: a batch raises the format together with its rows or not at all, and the format never falls."""
    before = bench.rows.format
    bench.fill(True)
    failed: list[AtollError | None] = []
    bench.rows.commit([("side", 1, b"x" * 100_000)], failed.append, before + 1)
    bench.settle()
    assert isinstance(failed[0], Full) and bench.rows.format == before
    bench.fill(False)
    for least_format in (before + 1, before, 0):
        answers: list[AtollError | None] = []
        bench.rows.commit([("rows", b"k", b"%d" % least_format)], answers.append, least_format)
        bench.settle()
        assert (answers, bench.rows.format) == ([None], before + 1)
    bench.crash()
    assert bench.rows.format == before + 1
    bench.reopen()
    assert bench.rows.format == before + 1


def rows_order(bench: RowsBench) -> None:
    """Scans are in byte order of the keys. `start` is inclusive and `end` exclusive, and `heads` returns only the beginnings
    of values."""
    keys = [b"", b"\x00", b"\x00\x00", b"a", b"a\x00", b"a\xff", b"b", b"\x7f", b"\x80", b"\xff", b"\xff\xff"]
    _commit(bench, [("refs", key, b"value of " + key) for key in keys])
    rows = bench.rows
    ordered = [(key, b"value of " + key) for key in sorted(keys)]
    assert rows.scan("refs", b"", b"\xff" * 8, 100) == ordered
    assert rows.scan("refs", b"a", b"b", 100) == [row for row in ordered if b"a" <= row[0] < b"b"]
    assert rows.scan("refs", b"a", b"b", 2) == [row for row in ordered if row[0] >= b"a"][:2]
    assert rows.heads("refs", b"a", b"b", 1, 5) == [(b"a", b"value", 10)]
    assert rows.heads("refs", b"a", b"b", 9, 99) == [
        (*row, len(row[1])) for row in rows.scan("refs", b"a", b"b", 9)
    ]
    assert rows.scan("refs", b"c", b"b", 5) == []
    assert rows.last("refs") == b"\xff\xff"
    assert rows.last("hints") is None
    assert rows.around("refs", b"a") == rows.around("refs", b"A") == ordered[2:4]
    assert rows.around("refs", b"") == ordered[:1] and rows.around("refs", b"\xff" * 3) == ordered[-1:]
    _commit(bench, [("refs", EVERY_KEY, None)])
    assert rows.around("refs", b"a") == []


def rows_integer_keys(bench: RowsBench) -> None:
    """The table `side` is sorted by number, up to 63 bits."""
    keys = [1, 2, 255, 256, 1 << 40, (1 << 63) - 1]
    _commit(bench, [("side", key, str(key).encode()) for key in reversed(keys)])
    assert [key for key, _ in bench.rows.scan("side", 2, (1 << 63) - 1, 10)] == keys[1:-1]
    assert bench.rows.last("side") == (1 << 63) - 1


def rows_last_write_wins(bench: RowsBench) -> None:
    """Within a batch, and between batches of one group, the last write or delete of a key counts."""
    rows = bench.rows
    done: list[AtollError | None] = []
    rows.commit(
        [("rows", b"a", b"1"), ("rows", b"a", None), ("rows", b"a", b"2"), ("rows", b"b", b"1")], done.append
    )
    rows.commit([("rows", b"b", None), ("rows", b"c", b"1")], done.append)
    rows.commit([("rows", b"b", b"3"), ("rows", b"c", None), ("rows", b"d", b"1")], done.append)
    rows.commit([("rows", b"d", None)], done.append)
    bench.settle()
    assert done == [None] * 4
    assert rows.scan("rows", b"", b"z", 9) == [(b"a", b"2"), (b"b", b"3")]


def rows_callbacks_in_order(bench: RowsBench) -> None:
    """ROW-2: callbacks run in the order of their commits, also for commits made within a callback."""
    heard: list[int] = []

    def then(n: int) -> Callable[[AtollError | None], None]:
        def done(error: AtollError | None) -> None:
            assert error is None
            heard.append(n)
            if n < 20:
                bench.rows.commit([("meta", b"%d" % (n + 100), b"")], then(n + 100))

        return done

    for n in range(50):
        bench.rows.commit([("meta", b"%d" % n, b"")], then(n))
    bench.settle()
    bench.settle()
    first = [n for n in heard if n < 100]
    assert first == sorted(first) and len(first) == 50
    later = [n for n in heard if n >= 100]
    assert later == sorted(later) and len(later) == 20


def rows_committed_only(bench: RowsBench) -> None:
    """ROW-4: a row can be read when its callback runs, and not before it is durable."""
    rows = bench.rows
    seen: list[bytes | None] = []
    rows.commit([("rows", b"k", b"new")], lambda _: seen.append(rows.get("rows", b"k")))
    bench.settle()
    assert seen == [b"new"]


def rows_survive(bench: RowsBench) -> None:
    """ROW-1, ROW-3: after a crash every acknowledged batch is complete, and any other is complete or missing as a whole."""
    acknowledged: list[int] = []
    for n in range(20):
        writes = [("rows", b"%d/%d" % (n, part), b"x" * 300) for part in range(5)]
        assert _commit(bench, [*writes, ("side", n, b"y" * 4096)]) is None
        acknowledged.append(n)
    for n in range(20, 40):
        bench.rows.commit([("rows", b"%d/%d" % (n, part), b"x") for part in range(5)], lambda _: None)
    bench.crash()
    for n in range(40):
        parts = [bench.rows.get("rows", b"%d/%d" % (n, part)) for part in range(5)]
        assert parts.count(None) in (0, 5), f"batch {n} is there in part"
        assert n not in acknowledged or None not in parts
    assert bench.rows.get("side", 19) == b"y" * 4096


def rows_sequence(bench: RowsBench) -> None:
    """ROW-6: the sequence grows with every commit, and never falls after a restart or a crash."""
    before = bench.rows.sequence
    seen: list[int] = []
    for n in range(3):
        bench.rows.commit([("meta", b"k", b"%d" % n)], lambda _: seen.append(bench.rows.sequence))
        bench.settle()
    assert before < seen[0] < seen[1] < seen[2]
    bench.reopen()
    assert bench.rows.sequence >= seen[2]
    _commit(bench, [("meta", b"k", b"more")])
    acknowledged = bench.rows.sequence
    assert acknowledged > seen[2]
    bench.crash()
    assert bench.rows.sequence >= acknowledged
    assert bench.rows.get("meta", b"k") == b"more"


def rows_close_drains(bench: RowsBench) -> None:
    """Closing the database commits all queued batches."""
    for n in range(200):
        bench.rows.commit([("hints", b"%03d" % n, b"v")], lambda _: None)
    bench.reopen()
    assert len(bench.rows.scan("hints", b"", b"z", 1000)) == 200


def rows_full(bench: RowsBench) -> None:
    """ROW-5: on a full disk a batch fails together with all that are queued, and none of their rows is kept. With free
    space, commits succeed again."""
    _commit(bench, [("rows", b"before", b"x")])
    bench.fill(True)
    big = [("side", n, b"z" * 16384) for n in range(40)]
    heard: list[tuple[str, AtollError | None]] = []
    bench.rows.commit([("rows", b"a", b"x"), *big], lambda error: heard.append(("a", error)))
    bench.rows.commit([("rows", b"b", b"x")], lambda error: heard.append(("b", error)))
    bench.settle()
    assert [name for name, _ in heard] == ["a", "b"]
    assert all(isinstance(error, Full) and error.state_changed is False for _, error in heard)
    assert [bench.rows.get("rows", key) for key in (b"before", b"a", b"b")] == [b"x", None, None]
    bench.fill(False)
    assert _commit(bench, [("rows", b"a", b"again"), *big]) is None
    bench.crash()
    assert bench.rows.get("rows", b"a") == b"again"


ROWS_CONTRACT = [
    rows_put_get_delete,
    rows_order,
    rows_integer_keys,
    rows_last_write_wins,
    rows_callbacks_in_order,
    rows_committed_only,
    rows_survive,
    rows_sequence,
    rows_close_drains,
    rows_full,
    rows_format,
]


# --- chunks ---


class ChunksBench(Protocol):
    """One chunk store with segments of about 256 KiB, and the power switch of its machine."""

    def append(self, payload: bytes) -> Extent:
        """Store the payload under its BLAKE3 hash. It is durable on return."""

    def read(self, extent: Extent, name: bytes) -> bytes: ...
    def named(self, extent: Extent) -> None: ...
    def abandon(self, extent: Extent) -> None: ...
    def unnamed(self, extent: Extent) -> None: ...
    def pin(self, extent: Extent) -> bool: ...
    def unpin(self, extent: Extent) -> object: ...
    def stray(self, extent: Extent) -> bool: ...
    def adopt(self, extent: Extent) -> None: ...
    def adopted(self, segment: int) -> None: ...

    def settle(self) -> None:
        """Finish all sealing, punching and removing of segments that is possible."""

    def segments(self) -> list[int]:
        """The ids of sealed segments from earlier starts."""

    def scan(self, segment: int) -> list[tuple[bytes, Extent]]: ...

    def crash(
        self, named: Sequence[tuple[bytes, Extent]], *, adopting: bool = False
    ) -> list[tuple[bytes, Extent, str]]:
        """Lose everything that is not durable, and open the store again with these rows. Return what it reports as lost."""

    def damage(self, extent: Extent, at: int) -> None:
        """Flip a bit of the record on disk, `at` bytes after its beginning."""

    def used_bytes(self) -> int:
        """The disk space that the data in segments occupy, without preallocated space."""


def _payload(size: int = 10_000) -> tuple[bytes, bytes]:
    data = os.urandom(size)
    return blake3(data).digest(), data


def _stored(bench: ChunksBench, size: int = 10_000) -> tuple[bytes, Extent]:
    """Store a chunk and name its extent. Returns (name, extent)."""
    name, data = _payload(size)
    extent = bench.append(data)
    bench.named(extent)
    return name, extent


def chunks_round_trip(bench: ChunksBench) -> None:
    """Chunks of any size are read back unchanged. Extents do not overlap, and begin at multiples of 4 KiB."""
    kept: list[tuple[bytes, Extent, bytes]] = []
    for size in (0, 1, 63, 4031, 4032, 4033, 4096, 8128, 65_536, 50_000):
        name, data = _payload(size)
        extent = bench.append(data)
        bench.named(extent)
        assert (extent.length, extent.offset % 4096) == (size, 0)
        kept.append((name, extent, data))
    for name, extent, data in kept:
        assert bench.read(extent, name) == data
    spans = sorted((e.segment, e.offset, e.end) for _, e, _ in kept)
    for one, two in itertools.pairwise(spans):
        assert one[0] != two[0] or one[2] <= two[1], "two records overlap"


def chunks_corrupt(bench: ChunksBench) -> None:
    """P5: reading raises Corrupt if a bit of header or payload has flipped, or if the extent belongs to another chunk."""
    name, extent = _stored(bench)
    other, elsewhere = _stored(bench)
    with pytest.raises(Corrupt):
        bench.read(extent, other)
    bench.damage(extent, 64 + 5000)
    with pytest.raises(Corrupt):
        bench.read(extent, name)
    bench.damage(elsewhere, 20)
    with pytest.raises(Corrupt):
        bench.read(elsewhere, other)


def chunks_survive(bench: ChunksBench) -> None:
    """P2: every chunk that `append` returned can be read after a crash, and none is reported as lost."""
    kept = [_stored(bench, 40_000) for _ in range(20)]
    unnamed_yet, data = _payload()
    extent = bench.append(data)
    assert bench.crash(kept) == []
    for name, where in kept:
        assert len(bench.read(where, name)) == 40_000
    assert (unnamed_yet, extent) in bench.scan(extent.segment)


def chunks_lost_rows(bench: ChunksBench) -> None:
    """Rows that refer to a missing segment, or beyond a segment's end, are reported at the start."""
    name, extent = _stored(bench)
    missing = Extent(extent.segment + 7, 0, 100)
    beyond = Extent(extent.segment, 1 << 30, 100)
    lost = bench.crash([(name, extent), (b"m" * 32, missing), (b"b" * 32, beyond)])
    assert {(n, e) for n, e, _ in lost} == {(b"m" * 32, missing), (b"b" * 32, beyond)}
    assert len(bench.read(extent, name)) == 10_000


def chunks_ids_never_reissued(bench: ChunksBench) -> None:
    """SEG-9: the id of a new segment is greater than all earlier ones, including those in files and rows of earlier
    starts."""
    seen: set[int] = set()
    for _ in range(3):
        name, extent = _stored(bench)
        assert not seen or extent.segment > max(seen)
        seen.add(extent.segment)
        bench.unnamed(extent)
        bench.settle()
        bench.crash([])
        bench.settle()
    bench.crash([(name, Extent(900, 0, 10))])
    assert _stored(bench)[1].segment > 900


def chunks_space_returns(bench: ChunksBench) -> None:
    """In sealed segments, the space of extents without rows is punched out, and empty segments are removed."""
    kept = [_stored(bench, 60_000) for _ in range(24)]
    bench.settle()
    before = bench.used_bytes()
    for _, extent in kept[:20]:
        bench.unnamed(extent)
    bench.settle()
    assert bench.used_bytes() <= before - 15 * 60_000
    for name, extent in kept[20:]:
        assert len(bench.read(extent, name)) == 60_000
    with pytest.raises((NotFound, Corrupt)):  # a reader with the former row has to read the row again
        bench.read(kept[0][1], kept[0][0])


def chunks_pins(bench: ChunksBench) -> None:
    """SEG-7: a pinned extent keeps its bytes until the last unpin. Without its row it cannot be pinned again."""
    name, extent = _stored(bench)
    assert bench.pin(extent) and bench.pin(extent)
    _stored(bench, 60_000)
    bench.crash([(name, extent)])  # the restart ends all pins and seals the segment
    assert bench.pin(extent)
    bench.unnamed(extent)
    bench.settle()
    assert (name, extent) in bench.scan(extent.segment)
    assert not bench.pin(extent)
    with pytest.raises(NotFound):
        bench.read(extent, name)
    bench.unpin(extent)
    bench.settle()
    assert extent.segment not in bench.segments() or (name, extent) not in bench.scan(extent.segment)


def chunks_abandoned(bench: ChunksBench) -> None:
    """The space of an extent that no row will name is freed, and no other."""
    name, data = _payload(60_000)
    extent = bench.append(data)
    bench.abandon(extent)
    kept = [_stored(bench, 60_000) for _ in range(8)]
    bench.settle()
    with pytest.raises((NotFound, Corrupt)):
        bench.read(extent, name)
    for other, where in kept:
        bench.read(where, other)


def chunks_strays(bench: ChunksBench) -> None:
    """SEG-10: bytes without a row are freed only in segments of an earlier start, after their adoption. Bytes with a row
    stay."""
    name, data = _payload()
    extent = bench.append(data)
    assert not bench.stray(extent), "synced, its row may be on the way"
    kept = _stored(bench)
    bench.crash([], adopting=True)
    assert sorted(bench.scan(extent.segment)) == sorted([(name, extent), kept])
    assert not bench.stray(extent), "not adopted yet"
    bench.adopt(kept[1])
    bench.adopted(extent.segment)
    assert bench.stray(extent)
    bench.settle()
    assert bench.scan(extent.segment) == [kept]
    assert len(bench.read(kept[1], kept[0])) == 10_000


def chunks_scan_steps_over_damage(bench: ChunksBench) -> None:
    """A scan finds every intact record around a damaged one. Only then does it also find records inside that one's
    payload."""
    from peer.storage.records import pack_header

    inner = os.urandom(500)
    record = pack_header(blake3(inner).digest(), len(inner)) + inner
    outer = os.urandom(4096 - 64) + record + os.urandom(9000)  # contains a forged record at a 4 KiB boundary
    first = _stored(bench)
    extent = bench.append(outer)
    bench.named(extent)
    last = _stored(bench)
    rows = [first, (blake3(outer).digest(), extent), last]
    bench.crash(rows)
    assert bench.scan(extent.segment) == rows
    bench.damage(extent, 64 + 4096 + 600)
    forged = (blake3(inner).digest(), Extent(extent.segment, extent.offset + 4096, 500))
    assert bench.scan(extent.segment) == [first, forged, last]


CHUNKS_CONTRACT = [
    chunks_round_trip,
    chunks_corrupt,
    chunks_survive,
    chunks_lost_rows,
    chunks_ids_never_reissued,
    chunks_space_returns,
    chunks_pins,
    chunks_abandoned,
    chunks_strays,
    chunks_scan_steps_over_damage,
]
