"""The features of buckets hold through WebDAV."""

import os
import shutil
import subprocess

import pytest

from tests.support.api.webhook_world import Hook
from tests.support.backup.drills import Target, backed_up, s3_of, site, succeed
from tests.support.cluster.tools import MIB, content
from tests.support.dav.client import Dav
from tests.support.s3.customer_keys import SSE_C
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

PATCH = (
    b'<propertyupdate xmlns="DAV:"><set><prop><lastmodified>7</lastmodified></prop></set></propertyupdate>'
)


@pytest.fixture(scope="module")
def peer(tmp_path_factory):
    with site(tmp_path_factory.mktemp("features") / "site") as world:
        yield world


def drive(world, name, *options):
    with world.client() as client:
        client.create_bucket(name, shards=1)
    s3_of(world).put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
    if options:
        succeed(world, "bucket", "set", name, *options)
    return Dav(world.api_url(), ":".join(world.credentials))


def set_time(dav, path):
    assert b" 200 " in dav.ask("PROPPATCH", path, PATCH).body


def copy_in(dav, path, data):
    assert [dav.ask("PUT", path, body).status for body in (b"", data)] == [201, 204]
    set_time(dav, path)
    assert dav.ask("GET", path).body == data


@pytest.mark.parametrize("option", ["--encrypt", "--compress", "--quota=1GB"])
def test_the_disks_have_no_plain_bytes_if_the_bucket_says_so(peer, tmp_path_factory, option):
    name = option[2:7]
    dav, line = drive(peer, name, option), f"the text in {name}\n".encode()
    copy_in(dav, f"{name}/small", line)
    copy_in(dav, f"{name}/large", line * 50_000)
    files = [path for path in tmp_path_factory.getbasetemp().glob("features*/**/*") if path.is_file()]
    assert any(line * 100 in path.read_bytes() for path in files) == (name == "quota")


def test_a_quota_limits_uploads_but_not_times(peer):
    dav = drive(peer, "tight", "--quota=1MB")
    copy_in(dav, "tight/a", content(1, 700_000))
    assert dav.ask("PUT", "tight/a", bytes(MIB)).status == 507
    assert dav.ask("PUT", "tight/a", iter([bytes(MIB)])).status == 507
    assert dav.ask("GET", "tight/a").body == content(1, 700_000)


def test_a_file_under_a_key_of_its_client_is_not_served(peer):
    dav, s3 = drive(peer, "hidden"), s3_of(peer)
    for data in (b"small", content(2, 100_000)):
        s3.put_object(Bucket="hidden", Key="a", Body=data, **SSE_C)
        assert [dav.ask(method, "hidden/a").status for method in ("GET", "HEAD")] == [403, 200]
        set_time(dav, "hidden/a")
        assert s3.get_object(Bucket="hidden", Key="a", **SSE_C)["Body"].read() == data


def test_each_upload_is_an_event_and_no_placeholder_a_deletion(peer):
    dav = drive(peer, "told")
    with Hook() as hook, peer.client() as client:
        hook.secret = client.create_target("hook", hook.url, local=True).secret
        rule = {"target": "hook", "events": ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]}
        client.set_notifications("told", {"rules": [rule]})
        copy_in(dav, "told/a", b"one")
        dav.ask("PUT", "told/a", b"two")
        wait_until(lambda: len(hook.told("a")) >= 3, "the events")
        assert hook.told("a") == ["ObjectCreated:Put"] * 3


def test_a_backup_follows_each_step_of_an_upload(tmp_path):
    target = Target.folder(tmp_path)
    with site(tmp_path / "first") as first:
        dav = drive(first, "saved")
        succeed(first, *target.add)
        for method, body in (("PUT", b""), ("PUT", content(3, 100_000)), ("PROPPATCH", PATCH)):
            assert dav.ask(method, "saved/a", body).status < 300
            backed_up(first)
        succeed(first, "backup", "status", "--wait")
    with site(tmp_path / "second") as second:
        succeed(second, *target.restore)
        s3 = s3_of(second)
        restored = s3.get_object(Bucket="saved", Key="a")
        assert (restored["Metadata"], restored["Body"].read()) == ({"mtime": "7"}, content(3, 100_000))
        assert len(s3.list_object_versions(Bucket="saved")["Versions"]) == 1


@pytest.mark.outside
@pytest.mark.skipif(not shutil.which("rclone"), reason="needs rclone")
def test_rclone_keeps_times(peer, tmp_path):
    dav, s3, file = drive(peer, "dated"), s3_of(peer), tmp_path / "a"
    file.write_bytes(b"text")
    os.utime(file, (5000, 5000))

    def rclone(*arguments):
        options = ["--config=", f"--webdav-url={dav.url}/dav/dated", "--webdav-vendor=owncloud"]
        return subprocess.check_output(["rclone", *options, *arguments], text=True, timeout=120).strip()

    user, secret = peer.credentials
    login = f"--webdav-user={user}", f"--webdav-pass={rclone('obscure', '--', secret)}"
    rclone(*login, "copy", file, ":webdav:")
    assert s3.head_object(Bucket="dated", Key="a")["Metadata"] == {"mtime": "5000"}
    rclone(*login, "copy", file, ":webdav:")
    assert len(s3.list_object_versions(Bucket="dated")["Versions"]) == 1
    set_time(dav, "dated/a")
    rclone(*login, "copy", ":webdav:", tmp_path / "back")
    assert (tmp_path / "back/a").stat().st_mtime == 7
