"""`atoll backup ls` and `get` read a real cluster's backup after the cluster is gone."""

import os
import shlex
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from peer.services.backup.target import listings
from peer.services.backup.target.folder_store import FolderStore
from peer.services.backup.target.names import time_to_name
from tests.support.backup.drills import ODD_KEYS, Target, backed_up, s3_of, site, succeed
from tests.support.cli import trees
from tests.support.cli.foreign.tour import files
from tests.support.cli.runner import Atoll, Ran
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.comparison import Account
from tests.support.waiting import wait_until
from tools.clikit.localtree import LocalTree
from tools.restoring.formatting import datetime_to_us
from tools.restoring.offline import fetching, folder_rows

Run = Callable[..., Ran]
LONG = "l" * 150
NAMES = (*ODD_KEYS, f"{LONG}/a", f"{LONG}/{LONG}", f"{LONG}/d/{LONG}", f"{LONG}x/{LONG}", "x.versions/a")
BEFORE = {"changed": b"old", "gone": b"gone", "kept/a": b"a", "kept/b": b"", "left/a": b"left"}
AFTER = {"changed": b"newer", "kept/a": b"a", "kept/b": b"", "new/large": bytes(range(256)) * 9000}
TREE = {
    ".atoll-top/": (b"", "040750"), "private/": (b"", "040700"), "private/0": (b"0", "33188"), "item": (b"", ""),
    "item/a": (b"a", "33152"), "link.rclonelink": (b"item/a", ""),
}  # fmt: skip
both_buckets = pytest.mark.parametrize("bucket", ["simple", "versioned"])


@dataclass(frozen=True)
class Made:
    options: tuple[str, ...]
    then: str
    target: Target


def claimed(world: ClusterWorld) -> None:
    now = backed_up(world)
    with world.client() as client:
        wait_until(
            lambda: (client.backups(at_target=True)[0].copied_up_to or now) > now,
            "the target has a claim",
            120,
        )


@pytest.fixture(
    scope="module",
    params=["folder", *(pytest.param(kind, marks=pytest.mark.slow) for kind in ("plain", "s3"))],
)
def made(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Made]:
    home, is_plain = tmp_path_factory.mktemp("reading"), request.param == "plain"
    with ExitStack() as held:
        target = Target.folder(home)
        if request.param == "s3":
            store = held.enter_context(site(home / "store"))
            target = Target.bucket(home, Account(store.place(0).s3_url, *store.credentials))
        with site(home / "site") as world, world.client() as client:
            s3 = s3_of(world)
            for bucket in ("simple", "versioned", "odd", "removed", "secret", "tree"):
                client.create_bucket(bucket, shards=1)
            s3.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
            s3.put_object(
                Bucket="secret", Key="a", Body=b"a", SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32
            )
            for bucket, key in (*(("odd", name) for name in NAMES), ("removed", "a"), ("secret", "open")):
                client.put(bucket, key, key.encode())
            client.put("odd", "empty/", b"")
            for key, (data, mode) in TREE.items():
                client.put("tree", key, data, metadata={"mode": mode})
            for bucket in ("simple", "versioned"):
                for key, data in BEFORE.items():
                    client.put(bucket, key, data, metadata={"mtime": "1000000000.5"})
            succeed(world, *((*target.add[:-2], "--plain") if is_plain else target.add))
            claimed(world)
            then = datetime.now(UTC).isoformat()
            for bucket in ("simple", "versioned"):
                for key in BEFORE.keys() - AFTER.keys():
                    client.delete(bucket, key)
                for key, data in AFTER.items() - BEFORE.items():
                    client.put(bucket, key, data)
            client.delete("removed", "a")
            claimed(world)  # a copy that meets the bucket's deletion fails once, which marks an interruption
            s3.delete_bucket(Bucket="removed")
            claimed(world)
        yield Made(target.restore[2 : -2 if is_plain else None], then, target)


