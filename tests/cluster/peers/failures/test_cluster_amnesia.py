"""Real peers that lost their database rejoin by themselves, under a new id and with the chunks that they still have.

Every test kills peers with SIGKILL, removes or damages part of a directory, starts the peer with no option but that
directory, and finally compares the disks. The cluster is then whole again, and the next test uses it.
"""

import os
import shutil
import signal
import sqlite3
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.cluster import forked
from tests.support.cluster.ring_changes import audit, node_of, wait_settled
from tests.support.cluster.tools import Writer, content
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import only
from tests.support.waiting import wait_until
from tools.dev.layout import peer_environment

SIZES = (900, 120_000, 20_000, 2_500_000)
OBJECTS = 48
ENDS_S = 90.0


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWorld]:
    """A cluster with small and large objects, on all their owners."""
    directory = tmp_path_factory.mktemp("amnesia")
    with ClusterWorld(directory, options=["--partition-power", "8", "--chunk-size", "1MiB"]) as cluster:
        with cluster.client() as client:
            client.create_bucket("kept")
            for number in range(OBJECTS):
                client.put("kept", f"old/{number}", content(number, SIZES[number % len(SIZES)]))
        wait_settled(cluster, [0, 1, 2], 3)
        yield cluster


def said_from_here(world: ClusterWorld, peer: int) -> Callable[[], str]:
    """Return a function that reads what the peer has logged since this call."""
    log = world.place(peer).log
    begin = log.stat().st_size
    return lambda: log.read_bytes()[begin:].decode()


def check(world: ClusterWorld, peer: int) -> None:
    """Read every object through this peer."""
    with world.client(peer, pin=True) as client:
        for number in range(OBJECTS):
            expected = content(number, SIZES[number % len(SIZES)])
            assert client.get("kept", f"old/{number}").read() == expected, number


def stored(world: ClusterWorld, peer: int) -> dict[str, int]:
    return dict(world.json_of("/v1/cluster/nodes/self", peer=peer)["storage"])


def database(world: ClusterWorld, peer: int) -> Path:
    return world.place(peer).directory / "rows" / "atoll.db"


def back(world: ClusterWorld, peer: int, old: str) -> None:
    """Wait until the peer is a member under a new id alone and all data are on their owners. Check that nothing temporary is
    left."""
    everyone = list(range(world.layout.peers))
    world.wait_ready(peer)
    wait_settled(world, everyone, world.layout.peers)
    assert node_of(world, f"peer-{peer + 1}")["id"] != old
    for one in everyone:
        check(world, one)
    audit(world, everyone)
    directory = world.place(peer).directory
    wait_until(lambda: not (directory / "return.json").exists(), "its return is over")
    assert not (directory / "rows" / "lost").exists()


def delete(path: Path) -> None:
    """Delete the database with its log."""
    for file in path.parent.glob("atoll.db*"):
        file.unlink()


def empty(path: Path) -> None:
    """Replace the database by an empty file."""
    delete(path)
    path.touch()


def truncate(path: Path) -> None:
    """Delete the log, and cut the database after three pages."""
    for log in path.parent.glob("atoll.db-*"):
        log.unlink()
    os.truncate(path, 3 * 4096)


def garbage(path: Path) -> None:
    """Overwrite all pages but the first one. The start reads few of them, so some damage shows only later."""
    for log in path.parent.glob("atoll.db-*"):
        log.unlink()
    size = path.stat().st_size
    with path.open("r+b") as file:
        file.seek(4096)
        file.write(os.urandom(size - 4096))


def spoil_rows(path: Path) -> None:
    """Overwrite the pages with the registers. The peer starts, and finds the damage when it reads them."""
    for log in path.parent.glob("atoll.db-*"):
        log.unlink()
    with closing(sqlite3.connect(path)) as rows:
        pages = rows.execute("select pageno from dbstat where name = 'rows' and pagetype = 'leaf'").fetchall()
    with path.open("r+b") as file:
        for (page,) in pages:
            file.seek((page - 1) * 4096)
            file.write(os.urandom(4096))


@pytest.mark.parametrize("lose", only([delete], [spoil_rows, empty, truncate, garbage]))
def test_a_peer_that_lost_its_database_rejoins_under_a_new_id_with_its_chunks(
    world: ClusterWorld, lose: Callable[[Path], None], record_property: Callable[[str, object], None]
) -> None:
    """Goal: if a peer's database is deleted, emptied, truncated or overwritten, the peer rejoins by itself under a new id
    while clients write. It keeps its chunks, and so fetches less than a quarter of its bytes."""
    said, old = said_from_here(world, 1), node_of(world, "peer-2")["id"]
    held = stored(world, 1)["live_bytes"]
    world.stop(1)  # writes the database's log back, so that the damage cannot be repaired from it
    world.restart(1)
    world.kill(1)
    lose(database(world, 1))
    with world.client(0, 2) as client, Writer(client, "kept", f"{lose.__name__}/") as writer:
        writer.wait_for(10)
        world.start(1)
        back(world, 1, old)
        writer.wait_for(10)
    with world.client(1, pin=True) as client:
        assert writer.check(client)
    fetched = stored(world, 1)["append_bytes"]
    assert fetched < held / 4
    assert "under the new id" in said() and old in said() and "put the complete databases back" in said()
    world.restart(1)  # it now starts like any other peer
    wait_settled(world, [0, 1, 2], 3)
    record_property("bytes held", held)
    record_property("bytes fetched", fetched)


