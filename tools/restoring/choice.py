"""Chooses which of several backups to read, and finds what the others have that the chosen one lacks. Pure functions.

The backups are those of a recovery kit, the file that lists a cluster's backups. A command reads only one, the **source**.
They are compared subject by subject: the accounts, and for each bucket its settings and its files. Each backup comes with a
summary of every subject, and with its **claim**, the cluster's statement that it is complete up to a time. The findings are
`Caveat`s, which are printed as warnings.

CHOICE-1  If another backup has a newer state than the source of a requested bucket, of its settings or of the accounts, a
    caveat names that backup. An unreadable backup makes the exit code 7 (partial success) if the source does not copy all
    that is requested, and is otherwise only a note.

A later claim makes a backup newer only if the contents differ, too. A state is never ignored for being dated in the future,
since this machine's clock may be the wrong one. But in the choice of the source, such a date only breaks ties.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from enum import IntEnum, auto
from types import MappingProxyType
from typing import NamedTuple

from peer.backup.target.marks import BackupClaim
from tools.restoring.caveats import Caveat, CaveatKind, copies_bucket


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
    last_versions: Mapping[str, str] = MappingProxyType({})
    """Only for --undelete: for each key, even a deleted one, the id of its newest object. Version ids sort by age. This
    reveals a file that was both created and deleted while another backup was offline."""
    omitted_up_to: str = ""
    """`last_versions` has a limited size, so it omits the oldest objects: those up to this version id."""
    last_versions_digest: int = 0
    """A checksum of `last_versions`, including the omitted keys."""


class Candidate(NamedTuple):
    """One backup, summarized for the comparison."""

    place: str
    """Its address."""
    claim: BackupClaim | None
    """How far it was complete at the requested time, which `buckets` it copied (none listed: all), and what it `left_out`.
    For example, an unencrypted backup leaves out secrets and encrypted buckets. This is never dated in the future."""
    future_us: int = 0
    """If its most recently written claim is dated in the future, and so is not `claim`, that date. Otherwise 0."""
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
        return copies_bucket(claim, bucket)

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
        if bucket is None:  # a full restore needs the accounts with their secrets
            is_usable = candidate.claim is not None and not candidate.claim.left_out
        else:
            is_usable = candidate.copies(bucket)
        lacks_nothing = not any(_gaps(candidate, [*candidates, *others]))
        time_us = candidate.complete_us(None)
        return is_usable, lacks_nothing, candidate.copies(bucket), time_us, candidate.future_us

    best, caveats = max(candidates, key=rank), []
    for other in candidates:
        omits_bucket = bucket is not None and other.claim is not None and not other.copies(bucket)
        if other is best or omits_bucket:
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
            kind = (
                CaveatKind.OTHER_HAS_FILES_IN_BUCKETS
                if bucket is None
                else CaveatKind.OTHER_HAS_REQUESTED_FILES
            )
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
    # If the source does not copy all that is requested, it is unknown whether an unreadable backup has the rest.
    if source.copies(bucket):
        return Verdict(caveats, [Caveat(CaveatKind.OTHER_UNREADABLE, names=[place]) for place in unreadable])
    return Verdict(caveats + [Caveat(CaveatKind.OTHER_UNKNOWN, names=[place]) for place in unreadable], [])


def better_source(source: Candidate, others: Sequence[Candidate]) -> Candidate | None:
    """Return a backup for which it is worth starting the full restore over, rather than adding single buckets from it.

    That is one that lacks nothing of the others, or else one with newer accounts, since only a full restore brings those."""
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
    for key, version in own.last_versions.items():
        if version > theirs.last_versions.get(key, theirs.omitted_up_to):
            return True  # `other` has never seen this object
    if own.digest == theirs.digest == 0:
        return False  # neither has anything
    if subject.aspect is Aspect.FILES and _lacks_bucket(backup, subject.bucket):
        return False  # the removal of a bucket is reported as a change of its settings
    if backup.writer != other.writer:
        # The claims of one cluster say nothing about the changes of another, so only the times of changes count. Equal
        # files with a later time were merely restored from one cluster into the other.
        is_restored = subject.aspect is Aspect.FILES and own.digest == theirs.digest
        return own.changed_us > theirs.changed_us and not is_restored
    other_complete_us = other.complete_us(subject.bucket)
    if own.changed_us > max(other_complete_us, theirs.changed_us):
        return True  # the change came after everything that `other` is known to have
    # A difference need not show in `changed_us`. Then the backup that reaches further in time is taken to be right.
    differs = None not in (own.digest, theirs.digest) and own.digest != theirs.digest
    reaches_further = max(backup.complete_us(subject.bucket), own.changed_us) > other_complete_us
    return differs and reaches_further


def _may_differ_in_omitted(source: Candidate, other: Candidate, bucket: str) -> bool:
    """Return whether `other` may have further deleted files among those that `last_versions` has no space for."""
    own, theirs = (backup.summary(Subject(Aspect.FILES, bucket)) for backup in (source, other))
    has_omissions = bool(own.omitted_up_to or theirs.omitted_up_to)
    return has_omissions and theirs.last_versions_digest not in (0, own.last_versions_digest)


def _lacks_bucket(backup: Candidate, bucket: str) -> bool:
    return not (backup.has_bucket(bucket) or backup.summary(Subject(Aspect.FILES, bucket)).digest)
