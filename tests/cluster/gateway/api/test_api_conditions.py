"""Ranges and conditional requests over HTTP, on three real peers."""

import email.utils
import os
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.s3.world import boto

CHUNK = 64 * 1024  # of the shared cluster
SMALL = bytes(range(100))
LARGE = os.urandom(5 * CHUNK + 100)


def stored(cluster: ClusterWorld, bucket: str, body: bytes) -> str:
    """Store an object with this body; return its path."""
    path = f"/v1/buckets/{bucket}/objects/k"
    assert cluster.call("PUT", path, body).status == 200
    return path


# --- ranges


@pytest.mark.parametrize("body", [SMALL, LARGE], ids=["inline", "chunks"])
def test_every_form_of_a_single_range_returns_its_bytes(
    cluster: ClusterWorld, bucket: str, body: bytes
) -> None:
    """Goal: every form of a single range returns exactly its bytes."""
    path = stored(cluster, bucket, body)
    size = len(body)
    spans = [
        ("0-0", 0, 1), (f"0-{size - 1}", 0, size), ("10-19", 10, 20), (f"{size - 1}-", size - 1, size), ("5-", 5, size),
        ("-1", size - 1, size), ("-50", size - 50, size), (f"-{size}", 0, size), (f"-{10 * size}", 0, size),
        (f"7-{10 * size}", 7, size), ("0-" + "9" * 18, 0, size),
        ("0-" + "9" * 5000, 0, size), ("-" + "9" * 30, 0, size), ("0" * 30 + "1-2", 1, 3),
    ]  # fmt: skip
    if size > CHUNK:
        spans += [
            (f"{CHUNK - 1}-{CHUNK}", CHUNK - 1, CHUNK + 1), (f"{CHUNK}-{2 * CHUNK - 1}", CHUNK, 2 * CHUNK),
            (f"{CHUNK + 7}-{4 * CHUNK + 1}", CHUNK + 7, 4 * CHUNK + 2), (f"{5 * CHUNK}-", 5 * CHUNK, size),
        ]  # fmt: skip
    for number, (text, start, stop) in enumerate(spans):
        answer = cluster.call("GET", path, headers={"Range": f"bytes={text}"}, peer=number % 3)
        assert answer.status == 206, text
        assert answer.headers["content-range"] == f"bytes {start}-{stop - 1}/{size}"
        assert answer.headers["content-length"] == str(stop - start)
        assert answer.body == body[start:stop], text


