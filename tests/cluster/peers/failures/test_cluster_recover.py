"""`atoll recover` on clusters that lost their majority: it exports the objects on the disks, or lets the survivors go on."""

import asyncio
import io
import itertools
import json
import shutil
import sqlite3
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock
from urllib.parse import quote

import pytest

from atoll.errors import Corrupt
from peer.objects.heads import DELETE_MARKER, INLINE, Head, bucket_names
from peer.replication import meta
from peer.replication.keys import OBJECT, partition_in
from peer.runtime.recovery.export import Export
from peer.runtime.recovery.override import Override, plan, write_ring
from ring.changes import drained, joint_of, with_code
from ring.code import Code
from ring.epoch import Epoch
from ring.levels import CODES_LEVEL
from ring.placement import place
from tests.support.cli.runner import Atoll
from tests.support.cluster.kill_loads import wait_same
from tests.support.cluster.ring_changes import audit
from tests.support.cluster.tools import content
from tests.support.cluster.world import ClusterWorld
from tests.support.replication.world import member, ring_of
from tests.support.waiting import wait_until
from tools.cli.machine.recover import _Written
from tools.clikit.localtree import LocalTree

KIB = 1024
OBJECTS = {
    "inline": (1, 700), "empty": (2, 0), "one chunk": (3, 40 * KIB), "deep/er/several": (4, 300 * KIB + 1),
    "manifest": (5, 70 * 64 * KIB + 5), "deep": (6, 10), "../up": (7, 20), "a//b": (8, 70 * KIB), "ü/…": (9, 30),
    "folder/": (10, 0),
}  # fmt: skip
"""Key -> number and size. "deep" cannot be a file beside "deep/er/several", and two keys cannot be paths at all."""


def fill(world: ClusterWorld) -> None:
    """Create a bucket with objects that were overwritten once and a deleted one, and an empty bucket."""
    assert world.call("PUT", "/v1/buckets/kept").status == 201
    assert world.call("PUT", "/v1/buckets/empty-one").status == 201
    for key, (number, _) in OBJECTS.items():
        assert put(world, key, number + 1000, 50_000) == 200
    for key, (number, size) in OBJECTS.items():
        assert put(world, key, number, size, {"Content-Type": "text/x", "x-atoll-meta-a": "b"}) == 200
    assert put(world, "deleted", 20, 30_000) == 200
    assert world.call("DELETE", "/v1/buckets/kept/objects/deleted").status == 204


def put(
    world: ClusterWorld, key: str, number: int, size: int, headers: Mapping[str, str] | None = None
) -> int:
    path = "/v1/buckets/kept/objects/" + quote(key, safe="")
    return world.call("PUT", path, content(number, size), headers).status


def run(world: ClusterWorld, *arguments: str) -> subprocess.CompletedProcess[str]:
    return world.atoll("recover", *arguments)


def check_export(out: Path, whole: bool = True) -> dict[str, str | None]:
    """Check the bytes, time and metadata of every exported file. Return the file of each key, None for a lost one."""
    listed = [json.loads(line) for line in (out / "objects.jsonl").read_text().splitlines()]
    assert {record["key"] for record in listed} == set(OBJECTS)
    for record in listed:
        number, size = OBJECTS[record["key"]]
        assert (record["bucket"], record["size"]) == ("kept", size)
        assert (record["content_type"], record["metadata"]) == ("text/x", {"a": "b"})
        if record["key"] == "folder/":
            assert record["file"] == "kept/folder/" and (out / record["file"]).is_dir()
        elif record["file"] is not None:
            assert (out / record["file"]).read_bytes() == content(number, size)
            assert (out / record["file"]).stat().st_mtime_ns == record["modified_us"] * 1000
    if whole:
        assert all(record["file"] for record in listed)
    return {record["key"]: record["file"] for record in listed}


