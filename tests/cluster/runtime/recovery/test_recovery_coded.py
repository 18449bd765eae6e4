"""Export and audit of disks that hold fragments."""

import shutil
import sqlite3
from contextlib import closing

import pytest

from peer.runtime.recovery.audit import audit
from tests.support.cluster.kill_loads import wait_same
from tests.support.cluster.steps import command
from tests.support.cluster.tools import content
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until

CHUNK = 320 << 10
OBJECTS = {"small": content(1, 100_000), "odd": content(2, CHUNK - 1), "several": content(3, 3 * CHUNK + 5)}
CODED_CHUNKS = 4 * 2


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    """Three killed peers at 2+1 with OBJECTS in a plain bucket and in an encrypted one."""
    place = tmp_path_factory.mktemp("coded")
    (place / "master").write_text(bytes(range(32)).hex())
    environment = {"ATOLL_ENCRYPTION_KEY_FILE": str(place / "master")}
    with ClusterWorld(place / "peers", options=["--chunk-size", "320KiB"], environment=environment) as world:
        world.set_code("2+1")
        for bucket, new_ones in (("secret", "on"), ("plain", "off")):
            assert world.atoll("encryption", new_ones).returncode == 0
            assert world.call("PUT", f"/v1/buckets/{bucket}").status == 201
            for key, body in OBJECTS.items():
                assert world.call("PUT", f"/v1/buckets/{bucket}/objects/{key}", body).status == 200
        wait_same(world, range(3))
        disks = [place.directory for place in world.layout.places]
        wait_until(lambda: all(rows(disk, "fragments") == CODED_CHUNKS for disk in disks), "all is coded")
        wait_until(
            lambda: len({rows(disk, "chunks") for disk in disks}) == 1, "the short chunks are everywhere"
        )
        wait_until(lambda: not audit(disks).lacking, "nothing is missing")
        command(world, "all/pause")
        world.kill_all()
        yield world


def rows(disk, table):
    with closing(sqlite3.connect(f"file:{disk}/rows/atoll.db?mode=ro", uri=True)) as database:
        return database.execute(f"select count(*) from {table}").fetchone()[0]


def export(world, out, *disks):
    """The result of the command, and the files that it wrote."""
    data = [word for disk in disks for word in ("--data", str(disk))]
    master = str(world.layout.data.parent / "master")
    ran = world.atoll("recover", "export", *data, "--encryption-key-file", master, str(out))
    return ran, {str(file.relative_to(out)): file.read_bytes() for file in out.glob("*/*")}


def stored(*keys):
    return {f"{bucket}/{key}": OBJECTS[key] for bucket in ("plain", "secret") for key in keys}


def test_two_disks_of_three_export_everything_also_if_one_has_lost_its_rows(world, tmp_path):
    bare = shutil.copytree(world.place(1).directory, tmp_path / "bare")
    ran, files = export(world, tmp_path / "whole", world.place(0).directory, bare)
    assert (ran.returncode, files) == (0, stored(*OBJECTS)), ran.stderr
    shutil.rmtree(bare / "rows")
    ran, files = export(world, tmp_path / "found", world.place(2).directory, bare)
    assert (ran.returncode, files) == (7, stored(*OBJECTS)), ran.stderr


def test_one_disk_exports_the_copies_and_names_what_is_coded(world, tmp_path):
    ran, files = export(world, tmp_path / "out", world.place(0).directory)
    assert (ran.returncode, files) == (7, stored("small"))
    assert ran.stderr.count("nor are enough of its fragments") == 4


def test_an_audit_counts_the_fragments_that_a_holder_lacks(world, tmp_path):
    disks = [shutil.copytree(place.directory, tmp_path / place.name) for place in world.layout.places]
    found = audit(disks, deep=True)
    assert (found.coded, found.uncoded) == (CODED_CHUNKS, 0)
    with closing(sqlite3.connect(disks[1] / "rows" / "atoll.db", isolation_level=None)) as database:
        database.execute("delete from fragments")
    lacking = (
        audit(disks).lacking.keys() - found.lacking.keys()
    )  # the kill may have cut an entry of the audit log
    assert len(lacking) == CODED_CHUNKS and len({member for member, _ in lacking}) == 1
