"""/v1/buckets/{bucket}/uploads, on three real peers."""

import base64
import hashlib
import json
import os
import secrets
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote, urlencode

import pytest

from tests.support.cluster.world import Answer, ClusterWorld

CHUNK = 64 * 1024  # of the shared cluster


class Upload:
    """An upload in parts of one key; each method may use another peer."""

    def __init__(self, cluster: ClusterWorld, bucket: str, key: str = "a/é", **headers: str) -> None:
        self.cluster = cluster
        self.path = f"/v1/buckets/{bucket}/uploads/{quote(key)}"
        self.object = f"/v1/buckets/{bucket}/objects/{quote(key)}"
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        begun = cluster.call("POST", self.path, b"", headers=named)
        assert begun.status == 200 and begun.json["key"] == key
        self.id = begun.json["upload"]

    def put(self, number: int, body: bytes, peer: int = 1) -> Answer:
        return self.cluster.call("PUT", f"{self.path}?upload={self.id}&part={number}", body, peer=peer)

    def parts(self, peer: int = 2, more: str = "") -> Answer:
        return self.cluster.call("GET", f"{self.path}?upload={self.id}{more}", peer=peer)

    def complete(
        self, parts: list[tuple[int, str]] | None = None, peer: int = 0, headers: dict[str, str] | None = None
    ) -> Answer:
        listed = None if parts is None else [{"number": number, "etag": etag} for number, etag in parts]
        body = b"" if listed is None else json.dumps({"parts": listed}).encode()
        return self.cluster.call(
            "POST", f"{self.path}?upload={self.id}", body, headers=headers or {}, peer=peer
        )

    def get(self, peer: int = 2) -> Answer:
        return self.cluster.call("GET", self.object, peer=peer)


