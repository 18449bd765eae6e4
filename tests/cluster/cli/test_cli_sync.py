"""Goal: `atoll sync` makes one tree equal to another and transfers only differences. `atoll du` sums up sizes."""

import os
import re
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from atoll.client.model import META_PREFIX
from atoll.client.sync import Client
from atoll.errors import Unavailable
from peer.base.filetimes import METADATA_BYTES, MTIME, with_time
from tests.support.api.fake_api import FakeCluster, with_box
from tests.support.cli.foreign.disks import usual_umask
from tests.support.cli.runner import Atoll
from tools.cli.data import put, sync
from tools.cli.data.put import md5_of
from tools.cli.data.sync_ways import Down
from tools.clikit.differences import Entry, Protected, pairs
from tools.clikit.localtree import LocalFile, Unmappable, walk
from tools.clikit.parallel import run_parallel

EVEN_S = 1_700_000_000
ONE_UPDATED = "4 unchanged, updated the time or permissions of 1"

cluster = pytest.fixture(with_box)
umask = pytest.fixture(usual_umask)


@pytest.fixture
def atoll(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cluster: FakeCluster) -> Atoll:
    """A runner in a home directory whose folder `src` has a few files."""
    atoll = Atoll(tmp_path, monkeypatch)
    atoll.use(cluster)
    write(tmp_path / "src", {"a": "1", "b/c": "22", "b/d": "333", "b-": "4", "ü x": "5"})
    return atoll


def write(root: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)


def tree(root: Path) -> dict[str, str]:
    return {str(path.relative_to(root)): path.read_text() for path in root.rglob("*") if path.is_file()}


def mode_of(path: str) -> int:
    return os.stat(path).st_mode & 0o7777


def stored(cluster: FakeCluster, prefix: str = "p/") -> dict[str, str]:
    """The objects below a prefix of the bucket `box`: rest of the key -> text."""
    held = cluster.buckets["box"].items()
    return {key[len(prefix) :]: one.data.decode() for key, one in held if key.startswith(prefix)}


def moved(cluster: FakeCluster, method: str) -> int:
    """Count the requests for objects with this method since the last call."""
    count = sum(m == method and "/objects/" in path for m, path in cluster.seen)
    for peer in cluster.peers:
        peer.seen.clear()
    return count


def test_only_new_and_changed_files_are_transferred_in_either_direction(
    atoll: Atoll, cluster: FakeCluster
) -> None:
    """Goal: sync transfers new and changed files in either direction, and nothing on a second run."""
    source, back = atoll.home / "src", atoll.home / "back"
    first = atoll("sync", "src", "box/p")
    assert first.code == 0 and "stored 5 objects" in first.err and stored(cluster) == tree(source)
    assert moved(cluster, "PUT") == 5
    assert "5 unchanged" in atoll("sync", "src", "box/p").err and moved(cluster, "PUT") == 0
    assert atoll("sync", "box/p", "./back").code == 0 and tree(back) == tree(source)
    assert moved(cluster, "GET") == 5
    assert "5 unchanged" in atoll("sync", "box/p", "back").err and moved(cluster, "GET") == 0
    write(source, {"b/c": "23", "new/n": "6"})
    os.utime(source / "b/c", ns=(5, 5))
    told = atoll("sync", "src", "box/p", "-o", "json")
    assert sorted((row["action"], row["name"]) for row in told.json) == [("store", "b/c"), ("store", "new/n")]
    assert atoll("sync", "box/p", "back").code == 0 and tree(back) == tree(source)
    assert (back / "b/c").stat().st_mtime_ns == 5


def test_a_file_whose_time_alone_differs_is_compared_and_not_transferred(
    atoll: Atoll, cluster: FakeCluster
) -> None:
    """Goal: if only a file's time differs, its content is compared and not transferred. --checksum finds changes that keep
    size and time."""
    source, back = atoll.home / "src", atoll.home / "back"
    atoll("sync", "src", "box/p")
    atoll("sync", "box/p", "./back")
    moved(cluster, "PUT")
    for root in (source, back):
        os.utime(root / "a", ns=(7, 7))
    assert ONE_UPDATED in atoll("sync", "src", "box/p").err and moved(cluster, "PUT") == 0
    assert cluster.buckets["box"]["p/a"].meta[META_PREFIX + "mtime"] == "0.000000007"
    os.utime(back / "a", ns=(8, 8))
    assert ONE_UPDATED in atoll("sync", "box/p", "back").err and moved(cluster, "GET") == 0
    assert (back / "a").stat().st_mtime_ns == 7  # the next run need not compare the contents again
    before = (source / "b/c").stat().st_mtime_ns
    write(source, {"b/c": "xx"})
    os.utime(source / "b/c", ns=(before, before))
    assert atoll("sync", "src", "box/p").code == 0 and stored(cluster)["b/c"] == "22"
    assert atoll("sync", "src", "box/p", "--checksum").code == 0 and stored(cluster)["b/c"] == "xx"


