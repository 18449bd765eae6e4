"""Peers of the last release, with code from the history of this clone."""

from __future__ import annotations

import io
import re
import subprocess
import tarfile
from pathlib import Path

import pytest

from tests import ROOT
from tests.support.cluster.world import ClusterWorld

PACKAGES = ("peer", "ring", "gossip", "tools", "tui")
RELEASE, COMMIT, LEVEL = "0.35.0", "510e5a75d9739eaa092b7d4a059cf309cee94276", 16
"""The last release, and its format level. What still earlier versions have stored is kept in tests/data."""
FOUNDING = "format_level=READS, chunk_bytes="
VERSION = re.compile(r'^__version__ = "([^"]+)"$', re.MULTILINE)


def earlier_code(target: Path, level: int = LEVEL) -> Path:
    """Extract the code of the last release to `target`. Its peers report the commit in their version, and found their
    rings at `level`, as if those were older. Skip the test if the clone lacks the commit."""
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
    about = target / "peer" / "__init__.py"
    about.write_text(VERSION.sub(rf'__version__ = "\1+{COMMIT[:7]}"', about.read_text()))
    founding = target / "peer" / "runtime" / "join.py"
    source = founding.read_text()
    assert source.count(FOUNDING) == 1
    founding.write_text(source.replace(FOUNDING, FOUNDING.replace("READS", str(level))))
    return target


def runs(world: ClusterWorld, peer: int, code: Path | None) -> bool:
    """Whether the peer runs the code in this tree; None: today's code."""
    version = VERSION.search((code / "peer/__init__.py" if code else ROOT / "atoll/__init__.py").read_text())
    assert version is not None
    return bool(world.json_of("/v1/cluster", peer=peer)["peer"]["version"] == version[1])


def replace_code(world: ClusterWorld, peer: int, code: Path | None) -> None:
    """Stop the peer, and restart it on its directory with this code."""
    assert world.stop(peer) == 0
    world.code = code
    world.start(peer)
    world.wait_ready(peer)
    assert runs(world, peer, code)
