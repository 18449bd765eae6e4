"""Starts with wrong options or directories are refused: the last line names the problem, the exit code is not 0, and nothing
is changed."""

import os
import secrets
import shutil
import signal
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from peer.replication import meta
from ring.epoch import Epoch
from ring.placement import place as placed
from tests.support.cluster import forked
from tests.support.cluster.tools import files_below
from tests.support.cluster.world import ClusterWorld
from tests.support.ports import free_base
from tests.support.waiting import wait_until
from tools.dev.layout import last_words, peer_environment

REFUSED_S = 90.0


@dataclass(frozen=True)
class Refusal:
    code: int
    said: str

    def __contains__(self, words: str) -> bool:
        return words in self.said


def start(data: Path, *options: object) -> Refusal:
    """Run `atoll peer`, which must end by itself. Return its exit code and last line."""
    command = [sys.executable, "-m", "tools.cli", "peer", "--data", str(data), *map(str, options)]
    ran = forked.run(
        command, env=peer_environment(), stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=REFUSED_S
    )  # fmt: skip
    assert ran.returncode != 0
    assert "Traceback" not in ran.stderr, ran.stderr
    return Refusal(ran.returncode, ran.stderr.strip().splitlines()[-1])


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWorld]:
    """A cluster with data, which must go on after every refusal."""
    with ClusterWorld(tmp_path_factory.mktemp("refusing")) as cluster:
        assert cluster.call("PUT", "/v1/buckets/kept", b'{"shards": 4}').status == 201
        assert cluster.call("PUT", "/v1/buckets/kept/objects/before", b"kept").status == 200
        yield cluster


@pytest.fixture(scope="module")
def other(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWorld]:
    """The only peer of another cluster, stopped."""
    with ClusterWorld(tmp_path_factory.mktemp("other"), 1, replicas=1) as cluster:
        assert cluster.stop(0) == 0
        yield cluster


