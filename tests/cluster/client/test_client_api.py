"""Goal: both clients work as documented, also while peers fail."""

import errno
import io
import os
import shutil
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from atoll.base.etag import etag_of
from atoll.client import (
    Client,
    Conflict,
    Corrupt,
    Denied,
    Invalid,
    NotFound,
    Prefix,
    Unavailable,
    UnknownOutcome,
    name_of,
)
from atoll.client.methods.buckets import BucketOperations
from atoll.client.methods.operations import BlockingClient
from tests.support.api.fake_api import CHUNK_BYTES, FakeCluster, fake_cluster, with_box
from tests.support.client.adapter import BlockingAsyncClient
from tests.support.client.tools import BIG, open_client

cluster = pytest.fixture(with_box)


def object_requests(cluster: FakeCluster, method: str) -> int:
    return sum(m == method and "/objects/" in path for m, path in cluster.seen)


def test_buckets_are_created_once_listed_and_deleted_only_when_empty(kind: Any, cluster: FakeCluster) -> None:
    """Goal: buckets can be created once, listed and described, and deleted only when they are empty."""
    with open_client(kind, cluster) as client:
        assert client.create_bucket("photos", shards=8) is True
        assert client.create_bucket("photos") is False
        assert [bucket.name for bucket in client.buckets()] == ["box", "photos"]
        assert client.bucket("photos").shards == 8
        client.put("photos", "k", b"x")
        with pytest.raises(Conflict) as refused:
            client.delete_bucket("photos")
        assert refused.value.code == "BucketNotEmpty"
        client.delete("photos", "k")
        client.delete_bucket("photos")
        with pytest.raises(NotFound):
            client.bucket("photos")
        with pytest.raises(Invalid, match="bucket name"):
            client.create_bucket("No Bucket")


@pytest.mark.parametrize(
    "key", ["a", "a/b", "/lead", "a//b", "..", "../x", "a/./b", "%2F", "ä b?#&+", "€" * 341]
)
def test_keys_survive_byte_for_byte(kind: Any, cluster: FakeCluster, key: str) -> None:
    """Goal: a key is neither normalised nor decoded twice on its way."""
    with open_client(kind, cluster) as client:
        client.put("box", key, key.encode())
        assert list(cluster.buckets["box"]) == [key]
        assert client.get("box", key).read() == key.encode()
        assert client.stat("box", key).key == key
        assert [entry.key for entry in client.list("box", prefix=key)] == [key]
        client.delete("box", key)
    assert not cluster.buckets["box"]


def test_delete_many_sends_batches_and_returns_a_result_for_each_key(kind: Any, cluster: FakeCluster) -> None:
    """Goal: `delete_many` sends up to 1,000 keys in a request and returns a result for each. It repeats keys that got a
    temporary error."""
    keys = [f"{number:04}" for number in range(1001)]
    with open_client(kind, cluster) as client:
        for key in keys[-3:]:
            client.put("box", key, b"x")
        cluster.refused.add(keys[0])
        done = client.delete_many("box", iter(keys))
        assert sorted(one.key for one in done) == keys and not any(one.error for one in done)
        assert sum(bool(one.existed) for one in done) == 3
        assert sum(path.endswith("/delete") for _, path in cluster.seen) == 3
        assert not cluster.buckets["box"]
        with pytest.raises(NotFound):
            client.delete_many("nobody", ["k"])


