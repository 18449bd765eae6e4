"""Goal: on the platforms that the manual names, Atoll installs without a compiler. uv asks the package index."""

import os
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from tests import ROOT

MANUAL = (ROOT / "docs" / "operate.md").read_text().partition("### Platforms\n")[2].partition("\n#")[0]
PYTHONS = sorted(re.findall(r"(?m)^TESTED := (.*)", (ROOT / "Makefile").read_text())[0].split())
MACOS = "14"
SYSTEMS = {
    "Linux with glibc 2.28 or newer": "manylinux_2_28",
    f"macOS {MACOS} or newer": "apple-darwin",
    "Windows": "pc-windows-msvc",
}
PROCESSORS = {"x86-64": "x86_64", "ARM64": "aarch64"}
LOCKED = ("--require-hashes", "--requirement=requirements.txt", "--requirement=requirements-media.txt")


def platforms() -> list[str]:
    """Those of the manual's table, as uv calls them."""
    rows = re.findall(r"(?m)^\| (.*?) \| (.*?) \|", MANUAL)[1:]
    return [f"{PROCESSORS[name]}-{SYSTEMS[system]}" for system, names in rows for name in names.split(", ")]


def obstacle(folder: Path, platform: str, python: str, *wanted: str) -> str:
    """Why wheels cannot satisfy these requirements; "" if they can."""
    command = [sys.executable, "-m", "uv", "pip", "install", "--quiet", "--dry-run", "--only-binary=:all:"]
    command += [f"--target={folder}", f"--python-platform={platform}", f"--python-version={python}", *wanted]
    environment = os.environ | {"MACOSX_DEPLOYMENT_TARGET": f"{MACOS}.0"}
    ran = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=600)
    return f"{platform}: {' '.join(ran.stderr.split())}" if ran.returncode else ""


def test_the_manual_names_the_platforms_and_pythons_that_are_tried() -> None:
    assert platforms() and f"Python {PYTHONS[0]} to {PYTHONS[-1]}" in MANUAL


def test_contributors_are_told_the_same_pythons() -> None:
    contributing = (ROOT / "CONTRIBUTING.md").read_text()
    assert set(re.findall(r"(3\.\d+)`? to `?(?:python)?(3\.\d+)", contributing)) == {
        (PYTHONS[0], PYTHONS[-1])
    }
    assert f"a tour on Python {PYTHONS[-1]}" in (ROOT / "docs/internals/testing.md").read_text()


@pytest.mark.parametrize(
    ("system", "machine"),
    [("linux", "x86_64"), ("linux", "aarch64"), ("darwin", "arm64"), ("win32", "AMD64")],
)
def test_the_lock_has_every_dependency_of_each_system(system: str, machine: str) -> None:
    """Goal: no marker empties the lock, which would then resolve, and install nothing."""

    def names(lines: list[str]) -> set[str]:
        there = {"sys_platform": system, "platform_machine": machine}
        return {
            line.name for line in map(Requirement, lines) if not line.marker or line.marker.evaluate(there)
        }

    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    locks = (ROOT / "requirements.txt").read_text() + (ROOT / "requirements-media.txt").read_text()
    needed = names(project["dependencies"] + project["optional-dependencies"]["media"])
    assert needed <= names(re.findall(r"(?m)^(\w.*) \\$", locks))
    assert ("uvloop" in needed) == ("pyeclib" in needed) == (system == "linux")


def test_no_lock_names_an_index() -> None:
    assert [path.name for path in ROOT.glob("requirements*.txt") if "://" in path.read_text()] == []


@pytest.mark.outside
@pytest.mark.parametrize("python", PYTHONS)
def test_the_lock_resolves_to_wheels(python: str, tmp_path: Path) -> None:
    for platform in platforms():
        assert obstacle(tmp_path, platform, python, *LOCKED) == ""


@pytest.mark.outside
@pytest.mark.parametrize("python", PYTHONS)
def test_intel_macs_have_wheels_of_other_versions(python: str, tmp_path: Path) -> None:
    assert obstacle(tmp_path, "x86_64-apple-darwin", python, "--requirement=pyproject.toml") == ""


@pytest.mark.outside
@pytest.mark.parametrize("processor", PROCESSORS.values())
def test_musl_lacks_a_wheel_of_pyrage(processor: str, tmp_path: Path) -> None:
    """Goal: a missing wheel is noticed. Once this fails, the manual can name musl."""
    why = obstacle(tmp_path, f"{processor}-unknown-linux-musl", PYTHONS[0], *LOCKED)
    assert re.search(r"pyrage\S* has no usable wheels", why), why
