"""The recipients of shares at live peers, with every kind of credentials. `test_isolation` tries each route."""

import io
import json
import secrets
import zipfile
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError
from botocore.session import Session
from click.testing import CliRunner

from tests.support.api.steps import PASSWORD, Api
from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.s3.programs import rclone
from tests.support.waiting import wait_until
from tools.cli.root import cli


class Pair:
    """Ann has shared the folder `d/` of her bucket with Eve, to edit. Eve has a bucket of her own."""

    def __init__(self, cluster: ClusterWorld) -> None:
        self.cluster, self.api = cluster, Api(cluster)
        (self.owner, self.ann), (self.editor, self.eve) = self.api.user(), self.api.user()
        self.name, self.own_name = (f"{one}-{secrets.token_hex(4)}" for one in ("ann", "eve"))
        self.box, self.own = f"/v1/buckets/{self.name}", f"/v1/buckets/{self.own_name}"
        self.done(self.ann, "PUT", self.box, {"shards": 1})
        self.done(self.eve, "PUT", self.own, {"shards": 1})
        self.done(self.ann, "PUT", f"{self.box}/versioning", {"versioning": "enabled"})
        self.done(self.ann, "PUT", f"{self.box}/objects/d/a", b"words")
        self.id = self.share(prefix="d/", user=self.editor, edit=True)["id"]

    def ask(self, by: str, method: str, path: str, body: Any = None, peer: int = 0) -> Answer:
        sent = body if isinstance(body, bytes | None) else json.dumps(body).encode()
        return self.cluster.call(method, path, sent, {"Authorization": f"Bearer {by}"}, peer=peer)

    def done(self, by: str, method: str, path: str, body: Any = None) -> Any:
        answer = self.ask(by or ":".join(self.cluster.credentials), method, path, body)
        assert answer.status < 300, answer
        return answer.json if answer.body[:1] == b"{" else None

    def share(self, **what: Any) -> Any:
        return self.done(self.ann, "POST", "/v1/shares", {"bucket": self.name, **what})

    def reads(self, by: str = "", key: str = "d/a", peer: int = 0) -> int:
        return self.ask(by or self.eve, "GET", f"{self.box}/objects/{key}", peer=peer).status

    def versions(self, key: str) -> list[str]:
        found = self.done(self.ann, "GET", f"{self.box}/versions?prefix={key}")["versions"]
        return ["moved" if one["moved"] else "deleted" if one["marker"] else "kept" for one in found]

    def used(self, by: str) -> int:
        return int(self.done(by, "GET", "/v1/usage")["users"][0]["bytes"])

    def s3(self, peer: int = 0, **temporary: str) -> Any:
        return client_of(self.cluster, "s3", peer, temporary or self.keys)

    @property
    def keys(self) -> dict[str, str]:
        return dict(zip(("aws_access_key_id", "aws_secret_access_key"), self.eve.split(":"), strict=True))


def client_of(cluster: ClusterWorld, service: str, peer: int, keys: dict[str, str]) -> Any:
    url = f"http://127.0.0.1:{cluster.place(peer).port}"
    return Session().create_client(service, "us-east-1", endpoint_url=url, **keys)


@pytest.fixture
def pair(cluster: ClusterWorld) -> Pair:
    return Pair(cluster)


def test_a_revocation_holds_for_the_next_request_on_every_peer(pair: Pair) -> None:
    """Goal: PEOPLE-1."""
    assert [pair.reads(peer=peer) for peer in range(3)] == [200] * 3
    pair.done(pair.ann, "PATCH", f"/v1/shares/{pair.id}", {"edit": False})
    assert pair.ask(pair.eve, "PUT", f"{pair.box}/objects/d/b", b"", peer=1).status == 403
    pair.done(pair.ann, "DELETE", f"/v1/shares/{pair.id}")
    assert [pair.reads(peer=peer) for peer in range(3)] == [404] * 3


