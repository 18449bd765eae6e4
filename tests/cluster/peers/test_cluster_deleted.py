"""A million deleted keys, and 100,000 old versions of one key, do not slow down listings of the other keys.

The tests count the pages of rows that a listing reads, as the peers report them, and record the CPU time as a figure.
"""

import asyncio
import re
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from peer.objects.heads import Head
from peer.objects.versions.history import column_of
from peer.replication.ballot import counter_of
from peer.replication.keys import HISTORY, OBJECT, Space
from peer.replication.registers.index import GONE, INDEX_TABLE, entry_of
from peer.replication.registers.index import LIVE as LIVE_ENTRY
from peer.replication.registers.scan import WALK_ROWS
from peer.replication.value import decode_row, encode_row, payload_of, wrap
from peer.storage.rows import Write
from peer.storage.sqlite import SqliteRows
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import few
from tests.support.storage.tools import commit_wait
from tests.support.waiting import wait_until
from tools.lab.bench.target import cpu_of_pid

Figure = Callable[[str, object], None]

BUCKET = "/v1/buckets/left"
LIVE = [f"{place}/{number:03}" for place in ("a", "z") for number in range(20)]
BATCH = 4000
TRIES = 5


def rounds(world: ClusterWorld) -> int:
    """How many pages of rows the first peer has requested from owners."""
    page = world.call("GET", "/metrics").body.decode()
    found = re.search(r'^atoll_scan_events_total\{event="pages"\} (\S+)', page, re.MULTILINE)
    assert found is not None
    return int(float(found[1]))


def written(space: Space, ballot: bytes, newest: Head, deleted: int, versions: int) -> Iterator[Write]:
    """The rows of deleted objects, and of old versions of the key `many`, as every owner would hold them."""
    for number in range(deleted):
        key = space.row_key(f"gone/{number // 1000:04}/{number:07}.jpg".encode())
        yield "rows", key, encode_row(key, ballot, 0, wrap(None, b"", number.to_bytes(8, "big")))
        yield INDEX_TABLE, *entry_of(key, ballot, GONE)
    history = Space(HISTORY, space.bucket, space.shards, space.partition_power)
    for number in range(versions):
        place = (counter_of(newest.place) - 1 - number).to_bytes(8, "big") + newest.place[8:]
        attempt = place[8:] + place[:8]  # the inverse of `place_of`
        old = newest._replace(attempt=attempt, etag=f"{number:032x}")
        key = history.row_key(b"many", column_of(place, False))
        yield "rows", key, encode_row(key, ballot, 0, wrap(old.encode(), b"", number.to_bytes(8, "big")))
        yield INDEX_TABLE, *entry_of(key, ballot, LIVE_ENTRY)


def add_rows(database: Path, deleted: int, versions: int) -> None:
    """Write so many deleted keys, and so many old versions of the key `many`, into the database of a stopped peer."""

    async def work() -> None:
        rows = SqliteRows(database, asyncio.get_running_loop())
        try:
            await asyncio.to_thread(fill, rows)
        finally:
            rows.close()

    def fill(rows: SqliteRows) -> None:
        found = [
            (key, row) for key, row in rows.scan("rows", b"\3", b"\4", 1000) if bytes(key)[13:] == b"many"
        ]
        assert len(found) == 1
        key, row = found[0]
        assert isinstance(key, bytes)
        accepted = decode_row(key, row)
        payload = payload_of(accepted.value)
        assert payload is not None
        space = Space(OBJECT, key[3:11], 64, 12)
        assert space.row_key(b"many") == key
        batch: list[Write] = []
        for write in written(space, accepted.ballot, Head.decode(payload), deleted, versions):
            batch.append(write)
            if len(batch) == BATCH:
                commit_wait(rows, batch)
                batch = []
        commit_wait(rows, batch)

    asyncio.run(work())


