"""What `atoll serve` has stored at earlier times opens whole.

tests/data/level-4.tar.xz is the directory of one disk of 0.9.0, without its ballast. FILE was applied to it, one object
was put, and the bucket "deleted" was removed by hand.

tests/data/level-5.tar.xz has the three disks of a machine with the code 2+1, without their ballast. CODED was put.

tests/data/level-6.tar.xz is one disk of 0.12.0. LIMITED was applied to it, "ann/a" and "bob/a" were put, and the root key
was replaced by "second" with the secret GIVEN.

`tests.support.released.level_fixture` describes and makes tests/data/level-7.tar.xz,
`tests.support.released.key_fixture` level-8.tar.xz, `tests.support.released.share_fixture` level-9.tar.xz,
`tests.support.released.content_fixture` level-10.tar.xz, and `tests.support.released.serial_fixture` level-11.tar.xz.

tests/data/level-12.tar.xz is one disk with "kept/a" and "kept/tls". A policy denies the latter without s3:TlsVersion.

`tests.support.released.move_fixture` makes level-13.tar.xz, and `tests.support.released.closed_fixture` level-14.tar.xz.
`tests.support.released.tags_fixture` makes level-15.tar.xz, and `tests.support.released.digest_fixture` level-16.tar.xz.
`tests.support.released.share_id_fixture` makes level-17.tar.xz.
"""

import os
import shutil
import sqlite3
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from botocore.exceptions import ClientError

from atoll.client import Client
from atoll.errors import Denied
from peer.replication.value import OP_IDS_KEPT, decode_row
from peer.storage.datadir import KEY_FILE
from peer.storage.offline import OfflineSegments
from peer.storage.records import sums_fit
from tests import FIXTURES
from tests.support.cluster.machine_world import MachineWorld
from tests.support.cluster.tools import listing
from tests.support.cluster.world import PATIENCE_S
from tests.support.released import (
    closed_fixture,
    content_fixture,
    digest_fixture,
    key_fixture,
    level_fixture,
    move_fixture,
    serial_fixture,
    share_fixture,
    share_id_fixture,
    tags_fixture,
)
from tests.support.s3.customer_keys import SSE_C, seen
from tests.support.waiting import wait_until

FILE = '[users.app]\n[buckets.kept]\ntenant = "app"\n[buckets.deleted]\n[keys.given]\nuser = "app"\nsecret-env = "GIVEN"\n'
LIMITED = """
[tenants.team]
[policies.home]
tenant = "team"
text = '{"Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::kept/${aws:username}/*"}]}'
[groups.staff]
tenant = "team"
policies = ["home"]
[users.ann]
tenant = "team"
groups = ["staff"]
[keys.given]
user = "ann"
secret-env = "GIVEN"
policies = ["readonly"]
[keys.filler]
user = "bob"
secret-env = "GIVEN"
[users.bob]
tenant = "team"
[buckets.kept]
tenant = "team"
[providers.pods]
issuer = "http://127.0.0.1:1"
local = true
audiences = ["atoll"]
rules = [{subject = "job-*", tenant = "team", policies = ["readonly"]}]
"""
GIVEN = "secret-of-the-fixture"
CODED = {f"key-{number}": b"chunk %d of the fixture " % number * (12_001 + number) for number in range(4)}


def test_a_disk_of_format_level_4_keeps_its_given_key_applied_file_and_wanted_copies(tmp_path: Path) -> None:
    (tmp_path / "apply.toml").write_text(FILE)
    with MachineWorld(tmp_path, disks=2, environment={"GIVEN": GIVEN}, start=False) as world:
        machine = world.machines[0]
        shutil.unpack_archive(FIXTURES / "level-4.tar.xz", machine.disks[0])
        machine.start("--apply", str(tmp_path / "apply.toml"))
        world.wait_healthy()
        with Client(machine.url, access_key="given", secret_key=GIVEN, patience_s=PATIENCE_S) as client:
            assert client.get("kept", "a").read() == b"a chunk of the fixture " * 2000
        assert machine.call("GET", "/v1/buckets/deleted").status == 404
        assert machine.json_of("/v1/cluster/ring")["replicas"] == 2


def test_disks_of_format_level_5_restore_their_objects_without_the_segments_of_one(tmp_path: Path) -> None:
    """Goal: records, rows, seats and the parity are stored formats."""
    with MachineWorld(tmp_path, disks=3, start=False) as world:
        machine = world.machines[0]
        shutil.unpack_archive(FIXTURES / "level-5.tar.xz", machine.place)
        segments = machine.disks[0] / "segments"
        seats = [tuple(name[:2]) for name, _ in OfflineSegments(segments).scan()]
        assert len(seats) == len(CODED) and {(2, 0), (2, 1)} <= set(seats)
        for path in segments.iterdir():
            path.unlink()
        machine.start()
        world.wait_healthy()
        with world.client() as client:
            assert {key: client.get("kept", key).read() for key in CODED} == CODED


