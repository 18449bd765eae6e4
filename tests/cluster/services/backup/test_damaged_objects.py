"""Real peers admit that the bytes of an object are lost, and `atoll backup restore` mends it (DAMAGE-1 to 3, RESTORE-5)."""

import json
import re
import shlex
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from atoll.client.sync import Client
from atoll.errors import Corrupt, Denied, Unavailable
from tests import ROOT
from tests.support.backup.drills import Target, backed_up, s3_of, site, succeed, survey_bucket
from tests.support.cluster.steps import command, metric, told
from tests.support.cluster.tools import MIB, content
from tests.support.cluster.world import ClusterWorld
from tests.support.faults.rot import files_of, rot, rot_copies, rot_records, rows_of
from tests.support.waiting import wait_until

CHUNK = 64 * 1024
MIDDLE = {"Range": f"bytes={CHUNK}-"}
HEALTHY = ("healthy", list[str]())


@contextmanager
def cluster(home: Path, peers: int, chunk_bytes: int = CHUNK) -> Iterator[ClusterWorld]:
    environment = {
        "ATOLL_CHUNK_SIZE": str(chunk_bytes),
        "ATOLL_SCRUB_RATE": "1GiB",
        "ATOLL_GARBAGE_AFTER": "1s",
    }
    with site(home, peers, environment=environment) as world:
        yield world


def backup_of(world: ClusterWorld, home: Path) -> Target:
    target = Target.folder(home)
    succeed(world, *target.add)
    backed_up(world)
    return target


def rot_inline_bytes(world: ClusterWorld) -> None:
    world.stop(0)
    with rows_of(world, 0) as rows:
        rows.execute("update side set v = cast(v || 'x' as blob)")
    world.restart(0)


def listed(world: ClusterWorld, peer: int = 0) -> list[tuple[str, str, str]]:
    objects = world.json_of("/v1/cluster/damaged", peer=peer)["objects"]
    return [(one["bucket"], one["key"], one["version"]) for one in objects]


def lost(world: ClusterWorld, peer: int = 0) -> dict[str, str]:
    """The answer to "Is anything lost?"."""
    return dict(world.json_of("/v1/cluster", peer=peer)["summary"]["answers"][1])


def admitted(world: ClusterWorld, count: int, peer: int = 0) -> None:
    def says_so() -> bool:
        return bool(world.json_of("/v1/cluster", peer=peer)["losses"]["objects"] == count)

    wait_until(says_so, f"status counts {count} damaged objects")
    assert lost(world, peer)["answer"] == "Yes" and len(listed(world, peer)) == count


def healthy(world: ClusterWorld) -> None:
    wait_until(lambda: told(world) == HEALTHY, "the cluster is healthy")
    assert lost(world)["answer"] == "No" and not listed(world)


