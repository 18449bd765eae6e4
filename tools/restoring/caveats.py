"""Reasons why a backup may lack something that was asked for. Pure functions; `wording` has the sentences.

Every doubt is printed as a warning. It makes the exit code 7, unless it is among the notes of a `choice.Verdict`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from enum import Enum, auto
from typing import NamedTuple

from peer.backup.target.marks import MAX_CLAIM_GAP_US, BackupClaim, ClaimHistory, encrypted_bucket_phrase
from tools.restoring.deletions import MINUTE_US


class CaveatKind(Enum):
    # The time that is restored
    NEVER_COMPLETE = auto()
    PRUNED = auto()
    AFTER_LAST_CLAIM = auto()
    LONG_AFTER_CLAIM = auto()
    INTERRUPTED = auto()
    NOT_COPIED = auto()
    LEFT_OUT = auto()
    # The choice among the backups of a kit
    OTHER_IN_FUTURE = auto()
    OTHER_WRITER = auto()
    OTHER_HAS_MORE = auto()
    OTHER_HAS_FILES = auto()
    OTHER_HAS_SETTINGS = auto()
    OTHER_HAS_ACCOUNTS = auto()
    OTHER_HAS_REVOKED = auto()
    OTHER_NOT_COMPARED = auto()
    OTHER_UNREADABLE = auto()
    OTHER_UNKNOWN = auto()
    OTHERS_UNNAMED = auto()
    # --undelete
    OTHER_DELETIONS = auto()
    LATE_DELETIONS = auto()
    NAME_IN_USE = auto()
    # What the cluster that writes the backup knows
    ROLLED_BACK = auto()
    NOT_CURRENT = auto()
    NOT_WRITTEN = auto()
    # A backup that was still catching up when it ended (BACKUP-7)
    INEXACT = auto()
    NEVER_EXACT = auto()
    DATED_IN_FUTURE = auto()
    OUTRUN = auto()
    WRITTEN_MEANWHILE = auto()
    BUCKETS_RECOVERED = auto()
    FILES_RECOVERED = auto()
    GRANTS_WITHHELD = auto()
    GRANTS_KEPT = auto()


class Caveat(NamedTuple):
    kind: CaveatKind
    times_us: Sequence[int] = ()
    names: Sequence[str] = ()
    files: int = 0


class Writer(NamedTuple):
    """What a cluster says of the backup that it writes."""

    state: str
    written_us: int
    """The last claim that it has written to the target; 0 if none."""
    copied_us: int
    """Up to when it has copied all changes. An idle cluster tells the target only once a day."""


def time_caveats(at_us: int | None, claims: ClaimHistory | None, pruned_us: int) -> list[Caveat]:
    """`at_us` None means the newest state."""
    if claims is None:
        return [Caveat(CaveatKind.NEVER_COMPLETE)]
    if at_us is None:
        return []
    if at_us < pruned_us:
        return [Caveat(CaveatKind.PRUNED, [pruned_us])]
    if at_us > claims.last_us:
        return [Caveat(CaveatKind.AFTER_LAST_CLAIM)]
    if at_us - claims.selected.time_us > MAX_CLAIM_GAP_US:
        return [Caveat(CaveatKind.LONG_AFTER_CLAIM, [claims.selected.time_us])]
    return []


def about_group(first_us: int, pruned_us: int) -> list[Caveat]:
    """Pruning may have taken the beginning of a group of deletions."""
    return [Caveat(CaveatKind.PRUNED, [pruned_us])] if first_us - 2 * MINUTE_US < pruned_us else []


def about_buckets(claim: BackupClaim, buckets: Iterable[str]) -> list[Caveat]:
    """The target has these buckets, but the claim may not cover them."""
    names = [
        name
        for name in buckets
        if (claim.buckets and name not in claim.buckets) or encrypted_bucket_phrase(name) in claim.left_out
    ]
    return [Caveat(CaveatKind.NOT_COPIED, [claim.time_us], names)] if names else []


def with_writer(caveats: list[Caveat], at_us: int | None, writer: Writer, claimed_us: int) -> list[Caveat]:
    """Correct the doubts by what the writing cluster knows. `claimed_us` is the last claim at the target."""
    if writer.written_us > claimed_us:
        return [*caveats, Caveat(CaveatKind.ROLLED_BACK, [writer.written_us])]
    if at_us is None and writer.state in ("copying", "late", "failing"):
        return [*caveats, Caveat(CaveatKind.NOT_CURRENT, names=[writer.state])]
    if at_us is not None and at_us <= writer.copied_us:
        return [caveat for caveat in caveats if caveat.kind is not CaveatKind.AFTER_LAST_CLAIM]
    return caveats
