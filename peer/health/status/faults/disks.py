"""Faults about disks. Where a supervisor lists the disk, messages name its path instead of its peer."""

from typing import Final, NamedTuple

from peer.base.reports.records import DatabaseDisk, SlowDisk
from peer.base.reports.steps import Step
from peer.base.words import counted, with_hardware
from peer.health.status.faults.advice import Advice, step
from peer.health.status.faults.codes import DATABASE_MISSING, DISK_HANGING, Headline
from peer.health.status.faults.fault import NO_DETAILS, Fault, PeerFault, Words

NO_DELETIONS: Final = "even deletions fail until you free a few MiB outside Atoll, or delete snapshots"
ONLY_DELETIONS: Final = (
    "it takes deletions only, while their reserve lasts; in a bucket with versions, remove versions, as a delete marker"
    " needs space"
)
FREE_INODES: Final = "it has no free inodes: move many files of other programs away; delete none of Atoll's"


class ServedDisk(NamedTuple):
    machine: str
    path: str
    hardware: str = ""

    def __str__(self) -> str:
        return f"{self.path} on {self.machine}"


# --- disks on which no peer can run


class UnusableDisk(Fault):
    """It has a `node` if a member of the ring belongs on it. The supervisor words `problem` and `remedy`."""

    disk: ServedDisk
    problem: str
    remedy: str
    lacks_database: bool
    """Whether only its database is missing, which is on another disk."""
    has_older_database: bool
    outlook: str = ""
    """When its member will be removed, as in `PeerDown`."""

    def words(self) -> Words:
        outlook = f"; {self.node} is dead {self.outlook}" if self.outlook else ""
        return Words(str(self.disk), with_hardware(self.problem, self.disk.hardware) + outlook)

    def own_advice(self) -> Advice | None:
        if not self.remedy:
            return None
        return Advice(text=f"For {self.disk}: {self.remedy[0].lower()}{self.remedy[1:]}")

    @property
    def subject(self) -> str:
        return "" if self.node else str(self.disk)


class DiskFailed(UnusableDisk):
    code = "disk_failed"


class DiskNotMounted(UnusableDisk):
    code = "disk_not_mounted"

    @property
    def headline(self) -> Headline:
        return DATABASE_MISSING if self.lacks_database else super().headline


class DiskWaiting(UnusableDisk):
    code = "disk_waiting"


UNUSABLE_DISKS: Final = {kind.code: kind for kind in (DiskFailed, DiskNotMounted, DiskWaiting)}

# --- disks that are in use, but take no writes or are slow


class DiskFull(PeerFault):
    code = "disk_full"
    cause: str
    """What the peer refuses, in its own words; "" if only gossip has reported the fault."""
    database_refusal: str = ""
    """`Report.database_refusal`."""
    disk: ServedDisk | None = None

    def words(self) -> Words:
        if not self.disk:
            return Words(f"{self.who} is short of space", f"{self.cause or NO_DETAILS}; free space there")
        if self.database_refusal:
            return Words(f"{self.disk} is full {self.database_refusal}")
        return Words(f"{self.disk} is full", self.cause or NO_DETAILS)


class DiskReadOnly(PeerFault):
    code = "disk_read_only"
    cause: str
    disk: ServedDisk | None = None

    def words(self) -> Words:
        if self.disk:
            cause = f" ({self.cause})" if self.cause else ""
            return Words(with_hardware(f"{self.disk} is read-only{cause}", self.disk.hardware))
        effect = "it serves reads, and takes writes again when the disk does"
        return Words(self.who, f"disk read-only ({self.cause or NO_DETAILS}); {effect}")


class DiskSlow(PeerFault):
    code = "disk_slow"
    slow: SlowDisk | None
    disk: ServedDisk | None = None
    """Set only if it hangs."""

    @property
    def hangs(self) -> bool:
        """Whether the disk does not answer at all."""
        return bool(self.slow and self.slow.get("silent_s"))

    @property
    def headline(self) -> Headline:
        return DISK_HANGING if self.hangs else super().headline

    def words(self) -> Words:
        if self.disk:
            return Words(with_hardware(f"{self.disk} does not answer", self.disk.hardware))
        if not (slow := self.slow):
            return Words(self.who, f"disk slow ({NO_DETAILS})")
        disk = f"disk of {slow['disk']}" if slow.get("disk") else "disk"
        if silent_s := slow.get("silent_s"):
            return Words(self.who, f"{disk} has not answered for {silent_s:g} s; writes wait")
        return Words(self.who, f"{disk} slow ({slow['operation']} {slow['took_s']:g} s)")


# --- disks that hold only databases


class DatabaseDiskFault(Fault):
    name: str
    report: DatabaseDisk

    @property
    def subject(self) -> str:
        return self.name


class DatabaseDiskFull(DatabaseDiskFault):
    code = "disk_full"

    def words(self) -> Words:
        return Words(f"{self.name} is full", "it holds databases, whose peers take no new data")


class DatabaseDiskFilling(DatabaseDiskFault):
    code = "database_disk_filling"

    def words(self) -> Words:
        percent = f"{100 * self.report['used_part']:.0f} %"
        state = f"has used {percent} of its inodes" if self.report.get("by_inodes") else f"is {percent} full"
        return Words(f"{self.name} {state}", "it holds databases")


def move_databases(machine: str, *, is_service: bool) -> Step:
    how = "run this" if is_service else "restart `atoll serve` with these options"
    purpose = f"mount a larger SSD at DIR on {machine}, `touch DIR/mirrored` if it is a mirror, and {how}"
    command = "sudo atoll setup --rows DIR" if is_service else "--rows DIR --yes"
    return step("run", machine=machine, purpose=purpose, command=command, otherwise="that is not enough")


# --- damage


class DiskUnreliable(PeerFault):
    code = "disk_unreliable"
    times: int
    days: int

    def words(self) -> Words:
        return Words(self.who, f"damage was found at least {self.times} times in {self.days} days")


class DatabaseDamaged(PeerFault):
    code = "database_damaged"
    cause: str

    def words(self) -> Words:
        outlook = "it serves what can still be read, and rejoins under a new id as soon as the other peers can do without it"
        return Words(self.who, f"its database is damaged ({self.cause}); {outlook}")


class Damage(Fault):
    """The API has the name of the peer in `subject`, and no `node`."""

    peer: str
    count: int
    is_repairable: bool

    @property
    def subject(self) -> str:
        return self.peer


_FETCHED: Final = "; copies are fetched from the other peers"


class ChunksDamaged(Damage):
    code = "chunks_damaged"
    has_fragments: bool

    def words(self) -> Words:
        lost, repair = counted(self.count, "chunk"), _FETCHED
        if self.has_fragments:
            lost, repair = f"its part of {lost}", "; the other peers restore it"
        return Words(f"{self.peer} has lost {lost}{repair if self.is_repairable else ''}")


class RowsDamaged(Damage):
    code = "rows_damaged"

    def words(self) -> Words:
        repair = _FETCHED if self.is_repairable else ""
        return Words(f"{self.peer} has {counted(self.count, 'damaged row')} of metadata{repair}")