def test_a_peer_with_a_corrupt_promise_bound_rejoins_under_a_new_id(world: ClusterWorld) -> None:
    """Goal: if the bound of a peer's promises does not match its checksum, the peer can no longer keep them, and rejoins
    under a new id."""
    said, old = said_from_here(world, 2), node_of(world, "peer-3")["id"]
    world.kill(2)
    with closing(sqlite3.connect(database(world, 2))) as rows, rows:
        rows.execute("update meta set v = x'0000000000000001' where k = cast('bound' as blob)")
    world.start(2)
    back(world, 2, old)
    assert "the bound of its promises" in said()


def test_a_peer_with_a_damaged_database_stays_while_the_majority_needs_it(world: ClusterWorld) -> None:
    """Goal: a peer finds damaged pages in its database while another one is down. It stays a member, as its intact rows are
    needed for a majority, and rejoins under a new id once the other peer is back."""
    said, old = said_from_here(world, 1), node_of(world, "peer-2")["id"]
    world.stop(1)
    world.kill(2)
    spoil_rows(database(world, 1))
    world.start(1)
    wait_until(lambda: "once the others can do without it" in said(), "it is found", ENDS_S)
    world.wait_ready(1)
    assert world.running(1) and node_of(world, "peer-2")["id"] == old
    wait_until(
        lambda: "database_damaged" in [one["code"] for one in world.json_of("/v1/cluster")["reasons"]],
        "status says so",
        ENDS_S,
    )
    world.start(2)
    wait_until(lambda: node_of(world, "peer-2").get("id") not in (old, None), "it is another member", ENDS_S)
    back(world, 1, old)


@pytest.mark.slow
def test_a_peer_restored_from_an_old_copy_rejoins_under_a_new_id(world: ClusterWorld, tmp_path: Path) -> None:
    """Goal: if a peer's directory is replaced by an older copy, the other peers detect it. The peer rejoins under a new id
    with the copy's chunks."""
    directory = world.place(1).directory
    said, old = said_from_here(world, 1), node_of(world, "peer-2")["id"]
    world.stop(1)
    shutil.copytree(directory, tmp_path / "copy")
    world.restart(1)
    with world.client(1, pin=True) as client:
        client.put("kept", "since", b"then")
    world.kill(1)
    shutil.rmtree(directory)
    shutil.copytree(tmp_path / "copy", directory)
    world.start(1)
    wait_until(lambda: "is an old copy" in said(), "it is convicted")
    wait_until(lambda: node_of(world, "peer-2").get("id") not in (old, None), "it is another member", ENDS_S)
    back(world, 1, old)
    with world.client(1, pin=True) as client:
        assert client.get("kept", "since").read() == b"then"


def test_a_copy_of_a_living_peer_is_refused(world: ClusterWorld, tmp_path: Path) -> None:
    """Goal: a peer started on a copy of a running peer's directory, without the database, exits and says where the original
    runs. It changes nothing, and the original goes on."""
    old = node_of(world, "peer-2")["id"]
    world.signal(1, signal.SIGSTOP)
    copy = tmp_path / "copy"
    shutil.copytree(world.place(1).directory, copy)
    world.signal(1, signal.SIGCONT)
    delete(copy / "rows" / "atoll.db")
    command = [sys.executable, "-m", "tools.cli", "peer", "--data", str(copy)]
    command += ["--port", str(world.place(1).port + 5)]
    for _ in range(2):
        ran = forked.run(
            command, env=peer_environment(), stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=ENDS_S
        )  # fmt: skip
        assert ran.returncode == 1
        assert f"{old}, which it was before, is alive at" in ran.stderr.splitlines()[-1]
    assert not (copy / "rows" / "lost").exists()
    wait_settled(world, [0, 1, 2], 3)
    assert node_of(world, "peer-2")["id"] == old
    check(world, 1)


