"""Finds the caveats of a backup. The functions here are pure.

`wording` has the text for each kind. Those among the `notes` of a `choosing.choice.Verdict` do not change the exit code.
"""

from collections.abc import Iterable, Sequence
from enum import Enum, auto
from typing import NamedTuple

from peer.services.backup.target.claims import (
    MAX_CLAIM_GAP_US,
    BackupClaim,
    ClaimHistory,
    encrypted_bucket_phrase,
)
from tools.restoring.undelete.deletion_groups import MINUTE_US


class CaveatKind(Enum):
    # The backup is incomplete for the requested time or buckets.
    NEVER_COMPLETE = auto()  # its first copy never finished
    PRUNED = auto()  # the time is older than the backup's retention
    AFTER_LAST_CLAIM = auto()
    LONG_AFTER_CLAIM = auto()  # the time is days after the claim before it, so the backup was not running
    INTERRUPTED = auto()  # the time is in a period that the backup itself marks as interrupted
    NOT_COPIED = auto()  # it did not copy these buckets at that time
    LEFT_OUT = auto()  # it omits these things by design, as an unencrypted backup omits secrets

    # The recovery kit (the file that lists a cluster's backups) names a further backup. "It" is that other backup.
    OTHER_IN_FUTURE = auto()  # its date is in the future, so it may be the newer one
    OTHER_WRITER = auto()  # a different cluster wrote it
    OTHER_HAS_REQUESTED_FILES = auto()  # it has newer files in the one bucket that is requested
    OTHER_HAS_FILES_IN_BUCKETS = auto()  # in a full restore, it has newer files in the named buckets
    OTHER_HAS_SETTINGS = auto()
    OTHER_HAS_ACCOUNTS = auto()
    OTHER_HAS_REVOKED = auto()  # it may show revocations after --at
    OTHER_NOT_COMPARED = auto()  # it differs, and has too many files to compare them all
    OTHER_UNREADABLE = auto()  # it cannot be read, but the backup in use copies all that is requested
    OTHER_UNKNOWN = auto()  # it cannot be read, so it is unknown whether it has what the backup in use omits
    OTHERS_UNNAMED = auto()  # there may be backups that this kit does not name

    # --undelete left deleted files out.
    DELETIONS_LEFT_OUT = auto()  # the user may have meant files that were deleted at another time
    LATE_DELETIONS = auto()  # deletions reached the backup during the restore
    NAME_IN_USE = auto()  # the requested key has another object now

    # The cluster that is restored into knows that the backup is out of date.
    ROLLED_BACK = auto()  # the backup lacks a claim that this cluster has written
    NOT_CURRENT = auto()  # the backup is still copying, late or failing
    SUPERSEDED = auto()  # this cluster now writes a newer backup elsewhere

    # The backup was still catching up when its cluster was lost (BACKUP-7).
    INEXACT = auto()  # its newest state mixes files of different times
    NEVER_EXACT = auto()  # the same, and no earlier state is known to be consistent either
    DATED_IN_FUTURE = auto()
    OUTRUN = auto()  # files kept changing faster than they were copied
    WRITTEN_DURING_RESTORE = auto()
    BUCKETS_RECOVERED = auto()  # deleted buckets come back, as their files may only have been moved
    FILES_RECOVERED = auto()  # deleted files come back, as they may only have been renamed
    GRANTS_WITHHELD = auto()  # recently granted access is not restored
    GRANTS_KEPT = auto()  # recent changes are restored although they may grant access


class Caveat(NamedTuple):
    """The fields after `kind` fill the placeholders of its text."""

    kind: CaveatKind
    times_us: Sequence[int] = ()
    names: Sequence[str] = ()
    files: int = 0


class WriterStatus(NamedTuple):
    """What a cluster reports about the backup that it writes."""

    state: str
    written_us: int
    """The time of the last claim that it wrote into the backup, or 0."""
    copied_us: int
    """It has copied all changes up to this time. This can be later, as an idle cluster writes only one claim a day."""


def time_caveats(at_us: int | None, claims: ClaimHistory | None, pruned_us: int) -> list[Caveat]:
    """Check that the backup is complete at `at_us` (None: the newest state). States before `pruned_us` may be deleted."""
    if claims is None:
        return [Caveat(CaveatKind.NEVER_COMPLETE)]
    if at_us is None:
        return []
    if at_us < pruned_us:
        return [Caveat(CaveatKind.PRUNED, [pruned_us])]
    if at_us > claims.last_us:
        return [Caveat(CaveatKind.AFTER_LAST_CLAIM)]
    if at_us - claims.selected.time_us > MAX_CLAIM_GAP_US:  # a running backup writes claims more often
        return [Caveat(CaveatKind.LONG_AFTER_CLAIM, [claims.selected.time_us])]
    return []


def pruned_deletion_caveats(first_us: int, pruned_us: int) -> list[Caveat]:
    """Check whether pruning may have removed the beginning of a burst of deletions that appears to start at `first_us`.

    Deletions in adjacent calendar minutes belong to one burst, so they can be up to two minutes apart."""
    return [Caveat(CaveatKind.PRUNED, [pruned_us])] if first_us - 2 * MINUTE_US < pruned_us else []


def uncopied_bucket_caveats(claim: BackupClaim, buckets: Iterable[str]) -> list[Caveat]:
    """Name those of `buckets` that the backup was not copying at the claim's time. Any files of them are out of date."""
    names = [name for name in buckets if not copies_bucket(claim, name)]
    return [Caveat(CaveatKind.NOT_COPIED, [claim.time_us], names)] if names else []


def copies_bucket(claim: BackupClaim, bucket: str) -> bool:
    is_selected = not claim.buckets or bucket in claim.buckets  # an empty list selects all
    # `left_out` has a phrase for each omission. An unencrypted backup omits the encrypted buckets.
    return is_selected and encrypted_bucket_phrase(bucket) not in claim.left_out


def adjust_for_writer(
    caveats: list[Caveat], at_us: int | None, writer: WriterStatus, last_claim_us: int
) -> list[Caveat]:
    """Add or drop a caveat by what the writing cluster reports. `last_claim_us` is the last claim found in the backup."""
    if writer.written_us > last_claim_us:
        return [*caveats, Caveat(CaveatKind.ROLLED_BACK, [writer.written_us])]
    if at_us is None and writer.state in ("copying", "late", "failing"):
        return [*caveats, Caveat(CaveatKind.NOT_CURRENT, names=[writer.state])]
    if at_us is not None and at_us <= writer.copied_us:
        return [caveat for caveat in caveats if caveat.kind is not CaveatKind.AFTER_LAST_CLAIM]
    return caveats
