"""The roster: a machine's list of its disks, and the files that store it.

Each disk has a copy in DIR/machine.json, and the machine's state directory has one in disks.json. Every copy lists all
disks, so any one of them shows which others are missing. The ring does not depend on these files.
"""

from collections.abc import Iterable
from pathlib import Path

import msgspec

from peer.storage.durable import write_file

NOTE_FILE = "disks.json"
MAX_ABSENT = 64
"""The roster remembers this many disks that are no longer there."""


class RosterEntry(msgspec.Struct, frozen=True):
    """A disk that is or was a member."""

    key: str
    """Its first member id. Unlike `member`, this stays when the peer rejoins under a new id."""
    member: str
    name: str
    peer_port: int
    total_bytes: int
    path: str
    """Where it is expected; "" if another disk has taken that path."""
    retired: bool = False
    """It was replaced, or removed on request."""
    hardware: str = ""
    """Model and serial number, which a dead disk no longer reports."""


class Roster(msgspec.Struct, frozen=True):
    """The disks of one machine. Of two copies, the one with the higher `serial` is newer."""

    machine: str = ""
    """The machine's id: the key of one of its first disks."""
    cluster: str = ""
    serial: int = 0
    zone: str = ""
    ports: tuple[int, int, int] | None = None
    """The S3 port, the API port, and the first peer port."""
    disks: tuple[RosterEntry, ...] = ()
    mounts: dict[str, str] = {}
    """The mount point that each path had."""


class PendingJoin(msgspec.Struct, frozen=True):
    """The name and port with which a new disk joins. The ring resumes an interrupted join only if both are the same."""

    name: str
    peer_port: int
    replaces: str = ""
    """The key of the disk that it replaces."""


class DiskRecord(msgspec.Struct, frozen=True):
    """The content of DIR/machine.json. It has `claim` until the disk has been started as a member, and `key` after that."""

    roster: Roster
    key: str = ""
    claim: PendingJoin | None = None


def merge(copies: Iterable[Roster]) -> Roster:
    """Return the newest copy, with the disks and mount points added that only older copies have."""
    oldest_first = sorted(copies, key=lambda copy: (copy.serial, msgspec.json.encode(copy, order="sorted")))
    if not oldest_first:
        return Roster()
    disks = {entry.key: entry for copy in oldest_first for entry in copy.disks}
    mounts = {path: mount for copy in oldest_first for path, mount in copy.mounts.items()}
    newest_keys = [entry.key for entry in oldest_first[-1].disks]
    keys = (*sorted(disks.keys() - set(newest_keys)), *newest_keys)
    return msgspec.structs.replace(oldest_first[-1], disks=tuple(disks[key] for key in keys), mounts=mounts)


def read_record(file: Path) -> DiskRecord | None:
    """Return None if the file is missing or damaged. The next start rewrites it. Other faults raise OSError."""
    try:
        return msgspec.json.decode(file.read_bytes(), type=DiskRecord)
    except FileNotFoundError, msgspec.DecodeError, UnicodeDecodeError:
        return None


def read_state_copy(state: Path | None) -> Roster | None:
    """Read the copy in the state directory. An unreadable one counts as empty: it still shows that a cluster was here."""
    if state is None:
        return None
    try:
        return msgspec.json.decode((state / NOTE_FILE).read_bytes(), type=Roster)
    except FileNotFoundError:
        return None
    except OSError, msgspec.DecodeError, UnicodeDecodeError:
        return Roster()


def write(file: Path, content: DiskRecord | Roster) -> None:
    write_file(file, msgspec.json.format(msgspec.json.encode(content, order="deterministic")) + b"\n")
