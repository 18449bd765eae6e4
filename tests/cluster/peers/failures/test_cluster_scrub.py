"""Real peers find damage on their disks, report it, and repair it from other copies, while clients read."""

import os
import sqlite3
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path

from atoll.errors import Corrupt
from peer.replication.chunks.rows import decode_chunk_row
from tests.support.cluster.kill_loads import Reader
from tests.support.cluster.steps import command, live, passes, references, segments, told
from tests.support.cluster.tools import MIB, content
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until

SIZES = (300_000, 2 * MIB + 7, 70_000, 900, 20_000) * 6
DOOMED = content(99, 500_000)
EVERY_S = 4.0
KEEN = {"ATOLL_SCRUB_EVERY": f"{EVERY_S}s", "ATOLL_SCRUB_RATE": "1GiB", "ATOLL_GARBAGE_AFTER": "1s"}


def counts(world: ClusterWorld, index: int) -> dict[str, int]:
    """The peer's counters of replication."""
    return dict(world.json_of("/v1/cluster/nodes/self", peer=index)["replication"])


def flip(path: Path, offset: int) -> None:
    """Flip a bit of a file."""
    with path.open("r+b") as file:
        file.seek(offset)
        byte = file.read(1)[0]
        file.seek(offset)
        file.write(bytes([byte ^ 4]))
        file.flush()
        os.fsync(file.fileno())