def test_put_accepts_bytes_paths_files_and_iterators(kind: Any, cluster: FakeCluster, tmp_path: Path) -> None:
    """Goal: bytes, views, paths, files, lists and iterators are accepted as bodies, with progress and metadata."""
    file = tmp_path / "f"
    file.write_bytes(BIG)
    blocks = [BIG[i : i + 70_001] for i in range(0, len(BIG), 70_001)]
    moved: list[int] = []
    with open_client(kind, cluster) as client, file.open("rb") as opened:
        opened.seek(5)
        bodies = [BIG, memoryview(BIG), file, opened, io.BytesIO(BIG), blocks, iter(blocks)]
        for number, body in enumerate(bodies):
            wanted = BIG[5:] if body is opened else BIG
            stored = client.put("box", f"k{number}", body, metadata={"who": "me"}, progress=moved.append)
            assert (stored.size, stored.etag) == (len(wanted), etag_of(wanted, CHUNK_BYTES))
            assert cluster.buckets["box"][f"k{number}"].data == wanted
        assert sum(moved) == len(bodies) * len(BIG) - 5
        info = client.stat("box", "k0")
        assert info.metadata == {"who": "me"} and info.size == len(BIG)
        with pytest.raises(TypeError, match="pathlib"):
            client.put("box", "k", "text or path?")
        empty = client.put("box", "empty", b"")
        assert empty.size == 0 and client.get("box", "empty").read() == b""


def test_async_put_accepts_an_async_iterator_and_raises_its_error(cluster: FakeCluster) -> None:
    """Goal: AsyncClient accepts an asynchronous iterator as a body, and raises the iterator's own error."""

    async def blocks(fail: bool) -> Any:
        yield BIG[:1000]
        if fail:
            raise LookupError("the source dried up")
        yield BIG[1000:]

    with open_client(BlockingAsyncClient, cluster) as client:
        assert client.put("box", "k", blocks(False)).size == len(BIG)
        with pytest.raises(LookupError, match="dried up"):
            client.put("box", "half", blocks(True))
    assert list(cluster.buckets["box"]) == ["k"]


def test_a_put_whose_body_raises_stores_nothing(kind: Any, cluster: FakeCluster, tmp_path: Path) -> None:
    """Goal: an error of the caller's iterator is raised to the caller, and nothing is stored."""

    def blocks() -> Iterator[bytes]:
        yield b"x" * 100_000
        raise LookupError("the source dried up")

    with open_client(kind, cluster) as client:
        with pytest.raises(LookupError, match="dried up"):
            client.put("box", "k", blocks())
        with pytest.raises(TypeError, match="yields bytes"):
            client.put("box", "k", ["text"])
        assert client.put("box", "after", b"fine").size == 4
    assert list(cluster.buckets["box"]) == ["after"]


def test_spans_work_like_slices_and_a_corrupt_download_saves_no_file(
    kind: Any, cluster: FakeCluster, tmp_path: Path
) -> None:
    """Goal: `span` works like a slice. `save` verifies a whole object, and leaves no file if that fails."""
    with open_client(kind, cluster) as client:
        client.put("box", "k", BIG)
        for span, wanted in {
            (0, 10): BIG[:10],
            (100, 200_000): BIG[100:200_000],
            (2_999_990, None): BIG[-10:],
            (-7, None): BIG[-7:],
            (0, 0): b"",
            (9, 5): b"",
        }.items():
            download = client.get("box", "k", span=span)
            assert download.length == len(wanted) and download.info.size == len(BIG)
            assert not download.verified and download.read() == wanted
        with pytest.raises(Invalid) as refused:
            client.get("box", "k", span=(4_000_000, None))
        assert refused.value.status == 416
        assert client.get("box", "k").save(tmp_path / "copy") == len(BIG)
        assert (tmp_path / "copy").read_bytes() == BIG
        assert b"".join(client.get("box", "k")) == BIG
        for peer in cluster.peers:
            peer.plan("flip")
        with pytest.raises(Corrupt):
            client.get("box", "k").save(tmp_path / "bad")
    assert [path.name for path in tmp_path.iterdir()] == ["copy"]


