"""litmus passes, and rclone, davfs2 and gvfs copy a tree in, rename it and read it back while a peer dies."""

import hashlib
import os
import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.cluster.world import ClusterWorld
from tests.support.dav.programs import Key, davfs2, gvfs, rclone, shell_with
from tests.support.effort import only
from tests.support.s3.suite.relay import relay

CASES = {"basic": 16, "copymove": 13, "http": 4, "locks": 41}
EXCEPTIONS = {"locks": ["11. owner_modify", "26. owner_modify", "33. owner_modify"]}
"""After their PUT has succeeded, these set a dead property, which Atoll refuses with 403."""

LARGE_BYTES = (17 << 20) + 1
FILES = {
    "empty": 0,
    ".hidden": 1,
    "a b+c (1).txt": 12,
    "50% & #1; it's [x]=~@,!$": 13,
    "x%2Fy%20z": 14,
    "Grüße/日本語 🐠.txt": 70_000,
    "Grüße/cafe\u0301": 15,
    'when: 12*3? "<a|b>"': 16,
    "sub/deep/large": LARGE_BYTES,
    "sub/deeper": 17,
}
EMPTY_FOLDERS = ("nothing", "sub/nothing at all")
MTIME_S = 1_500_000_000
RENAMED = "trée #2"


@pytest.mark.parametrize("suite", CASES)
def test_litmus(cluster: ClusterWorld, bucket: str, suite: str) -> None:
    """Goal: no other case fails, warns or is skipped, though each request goes to another peer."""
    with shell_with("litmus") as shell, relay([place.api_port for place in cluster.layout.places]) as port:
        shell.environment["TESTS"] = suite
        url = f"http://127.0.0.1:{port}/dav/{bucket}/"
        report = shell.run("litmus", "--keep-going", "--", url, *cluster.credentials)
    flawed = re.findall(r"(\d+\. \w+)\.* (?:FAIL|WARNING|SKIPPED)", report)
    assert flawed == EXCEPTIONS.get(suite, []) and f"of {CASES[suite]} tests run" in report, report
    assert len(re.findall(r"FAIL \(PROPPATCH .* 403 Forbidden", report)) == len(flawed), report


@pytest.fixture
def original(tmp_path: Path) -> Path:
    root = tmp_path / "original"
    for name in EMPTY_FOLDERS:
        (root / name).mkdir(parents=True)
    for name, size in FILES.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_bytes(os.urandom(size))
        os.utime(root / name, (MTIME_S, MTIME_S))
    return root


@pytest.fixture
def peers(tmp_path: Path) -> Iterator[ClusterWorld]:
    with ClusterWorld(tmp_path / "peers") as world:
        assert world.call("PUT", "/v1/buckets/drive", b'{"shards": 4}').status == 201
        assert world.call("PUT", "/v1/buckets/drive/versioning", b'{"versioning": "enabled"}').status == 200
        yield world


def digests(root: Path) -> dict[str, str]:
    return {
        str(path.relative_to(root)): "folder" if path.is_dir() else hashlib.md5(path.read_bytes()).hexdigest()
        for path in root.rglob("*")
    }


@contextmanager
def dying_half_way(peers: ClusterWorld, victim: int) -> Iterator[str]:
    """The drive's address at peer 0. `victim` is killed in the middle of the large file; peer 0 would start again."""
    left, lock = LARGE_BYTES // 2, threading.Lock()

    def watch(data: bytes) -> None:
        nonlocal left
        with lock:
            if 0 <= left < len(data):
                peers.kill(victim)
                if victim == 0:
                    peers.start_again()
            left -= len(data)

    with relay([peers.place(0).api_port], watch) as port:
        yield f"http://127.0.0.1:{port}/dav/drive/"
    assert left < 0, "the large file was not transferred"


def rclone_without_retries(url: str, key: Key):
    return rclone(url, key, "--retries=1", "--low-level-retries=1")


@pytest.mark.parametrize("program", only([rclone_without_retries], [davfs2, gvfs]))
def test_a_tree_is_copied_renamed_and_read_back_while_a_peer_dies(peers, original, tmp_path, program) -> None:
    """Goal: also, the API has the files under the same names, with one version each, and a neighbour stays."""
    assert peers.call("PUT", "/v1/buckets/drive/objects/treetop", b"stays").status == 200
    with dying_half_way(peers, victim=2) as url, program(url, peers.credentials) as session:
        session.upload(original, "tree")
        session.rename("tree", RENAMED)
    with program(f"{peers.api_url(1)}/dav/drive/", peers.credentials) as session:
        session.download(RENAMED, copy := tmp_path / "copy")
    assert digests(copy) == digests(original) and not peers.running(2)
    if program is rclone_without_retries:
        assert {(copy / name).stat().st_mtime for name in FILES} == {MTIME_S}

    keys = [row["key"] for row in peers.json_of("/v1/buckets/drive/objects")["objects"]]
    assert [key for key in keys if not key.startswith(f"{RENAMED}/")] == ["treetop"]
    versions = peers.json_of("/v1/buckets/drive/versions")["versions"]
    files = [(row["key"], row["size"]) for row in versions if not row["marker"] and row["key"][-1] != "/"]
    assert sorted(files) == sorted(
        [("treetop", 5), *((f"{RENAMED}/{name}", size) for name, size in FILES.items())]
    )


@pytest.mark.slow
def test_rclone_outlasts_the_death_of_its_own_peer(peers, original, tmp_path) -> None:
    """Goal: it notices both the broken upload and the broken download, and repeats them."""
    with dying_half_way(peers, victim=0) as url, rclone(url, peers.credentials) as session:
        session.upload(original, "tree")
    with dying_half_way(peers, victim=0) as url, rclone(url, peers.credentials) as session:
        session.download("tree", tmp_path / "copy")
    assert digests(tmp_path / "copy") == digests(original)


def test_a_program_that_finds_a_file_under_two_forms_does_not_delete_it(cluster, bucket) -> None:
    """Goal: rclone under another name stands for any program that deletes the source if the destination is equal."""
    path = f"/v1/buckets/{bucket}/objects/cafe%CC%81"
    assert cluster.call("PUT", path, b"only copy").status == 200
    url = f"{cluster.api_url(0)}/dav/{bucket}/"
    with (
        rclone(url, cluster.credentials, "--retries=1", "--user-agent=App/1") as session,
        pytest.raises(AssertionError, match="409"),
    ):
        session.rename("cafe\u0301", "caf\u00e9")
    assert cluster.call("GET", path).body == b"only copy"


def test_rclone_leaves_the_previous_file_after_a_failed_upload(cluster, bucket, tmp_path) -> None:
    """Goal: the quirk is needed, for under another name rclone deletes that file."""
    path, url = f"/v1/buckets/{bucket}/objects/d/a", f"{cluster.api_url(0)}/dav/{bucket}/"
    assert cluster.call("PUT", path, b"previous").status == 200
    (tmp_path / "a").write_bytes(b"new")
    failing = "--retries=1", "--low-level-retries=1", "--header-upload=Content-Encoding: br"
    for options, status in [((), 200), (("--user-agent=App/1",), 404)]:
        with (
            rclone(url, cluster.credentials, *failing, *options) as session,
            pytest.raises(AssertionError, match="415"),
        ):
            session.upload(tmp_path / "a", "d")
        assert cluster.call("GET", path).status == status
