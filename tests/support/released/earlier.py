"""Peers of earlier versions, with code from the history of this clone."""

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
RELEASED = "ba79f915a158aa2bd631b2bea297b60338ce4983"
"""The first released version, 0.2.0. This and every later one are compatible with today's peers, clients and data."""
WITH_ACCOUNTS = "aed6d1a407fb9b2929046bc2a9ea858d01c8281c"
"""Version 0.7.0, which has accounts, versions and encryption."""
BEFORE_SERVE = "c7f98ed72b8a34bef96c85701b91dc52b371c351"
"""Version 0.8.0, the last one of format level 3."""
BEFORE_CODES = "c9f7560a79daccee81983b6c19c981ea5c0465d9"
"""Version 0.9.0, the last one of format level 4."""
BEFORE_RENAMES = "a3b2eeb8cd64a0adbc93bc47e8e56aa0b5d9360a"
"""Version 0.10.0, the last one whose moves cannot rename."""
BEFORE_IDENTITY = "37644a75956dcda4f0c9c9168515650fdb193fa2"
"""Version 0.11.0, the last one of format level 5."""
BEFORE_INVENTORIES = "524f6986618d230b8add9d9d892d0b19390240d2"
"""Version 0.12.0, whose backups have no inventory."""
BEFORE_ESCAPES = "524f6986618d230b8add9d9d892d0b19390240d2"
"""Version 0.12.0, the last one whose backups escape no names for SeaweedFS."""
BEFORE_SEEKS = "f5bb2420983b40057367059511e92d9a7e9c772d"
"""Version 0.13.0, the last one of format level 6."""
BEFORE_ROTATION = "ff4854bc01db7d377cfd03554db1804380e61b0e"
"""Version 0.14.0, the last one of format level 7."""
BEFORE_SHARES = "a97c73f1794aa82e9790e08b122b9d5f90b72c9b"
"""Version 0.15.0, the last one of format level 8."""
BEFORE_CONTENT = "9b613be8291115e7db08ae38d33c25ea8e97221c"
"""Version 0.16.0, the last one of format level 9."""
BEFORE_SERIALS = "8821981941ff9c3fa172ec4750408ee457b80b7f"
"""Version 0.17.0, the last one of format level 10."""
BEFORE_TLS_VERSION = "00e10dbca43421548cf5415f1869b3b4bdb942c7"
"""Version 0.18.0, the last one of format level 11."""
BEFORE_MOVES = "e0553e9abd1e8ab9e55dbfb6147aa8e8afb501fd"
"""Version 0.19.0, the last one of format level 12."""
BEFORE_CLOSED = "7cf703f1a0268b73499d8e6ab8e0f72a205dceb9"
"""Version 0.20.2, the last one of format level 13."""
BEFORE_TAGS = "8d5a44475b79fb55fe253507a65fca122b9d4e10"
"""Version 0.22.0, of format level 14."""
BEFORE_SNAPSHOTS = "4d62237c236b7a69a77c434a3badc2e5a08d5b56"
"""Version 0.24.0, whose restores note no snapshot of the target."""
BEFORE_SPARSE = "6f509e6ea382f4350b50dec27f57247dafcde22a"
"""Version 0.28.1, which preallocates segments on btrfs."""
BEFORE_SAVED_JOURNALS = "2bb9b7d10c48835c614dc618a6c7e0c92fdf61cf"
"""Version 0.29.0, whose backups copy without a new serial."""
BEFORE_IDENTITY_OF_TARGETS = "11eace79b6a2f157612600c427d30a0c26e2d05b"
"""Version 0.31.3, which takes a copy of a backup's target for the original."""
BEFORE_KEPT = "baa8c336c66e673e8a471763e0b8f65b3462ddec"
"""Version 0.31.3, which does not notice when a punch frees nothing on btrfs."""
BEFORE_REFUSED_RETURNS = "1c0b25eb4b8e14a76da581b4966f71a1ce95cbc1"
"""Version 0.33.1, whose seeds admit a peer under a new id even if it cannot finish joining."""
BEFORE_DIGESTS = "188d9734794c974c0e4eb624e498c15ce785b5b1"
"""Version 0.34.1, the last one of format level 15."""
BEFORE_SHARE_IDS = "510e5a75d9739eaa092b7d4a059cf309cee94276"
"""Version 0.35.0, the last one of format level 16."""
BEFORE_RELEASE = "ccb484d3d04211d1cbdab27499bd5e0459b2eca8"
"""A version before the first release. It heals data, but has no TLS, journals or views."""
VERSION = re.compile(r'^__version__ = "([^"]+)"$', re.MULTILINE)

SITECUSTOMIZE = '''"""Lets this earlier version run with cryptography 51 and later, and on every build of Python.

It decrypts chunks in place, which cryptography allowed up to version 50. From 51 on `decrypt_into` refuses buffers that
overlap. The copy gives the earlier version the behaviour it was released with. It also gets the two names of `os`
that conda-forge's Python lacks.
"""

import os
import tempfile

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

if not hasattr(os, "RWF_NOWAIT"):
    os.RWF_NOWAIT = 0
if not hasattr(os, "memfd_create"):

    def memfd_create(name, flags):
        with tempfile.TemporaryFile() as file:
            return os.dup(file.fileno())

    os.memfd_create, os.MFD_CLOEXEC = memfd_create, 0

decrypt_into = AESGCM.decrypt_into
AESGCM.decrypt_into = lambda self, nonce, data, more, out: decrypt_into(self, nonce, bytes(data), more, out)
'''


def earlier_code(target: Path, commit: str = RELEASED) -> Path:
    """Extract the code of that version to `target`. Peers that run it report the commit in their version. Skip the test if
    the clone lacks the commit."""
    command = ["git", "-C", str(ROOT), "archive", "--format=tar", commit, *PACKAGES]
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
    about.write_text(VERSION.sub(rf'__version__ = "\1+{commit[:7]}"', about.read_text()))
    (target / "sitecustomize.py").write_text(SITECUSTOMIZE)
    return target


def runs(world: ClusterWorld, peer: int, code: Path | None) -> bool:
    """Whether the peer runs the code in this tree; None: today's code."""
    version = VERSION.search(((code or ROOT) / "peer" / "__init__.py").read_text())
    assert version is not None
    return bool(world.json_of("/v1/cluster", peer=peer)["peer"]["version"] == version[1])


def replace_code(world: ClusterWorld, peer: int, code: Path | None) -> None:
    """Stop the peer, and restart it on its directory with this code."""
    assert world.stop(peer) == 0
    world.code = code
    world.start(peer)
    world.wait_ready(peer)
    assert runs(world, peer, code)


def found_with(world: ClusterWorld, code: Path) -> None:
    """Start today's code on a cluster that this code has founded, and whose format level so allows a downgrade."""
    world.code = code
    world.start_all()
    for peer in range(world.layout.peers):
        replace_code(world, peer, None)
    world.wait_all_alive()
