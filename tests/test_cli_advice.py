"""Goal: after a common mistake, the command line says what happened and what to do. The peers are real."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest

from tests.cli_runner import Atoll
from tests.cluster_world import ClusterWorld


@pytest.fixture
def atoll(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cluster: ClusterWorld) -> Atoll:
    atoll = Atoll(tmp_path, monkeypatch)
    atoll.use_real(cluster)
    return atoll


def test_a_limited_listing_says_how_to_go_on(atoll: Atoll, bucket: str) -> None:
    """Goal: following the advice of `ls --limit` lists every entry once. The last page has no advice."""
    for key in ("a b", "c/1", "c/2", "d"):
        atoll("put", "-", f"{bucket}/docs/{key}", stdin=b"x")
    after: list[str] = []
    for name in ("a b", "c/", "d"):
        ran = atoll("ls", f"{bucket}/docs/", "--limit", "1", "-o", "name", *after)
        assert ran.lines == [f"docs/{name}"]
        after = shlex.split(ran.err.partition("go on with ")[2])
    assert not ran.err
    assert "-r has no effect" in atoll("ls", "-r").err


@pytest.mark.parametrize("command", ["get {}", "get {} -", "rm {}", "cp {0} {0}2", "mv {0} {0}2"])
def test_a_folder_in_place_of_an_object_is_answered_with_the_option_for_trees(
    atoll: Atoll, bucket: str, command: str
) -> None:
    atoll("put", "-", f"{bucket}/docs/a", stdin=b"x")
    folder, nothing = (atoll(*command.format(f"{bucket}/{key}").split()) for key in ("docs", "doc"))
    assert (folder.code, nothing.code) == (3, 3)
    assert "is a folder; give -r" in folder.err and "folder" not in nothing.err