@pytest.fixture(scope="module")
def filled(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWorld]:
    """Three peers with the same objects, all killed."""
    with ClusterWorld(tmp_path_factory.mktemp("recover"), options=["--chunk-size", "64KiB"]) as world:
        fill(world)
        wait_same(world, range(3))
        refused = run(
            world, "export", "--data", str(world.place(0).directory), str(world.place(0).directory / "x")
        )
        assert refused.returncode == 1 and "in use by a running peer" in refused.stderr
        world.kill_all()
        yield world


def copies(world: ClusterWorld, target: Path, *peers: int) -> list[Path]:
    """Copy the directories of these peers, so that a test can damage them."""
    found = []
    for peer in peers:
        found.append(target / f"peer-{peer}")
        shutil.copytree(world.place(peer).directory, found[-1])
    return found


def test_one_disk_is_enough_to_export_every_object_and_stays_unchanged(
    filled: ClusterWorld, tmp_path: Path
) -> None:
    """Goal: the disk of one of three peers is enough to export every object in its newest version. The disk is not
    changed."""
    (disk,) = copies(filled, tmp_path, 1)
    before = {path: path.read_bytes() for path in disk.rglob("*") if path.is_file()}
    done = run(filled, "export", "--data", str(disk), str(tmp_path / "out"), "-o", "json")
    assert done.returncode == 0, done.stderr
    told = json.loads(done.stdout)
    assert (told["objects"], told["lost"]) == (len(OBJECTS), 0)
    files = check_export(tmp_path / "out")
    assert files["one chunk"] == "kept/one chunk" and files["ü/…"] == "kept/ü/…"
    assert {str(files[key]).split("/")[0] for key in ("../up", "a//b")} == {"_unnamed"}
    after = {
        path: path.read_bytes() for path in disk.rglob("*") if path.is_file() and path.name != "atoll.db-shm"
    }
    assert after == {path: data for path, data in before.items() if path.name != "atoll.db-shm"}
    again = run(filled, "export", "--data", str(disk), str(tmp_path / "out"))
    assert again.returncode == 6 and "not empty" in again.stderr


@pytest.mark.slow
@pytest.mark.parametrize("unreadable", ["segments/*", "segments"])
def test_export_skips_segments_that_cannot_be_opened(
    filled: ClusterWorld, tmp_path: Path, unreadable: str
) -> None:
    """Goal: segments that cannot be opened or listed are reported, and their chunks are taken from another disk."""
    names, data = copies(filled, tmp_path, 0, 2)
    shutil.rmtree(data / "rows")
    for path in list(names.glob(unreadable)):
        path.rename(tmp_path / path.name)
        path.symlink_to(path)  # unlike permissions, a loop also stops root
    done = run(filled, "export", "--data", str(names), "--data", str(data), str(tmp_path / "out"))
    assert done.returncode == 7 and "cannot be opened" in done.stderr, done.stderr
    check_export(tmp_path / "out")


def export_one(out: Path, key: str, body: bytes) -> Any:
    """Export one object of the bucket `box` from memory. Return its record in the list."""
    head = Mock(
        size=len(body), etag="e", modified_us=0, content_type="text/x", metadata=None, needs_key=False
    )
    found, listing = Mock(bucket="box", key=key.encode(), head=head), io.StringIO()
    with LocalTree(out) as tree:
        _Written(tree, listing).object(found, Mock(data=lambda _: [body]))
    return json.loads(listing.getvalue())


def test_export_completes_short_writes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: an exported file is whole although each write takes only a part of the bytes."""

    class Short(io.FileIO):
        def write(self, data: Any) -> int:
            return super().write(data[:3])

    monkeypatch.setattr("os.fdopen", lambda handle, mode, buffering: Short(handle, mode))
    assert (tmp_path / export_one(tmp_path, "k", b"0123456789")["file"]).read_bytes() == b"0123456789"


def test_export_lists_exact_keys(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: the list has a key with a control character as it is, also if stdout is a terminal."""
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    assert export_one(tmp_path, "a\tb", b"x")["key"] == "a\tb"