def test_several_ranges_and_ranges_on_head_are_ignored(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: a request for several ranges gets the whole object, and HEAD ignores Range, as RFC 9110 allows."""
    path = stored(cluster, bucket, SMALL)
    for text in ("0-1,4-5", "0-1, 4-5", "0-1,-5", "0-0,900-", "5-2,0-1"):
        answer = cluster.call("GET", path, headers={"Range": f"bytes={text}"})
        assert (answer.status, answer.body) == (200, SMALL), text
    for text in ("bytes=0-1", "bytes=900-", "bytes=a-b"):
        head = cluster.call("HEAD", path, headers={"Range": text})
        assert (head.status, head.headers["content-length"]) == (200, str(len(SMALL)))
        assert "content-range" not in head.headers
    assert cluster.call("GET", path, headers={"Range": "bytes=,0-1 ,"}).body == SMALL[:2]


def test_an_unsatisfiable_range_gets_416_with_the_size(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: a range beyond the object's end gets 416 with the object's size, also if it is empty."""
    for body, ranges in (
        (SMALL, ("100-", "100-200", "-0", "9" * 18 + "-")),
        (b"", ("0-", "0-0", "-0", "9" * 5000 + "-")),
    ):
        path = stored(cluster, bucket, body)
        for text in ranges:
            answer = cluster.call("GET", path, headers={"Range": f"bytes={text}"})
            assert (answer.status, answer.code) == (416, "InvalidRange"), text
            assert answer.headers["content-range"] == f"bytes */{len(body)}"


@pytest.mark.parametrize(
    "text",
    ["bytes=", "bytes=-", "bytes=a-b", "bytes=5-2", "bytes=0-1,x", "bytes=,", "bytes 0-5", "0-5", "bytes=0-5-9", "bytes=--5",
     "bytes=0x1-2", "bytes=\u0661-".encode().decode("latin-1")],
)  # fmt: skip
def test_a_malformed_range_is_refused(cluster: ClusterWorld, bucket: str, text: str) -> None:
    """Goal: a malformed range is refused with a message about Range."""
    answer = cluster.call("GET", stored(cluster, bucket, SMALL), headers={"Range": text})
    assert (answer.status, answer.code) == (400, "InvalidArgument")
    assert "Range" in answer.message


def test_a_range_in_an_unknown_unit_is_ignored(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: a range in an unknown unit is ignored, as RFC 9110 asks, and the whole object is sent."""
    path = stored(cluster, bucket, SMALL)
    assert cluster.call("GET", path, headers={"Range": "lines=1-2"}).status == 200
    assert cluster.call("GET", path, headers={"Range": "Bytes=1-2"}).body == SMALL[1:3]


def test_if_range_returns_the_range_only_for_a_matching_strong_etag(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: If-Range returns the rest if the object is unchanged, and otherwise the whole object."""
    path = stored(cluster, bucket, SMALL)
    etag = cluster.call("HEAD", path).headers["etag"]
    part = {"Range": "bytes=50-"}
    assert cluster.call("GET", path, headers={**part, "If-Range": etag}).body == SMALL[50:]
    for other in ('"other-1"', f"W/{etag}", "Sat, 01 Jan 2000 00:00:00 GMT"):
        answer = cluster.call("GET", path, headers={**part, "If-Range": other})
        assert (answer.status, answer.body) == (200, SMALL)


# --- conditions on reads


def test_conditions_of_reads_are_evaluated_in_the_order_of_rfc_9110(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: GET and HEAD evaluate conditions in the order of RFC 9110, section 13.2.2, and answer 200, 304 or 412."""
    path = stored(cluster, bucket, SMALL)
    etag = cluster.call("HEAD", path).headers["etag"]
    past, future = (email.utils.formatdate(time.time() + off, usegmt=True) for off in (-3600, 3600))
    cases: list[tuple[dict[str, str], int]] = [
        ({"If-Match": etag}, 200),
        ({"If-Match": "*"}, 200),
        ({"If-Match": f'"other-1", {etag}'}, 200),
        ({"If-Match": '"other-1"'}, 412),
        ({"If-Match": f"W/{etag}"}, 412),
        ({"If-None-Match": etag}, 304),
        ({"If-None-Match": f"W/{etag}"}, 304),
        ({"If-None-Match": "*"}, 304),
        ({"If-None-Match": f'"other-1",{etag}'}, 304),
        ({"If-None-Match": '"other-1"'}, 200),
        ({"If-Modified-Since": future}, 304),
        ({"If-Modified-Since": past}, 200),
        ({"If-Unmodified-Since": past}, 412),
        ({"If-Unmodified-Since": future}, 200),
        ({"If-Modified-Since": "yesterday"}, 200),
        # If-Match overrides If-Unmodified-Since, If-None-Match overrides If-Modified-Since, and 412 comes before 304.
        ({"If-Match": etag, "If-Unmodified-Since": past}, 200),
        ({"If-None-Match": '"other-1"', "If-Modified-Since": future}, 200),
        ({"If-Match": '"other-1"', "If-None-Match": etag}, 412),
        ({"If-Match": etag, "If-None-Match": etag}, 304),
        ({"If-None-Match": etag, "Range": "bytes=0-1"}, 304),
        ({"If-Match": '"other-1"', "Range": "bytes=900-"}, 412),
    ]
    for headers, status in cases:
        for method in ("GET", "HEAD"):
            answer = cluster.call(method, path, headers=headers, peer=1)
            assert answer.status == status, (method, headers)
            if status == 304:
                assert answer.body == b"" and answer.headers["etag"] == etag
            if status == 412 and method == "GET":
                assert answer.code == "PreconditionFailed"
    for header in ("If-Match", "If-None-Match"):
        assert cluster.call("GET", f"{path}-missing", headers={header: "*"}).code == "NoSuchKey"


@pytest.mark.parametrize("text", ["", '"', 'a b"', '"a" "b"', '"a", *', "W/"])
@pytest.mark.parametrize("header", ["If-Match", "If-None-Match"])
def test_a_malformed_condition_is_refused_and_not_ignored(
    cluster: ClusterWorld, bucket: str, header: str, text: str
) -> None:
    """Goal: a malformed condition is refused and not ignored."""
    path = stored(cluster, bucket, SMALL)
    for method in ("GET", "PUT", "DELETE"):
        answer = cluster.call(method, path, b"new" if method == "PUT" else None, {header: text})
        assert (answer.status, answer.code) == (400, "InvalidArgument"), method
    assert cluster.call("GET", path).body == SMALL


# --- conditions on writes


def test_a_put_or_delete_takes_effect_only_if_its_condition_holds(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: a put or delete takes effect only if its condition holds, through any peer and for small and large objects."""
    path = f"/v1/buckets/{bucket}/objects/k"
    small, large = b"small", os.urandom(2 * CHUNK)

    def put(body: bytes, peer: int, **conditions: str) -> Answer:
        return cluster.call(
            "PUT", path, body, {k.replace("_", "-"): v for k, v in conditions.items()}, peer=peer
        )

    for body in (small, large):
        missing = put(body, 0, If_Match="*")
        assert (missing.status, missing.code) == (404, "NoSuchKey")
        assert put(body, 0, If_Match='"abc-1"').status == 404
        first = put(body, 1, If_None_Match="*")
        assert first.status == 200
        for peer in range(3):
            again = put(b"other", peer, If_None_Match="*")
            assert (again.status, again.code) == (412, "PreconditionFailed")
            assert put(b"other", peer, If_Match='"abc-1"').status == 412
            assert put(b"other", peer, If_Match="W/" + first.headers["etag"]).status == 412
            assert put(b"other", peer, If_None_Match=first.headers["etag"]).status == 412
            assert cluster.call("GET", path, peer=peer).body == body
        second = put(b"second", 2, If_Match=f'"abc-1", {first.headers["etag"]}')
        assert second.status == 200
        assert put(b"third", 0, If_None_Match=first.headers["etag"]).status == 200
        assert cluster.call("DELETE", path, headers={"If-Match": first.headers["etag"]}).status == 412
        third = cluster.call("HEAD", path).headers["etag"]
        assert cluster.call("DELETE", path, headers={"If-Match": third}, peer=1).status == 204
        assert cluster.call("DELETE", path, headers={"If-Match": "*"}, peer=1).code == "NoSuchKey"
        assert cluster.call("GET", path).status == 404


def test_a_write_with_if_unmodified_since_alone_gets_501(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: a write with If-Unmodified-Since alone is refused, as it is not supported. It is ignored beside If-Match, and
    conditions that HTTP defines for reads alone are ignored on writes."""
    path, date = stored(cluster, bucket, SMALL), "Sat, 01 Jan 2000 00:00:00 GMT"
    for method in ("PUT", "DELETE"):
        answer = cluster.call(method, path, b"x", {"If-Unmodified-Since": date})
        assert (answer.status, answer.code) == (501, "NotImplemented")
    assert cluster.call("GET", path).body == SMALL
    for ignored in (
        {"If-Modified-Since": "Fri, 01 Jan 2100 00:00:00 GMT"},
        {"If-Unmodified-Since": date, "If-Match": "*"},
        {"If-Range": '"x"', "Range": "bytes=0-0"},
    ):
        assert cluster.call("PUT", path, b"x" + SMALL, ignored).status == 200
        assert cluster.call("GET", path).body == b"x" + SMALL
        assert cluster.call("DELETE", path, None, ignored).status == 204
        stored(cluster, bucket, SMALL)


@pytest.mark.parametrize("size", [10, CHUNK + 1])
def test_exactly_one_of_racing_creations_of_a_key_succeeds(
    cluster: ClusterWorld, bucket: str, size: int
) -> None:
    """Goal: of clients that create one key at once through different peers, exactly one succeeds."""
    for number in range(4):
        path = f"/v1/buckets/{bucket}/objects/raced-{number}"
        bodies = [os.urandom(size) for _ in range(9)]

        def create(i: int, path: str = path, bodies: list[bytes] = bodies) -> Answer:
            return cluster.call("PUT", path, bodies[i], {"If-None-Match": "*"}, peer=i % 3)

        with ThreadPoolExecutor(9) as pool:
            answers = list(pool.map(create, range(9)))
        winners = [i for i, answer in enumerate(answers) if answer.status == 200]
        assert len(winners) == 1, [answer.status for answer in answers]
        assert {answer.status for answer in answers} <= {200, 412, 409}
        for peer in range(3):
            assert cluster.call("GET", path, peer=peer).body == bodies[winners[0]]


def test_concurrent_appends_with_if_match_lose_no_update(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: clients that append with If-Match lose no update: every acknowledged entry is there, and no refused one."""
    path = f"/v1/buckets/{bucket}/objects/log"
    assert cluster.call("PUT", path, b"").status == 200
    outcomes: dict[bytes, int] = {}

    def append(writer: int) -> None:
        wins = tries = 0
        while wins < 5:
            tries += 1
            entry = b"%d.%d;" % (writer, tries)
            got = cluster.call("GET", path, peer=writer % 3)
            condition = {"If-Match": got.headers["etag"]}
            put = cluster.call("PUT", path, got.body + entry, condition, peer=writer % 3)
            assert put.status in (200, 412, 409) or put.code == "OutcomeUnknown", put
            outcomes[entry] = put.status
            wins += put.status == 200

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(append, range(6)))
    log = [entry + b";" for entry in cluster.call("GET", path).body.split(b";")[:-1]]
    assert len(log) == len(set(log))
    for entry, status in outcomes.items():
        assert status == 503 or (entry in log) == (status == 200), (entry, status)


def test_conditions_ignore_exactly_the_suffix_that_apache_appends(cluster: ClusterWorld, bucket: str) -> None:
    path, s3 = stored(cluster, bucket, SMALL), boto(cluster)
    etag = cluster.call("HEAD", path).headers["etag"].strip('"')
    packed = f'"{etag}-gzip"'
    for wrong in (f"W/{packed}", f'"{etag}-br"', f'"{etag}-gzip-gzip"', '"*-gzip"', '"-gzip"', '"0-gzip"'):
        assert cluster.call("PUT", path, b"x", headers={"If-Match": wrong}).status == 412, wrong
    assert cluster.call("GET", path, headers={"If-None-Match": packed}).status == 304
    assert cluster.call("GET", path, headers={"If-Range": packed, "Range": "bytes=1-"}).body == SMALL
    assert cluster.call("PUT", path, SMALL, headers={"If-Match": packed}).status == 200
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/k", CopySourceIfMatch=packed)
    assert s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "k", "ETag": packed}]})["Deleted"]
