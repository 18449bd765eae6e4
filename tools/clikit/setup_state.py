"""The file /etc/atoll/setup.json, in which `atoll setup` keeps its progress between runs.

A run saves its intent here before it changes anything, so that the next run can finish after a crash (SETUP-3). The
file also records whether this cluster was restored from a backup. It holds no secret. Field names are stored, so they
cannot be renamed. `atoll doctor` reads the file, too.
"""

import os
from datetime import datetime
from enum import Enum, auto
from pathlib import Path

import msgspec

from atoll.errors import Invalid
from tools.clikit.recovery_kit import Kit, KitTarget

STATE_FILE = Path("/etc/atoll/setup.json")


class Task(Enum):
    """What a run does. The values are stored."""

    UPDATE = ""
    """The machine already has the service. Setup applies changed options or a new version."""
    CREATE = "found"
    JOIN = "join"
    REINSTALL = "revive"
    """The disks belong to a cluster, but the operating system was reinstalled."""
    RESTORE = "restore"
    """Create a new cluster, and restore a backup into it."""

    @property
    def creates_cluster(self) -> bool:
        return self in (Task.CREATE, Task.RESTORE)


class DrillPhase(Enum):
    NONE = auto()
    RUNNING = auto()
    ENDING = auto()
    """The drill is becoming the real cluster: it takes over writing the backup and sending alerts."""


class PendingWork(msgspec.Struct, omit_defaults=True):
    """What a run has begun but not finished. It is reset when a run completes."""

    task: Task = Task.UPDATE
    kit: str = ""
    """The path of the kit that the run writes."""
    backup: str = ""
    """The name of the backup that the run adds or restores."""
    emptied: KitTarget | None = None
    """Set if the location of `backup` was found empty, so that the run removes the backup and adds it again. These
    are the backup's settings, without credentials."""
    keep_s: int | None = None
    """In that case, the backup's retention period."""
    operator: str = ""
    """The name of the operator account to create."""
    restart: bool = False
    """Whether files have changed, and the service has not been restarted since."""
    tries_alerts: bool = False
    """Whether the run must send a test alert."""
    resumes: bool = False
    """Whether the run ends a drill."""
    has_root_key: bool = False
    """Whether the new cluster already uses the root key from its kit."""


class SetupState(msgspec.Struct, omit_defaults=True):
    work: PendingWork = msgspec.field(default_factory=PendingWork)
    kits: list[str] = []
    """The paths of all kits that setup has written or read."""
    edition: str = ""
    """A hash of the keys and backups in the newest kit. It shows whether the cluster's have changed since."""
    source: str = ""
    """`Kit.checksum` of the kit from which this cluster was restored. Empty if it was not restored."""
    former: list[str] = []
    """The addresses of the old cluster's machines, from that kit."""
    at: datetime | None = None
    """The --at of the restore: the time whose data was restored."""
    target_at: datetime | None = None
    """The --target-at of the restore: the time as of which the backup's own files were read."""
    is_incomplete: bool = False
    """Whether the restore or the takeover of the backup partly failed. Running the command again repeats neither."""
    left_out: dict[str, list[str]] = {}
    """Warnings about data that the restored backup lacks (CHOICE-1), grouped by `left_out.topic_of`."""
    drill: bool = False
    """Whether this cluster is a drill. Peers also read this field, for `atoll status`."""
    inherits: str = ""
    """The name of the restored backup, until this cluster has taken over writing it."""
    unread: list[str] = []
    """The locations of the old cluster's other backups, which were not restored."""
    folders: list[str] = []
    """The folders to which this machine writes backups."""
    zone: str = ""
    """The last --zone. As long as atoll.toml names the same zone, `atoll serve` moves the disks into it."""

    @property
    def unfinished_task(self) -> Task | None:
        """The task of an interrupted run. An UPDATE does not count, because that is also the value between runs."""
        return None if self.work.task is Task.UPDATE else self.work.task

    @property
    def drill_phase(self) -> DrillPhase:
        if self.drill:
            return DrillPhase.RUNNING
        return DrillPhase.ENDING if self.work.resumes else DrillPhase.NONE

    def set_drill_phase(self, phase: DrillPhase) -> None:
        self.drill = phase is DrillPhase.RUNNING
        self.work.resumes = phase is DrillPhase.ENDING

    @property
    def is_drill_ending(self) -> bool:
        return self.work.resumes

    def start_drill(self, restored_from: Kit) -> None:
        self.source, self.drill = restored_from.checksum, True

    @property
    def is_restored_cluster(self) -> bool:
        return bool(self.source)

    def was_restored_from(self, kit: Kit) -> bool:
        return kit.checksum == self.source

    @property
    def is_restore_complete(self) -> bool:
        """Whether the restored cluster has everything that the old cluster's backups hold. If not, setup exits with
        7."""
        return not (self.is_incomplete or self.left_out)

    @property
    def kits_on_disk(self) -> list[str]:
        return list(filter(os.path.isfile, self.kits))

    @staticmethod
    def read(file: Path) -> SetupState:
        try:
            return msgspec.json.decode(file.read_bytes(), type=SetupState)
        except FileNotFoundError:
            return SetupState()
        except msgspec.DecodeError:
            raise Invalid(f"{file} is damaged; remove it, and run `atoll setup` again") from None
