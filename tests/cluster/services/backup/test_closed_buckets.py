"""A bucket answers 503 until its restore is complete (BUCKET-6), and status says so."""

import base64
import json
import re
import shutil
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
from botocore.exceptions import ClientError

from atoll.client import Client
from atoll.errors import Invalid
from tests.support.backup.cutting import cut_at
from tests.support.backup.drills import PASSWORD, Target, backed_up, claimed_at_target, s3_of, site, succeed
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import PATIENCE_S, ClusterWorld
from tests.support.released.closed_fixture import HOME
from tests.support.waiting import wait_until

DOCS = ["a", "b", "index.html", "z"]
WHY = "being restored"


@dataclass(frozen=True)
class Lost:
    """What is left of a cluster: its backup, the key of a recipient of a share, and links."""

    target: Target
    ann: tuple[str, str]
    links: list[str]


def fill(client: Client) -> None:
    for bucket, keys in (("docs", DOCS), ("small", ["a", "b"])):
        client.create_bucket(bucket, shards=1)
        for key in keys:
            client.put(bucket, key, b"old")


@pytest.fixture(scope="module")
def lost(tmp_path_factory: pytest.TempPathFactory) -> Lost:
    home = tmp_path_factory.mktemp("closed")
    target = Target.folder(home)
    with site(home / "site") as world, world.client() as client:
        fill(client)
        client.create_user("ann", password=PASSWORD)
        key = client.create_access_key(user="ann")
        share = {"bucket": "docs", "prefix": "", "user": "ann"}
        assert world.call("POST", "/v1/shares", json.dumps(share).encode()).status < 300
        succeed(world, "bucket", "website", "docs", "--publish")
        links = [
            client.share("docs", "z"),
            client.share("docs", prefix=""),
            client.share("docs", prefix="in/", receive=100),
        ]
        client.share("small", "a")
        succeed(world, *target.add)
        backed_up(world)
        claimed_at_target(world, target)
    return Lost(target, (key.access_key, str(key.secret_key)), [urlsplit(link.url).path for link in links])


@pytest.fixture
def world(tmp_path: Path) -> Iterator[ClusterWorld]:
    with site(tmp_path / "new") as world:
        yield world


