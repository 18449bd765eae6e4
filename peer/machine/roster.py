"""What a machine remembers of its disks: DIR/machine.json on each of them, and the note in its state directory.

Every copy lists all disks, so any one of them tells which others are missing. The ring does not depend on these files.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

import msgspec

from peer.storage.durable import write_file

NOTE_FILE = "disks.json"
ABSENT_MOST = 64
"""How many disks that are no longer there are remembered."""


class Entry(msgspec.Struct, frozen=True):
    """A disk that is or was a member."""

    key: str
    """The member id with which it was first seen. It stays when the peer comes back under a new id."""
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
    """The disks of one machine. Of two copies, that with the higher `serial` is newer."""

    machine: str = ""
    cluster: str = ""
    serial: int = 0
    zone: str = ""
    ports: tuple[int, int, int] | None = None
    """For S3, for the API, and the first one for peers."""
    disks: tuple[Entry, ...] = ()
    mounts: dict[str, str] = {}
    """For each path, the mount point below which it lay."""


class PendingJoin(msgspec.Struct, frozen=True):
    """What a new disk joins as. The ring admits an interrupted join again only under the same name and port."""

    name: str
    peer_port: int
    replaces: str = ""
    """The key of the disk whose place it takes."""


class Record(msgspec.Struct, frozen=True):
    """The content of DIR/machine.json: `claim` until the disk has been started as a member, then `key`."""

    roster: Roster
    key: str = ""
    claim: PendingJoin | None = None


def united(copies: Iterable[Roster]) -> Roster:
    """The newest of these copies, with the disks and mount points that only older ones know."""
    ordered = sorted(copies, key=lambda one: (one.serial, msgspec.json.encode(one, order="sorted")))
    if not ordered:
        return Roster()
    disks = {entry.key: entry for one in ordered for entry in one.disks}
    mounts = {path: mount for one in ordered for path, mount in one.mounts.items()}
    newest = [entry.key for entry in ordered[-1].disks]
    keys = (*sorted(disks.keys() - set(newest)), *newest)
    return msgspec.structs.replace(ordered[-1], disks=tuple(disks[key] for key in keys), mounts=mounts)


def read_record(file: Path) -> Record | None:
    """None if the file is missing or damaged: the next start writes it anew. Raises OSError."""
    try:
        return msgspec.json.decode(file.read_bytes(), type=Record)
    except (FileNotFoundError, msgspec.DecodeError, UnicodeDecodeError):
        return None


def read_note(state: Path | None) -> Roster | None:
    """None if there is no note. One that cannot be read is an empty roster: it still shows that a cluster was here."""
    if state is None:
        return None
    try:
        return msgspec.json.decode((state / NOTE_FILE).read_bytes(), type=Roster)
    except FileNotFoundError:
        return None
    except (OSError, msgspec.DecodeError, UnicodeDecodeError):
        return Roster()


def write(file: Path, content: Record | Roster) -> None:
    """Replace the file durably. Raises OSError."""
    write_file(file, msgspec.json.format(msgspec.json.encode(content, order="deterministic")) + b"\n")
