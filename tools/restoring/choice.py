"""Chooses which backup to read if a recovery kit names several, and finds what the others have that it lacks. Pure.

Backups are compared subject by subject: the accounts, and for each bucket its settings and its files. `scanning` supplies a
summary of each subject, and the backup's **claim**, which is its cluster's statement that it is complete up to a time. The
backup that is read is called the source. A difference is reported as a `Caveat`, a warning that makes the exit code 7.

CHOICE-1  Each requested bucket, its settings, and the accounts come from the backup that has their newest state at the
    requested time. Where they do not, a caveat names the backup that has it. An unreadable backup is a caveat if the source
    does not copy all that is requested, and otherwise only a note.

A later claim alone does not make a backup newer: the content must differ, though it may be newer by very little. No state is
ignored because of its date, since this machine's clock may be the wrong one. But a date in the future does not make a backup
the newest either.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from enum import IntEnum, auto
from types import MappingProxyType
from typing import NamedTuple

from peer.backup.target.marks import BackupClaim, encrypted_bucket_phrase
from tools.restoring.caveats import Caveat, CaveatKind


class Aspect(IntEnum):
    ACCOUNTS = auto()
    SETTINGS = auto()
    FILES = auto()


class Subject(NamedTuple):
    """The unit in which backups are compared. The accounts have no bucket."""

    aspect: Aspect
    bucket: str = ""


class Summary(NamedTuple):
    """What one backup has of one subject at the requested time."""

    digest: int | None = 0
    """A checksum of the keys and version ids, or 0 if there are none. It is None if the backup omits some by design, as
    an unencrypted backup does with accounts."""
    changed_us: int = 0
    """The time of the last change. A change in place, as of an ACL or an access key, shows only here."""
    contents: Mapping[str, str] = MappingProxyType({})
    """Only for --undelete: the newest version id that each key ever had, even if it was deleted. A file that was created
    and deleted while one backup was offline is only in the others, and those may not have seen its deletion."""
    omitted_up_to: str = ""
    """`contents` is limited in size, and omits keys whose version id is not greater than this."""
    contents_digest: int = 0
    """A checksum of `contents`, including the omitted keys."""


class Candidate(NamedTuple):
    """One backup, summarized for the comparison."""

    place: str
    """Its address."""
    claim: BackupClaim | None
    """Which buckets it copied at the requested time, and how far it was complete. This is never dated in the future."""
    future_us: int = 0
    """The date of another claim that is in the future and may have been written later, or 0."""
    writer: str = ""
    """The id of the cluster that writes it. Claims of different clusters cannot be compared."""
    summaries: Mapping[Subject, Summary] = MappingProxyType({})
    at_us: int = 0
    """The --at with which to read it, or 0 for the newest state."""

    def summary(self, subject: Subject) -> Summary:
        return self.summaries.get(subject, Summary())

    def has_bucket(self, name: str) -> bool:
        return bool(self.summary(Subject(Aspect.SETTINGS, name)).digest)

    def copies(self, bucket: str | None) -> bool:
        """Return whether the backup is set up to copy this bucket, or everything if `bucket` is None."""
        if (claim := self.claim) is None:
            return False
        if bucket is None:
            return not (claim.buckets or claim.left_out)
        is_included = not claim.buckets or bucket in claim.buckets
        return is_included and encrypted_bucket_phrase(bucket) not in claim.left_out

    def complete_us(self, bucket: str | None) -> int:
        """Return the time up to which it has all changes of the bucket (without one: of the accounts), or 0 if unknown."""
        return self.claim.time_us if self.claim and (not bucket or self.copies(bucket)) else 0


class Verdict(NamedTuple):
    """Both lists are printed as warnings, but only `caveats` make the exit code 7."""

    caveats: list[Caveat]
    notes: list[Caveat]


def choose_backup(
    candidates: Sequence[Candidate], bucket: str | None = None, others: Sequence[Candidate] = ()
) -> tuple[Candidate, list[Caveat]]:
    """Return the backup to read, and the reasons why another one may be newer. `bucket` is None for a full restore.
    `others` take part in the comparison, but cannot be chosen."""

    def rank(candidate: Candidate) -> tuple[int, ...]:
        has_secrets = candidate.claim is not None and not candidate.claim.left_out
        is_usable = has_secrets if bucket is None else candidate.copies(bucket)
        lacks_nothing = not any(_gaps(candidate, [*candidates, *others]))
        time_us = candidate.complete_us(None)
        return is_usable, lacks_nothing, candidate.copies(bucket), time_us, candidate.future_us

    best, caveats = max(candidates, key=rank), []
    for other in candidates:
        if other is best or not (bucket is None or other.claim is None or other.copies(bucket)):
            continue
        if other.future_us:
            caveats.append(Caveat(CaveatKind.OTHER_IN_FUTURE, [other.future_us], [best.place, other.place]))
        elif other.writer != best.writer:
            caveats.append(Caveat(CaveatKind.OTHER_WRITER, names=[best.place, other.place]))
    return best, caveats


def compare_candidates(
    source: Candidate, others: Sequence[Candidate], unreadable: Sequence[str] = (), bucket: str | None = None
) -> Verdict:
    """Report what the source lacks (CHOICE-1). The `names` of each caveat are the other backup's address, then buckets."""
    # There is one caveat for each kind and backup. The inner dict is an ordered set of its buckets.
    buckets_by_caveat: dict[tuple[CaveatKind, str, int], dict[str, None]] = {}
    for other, subject in _gaps(source, [source, *others]):
        if subject.aspect is Aspect.ACCOUNTS:
            kind = CaveatKind.OTHER_HAS_ACCOUNTS
        elif subject.aspect is Aspect.SETTINGS and source.has_bucket(subject.bucket):
            kind = CaveatKind.OTHER_HAS_SETTINGS
        else:
            kind = CaveatKind.OTHER_HAS_FILES if bucket is None else CaveatKind.OTHER_HAS_MORE
        buckets_by_caveat.setdefault((kind, other.place, other.at_us), {})[subject.bucket] = None
    caveats = [
        Caveat(kind, [at_us] if at_us else [], [place, *filter(None, buckets)])
        for (kind, place, at_us), buckets in buckets_by_caveat.items()
    ]
    reported = {place for _, place, _ in buckets_by_caveat}
    caveats += [
        Caveat(CaveatKind.OTHER_NOT_COMPARED, [other.at_us] if other.at_us else [], [other.place])
        for other in others
        if bucket and other.place not in reported and _may_differ_in_omitted(source, other, bucket)
    ]
    if source.copies(bucket):
        return Verdict(caveats, [Caveat(CaveatKind.OTHER_UNREADABLE, names=[place]) for place in unreadable])
    return Verdict(caveats + [Caveat(CaveatKind.OTHER_UNKNOWN, names=[place]) for place in unreadable], [])