class Listings:
    """Lists through the first peer, and checks how many pages of rows that takes."""

    def __init__(self, world: ClusterWorld, figure: Figure) -> None:
        self._world = world
        self._figure = figure

    def pages(self, what: str, query: str, most: int) -> list[dict[str, Any]]:
        """Return all pages of a listing. Fail if it reads more than `most` pages of rows in each of TRIES attempts: the
        peer's own workers read some, too."""
        for _ in range(TRIES):
            before, cpu_s = rounds(self._world), self.cpu_s()
            found = list(self._pages(query))
            cpu_s, made = self.cpu_s() - cpu_s, rounds(self._world) - before
            if made <= most:
                self._figure(what, f"{made} rounds, {cpu_s:.2f} CPU-seconds of all peers")
                return found
        raise AssertionError(f"{what}: {made} rounds, which should be {most} at most")

    def cpu_s(self) -> float:
        """The CPU time of all peers so far."""
        return sum(cpu_of_pid(self._world.pid(peer)) or 0.0 for peer in range(self._world.layout.peers))

    def _pages(self, query: str) -> Iterator[dict[str, Any]]:
        """All pages of a listing."""
        position = ""
        while True:
            answer = self._world.call("GET", f"{BUCKET}/{query}{position}", timeout_s=120)
            assert answer.status == 200, answer
            yield answer.json
            if answer.json["next"] is None:
                return
            position = f"&after={answer.json['next']}"
            if answer.json.get("next_version"):
                position += f"&after_version={answer.json['next_version']}"


def at_rest(listings: Listings) -> bool:
    """Whether the peers together use less than a tenth of a core."""
    before = listings.cpu_s()
    time.sleep(3)
    return listings.cpu_s() - before < 0.3


def keys_in(pages: list[dict[str, Any]]) -> list[str]:
    return [one["key"] for page in pages for one in page["objects"]]


def lists_what_is_left(directory: Path, peers: int, deleted: int, versions: int, figure: Figure) -> None:
    """Check that listings find the few living keys beside so many deleted ones, and all versions of one key, in few
    pages."""
    with ClusterWorld(directory, peers, replicas=peers, executed=True) as world:
        assert world.call("PUT", BUCKET).status == 201
        assert world.call("PUT", f"{BUCKET}/versioning", b'{"versioning": "enabled"}').status == 200
        for key in (*LIVE, "many"):
            assert world.call("PUT", f"{BUCKET}/objects/{key}", b"x").status == 200
        listings = Listings(world, figure)
        listings.pages("all keys, before", "objects?limit=1000", 1)
        for peer in range(peers):
            assert world.stop(peer) == 0
        for peer in range(peers):
            add_rows(world.place(peer).directory / "rows" / "atoll.db", deleted, versions)
        world.start_again()
        world.wait_all_alive()
        if peers > 1:  # after a start peers compare their rows, which would distort the figures
            wait_until(partial(at_rest, listings), "the peers are at rest", 600)

        for side in ("a", "z"):
            pages = listings.pages(f"keys below {side}/", f"objects?prefix={side}/", 1)
            assert keys_in(pages) == [key for key in LIVE if key.startswith(side)]
        most = 2 * deleted // WALK_ROWS + 3
        pages = listings.pages(f"all keys, past {deleted:,} deleted ones", "objects?limit=1000", most)
        assert keys_in(pages) == sorted([*LIVE, "many"])
        pages = listings.pages("the same by common prefixes", "objects?delimiter=/", most + 2)
        assert [prefix for page in pages for prefix in page["prefixes"]] == ["a/", "z/"]

        pages = listings.pages(
            f"{versions:,} old versions of a key", "versions?prefix=many", 4 * (versions // 1000 + 1)
        )
        found = [one for page in pages for one in page["versions"]]
        assert len({one["version"] for one in found}) == len(found) == versions + 1
        assert [one["latest"] for one in found[:2]] == [True, False]


@pytest.mark.slow
def test_a_listing_skips_tombstones_and_old_versions_in_few_reads(
    tmp_path: Path, record_property: Figure
) -> None:
    """Goal: a listing skips thousands of tombstones in a few reads, and reads no old versions."""
    lists_what_is_left(tmp_path, 1, 24_000, 3_000, record_property)


@pytest.mark.figures
def test_a_listing_skips_a_million_tombstones_in_few_reads(large_path: Path, record_property: Figure) -> None:
    """Goal: a million tombstones and 100,000 old versions add no reads to listings of other prefixes. A listing of all
    keys skips the tombstones in few reads."""
    lists_what_is_left(large_path, 3, few(24_000, 1_000_000), few(3_000, 100_000), record_property)