@pytest.mark.parametrize("links", [True, False])
def test_save_without_overwrite_keeps_an_existing_file(
    kind: Any, cluster: FakeCluster, tmp_path: Any, monkeypatch: Any, links: bool
) -> None:
    """Goal: with `overwrite=False` an existing file stays as it is and FileExistsError is raised, also on file systems
    without hard links."""
    if not links:

        def refused(*_: Any, **__: Any) -> None:
            raise PermissionError(errno.EPERM, "Operation not permitted")

        monkeypatch.setattr(os, "link", refused)
    with open_client(kind, cluster) as client:
        client.create_bucket("box")
        client.put("box", "k", BIG)
        assert client.get("box", "k").save(tmp_path / "copy", overwrite=False) == len(BIG)
        (tmp_path / "mine").write_bytes(b"mine")
        (tmp_path / "dangling").symlink_to(tmp_path / "nowhere")
        for name in ("mine", "dangling"):
            with pytest.raises(FileExistsError):
                client.get("box", "k").save(tmp_path / name, overwrite=False)
        assert (tmp_path / "copy").read_bytes() == BIG and (tmp_path / "mine").read_bytes() == b"mine"
        assert sorted(path.name for path in tmp_path.iterdir()) == ["copy", "dangling", "mine"]
        assert client.get("box", "k").save(tmp_path / "mine") == len(BIG)
        assert (tmp_path / "mine").read_bytes() == BIG


def test_save_follows_links_keeps_the_mode_and_writes_into_pipes(
    kind: Any, cluster: FakeCluster, tmp_path: Path
) -> None:
    """Goal: `save` follows a link, keeps a file's mode, and writes into a pipe."""
    (tmp_path / "script").write_text("old")
    (tmp_path / "script").chmod(0o750)
    (tmp_path / "link").symlink_to("script")
    os.mkfifo(tmp_path / "pipe")
    heard: list[bytes] = []
    reader = threading.Thread(target=lambda: heard.append((tmp_path / "pipe").read_bytes()), daemon=True)
    reader.start()
    with open_client(kind, cluster) as client:
        client.create_bucket("box")
        client.put("box", "k", BIG)
        assert client.get("box", "k").save(tmp_path / "link") == len(BIG)
        assert client.get("box", "k").save(tmp_path / "pipe") == len(BIG)
    reader.join(60)
    assert heard == [BIG] and (tmp_path / "pipe").is_fifo()
    assert (tmp_path / "link").is_symlink() and (tmp_path / "script").read_bytes() == BIG
    assert (tmp_path / "script").stat().st_mode & 0o777 == 0o750


def test_a_failed_condition_raises_conflict_and_changes_nothing(kind: Any, cluster: FakeCluster) -> None:
    """Goal: a request whose condition fails raises Conflict and changes nothing."""
    with open_client(kind, cluster) as client:
        first = client.put("box", "k", b"1", if_none_match="*")
        with pytest.raises(Conflict):
            client.put("box", "k", b"2", if_none_match="*")
        second = client.put("box", "k", b"2", if_match=first.etag)
        for attempt in (
            lambda: client.put("box", "k", b"3", if_match=first.etag),
            lambda: client.delete("box", "k", if_match=first.etag),
            lambda: client.get("box", "k", if_match=first.etag),
        ):
            with pytest.raises(Conflict):
                attempt()
        with pytest.raises(Conflict) as same:
            client.get("box", "k", if_none_match=second.etag)
        assert same.value.status == 304
        assert client.get("box", "k").read() == b"2"
        client.delete("box", "k", if_match=f'"{second.etag}"')
        client.delete("box", "k")


def test_a_listing_returns_every_key_once_across_pages(kind: Any, cluster: FakeCluster) -> None:
    """Goal: a listing has every key once, over all pages, with and without a delimiter."""
    keys = sorted([f"d{i % 7}/{i}" for i in range(40)] + ["x", "d3", "ü"], key=str.encode)
    cluster.page_limit = 4
    with open_client(kind, cluster) as client:
        for key in keys:
            client.put("box", key, b"")
        assert [entry.key for entry in client.list("box")] == keys
        assert [entry.key for entry in client.list("box", after=keys[9], page_limit=3)] == keys[10:]
        folded = list(client.list("box", delimiter="/"))
        assert [name_of(e) for e in folded] == [
            "d0/",
            "d1/",
            "d2/",
            "d3",
            *(f"d{i}/" for i in range(3, 7)),
            "x",
            "ü",
        ]
        assert isinstance(folded[0], Prefix)
        page = client.list_page("box", "d1/", limit=2)
        assert len(page.objects) == 2 and page.next == page.objects[-1].key
        with pytest.raises(NotFound) as missing:
            list(client.list("nobucket"))
        assert missing.value.code == "NoSuchBucket"


