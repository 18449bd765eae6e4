"""Reads a peer's master keys from a file, a command, or the variable ATOLL_ENCRYPTION_KEY.

The keys must not be on the disk with the data: a stolen disk would then contain the keys to its own content.
"""

import asyncio
import logging
import os
import shlex
import subprocess
from collections.abc import Sequence
from typing import Final

from atoll.errors import AtollError, Invalid, StartupError
from peer.base.system import as_user
from peer.base.words import names
from peer.health.status.cluster import ClusterView
from peer.identity.accounts.mail.hook import environment
from peer.objects.encryption.masters import Masters, masters_in, read_masters
from peer.replication.replica import Replica
from peer.runtime.settings import PeerConfig, remembered
from peer.services.backup.records import Backup, BackupTable

log = logging.getLogger(__name__)

VARIABLE: Final = "ATOLL_ENCRYPTION_KEY"
COMMAND_S: Final = 30.0
FILE_EVERY_S: Final = 10.0
COMMAND_EVERY_S: Final = 300.0
"""How often the file, or the output of the command, is read again."""


def check(config: PeerConfig) -> None:
    """Raise StartupError if the key file is inside the data directory, or if keys that are new to this peer cannot be
    read. It would otherwise go on storing plain text."""
    file = config.encryption_key_file
    if file is not None and file.resolve().is_relative_to(config.data.resolve()):
        raise StartupError(
            f"--encryption-key-file {file} lies in the data directory {config.data}: whoever gets that disk could read"
            " everything; keep the key elsewhere, best on another medium"
        )
    before = remembered(config.data)
    if not (before.get("encryption_key_file") or before.get("encryption_key_command")):
        try:
            read(config)
        except AtollError as error:
            raise StartupError(str(error)) from None


def masters_of(config: PeerConfig) -> Masters:
    """Read the master keys that the options name; a command may block for COMMAND_S. They are read again periodically,
    and when a key is missing.

    A peer whose keys cannot be read starts without them, because it still stores copies for others. `Masters.problem`
    then has the reason.
    """
    every_s = FILE_EVERY_S if config.encryption_key_file is not None else COMMAND_EVERY_S

    async def source() -> Sequence[bytes]:
        """Read the keys again, in a thread. Raises Invalid, as `read`."""
        return await asyncio.to_thread(read, config)

    try:
        return Masters(read(config), source, every_s=every_s)
    except AtollError as error:
        log.warning("this peer starts without master keys: %s", error)
        return Masters((), source, every_s=every_s, problem=str(error))


async def find_obstacle(replica: Replica, cluster: ClusterView, master: str) -> str:
    """`BucketKeys.find_obstacle`."""
    if obstacle := backup_obstacle(await BackupTable(replica).all()):
        return obstacle
    reports = await cluster.poll_reports(force=True)
    lacking = [
        member.name
        for member in replica.epoch.members
        if master not in (reports.get(member.id, {}).get("encryption") or {}).get("masters", ())
    ]
    return f"start {names(lacking)} with the master key {master} (--encryption-key-file)" if lacking else ""


def backup_obstacle(backups: Sequence[Backup]) -> str:
    """A backup that lists its buckets would not copy new ones anyway."""
    plain = [backup.name for backup in backups if not (backup.recipient or backup.buckets)]
    if not plain:
        return ""
    return (
        f"the plain backup {plain[0]} would leave them out. Add an encrypted one (`atoll backup add --encrypt-to`), and"
        " run `atoll encryption on`. To keep them plain, run `atoll encryption off`"
    )


def read(config: PeerConfig, uid: int | None = None) -> list[bytes]:
    """Read the keys from the file, or else the command, or else VARIABLE; [] if none of them is given. A command may
    take COMMAND_S, and runs as the user `uid`, if that is given. Raises Invalid, whose message never contains what was
    read, but may quote the command's stderr."""
    if config.encryption_key_file is not None:
        return read_masters(config.encryption_key_file, f"--encryption-key-file {config.encryption_key_file}")
    if config.encryption_key_command:
        return masters_in(
            _printed_by(config.encryption_key_command, uid), "what --encryption-key-command prints"
        )
    given = os.environ.get(VARIABLE)
    return masters_in(given, VARIABLE) if given else []


def _printed_by(command: str, uid: int | None) -> bytes:
    """Run the command without a shell and without the variables `ATOLL_*`, and return its stdout. Raises Invalid
    if it fails or takes longer than COMMAND_S."""
    if not command.strip():
        raise Invalid("--encryption-key-command is empty")
    try:
        ended: subprocess.CompletedProcess[bytes] = subprocess.run(
            shlex.split(command),
            stdin=subprocess.DEVNULL,
            env=environment(),
            capture_output=True,
            timeout=COMMAND_S,
            check=False,
            **({} if uid is None else as_user(uid)),
        )
    except (OSError, ValueError, subprocess.TimeoutExpired) as error:
        why = (
            f"had not ended after {COMMAND_S:g} s"
            if isinstance(error, subprocess.TimeoutExpired)
            else f"fails: {error}"
        )
        raise Invalid(f"--encryption-key-command {why}") from None
    if ended.returncode:
        message = ended.stderr.decode("utf-8", "replace").strip()[-200:]
        raise Invalid(f"--encryption-key-command ended with exit code {ended.returncode}: {message}")
    return ended.stdout
