"""Goal: the client and the commands work on Windows and macOS, and on no disk does one key replace another's file."""

import errno
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any
from unicodedata import normalize
from unittest.mock import Mock

import pytest

from tests import ROOT
from tests.support.api.fake_api import FakeCluster, with_box
from tests.support.cli.foreign.disks import folding, refusing, without_modes
from tests.support.cli.foreign.tour import files
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld
from tools.cli.data import sync, sync_ways
from tools.cli.data.get import fetch
from tools.clikit import folders
from tools.clikit.folders import Folder
from tools.clikit.localtree import LocalTree, PartFile, Unmappable

WINDOWS_PYTHON = ROOT / ".venv-windows" / "python" / "python.exe"
decomposed = partial(normalize, "NFD")
TWINS = [
    (str.lower, "A", "a"),
    (str.lower, "D/x", "d/y"),
    (decomposed, "\u00e9", "e\u0301"),
    (lambda name: name.lower().replace("longna~1", "longnames"), "LONGNA~1", "longnames"),
]


cluster = pytest.fixture(with_box)


@pytest.fixture
def atoll(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cluster: FakeCluster) -> Atoll:
    atoll = Atoll(tmp_path, monkeypatch)
    atoll.use(cluster)
    return atoll


def put(atoll: Atoll, *keys: str) -> None:
    for key in keys:
        assert atoll("put", "-", f"box/{key}", stdin=key.encode()).code == 0


def tour(*command: str | Path) -> None:
    environment = os.environ | {"PYTHONPATH": str(ROOT)}
    ran = subprocess.run(command, env=environment, input=b"", capture_output=True, timeout=900)
    assert ran.stdout.split() == [b"toured"] and not ran.returncode, ran.stderr.decode(errors="replace")


@pytest.mark.parametrize("platform", ["win32", pytest.param("darwin", marks=pytest.mark.slow)])
def test_the_tour_passes_on_an_imitated_system(atoll: Atoll, platform: str) -> None:
    tour(sys.executable, "-m", "tests.support.cli.foreign.imitation", platform)