def test_cluster_views_are_returned_and_health_needs_no_credentials(kind: Any, cluster: FakeCluster) -> None:
    """Goal: the clients return all views of the cluster. `health` needs no credentials."""
    with open_client(kind, cluster) as client:
        assert client.cluster().tolerates == 1
        assert [node.name for node in client.nodes()] == ["peer-1", "peer-2", "peer-3"]
        assert client.node("peer-2").raw["process"]["pid"] == 1
        assert len(client.ring()["owners"]) == 8
        assert len(client.lookup("box", "k")["owners"]) == 3
        assert client.epochs()["epochs"][0]["number"] == 3
        with pytest.raises(NotFound):
            client.node("nobody")
    with kind(cluster.urls) as stranger:
        cluster.verdict = "unavailable"
        assert stranger.health() == "unavailable"
        with pytest.raises(Denied):
            stranger.cluster()


@pytest.mark.parametrize("operator", [True, False])
def test_a_client_with_one_address_fails_over_to_the_peers_it_learned(
    kind: Any, cluster: FakeCluster, operator: bool
) -> None:
    """Goal: a client that knows one address learns the others, and goes on while any peer lives. This holds for operators
    and other users."""
    cluster.for_operator = operator
    with open_client(kind, cluster, urls=cluster.urls[0]) as client:
        client.put("box", "k", BIG)
        cluster.peers[0].kill()
        assert client.get("box", "k").read() == BIG
        cluster.peers[1].kill()
        for number in range(5):
            client.put("box", f"more-{number}", b"x")
        cluster.peers[2].kill()
        with pytest.raises(Unavailable, match=r"no peer answers at .*start a peer"):
            client.stat("box", "k")


def test_requests_are_spread_evenly_unless_the_client_is_pinned(kind: Any, cluster: FakeCluster) -> None:
    """Goal: requests are spread evenly over all peers. A pinned client uses only its own."""
    with open_client(kind, cluster) as client:
        for number in range(30):
            client.put("box", f"k{number}", b"x")
        shares = [sum(m == "PUT" for m, _ in peer.seen) for peer in cluster.peers]
        assert sum(shares) == 30 and min(shares) >= 8
        for peer in cluster.peers:
            peer.seen.clear()
    with open_client(kind, cluster, urls=cluster.urls[1], pin=True) as client:
        client.put("box", "k", BIG)
        client.get("box", "k").read()
    assert [bool(peer.seen) for peer in cluster.peers] == [False, True, False]


def test_big_objects_go_to_an_owner(kind: Any) -> None:
    """Goal: if there are more peers than replicas, large bodies go directly to an owner. No lookup is made for small
    ones."""
    with fake_cluster(peers=6, replicas=2, bucket="box") as cluster, open_client(kind, cluster) as client:
        for number in range(6):
            client.put("box", f"big-{number}", BIG)
            owners = [peer.url for peer in cluster.owners("box", f"big-{number}")]
            at = [
                peer.url
                for peer in cluster.peers
                if any(f"/big-{number}" in p for m, p in peer.seen if m == "PUT")
            ]
            assert len(at) == 1 and at[0] in owners
        client.get("box", "big-0", size_hint=len(BIG)).read()
        before = sum("/lookup" in path for _, path in cluster.seen)
        assert before == 7
        client.put("box", "small", b"x")
        client.get("box", "small").read()
        assert sum("/lookup" in path for _, path in cluster.seen) == before