def test_a_peer_on_an_empty_mount_point_exits_and_creates_no_files(
    world: ClusterWorld, tmp_path: Path
) -> None:
    """Goal: a peer started on the empty mount point of its disk exits with 2 and creates no files there. With the disk
    mounted it starts under its former id."""
    directory = world.place(1).directory
    old = node_of(world, "peer-2")["id"]
    world.kill(1)
    directory.rename(tmp_path / "disk")
    directory.mkdir()
    command = [sys.executable, "-m", "tools.cli", "peer", "--data", str(directory)]
    ran = forked.run(command, env=peer_environment(), capture_output=True, text=True, timeout=ENDS_S)
    assert ran.returncode == 2 and "If a disk belongs there, mount it" in ran.stderr
    assert "--found" in ran.stderr and "--join" in ran.stderr
    assert not any(directory.iterdir())
    directory.rmdir()
    (tmp_path / "disk").rename(directory)
    world.restart(1)
    wait_settled(world, [0, 1, 2], 3)
    assert node_of(world, "peer-2")["id"] == old


def test_two_of_three_peers_without_databases_wait_for_recover_epoch(world: ClusterWorld) -> None:
    """Goal: if two of three peers lose their databases, there is no majority: writes get 503, and both peers wait and name
    `atoll recover epoch`. After that command on the third peer they rejoin by themselves with their chunks."""
    said = [said_from_here(world, peer) for peer in range(3)]
    ids = {node_of(world, name)["id"] for name in ("peer-2", "peer-3")}
    world.kill_all()
    for peer in (1, 2):
        delete(database(world, peer))
    for peer in range(3):
        world.start(peer)
    for peer in (1, 2):
        wait_until(lambda peer=peer: "atoll recover epoch" in said[peer](), "it says what helps", ENDS_S)
        assert world.running(peer)
    assert world.call("PUT", "/v1/buckets/kept/objects/none", b"", timeout_s=60.0).status == 503

    def told() -> bool:
        verdict = world.json_of("/v1/cluster")
        advised = any("atoll recover epoch" in reason["message"] for reason in verdict["reasons"])
        return verdict["verdict"] == "unavailable" and advised

    wait_until(told, "status says what helps", ENDS_S)
    world.kill(0)
    lost = ["--lost", "peer-2", "--lost", "peer-3", "--accept-data-loss"]
    done = world.atoll("recover", "epoch", "--data", str(world.place(0).directory), *lost)
    assert done.returncode == 0, done.stderr
    world.start(0)
    for peer in range(3):
        world.wait_ready(peer, ENDS_S)
    wait_settled(world, [0, 1, 2], 3)
    assert not ids & {node_of(world, name)["id"] for name in ("peer-2", "peer-3")}
    for peer in range(3):
        check(world, peer)
    audit(world, [0, 1, 2])
    assert stored(world, 1)["append_bytes"] < stored(world, 1)["live_bytes"] / 4


@pytest.mark.slow
def test_peers_declared_lost_rejoin_under_new_ids_when_they_return(
    world: ClusterWorld, tmp_path: Path
) -> None:
    """Goal: an operator declares two of three peers lost, and the third one goes on in a new generation. When the two
    return, they log the override and rejoin under new ids with their chunks. Their former registers are kept for `atoll
    recover export`."""
    said = [said_from_here(world, peer) for peer in range(3)]
    ids = {node_of(world, name)["id"] for name in ("peer-2", "peer-3")}
    world.kill(2)
    world.signal(1, signal.SIGSTOP)
    world.kill(0)
    lost = ["--lost", "peer-2", "--lost", "peer-3", "--accept-data-loss"]
    done = world.atoll("recover", "epoch", "--data", str(world.place(0).directory), *lost)
    assert done.returncode == 0, done.stderr
    world.start(0)
    world.wait_ready(0, ENDS_S)
    with world.client(0, pin=True) as client:
        client.put("kept", "meanwhile", b"then")
    world.signal(1, signal.SIGCONT)
    world.start(2)
    for peer in (1, 2):
        wait_until(lambda peer=peer: "override" in said[peer](), "it is told", ENDS_S)
    for peer in range(3):
        world.wait_ready(peer, ENDS_S)
    wait_settled(world, [0, 1, 2], 3)
    assert not ids & {node_of(world, name)["id"] for name in ("peer-2", "peer-3")}
    for peer in range(3):
        check(world, peer)
        assert world.call("GET", "/v1/buckets/kept/objects/meanwhile", peer=peer).body == b"then"
    audit(world, [0, 1, 2])
    for peer in (1, 2):
        assert stored(world, peer)["append_bytes"] < stored(world, peer)["live_bytes"] / 4
    world.kill_all()
    kept = world.place(2).directory
    ran = world.atoll(
        "recover",
        "export",
        "--data",
        str(kept / "rows" / "lost"),
        "--data",
        str(kept),
        str(tmp_path / "out"),
    )
    assert ran.returncode == 0, ran.stderr
    assert (tmp_path / "out" / "kept" / "old" / "1").read_bytes() == content(1, SIZES[1])