def test_one_disk_admits_a_loss_and_the_manual_mends_it(tmp_path: Path) -> None:
    """Scrub finds it, the list outlives a restart, and no peer is blamed. The three commands are those of the manual."""
    body = content(1, 3 * CHUNK)
    with cluster(tmp_path / "site", 1) as world, world.client() as client:
        client.create_bucket("photos")
        client.put("photos", "2026/a.jpg", body)
        client.put("photos", "sound", content(2, CHUNK))
        target = backup_of(world, tmp_path / "target")
        assert world.json_of("/v1/cluster")["losses"] == {"objects": 0, "checking": False, "scrubbed": None}
        rot_copies(world, body[CHUNK + 99 :][:32], [0])
        command(world, "scrub/start")
        admitted(world, 1)
        wait_until(lambda: world.json_of("/v1/cluster")["losses"]["scrubbed"], "the scrub has ended")
        before = world.json_of("/v1/cluster")["losses"]
        succeed(world, "repair", "pause", "damage")
        world.restart(0)
        assert world.json_of("/v1/cluster")["losses"] == before
        assert metric(world, 0, "damaged_objects") == 1

        for _ in range(3):
            assert world.call("GET", "/v1/buckets/photos/objects/2026/a.jpg", headers=MIDDLE).status == 500
        failed = world.atoll("get", "photos/2026/a.jpg", str(tmp_path / "a.jpg"))
        assert failed.returncode and "`atoll repair damaged`" in failed.stderr
        assert re.search(
            r"Is anything lost\? +Perhaps +1 object.*photos/2026/a.jpg", succeed(world, "status")
        )
        succeed(world, "repair", "resume", "damage")
        wait_until(lambda: "cannot be read" in str(world.json_of("/v1/cluster")), "it is checked again")
        said = succeed(world, "status")
        assert re.search(r"Is anything lost\? +Yes +1 object.*photos/2026/a.jpg", said), said
        assert "Last scrub" in said and "atoll repair damaged" in said
        assert not re.search("by itself|from the other peers|requests_failing|lacks? one of", said), said
        assert "a.jpg" not in world.call("GET", "/health/cluster").body.decode()
        client.create_user("watcher", role="viewer")
        key = client.create_access_key(user="watcher")
        with Client(world.api_url(), access_key=key.access_key, secret_key=key.secret_key) as viewer:
            seen = viewer.cluster().raw
            assert seen["losses"]["objects"] == 1 and "a.jpg" not in str(seen)
            with pytest.raises(Denied):
                viewer.damaged()

        section = (ROOT / "docs/troubleshoot.md").read_text().partition("## A file cannot be read")[2]
        lines = re.findall(r"^\$ atoll (.*)", section.partition("\n## ")[0], re.MULTILINE)
        own = {"/mnt/usb/atoll": target.address, "backup.key": str(target.home / "identity.txt")}
        own["a.jpg"] = str(tmp_path / "a.jpg")
        first, *_ = [succeed(world, *(own.get(word, word) for word in shlex.split(line))) for line in lines]
        assert len(lines) == 3 and (tmp_path / "a.jpg").read_bytes() == body
        assert re.search(rf"restore --damaged --from \S*{target.address} --identity FILE", first), first
        healthy(world)


@pytest.mark.slow
def test_every_kind_of_version_is_mended_as_it_was(tmp_path: Path) -> None:
    """Old and locked versions, parts, manifests, inline bytes, encryption, and a chunk that two objects share."""
    until = datetime.now(UTC) + timedelta(days=30)
    lock: dict[str, Any] = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": until}
    bodies = [content(number, 2 * CHUNK) for number in range(3)]
    parts, long = [content(10, 5 * MIB + 7), content(11, 999)], content(12, 66 * CHUNK)
    with cluster(tmp_path / "site", 1) as world, world.client() as client:
        s3 = s3_of(world)
        s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
        s3.create_bucket(Bucket="plain")
        s3.create_bucket(Bucket="secret")
        succeed(world, "bucket", "set", "secret", "--encrypt")
        s3.put_object(Bucket="secret", Key="sealed", Body=content(13, 2 * CHUNK))
        ids = [
            s3.put_object(Bucket="locked", Key="deed", Body=body, **lock)["VersionId"] for body in bodies[:2]
        ]
        small = [
            s3.put_object(Bucket="locked", Key="note", Body=b"note %d" % n, **lock)["VersionId"]
            for n in (1, 2)
        ]
        s3.put_object(Bucket="plain", Key="small", Body=b"small")
        s3.put_object(Bucket="plain", Key="twin 1", Body=bodies[2], Tagging="a=b")
        s3.copy_object(Bucket="plain", Key="twin 2", CopySource="plain/twin 1")
        s3.put_object(Bucket="plain", Key="long", Body=long)
        where = {"Bucket": "plain", "Key": "parts"}
        where["UploadId"] = s3.create_multipart_upload(**where)["UploadId"]
        sent = [
            {"PartNumber": number, "ETag": s3.upload_part(**where, PartNumber=number, Body=body)["ETag"]}
            for number, body in enumerate(parts, 1)
        ]
        s3.complete_multipart_upload(**where, MultipartUpload={"Parts": sent})
        target = backup_of(world, tmp_path / "target")
        succeed(world, "backup", "remove", "offsite", "--yes")
        s3.put_object_tagging(
            Bucket="plain", Key="twin 1", Tagging={"TagSet": [{"Key": "newer", "Value": "tag"}]}
        )
        before = {name: survey_bucket(s3, name) for name in ("locked", "plain", "secret")}

        for body in (*bodies, parts[1]):
            rot_copies(world, body[-32:], [0])
        rot_copies(world, b"".join(chunks_of(world, "plain", "long")[:2]), [0])  # its manifest
        rot_records(world, 0, "chunks", chunks_of(world, "secret", "sealed")[:1])
        rot_inline_bytes(world)
        with pytest.raises(Corrupt, match="atoll repair damaged"):
            client.get("plain", "small").read()
        command(world, "scrub/start")
        admitted(world, 10)
        assert listed(world) == [
            *(("locked", "deed", one) for one in ids), *(("locked", "note", one) for one in small),
            *(("plain", key, "null") for key in ("long", "parts", "small", "twin 1", "twin 2")),
            ("secret", "sealed", "null"),
        ]  # fmt: skip
        page, after = client.damaged(limit=3)
        assert [one["key"] for one in page + client.damaged(after=after, limit=2)[0]][2:] == [
            "note",
            "note",
            "long",
        ]

        assert succeed(world, *target.restore, "--damaged", "--dry-run").count("would be mended") == 10
        succeed(world, *target.restore, "--damaged", "plain/small")
        assert len(listed(world)) == 9
        succeed(world, *target.restore, "--damaged")
        assert {name: survey_bucket(s3, name) for name in before} == before
        with pytest.raises(Denied):
            client.delete("locked", "deed", version=ids[0])
        healthy(world)


