"""`atoll share` and the clients' methods behind it, against real peers."""

import asyncio
from datetime import timedelta
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from atoll.client import AsyncClient, Client
from atoll.errors import Conflict, NotFound
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld


@pytest.fixture
def atoll(cluster: ClusterWorld, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Atoll:
    runner = Atoll(tmp_path, monkeypatch)
    runner.use_real(cluster, 0)
    return runner


def test_the_share_command_creates_lists_and_revokes_links(
    cluster: ClusterWorld, bucket: str, atoll: Atoll
) -> None:
    """Goal: `atoll share TARGET` makes a link to an object, folder or bucket and prints only the link. It can be listed, and
    revoked by its address or id."""
    for key in ("a.txt", "dir/b.txt"):
        cluster.call("PUT", f"/v1/buckets/{bucket}/objects/{key}", b"x")
    told = atoll("share", f"{bucket}/a.txt", "--downloads", "3", "--for", "2h", "-o", "json").json
    (link,) = atoll("share", f"{bucket}/dir").lines
    assert cluster.call("GET", urlsplit(link).path, authorised=False).json["objects"][0]["key"] == "b.txt"
    mine = {one["id"]: one for one in atoll("share", "list", "-o", "json").json if one["bucket"] == bucket}
    (other,) = mine.keys() - {told["id"]}
    assert mine[other]["prefix"] == "dir/" and urlsplit(mine[other]["url"]).path == urlsplit(link).path
    assert (mine[told["id"]]["key"], mine[told["id"]]["downloads"], mine[told["id"]]["used"]) == (
        "a.txt",
        3,
        0,
    )
    assert atoll("share", "revoke", link, told["id"]).code == 0
    assert bucket not in atoll("share", "list").out
    assert atoll("share", f"{bucket}/none").code == 3


def test_the_share_command_shares_with_people_and_lists_both_directions(
    cluster: ClusterWorld, bucket: str, atoll: Atoll, tmp_path: Path
) -> None:
    bob = f"of-{bucket}"
    with cluster.client() as client:
        client.put(bucket, "dir/a", b"x")
        client.create_user(bob, email=f"{bob}@example.org")
        key = client.create_access_key(user=bob)
    (tmp_path / "secret").write_text(str(key.secret_key))
    as_bob = ("--access-key", key.access_key, "--secret-key-file", str(tmp_path / "secret"))
    (id,) = atoll("share", f"{bucket}/dir", "--with", f"{bob}@example.org", "--for", "1d").lines
    refused = atoll("share", f"{bucket}/dir", "--with", bob, "--edit")
    assert refused.code == 6 and f"`atoll bucket versioning {bucket} --enable`" in refused.err
    assert atoll("bucket", "versioning", bucket, "--enable").code == 0
    told = atoll("share", f"{bucket}/dir", "--with", bob, "--edit", "-o", "json").json
    assert (told["id"], told["to"], told["edit"]) == (id, {"user": bob}, True) and told["expires"]
    assert atoll("mv", "--rename", "-r", f"{bucket}/dir", f"{bucket}/new").code == 0
    assert f"with {bob} to edit" in atoll("share", "list").out
    assert atoll("share", "list", *as_bob).lines[1].split()[-5:] == [
        f"{bucket}/new/",
        "from",
        "root",
        "to",
        "edit",
    ]
    assert not atoll("share", "list", "-o", "name", *as_bob).out
    assert atoll("share", f"{bucket}/new", "--with", "group:none").code == 3
    assert atoll("share", "revoke", id).code == 0
    assert not atoll("share", "list", "-o", "json", *as_bob).json


def test_a_link_that_receives_is_listed_with_what_has_arrived(
    cluster: ClusterWorld, bucket: str, atoll: Atoll
) -> None:
    (link,) = atoll("share", f"{bucket}/new", "--receive", "2KB").lines
    assert cluster.call("PUT", f"{urlsplit(link).path}/a.txt", b"hello", authorised=False).status == 201
    assert atoll("cat", f"{bucket}/new/a.txt").out == "hello"
    assert "received 5 B of 2" in atoll("share", "list").out
    assert atoll("share", "revoke", link).code == 0
    assert atoll("share", f"{bucket}/new/", "--receive", "none").code == 2
    assert bucket not in atoll("share", "list").out


def test_python_clients_create_list_and_revoke_links(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: both clients create and list links, and the asynchronous one revokes a link that the blocking one made."""
    with cluster.client() as client:
        client.put(bucket, "k", b"x")
        made = client.share(bucket, "k", life=None, password="correct horse")
        assert made.expires is None and made.password and made in client.shares()

    async def scenario() -> None:
        access, secret = cluster.credentials
        async with AsyncClient(cluster.api_url(1), access_key=access, secret_key=secret) as client:
            other = await client.share(bucket, prefix="", life=timedelta(days=1))
            assert other.expires is not None and other.prefix == ""
            await client.revoke_share(made.id)
            with pytest.raises(NotFound):
                await client.revoke_share(made.url)
            assert [one for one in await client.shares() if one.bucket == bucket] == [other]

    asyncio.run(scenario())


def test_links_follow_mv_with_rename_and_one_that_cannot_is_named(
    cluster: ClusterWorld, bucket: str, atoll: Atoll
) -> None:
    for key in ("a.txt", "dir/b.txt", "dir/sub/c.txt", "new/sub/private.txt"):
        cluster.call("PUT", f"/v1/buckets/{bucket}/objects/{key}", key.encode())
    file, below, merged = (
        urlsplit(atoll("share", f"{bucket}/{key}").lines[0]).path
        for key in ("a.txt", "dir/b.txt", "dir/sub/")
    )
    assert atoll("mv", "--rename", f"{bucket}/a.txt", f"{bucket}/z.txt").code == 0
    moved = atoll("mv", "--rename", "-r", f"{bucket}/dir", f"{bucket}/new")
    assert moved.code == 0 and f"your link to {bucket}/dir/sub/ cannot follow" in moved.err
    answers = [cluster.call("GET", path, authorised=False) for path in (file, below, merged)]
    assert (answers[0].body, answers[1].body, answers[2].status) == (b"a.txt", b"dir/b.txt", 410)


def test_restore_works_in_a_bucket_with_too_many_links_to_list(
    cluster: ClusterWorld, bucket: str, atoll: Atoll, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: object, **__: object) -> None:
        raise Conflict("too many links", code="TooManyLinks", status=409)

    assert atoll("bucket", "versioning", bucket, "--enable").code == 0
    with cluster.client() as client:
        client.put(bucket, "a", b"kept")
        client.delete(bucket, "a")
    monkeypatch.setattr(Client, "shares", refuse)
    assert atoll("restore", f"{bucket}/a").code == 0
    assert atoll("cat", f"{bucket}/a").out == "kept"


def test_restore_revives_the_links_that_a_deletion_has_ended(
    cluster: ClusterWorld, bucket: str, atoll: Atoll
) -> None:
    """Goal: also GUEST-5. A later file of the same name revives nothing."""
    assert atoll("bucket", "versioning", bucket, "--enable").code == 0
    keys, names = ("dir/a", "dir/b", "file", "taken"), ("dir/", "file", "taken")
    with cluster.client() as client:
        for key in keys:
            client.put(bucket, key, b"shared")
        links = [urlsplit(atoll("share", f"{bucket}/{name}").lines[0]).path for name in names]
        client.announce_moves(bucket, dict.fromkeys(names), "begin")
        for key in (*keys, "dir/a"):
            client.delete(bucket, key)
        client.put(bucket, "taken", b"private")
        client.delete(bucket, "taken")
    assert sum("files gone" in line for line in atoll("share", "list").lines if bucket in line) == 3
    for what in (("-r", f"{bucket}/dir"), (f"{bucket}/file",), (f"{bucket}/taken",)):
        assert atoll("restore", *what).code == 0
    assert [cluster.call("GET", link, authorised=False).status for link in links] == [200, 200, 410]
    assert [atoll("cat", f"{bucket}/{key}").out for key in keys] == ["shared"] * 3 + ["private"]