def copies_of(world: ClusterWorld, index: int, body: bytes) -> list[tuple[Path, int]]:
    """The file and middle of each of the peer's copies of this body. There may be two, as a slow transfer is repeated."""
    found = []
    for path in sorted((world.place(index).directory / "segments").iterdir()):
        content, where = path.read_bytes(), -1
        while (where := content.find(body, where + 1)) >= 0:
            found.append((path, where + len(body) // 2))
    assert found, f"peer {index} holds no copy"
    return found


def flip_everywhere(world: ClusterWorld, body: bytes) -> None:
    """Flip a bit in every copy of this body. Scrub is paused, or it would mend the first copy from a good one."""
    command(world, "scrub/pause")  # a step in progress ends during the search
    for path, offset in [copy for index in range(3) for copy in copies_of(world, index, body)]:
        flip(path, offset)
    command(world, "scrub/resume")


def test_damaged_chunks_are_found_reported_and_fetched_again(
    tmp_path: Path, record_property: Callable[[str, object], None]
) -> None:
    """Goal: flipped bits, a truncated segment and a deleted one are found on a running peer, and all chunks are fetched
    again. No read fails. A chunk damaged on every owner is reported until its object is deleted."""
    with ClusterWorld(tmp_path, options=["--chunk-size", "1MiB"], environment=KEEN) as world:
        with world.client() as client:
            client.create_bucket("rot")
            for number, size in enumerate(SIZES):
                client.put("rot", f"steady/{number}", content(number, size))
                if number % 10 == 9:  # each start begins a new segment
                    world.restart(1)
            world.restart(1)
            wait_until(lambda: len(set(live(world))) == 1, "all copies are made")
            held = live(world)
            files = segments(world, 1)
            assert len(files) >= 3
            client.put("rot", "doomed", DOOMED)
            wait_until(
                lambda: len(set(live(world))) == 1 and live(world) != held, "all copies of it are made, too"
            )
            flip_everywhere(world, DOOMED)
            flip(files[0], 70_000)
            os.truncate(files[1], files[1].stat().st_size // 2)
            files[2].unlink()
            began_s = time.monotonic()
            verdicts: set[str] = set()
            with Reader(client, "rot", list(SIZES), 1) as reader:

                def looked() -> tuple[str, list[str]]:
                    verdict = told(world)
                    verdicts.add(f"{verdict[0]} {' '.join(verdict[1])}")
                    return verdict

                wait_until(lambda: "chunks_damaged" in looked()[1], "it is found")
                found_s = time.monotonic() - began_s
                goal = passes(world, 1) + 2
                wait_until(lambda: bool(looked()) and passes(world, 1) >= goal, "everything was looked at")
                assert "chunks_damaged" in looked()[1], "nobody can mend what is bad everywhere"
                client.delete("rot", "doomed")
                wait_until(lambda: live(world) == held and looked() == ("healthy", []), "it is made good")
                healed_s = time.monotonic() - began_s
                reader.wait_for(20)
            assert reader.failure is None and live(world) == held
            for number, size in enumerate(SIZES):
                assert client.get("rot", f"steady/{number}").read() == content(number, size)
        bad = counts(world, 1)["quarantined"]
        assert "is damaged on this disk; another owner's copy is fetched" in world.place(1).log.read_text()
        wait_until(lambda: noted(world)[-1:] == ["chunks_mended"], "the journal has the end of it")
        assert noted(world)[0] == "chunks_damaged"
        world.restart(1)
        assert live(world) == held
        wait_until(lambda: told(world) == ("healthy", []), "it has compared with the others")
        record_property("chunks found bad and fetched anew", bad)
        record_property("found after, s", round(found_s, 1))
        record_property("healthy after, s", round(healed_s, 1))
        record_property("verdicts meanwhile", sorted(verdicts))


def logged(log: Path, line: str) -> bool:
    return line in log.read_text()


def noted(world: ClusterWorld) -> list[str]:
    """The codes of the second peer's log entries about damaged chunks. Those about missing chunks come and go at other
    times, also in its earlier starts."""
    journal = world.json_of("/v1/cluster/log")["events"]
    codes = [one["code"] for one in journal if one["node"]["name"] == "peer-2"]
    return [code for code in codes if code in ("chunks_damaged", "chunks_mended")]


def scrubbed(world: ClusterWorld, index: int) -> dict[str, int]:
    """The counters of the peer's scrub."""
    workers = world.json_of("/v1/cluster/workers")["workers"]
    name = f"peer-{index + 1}"
    mine = (one for one in workers if one["worker"] == "scrub" and one["node"]["name"] == name)
    return next((dict(one["detail"]) for one in mine), {})


def contents(world: ClusterWorld, index: int) -> dict[str, dict[bytes, object]]:
    """The rows of the tables that all owners share, without the positions of chunks and inline bytes, which differ between
    peers."""
    database = world.place(index).directory / "rows" / "atoll.db"
    found: dict[str, dict[bytes, object]] = {}
    with closing(sqlite3.connect(f"file:{database}?mode=ro", uri=True)) as rows:
        rows.text_factory = bytes
        for table in ("rows", "refs", "chunks"):
            found[table] = dict(rows.execute(f"select k, v from {table}"))
        found["side"] = {value[4:]: b"" for (value,) in rows.execute("select v from side")}
    for key, value in found["rows"].items():
        found["rows"][key] = value[5:25] + value[33:]  # type: ignore[index]
    for key, value in found["chunks"].items():
        try:
            found["chunks"][key] = decode_chunk_row(key, value)[0]  # type: ignore[arg-type]
        except Corrupt:
            found["chunks"][key] = None
    return found


DAMAGE = (
    "update {table} set v = cast(substr(v, 1, length(v) - 1) || x'{byte}' as blob)"
    " where k in (select k from {table} order by k {order} limit 3)"
)
ORDERS = {"rows": "asc", "side": "asc", "refs": "desc", "chunks": "asc"}
"""Damage references of other chunks than those with damaged rows: a chunk is restored with its references."""


def test_damaged_rows_are_restored_from_the_other_owners(
    tmp_path: Path, record_property: Callable[[str, object], None]
) -> None:
    """Goal: damaged rows of every table, and deleted rows of chunks, are restored from the other owners. Bytes that no row
    refers to are freed, and no read fails."""
    with ClusterWorld(tmp_path, options=["--chunk-size", "1MiB"], environment=KEEN) as world:
        with world.client() as client:
            client.create_bucket("rot")
            for number, size in enumerate(SIZES):
                client.put("rot", f"steady/{number}", content(number, size))
            wait_until(
                lambda: contents(world, 1) == contents(world, 0) == contents(world, 2), "all is the same"
            )
            database = world.place(1).directory / "rows" / "atoll.db"
            with Reader(client, "rot", list(SIZES), 1) as reader:
                with closing(sqlite3.connect(database, timeout=30)) as rows:
                    for table, order in ORDERS.items():
                        for byte in ("77", "78"):  # at least one of the two differs from the former byte
                            rows.execute(DAMAGE.format(table=table, order=order, byte=byte))
                            rows.commit()
                assert contents(world, 1) != contents(world, 0)
                wait_until(lambda: scrubbed(world, 1).get("bad_rows", 0) >= 6, "scrub finds them")
                wait_until(
                    lambda: contents(world, 1) == contents(world, 0) == contents(world, 2), "made good"
                )
                reader.wait_for(20)
            assert reader.failure is None
            found = scrubbed(world, 1)
            # Anti-entropy may repair rows of references and chunks before scrub finds them.
            line = "is damaged on this disk; it will be repaired from the other owners"
            wait_until(partial(logged, world.place(1).log, line), f"the log has: {line}")
            world.stop(1)
            with closing(sqlite3.connect(database)) as rows, rows:
                rows.execute("delete from chunks where k in (select k from chunks limit 5)")
            world.restart(1)
            wait_until(lambda: scrubbed(world, 1).get("strays", 0) >= 5, "the extents are let go")
            wait_until(
                lambda: contents(world, 1) == contents(world, 0) == contents(world, 2), "they are fetched"
            )
            wait_until(lambda: told(world) == ("healthy", []) and len(set(live(world))) == 1, "all is well")
        record_property("found bad", found)


def test_a_peer_that_lost_its_chunk_rows_reuses_the_chunks_in_its_segments(
    tmp_path: Path, record_property: Callable[[str, object], None]
) -> None:
    """Goal: a peer that lost its rows of chunks and references finds the chunks in its segments and gets the references from
    the others. It fetches less than a tenth of its bytes."""
    with ClusterWorld(tmp_path, options=["--chunk-size", "1MiB"]) as world, world.client() as client:
        client.create_bucket("rows")
        for number, size in enumerate(SIZES):
            client.put("rows", f"steady/{number}", content(number, size))
        wait_until(lambda: len(set(live(world))) == 1, "all copies are made")
        held = live(world)
        world.stop(1)
        with closing(sqlite3.connect(world.place(1).directory / "rows" / "atoll.db")) as rows, rows:
            lost = sum(rows.execute(f"delete from {table}").rowcount for table in ("chunks", "refs"))
        world.restart(1)
        wait_until(lambda: live(world) == held and told(world) == ("healthy", []), "it holds what it held")
        wait_until(lambda: references(world, 1) == references(world, 0), "the references are back")
        fetched = world.json_of("/v1/cluster/nodes/self", peer=1)["storage"]["append_bytes"]
        assert fetched < held[1] / 10
        world.kill(0)
        for number, size in enumerate(SIZES):
            assert client.get("rows", f"steady/{number}").read() == content(number, size)
        record_property("rows lost", lost)
        record_property("bytes held", held[1])
        record_property("bytes fetched", fetched)