def test_a_sync_within_the_cluster_copies_without_uploading(atoll: Atoll, cluster: FakeCluster) -> None:
    """Goal: a sync between two places of the cluster copies objects there, without a transfer to this machine."""
    atoll("sync", "src", "box/p")
    for key in ("p/b/c", "p/new"):
        atoll("put", "-", f"box/{key}", stdin=b"77")
    atoll("put", "-", "box/q/old", stdin=b"x")
    moved(cluster, "PUT")
    assert "copied 6 objects" in atoll("sync", "--delete", "box/p", "box/q").err
    assert stored(cluster, "q/") == stored(cluster) and "7" in stored(cluster, "q/")["b/c"]
    assert "6 unchanged" in atoll("sync", "--delete", "box/p", "box/q").err
    assert moved(cluster, "PUT") == 0
    assert atoll("sync", "box/p", "box").code == 2


def test_deleting_needs_the_option_stays_below_the_target_and_waits_for_transfers(
    atoll: Atoll, cluster: FakeCluster
) -> None:
    """Goal: sync deletes only with --delete, only below the target, and after all transfers succeeded. It keeps the copies
    of files that it could not read."""
    source, back = atoll.home / "src", atoll.home / "back"
    atoll("sync", "src", "box/p")
    atoll("put", "-", "box/pq", stdin=b"near")
    write(back, {"old/deep/x": "x", "b/more": "y"})
    assert atoll("sync", "box/p", "back").code == 0 and len(tree(back)) == 7
    planned = atoll("sync", "--delete", "-n", "box/p", "back")
    assert [line.split() for line in planned.lines] == [["delete", "b/more"], ["delete", "old/deep/x"]]
    assert len(tree(back)) == 7
    assert atoll("sync", "--delete", "box/p", "back").code == 0 and tree(back) == tree(source)
    assert not (back / "old").exists()

    (source / "a").unlink()
    for path in (source / "b").iterdir():
        path.unlink()
    (source / "b").rmdir()
    (source / "b").symlink_to("gone")  # a broken link: what it led to is unknown
    partly = atoll("sync", "--delete", "src", "box/p")
    assert partly.code == 7 and "nothing was deleted" in partly.err and len(stored(cluster)) == 5
    assert "would change nothing" in atoll("sync", "--delete", "-n", "src", "box/p").err
    assert "`--links skip`" in partly.err
    assert atoll("sync", "--delete", "--links", "skip", "src", "box/p").code == 0
    assert sorted(stored(cluster)) == ["b-", "b/c", "b/d", "ü x"] and "pq" in cluster.buckets["box"]
    write(source, {"new": "n"})
    (source / "ü x").unlink()
    cluster.refused.add("p/new")
    failed = atoll("sync", "--delete", "--links", "skip", "src", "box/p")
    assert "nothing was deleted" in failed.err and "ü x" in stored(cluster)


def test_deleting_with_an_empty_source_needs_confirmation(atoll: Atoll, cluster: FakeCluster) -> None:
    """Goal: with an empty source --delete asks first, as the source may be a disk that is not mounted."""
    atoll("sync", "src", "box/p")
    (atoll.home / "void").mkdir()
    refused = atoll("sync", "--delete", "void", "box/p")
    assert refused.code == 6 and "void is empty" in refused.err and len(stored(cluster)) == 5
    assert atoll("sync", "--delete", "box/q", "src").code == 6 and len(tree(atoll.home / "src")) == 5
    assert atoll("sync", "--delete", "--yes", "void", "box/p").code == 0 and not stored(cluster)


def test_a_dry_run_keeps_the_times(atoll: Atoll, cluster: FakeCluster) -> None:
    """Goal: a dry run changes neither side if only a file's time differs, and announces the update."""
    atoll("sync", "src", "box/p")
    file, before = atoll.home / "src/a", dict(cluster.buckets["box"]["p/a"].meta)
    os.utime(file, ns=(7, 7))
    for places in (("src", "box/p"), ("box/p", "src")):
        planned = atoll("sync", "-n", *places)
        assert cluster.buckets["box"]["p/a"].meta == before and file.stat().st_mtime_ns == 7
        assert "would update the time or permissions of 1; 4 unchanged" in planned.err


