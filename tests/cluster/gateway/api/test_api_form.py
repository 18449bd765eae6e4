"""Uploads by HTML form: with curl, and with malformed forms."""

import asyncio
import base64
import hashlib
import os
import subprocess
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from aiohttp import StreamReader
from multidict import CIMultiDict

from atoll.base.etag import etag_of
from atoll.errors import AtollError, Full, Unavailable, UnknownOutcome
from peer.gateway.api.context import OPERATIONS, Call
from peer.gateway.api.data.forms import upload_form
from peer.gateway.http.accounting import Requests
from peer.gateway.http.bodies import Transfers
from peer.gateway.http.limits import HttpLimits
from peer.identity.accounts.principal import ROOT
from tests.support.cluster.tools import curl
from tests.support.cluster.world import Answer, ClusterWorld

CHUNK = 64 * 1024  # of the shared cluster
TYPE = {"Content-Type": "multipart/form-data; boundary=BOUND"}


@pytest.mark.parametrize(
    "name",
    ["plain.bin", "with space.txt", "caf\u00e9 \U0001f980.txt", 'quo"te;semi=.txt', "%41.txt", "back\\slash"],
)
def test_a_file_uploaded_and_downloaded_by_curl_keeps_its_name_and_bytes(
    cluster: ClusterWorld, bucket: str, tmp_path: Path, name: str
) -> None:
    """Goal: a file uploaded by `curl -F` is stored under its name, and `curl -OJ` downloads the same bytes. The download
    keeps the name unless that has a quote, a percent sign or a backslash."""
    content = os.urandom(3 * CHUNK + 1)
    (tmp_path / "up").mkdir()
    (tmp_path / "down").mkdir()
    (tmp_path / "up" / name).write_bytes(content)
    escaped = name.replace("\\", "\\\\").replace('"', '\\"')
    base = f"{cluster.api_url(0)}/v1/buckets/{bucket}"
    for manner in ([], ["--form-escape"]):  # curl sends a quote as %22, or with this option as \"
        curl(cluster, *manner, "-F", f'file=@"{escaped}"', f"{base}/upload", cwd=tmp_path / "up")
    listed = cluster.call("GET", f"/v1/buckets/{bucket}/objects").json["objects"]
    assert [(entry["key"], entry["size"], entry["etag"]) for entry in listed] == [
        (name, len(content), etag_of(content, CHUNK))
    ]
    key = "".join(
        c if c.isascii() and c.isalnum() else "".join(f"%{b:02X}" for b in c.encode()) for c in name
    )
    curl(cluster, "-OJ", f"{cluster.api_url(1)}/v1/buckets/{bucket}/objects/{key}", cwd=tmp_path / "down")
    found = {path.name: path.read_bytes() == content for path in (tmp_path / "down").iterdir()}
    if set(name) & set('"%\\'):
        assert list(found.values()) == [True]  # curl changes these names
    else:
        assert found == {name: True}