def chunks_of(world: ClusterWorld, bucket: str, key: str) -> list[bytes]:
    found = world.json_of(f"/v1/cluster/ring/lookup?bucket={bucket}&key={key}&chunks=true")
    return [bytes.fromhex(one["name"]) for one in found["object"]["chunks"]]


@pytest.mark.slow
def test_an_ordinary_restore_mends_damage_that_no_peer_knew_of(tmp_path: Path) -> None:
    """The first read stops at the first bad chunk, and a put takes the second one for good unless it is read back."""
    body = content(1, 4 * CHUNK)
    with cluster(tmp_path / "site", 1) as world, world.client() as client:
        s3_of(world).create_bucket(Bucket="photos", ObjectLockEnabledForBucket=True)
        bodies = {client.put("photos", "a", one).version: one for one in (body, b"old", b"new")}
        client.put("photos", "other", content(3, CHUNK))
        target = backup_of(world, tmp_path / "target")
        rot_copies(world, content(3, CHUNK)[:32], [0])
        for number in (1, 3):
            rot_copies(world, body[number * CHUNK :][:32], [0])
        rot_inline_bytes(world)
        succeed(world, *target.restore, "photos/other", "--into", "scratch")
        assert client.get("scratch", "other").read() == content(3, CHUNK)
        said = succeed(world, *target.restore, "photos")
        assert "restored 3 versions" in said and ", 1 there already" in said and "mended" in said, said
        assert {one: client.get("photos", "a", version=one).read() for one in bodies} == bodies
        healthy(world)


