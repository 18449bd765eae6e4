"""Goal: make works in a folder with a space in its path, and says what it installs. Scripts stand in for the programs."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.documents import ROOT

pytestmark = pytest.mark.skipif(shutil.which("make") is None, reason="needs make")


def make(folder: Path, *targets: str) -> list[str]:
    """The lines of make in a checkout where nothing is installed yet. Each program prints its name and arguments."""
    checkout = folder / "my atoll"
    (checkout / "peer/gateway/console/web").mkdir(parents=True)
    (checkout / "atoll").mkdir()
    (checkout / ".venv/bin").mkdir(parents=True)
    for name in (
        "Makefile",
        "pyproject.toml",
        "atoll/__init__.py",
        *(file.name for file in ROOT.glob("requirements*.txt")),
    ):
        shutil.copy(ROOT / name, checkout / name)
    for name in ("python", "atoll", "ruff", "mypy", "deno"):
        program = checkout / ".venv/bin" / name
        program.write_text(f'#!/bin/sh\necho "ran {name} $*"\n')
        program.chmod(0o755)
    command = ["env", "-u", "MAKEFLAGS", "make", "--silent", *targets]
    return subprocess.check_output(command, cwd=checkout, text=True).splitlines()


def test_the_checks_of_the_web_ui_find_their_program(tmp_path: Path) -> None:
    assert sum(line.startswith("ran deno") for line in make(tmp_path, "lint", "types")) == 4


def test_the_first_run_announces_each_installation(tmp_path: Path) -> None:
    *steps, last = make(tmp_path, "run")
    assert [line.split()[0] for line in steps] == ["Installing", "ran"] * 3
    assert "requirements.txt" in steps[0] and last == "ran atoll dev"


def test_a_pyenv_that_lacks_the_version_of_the_checkout_gives_its_default(tmp_path: Path) -> None:
    for name in ("python3", "python3.14", "python3.15"):
        (shim := tmp_path / name).write_text("#!/bin/sh\n[ ! -e .python-version ] && echo /pyenv/python\n")
        shim.chmod(0o755)
    command = ["make", "--dry-run", f"VENV={tmp_path}/venv", f"{tmp_path}/venv/bin/python"]
    steps = subprocess.check_output(
        command, cwd=ROOT, env={"PATH": f"{tmp_path}:{os.environ['PATH']}"}, text=True
    )
    assert "/pyenv/python -m venv" in steps