def test_a_disk_of_format_level_6_keeps_its_policies_provider_and_root_key(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, disks=1, start=False) as world:
        machine = world.machines[0]
        shutil.unpack_archive(FIXTURES / "level-6.tar.xz", machine.disks[0])
        machine.start().wait_ready()
        assert machine.call("GET", "/v1/buckets").status == 403, "the first root key stays replaced"
        with Client(machine.url, access_key="second", secret_key=GIVEN, patience_s=PATIENCE_S) as root:
            assert [one["name"] for one in root.providers()] == ["pods"]
        with Client(machine.url, access_key="given", secret_key=GIVEN, patience_s=PATIENCE_S) as ann:
            assert ann.get("kept", "ann/a").read() == b"ann"
            with pytest.raises(Denied):
                ann.get("kept", "bob/a")
            with pytest.raises(Denied):
                ann.put("kept", "ann/b", b"")


def test_disks_of_format_level_7_have_fitting_sums_and_list_their_keys(tmp_path: Path) -> None:
    """Goal: the sums of blocks and the index of keys are stored formats. A get would not show sums that no longer fit."""
    with MachineWorld(tmp_path, disks=3, start=False) as world:
        machine = world.machines[0]
        shutil.unpack_archive(level_fixture.FIXTURE, machine.place)
        for segments in (disk / "segments" for disk in machine.disks):
            records = list(OfflineSegments(segments).scan())
            assert len(records) == level_fixture.RECORDS
            for name, extent in records:
                record = memoryview((segments / f"{extent.segment:08d}.seg").read_bytes())[extent.offset :]
                assert extent.summed and sums_fit(record, name, extent.length, range(extent.length))
        machine.start()
        world.wait_healthy()
        with world.client() as client:
            assert {
                one.key: client.get("kept", one.key).read() for one in listing(client, "kept")
            } == level_fixture.OBJECTS
            for key in ("a/coded", "a/copied"):
                assert (
                    client.get("kept", key, span=(70_000, 80_000)).read()
                    == level_fixture.OBJECTS[key][70_000:80_000]
                )


def test_a_disk_of_format_level_8_opens_what_its_former_keys_have_sealed_and_marked(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, disks=1, start=False) as world:
        machine = world.machines[0]
        shutil.unpack_archive(key_fixture.FIXTURE, machine.disks[0])
        machine.start().wait_ready()
        for access, secret in key_fixture.KEYS.items():
            with Client(machine.url, access_key=access, secret_key=secret, patience_s=PATIENCE_S) as ann:
                assert not ann.buckets()
        with world.client() as client:
            assert client.note_applied(*key_fixture.APPLIED) == []
            assert client.rotate_cluster_key()["resealed"] == len(key_fixture.KEYS)


def test_a_disk_of_format_level_9_keeps_its_shares_also_under_another_cluster_key(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, disks=1, start=False) as world:
        machine = world.machines[0]
        shutil.unpack_archive(share_fixture.FIXTURE, machine.disks[0])
        assert share_fixture.has_sample(machine.disks[0])
        machine.start().wait_ready()
        file = machine.disks[0] / KEY_FILE
        file.write_text(f"{os.urandom(32).hex()}\n{file.read_text()}")
        with world.client() as client:
            client.rotate_cluster_key()
        with share_fixture.client_of(machine.url, "bob") as bob:
            bob.put("home", "trip/b", bob.get("home", "trip/a").read())
        with share_fixture.client_of(machine.url, "kid") as kid:
            assert kid.get("home", "list").read() == b"list"
            with pytest.raises(Denied):
                kid.put("home", "list", b"")
        with share_fixture.client_of(machine.url, "ann") as ann:
            (link,) = ann.shares()
        assert (link.receive, link.received) == (100, len(share_fixture.RECEIVED))
        assert machine.call("PUT", f"{urlsplit(link.url).path}/second", b"more").status < 300


def test_a_disk_of_format_level_10_keeps_keys_of_clients_compression_classes_and_a_website(
    tmp_path: Path,
) -> None:
    with MachineWorld(tmp_path, disks=1, start=False) as world:
        machine = world.machines[0]
        shutil.unpack_archive(content_fixture.FIXTURE, machine.disks[0])
        machine.start().wait_ready()
        s3 = content_fixture.s3_at(machine)
        seen(s3, "home", objects=content_fixture.SECRET)
        with pytest.raises(ClientError, match="AccessDenied"):
            s3.put_object(Bucket="home", Key="blocked", **SSE_C)
        for key, body in content_fixture.LOGS.items():
            assert s3.get_object(Bucket="home", Key=key)["Body"].read() == body
        assert s3.head_object(Bucket="home", Key="index.html")["StorageClass"] == "STANDARD_IA"
        with world.client() as client:
            assert client.bucket("home").compressed
        with closing(HTTPConnection(machine.host, machine.port, timeout=PATIENCE_S)) as visitor:
            visitor.request("GET", "/", headers={"Host": "home.site.localhost"})
            assert visitor.getresponse().read() == content_fixture.PAGE
            visitor.request("GET", "/old", headers={"Host": "home.site.localhost"})
            assert visitor.getresponse().headers["Location"].endswith("/new/")


