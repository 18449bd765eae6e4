"""/etc/atoll/setup.json: what setup remembers between its runs (SETUP-3). It holds no secret."""

from __future__ import annotations

import os
from datetime import datetime
from enum import Enum, auto

import msgspec

from peer.errors import Invalid
from tools.cli.setup import system
from tools.cli.setup.kit import KitTarget


class Task(Enum):
    UPDATE = ""
    """The machine has the service already."""
    CREATE = "found"
    JOIN = "join"
    REINSTALL = "revive"
    """The disks are members, but the system is new."""
    RESTORE = "restore"

    @property
    def creates_cluster(self) -> bool:
        return self in (Task.CREATE, Task.RESTORE)


class DrillPhase(Enum):
    NONE = auto()
    RUNNING = auto()
    ENDING = auto()
    """The cluster is to take over the backup and the alerts."""


class PendingWork(msgspec.Struct, omit_defaults=True):
    """What a run has begun and not finished."""

    task: Task = Task.UPDATE
    kit: str = ""
    """The path of the kit that it writes."""
    backup: str = ""
    """The name of the backup that it adds, or restores."""
    emptied: KitTarget | None = None
    """That backup as the cluster had it, if it is removed and added anew. Without credentials."""
    keep_s: int | None = None
    """Of `emptied`."""
    operator: str = ""
    restart: bool = False
    tries_alerts: bool = False
    resumes: bool = False
    """Whether it ends a drill."""
    has_root_key: bool = False
    """Whether the new cluster has got the root key of its kit."""


class SetupState(msgspec.Struct, omit_defaults=True):
    work: PendingWork = msgspec.field(default_factory=PendingWork)
    kits: list[str] = []
    """Where kits were written or read."""
    edition: str = ""
    """That of the newest kit."""
    source: str = ""
    """`Kit.check` of the kit from which this cluster was restored."""
    former: list[str] = []
    """The addresses in that kit."""
    at: datetime | None = None
    target_at: datetime | None = None
    is_incomplete: bool = False
    """Whether the restore or the takeover of the chosen backup has failed in part. A repeated command does neither again."""
    left_out: dict[str, list[str]] = {}
    """What that backup lacks of the others (CHOICE-1), in words, by `rules.topic_of`."""
    drill: bool = False
    """Peers read it, too, for `atoll status`."""
    inherits: str = ""
    """The restored backup, until it is taken over."""
    unread: list[str] = []
    """The places of the old cluster's other backups."""
    folders: list[str] = []
    """Of this machine's backups."""
    zone: str = ""
    """The last --zone. While atoll.toml has it, too, `atoll serve` moves the disks into that zone."""

    @property
    def drill_phase(self) -> DrillPhase:
        return (
            DrillPhase.RUNNING if self.drill else DrillPhase.ENDING if self.work.resumes else DrillPhase.NONE
        )

    @property
    def is_restore_complete(self) -> bool:
        """Whether the restored cluster has all that the old one's backups hold. Otherwise the exit code is 7."""
        return not (self.is_incomplete or self.left_out)

    @property
    def kits_on_disk(self) -> list[str]:
        return list(filter(os.path.isfile, self.kits))

    @staticmethod
    def read() -> SetupState:
        file = system.ETC / "setup.json"
        try:
            return msgspec.json.decode(file.read_bytes(), type=SetupState)
        except FileNotFoundError:
            return SetupState()
        except msgspec.DecodeError:
            raise Invalid(f"{file} is damaged; remove it, and run `atoll setup` again") from None

    def save(self) -> None:
        system.write_file(system.ETC / "setup.json", msgspec.json.encode(self).decode() + "\n", 0o644)
