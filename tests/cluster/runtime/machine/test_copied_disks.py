"""Data disks that were moved by two passes of rsync, the first while Atoll ran."""

import os
import random
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count
from pathlib import Path
from threading import Event

import pytest

from peer.runtime.recovery import stale_log
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import few
from tests.support.waiting import wait_until

pytestmark = pytest.mark.skipif(
    shutil.which("rsync") is None, reason="needs rsync: make test-deps installs it"
)

BUCKET = "/v1/buckets/files"
VANISHED_FILES = 24
"""The exit code of rsync if the source has changed under it."""


def rsync(world: ClusterWorld, flags: str) -> None:
    for place in world.layout.places:
        command = ["rsync", *flags.split(), f"{place.directory}/", f"{place.directory}.copy"]
        assert subprocess.run(command, check=False).returncode in (0, VANISHED_FILES)


def second_pass(world: ClusterWorld, flags: str, first_ended_s: float) -> None:
    """Stop all peers, complete the copies, and put them in place of the originals."""
    wait_until(
        lambda: time.time() > first_ended_s + 2, "rsync, which compares seconds, can see later changes"
    )
    for index in range(world.layout.peers):
        assert world.stop(index) == 0
    rsync(world, flags)
    for place in world.layout.places:
        shutil.rmtree(place.directory)
        Path(f"{place.directory}.copy").rename(place.directory)


def start(world: ClusterWorld, *options: str) -> None:
    for index in range(world.layout.peers):
        world.start(index, *options)
    for index in range(world.layout.peers):
        world.wait_ready(index)


def put(world: ClusterWorld, key: str, size: int) -> bytes:
    content = os.urandom(size)
    assert world.call("PUT", f"{BUCKET}/objects/{key}", content).status == 200
    return content


def leftovers(world: ClusterWorld) -> list[Path]:
    return list(world.place(0).directory.rglob("*.leftover"))


@pytest.mark.parametrize(
    ("peers", "flags"),
    [
        (1, "-a"),
        *(pytest.param(*case, marks=pytest.mark.slow) for case in ((3, "-a"), (1, "-aS --delete"))),
    ],
)
@pytest.mark.parametrize("repeat", range(few(1, 10)))
def test_every_acknowledged_file_is_on_the_copy(tmp_path: Path, peers: int, flags: str, repeat: int) -> None:
    files: dict[str, bytes | None] = {}
    is_over = Event()

    def work(writer: int) -> None:
        for number in count():
            if is_over.wait(0.01):
                return
            key = f"{writer}-{number % 100}"
            files[key] = put(world, key, random.choice([900, 30_000, 300_000]))
            if number % 7 == 0:
                assert world.call("DELETE", f"{BUCKET}/objects/{key}").status < 300
                files[key] = None

    with ClusterWorld(tmp_path, peers, replicas=peers) as world, ThreadPoolExecutor() as threads:
        assert world.call("PUT", BUCKET).status == 201
        moment = random.randrange(10, 150)
        writers = [threads.submit(work, writer) for writer in range(2)]
        try:
            wait_until(lambda: len(files) >= moment, "the load runs")
            rsync(world, flags)
            first_ended_s = time.time()
            files["large"] = put(world, "large", 70 << 20)  # fills the segment that was open
            wait_until(lambda: time.time() > first_ended_s + 2, "the load has gone on")
        finally:
            is_over.set()
        for writer in writers:
            writer.result()
        second_pass(world, flags, first_ended_s)

        start(world)
        for key, content in files.items():
            answer = world.call("GET", f"{BUCKET}/objects/{key}")
            assert answer.status == 404 if content is None else answer.body == content, key
        log = world.place(0).log.read_text()
        assert "new id" not in log and " ERROR " not in log
        if "--delete" not in flags:
            assert {file.suffixes[-2] for file in leftovers(world)} == {".db-wal", ".open"}
            assert all(file.name in log for file in leftovers(world))


def test_what_was_deleted_between_the_passes_is_erased_from_the_copy(tmp_path: Path) -> None:
    """Goal: that includes the stale log, and a segment that the original has removed."""
    keen = {"ATOLL_GARBAGE_AFTER": "1s", "ATOLL_ERASE_AFTER": "1s"}
    with ClusterWorld(tmp_path, 1, replicas=1, environment=keen) as world:
        data = world.place(0).directory
        assert world.call("PUT", BUCKET).status == 201
        secrets = {key: put(world, key, size)[100:164] for key, size in (("small", 900), ("large", 300_000))}

        def holders() -> list[str]:
            found = []
            for file in (*data.glob("rows/atoll.db*"), *data.glob("segments/0*")):
                with suppress(FileNotFoundError), file.open("rb") as opened:
                    start_of_file = opened.read(8 << 20)
                    found += [file.name for secret in secrets.values() if secret in start_of_file]
            return found

        rsync(world, "-a")
        first_ended_s = time.time()
        (first_segment,) = (name for name in holders() if name.endswith(".open"))
        world.restart(0)
        kept = put(world, "kept", 300_000)
        for key in secrets:
            assert world.call("DELETE", f"{BUCKET}/objects/{key}").status < 300
        wait_until(lambda: not holders() and not list(data.glob(f"segments/{Path(first_segment).stem}.*")))
        for number in range(3):  # each start opens new segments, so the first is no longer among the newest
            world.restart(0)
            put(world, f"later-{number}", 300_000)
        second_pass(world, "-a", first_ended_s)
        assert first_segment in holders()

        start(world)
        wait_until(lambda: not holders() and not leftovers(world), "the deleted files are erased")
        assert world.call("GET", f"{BUCKET}/objects/kept").body == kept


@pytest.mark.slow
def test_a_stop_makes_every_earlier_log_stale(tmp_path: Path) -> None:
    """Goal: also if nothing was stored since, because shrinking may have moved the database's pages."""
    with ClusterWorld(tmp_path, 1, replicas=1) as world:
        log = world.place(0).directory / "rows/atoll.db-wal"
        wait_until(lambda: time.time() > log.stat().st_mtime + 8, "the peer is idle")
        earlier = log.read_bytes()
        world.stop(0)
        log.write_bytes(earlier)
        assert stale_log.judge(world.place(0).directory, in_place=True) is stale_log.Verdict.SET_ASIDE
