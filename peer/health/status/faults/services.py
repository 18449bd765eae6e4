"""Faults about restores, backups and webhooks. They name no bucket, because users with few rights see them, too."""

from __future__ import annotations

from typing import ClassVar, Final

from peer.base.times import SECOND_US, iso_time
from peer.base.words import counted
from peer.health.status.faults.advice import Advice
from peer.health.status.faults.codes import usual_remedy
from peer.health.status.faults.fault import Fault, Words

# --- restores


class UnfinishedRestore(Fault):
    closed_buckets: int

    @property
    def _closed(self) -> str:
        return f"{counted(self.closed_buckets, 'bucket') if self.closed_buckets else 'no bucket'} closed"


class Restoring(UnfinishedRestore):
    code = "restoring"
    percent: int

    def words(self) -> Words:
        return Words(f"a restore is {self.percent} % done, with {self._closed}")


class RestoreStopped(UnfinishedRestore):
    code = "restore_stopped"

    def words(self) -> Words:
        return Words(f"a restore has stopped, with {self._closed}")

    def own_advice(self) -> Advice | None:
        return None if self.closed_buckets else Advice(text="Repeat the `atoll backup restore`.")


# --- backups


class BackupFault(Fault):
    """A backup in a bad `state`. `status.backups` supplies the texts, which the backup's own status shows, too."""

    state: ClassVar[str]
    backup: str
    description: str

    def words(self) -> Words:
        return Words(f"the backup {self.backup} is {self.state}", self.description)


class BackupFailing(BackupFault):
    code, state = "backup_failing", "failing"


class BackupHeld(BackupFault):
    code, state = "backup_held", "held"


class BackupDamaged(BackupFault):
    code, state = "backup_damaged", "damaged"


class BackupLate(BackupFault):
    code, state = "backup_late", "late"


BACKUP_FAULTS: Final = {kind.state: kind for kind in (BackupFailing, BackupHeld, BackupDamaged, BackupLate)}


class BackupRisk(Fault):
    """Something that does not change the state of a backup, but needs attention."""

    backup: str

    def own_advice(self) -> Advice:
        return Advice(text=usual_remedy(self.code).replace("NAME", self.backup))


class BackupOnDataDisk(BackupRisk):
    code = "backup_same_disk"

    def words(self) -> Words:
        return Words(
            f"the backup {self.backup} is on the disk of a data directory, and would be lost with it"
        )


class BackupRepairing(BackupRisk):
    code = "backup_copying"

    def words(self) -> Words:
        return Words(
            f"the backup {self.backup} may lack files", "it compares its target, and copies what is missing"
        )


class BackupFilling(BackupRisk):
    code = "backup_filling"
    used_part: float

    def words(self) -> Words:
        return Words(
            f"the backup {self.backup} is running out of room",
            f"its disk is {100 * self.used_part:.0f} % full",
        )


class BackupCertificateExpires(BackupRisk):
    code = "backup_certificate"
    expires_s: int

    def words(self) -> Words:
        day = iso_time(self.expires_s * SECOND_US)[:10]
        return Words(
            f"the backup {self.backup} will stop on {day}", "its store's certificate or CA file expires"
        )


# --- webhooks that receive notifications, which the API calls targets


class TargetRefusing(Fault):
    code = "target_refusing"
    target: str
    since_us: int
    problem: str
    waiting: int
    oldest_us: int

    def words(self) -> Words:
        since = iso_time(self.since_us)[:19]
        text = f"the target {self.target} has accepted no notification since {since}Z ({self.problem})"
        if self.waiting:
            text += (
                f"; {counted(self.waiting, 'event')} to send, the oldest of {iso_time(self.oldest_us)[:19]}Z"
            )
        return Words(text)

    def own_advice(self) -> Advice:
        return Advice(
            text=f"Repair the webhook, and test it with `atoll target test {self.target}`."
            " Events wait for it for three days."
        )


class EventsDropped(Fault):
    code = "target_refusing"
    target: str
    count: int

    def words(self) -> Words:
        return Words(
            f"the target {self.target} has missed {counted(self.count, 'event')} for good",
            "it took them too slowly",
        )

    def own_advice(self) -> Advice:
        return Advice(
            text=f"Have the program behind {self.target} list its buckets to catch up. This warning ends after a day."
        )