@pytest.mark.slow
def test_a_disk_of_format_level_11_tells_its_own_backup_from_a_newer_one(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, disks=1, start=False) as world:
        shutil.unpack_archive(serial_fixture.FIXTURE, fixture := tmp_path / "fixture")
        (fixture / "disk").rename(world.machines[0].disks[0])
        world.machines[0].start().wait_ready()
        assert "usb: held" in serial_fixture.back_up(world, fixture / "newer")
        assert world.atoll("backup", "remove", "usb", "--yes").returncode == 0
        assert "usb: copied up to" in serial_fixture.back_up(world, fixture / "same")


@pytest.mark.slow
def test_a_disk_of_format_level_12_keeps_a_deny_by_the_version_of_tls(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, disks=1, start=False) as world:
        shutil.unpack_archive(FIXTURES / "level-12.tar.xz", world.machines[0].disks[0])
        world.machines[0].start().wait_ready()
        with world.client() as client:
            assert client.get("kept", "a").read() == b"a"
            with pytest.raises(Denied):
                client.get("kept", "tls")


@pytest.mark.slow
def test_a_disk_of_format_level_13_finishes_its_move(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, disks=1, start=False) as world:
        machine = world.machines[0]
        shutil.unpack_archive(move_fixture.FIXTURE, machine.disks[0])
        machine.start().wait_ready()
        wait_until(lambda: machine.json_of("/v1/moves")["moves"][0]["state"] == "done", "it is done", 120.0)
        (move,) = machine.json_of("/v1/moves")["moves"]
        assert (move["moved"], move["problems"][0]["key"]) == (move_fixture.FILES - 1, "a/0")


@pytest.mark.slow
def test_a_disk_of_format_level_14_keeps_a_bucket_closed(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, disks=1, start=False) as world:
        machine = world.machines[0]
        shutil.unpack_archive(closed_fixture.FIXTURE, machine.disks[0])
        machine.start().wait_ready()
        assert machine.call("GET", "/v1/buckets/home/objects").json["error"]["code"] == "BucketRestoring"
        wait_until(
            lambda: "restore_stopped" in str(machine.json_of("/v1/cluster")["reasons"]), "status says so"
        )
        with world.client() as client:
            client.restore_step("bucket-done", [closed_fixture.HOME])
            assert not list(client.list("home"))


def test_disks_of_format_level_15_keep_their_tags_and_sums(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, disks=3, environment=tags_fixture.master_key(tmp_path), start=False) as world:
        machine = world.machines[0]
        shutil.unpack_archive(tags_fixture.FIXTURE, machine.place)
        segments = machine.disks[0] / "segments"
        ((name, extent),) = [one for one in OfflineSegments(segments).scan() if len(one[0]) == 34]
        record = next(segments.glob(f"{extent.segment:08d}.*")).read_bytes()[extent.offset :]
        assert record[16:32] == bytes(16), "its sum is by XXH3"
        assert sums_fit(memoryview(record), name, extent.length, range(extent.length))
        machine.start().wait_ready()
        with world.client() as client:
            for key, data in tags_fixture.OBJECTS.items():
                assert client.get("kept", key).read() == data
                assert client.get("kept", key, span=(65_600, 65_700)).read() == data[65_600:65_700]


def test_a_disk_of_format_level_16_serves_and_changes_a_key_with_a_digest(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, disks=1, start=False) as world:
        machine = world.machines[0]
        shutil.unpack_archive(digest_fixture.FIXTURE, machine.disks[0])
        with closing(sqlite3.connect(machine.disks[0] / "rows" / "atoll.db")) as database:
            (head,) = [row for row in database.execute("select * from rows") if row[0].endswith(b"busy")]
        assert decode_row(*head).value[0] == OP_IDS_KEPT + 1
        machine.start().wait_ready()
        with world.client() as client:
            assert client.get("kept", "busy").read() == digest_fixture.CONTENTS[-1]
            client.put("kept", "busy", b"new")
            assert [(entry.key, entry.size) for entry in client.list("kept")] == [("busy", 3)]


def test_a_disk_of_format_level_17_keeps_its_links_tied_to_their_files(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, disks=1, start=False) as world:
        machine = world.machines[0]
        shutil.unpack_archive(share_id_fixture.FIXTURE, machine.disks[0])
        machine.start().wait_ready()
        with world.client() as client:

            def ended() -> set[str | None]:
                return {share.key or share.prefix for share in client.shares() if share.files_gone}

            client.put("kept", "a", b"new")
            assert ended() == {"b"}
            client.delete("kept", "d/a")
            assert ended() == {"b"}, "an emptied folder stays shared for a while"
            client.delete("kept", "d/")
            assert ended() == {"b", "d/"}
            assert [entry.key for entry in client.list("kept")] == ["a", "b"]
