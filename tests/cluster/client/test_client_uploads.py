"""Goal: both clients send large bodies in parts through the living peers, and continue interrupted uploads."""

import io
import random
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from atoll.base.etag import etag_of, etag_of_parts
from atoll.client import Conflict, Denied, NotFound, Unavailable, UnknownOutcome
from atoll.client.content import parts
from atoll.client.content.parts import cuts_of
from tests.support.api.fake_api import ACCESS_KEY, CHUNK_BYTES, SECRET_KEY, FakeCluster, fake_cluster

KIB = 1024
BODY = random.Random(2).randbytes(900 * KIB)  # seven parts


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeCluster]:
    """A cluster for which the first six parts have 100 KiB, and later ones 300 KiB."""
    monkeypatch.setattr(parts, "SIZES", ((6, 100 * KIB), (10, 300 * KIB)))
    monkeypatch.setattr(parts, "PARTS_FROM_BYTES", 200 * KIB)
    with fake_cluster(bucket="box") as running:
        yield running


def open_client(kind: Any, cluster: FakeCluster, **options: Any) -> Any:
    return kind(cluster.urls, access_key=ACCESS_KEY, secret_key=SECRET_KEY, **({"patience_s": 0.3} | options))


def sent(cluster: FakeCluster, key: str = "") -> list[int]:
    """Return the numbers of the parts that arrived since the last call, sorted; with `key` only that object's."""
    found = [
        int(path.rpartition("part=")[2])
        for method, path in cluster.seen
        if method == "PUT" and "part=" in path and f"/uploads/{key}" in path
    ]
    for peer in cluster.peers:
        peer.seen.clear()
    return sorted(found)


def test_files_bytes_and_streams_are_stored_in_the_same_parts(
    kind: Any, cluster: FakeCluster, tmp_path: Path
) -> None:
    """Goal: files, bytes and streams are stored in the same parts, with their metadata. Short ones are sent in one
    request."""
    file = tmp_path / "f"
    file.write_bytes(BODY)
    blocks = [BODY[at : at + 70_001] for at in range(0, len(BODY), 70_001)]
    wanted = etag_of_parts(
        [etag_of(BODY[start : start + size], CHUNK_BYTES) for _, start, size in cuts_of(len(BODY))]
    )
    moved: list[int] = []
    with open_client(kind, cluster) as client:
        for number, data in enumerate((file, BODY, io.BytesIO(BODY), iter(blocks))):
            stored = client.put(
                "box", f"k{number}", data, parts=3, metadata={"a": "b"}, progress=moved.append
            )
            assert (stored.size, stored.etag) == (len(BODY), wanted)
            held = cluster.buckets["box"][f"k{number}"]
            assert held.data == BODY and held.meta["x-atoll-meta-a"] == "b"
            assert sent(cluster) == list(range(1, 8)) and sum(moved) == len(BODY)
            download = client.get("box", f"k{number}")
            assert download.verified and download.read() == BODY
            info = client.stat("box", f"k{number}")
            assert client.same_bytes(file, info) is True and client.same_bytes(BODY[::-1], info) is False
            moved.clear()
        for short in (BODY[: 200 * KIB], iter([b"x"]), iter([])):
            client.put("box", "short", short, parts=3)
        assert not sent(cluster) and not client.uploads("box")


def test_an_upload_survives_lost_answers_refusals_and_a_dead_peer(
    kind: Any, cluster: FakeCluster, tmp_path: Path
) -> None:
    """Goal: an upload succeeds despite lost answers, refusals and a dead peer."""
    cluster.peers[0].plan("", "lose-answer", "503")
    cluster.peers[1].plan("", "drop", "lose-answer")
    with open_client(kind, cluster, patience_s=5.0) as client:
        client.put("box", "k", BODY, parts=2)
        cluster.peers[2].kill()
        client.put("box", "k2", iter([BODY]), parts=2)
    assert cluster.buckets["box"]["k"].data == cluster.buckets["box"]["k2"].data == BODY


