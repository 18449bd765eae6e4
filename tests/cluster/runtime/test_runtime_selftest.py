"""Goal: every start tries what a peer needs of other packages; a package that fails is named, with the remedy."""

import asyncio
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any, NoReturn

import blake3
import mmh3
import pytest
from aiohttp.web_protocol import RequestHandler
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from packaging.requirements import Requirement

from atoll.errors import StartupError
from peer.runtime.selftest import try_packages
from tests import ROOT
from tools.dev.layout import peer_environment


def refuses(*arguments: Any, **options: Any) -> NoReturn:
    raise ValueError("buffers must not overlap")


class RefusesBuffers:
    """An AESGCM of a version that takes other arguments."""

    decrypt_into = refuses

    def __init__(self, key: bytes) -> None:
        aead = AESGCM(key)
        self.encrypt, self.decrypt, self.encrypt_into = aead.encrypt, aead.decrypt, aead.encrypt_into


class AcceptsChanges:
    """An AESGCM that refuses a wrong nonce, but not a change of the first bit."""

    def __init__(self, key: bytes) -> None:
        self._aead = aead = AESGCM(key)
        self.encrypt, self.encrypt_into, self.decrypt_into = (
            aead.encrypt,
            aead.encrypt_into,
            aead.decrypt_into,
        )

    def decrypt(self, nonce: bytes, sealed: bytes, associated: bytes | None) -> bytes:
        try:
            return self._aead.decrypt(nonce, sealed, associated)
        except InvalidTag:
            return self._aead.decrypt(nonce, bytes((sealed[0] ^ 1, *sealed[1:])), associated)


def test_the_installed_packages_pass_the_self_test() -> None:
    """Goal: every trial succeeds with the installed packages."""
    asyncio.run(try_packages())


@pytest.mark.parametrize(
    ("package", "where", "name", "instead"),
    [
        ("cryptography", "peer.network.rpc.noise", "AESGCM", RefusesBuffers),
        ("cryptography", "peer.network.rpc.noise", "AESGCM", AcceptsChanges),
        ("blake3", "peer.runtime.selftest", "blake3", lambda data=b"": blake3.blake3(data + b"!")),
        (
            "mmh3",
            "peer.runtime.selftest.mmh3",
            "hash",
            lambda key, seed, signed: mmh3.hash(key, seed + 1, signed),
        ),
        ("msgpack", "peer.runtime.selftest.msgpack", "packb", refuses),
        ("SQLite", "peer.runtime.selftest.sqlite3", "sqlite_version_info", (3, 7, 17)),
        ("SQLite", "peer.runtime.selftest.sqlite3", "threadsafety", 0),
        ("aiohttp", "peer.gateway.http.protocol.Connection", "handle_error", RequestHandler.handle_error),
        ("aiohttp", "peer.gateway.http.protocol.Connection", "eof_received", lambda connection: None),
    ],
)
def test_a_failing_package_is_named_with_its_version_and_a_remedy(
    package: str, where: str, name: str, instead: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: a package that raises, or gives another result, ends the start with its name, its version and what to do."""
    monkeypatch.setattr(f"{where}.{name}", instead)
    if package == "aiohttp":  # this replacement never ends, so the trial has to time out
        monkeypatch.setattr("peer.gateway.http.trial.TRIAL_S", 1.0)
    with pytest.raises(
        StartupError, match=rf"{package} \d+\.\d.* as Atoll needs it .*; (install|run)"
    ) as told:
        asyncio.run(try_packages())
    assert ("requirements.txt" in str(told.value)) == (package != "SQLite")


def test_a_failed_self_test_ends_the_start_before_data_is_written(tmp_path: Path) -> None:
    """Goal: if a trial fails, `atoll peer` ends with a message that names the package, no traceback, and no data written."""
    program = (
        "import sys; from peer.runtime import selftest; from tools.cli import main;"
        " selftest.TRIALS = (('blake3', 'hash chunks', lambda: False),);"
        " main(sys.argv[1:])"
    )
    data = tmp_path / "data"
    words = ["peer", "--found", "--data", str(data), "--port", "1"]
    ran = subprocess.run(
        [sys.executable, "-c", program, *words],
        env=peer_environment(), capture_output=True, text=True, timeout=120,
    )  # fmt: skip
    assert ran.returncode == 1 and "the package blake3" in ran.stderr and "Traceback" not in ran.stderr
    assert not data.exists()


def test_locked_package_versions_satisfy_pyproject_and_have_hashes() -> None:
    """Goal: `make test` runs with versions that pyproject.toml allows, each of which is named with its hashes."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    for name, wanted in (
        ("requirements.txt", project["dependencies"]),
        ("requirements-dev.txt", project["dependencies"] + project["optional-dependencies"]["dev"]),
        ("requirements-dev.txt", project["optional-dependencies"]["media"]),
        ("requirements-media.txt", project["optional-dependencies"]["media"]),
    ):
        lines = (ROOT / name).read_text().split("\n")
        locked = {
            pin.name: pin.specifier
            for pin in (Requirement(line.rstrip("\\ ")) for line in lines if "==" in line)
        }
        for needed in map(Requirement, wanted):
            (exact,) = locked[needed.name]
            assert needed.specifier.contains(exact.version), f"{name}: {needed}; run `make lock`"
        assert sum("--hash=sha256:" in line for line in lines) >= len(locked)
