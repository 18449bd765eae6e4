"""HTTP headers and metadata kept with objects: curl and both Python clients get back what they stored."""

import base64
import gzip
import hashlib
import os
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from atoll.client import Client, Invalid
from tests.support.client.adapter import open_client
from tests.support.cluster.tools import curl
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import examples

CHUNK = 64 * 1024  # of the shared cluster
KEPT = {
    "cache-control": "public, max-age=60",
    "content-disposition": 'attachment; filename="Gr\u00fc\u00dfe.txt"',
    "content-encoding": "gzip",
    "content-language": "de, en",
    "expires": "Thu, 01 Dec 2033 16:00:00 GMT",
}
TEXTS = ["Z\u00fcrich", "\u00c5\u00e0", "\u6771\u4eac \U0001f980", "a\tb", "\u00a0x\u2003", '%41 "q" \\', ""]


@pytest.mark.parametrize("size", [100, 2 * CHUNK])
def test_every_peer_returns_the_stored_headers_until_a_put_replaces_them(
    cluster: ClusterWorld, bucket: str, size: int
) -> None:
    """Goal: every peer returns the stored headers with the object, also for ranges and 304. A new put replaces all of
    them."""
    path, body = f"/v1/buckets/{bucket}/objects/a%20b", os.urandom(size)
    sent = {
        name: value.encode().decode("latin-1") for name, value in KEPT.items()
    }  # http.client encodes headers as Latin-1
    put = cluster.call("PUT", path, body, sent | {"x-atoll-meta-a": "1"})
    assert put.status == 200
    for peer in range(3):
        for method in ("GET", "HEAD"):
            got = cluster.call(method, path, peer=peer)
            assert {name: got.headers[name] for name in sent} == sent
            assert [name for name in got.headers if name.startswith("x-atoll-meta-")] == ["x-atoll-meta-a"]
    part = cluster.call("GET", path, headers={"Range": "bytes=1-9"})
    assert (part.status, part.body) == (206, body[1:10]) and part.headers["content-encoding"] == "gzip"
    same = cluster.call("GET", path, headers={"If-None-Match": put.headers["etag"]})
    assert same.status == 304 and same.headers["expires"] == sent["expires"]
    assert same.headers["cache-control"] == sent["cache-control"]
    assert cluster.call("PUT", path, b"plain").status == 200
    bare = cluster.call("GET", path).headers
    assert not sent.keys() - {"content-disposition"} & bare.keys()
    assert bare["content-disposition"].startswith('inline; filename="a b"')


def test_a_gzip_object_is_unpacked_by_curl_and_returned_as_stored_by_the_clients(
    cluster: ClusterWorld, bucket: str, kind: Any, tmp_path: Path
) -> None:
    """Goal: `curl --compressed` unpacks an object stored as gzip. The clients return its bytes as they were stored, and
    verify them."""
    text = b"In the beginning was the word.\n" * 9000
    packed = gzip.compress(os.urandom(100_000) + text)
    (tmp_path / "text.gz").write_bytes(packed)
    url = f"{cluster.api_url(0)}/v1/buckets/{bucket}/objects/text"
    curl(cluster, "-H", "Content-Encoding: gzip", "-T", str(tmp_path / "text.gz"), url)
    assert curl(cluster, "--compressed", url).endswith(text)
    with open_client(kind, cluster) as client:
        download = client.get(bucket, "text")
        assert download.verified and download.read() == packed
        assert download.info.content_encoding == "gzip"


def test_the_clients_store_headers_and_return_them_as_attributes(
    cluster: ClusterWorld, bucket: str, kind: Any
) -> None:
    """Goal: the clients take headers as arguments of `put` and return them as attributes of `stat` and `get`. The file name
    that a peer adds by itself is not among them."""
    described = {name.replace("-", "_"): value for name, value in KEPT.items()}
    with open_client(kind, cluster) as client:
        client.put(bucket, "a b", b"x", metadata={"a": "1"}, **described)
        for info in (client.stat(bucket, "a b"), client.get(bucket, "a b").info):
            assert {name: getattr(info, name) for name in described} == described
            assert info.metadata == {"a": "1"} and described.items() <= info.to_json().items()
        client.put(bucket, "a b", b"x")
        info = client.stat(bucket, "a b")
        assert {name: getattr(info, name) for name in described} == dict.fromkeys(described)


