"""Goal: programs can import the package `atoll`, and the command `atoll` finds its own modules from any directory."""

import subprocess
import sys
from pathlib import Path

import pytest

import atoll
from atoll import client
from atoll.client import AsyncClient, Client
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


def test_a_python_without_zstd_is_refused_before_anything_is_stored(tmp_path: Path) -> None:
    """Goal: the advice is another Python, because pip cannot add a module of the standard library."""
    program = "import sys; sys.modules['_zstd'] = None; from atoll.__main__ import main; main()"
    ran = subprocess.run(
        [sys.executable, "-c", program, "serve", str(tmp_path / "disk")],
        env=peer_environment(), capture_output=True, text=True, timeout=120,
    )  # fmt: skip
    assert ran.returncode == 1 and "Traceback" not in ran.stderr and "pip install" not in ran.stderr
    assert "lacks the module _zstd of its standard library" in ran.stderr
    assert not (tmp_path / "disk").exists()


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
