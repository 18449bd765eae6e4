"""The backup of a run: it copies to a folder during the faults, and is restored into a new cluster at the end."""

import subprocess
import sys
from pathlib import Path

from pyrage import x25519

from tools.dev.layout import DevError, peer_environment
from tools.lab.chaos.load import STEADY, VERSIONED
from tools.lab.chaos.machines import Machines

COMMAND_S = 1800.0


class Backup:
    """An encrypted backup and its private key, in `directory`. Its commands raise DevError unless they exit with 0."""

    def __init__(self, directory: Path) -> None:
        self._target = directory / "backup"
        self._identity = directory / "backup.key"

    def add(self, machines: Machines) -> None:
        """Create the bucket that is encrypted and keeps versions, and set the backup up. Other buckets stay plain."""
        identity = x25519.Identity.generate()
        self._identity.write_text(f"{identity}\n")
        self._target.mkdir()
        with machines.client() as client:
            client.encryption(new_buckets=False)
            client.create_bucket(VERSIONED)
            client.encrypt_bucket(VERSIONED)
            client.set_versioning(VERSIONED, enabled=True)
            client.set_backup("chaos", str(self._target), encrypt_to=str(identity.to_public()))

    def complete(self, machines: Machines) -> None:
        """Wait until the cluster says that the target has everything."""
        _atoll(machines, "backup", "status", "--wait")

    def restore(self, machines: Machines) -> None:
        _atoll(machines, "backup", "restore", "--from", str(self._target), "--identity", str(self._identity))


def survey(machines: Machines) -> set[object]:
    """What a restore must bring back: the settings of the buckets, and all versions and delete markers with their ids,
    times and ETags."""
    found: set[object] = set()
    with machines.client() as client:
        for bucket in map(client.bucket, STEADY.buckets):
            found |= {(bucket.name, bucket.versioning, bucket.encrypted), *client.versions(bucket.name)}
    return found


def _atoll(machines: Machines, *words: str) -> None:
    keys = dict(zip(("ATOLL_ACCESS_KEY", "ATOLL_SECRET_KEY"), machines.credentials, strict=True))
    command = [sys.executable, "-m", "tools.cli", *words, "--endpoint", machines.places[0].api_url]
    name = f"`atoll {' '.join(words[:2])}`"
    try:
        done = subprocess.run(
            command,
            env=peer_environment() | keys,
            input="",
            capture_output=True,
            text=True,
            timeout=COMMAND_S,
        )
    except subprocess.TimeoutExpired:
        raise DevError(f"{name} has not ended after {COMMAND_S:g} s") from None
    if done.returncode:
        raise DevError(f"{name} exited with {done.returncode}: {(done.stdout + done.stderr)[-1000:]}")
