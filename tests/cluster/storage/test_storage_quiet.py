"""Real peers: an idle one leaves its disk alone, and a large disk does not delay a start."""

import shutil
from pathlib import Path

import pytest

from tests.support.cluster.steps import command, storage, told
from tests.support.cluster.tools import content
from tests.support.cluster.world import ClusterWorld
from tests.support.storage.large_disk import CHUNKS_A_SEGMENT, enlarge
from tests.support.waiting import wait_until

TOUCHING = "read,pread64,preadv,preadv2,write,pwrite64,fsync,fdatasync,fallocate,ftruncate,openat,getdents64"
CHUNKS, OBJECTS = 2 * CHUNKS_A_SEGMENT, 3000
OFTEN = {"ATOLL_UPKEEP_EVERY": "0.1s"}
OBJECT = "/v1/buckets/bucket/objects/"


def detail(world: ClusterWorld, name: str, what: str) -> int:
    """A counter of the first peer's worker, or its `done`; 0 before it runs."""
    workers = world.json_of("/v1/cluster/workers")["workers"]
    found = [one for one in workers if one["worker"] == name and one["node"]["name"] == "peer-1"]
    return int((found[0] | found[0]["detail"])[what]) if found else 0


def wait_for_pass(world: ClusterWorld, name: str, more: int = 1) -> None:
    goal = detail(world, name, "passes") + more
    wait_until(lambda: detail(world, name, "passes") >= goal, f"passes of {name}")


@pytest.mark.skipif(not shutil.which("strace"), reason="strace: install with: make test-deps")
def test_an_idle_peer_leaves_its_disk_alone_while_it_is_watched(tmp_path: Path) -> None:
    """Goal (WORK-5): over passes of upkeep and sweep, scrapes, probes and looks at the status, no system call
    opens, reads, writes or syncs a file of the data directory."""
    trace = tmp_path / "trace"
    strace = [
        str(shutil.which("strace")),
        "-D",
        "-f",
        "--seccomp-bpf",
        "-qq",
        "-y",
        "-o",
        str(trace),
        "-e",
        TOUCHING,
    ]
    under = lambda index: strace if index == 0 else []  # noqa: E731
    with ClusterWorld(tmp_path / "data", peers=2, environment=OFTEN, under=under) as world:

        def calls() -> int:
            return trace.read_bytes().count(bytes(world.place(0).directory))

        def rests() -> bool:
            before = calls()
            for name in ("upkeep", "sweep"):
                for path in ("/metrics", "/ready", "/v1/cluster", "/v1/cluster/workers", "/v1/cluster/nodes"):
                    assert world.call("GET", path).status == 200
                wait_for_pass(world, name, 2)
            return calls() == before

        world.call("PUT", "/v1/buckets/bucket")
        before = calls()
        assert world.call("PUT", OBJECT + "key", content(1, 50_000)).status == 200
        wait_until(lambda: calls() > before, "the trace shows the put")
        wait_until(rests, "the disk rests")


def test_a_large_disk_is_not_read_before_a_start_nor_after_a_clean_stop(tmp_path: Path) -> None:
    """Goal (CENSUS-2, CENSUS-3, SUMMARY-1, SUMMARY-2)."""
    with ClusterWorld(tmp_path, peers=1, environment=OFTEN) as world:
        place = world.place(0)

        def start() -> bool:
            """Start the peer, and wait until it knows its chunks and usage. Return whether it had to count the chunks."""
            before = len(place.log.read_text())
            world.restart(0)
            counts = "are being counted" in place.log.read_text()[before:]
            wait_until(
                lambda: not counts or "lost: " in place.log.read_text()[before:], "the chunks are counted"
            )
            wait_until(lambda: world.json_of("/v1/usage")["complete"], "the usage is counted")
            return counts

        def held() -> tuple[int, int]:
            return world.json_of("/v1/usage")["buckets"][0]["objects"], storage(world, 0)["live_count"]

        world.call("PUT", "/v1/buckets/bucket")
        world.call("PUT", OBJECT + "first", content(1, 30_000))
        command(world, "scrub/pause")  # the added chunks have no bytes
        world.stop(0)
        enlarge(place.directory, CHUNKS, OBJECTS, 64, 8)
        assert start() and held() == (OBJECTS + 1, CHUNKS + 1)
        last = content(2, 30_000)
        world.call("PUT", OBJECT + "last", last)

        assert not start() and held() == (OBJECTS + 2, CHUNKS + 2)
        assert detail(world, "usage", "done") == 0

        world.stop(0)
        newest = max((place.directory / "segments").glob("*.seg"))
        newest.unlink()
        assert start()
        wait_until(lambda: "damaged" in " ".join(told(world)[1]), "status reports the chunk")
        assert world.call("PUT", OBJECT + "again", last).status == 200
        assert world.call("GET", OBJECT + "last").body == last
        assert max((place.directory / "segments").glob("0*")).stem > newest.stem
        wait_until(lambda: "damaged" not in " ".join(told(world)[1]), "the chunk counts again")

        world.stop(0)
        (place.directory / "rows" / "atoll.db").touch()
        assert start() and held() == (OBJECTS + 3, CHUNKS + 2)
