"""A program whose own folders have the names of Atoll's packages."""

import os
import subprocess
from pathlib import Path

from tests import ROOT
from tests.support.documents import fences

NAMES = ("gossip", "peer", "ring", "tools", "tui")
TWINS = ("gossip.config", "ring.levels", "tools.cli", "tui.app")
"""Modules that Atoll has, too."""
LAYOUTS = ("files", "packages", "folders")
"""A program may have `peer.py`, `peer/__init__.py`, or a folder `peer` without that file."""


def write(folder: Path, *modules: str, text: str = "MINE = True") -> None:
    for module in modules:
        file = folder / f"{module.replace('.', '/')}.py"
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)


def environment(folder: Path) -> dict[str, str]:
    """A user's environment, in which nothing leads to the checkout or to a profile."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "ATOLL_"))}
    return kept | {"ATOLL_CONFIG_HOME": str(folder / "config")}


def run(folder: Path, *command: str | Path) -> str:
    done = subprocess.run(
        command, cwd=folder, env=environment(folder), capture_output=True, text=True, timeout=600
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def check_own_modules(python: str | Path, folder: Path, layout: str) -> None:
    """Run a program that imports the client, `atoll.testing`, and its own modules in one of the LAYOUTS."""
    own = NAMES if layout == "files" else (*TWINS, "peer.mine")
    write(folder, *own, *(f"{name}.__init__" for name in NAMES if layout == "packages"))
    lines = ["from atoll import AsyncClient, Client", "from atoll.testing import Server"]
    write(folder, "program", text="\n".join([*lines, *(f"from {module} import MINE" for module in own)]))
    run(folder, python, "program.py")


def check_testing_page(python: str | Path, folder: Path, *options: str) -> None:
    """Run the tests of docs/testing.md in a project whose packages are imported, and are also on PYTHONPATH."""
    write(folder, *TWINS, "tools.dev", *(f"{name}.__init__" for name in (*NAMES, "tests")))
    write(folder, "conftest", text="\n".join(f"from {name} import MINE" for name in (*NAMES, "tests")))
    write(folder, "tests.test_page", text="\n".join(fences(ROOT / "docs/testing.md", "python")))
    variables = (f"PYTHONPATH={folder}", "PYTEST_DISABLE_PLUGIN_AUTOLOAD=1")
    run(folder, "env", *variables, python, "-m", "pytest", "-W", "error", "tests", *options)