@pytest.mark.outside
@pytest.mark.skipif(not (WINDOWS_PYTHON.exists() and shutil.which("wine")), reason="needs `make windows`")
def test_the_tour_passes_with_windows_python_under_wine(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    atoll = Atoll(tmp_path, monkeypatch)
    monkeypatch.setenv("WINEPREFIX", str(tmp_path / "wine"))
    monkeypatch.setenv("WINEDEBUG", "-all")
    monkeypatch.setenv("WINEDLLOVERRIDES", "mscoree,mshtml,winemenubuilder.exe=")  # no downloads, no menus
    monkeypatch.setenv("LC_ALL", "C.UTF-8")
    with ClusterWorld(tmp_path / "cluster", 1, replicas=1) as world:
        atoll.use_real(world, 0)
        assert atoll("mb", "box").code == 0
        try:
            tour("wine", WINDOWS_PYTHON, "-m", "tests.support.cli.foreign.tour")
        finally:
            subprocess.run(["wineserver", "--kill"], timeout=60)  # that of this prefix


@pytest.mark.parametrize(("fold", "first", "second"), TWINS)
def test_of_two_keys_that_the_disk_confuses_one_fails_and_neither_is_deleted(
    atoll: Atoll,
    cluster: FakeCluster,
    monkeypatch: pytest.MonkeyPatch,
    fold: Callable[[str], str],
    first: str,
    second: str,
) -> None:
    """Goal: SPELLING-1."""
    folding(monkeypatch, atoll.home / "out", fold)
    put(atoll, first, second)
    assert atoll("get", "-r", "box", "out").code == 7
    (written,) = files("out")
    for line in ("get -r box out", "sync --delete box out", "sync --delete out box"):
        ran = atoll(*line.split())
        assert ran.code == 7 and ran.err.count("another spelling") == 1
        assert files("out") == {written: written.encode()} and len(cluster.buckets["box"]) == 2
    assert atoll("get", "-r", "box", "plain").code == 0 and len(files("plain")) == 2


def test_a_single_get_replaces_another_spelling_only_if_that_path_is_given(
    atoll: Atoll, monkeypatch: pytest.MonkeyPatch
) -> None:
    folding(monkeypatch, atoll.home / "out", str.lower)
    put(atoll, "A", "a")
    assert [atoll("get", f"box/{key}", "out/").code for key in "AAa"] == [0, 0, 2]
    assert files("out") == {"A": b"A"}
    assert atoll("get", "box/a", "out/a").code == 0 and files("out") == {"A": b"a"}


@pytest.mark.parametrize("most_kept", [0, 100])
def test_sync_follows_a_change_of_case_and_keeps_what_it_has_fetched(
    atoll: Atoll, monkeypatch: pytest.MonkeyPatch, most_kept: int
) -> None:
    monkeypatch.setattr(sync, "MAX_KEPT", most_kept)
    folding(monkeypatch, atoll.home / "out", str.lower)
    put(atoll, "old/a", "old/d/x", "new/A", "new/D/x")
    for source in ("box/old", "box/new"):
        assert atoll("sync", "--delete", source, "./out").code == 0
    assert files("out") == {"A": b"new/A", "D/x": b"new/D/x"}


@pytest.mark.parametrize(("old", "new"), [("note", "Note"), ("d/x", "D/x"), ("d/x", "D/X")])
def test_a_file_whose_name_changes_in_case_stays_on_the_disk_even_if_its_download_fails(
    atoll: Atoll, monkeypatch: pytest.MonkeyPatch, old: str, new: str
) -> None:
    def fetch_unless_present(*arguments: Any) -> None:
        assert files("out"), "the only copy was deleted"
        fetch(*arguments)

    folding(monkeypatch, atoll.home / "out", str.lower)
    put(atoll, f"old/{old}", f"newer/{new}")
    assert atoll("sync", "box/old", "./out").code == 0
    monkeypatch.setattr(sync_ways, "fetch", fetch_unless_present)
    with monkeypatch.context() as patch:
        patch.setattr(PartFile, "commit", Mock(side_effect=OSError(errno.ENOSPC, "full")))
        assert atoll("sync", "--delete", "box/newer", "./out").code != 0
    assert list(files("out").values()) == [f"old/{old}".encode()]
    assert atoll("sync", "--delete", "box/newer", "./out").code == 0
    assert files("out") == {new: f"newer/{new}".encode()}


def test_a_disk_without_modes_does_not_change_the_stored_ones(
    atoll: Atoll, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    without_modes(monkeypatch, atoll.home / "out")
    atoll("put", "-", "box/key", "--meta", "mode=0100600", stdin=b"x")
    assert atoll("sync", "box", "./out").code == 0
    for content in (b"x", b"longer"):
        Path("out/key").write_bytes(content)
        assert atoll("sync", "./out", "box").code == 0
        key = cluster.buckets["box"]["key"]
        assert (key.data, key.meta["x-atoll-meta-mode"]) == (content, "0100600")


@pytest.mark.parametrize(("store", "name"), [(decomposed, "\u00e9"), (lambda name: name.rstrip("."), "a.")])
def test_a_name_that_the_disk_would_change_is_not_written(
    atoll: Atoll, monkeypatch: pytest.MonkeyPatch, store: Callable[[str], str], name: str
) -> None:
    folding(monkeypatch, atoll.home / "out", store, store)
    put(atoll, "\u00df", name, f"d{name}/x")
    ran = atoll("sync", "--delete", "box", "./out")
    assert ran.code == 7 and ran.err.count("not written: this disk") == 2 and os.listdir("out") == ["\u00df"]
    ran = atoll("sync", "--delete", "./out", "box")
    assert ran.code == 7 and ran.err.count("not deleted") == 2 and os.listdir("out") == ["\u00df"]


@pytest.mark.parametrize(
    ("name", "code"),
    [
        ("a:b", errno.ENOENT),  # exfat-fuse
        ("aux.txt", errno.EINVAL),  # ntfs-3g with windows_names
        ("a?", errno.EPERM),  # fusefat
        ("\U0001fae0", errno.EILSEQ),  # APFS, for a character that it does not know yet
        ("n" * 144, errno.ENAMETOOLONG),  # eCryptfs
    ],
    ids=lambda value: errno.errorcode.get(value, ""),
)
def test_a_name_that_the_disk_refuses_is_not_fetched_and_not_deleted(
    atoll: Atoll, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, name: str, code: int
) -> None:
    refusing(monkeypatch, atoll.home / "out", name.__eq__, code)
    put(atoll, "stays", "gone|", name, f"d/{name}/x")
    for line in ("get -r box out", "sync --delete box ./out"):
        shutil.rmtree("out", ignore_errors=True)
        ran = atoll(*line.split())
        assert ran.code == 7 and ran.err.count("does not allow") == 2 and "fetched 2 objects" in ran.err
    Path("out/gone|").unlink()
    Path("out/d").rmdir()
    ran = atoll("sync", "--delete", "./out", "box")
    assert ran.code == 7 and ran.err.count("not deleted") == 2 and os.listdir("out") == ["stays"]
    assert set(cluster.buckets["box"]) == {"stays", name, f"d/{name}/x"}


@pytest.mark.parametrize(("kind", "kept"), [("exfat", {"a:b", "A", "a"}), ("btrfs", set())])
def test_a_read_only_source_is_judged_by_the_type_of_its_file_system(
    atoll: Atoll, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, kind: str, kept: set[str]
) -> None:
    put(atoll, "a:b", "A", "a", "gone", "\u00e9")
    Path("in").mkdir()
    Path("in/stays").touch()
    refusing(monkeypatch, atoll.home / "in", bool, errno.EROFS)
    monkeypatch.setattr(folders, "file_system", lambda _: kind)
    ran = atoll("sync", "--delete", "./in", "box")
    assert ran.code == (7 if kept else 0) and ran.err.count("Read-only") == len(kept)
    assert set(cluster.buckets["box"]) == {"stays", *kept}


def test_an_object_that_is_too_large_for_fat_is_not_deleted(
    atoll: Atoll, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert folders.file_system("/proc/self") == "proc"
    put(atoll, "small", "larger")
    Path("in").mkdir()
    monkeypatch.setattr(sync_ways, "file_system", lambda _: "vfat")
    monkeypatch.setattr(sync_ways, "FAT_MAX_BYTES", len("small"))
    assert atoll("sync", "--delete", "--yes", "./in", "box").code == 7
    assert set(cluster.buckets["box"]) == {"larger"}


@pytest.mark.parametrize("fold", [str.lower, str])
def test_removing_a_file_does_not_delete_the_key_that_the_disk_confused_with_it(
    atoll: Atoll, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, fold: Callable[[str], str]
) -> None:
    folding(monkeypatch, atoll.home / "in", fold)
    confused = {"A", "a", "D/x", "d/y", "top/B", "top/b"}
    put(atoll, *confused, "b", "top/a", "\u00e9", "e\u0301")
    Path("in").mkdir()
    ran = atoll("sync", "--delete", "--yes", "./in", "box")
    assert (ran.code, set(cluster.buckets["box"])) == ((0, set()) if fold is str else (7, confused))
    assert not os.listdir("in")


@pytest.mark.parametrize(
    ("held", "kept"),
    [
        ((), {"d", "d/e", "d/e/f", "d/g"}),
        (("d",), {"d", "d/e", "d/e/f", "d/g"}),
        (("d/h",), {"d", "d/e", "d/e/f", "d/h"}),
    ],
)
def test_removing_a_file_or_folder_does_not_delete_the_other_of_the_same_name(
    atoll: Atoll, cluster: FakeCluster, held: tuple[str, ...], kept: set[str]
) -> None:
    put(atoll, "d", "d.txt", "d/e", "d/e/f", "d/g", "e/d")
    for name in ("stays", *held):
        Path("in", name).parent.mkdir(exist_ok=True)
        Path("in", name).touch()
    ran = atoll("sync", "--delete", "./in", "box")
    assert (ran.code, set(cluster.buckets["box"])) == (7, {"stays", *kept})


def test_a_file_that_fails_after_its_download_is_not_counted(
    atoll: Atoll, monkeypatch: pytest.MonkeyPatch
) -> None:
    refusing(monkeypatch, atoll.home / "out", "a".__eq__, errno.ENOSPC)
    put(atoll, "a")
    assert "fetched nothing, 0 B" in atoll("sync", "box", "./out").err


def test_sync_replaces_empty_folders_in_another_spelling(
    atoll: Atoll, monkeypatch: pytest.MonkeyPatch
) -> None:
    folding(monkeypatch, atoll.home / "out", str.lower)
    put(atoll, "a", "d/x")
    for name in ("A", "D/empty"):
        Path("out", name).mkdir(parents=True)
    assert atoll("sync", "--delete", "box", "./out").code == 0 and set(files("out")) == {"a", "d/x"}


def test_of_two_downloads_at_once_the_later_fails(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    folding(monkeypatch, tmp_path / "out", str.lower)
    with LocalTree(tmp_path / "out") as tree:
        first, second = tree.create(["A"]), tree.create(["a"])
        first.commit()
        with pytest.raises(Unmappable):
            second.commit()
    assert os.listdir(tmp_path / "out") == ["A"]


def test_listings_do_not_grow_with_the_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    listed, names = [], Folder.names
    monkeypatch.setattr(Folder, "names", lambda folder: listed.append(folder) or names(folder))
    for _ in range(2):
        with LocalTree(tmp_path) as tree:
            for number in range(50):
                tree.create(["d", f"\u00e9{number}"]).commit()
    assert len(listed) <= 4


@pytest.fixture
def listings(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The names of the folders that were read whole, other than by `walk`."""
    listed, names, iterdir = [], Folder.names, Path.iterdir
    monkeypatch.setattr(
        Folder, "names", lambda folder: listed.append(Path(folder.path).name) or names(folder)
    )
    monkeypatch.setattr(Path, "iterdir", lambda path: listed.append(path.name) or iterdir(path))
    return listed


def test_listings_do_not_grow_with_the_refused_names(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, listings: list[str]
) -> None:
    folding(monkeypatch, tmp_path / "out", str.lower)
    with LocalTree(tmp_path / "out") as tree:
        for number in [*range(10), 9]:
            tree.create([f"A{number}"]).commit()
            with pytest.raises(Unmappable):
                tree.create([f"a{number}"])
        tree.remove(["A0"])
        tree.create(["a0"]).commit()
        with pytest.raises(Unmappable):
            tree.create(["A0"])
    assert listings == ["out"]


def test_listings_do_not_grow_with_the_folders_and_deletions_of_a_long_sync(
    atoll: Atoll, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, listings: list[str]
) -> None:
    monkeypatch.setattr(sync, "MAX_KEPT", 0)
    Path("out/top").mkdir(parents=True)
    box = cluster.buckets["box"]
    assert atoll("put", "-", "box/mark", stdin=b"").code == 0
    box |= dict.fromkeys(
        (f"top/{number}/{name}/" for number in range(5) for name in "abcdef"), box.pop("mark")
    )
    for number in range(5):
        Path(f"out/top/old{number}").touch()
    assert atoll("sync", "--delete", "-y", "--jobs", "1", "box", "./out").code == 0
    assert listings.count("top") <= 1 and sorted(os.listdir("out/top")) == list("01234")


def test_a_file_that_another_program_deletes_is_no_alias(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "a").touch()
    monkeypatch.setattr(Folder, "names", lambda _: (tmp_path / "a").unlink() or [])
    with LocalTree(tmp_path) as tree:
        tree.create(["a"]).commit()
    assert os.listdir(tmp_path) == ["a"]


def test_sync_keeps_a_key_that_the_locale_cannot_encode(
    atoll: Atoll, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    put(atoll, "\u6d77")
    Path("in").mkdir()
    Path("in/a").touch()
    monkeypatch.setattr(os, "fsencode", lambda name: os.fsdecode(name).encode("latin-1"))
    for sides in (("./in", "box"), ("box", "./in")):
        ran = atoll("sync", "--delete", *sides)
        assert ran.code == 7 and "UTF-8 locale" in ran.err and len(cluster.buckets["box"]) == 2
