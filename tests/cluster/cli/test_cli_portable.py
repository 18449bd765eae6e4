"""Goal: the client and the commands work on Windows and macOS, and on no disk does one key replace another's file."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from unicodedata import normalize

import pytest

from tests import ROOT
from tests.support.api.fake_api import FakeCluster, with_box
from tests.support.cli.foreign.disks import folding
from tests.support.cli.foreign.tour import files
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld
from tools.cli.data import sync
from tools.clikit.folders import Folder
from tools.clikit.localtree import LocalTree, Unmappable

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
    monkeypatch.setattr(sync, "MOST_KEPT", most_kept)
    folding(monkeypatch, atoll.home / "out", str.lower)
    put(atoll, "old/a", "old/d/x", "new/A", "new/D/x")
    for source in ("box/old", "box/new"):
        assert atoll("sync", "--delete", source, "./out").code == 0
    assert files("out") == {"A": b"new/A", "D/x": b"new/D/x"}


@pytest.mark.parametrize(("store", "name"), [(decomposed, "\u00e9"), (lambda name: name.rstrip("."), "a.")])
def test_a_name_that_the_disk_would_change_is_not_written(
    atoll: Atoll, monkeypatch: pytest.MonkeyPatch, store: Callable[[str], str], name: str
) -> None:
    folding(monkeypatch, atoll.home / "out", store, store)
    put(atoll, "\u00df", name, f"d{name}/x")
    ran = atoll("sync", "--delete", "box", "./out")
    assert ran.code == 7 and ran.err.count("would change") == 2 and os.listdir("out") == ["\u00df"]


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
    monkeypatch.setattr(sync, "MOST_KEPT", 0)
    Path("out/top").mkdir(parents=True)
    box = cluster.buckets["box"]
    assert atoll("put", "-", "box/mark", stdin=b"").code == 0
    box |= dict.fromkeys(
        (f"top/{number}/{name}/" for number in range(5) for name in "abcdef"), box.pop("mark")
    )
    for number in range(5):
        Path(f"out/top/old{number}").touch()
    assert atoll("sync", "--delete", "--jobs", "1", "box", "./out").code == 0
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
