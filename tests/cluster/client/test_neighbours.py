"""Goal: Atoll and a program with folders of the same names both work. tests/repo/test_dist.py tries an installed wheel."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from tests.support.deploy.neighbours import NAMES, TWINS, check_own_folders, run, write

REFUSE = "raise SystemExit('the module of the program was run')"


@pytest.mark.parametrize("with_init", [False, True])
def test_a_program_imports_from_its_own_folders(tmp_path: Path, with_init: bool) -> None:
    """NEIGHBOUR-1."""
    check_own_folders(sys.executable, tmp_path, with_init=with_init)


@pytest.mark.parametrize("peer", ["peer", "peer.__init__"])
def test_importing_a_programs_tools_does_not_run_its_peer(tmp_path: Path, peer: str) -> None:
    write(tmp_path, "tools.mine", "tui.mine")
    write(tmp_path, peer, text=REFUSE)
    run(tmp_path, sys.executable, "-c", "import tools.mine, tui.mine")


def test_the_packages_load_in_a_deleted_directory(tmp_path: Path) -> None:
    (gone := tmp_path / "gone").mkdir()
    run(gone, sys.executable, "-c", f"import os; os.rmdir(os.getcwd()); import {', '.join(NAMES)}")


def test_the_command_ignores_a_programs_folders(tmp_path: Path) -> None:
    """NEIGHBOUR-2."""
    write(tmp_path, *TWINS, "atoll.errors", text=REFUSE)
    assert "Usage: atoll serve" in run(tmp_path, sys.executable, "-m", "atoll", "serve", "--help")


@pytest.mark.slow
def test_the_simulators_workers_ignore_a_programs_folders(tmp_path: Path) -> None:
    """NEIGHBOUR-2, in the processes of a fork server."""
    write(tmp_path, *TWINS, text=REFUSE)
    start = "import atoll.__main__ as a; a.main()"
    run(tmp_path, sys.executable, "-c", start, "sim", "--seeds=2", "--jobs=2", "--operations=20")