def test_a_broken_download_resumes_at_another_peer(kind: Any, cluster: FakeCluster, tmp_path: Path) -> None:
    """Goal: a download that breaks off continues at another peer from the same byte, and the whole is verified."""
    moved: list[int] = []
    with open_client(kind, cluster, patience_s=30.0) as client:
        client.put("box", "k", BIG)
        for peer in cluster.peers:
            peer.plan("cut-body")
        download = client.get("box", "k", progress=moved.append)
        assert download.save(tmp_path / "k") == len(BIG) and download.verified
    assert (tmp_path / "k").read_bytes() == BIG and sum(moved) == len(BIG)
    assert object_requests(cluster, "GET") == 4


def test_a_download_never_joins_two_versions(kind: Any, cluster: FakeCluster) -> None:
    """Goal: if the object is replaced during a download that breaks off, reading on raises Conflict."""
    with open_client(kind, cluster) as client:
        client.put("box", "k", BIG)
        for peer in cluster.peers:
            peer.plan("cut-body")
        download = client.get("box", "k")
        cluster.buckets["box"]["k"].etag = etag_of(b"other", CHUNK_BYTES)
        with pytest.raises(Conflict, match="replaced while"):
            download.read()


def test_a_save_that_cannot_begin_closes_the_download(
    kind: Any, cluster: FakeCluster, tmp_path: Path
) -> None:
    """Goal: if the file cannot be made, `save` still closes the download, which frees its connection."""
    with open_client(kind, cluster) as client:
        client.put("box", "k", BIG)
        download = client.get("box", "k")
        with pytest.raises(FileNotFoundError):
            download.save(tmp_path / "no folder" / "k")
        with pytest.raises(ValueError, match="closed"):
            download.read()


def test_after_a_lost_answer_only_unconditional_writes_are_retried(kind: Any, cluster: FakeCluster) -> None:
    """Goal: after a lost answer, an unconditional put is repeated. A conditional one is not, and raises UnknownOutcome."""
    with open_client(kind, cluster, patience_s=30.0) as client:
        for peer in cluster.peers:
            peer.plan("lose-answer")
        client.put("box", "plain", b"1")
        assert object_requests(cluster, "PUT") == 4
        for fault in ("lose-answer", "drop", "unknown"):
            before = object_requests(cluster, "PUT")
            for peer in cluster.peers:
                peer.faults.clear()
                peer.plan(fault)
            with pytest.raises(UnknownOutcome):
                client.put("box", f"once-{fault}", b"2", if_none_match="*")
            assert object_requests(cluster, "PUT") == before + 1
        before = object_requests(cluster, "DELETE")
        for peer in cluster.peers:
            peer.faults.clear()
            peer.plan("lose-answer")
        with pytest.raises(UnknownOutcome):
            client.delete("box", "plain", if_match=etag_of(b"1", CHUNK_BYTES))
        assert object_requests(cluster, "DELETE") == before + 1


def test_a_bucket_deletion_succeeds_if_its_retry_finds_no_bucket(kind: Any, cluster: FakeCluster) -> None:
    """Goal: if the answer to a bucket's deletion is lost and the repetition gets 404, the deletion succeeded."""
    with open_client(kind, cluster, urls=cluster.urls[0], pin=True) as client:
        cluster.peers[0].plan("lose-answer")
        client.delete_bucket("box")
        with pytest.raises(NotFound):
            client.delete_bucket("box")


class Pipe(io.BytesIO):
    """A file that cannot be read twice."""

    def seekable(self) -> bool:
        return False


def test_a_read_once_body_is_resent_only_if_it_is_small(kind: Any, cluster: FakeCluster) -> None:
    """Goal: a small body that can be read only once is buffered and can be repeated. A large one is not repeated once part
    of it was sent."""
    much = [bytes([i]) * 1_000_000 for i in range(6)]
    with open_client(kind, cluster, patience_s=30.0) as client:
        for body in (lambda: iter([b"x" * 10, b"y"]), lambda: Pipe(b"x" * 10 + b"y")):
            for peer in cluster.peers:
                peer.faults.clear()
                peer.plan("drop")
            client.put("box", "k", body())
            assert cluster.buckets["box"]["k"].data == b"x" * 10 + b"y"
        before = object_requests(cluster, "PUT")
        for large in (lambda: iter(much), lambda: Pipe(b"".join(much))):
            for peer in cluster.peers:
                peer.faults.clear()
                peer.plan("drop")
            with pytest.raises(UnknownOutcome):
                client.put("box", "large", large())
        assert object_requests(cluster, "PUT") == before + 2
        for peer in cluster.peers:
            peer.faults.clear()
        cluster.peers[0].kill()
        cluster.peers[1].kill()
        assert client.put("box", "large", iter(much)).size == 6_000_000


