"""Export and audit of disks that hold more than current objects: old versions, unfinished uploads and removals, and the
key of an encrypted bucket."""

import shutil
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from peer.objects.heads import DELETE_MARKER, Head, Unsettled
from peer.replication.keys import HISTORY, OBJECT, PART, PREFIX_BYTES, UPLOAD
from peer.replication.value import decode_row, encode_row, payload_of, wrap
from peer.runtime.recovery.audit import audit
from peer.runtime.recovery.export import Export
from tests.support.cluster.kill_loads import wait_same
from tests.support.cluster.ring_changes import wait_settled
from tests.support.cluster.steps import command
from tests.support.cluster.tools import content
from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.waiting import wait_until

BUCKET = "/v1/buckets/kept"
CHUNK = 64 << 10
NULL_VERSIONS = {"null": content(1, 300), "older null": content(2, 400)}
VERSIONS: dict[str, list[bytes | None]] = {
    "inline": [content(3, 500), content(4, 600), content(5, 700)],
    "chunks": [content(6, CHUNK + 16), content(7, 2 * CHUNK + 16), content(8, 3 * CHUNK), content(9, 10)],
    "null": [content(10, 800)],
    "older null": [content(11, 900), content(12, 1000)],
    "only": [content(13, 1100)],
    "hidden": [content(14, 1200), None, content(15, 1300)],
}
"""What is put to each key after NULL_VERSIONS, oldest first; None is a deletion. The last version of "chunks" is removed
again, so history has a copy of its current one. Last chunks of one byte would be equal under one key in 256."""


def database_of(disk: Path) -> closing[sqlite3.Connection]:
    return closing(sqlite3.connect(disk / "rows" / "atoll.db", isolation_level=None))


def fill(world: ClusterWorld) -> None:
    """Store NULL_VERSIONS, VERSIONS, and an unfinished upload whose part has a manifest."""

    def call(method: str, path: str, body: bytes | None = None) -> Answer:
        answer = world.call(method, BUCKET + path.replace(" ", "%20"), body)
        assert answer.status < 300, answer
        return answer

    call("PUT", "", b'{"shards": 2}')
    for key, body in NULL_VERSIONS.items():
        call("PUT", f"/objects/{key}", body)
    call("PUT", "/versioning", b'{"versioning": "enabled"}')
    for key, versions in VERSIONS.items():
        for version in versions:
            stored = call("DELETE" if version is None else "PUT", f"/objects/{key}", version)
        if key == "chunks":
            call("DELETE", f"/objects/{key}?version={stored.headers['x-atoll-version']}")
    upload = call("POST", "/uploads/unfinished").json["upload"]
    call("PUT", f"/uploads/unfinished?upload={upload}&part=1", content(16, 41 * CHUNK))


@pytest.fixture(scope="module")
def stopped(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[list[Path], Path]]:
    """The directories of three killed peers that lack no copy, and the file with their master key."""
    place = tmp_path_factory.mktemp("versions")
    master = place / "master"
    master.write_text(bytes(range(32)).hex())
    environment = {"ATOLL_ENCRYPTION_KEY_FILE": str(master)}
    with ClusterWorld(place / "peers", options=["--chunk-size", "64KiB"], environment=environment) as world:
        directories = [world.place(peer).directory for peer in range(3)]
        wait_settled(world, [0, 1, 2], 3)
        fill(world)
        wait_same(world, range(3))
        command(world, "all/pause")
        wait_until(lambda: not audit(directories).lacking, "no copy is missing")
        world.kill_all()
        yield directories, master


@pytest.fixture
def disks(stopped: tuple[list[Path], Path], tmp_path: Path) -> list[Path]:
    """Copies of the peers' rows, which a test may change, beside their segments."""
    copies = [tmp_path / str(peer) for peer in range(3)]
    for directory, copy in zip(stopped[0], copies, strict=True):
        shutil.copytree(directory / "rows", copy / "rows")
        (copy / "segments").symlink_to(directory / "segments")
    return copies


