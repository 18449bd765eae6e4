"""Commands say who will see what they store, and leave no share to the next file of its name."""

import json
from datetime import UTC, datetime
from pathlib import Path

import pytest

from atoll.client import Client
from atoll.errors import Unavailable
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld


@pytest.fixture
def atoll(cluster: ClusterWorld, bucket: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Atoll:
    """The folder in/ of the bucket is shared with the user of-BUCKET."""
    runner = Atoll(tmp_path, monkeypatch)
    runner.use_real(cluster, 0)
    (tmp_path / "tree/in").mkdir(parents=True)
    (tmp_path / "tree/in/diary").write_text("dear")
    with cluster.client() as client:
        client.create_user(f"of-{bucket}")
        client.put(bucket, "in/a", b"a")
        client.share_with(bucket, prefix="in/", user=f"of-{bucket}")
    return runner


def said(atoll: Atoll, line: str, stdin: bytes = b"") -> str:
    ran = atoll(*line.split(), stdin=stdin)
    assert ran.code == 0, ran.err
    return ran.err


def test_every_way_into_a_shared_folder_names_the_recipient_once(atoll: Atoll, bucket: str) -> None:
    sees = f"user of-{bucket} will see what you store"
    said(atoll, f"bucket versioning {bucket} --enable")
    then = datetime.now(UTC).isoformat()
    for line, expected in (
        ("sync -n ./tree B/", sees),
        ("put -r ./tree B/", sees),
        ("put ./tree/in/diary B/inner", None),
        ("cp B/inner B/in/", sees),
        ("cp -r B/in B/out", None),
        ("cp -r B/out B/in", sees),
        ("mv --rename B/inner B/in/moved", sees),
        ("rm B/in/moved", None),
        ("restore B/in/moved", sees),
        ("rm B/in/a", None),
        ("restore -r B/", sees),
        ("sync --delete ./tree B/", None),
        (f"rewind -y B/in/a --to {then}", sees),
        ("mv -r --rename B/in B/new", f"of-{bucket} will still see"),
    ):
        err = said(atoll, line.replace("B/", f"{bucket}/"))
        assert err.count(expected) == 1 if expected else "note:" not in err, (line, err)


def test_a_link_that_only_receives_is_not_said_to_show_moved_files(atoll: Atoll, bucket: str) -> None:
    said(atoll, f"share {bucket}/in/ --receive 1MB")
    assert "whoever has it can still use it" in said(atoll, f"mv -r --rename {bucket}/in {bucket}/new")


def test_links_groups_and_policies_are_named(cluster: ClusterWorld, atoll: Atoll, bucket: str) -> None:
    other = f"arn:aws:iam::of-{bucket}:root"
    statements = [
        {
            "Effect": "Allow",
            "Principal": who,
            "Action": "s3:GetObject",
            "Resource": f"arn:aws:s3:::{bucket}/{keys}",
        }
        for who, keys in (("*", "[www]/*.html"), ({"AWS": other}, "partner/*"))
    ]
    with cluster.client() as client:
        client.set_group(bucket)
        client.share_with(bucket, prefix="team/", group=bucket)
        client.put(bucket, "file", b"x")
        client.share(bucket, "file")
        client.set_bucket_setting(bucket, "policy", {"policy": json.dumps({"Statement": statements})})
    for key, who in {
        "team/a": f"group operators/{bucket}",
        "file": "link",
        "[www]/a.html": "public",
        "partner/a": other,
    }.items():
        assert who in said(atoll, f"put - {bucket}/{key}")
    for key in ("file2", "[www]/a.txt"):
        assert "note:" not in said(atoll, f"put - {bucket}/{key}")


@pytest.mark.parametrize("line", ["rm -ry B/in", "mv -r B/in B/out", "sync -y --delete B-copy/none B/"])
def test_a_share_ends_with_its_folder(cluster: ClusterWorld, atoll: Atoll, bucket: str, line: str) -> None:
    with cluster.client() as client:
        client.create_bucket(f"{bucket}-copy")
        said(atoll, line.replace("B", bucket))
        assert "note:" not in said(atoll, f"put - {bucket}/in/a")
        assert [share.files_gone for share in client.shares(people=True, bucket=bucket)] == [True]


@pytest.mark.parametrize("source", ["./tree", "B-copy"])
def test_a_sync_keeps_the_share_of_a_folder_that_its_source_has(
    cluster: ClusterWorld, atoll: Atoll, bucket: str, source: str
) -> None:
    with cluster.client() as client:
        client.create_bucket(f"{bucket}-copy")
        client.put(f"{bucket}-copy", "in/diary", b"dear")
        said(atoll, f"sync --delete {source.replace('B', bucket)} {bucket}/")
        assert [entry.key for entry in client.list(bucket)] == ["in/", "in/diary"]
        assert [share.files_gone for share in client.shares(people=True, bucket=bucket)] == [False]


def test_a_put_warns_and_goes_on_if_the_shares_cannot_be_read(
    atoll: Atoll, bucket: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def unavailable(*arguments: object, **named: object) -> None:
        raise Unavailable("2 of 3 peers are down")

    monkeypatch.setattr(Client, "shares", unavailable)
    assert "warning: cannot find out" in said(atoll, f"put - {bucket}/in/b")