def test_a_503_is_retried_and_raises_unavailable_if_all_peers_stay_busy(
    kind: Any, cluster: FakeCluster
) -> None:
    """Goal: after a 503 a request is repeated at other peers. If all stay busy, Unavailable is raised."""
    with open_client(kind, cluster, patience_s=30.0) as client:
        cluster.peers[0].plan("503", "503")
        cluster.peers[1].plan("503")
        cluster.peers[2].plan("503")
        client.put("box", "k", b"x")
    with open_client(kind, cluster) as client:
        for peer in cluster.peers:
            peer.faults.clear()
            peer.plan("busy-forever")
        with pytest.raises(Unavailable, match="too busy") as busy:
            client.put("box", "k", b"y", if_none_match="*")
        assert busy.value.code == "SlowDown" and not isinstance(busy.value, UnknownOutcome)


def test_a_refusal_before_the_body_is_read_is_raised(kind: Any, cluster: FakeCluster) -> None:
    """Goal: if a peer refuses a put before it has read the body, the client raises that refusal."""
    with open_client(kind, cluster) as client:
        for peer in cluster.peers:
            peer.plan("early-403")
        with pytest.raises(Denied, match="refused before"):
            client.put("box", "k", BIG)
        for peer in cluster.peers:
            peer.faults.clear()
        assert client.put("box", "k", BIG).size == len(BIG)


def test_a_413_from_a_proxy_is_final_and_502_to_504_are_retried(kind: Any, cluster: FakeCluster) -> None:
    """Goal: errors of a proxy are recognised. Its limit on bodies is final and named. Its 502 to 504 are repeated, but leave
    the outcome of a conditional put unknown."""
    with open_client(kind, cluster, urls=cluster.urls[0], pin=True, patience_s=30.0) as client:
        peer = cluster.peers[0]
        peer.plan("proxy-413")
        with pytest.raises(Invalid, match=r"a proxy .* HTTP 413.*client_max_body_size") as refused:
            client.put("box", "k", BIG)
        assert refused.value.status == 413 and object_requests(cluster, "PUT") == 1
        peer.plan("proxy-502", "proxy-503", "proxy-504")
        client.put("box", "k", BIG)
        peer.plan("proxy-502")
        assert client.get("box", "k").read() == BIG
        peer.plan("proxy-503")
        assert client.stat("box", "k").size == len(BIG)
        assert object_requests(cluster, "PUT") == 5 and object_requests(cluster, "HEAD") == 2
        peer.plan("proxy-504")
        with pytest.raises(UnknownOutcome, match="proxy"):
            client.put("box", "new", b"", if_none_match="*")
    with open_client(kind, cluster, urls=cluster.urls[0], pin=True) as client:
        peer.plan(*["proxy-502"] * 1000)
        with pytest.raises(Unavailable, match=r"a proxy .* HTTP 502"):
            client.stat("box", "k")


def test_a_shared_operation_does_not_replace_a_method_of_the_client_class() -> None:
    """An operation does not replace the method of the same name in the client's class."""

    class Own(BucketOperations, BlockingClient):
        @staticmethod
        def bucket() -> str:  # type: ignore[override]
            return "own"

    assert Own.bucket() == "own"


