"""Goal: after a common mistake, the command line says what happened and what to do. The peers are real."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cli_runner import Atoll
from tests.cluster_world import ClusterWorld


@pytest.fixture
def atoll(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cluster: ClusterWorld) -> Atoll:
    atoll = Atoll(tmp_path, monkeypatch)
    atoll.use_real(cluster)
    return atoll


@pytest.mark.parametrize("command", ["get {}", "get {} -", "rm {}", "cp {0} {0}2", "mv {0} {0}2"])
def test_a_folder_in_place_of_an_object_is_answered_with_the_option_for_trees(
    atoll: Atoll, bucket: str, command: str
) -> None:
    atoll("put", "-", f"{bucket}/docs/a", stdin=b"x")
    folder, nothing = (atoll(*command.format(f"{bucket}/{key}").split()) for key in ("docs", "doc"))
    assert (folder.code, nothing.code) == (3, 3)
    assert "is a folder; give -r" in folder.err and "folder" not in nothing.err