def test_parts_sent_in_any_order_or_twice_become_one_object(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: parts of any size, sent through any peers in any order, become one object with the headers given at the
    beginning. A part sent again replaces the former one. Completing again gets the same answer, and the upload is gone."""
    upload = Upload(
        cluster, bucket, content_type="text/x", cache_control="no-store", x_atoll_meta_colour="blue"
    )
    bodies = {7: os.urandom(3 * CHUNK + 5), 1: os.urandom(CHUNK), 3: b"small", 10_000: os.urandom(CHUNK + 1)}
    assert upload.put(3, b"other").status == 200
    etags = {number: upload.put(number, body, number % 3).json["etag"] for number, body in bodies.items()}
    listed = upload.parts().json
    assert [(one["number"], one["size"]) for one in listed["parts"]] == [
        (n, len(bodies[n])) for n in sorted(bodies)
    ]
    assert listed["next"] is None and upload.parts(more="&limit=1").json["next"] == 1
    assert upload.get().status == 404
    done = upload.complete(sorted(etags.items()))
    whole = b"".join(bodies[number] for number in sorted(bodies))
    assert done.status == 200 and done.json["size"] == len(whole) and done.json["etag"].endswith("-04")
    found = upload.get()
    assert found.body == whole and found.headers["etag"] == done.headers["etag"]
    assert (found.headers["content-type"], found.headers["cache-control"]) == ("text/x", "no-store")
    assert found.headers["x-atoll-meta-colour"] == "blue"
    for start, stop in ((CHUNK - 1, CHUNK + 7), (len(whole) - 3, len(whole)), (0, 1), (5, 3 * CHUNK)):
        part = cluster.call("GET", upload.object, headers={"Range": f"bytes={start}-{stop - 1}"}, peer=1)
        assert part.status == 206 and part.body == whole[start:stop]
    again = upload.complete(sorted(etags.items()), peer=1)
    assert again.status == 200 and again.json == done.json, "a repeated request is answered alike"
    assert upload.parts().status == 404 and upload.put(1, b"late").status == 404


def test_concurrent_completions_through_all_peers_get_the_same_answer(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: if all peers complete an upload at once, all get the same answer, and there is one object."""
    upload = Upload(cluster, bucket)
    upload.put(1, b"x" * CHUNK)
    with ThreadPoolExecutor(3) as pool:
        answers = list(pool.map(lambda peer: upload.complete(None, peer), range(3)))
    assert [answer.status for answer in answers] == [200] * 3
    assert len({answer.body for answer in answers}) == 1 and upload.get().body == b"x" * CHUNK


def test_uploads_are_listed_until_they_end(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: uploads are listed in pages, by key and then by age. An aborted upload is no longer listed and cannot be
    completed."""
    uploads = [Upload(cluster, bucket, key) for key in ("b", "a/1", "a/1", "a/2")]
    path = f"/v1/buckets/{bucket}/uploads"
    listed = cluster.call("GET", path, peer=1).json
    assert [(one["key"], one["upload"]) for one in listed["uploads"]] == [
        (key, uploads[at].id) for key, at in (("a/1", 1), ("a/1", 2), ("a/2", 3), ("b", 0))
    ]
    page = cluster.call("GET", f"{path}?limit=1&prefix=a/").json
    assert [one["upload"] for one in page["uploads"]] == [uploads[1].id]
    rest = cluster.call("GET", f"{path}?prefix=a/&after=a/1&after_upload={page['next']['after_upload']}").json
    assert [one["upload"] for one in rest["uploads"]] == [uploads[2].id, uploads[3].id]
    grouped = cluster.call("GET", f"{path}?delimiter=/").json
    assert grouped["prefixes"] == ["a/"] and [one["key"] for one in grouped["uploads"]] == ["b"]
    uploads[1].put(1, b"x")
    assert cluster.call("DELETE", f"{uploads[1].path}?upload={uploads[1].id}", peer=2).status == 204
    assert uploads[1].complete().status == 404 and len(cluster.call("GET", path).json["uploads"]) == 3


def test_the_content_digest_of_a_part_is_checked_and_listed(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: a part that does not match its Content-Digest is refused. The SHA-256 of a stored part is listed, also by
    another peer."""
    upload = Upload(cluster, bucket)
    path = f"{upload.path}?upload={upload.id}&part=1"
    right = {"Content-Digest": f"sha-256=:{sha256(b'right')}:"}
    assert cluster.call("PUT", path, b"wrong", headers=right).code == "BadDigest"
    assert (
        cluster.call("PUT", path, b"right", headers={"Content-Digest": "sha-256=:x:"}).code == "InvalidDigest"
    )
    assert upload.parts().json["parts"] == []
    assert cluster.call("PUT", path, b"right", headers=right).status == 200
    assert upload.parts().json["parts"][0]["sha256"] == sha256(b"right")
    assert upload.complete().status == 200 and upload.get().body == b"right"


def test_a_user_lists_only_their_own_uploads_across_all_buckets(cluster: ClusterWorld) -> None:
    """Goal: a user can list their unfinished uploads of all buckets, page by page, without those of other users."""
    mark = secrets.token_hex(4)
    people = []
    for name in (f"up-ann-{mark}", f"up-bob-{mark}"):
        wanted = {"name": name} if not people else {"name": name, "tenant": f"up-ann-{mark}"}
        assert cluster.call("POST", "/v1/users", json.dumps(wanted).encode()).status == 201
        key = cluster.call("POST", "/v1/keys", json.dumps({"user": name}).encode()).json
        people.append({"Authorization": f"Bearer {key['access_key']}:{key['secret_key']}"})
    ann, bob = people
    wanted_uploads = []
    for place in ("a", "b"):
        assert cluster.call("PUT", f"/v1/buckets/{place}-{mark}", headers=ann, authorised=False).status == 201
        for who, key in ((ann, "1"), (bob, "2"), (ann, "3")):
            path = f"/v1/buckets/{place}-{mark}/uploads/{key}"
            headers = who | {"x-atoll-meta-colour": "blue"}
            begun = cluster.call("POST", path, b"", headers=headers, authorised=False).json
            if who is ann:
                wanted_uploads.append((f"{place}-{mark}", key, begun["upload"], {"colour": "blue"}))
    found: list[tuple[str, str, str, dict[str, str]]] = []
    following: dict[str, str] | None = {}
    while following is not None:
        query = urlencode(following | {"limit": "1"})
        page = cluster.call("GET", f"/v1/uploads?{query}", headers=ann, peer=1, authorised=False).json
        found += [(one["bucket"], one["key"], one["upload"], one["metadata"]) for one in page["uploads"]]
        following = page["next"]
    assert found == wanted_uploads


def sha256(body: bytes) -> str:
    return base64.b64encode(hashlib.sha256(body).digest()).decode()


def test_a_refused_completion_leaves_the_upload_open(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: completing with wrong parts or a failed condition is refused, and the upload can still be completed."""
    upload = Upload(cluster, bucket)
    etags = [(number, upload.put(number, b"%d" % number).json["etag"]) for number in (1, 2)]
    for parts, told in (
        ([(1, etags[0][1]), (3, etags[1][1])], "part 3"),
        ([(1, etags[1][1])], "part 1"),
        (etags[::-1], "order"),
    ):
        refused = upload.complete(parts)
        assert refused.status == 400 and told in refused.message, refused
    assert cluster.call("PUT", upload.object, b"there").status == 200
    assert upload.complete(etags, headers={"If-None-Match": "*"}).status == 412
    assert upload.complete(etags[1:]).status == 200 and upload.get().body == b"2"


@pytest.mark.parametrize(
    ("method", "query", "told"),
    [
        ("PUT", "?part=1", "the query lacks upload"),
        ("PUT", "?upload=x&part=0", "part"),
        ("PUT", "?upload=x&part=10001", "part"),
        ("PUT", "?upload=x", "part"),
        ("GET", "", "the query lacks upload"),
        ("DELETE", "", "the query lacks upload"),
    ],
)
def test_a_missing_upload_id_or_invalid_part_number_is_refused(
    cluster: ClusterWorld, bucket: str, method: str, query: str, told: str
) -> None:
    """Goal: a missing upload id and an invalid part number are refused, and the message names the mistake."""
    answer = cluster.call(method, f"/v1/buckets/{bucket}/uploads/k{query}", b"x" if method == "PUT" else None)
    assert answer.status == 400 and told in answer.message


def test_a_completion_can_replace_the_metadata_and_keeps_other_headers(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: a completion may replace the metadata of the upload, but no other headers. Invalid metadata is refused, and the
    upload can still be completed."""
    upload = Upload(cluster, bucket, cache_control="no-store", x_atoll_meta_a="1", x_atoll_meta_b="2")
    upload.put(1, b"x")
    where = f"{upload.path}?upload={upload.id}"
    for wrong in ({"a b": "1"}, {"a": "1\n"}, {"a": 1}, {"a": "x" * 3000}, {"atoll-http-expires": "1"}):
        refused = cluster.call("POST", where, json.dumps({"metadata": wrong}).encode())
        assert refused.status == 400, refused
    assert cluster.call("POST", where, json.dumps({"metadata": {"a": "é"}}).encode()).status == 200
    headers = upload.get().headers
    assert (headers["cache-control"], headers["x-atoll-meta-a"]) == (
        "no-store",
        "é".encode().decode("latin-1"),
    )
    assert "x-atoll-meta-b" not in headers