def test_a_dry_run_asks_nothing(atoll: Atoll, cluster: FakeCluster) -> None:
    """Goal: with an empty source, a dry run shows what --delete would remove without a confirmation."""
    atoll("sync", "src", "box/p")
    (atoll.home / "void").mkdir()
    planned = atoll("sync", "--delete", "-n", "void", "box/p")
    assert planned.code == 0 and "would delete 5" in planned.err and len(stored(cluster)) == 5


def test_files_and_folders_of_one_name_replace_each_other_only_with_delete(
    atoll: Atoll, cluster: FakeCluster
) -> None:
    """Goal: only --delete replaces a file by a folder of the same name, or a folder by a file."""
    source, back = atoll.home / "src", atoll.home / "back"
    atoll("sync", "src", "box/p")
    atoll("sync", "box/p", "./back")
    (source / "a").unlink()
    write(source, {"a/in": "1"})
    for name in ("b/c", "b/d"):
        (source / name).unlink()
    (source / "b").rmdir()
    write(source, {"b": "2"})
    assert atoll("sync", "--delete", "src", "box/p").code == 0 and stored(cluster) == tree(source)
    refused = atoll("sync", "box/p", "back")
    assert refused.code == 7 and "a/in: not written" in refused.err and "b: not written" in refused.err
    assert atoll("sync", "--delete", "box/p", "back").code == 0 and tree(back) == tree(source)


@pytest.mark.parametrize("held", [{}, {"a/old": "x"}])
def test_a_folder_that_holds_empty_folders_becomes_a_file(atoll: Atoll, held: dict[str, str]) -> None:
    """Goal: --delete removes the empty folders that are in the way, unless they are excluded."""
    atoll("sync", "src", "box/p")
    write(back := atoll.home / "back", held)
    for name in ("a/empty/inner", "b/other"):
        (back / name).mkdir(parents=True)
    for options in ([], ["--delete", "--exclude", "inner/"]):
        assert atoll("sync", *options, "box/p", "./back").code == 7 and (back / "a/empty/inner").is_dir()
    assert atoll("sync", "--delete", "box/p", "./back").code == 0 and tree(back) == tree(atoll.home / "src")
    assert not (back / "b/other").exists()


@pytest.mark.parametrize("local", ["d", "d/e"])
def test_what_could_not_be_fetched_is_not_deleted(atoll: Atoll, cluster: FakeCluster, local: str) -> None:
    """Goal: a round trip through a folder loses no key, though the folder cannot hold them all."""
    odd = ["../x", "./h", "/lead", "f//g", "L" * 300, "写" * 90, "full/", "d", "d/e"]
    atoll("put", "-", "box/p/gone", stdin=b"x")
    cluster.buckets["box"] |= {f"p/{key}": cluster.buckets["box"]["p/gone"] for key in odd}
    write(back := atoll.home / "back", {local: "x"})
    assert atoll("sync", "box/p", "./back").code == 7
    (back / "gone").unlink()
    ran = atoll("sync", "--delete", "./back", "box/p")
    assert ran.code == 7 and ran.err.count("not deleted") == len(odd) - 1
    assert sorted(stored(cluster)) == sorted(odd)


def test_a_second_comparison_still_replaces_a_folder_by_a_file(atoll, cluster, monkeypatch) -> None:
    """Goal: the file that this run has stored does not protect the folder of its name."""
    monkeypatch.setattr(sync, "MAX_KEPT", 0)
    atoll("put", "-", "box/p/a/old", stdin=b"x")
    assert atoll("sync", "--delete", "src", "box/p").code == 0 and stored(cluster) == tree(atoll.home / "src")


def test_nothing_is_touched_outside_the_folder(atoll: Atoll, cluster: FakeCluster) -> None:
    """Goal: sync neither writes nor deletes through links that lead out of the folder."""
    outside, back = atoll.home / "outside", atoll.home / "back"
    write(outside, {"in": "precious", "more": "precious"})
    back.mkdir()
    (back / "link").symlink_to(outside)
    (back / "file").symlink_to(outside / "in")
    for key in ("link/in", "link/new", "file", "../up", "/lead", "x//y", "good"):
        atoll("put", "-", f"box/p/{key}", stdin=key.encode())
    synced = atoll("sync", "--delete", "box/p", "back")
    assert synced.code == 7 and "failed" in synced.err
    for key in ("link/in", "link/new", "../up", "/lead", "x//y"):
        assert key in synced.err
    atoll("put", "-", "box/q/good", stdin=b"good")
    assert "link/more: not deleted" in atoll("sync", "--delete", "--exclude", "file", "box/q", "back").err
    assert tree(outside) == {"in": "precious", "more": "precious"}
    assert (back / "file").read_text() == "file" and (back / "good").read_text() == "good"
    assert sorted(path.name for path in atoll.home.iterdir() if path.is_dir()) == ["back", "outside", "src"]