@pytest.mark.slow
def test_sessions_signed_addresses_and_temporary_keys_have_the_share_while_it_lasts(pair: Pair) -> None:
    """Goal: PEOPLE-1 and PEOPLE-3, for each kind of credentials."""
    pair.done("", "PUT", f"/v1/users/{pair.editor}/password", {"password": PASSWORD})
    session = pair.done("", "POST", "/v1/auth/login", {"user": pair.editor, "password": PASSWORD})["token"]
    paths = pair.done(
        session, "POST", "/v1/sign", {"bucket": pair.name, "objects": [{"key": "d/a"}, {"key": "a"}]}
    )["paths"]
    paths.append(pair.done(session, "POST", "/v1/archives", {"bucket": pair.name, "names": ["d/"]})["path"])
    file, outside, archive = (pair.cluster.call("GET", path, peer=1, authorised=False) for path in paths)
    assert (file.body, outside.status) == (b"words", 403)
    assert zipfile.ZipFile(io.BytesIO(archive.body)).namelist() == ["d/a"]
    policy = json.dumps({"Statement": {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}})
    role = {"RoleArn": "arn:aws:iam::0:role/any-role", "RoleSessionName": "eve", "Policy": policy}
    given = client_of(pair.cluster, "sts", 0, pair.keys).assume_role(**role)["Credentials"]
    s3 = pair.s3(
        2, aws_access_key_id=given["AccessKeyId"], aws_secret_access_key=given["SecretAccessKey"],
        aws_session_token=given["SessionToken"],
    )  # fmt: skip
    assert s3.get_object(Bucket=pair.name, Key="d/a")["Body"].read() == b"words"
    with pytest.raises(ClientError, match="AccessDenied"):
        s3.put_object(Bucket=pair.name, Key="d/a")
    pair.done(pair.ann, "DELETE", f"/v1/shares/{pair.id}")
    assert [pair.cluster.call("GET", path, peer=1, authorised=False).status for path in paths] == [404] * 3
    with pytest.raises(ClientError, match="AccessDenied"):
        s3.get_object(Bucket=pair.name, Key="d/a")


def test_an_editor_moves_nothing_beyond_the_owners_reach(pair: Pair) -> None:
    """Goal: PEOPLE-4. A rename takes the version along; into another bucket, or towards an expiry, it is a deletion."""
    rules = [
        {"id": "hidden", "filter": {"prefix": "d/tmp/"}, "expire": {"days": 1}, "expire_old": {"days": 1}}
    ]
    pair.done(pair.ann, "PUT", f"{pair.box}/lifecycle", {"rules": rules})
    for key, target, left in (
        ("d/a", {"to_key": "d/b"}, ["moved"]),
        ("d/b", {"to_key": "d/tmp/b"}, ["deleted", "kept"]),
        ("d/tmp/b", {"to_bucket": pair.own_name}, ["deleted", "kept"]),
    ):
        assert pair.done(pair.eve, "POST", f"{pair.box}/move", {"key": key, "rename": True, **target})[
            "removed"
        ]
        assert pair.versions(key) == left


@pytest.mark.slow
def test_what_an_editor_stores_counts_for_the_maker(pair: Pair) -> None:
    """Goal: PEOPLE-6, in every way to store, and PEOPLE-5: the refusal tells no total."""
    pair.done(pair.eve, "PUT", f"{pair.own}/objects/k", b"x" * 1000)
    pair.done(pair.eve, "PUT", f"{pair.own}/objects/l", b"x" * 100)
    pair.done("", "PATCH", f"/v1/users/{pair.editor}", {"limits": {"bytes": 1100}})
    pair.done("", "PATCH", f"/v1/users/{pair.owner}", {"limits": {"bytes": 7777}})
    pair.done(pair.eve, "PUT", f"{pair.box}/objects/d/put", b"x" * 1000)
    path = f"{pair.box}/uploads/d/parts"
    path += "?upload=" + pair.done(pair.eve, "POST", path)["upload"]
    pair.done(pair.eve, "PUT", f"{path}&part=1", b"x" * 1000)
    assert pair.done(pair.ann, "GET", "/v1/uploads")["uploads"] == []
    assert len(pair.done(pair.eve, "GET", f"{pair.box}/uploads?prefix=d/")["uploads"]) == 1
    assert len(pair.done(pair.eve, "GET", path)["parts"]) == 1
    pair.done(pair.eve, "POST", path, {})
    pair.s3().copy_object(Bucket=pair.name, Key="d/copy", CopySource=f"{pair.own_name}/k")
    pair.done(
        pair.eve,
        "POST",
        f"{pair.own}/move",
        {"key": "k", "to_bucket": pair.name, "to_key": "d/k", "rename": True},
    )
    pair.s3().copy_object(Bucket=pair.own_name, Key="back", CopySource=f"{pair.name}/d/a")
    wait_until(lambda: (pair.used(pair.ann), pair.used(pair.eve)) == (4005, 105), "the bytes are counted")
    refused = pair.ask(pair.eve, "PUT", f"{pair.box}/objects/d/large", b"x" * 5000)
    assert refused.code == "QuotaExceeded" and not any(map(str.isdigit, refused.message))