@pytest.fixture
def atoll(world: ClusterWorld, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Atoll:
    runner = Atoll(tmp_path, monkeypatch)
    runner.use_real(world, 0)
    return runner


def wait_for_status(world: ClusterWorld, *codes: str, peer: int = 0) -> None:
    def shown() -> tuple[str, ...]:
        cluster = world.json_of("/v1/cluster", peer=peer)
        warnings = cluster["reasons"] + cluster["warnings"]
        return tuple(warning["code"] for warning in warnings if warning["code"].startswith("restor"))

    wait_until(lambda: shown() == codes, f"status shows {codes}", 120.0)


def listing_status(world: ClusterWorld, bucket: str = "docs", peer: int = 0) -> int:
    return world.call("GET", f"/v1/buckets/{bucket}/objects", peer=peer).status


def visits(world: ClusterWorld, lost: Lost) -> Iterator[tuple[int, bool]]:
    """For each way of a stranger: the status, and whether the answer tells of a restore."""
    ways = [(world.api_url(), link, {"Accept": "text/html"}) for link in lost.links]
    ways.append((s3_of(world).meta.endpoint_url, "/", {"Host": "docs.site.localhost"}))
    ways.append((s3_of(world).meta.endpoint_url, "/docs/z", {}))
    for url, path, headers in ways:
        with closing(HTTPConnection(urlsplit(url).netloc, timeout=PATIENCE_S)) as visitor:
            visitor.request("GET", path, headers=headers)
            answer = visitor.getresponse()
            yield answer.status, WHY.encode() in answer.read()


def assert_closed(world: ClusterWorld, lost: Lost) -> None:
    assert list(visits(world, lost)) == [(503, True)] * 5
    basic = {"Authorization": "Basic " + base64.b64encode(":".join(world.credentials).encode()).decode()}
    for method, path, headers in (
        ("GET", "/v1/buckets/docs/objects", {}),
        ("GET", "/v1/buckets/docs/versions", {}),
        ("GET", "/v1/buckets/docs/objects/a", {}),
        ("PUT", "/v1/buckets/docs/objects/z", {"If-None-Match": "*"}),
        ("DELETE", "/v1/buckets/docs/objects/a", {}),
        ("DELETE", "/v1/buckets/docs", {}),
        ("PROPFIND", "/dav/docs/", {"Depth": "1"}),
        ("PROPFIND", "/dav/docs/z", {"Depth": "0"}),
        ("GET", "/dav/docs/z", {}),
        ("MKCOL", "/dav/docs/new", {}),
        ("COPY", "/dav/docs/a", {"Destination": "/dav/small/copy"}),
        ("MOVE", "/dav/small/a", {"Destination": "/dav/docs/moved"}),
    ):
        answer = world.call(method, path, headers=basic | headers)
        assert answer.status == 503 and WHY.encode() in answer.body, (method, path)
    assert "restored" in world.call("HEAD", "/v1/buckets/docs/objects/a").headers["x-atoll-refusal"]
    assert b"/dav/docs/" in world.call("PROPFIND", "/dav/", headers=basic | {"Depth": "1"}).body
    for path in ("buckets", "uploads", "shares", "usage"):
        assert world.call("GET", f"/v1/{path}").status == 200, path
    s3 = s3_of(world, attempts=1)
    for request in (
        partial(s3.list_objects_v2, Bucket="docs"),
        partial(s3.create_multipart_upload, Bucket="docs", Key="z"),
        partial(s3.delete_objects, Bucket="docs", Delete={"Objects": [{"Key": "a"}]}),
        partial(s3.copy_object, Bucket="small", Key="copy", CopySource="docs/a"),
        partial(s3_of(world, lost.ann, attempts=1).get_object, Bucket="docs", Key="a"),
    ):
        with pytest.raises(ClientError, match=WHY):
            request()


def test_a_bucket_is_closed_until_it_is_complete(lost: Lost, world: ClusterWorld, atoll: Atoll) -> None:
    with cut_at(".accounts/1/"):
        assert atoll(*lost.target.restore).code
    assert listing_status(world) == listing_status(world, "small") == 503, "before anybody can sign in"
    with cut_at("docs/z", partial(wait_for_status, world, "restoring")):
        assert "completely restored: docs;" in atoll(*lost.target.restore).err
    assert_closed(world, lost)
    wait_for_status(world, "restore_stopped")
    shown = atoll("status").out
    assert "A restore has stopped" in shown and "Repeat the" in shown and "restored: docs." in shown
    assert re.search(r"lost\? +Perhaps .*only in the backup", shown), shown
    assert re.search(r"done\? +Not yet .*repeated the restore", shown), shown
    assert atoll(*lost.target.restore, "docs/a").code == 0
    assert listing_status(world) == 503, "one file does not complete it"

    with world.client() as client:
        client.put("small", "a", b"new")
        client.delete("small", "b")
        finished = atoll(*lost.target.restore, "--yes")
        assert finished.code == 0 and "closed to clients" not in finished.err, finished.err
        assert [entry.key for entry in client.list("docs") if entry.size] == DOCS
        assert [client.get("small", entry.key).read() for entry in client.list("small")] == [b"new"]
    assert all(status < 400 for status, _ in visits(world, lost))
    wait_for_status(world)


@pytest.mark.slow
def test_sync_deletes_nothing_and_opening_permits_no_takeover(
    lost: Lost, world: ClusterWorld, atoll: Atoll, tmp_path: Path
) -> None:
    (laptop := tmp_path / "laptop").mkdir()
    (laptop / "z").write_text("old")
    with cut_at(".accounts/2/"):
        atoll(*lost.target.restore)
    wait_for_status(world, "restore_stopped")
    with cut_at("docs/z"):
        atoll(*lost.target.restore)
    synced = atoll("sync", "--delete", "--yes", "docs", str(laptop))
    assert synced.code and WHY in synced.err and (laptop / "z").exists(), synced.err

    assert atoll("bucket", "set", "docs", "--open").code == 6 and listing_status(world) == 503
    assert atoll("bucket", "set", "docs", "--open", "--yes").code == 0 and listing_status(world) == 200
    wait_until(
        lambda: "stopped, with no bucket closed" in str(world.json_of("/v1/cluster")), "status still warns"
    )
    advice = atoll("status").out
    assert "Repeat the `atoll backup restore`" in advice and "--open" not in advice
    assert "first restore all of it" in atoll(*lost.target.add, "--confirm", "--yes").err
    with world.client() as client:
        (link,) = (link for link in client.shares() if link.bucket == "small")
        assert world.call("DELETE", f"/v1/shares/{link.id}").status == 204
        assert "the restore is finished" in atoll(*lost.target.restore).err
        assert link.id not in [link.id for link in client.shares()]
    assert all(status < 400 for status, _ in visits(world, lost))


@pytest.mark.slow
def test_a_permanent_loss_is_named_by_each_run_and_keeps_nothing_closed(
    lost: Lost, world: ClusterWorld, atoll: Atoll, tmp_path: Path
) -> None:
    copy = shutil.copytree(lost.target.address, tmp_path / "copy")
    (content,) = Path(copy, lost.target.stored("docs/z@")).glob("*_content_*")
    content.write_bytes(bytes(content.stat().st_size))
    for _ in range(2):
        ran = atoll(*replace(lost.target, address=str(copy)).restore)
        assert ran.code == 7 and "docs/z" in ran.err and listing_status(world) == 200


@pytest.mark.slow
def test_a_further_run_from_a_damaged_target_undoes_nothing_unsaid(
    lost: Lost, world: ClusterWorld, atoll: Atoll, tmp_path: Path
) -> None:
    copy = Path(shutil.copytree(lost.target.address, tmp_path / "copy"))
    shutil.rmtree(copy / lost.target.stored("docs/z@"))
    gone, spoilt, *_ = (path for path in (copy / ".accounts/4").rglob("*") if path.is_file())
    gone.unlink()
    spoilt.write_bytes(bytes(spoilt.stat().st_size))
    damaged = replace(lost.target, address=str(copy))
    assert "of its inventory" in atoll(*damaged.restore).err
    wait_for_status(world)
    with world.client() as client:
        client.revoke_access_key(lost.ann[0])
        client.put("docs", "a", b"new")
        for target in (damaged, lost.target):
            client.delete("docs", "b")
            client.delete("small", "b")
            ran = atoll(*target.restore, "--yes")
            assert (
                ran.code == 7 and "docs/a: it was written" in ran.err and "docs/b is restored now" in ran.err
            )
            assert client.get("docs", "a").read() == b"new" and not client.access_keys(user="ann")
            assert [entry.key for entry in client.list("small")] == ["a"]
        assert "the restore is finished" in ran.err and "1 record of accounts, named" in ran.err, ran.err
        assert "the access key " in ran.err and ".accounts/" not in ran.err, ran.err
        assert "1 object would be replaced" in atoll(*lost.target.restore, "--yes").err


@pytest.mark.slow
def test_a_refused_version_keeps_nothing_closed(
    lost: Lost, world: ClusterWorld, atoll: Atoll, monkeypatch: pytest.MonkeyPatch
) -> None:
    send = Client.restore_step

    def step(client: Client, kind: str, entries: Any, **more: Any) -> Any:
        if any(entry["key"] == "z" for entry in entries):
            raise Invalid("unfit")
        return send(client, kind, entries, **more)

    monkeypatch.setattr(Client, "restore_step", step)
    ran = atoll(*lost.target.restore)
    assert ran.code == 7 and "docs/z" in ran.err and listing_status(world) == 200
    wait_for_status(world)


@pytest.mark.slow
def test_a_copy_is_closed_too(lost: Lost, world: ClusterWorld, atoll: Atoll) -> None:
    restore = (*lost.target.restore, "docs", "--into", "copy")
    with cut_at("copy/z"):
        assert atoll(*restore).code and listing_status(world, "copy") == 503
    assert atoll(*restore).code == 0 and listing_status(world, "copy") == 200


@pytest.mark.slow
def test_a_removed_bucket_comes_back_closed_and_its_backup_is_not_complete(
    world: ClusterWorld, atoll: Atoll, tmp_path: Path
) -> None:
    target = Target.folder(tmp_path)
    with world.client() as client:
        fill(client)
        succeed(world, *target.add)
        backed_up(world)
        restore = (*target.restore, "docs", "--at", datetime.now(UTC).isoformat())
        for key in DOCS:
            client.delete("docs", key)
        claimed_at_target(world, target)
        with cut_at("docs/"):
            atoll(*restore)
        assert listing_status(world) == 200, "an existing bucket stays open"
        client.delete_bucket("docs")
        with cut_at("docs/z"):
            atoll(*restore)
        status = atoll("backup", "status", "--wait")
        assert status.code == 7 and "not completely restored" in status.out
        assert "count the rest as deleted" in atoll(*target.add, "--confirm", "--yes").err
        newest = atoll(*target.restore, "docs")
        assert newest.code and "earlier --at" in newest.err and listing_status(world) == 503
        assert (
            atoll(*target.restore, "docs", "--into", "other").code and listing_status(world, "other") == 503
        )
        assert atoll(*restore, "--into", "other").code == 0
        assert atoll(*restore).code == 0
        assert [entry.key for entry in client.list("docs")] == DOCS
        assert atoll("backup", "status", "--wait").code == 0
        assert atoll(*target.restore, "docs").code == 0


@pytest.mark.slow
def test_all_peers_obey_and_notice_a_restore_that_dies_with_its_peer(tmp_path: Path) -> None:
    with site(tmp_path / "site", 3) as world:
        with world.client() as client:
            client.create_bucket("home")
            assert [listing_status(world, "home", peer) for peer in range(3)] == [200] * 3
            assert world.call("DELETE", "/v1/buckets/home").status == 204
            client.restore_step("running", [], note={"percent": 40})
            client.restore_step("bucket", [HOME], note={"close": True})
        assert [listing_status(world, "home", peer) for peer in range(3)] == [503] * 3
        world.kill(0)
        wait_for_status(world, "restore_stopped", peer=1)
        succeed(world, "bucket", "set", "home", "--open", "--yes", peer=1)
        assert listing_status(world, "home", 2) == 200
        wait_for_status(world, peer=2)
