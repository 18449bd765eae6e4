"""Goal: installing Atoll adds only the name `atoll`, and it works beside a program's modules that are named like its own.

These tests unpack a wheel beside the environment's dependencies. tests/repo/test_dist.py installs it in the usual ways.
"""

import sys
import sysconfig
import venv
from pathlib import Path
from zipfile import ZipFile

import pytest

from atoll import __version__
from tests import ROOT
from tests.support.deploy.neighbours import (
    LAYOUTS,
    NAMES,
    TWINS,
    check_own_modules,
    check_testing_page,
    run,
    write,
)

pytestmark = pytest.mark.xdist_group("wheel")
REFUSE = "raise SystemExit('the module of the program was run')"


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("wheel")
    run(ROOT, sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory", folder)
    return next(folder.glob("*.whl"))


@pytest.fixture(scope="module")
def python(wheel: Path) -> Path:
    """The Python of an environment with the wheel. Nothing in it leads to the checkout."""
    venv.create(home := wheel.with_name("venv"), symlinks=True)
    packages = Path(sysconfig.get_path("purelib", vars={"base": home}))
    with ZipFile(wheel) as archive:
        archive.extractall(packages)
    (packages / "dependencies.pth").write_text(sysconfig.get_path("purelib"))
    return home / "bin/python"


def test_the_wheel_adds_only_atoll(wheel: Path) -> None:
    with ZipFile(wheel) as archive:
        names = {name.partition("/")[0] for name in archive.namelist()}
    assert names == {"atoll", f"atoll-{__version__}.dist-info"}


@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_program_imports_the_client_and_its_own_modules(python: Path, tmp_path: Path, layout: str) -> None:
    check_own_modules(python, tmp_path, layout)


def test_the_command_ignores_a_programs_modules(python: Path, tmp_path: Path) -> None:
    write(tmp_path, *TWINS, *(f"{name}.__init__" for name in NAMES), "atoll.errors", text=REFUSE)
    assert "Usage: atoll serve" in run(tmp_path, python, "-m", "atoll", "serve", "--help")


def test_the_server_for_tests_runs_beside_a_programs_modules(python: Path, tmp_path: Path) -> None:
    check_testing_page(python, tmp_path)


@pytest.mark.slow
def test_the_simulators_workers_ignore_a_programs_modules(python: Path, tmp_path: Path) -> None:
    write(tmp_path, *NAMES, text=REFUSE)
    run(tmp_path, python, "-m", "atoll", "sim", "--seeds=2", "--jobs=2", "--operations=20")