@pytest.mark.slow
def test_three_copies_perhaps_while_a_peer_is_down_and_yes_when_it_is_back(tmp_path: Path) -> None:
    """Also: one good copy is no loss; a get finds a loss without scrub; all advice for what no backup has."""
    bodies = {key: content(number, CHUNK) for number, key in enumerate(("healed", "put", "removed", "saved"))}
    with cluster(tmp_path / "site", 3) as world, world.client(0, pin=True) as client:
        client.create_bucket("photos")
        client.put("photos", "saved", bodies["saved"])
        target = backup_of(world, tmp_path / "target")
        succeed(world, "backup", "remove", "offsite", "--yes")
        for key in ("healed", "put", "removed"):
            client.put("photos", key, bodies[key])
        rot_copies(world, bodies["healed"][:32], [0, 1])
        assert client.get("photos", "healed").read() == bodies["healed"]
        healthy(world)

        rot_copies(world, bodies["saved"][:32], range(3))
        world.stop(2)
        assert world.call("GET", "/v1/buckets/photos/objects/saved").status == Unavailable.status
        wait_until(lambda: lost(world)["answer"] == "Perhaps", "status doubts")
        assert not listed(world)
        undecided = world.atoll(*target.restore, "--damaged")
        assert undecided.returncode == 7 and "`atoll status`" in undecided.stderr
        world.restart(2)
        command(world, "scrub/start")
        admitted(world, 1)

        for key in ("put", "removed"):
            rot_copies(world, bodies[key][:32], range(3))
            with pytest.raises(Corrupt, match="atoll repair damaged"):
                client.get("photos", key).read()
            for peer in (0, 1, 2, 0, 0):
                answer = world.call("GET", f"/v1/buckets/photos/objects/{key}", peer=peer)
                assert (answer.status, answer.code) == (500, "Corrupt")
        for peer in range(3):
            admitted(world, 3, peer)
        assert set(told(world)[1]) <= {"objects_damaged", "chunks_damaged", "catching_up", "changes_missed"}
        world.kill(1)
        wait_until(lambda: "peer_down" in told(world)[1], "it is missed")
        admitted(world, 3)
        world.restart(1)

        partly = world.atoll(*target.restore, "--damaged", "-o", "json")
        changes = {one["key"]: one["change"] for one in json.loads(partly.stdout)}
        assert (partly.returncode, changes) == (7, {"put": "stays", "removed": "stays", "saved": "restored"})
        assert client.get("photos", "saved").read() == bodies["saved"]
        client.put("photos", "put", bodies["put"])
        succeed(world, "rm", "photos/removed", "--version", "null", "--yes")
        healthy(world)


@pytest.mark.slow
def test_a_code_loses_chunks_with_more_than_m_fragments(tmp_path: Path) -> None:
    bodies = {f"film {number}": content(number, MIB) for number in range(4)}
    with cluster(tmp_path / "site", 6, MIB) as world, world.client() as client:
        world.set_code("4+2")
        client.create_bucket("films")
        for key, body in bodies.items():
            client.put("films", key, body)
        target = backup_of(world, tmp_path / "target")
        wait_until(lambda: all(fragments(world, peer) == 4 for peer in range(6)), "all is coded")
        healthy(world)
        names = [chunks_of(world, "films", key.replace(" ", "%20"))[0] for key in bodies]
        for peer in range(3):
            rot_records(world, peer, "fragments", names[: 4 if peer else 3])  # the last keeps four fragments
        command(world, "scrub/start")
        admitted(world, 3)
        assert [key for _, key, _ in listed(world)] == list(bodies)[:3]
        assert "Start the peers" not in succeed(world, "status")
        client.delete("films", "film 0")
        del bodies["film 0"]
        succeed(world, *target.restore, "--damaged")
        assert {key: client.get("films", key).read() for key in bodies} == bodies
        healthy(world)


def fragments(world: ClusterWorld, peer: int) -> int:
    with rows_of(world, peer) as rows:
        return int(rows.execute("select count(*) from fragments").fetchone()[0])


@pytest.mark.slow
def test_objects_without_bytes_are_listed_after_an_override(tmp_path: Path) -> None:
    """Their chunks went with all references, so only the heads tell."""
    with ClusterWorld(tmp_path / "peers", 2, replicas=1) as world:
        with world.client() as client:
            for bucket in range(12):  # the records of some are on the survivor
                client.create_bucket(f"bucket-{bucket}")
                for number in range(8):
                    client.put(f"bucket-{bucket}", f"{number}", content(8 * bucket + number, 30_000))
        target = backup_of(world, tmp_path / "target")
        world.kill(1)
        shutil.rmtree(world.place(1).directory)
        world.stop(0)
        succeed(
            world,
            "recover",
            "epoch",
            "--data",
            str(world.place(0).directory),
            "--lost",
            "peer-2",
            "--accept-data-loss",
        )
        world.restart(0)
        assert lost(world)["answer"] != "No"
        wait_until(lambda: not world.json_of("/v1/cluster")["losses"]["checking"], "all heads are checked")
        paths = {
            (f"bucket-{b}", f"{n}", "null"): f"/v1/buckets/bucket-{b}/objects/{n}"
            for b in range(12)
            for n in range(8)
        }
        found = listed(world)
        assert found and set(found) == {
            one for one, path in paths.items() if world.call("GET", path).status == 500
        }
        admitted(world, len(found))
        succeed(world, *target.restore, "--damaged")
        assert all(world.call("GET", paths[one]).status == 200 for one in found)
        wait_until(lambda: told(world) == HEALTHY, "the cluster is healthy")
        state = world.json_of("/v1/cluster")
        # If the backup's own record was on the survivor, the override has put it on hold.
        is_held = any(warning["code"] == "backup_held" for warning in state["warnings"])
        assert state["summary"]["answers"][1]["answer"] == ("Perhaps" if is_held else "No")
        assert not listed(world)