def test_a_repeated_put_sends_only_the_missing_and_damaged_parts(
    kind: Any, cluster: FakeCluster, tmp_path: Path
) -> None:
    """Goal: a repeated put continues the unfinished upload with the same metadata: it compares the stored parts, and sends
    only missing and damaged ones. A put of other content or metadata begins anew."""
    for peer in cluster.peers:
        peer.plan("", "", *["early-403"] * 9)
    with open_client(kind, cluster) as client, pytest.raises(Denied):
        client.put("box", "k", BODY, parts=2, metadata={"a": "b"})
    for peer in cluster.peers:
        peer.faults.clear()
    (upload,) = cluster.uploads.values()
    assert upload.parts
    sent(cluster)
    moved: list[int] = []
    with open_client(kind, cluster) as client:
        client.put("box", "other", BODY, parts=2, metadata={"a": "b"})
        # A part of `k` may still arrive, although its client has given up.
        # On a busy machine a part may be sent twice, if its answer is late.
        assert set(sent(cluster, "other")) == set(range(1, 8))
        client.put("box", "k", BODY, parts=2, content_type="text/x")
        client.put("box", "k", BODY[::-1], parts=2, metadata={"a": "b"})
        client.put("box", "k", iter([BODY]), parts=2, metadata={"a": "c"})
        times = Counter(sent(cluster))
        assert set(times) == set(range(1, 8)) and min(times.values()) >= 3
        assert len(client.uploads("box", "k")) == 1
        there = set(upload.parts)
        upload.parts[max(there)] = b"damaged"
        client.put("box", "k", iter([BODY]), parts=2, metadata={"a": "b"}, progress=moved.append)
        assert set(sent(cluster)) == set(range(1, 8)) - there | {max(there)}
        assert sum(moved) == len(BODY) and not client.uploads("box")
        assert cluster.buckets["box"]["k"].data == BODY


def interrupted(kind: Any, cluster: FakeCluster, data: Any, after: int, **options: Any) -> None:
    """Put `k` while the peers refuse everything after `after` parts."""
    cluster.peers[0].plan(*[""] * (3 + after), *["early-403"] * 9)
    only = kind(cluster.urls[0], access_key=ACCESS_KEY, secret_key=SECRET_KEY, pin=True)
    with only as client, pytest.raises(Denied):
        client.put("box", "k", data, parts=1, **options)
    cluster.peers[0].faults.clear()
    sent(cluster)


def test_unchanged_parts_are_reused_although_the_file_changed(
    kind: Any, cluster: FakeCluster, tmp_path: Path
) -> None:
    """Goal: the parts of an interrupted upload are reused although the file was touched, became longer, or has another
    beginning. The object gets the metadata of the last put."""
    file = tmp_path / "f"
    for number, body in enumerate((BODY[:-9], BODY, b"other" + BODY[5:])):
        file.write_bytes(BODY[:-9])
        interrupted(kind, cluster, file, 3, metadata={"mtime": "1"})
        file.write_bytes(body)
        with open_client(kind, cluster) as client:
            client.put("box", "k", file, parts=2, metadata={"mtime": "2"})
            assert sent(cluster) == ([1] if number == 2 else []) + [4, 5, 6, 7] and not client.uploads("box")
        held = cluster.buckets["box"]["k"]
        assert held.data == body and held.meta["x-atoll-meta-mtime"] == "2"


def test_a_leftover_upload_of_other_content_is_reported(kind: Any, cluster: FakeCluster) -> None:
    """Goal: if an unfinished upload of other content remains, the client reports its size and how to remove it."""
    interrupted(kind, cluster, BODY, 2)
    told: list[str] = []
    with open_client(kind, cluster) as client:
        client.on_trouble(told.append)
        client.put("box", "k", BODY[::-1], parts=2)
        assert told == [
            "put box/k: an unfinished upload of other content still uses 200 KiB;"
            " `atoll uploads --abort box/k` removes it"
        ]


def test_an_upload_without_parts_is_removed_unless_it_may_belong_to_a_stream(
    kind: Any, cluster: FakeCluster
) -> None:
    """Goal: an unfinished upload without parts is removed when a file's put is repeated. It is kept if it may belong to a
    stream, which could not be read again."""
    interrupted(kind, cluster, BODY, 0, metadata={"mtime": "1"})
    with open_client(kind, cluster) as client:
        client.put("box", "k", iter([BODY]), parts=2, metadata={"mtime": "1"})
        assert len(client.uploads("box")) == 1
        client.put("box", "k", BODY, parts=2, metadata={"mtime": "3"})
        assert not client.uploads("box")
    interrupted(kind, cluster, iter([BODY]), 0)
    with open_client(kind, cluster) as client:
        client.put("box", "k", BODY, parts=2)
        assert len(client.uploads("box")) == 1


