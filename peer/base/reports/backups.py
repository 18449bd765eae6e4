"""What a peer knows of a backup. The report of its leader is fresh; the others repeat what was last stored."""

from typing import Final, NotRequired, TypedDict

from peer.base.words import seconds_text

FILLING: Final = 0.85
"""From this `used_part` on, status warns."""
BEING_RESTORED: Final = "what is not yet restored of the bucket "
"""Precedes the name of a closed bucket in `left_out`."""


class RestoreReport(TypedDict):
    closed: int
    """How many buckets are closed."""
    names: list[str]
    """The first of them."""
    percent: int
    runs: bool


class CheckReport(TypedDict):
    all: bool
    asked_us: int
    """The request that it answers; for a weekly check, the last one before it."""
    began_us: int
    ended_us: int
    """0 while it runs."""
    keys: int
    """Keys that were compared."""
    read_keys: int
    """Keys that were read back."""
    read_bytes: int
    found: int
    """Keys of which something was lost or damaged."""
    mended: int
    """Those of them that the cluster could copy again."""
    uncopied: int
    """Keys that differ, and whose copy keeps failing."""
    unread: int
    """Keys that could not be read back, as the target keeps a file of them in an archive class."""
    known: int
    """Keys with a damaged earlier state that another check has reported."""
    findings: list[str]
    """The first twenty, in words."""


class ComparisonReport(TypedDict):
    why: str
    """first, gap (changes were missed), daily or check."""
    began_us: int
    keys: int
    """Keys of the cluster that were listed so far."""
    bytes: int
    """Their size."""
    listed: bool
    """Whether that listing has ended, and what differs is being copied."""
    done_keys: int
    """Of `keys`, those that are at the target now."""
    done_bytes: int
    part: NotRequired[float]
    """An estimate of how much is done, from 0 to 1. It can fall once the differences are known."""
    left_s: NotRequired[float]
    advanced_us: NotRequired[int]
    """When the comparison last got further than before. Work that is repeated after an error does not count."""


def progress_text(part: float, left_s: float | None) -> str:
    done = f"{min(99, int(100 * part))} % done"
    return done if left_s is None else f"{done}, about {seconds_text(left_s)} left"


class SettingsReport(TypedDict):
    folder: str
    """Empty for a store."""
    buckets: list[str]
    """Sorted; empty for all."""
    recipient: str
    keep_s: int


class BackupReport(TypedDict):
    name: str
    created_us: int
    leads: bool
    machine: str
    settings: NotRequired[SettingsReport]
    complete_us: int
    """The claim (BACKUP-1); 0: there is none yet, or it was withdrawn."""
    was_complete_us: int
    """The claim that was withdrawn because the target was gone, until there is a new one or a loss is found; or 0."""
    claimed_us: int
    """The last claim that this peer, as the leader, has written to the target; or 0."""
    unseen: NotRequired[bool]
    """Whether this peer knows of no leader that has checked the target since the stored claim was loaded."""
    repairing: NotRequired[bool]
    """Whether the target has lost files since the last claim, or may have, because it was exchanged."""
    unverified_us: NotRequired[list[int]]
    """The start and end of the span from which an exchanged target may lack files unnoticed; or empty."""
    left_out: list[str]
    problem: str
    """Why the claim does not advance, in words; "" if nothing fails."""
    cause: str
    """One of a `TargetError`, or: marker, writer (another cluster's), peers (too few), paused, key (it cannot be read),
    outrun (it is replaced too fast), one-key (the target fails for it, and not for others), newer (BACKUP-6),
    master-key (the peer that copies lacks it)."""
    failing_since_us: int
    held: bool
    """Deletions and pruning wait for an operator, after `recover epoch` (BACKUP-3); or all does, by the cause newer."""
    same_disk: NotRequired[bool]
    """Whether its folder is on a disk of this peer's data."""
    used_part: NotRequired[float]
    """How full the disk of its folder was when this peer last looked; 0 if that is not known, or it is a data disk."""
    expires_s: NotRequired[int]
    """When the store's certificate expires, in seconds since 1970, if that is soon; else 0."""
    waiting: int
    """Keys that wait to be copied."""
    oldest: str
    """Of these, the one that the claim has waited for longest, as BUCKET/KEY."""
    sent_bytes: int
    """What this peer has written since its start."""
    comparing: ComparisonReport | None
    compared_us: int
    pruning_refused: str
    """Why files stay although their retention has ended, in words; or ""."""
    asked_us: int
    """When a check was last asked for. It has ended once `checked["asked_us"]` is as high."""
    asked_all: bool
    checking: CheckReport | None
    checked: CheckReport | None


def awaits_restore(report: BackupReport) -> bool:
    """Whether the backup leaves out a bucket that is being restored. `left_out` is stored, so its phrase is the code."""
    return any(phrase.startswith(BEING_RESTORED) for phrase in report["left_out"])