@pytest.mark.slow
def test_nothing_is_listed_while_objects_and_their_chunks_move(tmp_path: Path) -> None:
    """Walks follow each other while clients overwrite and delete, the code changes, and a peer is drained."""
    with cluster(tmp_path / "site", 4, MIB) as world, world.client() as client:
        client.create_bucket("busy")
        changes = [("ring", "set-code", "2+1"), ("node", "drain", "peer-4"), ("ring", "set-code", "off")]
        for step, change in enumerate(changes):
            wait_until(lambda change=change: not world.atoll(*change, "--yes").returncode, "it is taken", 120)  # type: ignore[misc]
            for number in range(40):
                client.put("busy", f"{number % 12}", content(40 * step + number, 300_000))
                client.delete("busy", f"{(number + 5) % 9}")
                command(world, "damage/start")
                assert lost(world)["answer"] != "Yes"
        wait_until(lambda: told(world) == HEALTHY, "all has moved", 120)
        workers = world.json_of("/v1/cluster/workers")["workers"]
        assert sum(one["done"] for one in workers if one["worker"] == "damage") > 20
        assert not any("its bytes are lost" in world.place(peer).log.read_text() for peer in range(4))


@pytest.mark.slow
def test_a_file_that_is_put_again_does_not_inherit_damage(tmp_path: Path) -> None:
    """The get meets only the first bad chunk. Also: a version without its manifest can be given up."""
    body, long = content(1, 5 * CHUNK), content(2, 66 * CHUNK)
    with cluster(tmp_path / "site", 1) as world, world.client() as client:
        s3_of(world).create_bucket(Bucket="photos", ObjectLockEnabledForBucket=True)
        versions = {
            "a": client.put("photos", "a", body).version,
            "b": client.put("photos", "b", long).version,
        }
        rot_copies(world, b"".join(chunks_of(world, "photos", "b")[:2]), [0])
        for number in (0, 4):
            rot_copies(world, body[number * CHUNK :][:32], [0])
        for key in versions:
            with pytest.raises(Corrupt, match="atoll repair damaged"):
                client.get("photos", key).read()
        assert "the object is damaged" in world.atoll("cp", "photos/a", "photos/c").stderr
        assert "--version VERSION" in succeed(world, "repair", "damaged")
        wait_until(lambda: not worker(world)["queue"], "all their chunks are read")
        client.put("photos", "a", body)
        assert client.get("photos", "a").read() == body
        succeed(world, "rm", "photos/b", "--version", str(versions["b"]), "--yes")
        healthy(world)  # the old version of "a" has its chunks again, too