def better_source(source: Candidate, others: Sequence[Candidate]) -> Candidate | None:
    """Return a backup for which it is worth starting the full restore over, rather than adding single buckets from it.

    That is one without any gaps, or else one with newer accounts, since only a full restore brings those."""
    backups = [source, *others]
    if not (gaps := list(_gaps(source, backups))):
        return None
    complete = (other for other in others if other.copies(None) and not any(_gaps(other, backups)))
    with_accounts = (other for other, subject in gaps if subject.aspect is Aspect.ACCOUNTS)
    return next(complete, None) or next(with_accounts, None)


def _gaps(source: Candidate, backups: Sequence[Candidate]) -> Iterator[tuple[Candidate, Subject]]:
    """Yield (backup, subject) wherever a backup is ahead of the source, unless a third backup has superseded it."""
    for subject in sorted({subject for backup in backups for subject in backup.summaries}):
        newest = max(backups, key=lambda backup: (backup.complete_us(subject.bucket), backup is source))
        for other in backups:
            is_current = other is newest or _is_ahead(other, newest, subject)
            if other is not source and is_current and _is_ahead(other, source, subject):
                yield other, subject


def _is_ahead(backup: Candidate, other: Candidate, subject: Subject) -> bool:
    """Return whether `backup` may have a change of this subject that `other` lacks."""
    own, theirs = backup.summary(subject), other.summary(subject)
    if any(version > theirs.contents.get(key, theirs.omitted_up_to) for key, version in own.contents.items()):
        return True
    if own.digest == theirs.digest == 0:
        return False
    if subject.aspect is Aspect.FILES and _lacks_bucket(backup, subject.bucket):
        return False  # the removal of a bucket is reported as a change of its settings
    if backup.writer != other.writer:
        # The claims of one cluster say nothing about the changes of another, so only the times of changes count. Equal
        # files with a later time were merely restored from one cluster into the other.
        is_restored = subject.aspect is Aspect.FILES and own.digest == theirs.digest
        return own.changed_us > theirs.changed_us and not is_restored
    other_complete_us = other.complete_us(subject.bucket)
    if own.changed_us > max(other_complete_us, theirs.changed_us):
        return True
    differs = None not in (own.digest, theirs.digest) and own.digest != theirs.digest
    return differs and max(backup.complete_us(subject.bucket), own.changed_us) > other_complete_us


def _may_differ_in_omitted(source: Candidate, other: Candidate, bucket: str) -> bool:
    own, theirs = (backup.summary(Subject(Aspect.FILES, bucket)) for backup in (source, other))
    return bool(own.omitted_up_to or theirs.omitted_up_to) and theirs.contents_digest not in (
        0,
        own.contents_digest,
    )


def _lacks_bucket(backup: Candidate, bucket: str) -> bool:
    return not (backup.has_bucket(bucket) or backup.summary(Subject(Aspect.FILES, bucket)).digest)