def test_export_skips_delete_markers() -> None:
    """Goal: a delete marker that was not yet moved to the key's history is not exported. An empty object is."""
    empty = Head(0, "", 0, "", None, bytes(16), INLINE, b"")
    rows = [
        Mock(row=bytes((OBJECT,)) + bytes(20), payload=head.encode(), newest={})
        for head in (empty, empty._replace(flags=DELETE_MARKER))
    ]
    (found,) = Export.objects(Mock(buckets=dict, _copies=Mock(registers=lambda *_: rows)))
    assert not isinstance(found, str) and not found.head.is_marker


def test_export_combines_rows_of_one_disk_with_segments_of_another(
    filled: ClusterWorld, tmp_path: Path
) -> None:
    """Goal: the export takes names from a disk without segments and bytes from a disk without a database, where it finds the
    chunks by their headers."""
    names, data = copies(filled, tmp_path, 0, 2)
    shutil.rmtree(names / "segments")
    shutil.rmtree(data / "rows")
    done = run(filled, "export", "--data", str(names), "--data", str(data), str(tmp_path / "out"))
    assert (
        done.returncode == 7
        and "its chunks can be read" in done.stderr
        and "not exported:" not in done.stderr
    ), done.stderr
    check_export(tmp_path / "out")


def test_export_reports_a_damaged_object_as_lost_and_writes_the_others(
    filled: ClusterWorld, tmp_path: Path
) -> None:
    """Goal (P5): an object with damaged bytes is reported as lost and not exported. All others are."""
    (disk,) = copies(filled, tmp_path, 0)
    for segment in (disk / "segments").iterdir():
        data = bytearray(segment.read_bytes())
        spoilt = data.find(content(*OBJECTS["one chunk"]))
        if spoilt >= 0:
            data[spoilt + 20_000] ^= 1
        segment.write_bytes(data)
    done = run(filled, "export", "--data", str(disk), str(tmp_path / "out"))
    assert done.returncode == 7 and "not exported: kept/one chunk" in done.stderr
    files = check_export(tmp_path / "out", whole=False)
    assert [key for key, file in files.items() if file is None] == ["one chunk"]


def test_export_says_when_directories_of_peers_are_missing(filled: ClusterWorld, tmp_path: Path) -> None:
    """Goal: an export from some of the peers says that the others may hold more. One from all peers does not."""
    options = [f"--data={disk}" for disk in copies(filled, tmp_path, 0, 1, 2)]
    some = run(filled, "export", options[0], str(tmp_path / "some"))
    assert some.returncode == 0 and "1 directory, but the cluster has 3 peers" in some.stderr
    assert "--data" in some.stderr and not run(filled, "export", *options, str(tmp_path / "all")).stderr


