"""Peers of the last release, with code from the history of this clone."""

import io
import re
import shutil
import subprocess
import tarfile
from pathlib import Path

import pytest

from ring.levels import NEEDS
from tests import ROOT
from tests.support.cluster.world import ClusterWorld

PACKAGES = ("atoll", "peer", "ring", "gossip", "tools", "tui")
RELEASE, COMMIT, LEVEL = "0.36.0", "f73736c4a962aa55936455a53fa3450d2455f05b", 17
"""The last release, and its format level. What still earlier versions have stored is kept in tests/data."""
FOUNDING = "format_level=READS, chunk_bytes="
VERSION = re.compile(r'^__version__ = "([^"]+)"$', re.MULTILINE)


def earlier_code(target: Path, level: int = LEVEL) -> Path:
    """Extract the code of the last release to `target`. Its peers report the commit in their version, and found their
    rings at `level`; the one below LEVEL is that of their first week. Skip the test if the clone lacks the commit."""
    command = ["git", "-C", str(ROOT), "archive", "--format=tar", COMMIT, *PACKAGES]
    try:
        packed = subprocess.run(command, capture_output=True, timeout=60, check=True).stdout
    except FileNotFoundError:
        pytest.skip("git is missing, which has the earlier version")
    except subprocess.CalledProcessError as problem:
        why = problem.stderr.decode(errors="replace").strip()
        pytest.skip(f"the earlier version is not in this clone ({why}); fetch it with: git fetch --unshallow")
    with tarfile.open(fileobj=io.BytesIO(packed)) as archive:
        archive.extractall(target)
    about = target / "atoll" / "__init__.py"
    about.write_text(VERSION.sub(rf'__version__ = "\1+{COMMIT[:7]}"', about.read_text()))
    founding = target / "peer" / "runtime" / "join.py"
    source = founding.read_text()
    assert source.count(FOUNDING) == 1
    founding.write_text(source.replace(FOUNDING, FOUNDING.replace("READS", str(level))))
    return target


def code_without_newest_level(target: Path) -> Path:
    """The last release with its newest level taken away. It stands for the release before it."""
    table = earlier_code(target, LEVEL - 1) / "ring" / "levels.py"
    _replace_line(table, f"    {LEVEL}: Needs", "")
    about = target / "atoll" / "__init__.py"
    about.write_text(VERSION.sub(f'__version__ = "{NEEDS[LEVEL - 1].since}"', about.read_text()))
    return target


def code_that_brings_a_level(target: Path) -> Path:
    """Today's code with its floor below the last release's level, so that it waits a week before it uses a new level."""
    for package in PACKAGES:
        shutil.copytree(ROOT / package, target / package)
    _replace_line(target / "ring" / "levels.py", "FLOOR: Final", f"FLOOR: Final = {LEVEL - 1}")
    return target


def _replace_line(file: Path, beginning: str, line: str) -> None:
    source, count = re.subn(f"(?m)^{beginning}.+$", line, file.read_text())
    assert count == 1
    file.write_text(source)


def runs(world: ClusterWorld, peer: int, code: Path | None) -> bool:
    """Whether the peer runs the code in this tree; None: today's code."""
    version = VERSION.search(((code or ROOT) / "atoll/__init__.py").read_text())
    assert version is not None
    return bool(world.json_of("/v1/cluster", peer=peer)["peer"]["version"] == version[1])


def replace_code(world: ClusterWorld, peer: int, code: Path | None) -> None:
    """Stop the peer, and restart it on its directory with this code."""
    assert world.stop(peer) == 0
    world.code = code
    world.start(peer)
    world.wait_ready(peer)
    assert runs(world, peer, code)