@pytest.mark.slow
def test_a_shared_file_shows_no_upload_or_rule_beside_it(pair: Pair) -> None:
    """Goal: PEOPLE-5, for the cursors of uploads and for the headers that name lifecycle rules."""
    rules = [{"id": "hidden", "expire": {"days": 9}, "abort_uploads": {"days": 9}}]
    pair.done(pair.ann, "PUT", f"{pair.box}/lifecycle", {"rules": rules})
    pair.done(pair.ann, "PUT", f"{pair.box}/objects/f", b"")
    pair.share(key="f", user=pair.editor, edit=True)
    upload = pair.done(pair.ann, "POST", f"{pair.box}/uploads/f-hidden")["upload"]
    s3 = pair.s3()
    told = [s3.create_multipart_upload(Bucket=pair.name, Key="f"), s3.head_object(Bucket=pair.name, Key="f")]
    told.append(s3.list_multipart_uploads(Bucket=pair.name, Prefix="f"))
    assert "hidden" not in str(told) and len(told[-1]["Uploads"]) == 1
    later = s3.list_multipart_uploads(Bucket=pair.name, Prefix="f", KeyMarker="f-", UploadIdMarker=upload)
    assert "Uploads" not in later


@pytest.mark.slow
def test_links_and_shares_follow_an_editors_rename_untold(pair: Pair) -> None:
    """Goal: PEOPLE-5, and GUEST-5 for what an editor announces."""
    name, viewer = pair.api.user()
    pair.share(key="d/a", user=name)
    moves = {"bucket": pair.name, "stage": "begin", "steps": [{"key": "d/a", "to_key": "d/b"}]}
    assert pair.ask(viewer, "POST", "/v1/shares/moves", moves).status == 403
    outwards = moves | {"steps": [{"key": "d/", "to_key": "other/"}]}
    assert pair.ask(pair.eve, "POST", "/v1/shares/moves", outwards).status == 403
    assert pair.done(pair.eve, "POST", "/v1/shares/moves", moves) == {"shares": []}
    pair.done(pair.eve, "POST", f"{pair.box}/move", {"key": "d/a", "to_key": "d/b", "rename": True})
    pair.done(pair.eve, "PUT", f"{pair.box}/objects/d/a", b"another")
    assert [pair.reads(viewer, key, peer=1) for key in ("d/a", "d/b")] == [403, 200]


def test_an_editor_leads_no_share_to_a_name_that_another_share_lends(pair: Pair) -> None:
    """Goal: PEOPLE-7. Eve must keep nothing of `lent/`, neither by her own share nor by a friend's."""
    name, friend = pair.api.user()
    pair.done(pair.ann, "PUT", f"{pair.box}/objects/d/stays", b"")
    pair.share(key="d/a", user=name)
    lent = pair.share(prefix="lent/", user=pair.editor, edit=True)["id"]

    def announce(key: str, to_key: str) -> int:
        moves = {"bucket": pair.name, "stage": "begin", "steps": [{"key": key, "to_key": to_key}]}
        return pair.ask(pair.eve, "POST", "/v1/shares/moves", moves).status

    assert announce("d/", "lent/") == 403
    whole = pair.share(prefix="", user=pair.editor, edit=True)["id"]
    assert announce("d/", "free/") == 403
    pair.done(pair.ann, "DELETE", f"/v1/shares/{whole}")
    assert announce("d/a", "lent/a") == 200
    pair.done(pair.eve, "POST", f"{pair.box}/move", {"key": "d/a", "to_key": "lent/a", "rename": True})
    pair.done(pair.ann, "DELETE", f"/v1/shares/{lent}")
    assert [pair.reads(one, "lent/a") for one in (pair.eve, friend)] == [403, 404]