def test_export_says_why_it_wrote_nothing(
    filled: ClusterWorld, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (disk,) = copies(filled, tmp_path, 0)
    monkeypatch.setattr(Export, "objects", lambda export: iter(()))
    ran = Atoll(tmp_path, monkeypatch)("recover", "export", "--data", str(disk), "out")
    assert ran.code == 3 and "no object was found" in ran.err


def test_export_refuses_a_directory_without_a_peers_data(filled: ClusterWorld, tmp_path: Path) -> None:
    """Goal: a directory without a peer's data is refused, and not exported as an empty cluster."""
    (tmp_path / "empty").mkdir()
    done = run(filled, "export", "--data", str(tmp_path / "empty"), str(tmp_path / "out"))
    assert done.returncode == 3 and "not a peer's data directory" in done.stderr
    assert not (tmp_path / "out").exists()


def test_writing_a_ring_raises_corrupt_if_the_commit_finds_damage(tmp_path: Path) -> None:
    """Goal: `write_ring` raises Corrupt if the database has damage that only the commit finds."""
    path, ring = tmp_path / "atoll.db", ring_of(member(1))
    asyncio.run(write_ring(path, ring, []))
    with closing(sqlite3.connect(path)) as database:
        database.execute("pragma wal_checkpoint(truncate)")
    with path.open("r+b") as file:
        file.seek(32)  # the first page of the free list, and the number of free pages
        file.write((10**6).to_bytes(4, "big") + (1).to_bytes(4, "big"))
    with pytest.raises(Corrupt, match="commit"):
        asyncio.run(asyncio.wait_for(write_ring(path, ring, [meta.write(b"large", bytes(64 * KIB))]), 30))


def planned(disk: Path, epoch: Epoch, *lost: str) -> Override:
    """The plan on the disk of member 1, which knows this epoch."""
    (disk / "rows").mkdir(exist_ok=True)
    asyncio.run(write_ring(disk / "rows" / "atoll.db", epoch, [meta.write(b"member", member(1).id.encode())]))
    return plan(disk, lost)


def test_a_plan_in_a_joint_epoch_counts_the_loss_of_a_sole_previous_owner(tmp_path: Path) -> None:
    """Goal: in a joint epoch the loss of a partition's only previous owner counts, although most new owners survive."""
    three = ring_of(*map(member, (1, 2, 3)))
    one = replace(three, replicas=1, table=place(None, three.members, 1, three.partition_power))
    override = planned(tmp_path, joint_of(one, three), "p3")
    owned = sum(member(3).id in owners for owners in one.table.all_owners)
    assert override.in_doubt == override.gone == owned > 0


@pytest.mark.parametrize("lost", [("p2",), ("p2", "p3")])
def test_a_plan_does_not_count_a_member_being_replaced_as_a_survivor(
    tmp_path: Path, lost: tuple[str, ...]
) -> None:
    """Goal: a dead member that a joint epoch replaces is no survivor, whether or not it is named as lost."""
    joint = joint_of(ring_of(*map(member, (1, 2, 3))), ring_of(*map(member, (1, 2, 4))))
    override = planned(tmp_path, joint, *lost)
    assert (override.in_doubt, override.gone) == (override.total, 0)
    assert override.new.members == (member(1), member(4))


def test_a_plan_counts_the_partitions_that_keep_too_few_fragments(tmp_path: Path) -> None:
    ring = with_code(
        replace(ring_of(*map(member, range(1, 6))), format_level=CODES_LEVEL, chunk_bytes=1 << 22), Code(2, 1)
    )
    override = planned(tmp_path, ring, "p4", "p5")
    assert ring.seats and override.new.seats
    both = sum({member(4).id, member(5).id} <= set(row) for row in ring.seats.rows)
    assert 0 < override.unreadable == both < override.total
    assert override.new.seats.member_ids == tuple(member(n).id for n in (1, 2, 3))


@pytest.mark.parametrize("leave", [False, True])
def test_a_drained_survivor_gets_partitions_only_if_no_other_survives(tmp_path: Path, leave: bool) -> None:
    ring = drained(ring_of(*map(member, (1, 2, 3, 4))), member(1).id, leave=leave)
    new = planned(tmp_path, ring, "p3", "p4").new
    assert new.table.member_ids == (member(2).id,) and new.members == ring.members[:2]
    alone = planned(tmp_path, ring, "p2", "p3", "p4").new
    assert alone.table.member_ids == (member(1).id,) and alone.members == (member(1),)


def test_recover_epoch_lets_two_survivors_of_five_serve_their_data(tmp_path: Path) -> None:
    """Goal: three of five peers are lost for good. Nothing changes without the option --accept-data-loss. With it the two
    survivors merge their data, serve everything that either had, and accept writes. Their verdict only names the missing
    peers, and exactly the objects that are left without their bytes."""
    with ClusterWorld(tmp_path, 5, options=["--chunk-size", "64KiB", "--partition-power", "8"]) as world:
        bucket = name_held_by(world, {"peer-1", "peer-2"})
        assert world.call("PUT", f"/v1/buckets/{bucket}", b'{"shards": 32}').status == 201
        sizes = {number: (300, 90 * KIB)[number % 2] for number in range(120)}
        for number, size in sizes.items():
            path = f"/v1/buckets/{bucket}/objects/{number}"
            assert world.call("PUT", path, content(number, size), peer=number % 5).status == 200
        owners = {}
        for number in sizes:
            told = world.call("GET", f"/v1/cluster/ring/lookup?bucket={bucket}&key={number}").json
            owners[number] = {owner["name"] for owner in told["owners"]}
        # an acknowledged object is only on a majority of its owners; this test needs it on all
        audit(world, list(range(5)))
        world.kill_all()
        for peer in (2, 3, 4):
            shutil.rmtree(world.place(peer).directory)
        survivor = str(world.place(1).directory)
        lost = ["--lost", "peer-3", "--lost", "peer-4", "--lost", "peer-5"]
        shown = run(world, "epoch", "--data", survivor, *lost)
        assert shown.returncode == 6 and "--accept-data-loss" in shown.stderr and "in doubt" in shown.stdout
        assert run(world, "epoch", "--data", survivor, "--lost", "nobody").returncode == 2
        unneeded = run(world, "epoch", "--data", survivor, "--lost", "peer-3")
        assert unneeded.returncode == 6 and "no override is needed" in unneeded.stderr
        world.start(0)
        answer = world_answer(world, bucket, 0)
        assert answer == 503
        done = run(world, "epoch", "--data", survivor, *lost, "--accept-data-loss", "-o", "json")
        assert done.returncode == 0, done.stderr
        assert "also for the root key" in done.stderr
        assert sorted(json.loads(done.stdout)["survivors"]) == ["peer-1", "peer-2"]
        world.start(1)
        world.wait_ready(1)
        world.wait_ready(0)
        wait_until(
            lambda: all(reasons(world, peer) - {"objects_damaged"} == {"too_few_peers"} for peer in (0, 1)),
            "the survivors are in order",
        )
        wait_until(lambda: not world.json_of("/v1/cluster")["losses"]["checking"], "all heads are checked")
        damaged = {int(one["key"]) for one in world.json_of("/v1/cluster/damaged")["objects"]}
        for number, size in sizes.items():
            # whether a survivor owns the object's row; its chunks may have other owners
            held = bool(owners[number] & {"peer-1", "peer-2"})
            for peer in (0, 1):
                body = read(world, bucket, number, peer)
                assert body == content(number, size) if body is not None else size > 16 * KIB or not held
                assert (number in damaged) == (body is None and held)
        assert world.call("PUT", f"/v1/buckets/{bucket}/objects/new", b"new").status == 200
        assert world.call("GET", f"/v1/buckets/{bucket}/objects/new", peer=1).body == b"new"
        assert world.call("GET", "/v1/cluster").json["epoch"]["generation"] == 1


def name_held_by(world: ClusterWorld, survivors: set[str]) -> str:
    """Return a name for a bucket whose own record will be on one of these peers, so that the bucket survives."""
    ring = world.json_of("/v1/cluster/ring")
    names, space = [member["name"] for member in ring["members"]], bucket_names(ring["partition_power"])
    for number in itertools.count():
        owners = ring["owners"][partition_in(space.row_key(f"kept-{number}".encode()))]
        if survivors & {names[owner] for owner in owners}:
            return f"kept-{number}"
    raise AssertionError("unreachable")


def read(world: ClusterWorld, bucket: str, number: int, peer: int) -> bytes | None:
    """Return the object's bytes, or None if some are lost. Repeat after 503, which says nothing about the object."""
    answers = []

    def told() -> bool:
        answers.append(world.call("GET", f"/v1/buckets/{bucket}/objects/{number}", peer=peer))
        return answers[-1].status != 503

    try:
        wait_until(told, f"object {number} is read through peer {peer}, or known to be lost")
    except ConnectionResetError:  # a later chunk is lost
        return None
    return answers[-1].body if answers[-1].status == 200 else None


def world_answer(world: ClusterWorld, bucket: str, peer: int) -> int:
    """Wait until the peer answers; return the status of a read."""
    seen: list[int] = []

    def answers() -> bool:
        try:
            seen.append(world.call("GET", f"/v1/buckets/{bucket}/objects/0", peer=peer).status)
        except OSError:
            return False
        return True

    wait_until(answers, "the peer answers")
    return seen[-1]


def reasons(world: ClusterWorld, peer: int) -> set[str]:
    return {reason["code"] for reason in world.call("GET", "/v1/cluster", peer=peer).json["reasons"]}
