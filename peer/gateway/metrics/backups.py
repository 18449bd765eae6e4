"""The backups, as this peer sees them. Without a backup the families have no samples."""

from collections.abc import Sequence
from typing import Final, get_args

from peer.base.reports.backups import BackupReport
from peer.base.reports.records import BackupState
from peer.base.times import SECOND_US
from peer.gateway.metrics.families import Families, counters, gauges
from peer.health.status.backups import BackupHealth

STATES: Final = get_args(BackupState)
_BACKUP: Final = ["backup"]


def families(backups: Sequence[BackupHealth], own: Sequence[BackupReport]) -> Families:
    """`own`: the reports of this peer."""
    reports = {one.name: one.report for one in backups}
    yield gauges(
        "atoll_backup_state", "1 for the state of a backup, 0 for the others.", ["backup", "state"],
        (((one.name, state), float(state == one.state)) for one in backups for state in STATES),
    )  # fmt: skip
    yield gauges(
        "atoll_backup_behind_seconds", "Changes that are younger may not be at the target.", _BACKUP,
        {one.name: one.behind_s for one in backups},
    )  # fmt: skip
    yield gauges(
        "atoll_backup_away", "1 while its disk is rotated out, and another backup copies in its place.", _BACKUP,
        {one.name: float(bool(one.covered_by)) for one in backups},
    )  # fmt: skip
    yield gauges(
        "atoll_backup_waiting_keys", "Keys that are known to have changed, and are not copied yet.", _BACKUP,
        {name: one["waiting"] for name, one in reports.items()},
    )  # fmt: skip
    yield gauges(
        "atoll_backup_checked_timestamp_seconds", "When the last check ended; absent before the first.", _BACKUP,
        {name: one["checked"]["ended_us"] / SECOND_US for name, one in reports.items() if one["checked"]},
    )  # fmt: skip
    yield counters(
        "atoll_backup_sent_bytes", "Bytes that this peer has written to the target.", _BACKUP,
        {one["name"]: one["sent_bytes"] for one in own},
    )  # fmt: skip