@pytest.mark.slow
def test_a_share_ends_with_its_makers_rights_and_revives_no_link(pair: Pair) -> None:
    """Goal: PEOPLE-2. The bucket goes to Eve, who shares it back: what Ann had made must not work by that share."""
    name, viewer = pair.api.user()
    pair.share(prefix="d/", user=name)
    link = "/s/" + pair.share(key="d/a")["url"].rpartition("/")[2]
    for state, status in (("disabled", 404), ("active", 200)):
        pair.done("", "PATCH", f"/v1/users/{pair.owner}", {"state": state})
        assert pair.reads(viewer) == status
    pair.done("", "PATCH", pair.box, {"tenant": pair.editor})
    pair.done(pair.eve, "POST", "/v1/shares", {"bucket": pair.name, "prefix": "", "user": pair.owner})
    assert [pair.reads(one, peer=1) for one in (pair.ann, viewer)] == [200, 404]
    assert pair.cluster.call("GET", link, authorised=False).status == 404


def test_du_counts_the_current_versions_of_a_shared_folder(pair: Pair, tmp_path: Path) -> None:
    pair.done(pair.ann, "PUT", f"{pair.box}/objects/d/a", b"new")
    access, secret = pair.eve.split(":")
    environment = {"ATOLL_ACCESS_KEY": access, "ATOLL_SECRET_KEY": secret}
    environment |= {"ATOLL_ENDPOINT": pair.cluster.api_url(), "ATOLL_CONFIG_HOME": str(tmp_path)}
    folder, whole = (
        CliRunner().invoke(cli, ["du", pair.name + path], env=environment) for path in ("/d", "")
    )
    assert folder.stdout.split() == ["3", "B", "2", "objects", f"{pair.name}/d/"], "a and the marker"
    assert whole.exit_code and not whole.stdout


def test_rclone_reads_a_shared_file_and_sees_nothing_beside_it(pair: Pair, tmp_path: Path) -> None:
    """Goal: PEOPLE-5, in the listing of the file's folder."""
    shared = ["e/b", "e/gone", "e/x", "top"]
    for key in (*shared, "e/", "e/a", "e/b/c", "e/bb", "e/z"):
        pair.done(pair.ann, "PUT", f"{pair.box}/objects/{key}", key.encode())
    for key in shared:
        pair.share(key=key, user=pair.editor)
    pair.done(pair.ann, "DELETE", f"{pair.box}/objects/e/gone")
    s3 = pair.s3()
    for operation in ("list_objects", "list_objects_v2"):
        pages = list(
            s3.get_paginator(operation).paginate(Bucket=pair.name, Prefix="e/", Delimiter="/", MaxKeys=1)
        )
        assert [[one["Key"] for one in page["Contents"]] for page in pages] == [["e/b"], ["e/x"]]
    top = s3.list_objects_v2(Bucket=pair.name, Delimiter="/")
    assert [one["Key"] for one in top["Contents"]] == ["top"] and "CommonPrefixes" not in top
    for prefix, delimiter in (("e/", ""), ("e/", "b"), ("e", "/"), ("e/b/", "/")):
        with pytest.raises(ClientError, match="AccessDenied"):
            s3.list_objects_v2(Bucket=pair.name, Prefix=prefix, Delimiter=delimiter)
    program = rclone(pair.cluster, tmp_path)
    program.environment |= {name.upper(): value for name, value in pair.keys.items()}
    assert program.run("cat", f"atoll:{pair.name}/e/b") == "e/b"
    program.run("copy", f"atoll:{pair.name}/top", tmp_path)
    assert (tmp_path / "top").read_text() == "top"