def test_curl_gets_100_continue_and_sends_no_body_for_a_refused_put(
    cluster: ClusterWorld, bucket: str, tmp_path: Path
) -> None:
    """Goal: `curl -T` gets the 100 Continue that it waits for. If the put is refused, curl does not send the body."""
    content = os.urandom(20 * CHUNK)
    (tmp_path / "f").write_bytes(content)
    url = f"{cluster.api_url(0)}/v1/buckets/{bucket}/objects/dir/f"
    timing = ["--expect100-timeout", "20", "-H", "Expect: 100-continue", "-w", "%{size_upload}"]
    assert curl(cluster, "-T", "f", *timing, url, cwd=tmp_path).endswith(b"%d" % len(content))
    curl(cluster, "-o", "back", url, cwd=tmp_path)
    assert (tmp_path / "back").read_bytes() == content
    missing = subprocess.run(
        ["curl", "-s", "-H", f"Authorization: {cluster.authorization}", "-T", "f", *timing,
         f"{cluster.api_url(0)}/v1/buckets/missing-one/objects/f"],
        cwd=tmp_path, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert "NoSuchBucket" in missing.stdout and missing.stdout.endswith("}0")


def test_every_file_of_a_form_is_stored_under_the_prefix(
    cluster: ClusterWorld, bucket: str, tmp_path: Path
) -> None:
    """Goal: every file of a form becomes an object whose key begins with the prefix, with the content type that the client
    gave."""
    for name, size in (("empty", 0), ("small", 10), ("large", 2 * CHUNK)):
        (tmp_path / name).write_bytes(os.urandom(size))
    fields = [
        "-F",
        "file=@empty",
        "-F",
        "comment=hello",
        "-F",
        "file=@small;type=text/x-small",
        "-F",
        "file=@large",
    ]
    curl(cluster, *fields, f"{cluster.api_url(2)}/v1/buckets/{bucket}/upload?prefix=in/here%2F", cwd=tmp_path)
    listed = cluster.call("GET", f"/v1/buckets/{bucket}/objects").json["objects"]
    assert [(entry["key"], entry["size"]) for entry in listed] == [
        ("in/here/empty", 0), ("in/here/large", 2 * CHUNK), ("in/here/small", 10),
    ]  # fmt: skip
    assert listed[2]["content_type"] == "text/x-small"
    for entry in listed:
        got = cluster.call("GET", f"/v1/buckets/{bucket}/objects/{entry['key']}", peer=1)
        assert got.body == (tmp_path / entry["key"].rpartition("/")[2]).read_bytes()


def form(*parts: bytes, end: bytes = b"--BOUND--\r\n") -> bytes:
    return b"".join(b"--BOUND\r\n" + part + b"\r\n" for part in parts) + end


def field(name: bytes, filename: bytes, content: bytes, *headers: bytes) -> bytes:
    """One part of a form with a file."""
    head = b'Content-Disposition: form-data; name="%s"; filename="%s"\r\n' % (name, filename)
    return head + b"".join(header + b"\r\n" for header in headers) + b"\r\n" + content


BAD_FORMS = {
    "empty": b"",
    "no boundary": b"hello",
    "not ended": form(field(b"file", b"k", b"x" * 100), end=b""),
    "cut in a field": form(field(b"file", b"k", b"x" * 100))[:-30],
    "no file": form(field(b"other", b"k", b"x")),
    "no name": form(field(b"file", b"", b"x")),
    "short field": form(field(b"file", b"k", b"x" * 10, b"Content-Length: 1000")),
    "long field": form(field(b"file", b"k", b"x" * 10, b"Content-Length: 5")),
    "bad length": form(field(b"file", b"k", b"x" * 10, b"Content-Length: ten")),
    "encoded": form(field(b"file", b"k", b"eA==", b"Content-Transfer-Encoding: base64")),
    "long key": form(field(b"file", b"k" * 1025, b"x")),
    "bad header": form(b"no colon here\r\n\r\nx"),
    "bad name": form(field(b"file", b"\xff\xfe", b"x")),
}


def upload(cluster: ClusterWorld, bucket: str, body: bytes, **headers: str) -> Answer:
    sent = TYPE | {name.replace("_", "-"): value for name, value in headers.items()}
    return cluster.call("POST", f"/v1/buckets/{bucket}/upload", body, sent)


@pytest.mark.parametrize("what", BAD_FORMS)
def test_a_malformed_or_truncated_form_stores_nothing(cluster: ClusterWorld, bucket: str, what: str) -> None:
    """Goal: a form that is malformed or cut off gets 400, and nothing is stored."""
    answer = upload(cluster, bucket, BAD_FORMS[what])
    assert answer.status == 400, answer
    assert answer.code in ("MalformedForm", "InvalidArgument", "IncompleteBody", "KeyTooLongError")
    assert cluster.call("GET", f"/v1/buckets/{bucket}/objects").json["objects"] == []


def test_the_error_for_a_refused_field_names_the_objects_stored_before_it(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: if a field of a form is refused, the error names the objects that were stored before it."""
    answer = upload(cluster, bucket, form(field(b"file", b"first", b"1"), field(b"file", b"k" * 1025, b"2")))
    assert (answer.status, answer.code) == (400, "KeyTooLongError")
    assert "stored before it: 'first'" in answer.message
    assert cluster.call("GET", f"/v1/buckets/{bucket}/objects/first").body == b"1"


def test_a_form_with_if_none_match_skips_and_lists_existing_keys(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: with `If-None-Match: *` a form replaces no object, and the answer lists the existing keys. If the form is
    repeated with its operation id, as after a lost answer, it gets the same answer from another peer."""
    cluster.call("PUT", f"/v1/buckets/{bucket}/objects/there", b"old")
    body = form(field(b"file", b"there", b"new"), field(b"file", b"fresh", b"1"))
    new_only = TYPE | {"If-None-Match": "*", "x-atoll-operation": "00112233445566ff"}
    for peer in range(2):
        answer = cluster.call("POST", f"/v1/buckets/{bucket}/upload", body, new_only, peer=peer)
        assert answer.status == 200 and answer.json["taken"] == ["there"]
        assert [one["key"] for one in answer.json["objects"]] == ["fresh"]
    assert cluster.call("GET", f"/v1/buckets/{bucket}/objects/there").body == b"old"
    assert upload(cluster, bucket, body, if_none_match="*").status == 412
    assert upload(cluster, bucket, body, if_match="*").status == 400
    assert upload(cluster, bucket, body).json["objects"][0]["key"] == "there"


def test_a_field_with_if_match_replaces_only_that_object(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: a field's condition holds for that field alone, and a repeated form gets the same answer."""
    objects = f"/v1/buckets/{bucket}/objects"
    shown = cluster.call("PUT", f"{objects}/same", b"old").json["etag"]
    cluster.call("PUT", f"{objects}/plain", b"old")
    cluster.call("PUT", f"{objects}/edited", b"edited")
    condition = f'If-Match: "{shown}"'.encode()
    fields = [field(b"file", name, b"newer", condition) for name in (b"same", b"edited", b"gone")]
    body = form(*fields, field(b"file", b"plain", b"newer"))
    for _ in range(2):
        answer = upload(cluster, bucket, body, if_none_match="*", x_atoll_operation="00112233445566ff")
        assert answer.json["taken"] == ["edited", "gone", "plain"]
    sizes = {one["key"]: one["size"] for one in cluster.call("GET", objects).json["objects"]}
    assert sizes == {"edited": 6, "plain": 3, "same": 5}
    assert upload(cluster, bucket, form(*fields)).status == 412
    assert upload(cluster, bucket, form(field(b"file", b"same", b"x", b'If-Match: "'))).status == 400


def test_files_are_listed_in_the_forms_order_and_the_last_of_a_name_wins(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: all files of a form are stored whole and listed in its order. Of two files with one name the later one
    remains."""
    sizes = [(at * 7919) % 3000 if at % 10 else 100_000 + at for at in range(60)]
    files = {b"%d" % at: os.urandom(size) for at, size in enumerate(sizes)}
    fields = [field(b"file", name, content) for name, content in files.items()]
    answer = upload(cluster, bucket, form(*fields, field(b"file", b"7", b"later")))
    assert [one["key"].encode() for one in answer.json["objects"]] == [*files, b"7"]
    for name, content in (files | {b"7": b"later"}).items():
        assert cluster.call("GET", f"/v1/buckets/{bucket}/objects/{name.decode()}", peer=1).body == content


def test_a_file_that_does_not_match_its_content_digest_is_refused(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: a field that does not match its Content-Digest is refused and not stored."""
    digest = base64.b64encode(hashlib.sha256(b"right").digest())
    for content, status in ((b"wrong", 400), (b"right", 200)):
        sent = form(field(b"file", b"k", content, b"Content-Digest: sha-256=:%s:" % digest))
        assert upload(cluster, bucket, sent).status == status
    assert cluster.call("GET", f"/v1/buckets/{bucket}/objects/k").body == b"right"


def test_a_field_has_its_own_metadata_and_the_listing_its_time(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: of a field's headers only x-atoll-meta-* become metadata. A time that is none, or unset, is not shown."""
    shown = {
        "mtime: 1556971201.123456789": "2019-05-04T12:00:01.123456Z",
        "mtime: 1556971201.12": "2019-05-04T12:00:01.120000Z",
        "mtime: -1.5": "1969-12-31T23:59:58.500000Z",
        "s3cmd-attrs: uid:0/mtime:86400/md5:00": "1970-01-02T00:00:00.000000Z",
        **dict.fromkeys(
            ("mtime: yesterday", "mtime: -62135596800", "mtime: -99999999999", "mtime: 1e9", "who: me")
        ),
    }
    fields = [
        field(b"file", b"%d" % at, b"x", b"X-Atoll-Meta-" + one.encode()) for at, one in enumerate(shown)
    ]
    assert upload(cluster, bucket, form(*fields)).status == 200
    listed = cluster.json_of(f"/v1/buckets/{bucket}/objects?metadata=true")["objects"]
    assert {": ".join(*one["metadata"].items()): one.get("changed") for one in listed} == shown
    assert "Content-Disposition" not in cluster.call("GET", f"/v1/buckets/{bucket}/objects/0").headers
    for bad in (b"x-atoll-meta-atoll-http-expires: 0", b"x-atoll-meta-long: " + b"x" * 2048):
        assert upload(cluster, bucket, form(field(b"file", b"bad", b"x", bad))).status == 400
    assert cluster.call("GET", f"/v1/buckets/{bucket}/objects/bad").status == 404


def test_a_wrong_content_type_bucket_or_parameter_stores_nothing(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: other content types, missing buckets and unknown parameters are refused, and nothing is stored."""
    good = form(field(b"file", b"k", b"x"))
    for kind in ("application/json", "multipart/form-data", ""):
        answer = cluster.call("POST", f"/v1/buckets/{bucket}/upload", good, {"Content-Type": kind})
        assert answer.status == 400, kind
    assert cluster.call("POST", "/v1/buckets/missing-one/upload", good, TYPE).code == "NoSuchBucket"
    assert cluster.call("POST", f"/v1/buckets/{bucket}/upload?key=k", good, TYPE).code == "InvalidArgument"
    assert cluster.call("GET", f"/v1/buckets/{bucket}/objects").json["objects"] == []
    assert upload(cluster, bucket, good).status == 200


@pytest.mark.parametrize("kind", [Unavailable, UnknownOutcome, Full])
def test_an_error_of_the_cluster_names_the_objects_stored_before_it(kind: type[AtollError]) -> None:
    """Goal: an error of the cluster, such as a full disk, names the objects of the form that were stored before it, and
    keeps its code and status."""

    class Objects:
        """Stores `room` objects, then raises `kind`."""

        def __init__(self, room: int) -> None:
            self.room = room

        async def write(self, bucket: str, key: bytes, body: Any, put: Any) -> Any:
            while await body.read():
                pass
            self.room -= 1
            if self.room < 0:
                raise kind("it broke")
            return SimpleNamespace(size=1, etag="e")

    async def answer(room: int) -> AtollError:
        content = StreamReader(Mock(_reading_paused=False), 2**16, loop=asyncio.get_running_loop())
        part = 'Content-Disposition: form-data; name="file"; filename="{}"\r\n\r\nx\r\n'
        content.feed_data(
            "".join(f"--BOUND\r\n{part.format(name)}" for name in "ab").encode() + b"--BOUND--\r\n"
        )
        content.feed_eof()
        request: Any = Mock(headers=CIMultiDict(TYPE), content=content, content_length=None)
        objects: Any = Objects(room)
        transfers = Transfers(objects, Requests("api", OPERATIONS), HttpLimits())
        gate = AsyncMock(**{"permit.return_value.objects": objects})
        context: Any = SimpleNamespace(gate=gate, limits=HttpLimits(), transfers=transfers)
        with pytest.raises(kind) as caught:
            await upload_form(Call(request, context, "id", "POST", {}, principal=ROOT), "bucket")
        return caught.value

    first, second = asyncio.run(answer(0)), asyncio.run(answer(1))
    assert str(first) == "it broke" and str(second) == "it broke; stored before it: 'a'"
    assert (second.code, second.status, second.retry) == (kind.code, kind.status, kind.retry)