def change_heads(disks: list[Path], change: Callable[[Head], Head | Unsettled]) -> None:
    """Replace the head of every object on these disks."""
    for disk in disks:
        with database_of(disk) as database:
            wanted = "select k, v from rows where substr(k, 1, 1) = ?"
            for key, row in database.execute(wanted, (bytes((OBJECT,)),)).fetchall():
                old = decode_row(key, row)
                if key[PREFIX_BYTES:].decode() in VERSIONS:
                    new = change(Head.decode(payload_of(old.value) or b"")).encode()
                    stored = encode_row(key, old.ballot, 0, wrap(new, old.value, bytes(8)))
                    database.execute("update rows set v = ? where k = ?", (stored, key))


def removed(head: Head) -> Unsettled:
    """What a peer leaves in the head if it dies after the first change of a removal."""
    return Unsettled(bytes(20), head.place, head.is_null)


def lose(disk: Path, table: str, where: str = "1") -> set[bytes]:
    """Delete rows of a table, and return their keys."""
    with database_of(disk) as database:
        keys = {key for (key,) in database.execute(f"select k from {table} where {where}")}
        database.execute(f"delete from {table} where {where}")
    return keys


def lacking(disks: list[Path]) -> set[bytes]:
    return {key for _, key in audit(disks, deep=True).lacking}


@pytest.mark.parametrize("table", [HISTORY, UPLOAD, PART])
def test_an_audit_finds_missing_rows_of_versions_and_uploads(disks: list[Path], table: int) -> None:
    """Goal: an audit counts each row of history, of an upload and of a part that an owner lacks."""
    assert not lacking(disks)
    lost = lose(disks[1], "rows", f"substr(k, 1, 1) = x'{table:02x}'")
    assert lost and lacking(disks) == lost


def test_an_audit_finds_every_missing_chunk(disks: list[Path]) -> None:
    """Goal: an audit counts the missing chunks of old versions, of parts with their manifests, and of a bucket's key."""
    lost = lose(disks[1], "chunks")
    assert len(lost) == (2 + 3 + 3) + (41 + 1) + 1
    assert lacking(disks) == lost


def test_an_audit_treats_an_unfinished_removal_as_done(disks: list[Path]) -> None:
    """Goal (VERSION-5): a key with an unsettled head counts as an object if an older version becomes current. The chunks
    of the removed version are garbage, although history still has its row, so they are not missed."""
    assert audit(disks).objects == len(VERSIONS)
    change_heads(disks, removed)
    found = audit(disks, deep=True)
    assert (found.objects, found.lacking) == (len(VERSIONS) - 2, {})
    lost = lose(disks[1], "chunks")
    assert lacking(disks) < lost and len(lost - lacking(disks)) == 3


def test_an_audit_counts_no_delete_marker_as_an_object(disks: list[Path]) -> None:
    """Goal: a delete marker that was not yet moved into history is no object."""
    change_heads(disks, lambda head: head._replace(flags=head.flags | DELETE_MARKER))
    assert audit(disks).objects == 0


def test_an_export_has_the_version_that_an_unfinished_removal_makes_current(
    disks: list[Path], stopped: tuple[list[Path], Path]
) -> None:
    """Goal (VERSION-5): for an unsettled head, the export has the version that a peer would make current: the newest other
    one, unless that is a delete marker. Nothing is reported as lost."""
    change_heads(disks[:1], removed)
    exported = {}
    with Export(disks[:1], stopped[1]) as export:
        for found in export.objects():
            assert not isinstance(found, str), found
            exported[found.bucket, found.key.decode()] = b"".join(export.data(found))
        assert not export.problems
    assert exported == {
        ("kept", "inline"): VERSIONS["inline"][1],
        ("kept", "chunks"): VERSIONS["chunks"][1],
        ("kept", "null"): NULL_VERSIONS["null"],
        ("kept", "older null"): VERSIONS["older null"][0],
    }