@pytest.fixture
def run(made: Made, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    atoll = Atoll(tmp_path, monkeypatch)

    def run(*words: str, code: int = 0) -> Ran:
        copy = ("--from", "./copy") if Path("copy").exists() else made.options[:2]
        ran = atoll("backup", *words, *copy, *made.options[2:])
        assert ran.code == code, ran.err
        return ran

    return run


@pytest.fixture
def copy(made: Made, run: Run) -> Path:
    """From now on `run` reads this copy."""
    if "://" in made.options[1]:
        pytest.skip("it changes the files of a folder")
    return shutil.copytree(made.options[1], Path("copy"))


def states(run: Run, *words: str, code: int = 0) -> dict[str, str]:
    rows = run("ls", *words, "-o", "json", code=code).json
    return {row.get("key") or row.get("prefix") or row["bucket"]: row["state"] for row in rows}


def advised(ran: Ran) -> list[str]:
    return ran.err.rpartition("give ")[2].split()[:2]


@both_buckets
def test_a_folder_is_listed_with_what_was_deleted(run: Run, made: Made, bucket: str) -> None:
    now = {"changed": "current", "gone": "deleted", "kept/": "current", "left/": "deleted", "new/": "current"}
    assert list(states(run, bucket).items()) == list(now.items())
    assert states(run, bucket, "--at", made.then) == dict.fromkeys(now.keys() - {"new/"}, "current")
    assert states(run, bucket, "-r") == dict.fromkeys(BEFORE, "deleted") | dict.fromkeys(AFTER, "current")
    assert "4 B  deleted  left/a" in run("ls", f"{bucket}/left").out
    run("ls", f"{bucket}/never", code=3)


@both_buckets
@pytest.mark.parametrize("max_files", [1, 1000])
def test_each_listed_version_can_be_fetched(
    run: Run, made: Made, bucket: str, max_files: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(listings, "MAX_FILES", max_files)
    rows = run("ls", f"{bucket}/changed", "-o", "json").json
    assert [(row["state"], row["size"]) for row in rows] == [("old", 3), ("current", 5)]
    assert [run("get", f"{bucket}/changed", "-", "--version", row["version"]).out for row in rows] == [
        "old",
        "newer",
    ]
    assert [row["state"] for row in run("ls", f"{bucket}/gone", "-o", "json").json] == ["old", "deleted"]
    assert states(run, f"{bucket}/gone", "--at", made.then) == {"gone": "current"}
    run("get", f"{bucket}/gone", *advised(run("get", f"{bucket}/gone", code=3)))
    assert Path("gone").read_bytes() == b"gone"
    run("get", f"{bucket}/gone", "--version", "", code=3)


@both_buckets
def test_a_folder_is_written_with_its_times(run: Run, made: Made, bucket: str) -> None:
    assert len(run("get", bucket, "now", "-o", "json").json) == len(AFTER)
    run("get", "-r", bucket, "then", "--at", made.then)
    assert (files("now"), files("then")) == (AFTER, BEFORE)
    assert Path("now/kept/a").stat().st_mtime == 1000000000.5
    run("get", bucket, code=2)


@pytest.mark.parametrize("max_markers", [1, 1000])
def test_a_tree_comes_back_with_its_modes_and_links(
    run: Run, monkeypatch: pytest.MonkeyPatch, max_markers: int
) -> None:
    monkeypatch.setattr(fetching, "MAX_MARKERS", max_markers)
    create, was_private = LocalTree.create, []

    def creating(tree, parts, permissions):
        was_private.append(os.stat("out").st_mode & 0o007 == os.stat("out/private").st_mode & 0o077 == 0)
        return create(tree, parts, permissions)

    monkeypatch.setattr(LocalTree, "create", creating)
    with trees.under_umask(0o022):
        assert run("get", "tree", "out", "--links", "keep").err.count("item is both a folder") == 1
    assert set(was_private) == {True} and trees.read_tree("out") == {
        ".": trees.folder(0o750), "private": trees.folder(0o700), "private/0": trees.file(b"0"), "item": trees.folder(),
        "item/a": trees.file(b"a", 0o600), "link": trees.link("item/a"),
    }  # fmt: skip
    assert "3 unchanged" in run("get", "tree", "out", "--links", "keep").err


def test_a_repeated_get_fetches_only_what_is_missing_or_damaged(run: Run) -> None:
    run("get", "simple", "out")
    os.unlink("out/changed")
    Path("out/kept/a").write_bytes(b"x")
    os.utime("out/kept/a", (1000000000.5, 1000000000.5))
    ran = run("get", "simple", "out", "-o", "json")
    assert sorted(row["key"] for row in ran.json) == ["changed", "kept/a"] and "2 unchanged" in ran.err
    assert files("out") == AFTER


def test_a_removed_bucket_is_listed_and_can_be_fetched(run: Run, made: Made) -> None:
    assert (states(run)["removed"], states(run, "--at", made.then)["removed"]) == ("deleted", "current")
    assert states(run, "removed") == {"a": "deleted"}
    run("get", "removed", "out", *advised(run("get", "removed", "out", code=3)))
    assert files("out") == {"a": b"a"}


def test_browsing_finds_every_odd_and_shortened_name_once(run: Run) -> None:
    def walk(prefix: str) -> Iterator[str]:
        for row in run("ls", f"odd/{prefix}", "-o", "json").json:
            assert "/" not in row.get("key", "").removeprefix(prefix)
            yield from walk(row["prefix"]) if "prefix" in row else [row["key"]]

    assert list(walk("")) == sorted([*NAMES, "empty/"])
    run("get", f"odd/{LONG}", "out")
    assert set(files("out")) == {"a", LONG, f"d/{LONG}"}


def test_nothing_is_written_outside_the_folder(run: Run) -> None:
    Path("above/out").mkdir(parents=True)
    Path("above/out/a@").symlink_to("..")
    Path("above/out/.atoll").symlink_to("..")
    assert "odd/../up: not written" in run("get", "odd", "above/out", code=7).err
    assert os.listdir("above") == ["out"] and Path("above/out/empty").is_dir()
    Path("above/out/.atoll").unlink()
    assert all(name.encode() == data for name, data in files("above/out").items())


def test_nothing_is_written_into_the_backup(run: Run, copy: Path) -> None:
    before = files("copy")
    run("get", "odd", "copy", code=2)
    run("get", "odd/.atoll/backup.json", "copy/.atoll", code=2)
    assert files("copy") == before


def test_ciphertext_of_a_client_is_not_passed_off_as_the_file(run: Run) -> None:
    assert "a  (SSE-C)" in run("ls", "secret").out
    assert "SSE-C" in run("get", "secret", "out", code=7).err
    run("get", "secret/a", "out", code=2)
    assert files("out") == {"open": b"open"}


@pytest.mark.parametrize("pattern", ["*_content_*", "*_record_*", "*"])
@pytest.mark.parametrize("is_lost", [True, False])
def test_damage_is_named_and_replaces_no_file(
    made: Made, run: Run, copy: Path, pattern: str, is_lost: bool
) -> None:
    for file in (copy / made.target.stored("simple/kept/a@")).glob(pattern):
        file.write_bytes(bytes(byte ^ 1 for byte in file.read_bytes()))
        if is_lost:
            file.unlink()
    Path("out").mkdir()
    Path("out/a").write_bytes(b"mine")
    assert "kept/a" in run("get", "simple/kept", "out", code=7).err
    run("get", "simple/kept/a", "out", code=1)
    assert files("out") == {"a": b"mine", "b": b""}
    if is_lost or pattern != "*_content_*":
        assert "kept/a" in run("ls", "-r", "simple/kept", code=7).err


def test_an_unfinished_first_copy_is_no_success(run: Run, copy: Path) -> None:
    shutil.rmtree(copy / ".atoll/complete")
    for words in (["ls"], ["ls", "simple"], ["get", "simple", "out"], ["get", "simple/changed"]):
        assert "never completed" in run(*words, code=7).err


@both_buckets
def test_removals_after_the_last_claim_are_told_with_the_time_before(
    run: Run, made: Made, copy: Path, bucket: str
) -> None:
    for claim in (copy / ".atoll/complete").iterdir():
        if claim.name > time_to_name(datetime_to_us(datetime.fromisoformat(made.then))):
            claim.unlink()
    ran = run("get", bucket, "now", code=7)
    assert "since: 3 files" in ran.err
    run("get", bucket, "then", *advised(ran))
    assert files("then") == BEFORE
    assert "still copying" in run("get", f"{bucket}/new", "new", code=7).err


def test_a_listing_reads_one_key_of_each_subfolder(
    made: Made, run: Run, copy: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    listed, real = [], FolderStore.list
    first_kept = min("kept/a", "kept/b", key=lambda name: made.target.stored(f"simple/{name}@"))
    names = ("changed", "gone", first_kept, "left/a", "new/large")
    keys = {made.target.stored(f"simple/{name}@") + "/" for name in names}

    def noting(store: FolderStore, prefix: str, retry: object = None) -> Any:
        listed.append(prefix)
        return real(store, prefix)

    monkeypatch.setattr(FolderStore, "list", noting)
    monkeypatch.setattr(folder_rows, "MAX_PROBED", 0)
    assert states(run, "simple")["left/"] == "unknown"
    assert {name for name in listed if not name.startswith(".") or "inventory" in name} == keys


def test_a_folder_that_was_deleted_before_the_first_copy_is_not_passed_off_as_fetched(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    target, contents = Target.folder(tmp_path / "target"), {"a b": b"first", "deeper/a b": b"second"}
    with site(tmp_path / "site") as world, world.client() as client:
        client.create_bucket("docs", shards=1)
        client.set_versioning("docs", enabled=True)
        for name, content in (("deeper/", b""), ("a b", b"older"), *contents.items()):
            client.put("docs", f"old/{name}", content)
            client.delete("docs", f"old/{name}")
        succeed(world, *target.add)
        claimed(world)
    atoll = Atoll(tmp_path, monkeypatch)
    for wanted, folder in (("docs/old/", "one"), ("docs", "all/old")):
        ran = atoll("backup", "get", wanted, folder.partition("/")[0], *target.restore[2:])
        assert ran.code == 3 and not (tmp_path / folder).exists(), ran.err
        for line in ran.err.splitlines():
            if line.startswith("  atoll "):
                assert atoll(*shlex.split(line)[1:]).code == 0
        assert files(tmp_path / folder) == contents
