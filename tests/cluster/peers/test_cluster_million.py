"""A peer with a million small objects starts within seconds, as no step of the start reads all rows."""

import asyncio
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from peer.objects.heads import Head
from peer.replication.keys import OBJECT, Space
from peer.replication.registers.index import INDEX_TABLE, LIVE, entry_of
from peer.replication.value import decode_row, decode_side, encode_row, encode_side, payload_of, wrap
from peer.storage.rows import Write
from peer.storage.sqlite import SqliteRows
from tests.support.cluster.tools import content
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import FULL, few
from tests.support.storage.tools import commit_wait

Figure = Callable[[str, object], None]

BODY = content(7, 400)
BATCH = 4000
START_S = 3.0
"""The longest start with a million objects."""


def key_of(number: int) -> str:
    return f"photos/{number // 1000:04}/{number:07}.jpg"


def multiply(database: Path, objects: int) -> None:
    """Add `objects` copies of the peer's one object to its database, with the rows that puts would write."""

    async def work() -> None:
        rows = SqliteRows(database, asyncio.get_running_loop())
        try:
            await asyncio.to_thread(copy_template, rows, objects)
        finally:
            rows.close()

    asyncio.run(work())


def copy_template(rows: SqliteRows, objects: int) -> None:
    """Write so many objects into the stopped peer's database, as copies of the row of the key `one`."""
    found = [
        (key, row) for key, row in rows.scan("rows", b"\x03", b"\x04", 10) if bytes(key).endswith(b"one")
    ]
    assert len(found) == 1
    key, row = found[0]
    assert isinstance(key, bytes)
    accepted = decode_row(key, row)
    payload, stored = payload_of(accepted.value), rows.get("side", accepted.side_id)
    assert payload is not None and stored is not None
    side = decode_side(key, stored)
    assert Head.decode(payload).size == len(BODY)
    space = Space(OBJECT, key[3:11], 64, 12)
    assert space.row_key(b"one") == key
    for first in range(0, objects, BATCH):
        batch: list[Write] = []
        for number in range(first, min(first + BATCH, objects)):
            new_key, side_id = space.row_key(key_of(number).encode()), accepted.side_id + 1 + number
            value = wrap(payload, b"", number.to_bytes(8, "big"))
            batch.append(("rows", new_key, encode_row(new_key, accepted.ballot, side_id, value)))
            batch.append((INDEX_TABLE, *entry_of(new_key, accepted.ballot, LIVE)))
            batch.append(("side", side_id, encode_side(new_key, side)))
        commit_wait(rows, batch)


def starts_with(directory: Path, objects: int, figure: Figure) -> float:
    """Start the peer three times, twice after a SIGKILL. Return the shortest time from the start of the process to the first
    right answer, in seconds."""
    with ClusterWorld(directory, 1, replicas=1, executed=True) as world:
        assert world.call("PUT", "/v1/buckets/million").status == 201
        assert world.call("PUT", "/v1/buckets/million/objects/one", BODY).status == 200
        assert world.stop(0) == 0
        multiply(world.place(0).directory / "rows" / "atoll.db", objects)
        took = []
        for number in (0, objects // 2, objects - 1):
            begun_s = time.monotonic()
            world.restart(0)
            answer = world.call("GET", f"/v1/buckets/million/objects/{key_of(number)}")
            took.append(time.monotonic() - begun_s)
            assert (answer.status, answer.body) == (200, BODY)
            listed = world.call(
                "GET", f"/v1/buckets/million/objects?limit=5&after={key_of(number)[:-8]}"
            ).json
            assert listed["objects"][0]["key"].startswith("photos/")
            assert world.call("PUT", f"/v1/buckets/million/objects/new-{number}", b"new").status == 200
            world.kill(0)
        size = (world.place(0).directory / "rows" / "atoll.db").stat().st_size
        figure(f"start with {objects:,} objects ({size / 1e6:.0f} MB of rows)", [f"{s:.2f} s" for s in took])
        return min(took)


@pytest.mark.figures
def test_a_peer_with_a_million_objects_starts_within_three_seconds(
    large_path: Path, record_property: Figure
) -> None:
    """Goal: with a million objects a peer gives its first right answer in less than three seconds. The time is judged at
    the full size only, which needs an idle machine."""
    took_s = starts_with(large_path, few(20_000, 1_000_000), record_property)
    assert took_s < START_S or not FULL