@pytest.fixture(scope="module")
def nobody_answers(
    world: ClusterWorld, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[list[Future[Refusal]]]:
    """Two peers that try to join for half a minute in the background: through an unused port, and through a port that is not
    a peer's."""
    directory = tmp_path_factory.mktemp("nobody")
    base = free_base(3)
    key = world.place(0).directory / "cluster.key"
    seeds = (base + 25, world.place(0).api_port)
    with ThreadPoolExecutor(2) as pool:
        yield [
            pool.submit(
                start, directory / str(n), "--port", base + 10 * n, "--join", f"127.0.0.1:{seed}", "--cluster-key-file", key
            )
            for n, seed in enumerate(seeds)
        ]  # fmt: skip


def seed_of(world: ClusterWorld) -> str:
    return f"127.0.0.1:{world.place(0).peer_port}"


def assert_works(world: ClusterWorld, key: str) -> None:
    """Check that every running peer accepts writes and answers reads."""
    for peer in range(3):
        if world.running(peer):
            assert (
                world.call("PUT", f"/v1/buckets/kept/objects/{key}-{peer}", b"new", peer=peer).status == 200
            )
            assert world.call("GET", "/v1/buckets/kept/objects/before", peer=peer).body == b"kept"


def test_a_wrong_cluster_key_is_refused(
    world: ClusterWorld, other: ClusterWorld, nobody_answers: list[Future[Refusal]], tmp_path: Path
) -> None:
    """Goal: a random key and another cluster's key are refused. A later start with the right key is not hindered by the
    wrong one."""
    wrong = tmp_path / "wrong.key"
    wrong.write_text(secrets.token_hex(32) + "\n")
    joining = ("--port", free_base(1), "--join", seed_of(world), "--cluster-key-file")
    for key in (wrong, other.place(0).directory / "cluster.key"):
        refusal = start(tmp_path / "new", *joining, key)
        assert refusal.code == 1
        assert "rejected this peer's cluster key" in refusal and "copy cluster.key" in refusal
    refusal = start(tmp_path / "new", *joining, world.place(0).directory / "cluster.key", "--name", "peer-1")
    assert "has a peer named 'peer-1' already" in refusal


def test_a_missing_or_malformed_cluster_key_file_is_refused(world: ClusterWorld, tmp_path: Path) -> None:
    """Goal: the error says if the key file is missing or does not hold a key."""
    joining = ("--port", free_base(1), "--join", seed_of(world))
    assert "joining needs the cluster's key" in start(tmp_path / "a", *joining)
    assert "does not exist" in start(tmp_path / "b", *joining, "--cluster-key-file", tmp_path / "none")
    (tmp_path / "short").write_text("abcd\n")
    assert "is not a cluster key" in start(tmp_path / "c", *joining, "--cluster-key-file", tmp_path / "short")


def test_joining_under_a_members_name_is_refused(world: ClusterWorld, tmp_path: Path) -> None:
    """Goal: a peer with the name of a member is refused through every seed, and the ring stays as it was."""
    ring = world.call("GET", "/v1/cluster/ring").json
    key = world.place(0).directory / "cluster.key"
    for peer in range(3):
        seed = f"127.0.0.1:{world.place(peer).peer_port}"
        refusal = start(
            tmp_path / "new", "--port", free_base(1), "--join", seed, "--cluster-key-file", key, "--name", "peer-2"
        )  # fmt: skip
        assert refusal.code == 1
        assert "has a peer named 'peer-2' already" in refusal
        assert_works(world, f"after-join-{peer}")
    assert world.call("GET", "/v1/cluster/ring", peer=2).json == ring


def test_if_a_running_peer_is_copied_and_started_one_of_the_two_exits(
    world: ClusterWorld, tmp_path: Path
) -> None:
    """Goal: if a copy of a running peer's directory is started, one of the two processes exits with the reason, and the
    others go on. Usually the original exits. If the other peers first hear of its latest commits, which the copy lacks, the
    copy exits and the original goes on under a new id."""
    place, log = world.place(2), tmp_path / "copy.log"
    world.signal(2, signal.SIGSTOP)  # stopped, so that the copied files belong together
    shutil.copytree(place.directory, tmp_path / "copy")
    command = [sys.executable, "-m", "tools.cli", "peer", "--data", str(tmp_path / "copy")]
    command += ["--port", str(free_base(1))]
    with log.open("wb") as file:
        copy = forked.Popen(
            command, env=peer_environment(), stdin=subprocess.DEVNULL, stdout=file, stderr=file
        )
    try:
        wait_until(lambda: b"answers on" in log.read_bytes(), "the copy serves", REFUSED_S)
        world.signal(2, signal.SIGCONT)
        wait_until(lambda: not world.running(2) or copy.poll() is not None, "one of the two ends", REFUSED_S)
    finally:
        copy.kill()
        copy.wait()
    if world.running(2):
        assert "is alive at" in log.read_text().splitlines()[-1]
        world.wait_ready(2)
        world.wait_all_alive()
        return assert_works(world, "beside-a-copy")
    said = place.log.read_text()
    assert "is an old copy" in said, said
    assert "another process runs as this peer" in said or "is alive at" in last_words(place, 1)[0], said
    assert world.stop(2) == 1
    assert_works(world, "beside-a-copy")
    shutil.copyfile(
        place.directory / "peer.json", tmp_path / "copy" / "peer.json"
    )  # keeps the original's ports
    shutil.rmtree(
        place.directory
    )  # the original lacks what the copy has accepted since: only the copy may go on
    shutil.copytree(tmp_path / "copy", place.directory)
    world.restart(2)
    world.wait_all_alive()


def test_a_peer_of_another_cluster_cannot_join(world: ClusterWorld, other: ClusterWorld) -> None:
    """Goal: a peer of another cluster cannot join with either cluster's key, and still works in its own cluster."""
    directory = other.place(0).directory
    before = files_below(directory).keys()
    key = world.place(0).directory / "cluster.key"
    refusal = start(directory, "--join", seed_of(world), "--cluster-key-file", key)
    assert refusal.code == 1 and "is the key of another cluster" in refusal
    refusal = start(directory, "--join", seed_of(world))
    assert refusal.code == 1 and "belongs to cluster" in refusal
    own = (directory / "cluster.key").read_bytes()
    shutil.copyfile(key, directory / "cluster.key")
    try:
        refusal = start(directory, "--join", seed_of(world))
    finally:
        (directory / "cluster.key").write_bytes(own)
    assert refusal.code == 1 and "belongs to cluster" in refusal
    assert files_below(directory).keys() >= before
    other.start(0)
    other.wait_ready(0)
    other.kill(0)


def test_a_second_peer_on_a_directory_in_use_exits_and_names_the_first(world: ClusterWorld) -> None:
    """Goal: a second peer on a running peer's directory exits and names that process, which goes on."""
    refusal = start(world.place(1).directory)
    assert refusal.code == 1
    assert "is in use by a running peer" in refusal and str(world.pid(1)) in refusal
    refusal = start(world.place(1).directory, "--port", free_base(1))
    assert "is in use by a running peer" in refusal
    assert_works(world, "after-use")
    assert (world.place(1).directory / "peer.pid").read_text() == f"{world.pid(1)}\n"


def test_a_port_in_use_is_named_and_no_directory_is_created(world: ClusterWorld, tmp_path: Path) -> None:
    """Goal: a port in use is named, and the data directory is not created."""
    refusal = start(tmp_path / "new", "--found", "--port", world.place(0).port)
    assert refusal.code == 1
    assert f"port {world.place(0).port} on 127.0.0.1 cannot be used" in refusal and "--port" in refusal
    assert not (tmp_path / "new").exists()


def test_a_directory_with_foreign_files_is_refused_and_unchanged(tmp_path: Path) -> None:
    """Goal: a directory with other files is refused and not changed."""
    (tmp_path / "letter.txt").write_text("dear")
    assert "holds files that do not belong to a peer (letter.txt)" in start(
        tmp_path, "--found", "--port", free_base(1)
    )
    assert list(files_below(tmp_path)) == ["letter.txt"]


def test_an_old_copy_never_votes(world: ClusterWorld, tmp_path: Path) -> None:
    """Goal: a peer whose directory was replaced by an older copy never counts towards a majority, however often it is
    started, and cannot rejoin without a majority. With its newer directory it works again."""
    directory, log = world.place(2).directory, world.place(2).log
    world.stop(2)
    shutil.copytree(directory, tmp_path / "copy")
    world.restart(2)
    assert_works(world, "unknown-to-the-copy")
    world.stop(2)
    directory.rename(tmp_path / "real")
    shutil.copytree(tmp_path / "copy", directory)
    world.kill(1)
    for _ in range(3):
        said = len(log.read_text())
        world.start(2)  # only one other peer runs, so its vote would make a majority
        wait_until(
            lambda said=said: "under the new id" in log.read_text()[said:], "it is convicted", REFUSED_S
        )
        assert "is an old copy" in log.read_text()[said:]
        assert world.call("PUT", "/v1/buckets/kept/objects/none", b"", timeout_s=60.0).status == 503
        assert world.running(2) and world.stop(2) == 0
    shutil.rmtree(directory)
    (tmp_path / "real").rename(directory)
    world.start_again()
    for peer in range(3):
        assert world.call("GET", "/v1/buckets/kept/objects/unknown-to-the-copy-2", peer=peer).body == b"new"
    assert world.call("GET", "/v1/buckets/kept/objects/none").status in (200, 404)
    assert_works(world, "after-copy")


def test_a_database_of_another_peer_is_refused(world: ClusterWorld, tmp_path: Path) -> None:
    """Goal: a peer with another peer's database is refused, and both databases stay as they are."""
    place = world.place(2)
    world.stop(2)
    shutil.copytree(place.directory / "rows", tmp_path / "rows")
    shutil.rmtree(place.directory / "rows")
    world.stop(1)
    shutil.copytree(world.place(1).directory / "rows", place.directory / "rows")
    world.start(1)
    refusal = start(place.directory)
    assert refusal.code == 1 and "put each into its own directory" in refusal
    shutil.rmtree(place.directory / "rows")
    shutil.copytree(tmp_path / "rows", place.directory / "rows")
    world.start_again()
    assert_works(world, "with-its-own-database")


def test_a_database_of_an_older_format_is_refused_and_not_treated_as_lost(world: ClusterWorld) -> None:
    """Goal: a database of an older format is refused with what to do, and is neither changed nor treated as lost."""
    place = world.place(2)
    world.stop(2)
    database = place.directory / "rows" / "atoll.db"
    good = database.read_bytes()
    with closing(sqlite3.connect(database)) as connection:
        connection.execute("pragma user_version = 1")
        connection.commit()
    refusal = start(place.directory)
    assert refusal.code == 1 and "an older version of Atoll (format 1" in refusal and "empty" in refusal
    assert not (place.directory / "return.json").exists()
    database.write_bytes(good)
    world.start_again()
    assert_works(world, "with-its-format")


def test_a_sole_peer_that_lost_its_database_exits(other: ClusterWorld) -> None:
    """Goal: if the only peer of a cluster loses its database, it exits and says so, as no other peer has a copy."""
    directory = other.place(0).directory
    database = directory / "rows" / "atoll.db"
    good = database.read_bytes()
    database.unlink()
    refusal = start(directory)
    assert refusal.code == 1 and "is missing" in refusal and "--join" in refusal
    database.write_bytes(good)


@pytest.mark.parametrize("what", ["power", "replicas"])
def test_a_peer_with_a_different_ring_under_the_same_epoch_number_is_refused(
    world: ClusterWorld, what: str
) -> None:
    """Schedule 11: a peer's own epoch has the cluster's number, but another partition power or number of replicas. The other
    peers refuse it, it exits and says what to do, and no row has changed. With its right epoch it works again."""
    place = world.place(2)
    world.stop(2)
    database = place.directory / "rows" / "atoll.db"
    good = database.read_bytes()
    with closing(sqlite3.connect(database)) as connection:
        query = "select v from meta where k = cast('epoch' as blob)"
        epoch = Epoch.decode(connection.execute(query).fetchone()[0][4:])
        power = epoch.partition_power + (what == "power")
        replicas = epoch.replicas - (what == "replicas")
        other = placed(None, epoch.members, replicas, power)
        _, key, row = meta.write(
            b"epoch", replace(epoch, replicas=replicas, partition_power=power, table=other).encode()
        )
        connection.execute("update meta set v = ? where k = ?", (row, key))
        connection.commit()
    before = [rows_of(world, peer) for peer in range(3)]
    refusal = start(place.directory)
    assert refusal.code == 1 and "the right ring" in refusal, refusal
    assert ("partition power" if what == "power" else "another ring under the number") in refusal, refusal
    assert [rows_of(world, peer) for peer in range(3)] == before
    database.write_bytes(good)
    world.start_again()
    assert_works(world, f"in-its-own-ring-{what}")


def rows_of(world: ClusterWorld, peer: int) -> list[tuple[bytes, bytes]]:
    """The registers in a peer's database."""
    database = world.place(peer).directory / "rows" / "atoll.db"
    with closing(sqlite3.connect(f"file:{database}?mode=ro", uri=True)) as connection:
        return list(connection.execute("select k, v from rows order by k"))


@pytest.mark.skipif(os.geteuid() != 0, reason="mounting read-only needs root")
def test_a_read_only_directory_is_refused_and_named(world: ClusterWorld) -> None:
    """Goal: a data directory on a read-only mount is named in the error. Once it is writable, the peer starts."""
    directory = world.place(2).directory
    world.stop(2)
    mounted = subprocess.run(
        ["mount", "--bind", str(directory), str(directory)], capture_output=True, text=True
    )
    if mounted.returncode != 0:
        world.start_again()
        pytest.skip(f"cannot mount here: {mounted.stderr.strip()}")
    try:
        subprocess.run(["mount", "-o", "remount,ro,bind", str(directory)], check=True)
        refusal = start(directory)
    finally:
        subprocess.run(["umount", str(directory)], check=True)
    assert refusal.code == 1
    assert "read-only" in refusal.said.lower() and str(directory) in refusal
    world.start_again()
    assert_works(world, "writable-again")


def test_joining_through_a_port_without_a_peer_exits_with_5(
    world: ClusterWorld, nobody_answers: list[Future[Refusal]]
) -> None:
    """Goal: joining through an unused port, or one that is not a peer's, ends after half a minute with exit code 5, which
    says that a retry may help."""
    wait_until(lambda: all(join.done() for join in nobody_answers), "the joins give up", REFUSED_S)
    nobody, stranger = (join.result() for join in nobody_answers)
    assert nobody.code == stranger.code == 5
    assert "no seed admitted this peer" in nobody and "cannot reach the peer" in nobody
    assert "does not speak Atoll's peer protocol" in stranger