def test_a_part_replaced_by_another_client_does_not_get_into_the_object(
    kind: Any, cluster: FakeCluster
) -> None:
    """Goal: if another client replaces a part of the same upload, the object still gets this client's bytes."""
    interrupted(kind, cluster, BODY, 2)
    (upload,) = cluster.uploads.values()

    def replace(moved: int) -> None:
        if 6 in upload.parts:
            upload.parts[6] = b"another client's"

    with open_client(kind, cluster) as client:
        client.put("box", "k", BODY, parts=1, progress=replace)
    assert cluster.buckets["box"]["k"].data == BODY


def test_a_put_starts_anew_if_another_client_aborts_its_upload(kind: Any, cluster: FakeCluster) -> None:
    """Goal: if another client aborts the upload between two parts, all parts are sent to a new one."""
    interrupted(kind, cluster, BODY, 2)
    moved: list[int] = []

    def abort(count: int) -> None:
        if not moved:
            cluster.uploads.clear()
        moved.append(count)

    with open_client(kind, cluster) as client:
        client.put("box", "k", BODY, parts=1, progress=abort)
    assert cluster.buckets["box"]["k"].data == BODY and sum(moved) == len(BODY)


def test_losing_the_only_peer_mid_upload_raises_unavailable_not_unknown_outcome(
    kind: Any, cluster: FakeCluster
) -> None:
    """Goal: if the only peer dies during an upload, the client raises Unavailable and not UnknownOutcome, as an incomplete
    upload has changed nothing."""
    told: list[str] = []
    peer, moved = cluster.peers[0], 0

    def kill(size: int) -> None:
        nonlocal moved
        moved += size
        if moved > 300 * KIB and peer.runner is not None:
            peer.kill()

    for parts_at_once in (2, 0):
        peer, moved = cluster.peers[parts_at_once], 0
        body = BODY if parts_at_once else BODY * 40
        only = kind(peer.url, access_key=ACCESS_KEY, secret_key=SECRET_KEY, pin=True)
        with only as client, pytest.raises(Unavailable, match="no peer answers") as raised:
            client.on_trouble(told.append)
            client.put("box", "k", body, parts=parts_at_once, progress=kill)
        assert not isinstance(raised.value, UnknownOutcome)
    assert any("the parts sent so far are kept" in line for line in told)


def test_no_part_is_sent_if_the_condition_fails_or_the_bucket_is_missing(
    kind: Any, cluster: FakeCluster
) -> None:
    """Goal: if the condition already fails or the bucket is missing, no part is sent."""
    with open_client(kind, cluster) as client:
        client.put("box", "k", b"x")
        with pytest.raises(Conflict):
            client.put("box", "k", BODY, parts=2, if_none_match="*")
        with pytest.raises(Conflict):
            client.put("box", "new", BODY, parts=2, if_match="0")
        with pytest.raises(NotFound):
            client.put("nobody", "k", BODY, parts=2)
        assert not sent(cluster) and not cluster.uploads
        stored = client.put("box", "new", BODY, parts=2, if_none_match="*")
        client.put("box", "new", BODY, parts=2, if_match=stored.etag)


def test_uploads_are_listed_and_aborted(kind: Any, cluster: FakeCluster) -> None:
    """Goal: an unfinished upload can be listed and aborted."""
    with open_client(kind, cluster, patience_s=0.0) as client:
        for peer in cluster.peers:
            peer.plan(*[""] * 3, *["busy-forever"])
        with pytest.raises(Unavailable):
            client.put("box", "k", BODY, parts=1)
        for peer in cluster.peers:
            peer.faults.clear()
        (upload,) = client.uploads("box")
        assert upload.key == "k"
        client.abort_upload("box", "k", upload.upload)
        assert not client.uploads("box")
        with pytest.raises(NotFound):
            client.abort_upload("box", "k", upload.upload)
