"""Chooses which of a cluster's backups to read, and warns of what the others have beyond it. The functions are pure.

A `bucket` of None stands for a full restore.

CHOICE-1  The requested files, their bucket's settings and the accounts come from the backup that has their newest state
    at the restored time. Where another backup is ahead of the source, a caveat names it. An unreadable backup makes the exit
    code 7 (partial success) if the source is not set to copy all that is requested, and is otherwise only a note.
"""

from collections.abc import Sequence
from typing import NamedTuple

from peer.services.backup.target.claims import SECRETS
from tools.restoring.caveats import Caveat, CaveatKind
from tools.restoring.choosing.candidates import (
    Aspect,
    Candidate,
    Subject,
    find_gaps,
    may_have_uncompared_files,
)


class Verdict(NamedTuple):
    caveats: list[Caveat]
    """These make the exit code 7."""
    notes: list[Caveat]
    """These leave the exit code as it is."""


class _Rank(NamedTuple):
    """How good a backup is as the source. The highest wins, and earlier fields weigh more."""

    is_usable: bool
    """For one bucket: it is set to copy that bucket. For a full restore: it has the secrets of the accounts, which an
    unencrypted backup leaves out."""
    has_no_gaps: bool
    copies_all_requested: bool
    """This matters only for a full restore, where a usable backup may still be limited to some buckets."""
    complete_up_to_us: int
    future_claim_us: int
    """The date of a further claim that is dated in the future, or 0. Some clock is wrong then, so this only breaks ties."""


def choose_backup(
    candidates: Sequence[Candidate], bucket: str | None = None, only_compared: Sequence[Candidate] = ()
) -> tuple[Candidate, list[Caveat]]:
    """Return the best of `candidates`, and a caveat for each other one that cannot be reliably compared with it.

    `only_compared` may add backups that can be listed but not restored from, for example for lack of their private key."""

    def rank(candidate: Candidate) -> _Rank:
        claim = candidate.claim
        has_secrets = claim is not None and not any(it.startswith(SECRETS) for it in claim.left_out)
        return _Rank(
            is_usable=has_secrets if bucket is None else candidate.is_set_to_copy(bucket),
            has_no_gaps=not any(find_gaps(candidate, [*candidates, *only_compared])),
            copies_all_requested=_copies_all_requested(candidate, bucket),
            complete_up_to_us=claim.time_us if claim else 0,
            future_claim_us=candidate.future_us,
        )

    best, caveats = max(candidates, key=rank), []
    for loser in candidates:
        excludes_bucket = bucket is not None and loser.claim is not None and not loser.is_set_to_copy(bucket)
        if loser is best or excludes_bucket:
            continue
        if loser.future_us:  # if this machine's clock is the wrong one, that backup may be the newer one
            caveats.append(Caveat(CaveatKind.OTHER_IN_FUTURE, [loser.future_us], [best.place, loser.place]))
        elif loser.writer != best.writer:  # different clusters wrote them, so their claims cannot be compared
            caveats.append(Caveat(CaveatKind.OTHER_WRITER, names=[best.place, loser.place]))
    return best, caveats


def _copies_all_requested(backup: Candidate, bucket: str | None) -> bool:
    return backup.is_set_to_copy_everything() if bucket is None else backup.is_set_to_copy(bucket)


def compare_candidates(
    source: Candidate, others: Sequence[Candidate], unreadable: Sequence[str] = (), bucket: str | None = None
) -> Verdict:
    """Report what the source lacks (CHOICE-1). `unreadable` has the addresses of backups that could not be summarized."""
    caveats = _gap_caveats(source, others, bucket)
    reported_places = {caveat.names[0] for caveat in caveats}
    for other in others:
        # In a very large bucket, the deleted files are not all compared, so a gap may have gone unnoticed.
        if bucket and other.place not in reported_places and may_have_uncompared_files(source, other, bucket):
            caveats.append(_caveat_about(CaveatKind.OTHER_NOT_COMPARED, other.place, other.at_us))
    if _copies_all_requested(source, bucket):
        # An unreadable backup can at most have a newer state of what the source has.
        notes = [Caveat(CaveatKind.OTHER_UNREADABLE, names=[place]) for place in unreadable]
        return Verdict(caveats, notes)
    # An unreadable backup may be the only one that has the rest.
    caveats += [Caveat(CaveatKind.OTHER_UNKNOWN, names=[place]) for place in unreadable]
    return Verdict(caveats, notes=[])


def _gap_caveats(source: Candidate, others: Sequence[Candidate], bucket: str | None) -> list[Caveat]:
    """Return one caveat for each kind of gap and each backup. It names all buckets in which that backup is ahead."""
    buckets_by_caveat: dict[tuple[CaveatKind, str, int], list[str]] = {}
    for other, subject in find_gaps(source, [source, *others]):
        kind = _kind_of_gap(source, subject, is_full_restore=bucket is None)
        buckets = buckets_by_caveat.setdefault((kind, other.place, other.at_us), [])
        if subject.bucket:  # the accounts have none
            buckets.append(subject.bucket)
    return [
        _caveat_about(kind, place, at_us, list(dict.fromkeys(buckets)))  # without duplicates
        for (kind, place, at_us), buckets in buckets_by_caveat.items()
    ]


def _kind_of_gap(source: Candidate, subject: Subject, *, is_full_restore: bool) -> CaveatKind:
    if subject.aspect is Aspect.ACCOUNTS:
        return CaveatKind.OTHER_HAS_ACCOUNTS
    if subject.aspect is Aspect.SETTINGS and source.has_bucket(subject.bucket):
        return CaveatKind.OTHER_HAS_SETTINGS
    # The source lacks files, or an entire bucket. Either way, restoring that bucket from the other backup helps.
    return CaveatKind.OTHER_HAS_FILES_IN_BUCKETS if is_full_restore else CaveatKind.OTHER_HAS_REQUESTED_FILES


def _caveat_about(kind: CaveatKind, place: str, at_us: int, buckets: Sequence[str] = ()) -> Caveat:
    """The warning suggests a command that reads the backup at `place`, with `at_us` as its --at unless that is 0."""
    return Caveat(kind, times_us=[at_us] if at_us else [], names=[place, *buckets])


def better_source(source: Candidate, others: Sequence[Candidate]) -> Candidate | None:
    """Return a backup for which it is worth starting the full restore over, rather than adding single buckets from it.

    That is one without any gaps, or else one with newer accounts, since only a full restore brings accounts."""
    backups = [source, *others]
    if not (gaps := list(find_gaps(source, backups))):
        return None
    without_gaps = (
        other for other in others if other.is_set_to_copy_everything() and not any(find_gaps(other, backups))
    )
    with_newer_accounts = (other for other, subject in gaps if subject.aspect is Aspect.ACCOUNTS)
    return next(without_gaps, None) or next(with_newer_accounts, None)