def test_non_ascii_metadata_is_the_same_for_the_clients_and_curl(
    cluster: ClusterWorld, bucket: str, kind: Any
) -> None:
    """Goal: metadata in any script is the same for the clients and for curl, whichever of them stored it."""
    url = f"{cluster.api_url(0)}/v1/buckets/{bucket}/objects"
    metadata = {f"m{number}": text for number, text in enumerate(TEXTS)}
    with open_client(kind, cluster) as client:
        client.put(bucket, "by-client", b"", metadata=metadata, content_type="text/plain; title=\u00fc")
        assert client.stat(bucket, "by-client").metadata == metadata
        assert client.stat(bucket, "by-client").content_type == "text/plain; title=\u00fc"
        shown = curl(cluster, "-I", f"{url}/by-client").decode().split("\r\n")
        assert {f"x-atoll-meta-{name}: {text}" for name, text in metadata.items()} <= set(shown)
        sent = [
            f"x-atoll-meta-{name}: {text}" if text else f"x-atoll-meta-{name};"
            for name, text in metadata.items()
        ]
        curl(
            cluster,
            *(word for header in sent for word in ("-H", header)),
            "-T",
            "/dev/null",
            f"{url}/by-curl",
        )
        assert client.stat(bucket, "by-curl").metadata == metadata


@settings(
    max_examples=examples(60),
    deadline=None,
    suppress_health_check=[HealthCheck.function_scoped_fixture],
    database=None,
)
@given(text=st.text(max_size=20))
def test_any_header_text_is_stored_unchanged_or_refused(
    cluster: ClusterWorld, bucket: str, text: str
) -> None:
    """Goal: any text in a header is stored unchanged or refused."""
    with open_client(Client, cluster) as client:
        try:
            client.put(bucket, "k", b"", metadata={"a": text}, content_disposition=text)
        except Invalid:
            assert text != text.strip(" \t") or any(
                ord(c) < 32 or c == "\x7f" or "\ud800" <= c <= "\udfff" for c in text
            )
        else:
            info = client.stat(bucket, "k")
            assert info.metadata == {"a": text} and (info.content_disposition or "") == text


def test_metadata_may_have_any_number_of_entries_within_2048_bytes(
    cluster: ClusterWorld, bucket: str, kind: Any
) -> None:
    """Goal: metadata may have any number of entries within 2,048 bytes, also more than HTTP libraries accept by default."""
    letters = "abcdefghijklmnopqrstuvwxyz0123456789_-"
    names = [*letters, *(a + b for a in letters for b in letters)][
        : len(letters) + (2048 - len(letters)) // 2
    ]
    with open_client(kind, cluster) as client:
        client.put(bucket, "k", b"x", metadata=dict.fromkeys(names, ""))
        assert client.stat(bucket, "k").metadata == dict.fromkeys(names, "")
        assert client.get(bucket, "k").read() == b"x"
        with pytest.raises(Invalid, match="2048"):
            client.put(bucket, "k", b"x", metadata=dict.fromkeys(names, "") | {"zz": "z"})


@pytest.mark.parametrize(
    ("headers", "words"),
    [
        ({"x-atoll-meta-atoll-http-content-encoding": "gzip"}, "reserved"),
        ({"x-atoll-meta-atoll-http-x": "1"}, "reserved"),
        ({"Content-Disposition": "caf\xe9"}, "not UTF-8"),
        ({"x-atoll-meta-a": "caf\xe9"}, "not UTF-8"),
        ({"Content-Disposition": "a" * 1500, "Cache-Control": "b" * 600}, "shorten"),
    ],
)
def test_reserved_non_utf8_and_oversized_headers_are_refused(
    cluster: ClusterWorld, bucket: str, headers: dict[str, str], words: str
) -> None:
    """Goal: headers that cannot be kept are refused with the reason, and nothing is stored."""
    path = f"/v1/buckets/{bucket}/objects/k"
    answer = cluster.call("PUT", path, b"x", headers)
    assert answer.status == 400 and words in answer.message
    assert cluster.call("GET", path).status == 404


@pytest.mark.parametrize("size", [0, 10, 3 * CHUNK])
def test_a_body_that_does_not_match_its_content_md5_is_refused(
    cluster: ClusterWorld, bucket: str, size: int
) -> None:
    """Goal: a body that does not match its Content-MD5 is refused, with and without a Content-Length."""
    path, body = f"/v1/buckets/{bucket}/objects/k", os.urandom(size)
    right = base64.b64encode(hashlib.md5(body).digest()).decode()
    wrong = base64.b64encode(hashlib.md5(b"other").digest()).decode()
    for sent in (lambda: body, lambda: iter([body] if body else [])):
        for header, code in ((wrong, "BadDigest"), ("x", "InvalidDigest"), (right[:-4], "InvalidDigest")):
            answer = cluster.call("PUT", path, sent(), {"Content-MD5": header})
            assert (answer.status, answer.code) == (400, code)
        assert cluster.call("GET", path).status == 404
        assert cluster.call("PUT", path, sent(), {"Content-MD5": right}).status == 200
        assert cluster.call("GET", path).body == body
        assert cluster.call("DELETE", path).status == 204
