"""Goal: programs can import the package `atoll`, and the command `atoll` finds its own modules from any directory."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import atoll
from atoll import client
from atoll.__main__ import PACKAGES
from atoll.client import AsyncClient, Client
from tests import ROOT
from tools.dev.layout import peer_environment

SCRIPT = Path(sys.executable).with_name("atoll")


def test_every_public_name_of_the_client_can_be_imported_from_atoll() -> None:
    """Goal: every name that atoll.client offers can be imported from atoll."""
    from atoll import AsyncClient as Asynchronous
    from atoll import Client as Blocking

    assert (Blocking, Asynchronous) == (Client, AsyncClient)
    assert {name: getattr(atoll, name) for name in client.__all__} == {
        name: getattr(client, name) for name in client.__all__
    }
    assert set(client.__all__) <= set(dir(atoll))
    with pytest.raises(AttributeError, match="nothing"):
        atoll.nothing  # noqa: B018


@pytest.mark.parametrize(
    "command", [[str(SCRIPT)], [sys.executable, "-m", "atoll"]], ids=["script", "module"]
)
def test_the_command_ignores_foreign_modules_named_like_its_own(command: list[str], tmp_path: Path) -> None:
    """Goal: the command ignores other modules named like its own, on PYTHONPATH or in the current directory."""
    environment = peer_environment()
    for place in (tmp_path / "on-path", tmp_path / "here"):
        place.mkdir()
        for name in ("gossip", "peer", "ring", "tools", "tui"):
            (place / f"{name}.py").write_text("raise SystemExit('not ours')")
    environment["PYTHONPATH"] = str(tmp_path / "on-path")
    environment.pop("PYTHONSAFEPATH")
    ran = subprocess.run(
        [*command, "ring", "lookup", "--help"],
        env=environment, cwd=tmp_path / "here", capture_output=True, text=True, timeout=120,
    )  # fmt: skip
    assert ran.returncode == 0 and "Usage: atoll ring lookup" in ran.stdout, ran.stderr


def test_the_command_names_a_broken_dependency_without_a_traceback(tmp_path: Path) -> None:
    """Goal: if a dependency cannot be imported, the command names it and says what to do, without a traceback."""
    (tmp_path / "msgpack.py").write_text("raise ImportError('libpack.so: cannot open', name='msgpack')")
    environment = peer_environment() | {"PYTHONPATH": str(tmp_path)}
    environment.pop("PYTHONSAFEPATH")
    ran = subprocess.run(
        [str(SCRIPT), "doctor"], env=environment, capture_output=True, text=True, timeout=120
    )
    assert ran.returncode == 1 and "Traceback" not in ran.stderr
    assert "the Python package msgpack is missing or broken: libpack.so: cannot open" in ran.stderr
    assert "pip install -r requirements.txt" in ran.stderr


def test_a_program_that_imports_the_client_keeps_its_own_tools_module(tmp_path: Path) -> None:
    """Goal: a program that imports the client can have a module `tools` of its own."""
    (tmp_path / "tools.py").write_text("MINE = True")
    program = tmp_path / "program.py"
    program.write_text("from atoll import Client\nimport tools\nprint(Client.__name__, tools.MINE)")
    environment = peer_environment()
    environment.pop("PYTHONSAFEPATH")
    environment.pop("PYTHONPATH")
    ran = subprocess.run(
        [sys.executable, str(program)], env=environment, capture_output=True, text=True, timeout=120
    )
    assert ran.stdout == "Client True\n", ran.stderr


def test_the_import_error_names_a_peer_module_that_shadows_atolls(tmp_path: Path) -> None:
    """Goal: if a program's own module `peer` hides Atoll's, the error names that file and says to rename it."""
    (tmp_path / "peer.py").write_text("")
    program = tmp_path / "program.py"
    program.write_text("from atoll import Client")
    ran = subprocess.run([sys.executable, str(program)], capture_output=True, text=True, timeout=120)
    assert "ImportError" in ran.stderr and str(tmp_path / "peer.py") in ran.stderr
    assert "rename it" in ran.stderr


def test_the_import_error_names_a_missing_package_and_advises_no_renaming() -> None:
    """Goal: if a package is missing, the error names it, and does not say to rename anything."""
    for missing in ("peer", "blake3"):
        program = f"import sys; sys.modules[{missing!r}] = None; from atoll import Client"
        ran = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=120)
        assert f"ModuleNotFoundError: import of {missing} halted" in ran.stderr and "rename" not in ran.stderr


def test_a_local_folder_named_atoll_does_not_shadow_the_package(tmp_path: Path) -> None:
    """Goal: a folder named atoll in the current directory, such as a clone, does not hide the installed package."""
    (tmp_path / "atoll" / "docs").mkdir(parents=True)
    environment = peer_environment()
    environment.pop("PYTHONSAFEPATH")
    environment.pop("PYTHONPATH")
    ran = subprocess.run(
        [sys.executable, "-c", "from atoll import Client; print(Client.__name__)"],
        env=environment, cwd=tmp_path, capture_output=True, text=True, timeout=120,
    )  # fmt: skip
    assert ran.stdout == "Client\n", ran.stderr


def test_an_editable_package_named_tools_wins_in_a_program_but_not_in_the_command(tmp_path: Path) -> None:
    installed, own = tmp_path / "site-packages", tmp_path / "src" / "tools"
    for name in PACKAGES:
        shutil.copytree(ROOT / name, installed / name, copy_function=os.symlink)
    (installed / "atoll" / "__main__.py").unlink()  # it resolves its own path
    shutil.copy(ROOT / "atoll" / "__main__.py", installed / "atoll")
    own.mkdir(parents=True)
    (own / "__init__.py").write_text("from .cli import MINE; print('loaded')")
    (own / "cli.py").write_text("MINE = 1")

    def output(program: str, python_path: str = "") -> str:
        program = f"import sys; sys.path[:0] = {[str(installed), str(own.parent)]}; {program}"
        command = [sys.executable, "-B", "-c", program, "--version"]
        return subprocess.check_output(command, env={"PYTHONPATH": python_path}, text=True, timeout=120)

    assert output("from tools import MINE; import tools.clikit; print(MINE)") == "loaded\n1\n"
    assert output("from atoll.__main__ import main; main()").startswith("atoll ")
    assert output("from tools.cli import main; main()", str(installed)).startswith("atoll ")
