"""Goal: a tree that keeps its last folder open still writes only where the path leads now."""

import io
import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from peer.objects.heads import INLINE, Found, Head
from tools.cli.machine.recover import _Written
from tools.clikit.localtree import LocalTree, Unmappable


@pytest.mark.parametrize("moved", ["a", "a/b"])
def test_a_folder_that_was_moved_away_gets_no_further_file(tmp_path: Path, moved: str) -> None:
    with LocalTree(tmp_path / "tree") as tree:
        tree.create(["a", "b", "first"]).commit()
        (tmp_path / "tree" / moved).rename(tmp_path / "away")
        tree.create(["a", "b", "second"]).commit()
    assert os.listdir(tmp_path / "tree/a/b") == ["second"]


@pytest.mark.parametrize("replaced", ["a", "a/b"])
def test_a_link_in_place_of_the_last_folder_is_not_followed(tmp_path: Path, replaced: str) -> None:
    (tmp_path / "outside/a/b").mkdir(parents=True)
    with LocalTree(tmp_path / "tree") as tree:
        tree.create(["a", "b", "first"]).commit()
        (tmp_path / "tree" / replaced).rename(tmp_path / "away")
        (tmp_path / "tree" / replaced).symlink_to(tmp_path / "outside" / replaced)
        with pytest.raises(Unmappable, match="a link"):
            tree.create(["a", "b", "second"])
    assert os.listdir(tmp_path / "outside/a/b") == []


@pytest.mark.parametrize("moved", ["a", "a/b", "a/b/c"])
def test_a_link_to_the_last_folder_itself_is_not_followed(tmp_path: Path, moved: str) -> None:
    with LocalTree(tmp_path / "tree") as tree:
        tree.create(["a", "b", "c", "first"]).commit()
        (tmp_path / "tree" / moved).rename(tmp_path / "away")
        (tmp_path / "tree" / moved).symlink_to(tmp_path / "away")
        with pytest.raises(Unmappable, match="a link"):
            tree.create(["a", "b", "c", "second"])


def test_no_descriptor_stays_open(tmp_path: Path) -> None:
    before = os.listdir("/proc/self/fd")
    with LocalTree(tmp_path) as tree:
        for name in ("a/1", "a/2", "b/1", "top", "a/3"):
            tree.create(name.split("/")).commit()
    assert len(os.listdir("/proc/self/fd")) <= len(before)


def test_an_export_keeps_a_folder_private(tmp_path):
    with LocalTree(tmp_path) as tree:
        for key, mode in ((b".atoll-top/", "040710"), (b"d/", "040500")):
            head = Head(0, "", 1, "", {"mode": mode}, b"", INLINE, b"")
            _Written(tree, io.StringIO()).object(Found(head, b"", "box", key), Mock())
    assert [(tmp_path / name).stat().st_mode & 0o767 for name in ("box", "box/d")] == [0o700, 0o700]