def test_invalid_arguments_raise_invalid_before_a_put_is_sent(kind: Any, cluster: FakeCluster) -> None:
    """Goal: invalid arguments raise Invalid, and no put reaches a peer."""
    with open_client(kind, cluster) as client:
        for attempt in (
            lambda: client.put("box", "", b""),
            lambda: client.put("box", "k" * 1025, b""),
            lambda: client.put("box", "\udcff", b""),
            lambda: client.put("box", "k", b"", metadata={"bad name": "x"}),
            lambda: client.put("box", "k", b"", metadata={"n": "two\nlines"}),
            lambda: client.put("box", "k", b"", metadata={"n": "\udcff"}),
            lambda: client.put("box", "k", b"", expires=" soon"),
            lambda: client.put("box", "k", b"", if_match='a"b'),
            lambda: client.get("box", "k", span=(5, -5)),
            lambda: client.get("box", "k", span=(-5, 5)),
            lambda: client.get("box", 5),
            lambda: client.stat(b"box", "k"),
            lambda: client.put("box", b"k", b""),
            lambda: client.put("box", "k", b"", metadata={"n": 5}),
            lambda: client.put("box", "k", b"", metadata={5: "n"}),
            lambda: client.put("box", "k", b"", metadata=["n"]),
            lambda: client.put("box", "k", b"", metadata={"A": "1", "a": "2"}),
            lambda: client.put("box", "k", b"", content_type=5),
            lambda: client.put("box", "k", b"", if_match=5),
            lambda: client.create_bucket("box" * 64),
            lambda: client.create_bucket("1.2.3.4"),
        ):
            with pytest.raises(Invalid):
                attempt()
    assert not object_requests(cluster, "PUT")
    for urls in ([], "ftp://x", "http://u:p@h:1", "http://h/path", "http://h:99999"):
        with pytest.raises(Invalid):
            Client(urls)
    for patience_s in (-1.0, float("nan")):
        with pytest.raises(Invalid, match="patience"):
            Client("http://h:1", patience_s=patience_s)
    with pytest.raises(Invalid, match="together"):
        Client("http://h:1", access_key="only")


def test_a_download_is_read_in_pieces_of_any_size_although_it_breaks(kind: Any, cluster: FakeCluster) -> None:
    with open_client(kind, cluster, patience_s=30.0) as client:
        client.put("box", "k", BIG)
        for peer in cluster.peers:
            peer.plan("cut-body")
        download, at = client.get("box", "k"), 0
        for size in (3, 0, 1_000_000, 1, len(BIG), 5):
            assert download.read(size) == BIG[at : at + size]
            at += size
        for peer in cluster.peers:
            peer.plan("flip")
        download = client.get("box", "k")
        download.read(len(BIG) - 1)
        with pytest.raises(Corrupt):
            download.read(1)


def test_a_download_is_a_binary_file(cluster: FakeCluster) -> None:
    text = "één\ntwee\n" * 50_000
    with open_client(Client, cluster) as client:
        client.put("box", "k", text.encode())
        shutil.copyfileobj(client.get("box", "k"), copy := io.BytesIO())
        assert copy.getvalue() == text.encode()
        with io.TextIOWrapper(download := client.get("box", "k"), encoding="utf-8") as lines:
            assert (next(lines), len(list(lines))) == ("één\n", 99_999)
        assert download.closed
        assert client.get("box", "k").readlines() == text.encode().splitlines(keepends=True)
        assert client.get("box", "k", span=(0, 9)).readline() == "één\n".encode()
        client.put("box", "copy", client.get("box", "k"))
        assert client.get("box", "copy").read() == text.encode()


def test_a_path_is_stored_with_the_type_of_its_name(kind: Any, cluster: FakeCluster, tmp_path: Path) -> None:
    (page := tmp_path / "index.html").write_text("<p>")
    cases = [
        ("a.css", page, None, "text/css"), ("page", page, None, "text/html"), ("a.css", page, "x/y", "x/y"),
        ("a.css", b"<p>", None, "application/octet-stream"),
    ]  # fmt: skip
    with open_client(kind, cluster) as client:
        for key, data, given, stored in cases:
            client.put("box", key, data, content_type=given)
            assert client.stat("box", key).content_type == stored