def test_ambiguous_or_impossible_places_are_refused_with_the_reason(
    atoll: Atoll, cluster: FakeCluster
) -> None:
    """Goal: a name that may be a folder or a bucket is refused, and the message shows both ways to write it."""
    (atoll.home / "box").mkdir()
    for names, said in {
        ("box", "box"): "./box for the folder, atoll://box for the bucket",
        (".", "src"): "both are folders",
        ("box", "nix"): "write ./nix",
        ("src/a", "atoll://box"): "is a file",
        ("atoll://box/p", "atoll://box/p/"): "the same",
    }.items():
        refused = atoll("sync", *names)
        assert refused.code in (2, 3) and said in refused.err, (names, refused.err)
    assert not moved(cluster, "PUT")
    assert atoll("sync", "src", "atoll://box").code == 0 and atoll("sync", "./src", "box").code == 0
    assert "a" in cluster.buckets["box"]


def test_everything_is_synced_although_only_few_differences_fit_in_memory(
    atoll: Atoll, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: sync transfers and deletes everything, although it remembers only MAX_KEPT differences at a time."""
    monkeypatch.setattr(sync, "MAX_KEPT", 2)
    assert "stored 5 objects" in atoll("sync", "src", "box/p").err and len(stored(cluster)) == 5
    write(atoll.home / "back", {"x": "1", "y": "2", "z": "3"})
    assert "deleted 3" in atoll("sync", "--delete", "box/p", "back").err
    assert tree(atoll.home / "back") == tree(atoll.home / "src")


def test_deleting_needs_confirmation_if_the_source_becomes_empty_meanwhile(
    atoll: Atoll, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: --delete also asks if the source is empty only when the trees are compared again."""
    atoll("sync", "src", "box/p")
    source, delete = atoll.home / "src", sync._Sync._delete
    (source / "a").unlink()

    def unmount_then_delete(run: sync._Sync) -> None:
        source.rename(atoll.home / "away")
        source.mkdir()
        delete(run)

    monkeypatch.setattr(sync, "MAX_KEPT", 0)
    with monkeypatch.context() as patch:
        patch.setattr(sync._Sync, "_delete", unmount_then_delete)
        refused = atoll("sync", "--delete", "src", "box/p")
    assert refused.code == 6 and "src is empty" in refused.err and len(stored(cluster)) == 5
    asked: list[str] = []
    monkeypatch.setattr(sync, "confirm", asked.append)
    assert atoll("sync", "--delete", "src", "box/p").code == 0 and len(asked) == 1 and not stored(cluster)


def test_excluded_names_are_neither_stored_nor_deleted(atoll: Atoll, cluster: FakeCluster) -> None:
    """Goal: sync neither stores nor deletes an excluded name and everything below it."""
    write(atoll.home / "src", {"b/x.tmp": "1", ".git/config": "2", "deep/b/c": "3"})
    atoll("sync", "src", "box/p", "--exclude", "*.tmp", "--exclude", ".git", "--exclude", "deep/b")
    assert sorted(stored(cluster)) == ["a", "b-", "b/c", "b/d", "ü x"]
    atoll("put", "-", "box/p/old.tmp", stdin=b"x")
    assert atoll("sync", "--delete", "src", "box/p", "--exclude", "*.tmp").code == 0
    assert "old.tmp" in stored(cluster) and ".git/config" in stored(cluster)


@pytest.mark.parametrize(
    ("pattern", "kept"),
    [
        ("cache/", {"cache/x", "b/cache/x"}),
        ("b/ca*/", {"b/cache/x"}),
        ("./cache/", {"cache/x"}),
        ("/cache", {"cache/x"}),
        ("**/cache", {"cache/x", "b/cache/x", "file/cache"}),
        ("**/b/**/cache/", {"b/cache/x"}),
    ],
)
def test_slashes_restrict_an_exclude_pattern_to_folders_or_to_the_top(
    atoll: Atoll, cluster: FakeCluster, pattern: str, kept: set[str]
) -> None:
    """Goal: a pattern that ends in `/` excludes only folders. One that begins with `/` or `./` starts at the top."""
    for name in ("cache/x", "b/cache/x", "file/cache"):
        atoll("put", "-", f"box/p/{name}", stdin=b"x")
    assert atoll("sync", "--delete", "src", "box/p", "--exclude", pattern).code == 0
    assert set(stored(cluster)) == set(tree(atoll.home / "src")) | kept


@pytest.mark.parametrize("pattern", ["cache", "cache/", "/cache"])
def test_excluded_names_that_cannot_be_read_or_written_are_no_failure(
    atoll: Atoll, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, pattern: str
) -> None:
    """Goal: an excluded link without a target, key that cannot be a file, or unreadable folder is no failure."""
    write(atoll.home / "src", {"cache/x": "1"})
    (atoll.home / "src/cache/link").symlink_to("missing")
    assert atoll("sync", "src", "box/p", "--exclude", pattern).code == 0
    atoll("put", "-", "box/p/cache//x", stdin=b"x")
    assert atoll("sync", "box/p", "./back", "--exclude", pattern).code == 0
    assert atoll("sync", "box/p", "./back").code == 7
    scandir = os.scandir

    def refuse(path: Path) -> object:
        if str(path).endswith("cache"):
            raise PermissionError(13, "Permission denied")
        return scandir(path)

    monkeypatch.setattr(os, "scandir", refuse)
    assert atoll("sync", "--delete", "src", "box/p", "--exclude", pattern).code == 0
    assert atoll("sync", "--delete", "src", "box/p", "--exclude", "other").code == 7
    assert "cache//x" in stored(cluster)


def test_folder_objects_become_folders_and_are_kept_while_the_source_has_them(
    atoll: Atoll, cluster: FakeCluster
) -> None:
    """Goal: the empty objects that S3 tools create for folders become folders. --delete keeps those that have a folder in
    the source."""
    held = cluster.buckets["box"]
    for key in ("p/", "p/empty/", "p/b/"):
        atoll("put", "-", "box/x", stdin=b"")
        held[key] = held.pop("x")
    assert atoll("sync", "box/p", "./back").code == 0 and (atoll.home / "back/empty").is_dir()
    assert "2 unchanged" in atoll("sync", "box/p", "back").err
    assert atoll("sync", "--delete", "src", "box/p").code == 0
    assert "p/b/" in held and "p/empty/" not in held


NAMES = st.lists(st.text("ab-/0é", min_size=1, max_size=5), unique=True, max_size=12)


def entries(names: list[str]) -> list[Entry]:
    made = [Entry(name, 0, 0, LocalFile(Path(), name, 0, 0)) for name in names]
    return sorted(made, key=lambda entry: entry.place)


@given(NAMES, NAMES)
def test_pairs_yields_each_name_once_in_order_with_the_entries_of_both_sides(
    left: list[str], right: list[str]
) -> None:
    """Goal: `pairs` yields every name once, in order, with the entries that both sides have for it."""
    found = list(pairs(entries(left), entries(right)))
    assert [one.name for one, _ in found if one] == [entry.name for entry in entries(left)]
    assert [other.name for _, other in found if other] == [entry.name for entry in entries(right)]
    names = [(one or other).place for one, other in found if one or other]  # type: ignore[union-attr]
    assert names == sorted({name.encode() for name in (*left, *right)})


@given(st.lists(st.lists(st.sampled_from(["a", "a-", "a0", "b", "é"]), min_size=1, max_size=3), max_size=8))
def test_a_folder_is_read_in_the_order_of_keys(
    tmp_path_factory: pytest.TempPathFactory, paths: list[list[str]]
) -> None:
    """Goal: `walk` yields files in the byte order of their keys, as listings do, so that sync can read both sides in
    parallel."""
    root = tmp_path_factory.mktemp("walk")
    for parts in paths:
        path = root.joinpath(*parts)
        if not path.exists() and all(not above.is_file() for above in path.parents):
            path.parent.mkdir(parents=True, exist_ok=True)
            path.touch()
    names = [file.relative for file in walk(root) if isinstance(file, LocalFile)]
    assert names == sorted(names, key=str.encode) and len(names) == len([root, *root.rglob("*")])


def test_a_protected_name_covers_only_itself_and_what_is_below_it() -> None:
    """Goal: a name that could not be read covers itself and everything below it, but no other names."""
    protected = Protected()
    protected.add("b")
    covered = [name for name in ("a", "b", "b-", "b/c", "b0", "c") if protected.covers(name.encode())]
    assert covered == ["b", "b/c"]
    protected.add("")
    assert protected.covers(b"d")


@pytest.mark.parametrize("sides", [("src", "box/p"), ("box/p", "./back"), ("box/p", "box/q")])
def test_a_file_that_is_rewritten_a_second_after_an_even_one_is_transferred(
    atoll: Atoll, cluster: FakeCluster, sides: tuple[str, str]
) -> None:
    for second, text in enumerate("xy", EVEN_S):
        write(atoll.home / "src", {"a": text})
        os.utime("src/a", (second, second))
        assert atoll("sync", "src", "box/p").code == atoll("sync", *sides).code == 0
    copy = tree(atoll.home / "back") or stored(cluster, "q/") or stored(cluster)
    assert copy["a"] == "y"


def test_an_object_without_a_file_time_is_fetched_again_if_it_is_replaced_within_its_second(
    atoll: Atoll, cluster: FakeCluster
) -> None:
    for part_s, text in ((0.25, "x"), (0.5, "y")):
        atoll("put", "-", "box/p/a", stdin=text.encode())
        cluster.buckets["box"]["p/a"].modified = datetime.fromtimestamp(EVEN_S + part_s, UTC)
        assert atoll("sync", "box/p", "./back").code == 0 and tree(atoll.home / "back") == {"a": text}
    assert atoll("get", "-r", "box/p", "got").code == 0
    for folder in ("./back", "./got"):
        assert "1 unchanged" in atoll("sync", folder, "box/p").err and not cluster.buckets["box"]["p/a"].meta


@pytest.mark.parametrize(
    ("digits", "later_ns", "is_same"),
    [("", 10**9 - 1, True), ("", 10**9, False), (".000", 999_999, True), (".000", 10**6, False)],
)
def test_a_stored_time_has_the_precision_of_its_digits(
    atoll: Atoll, cluster: FakeCluster, digits: str, later_ns: int, is_same: bool
) -> None:
    atoll("put", "-", "box/p/a", "--meta", f"mtime={EVEN_S}{digits}", stdin=b"x")
    os.utime("src/a", ns=(0, EVEN_S * 10**9 + later_ns))
    assert atoll("sync", "src", "box/p").code == 0 and stored(cluster)["a"] == ("x" if is_same else "1")


@pytest.mark.usefixtures("umask")
@pytest.mark.parametrize("command", [["sync"], ["cp", "-r"]])
def test_files_keep_their_permissions_within_the_umask_and_never_gain_setuid(
    atoll: Atoll, cluster: FakeCluster, command: list[str]
) -> None:
    for name, mode in {"a": 0o600, "b/c": 0o4755, "b/d": 0o666, "b-": 0o444}.items():
        Path("src", name).chmod(mode)
    assert atoll(*command, "./src", "s3://box/p").code == 0
    assert cluster.buckets["box"]["p/a"].meta[META_PREFIX + "mode"] == "0100600"
    atoll("put", "-", "box/p/foreign", "--meta", "mode=106777", stdin=b"x")
    assert atoll(*command, "s3://box/p", "./back").code == 0
    modes = [mode_of(f"back/{name}") for name in ("a", "b/c", "b/d", "b-", "foreign")]
    assert modes == [0o600, 0o755, 0o644, 0o444, 0o755]


@pytest.mark.parametrize(
    ("kept", "before", "after"), [(0o600, 0o644, 0o600), (0o644, 0o600, 0o600), (0o644, 0o740, 0o740)]
)
def test_get_over_a_file_gives_nobody_a_right_that_either_mode_denies(
    atoll: Atoll, kept: int, before: int, after: int
) -> None:
    Path("src/a").chmod(kept)
    Path("src/b-").chmod(before)
    assert atoll("put", "src/a", "box/a").code == atoll("get", "box/a", "src/b-").code == 0
    assert mode_of("src/b-") == after


@pytest.mark.usefixtures("umask")
def test_a_change_of_mode_alone_is_announced_and_synced_without_a_transfer(atoll: Atoll) -> None:
    chain = (("src", "box/p"), ("box/p", "box/q"), ("box/q", "./back"))
    for sides in chain:
        atoll("sync", *sides)
    Path("src/a").chmod(0o700)
    for sides in chain:
        planned, ran = (atoll("sync", *sides, "-o", "json", *dry) for dry in (["-n"], []))
        assert planned.json == ran.json == [{"action": "update", "name": "a", "size": 1}]
        assert "would update the time or permissions of 1; 4 unchanged" in planned.err
        assert ran.code == 0 and ONE_UPDATED in ran.err
        assert "would change nothing" in atoll("sync", "-n", *sides).err
    assert mode_of("back/a") == 0o700


def test_a_time_that_cannot_be_copied_alone_is_stored_with_the_file(
    atoll: Atoll, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: object, **__: object) -> None:
        raise Unavailable("no copy")

    atoll("sync", "src", "box/p")
    os.utime("src/a", ns=(7, 7))
    monkeypatch.setattr(Client, "copy", refuse)
    assert atoll("sync", "src", "box/p").code == 0
    assert cluster.buckets["box"]["p/a"].meta[META_PREFIX + "mtime"] == "0.000000007"


def test_files_get_the_md5_sum_that_rclone_reads_and_streams_do_not(
    atoll: Atoll, cluster: FakeCluster
) -> None:
    for line in ("sync src box/p", "put src/a box/put", "cp ./src/a s3://box/cp", "put - box/stream"):
        assert atoll(*line.split(), stdin=b"1").code == 0
    sums = [
        cluster.buckets["box"][key].meta.get(META_PREFIX + "md5chksum")
        for key in ("p/a", "put", "cp", "stream")
    ]
    assert sums == [*["xMpCOKC5I4INzFCab3WEmw=="] * 3, None]


def test_a_sum_that_a_change_has_outdated_fails_and_the_next_run_corrects_it(
    atoll: Atoll, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def sum_and_change(path: Path) -> str:
        md5 = md5_of(path)
        path.write_text("2")
        os.utime(path, (EVEN_S, EVEN_S))
        return md5

    with monkeypatch.context() as patch:
        patch.setattr(put, "md5_of", sum_and_change)
        assert atoll("put", "src/a", "box/p/a").code == 1
    assert atoll("sync", "src", "box/p").code == 0
    assert cluster.buckets["box"]["p/a"].meta[META_PREFIX + "md5chksum"] == md5_of(Path("src/a"))


def test_a_missing_mode_or_sum_causes_no_transfer(atoll: Atoll, cluster: FakeCluster) -> None:
    Path("src/a").chmod(0o600)
    atoll("sync", "src", "box/p")
    meta = cluster.buckets["box"]["p/a"].meta
    del meta[META_PREFIX + "mode"], meta[META_PREFIX + "md5chksum"]
    for sides in (("src", "box/p"), ("box/p", "./src")):
        assert "5 unchanged" in atoll("sync", *sides).err
    assert list(cluster.buckets["box"]["p/a"].meta) == [META_PREFIX + "mtime"] and mode_of("src/a") == 0o600


def test_an_interruption_does_not_wait_for_the_sum_of_a_large_file() -> None:
    def jobs() -> Iterator[Path]:
        yield Path("/dev/zero")
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        list(run_parallel(jobs(), md5_of, workers=2, stop=lambda: None))


@pytest.mark.parametrize("letter", ["a", "é", "😀"])
def test_the_file_time_is_added_only_if_the_metadata_has_room(letter: str) -> None:
    """Goal: a file's time never makes metadata longer than a peer accepts, which counts bytes. The user's own entry of
    that name is kept."""
    time_ns = 1_700_000_001_123_456_789
    room = METADATA_BYTES - len(MTIME) - len("1700000001.123456789") - len("note")
    fits = {"note": (letter * room).encode()[:room].decode(errors="ignore")}
    assert with_time(fits, time_ns) == fits | {MTIME: "1700000001.123456789"}
    full = {"note": fits["note"] + letter}
    assert with_time(full, time_ns) == full
    assert with_time({"MTime": "mine"}, time_ns) == {"MTime": "mine"}


def test_du_sums_sizes_and_objects_for_each_folder_down_to_the_depth(
    atoll: Atoll, cluster: FakeCluster
) -> None:
    """Goal: `du` sums up sizes and objects for each folder down to --depth, and for the whole target."""
    for key, size in {"a": 1, "d/x": 2, "d/e/y": 4, "d/e/z": 8, "d-": 16, "f//g": 32}.items():
        atoll("put", "-", f"box/{key}", stdin=b"x" * size)

    def counted(*arguments: str) -> list[tuple[str, int, int]]:
        rows = atoll("du", *arguments, "-o", "json").json
        return [(row["name"], row["size"], row["objects"]) for row in rows]

    assert counted("box") == [("box/d/", 14, 3), ("box/f/", 32, 1), ("box/", 63, 6)]
    assert counted("box/d", "--depth", "3") == [("box/d/e/", 12, 2), ("box/d/", 14, 3)]
    assert counted("box", "--depth", "0") == [("box/", 63, 6)] == counted()
    assert "box/f//" in [name for name, _, _ in counted("box", "--depth", "2")]
    assert "14 B" in atoll("du", "box/d").out
    assert atoll("du", "box/nix").code == 3 and atoll("du", "nix").code == 3


def test_blocked_entries_are_not_tried_again_after_sync_gave_up(
    atoll: Atoll, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: after giving up, sync reports the entries that were blocked, and does not use its closed client for them."""
    write(atoll.home / "src", {f"z{number}": "x" for number in range(5)})
    assert atoll("sync", "src", "box/p").code == 0
    tried: list[str] = []

    def transfer(direction: Down, entry: Entry, *_: object) -> None:
        tried.append(entry.name)
        raise Unmappable("in the way") if entry.name == "a" else Unavailable("no peer answers")

    monkeypatch.setattr(Down, "transfer", transfer)
    ran = atoll("sync", "box/p", "./back", "--jobs", "1")
    assert ran.code == 7 and "gave up" in ran.err and "a: not written" in ran.err
    assert tried.count("a") == 1


@pytest.mark.parametrize("pattern", ["{home}/src/b", "~/src/b", "src/b", "./src/b"])
def test_a_local_path_as_a_pattern_is_refused_with_the_right_pattern(
    atoll: Atoll, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, pattern: str
) -> None:
    monkeypatch.setenv("HOME", str(atoll.home))
    for sides in (("src", "box/p"), ("box/p", "./src")):
        ran = atoll("sync", "--delete", "--yes", *sides, "--exclude", pattern.format(home=atoll.home))
        assert ran.code == 2 and "write --exclude /b" in ran.err
    assert not stored(cluster) and len(tree(atoll.home / "src")) == 5
    assert atoll("sync", "src", "box/p", "--exclude", "/b").code == 0 and "b/c" not in stored(cluster)


@pytest.mark.parametrize(
    ("folder", "pattern"), [("box/p", "box/p/b"), ("box/p", "s3://box/p/b"), ("box", "s3://box/b")]
)
def test_a_path_in_the_cluster_as_a_pattern_is_refused_with_the_right_pattern(
    atoll: Atoll, cluster: FakeCluster, folder: str, pattern: str
) -> None:
    for sides in (("src", folder), (folder, "./src")):
        ran = atoll("sync", "--delete", "--yes", *sides, "--exclude", pattern)
        assert ran.code == 2 and "write --exclude /b" in ran.err
    assert not stored(cluster) and len(tree(atoll.home / "src")) == 5
    assert atoll("sync", "src", folder, "--exclude", "box/*", "--exclude", "/box/p/b").code == 0


@pytest.mark.parametrize(
    ("pattern", "near", "deep"),
    [
        ("./*.log", "x.log", "b/x.log"),
        ("b/*.o", "b/x.o", "b/e/x.o"),
        ("x*z", "b/xyz", "x/z"),
        ("x?z", "xyz", "x/z"),
    ],
)
def test_a_star_that_would_have_to_cross_folders_is_refused_with_both_ways_out(
    atoll: Atoll, cluster: FakeCluster, pattern: str, near: str, deep: str
) -> None:
    write(atoll.home / "src", {near: "1"})
    assert atoll("sync", "src", "box/p", "--exclude", pattern).code == 0 and near not in stored(cluster)
    write(atoll.home / "src", {deep: "2"})
    for sides in (("box/p", "./src"), ("src", "box/p")):
        ran = atoll("sync", "--delete", *sides, "--exclude", pattern)
        assert ran.code == 2 and deep in tree(atoll.home / "src") and deep not in stored(cluster)
    wide, narrow = re.findall(r"write --exclude '?([^\s';]+)", ran.err)
    assert atoll("sync", "src", "box/p", "--exclude", pattern, "--exclude", wide).code == 0
    assert not {near, deep} & set(stored(cluster))
    assert atoll("sync", "src", "box/p", "--exclude", narrow).code == 0
    assert deep in stored(cluster) and near not in stored(cluster)


@pytest.mark.parametrize("pattern", ["/*.log", "/./*.log"])
def test_a_pattern_that_begins_with_a_slash_is_taken_as_written(
    atoll: Atoll, cluster: FakeCluster, pattern: str
) -> None:
    write(atoll.home / "src", {"x.log": "1", "b/x.log": "2"})
    assert atoll("sync", "src", "box/p", "--exclude", pattern).code == 0
    assert "b/x.log" in stored(cluster) and "x.log" not in stored(cluster)


@pytest.mark.parametrize("name", ["#recycle", "!x"])
def test_a_pattern_has_no_comments_and_no_negation(atoll: Atoll, cluster: FakeCluster, name: str) -> None:
    write(atoll.home / "src", {f"{name}/y": "1"})
    assert atoll("sync", "src", "box/p", "--exclude", name).code == 0 and len(stored(cluster)) == 5


def test_the_question_before_deleting_everything_names_the_target(atoll: Atoll) -> None:
    atoll("sync", "src", "box/p")
    assert "Delete 5 files in src?" in atoll("sync", "--delete", "box/q", "./src").err
    assert "Delete 5 objects in box/p/?" in atoll("sync", "--delete", "box/q", "box/p").err


def test_du_says_that_depth_needs_a_bucket(atoll: Atoll) -> None:
    assert "--depth cannot be used without a bucket" in atoll("du", "--depth", "2").err
    assert "no effect" not in atoll("du").err + atoll("du", "box", "--depth", "2").err