@pytest.mark.slow
@pytest.mark.parametrize(("peers", "code"), [(1, ""), (3, ""), (3, "2+1")])
def test_a_lost_part_is_dropped_so_that_it_is_sent_again(tmp_path: Path, peers: int, code: str) -> None:
    bodies = {1: content(1, 5 * MIB), 2: content(2, MIB)}
    with cluster(tmp_path / "site", peers, MIB) as world:
        if code:
            wait_until(
                lambda: not world.atoll("ring", "set-code", code, "--yes").returncode, "the code is set"
            )
        healthy(world)
        s3 = s3_of(world)
        s3.create_bucket(Bucket="photos")
        upload = {"Bucket": "photos", "Key": "a"}
        upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]

        def send(number: int) -> dict[str, Any]:
            etag = s3.upload_part(**upload, PartNumber=number, Body=bodies[number])["ETag"]
            return {"PartNumber": number, "ETag": etag}

        def kept() -> list[int]:
            return [one["PartNumber"] for one in s3.list_parts(**upload)["Parts"]]

        first, _ = send(1), send(2)
        if code:
            for mark in (bodies[2][:32], bodies[2][-32:]):
                wait_until(partial(rot, world, mark, range(peers)), "a peer has the fragment")
        else:
            rot_copies(world, bodies[2][:32], range(peers))
        command(world, "scrub/start")
        wait_until(lambda: kept() == [1], "the part is dropped")
        healthy(world)
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [first, send(2)]})
        assert s3.get_object(Bucket="photos", Key="a")["Body"].read() == bodies[1] + bodies[2]


def worker(world: ClusterWorld) -> Any:
    return next(one for one in world.json_of("/v1/cluster/workers")["workers"] if one["worker"] == "damage")


@pytest.mark.slow
def test_what_cannot_be_mended_in_place_is_admitted_and_restored_elsewhere(tmp_path: Path) -> None:
    """The only copy of a head; the key of an encrypted bucket."""
    bodies = {"plain": content(1, CHUNK), "secret": content(2, CHUNK)}
    with cluster(tmp_path / "site", 1) as world, world.client() as client:
        for bucket in bodies:
            client.create_bucket(bucket)
        succeed(world, "bucket", "set", "secret", "--encrypt")
        with rows_of(world, 0) as rows:
            ((key_chunk,),) = rows.execute("select k from chunks").fetchall()
        for bucket, body in bodies.items():
            client.put(bucket, f"{bucket} file", body)
        target = backup_of(world, tmp_path / "target")
        world.stop(0)
        with rows_of(world, 0) as rows:
            (row,) = [key for (key,) in rows.execute("select k from rows") if key.endswith(b"plain file")]
            rows.execute("update rows set v = cast(v || 'x' as blob) where k = ?", (row,))
        world.restart(0)
        command(world, "scrub/start")
        wait_until(lambda: lost(world)["answer"] == "Perhaps", "status doubts")
        assert "A file cannot be read" in succeed(world, "status")

        rot_records(world, 0, "chunks", [key_chunk[-32:]])
        command(world, "scrub/start")
        admitted(world, 1)
        refused = world.atoll(*target.restore, "--damaged")
        assert refused.returncode == 7 and "--into" in refused.stderr
        for bucket, body in bodies.items():
            ran = world.atoll(*target.restore, bucket, "--into", f"{bucket}-2")
            has_met_damage = "warning: the backup is failing" in ran.stderr
            assert ran.returncode == (7 if has_met_damage else 0), ran.stderr
            assert client.get(f"{bucket}-2", f"{bucket} file").read() == body


@pytest.mark.slow
def test_a_whole_disk_of_objects_is_listed_in_pages_and_mended(tmp_path: Path) -> None:
    count = 2100  # more than one page of rows, and than two of the route
    with cluster(tmp_path / "site", 1) as world, world.client() as client:
        client.create_bucket("many")
        for number in range(count):
            client.put("many", f"{number:04}", content(number, 25_000))
        target = backup_of(world, tmp_path / "target")
        world.stop(0)
        for path in files_of(world, 0):
            path.unlink()
        world.restart(0)

        def listed() -> int:
            return world.json_of("/v1/cluster")["losses"]["objects"]

        while (before := listed()) != count:
            wait_until(lambda: listed() > before, f"more than {before} are listed")
        names = world.atoll("repair", "damaged", "-o", "name").stdout.splitlines()
        assert names == [f"many/{number:04}" for number in range(count)]
        mended = world.atoll(*target.restore, "--damaged", deadline_s=count)
        assert mended.returncode == 0, mended.stderr
        assert client.get("many", "2099").read() == content(2099, 25_000)
        healthy(world)
