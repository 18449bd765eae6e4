"""Which of a kit's backups is read, and what the others have that it lacks. Pure.

CHOICE-1  Each wanted bucket, its settings, and the accounts come from the backup with their newest state at the wanted
    time. Where they do not, a doubt names the backup that has it. A backup that cannot be read is a doubt if the source
    does not copy all that is wanted, and otherwise a note.

A later claim alone makes no backup newer: its content must differ, by however little time. No state is dropped for its
date, because the reader's own clock may be the wrong one. But a date in the future does not make a backup the newest either.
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
    """What two backups are compared in."""

    aspect: Aspect
    bucket: str = ""


class Summary(NamedTuple):
    """What a backup has of a subject at the wanted time."""

    digest: int | None = 0
    """Of the keys and versions; 0 if there are none. None if it leaves some out, as a plain backup does of accounts."""
    changed_us: int = 0
    """The last change. Only this shows one in place, as of an ACL or an access key."""
    contents: Mapping[str, str] = MappingProxyType({})
    """For --undelete: by key, the newest version that it ever had. One that came and went while a backup was away is
    only in the others, which may not have seen it go."""
    omitted: str = ""
    """Up to this version, `contents` leaves keys out."""
    contents_digest: int = 0
    """Of `contents` and of what it leaves out."""


class Candidate(NamedTuple):
    place: str
    claim: BackupClaim | None
    """What it copied at the wanted time, and up to when it has all changes before that. Never dated in the future."""
    future_us: int = 0
    """The date of a further claim that may have been written later; 0 if there is none."""
    writer: str = ""
    """The cluster that writes it. After a takeover, a later claim does not mean that it has all that the others have."""
    summaries: Mapping[Subject, Summary] = MappingProxyType({})
    at_us: int = 0
    """The --at with which it is read; 0 for the newest state."""

    def holding(self, subject: Subject) -> Summary:
        return self.summaries.get(subject, Summary())

    def has_bucket(self, name: str) -> bool:
        return bool(self.holding(Subject(Aspect.SETTINGS, name)).digest)

    def copies(self, bucket: str | None) -> bool:
        """None means everything."""
        if (claim := self.claim) is None:
            return False
        if bucket is None:
            return not (claim.buckets or claim.left_out)
        is_named = not claim.buckets or bucket in claim.buckets
        return is_named and encrypted_bucket_phrase(bucket) not in claim.left_out

    def complete_us(self, bucket: str | None) -> int:
        """Up to when it has all changes of a bucket, or else of the accounts; 0 if that is unknown."""
        return self.claim.time_us if self.claim and (not bucket or self.copies(bucket)) else 0


class Verdict(NamedTuple):
    caveats: list[Caveat]
    """They make the exit code 7."""
    notes: list[Caveat]


def choose_backup(
    candidates: Sequence[Candidate], bucket: str | None = None, others: Sequence[Candidate] = ()
) -> tuple[Candidate, list[Caveat]]:
    """The one to read, and why another may be meant. `others` can be compared, but not restored."""

    def rank(one: Candidate) -> tuple[int, ...]:
        has_secrets = one.claim is not None and not one.claim.left_out
        is_usable = has_secrets if bucket is None else one.copies(bucket)
        lacks_nothing = not any(_gaps(one, [*candidates, *others]))
        time_us = one.complete_us(None)
        return is_usable, lacks_nothing, one.copies(bucket), time_us, one.future_us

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
    """CHOICE-1. The names of a doubt are a place, and then buckets."""
    found: dict[tuple[CaveatKind, str, int], dict[str, None]] = {}
    for other, subject in _gaps(source, [source, *others]):
        if subject.aspect is Aspect.ACCOUNTS:
            kind = CaveatKind.OTHER_HAS_ACCOUNTS
        elif subject.aspect is Aspect.SETTINGS and source.has_bucket(subject.bucket):
            kind = CaveatKind.OTHER_HAS_SETTINGS
        else:
            kind = CaveatKind.OTHER_HAS_FILES if bucket is None else CaveatKind.OTHER_HAS_MORE
        found.setdefault((kind, other.place, other.at_us), {})[subject.bucket] = None
    caveats = [
        Caveat(kind, [at_us] if at_us else [], [place, *filter(None, buckets)])
        for (kind, place, at_us), buckets in found.items()
    ]
    named = {place for _, place, _ in found}
    caveats += [
        Caveat(CaveatKind.OTHER_NOT_COMPARED, [other.at_us] if other.at_us else [], [other.place])
        for other in others
        if bucket and other.place not in named and _may_differ_in_omitted(source, other, bucket)
    ]
    if source.copies(bucket):
        return Verdict(caveats, [Caveat(CaveatKind.OTHER_UNREADABLE, names=[place]) for place in unreadable])
    return Verdict(caveats + [Caveat(CaveatKind.OTHER_UNKNOWN, names=[place]) for place in unreadable], [])


def better_source(source: Candidate, others: Sequence[Candidate]) -> Candidate | None:
    """The backup that a new restore of everything should read, if restoring buckets by name is second best: it has all
    that the source lacks and more, or newer accounts, which only such a restore brings."""
    everyone = [source, *others]
    if not (gaps := list(_gaps(source, everyone))):
        return None
    whole = (one for one in others if one.copies(None) and not any(_gaps(one, everyone)))
    with_accounts = (one for one, subject in gaps if subject.aspect is Aspect.ACCOUNTS)
    return next(whole, None) or next(with_accounts, None)


def _gaps(source: Candidate, everyone: Sequence[Candidate]) -> Iterator[tuple[Candidate, Subject]]:
    """What the source lacks, and where it is. A backup that a third one has overtaken is not named."""
    for subject in sorted({subject for one in everyone for subject in one.summaries}):
        newest = max(everyone, key=lambda one: (one.complete_us(subject.bucket), one is source))
        for other in everyone:
            is_current = other is newest or _is_ahead(other, newest, subject)
            if other is not source and is_current and _is_ahead(other, source, subject):
                yield other, subject


def _is_ahead(one: Candidate, other: Candidate, subject: Subject) -> bool:
    """Whether `one` may have a change that `other` lacks."""
    own, theirs = one.holding(subject), other.holding(subject)
    if any(version > theirs.contents.get(key, theirs.omitted) for key, version in own.contents.items()):
        return True
    if own.digest == theirs.digest == 0:
        return False
    if subject.aspect is Aspect.FILES and _is_removed(one, subject.bucket):  # its settings show that
        return False
    if one.writer != other.writer:  # the claims of one cluster say nothing of the changes of another
        is_restored = subject.aspect is Aspect.FILES and own.digest == theirs.digest
        return own.changed_us > theirs.changed_us and not is_restored
    complete_us = other.complete_us(subject.bucket)
    if own.changed_us > max(complete_us, theirs.changed_us):
        return True
    differs = None not in (own.digest, theirs.digest) and own.digest != theirs.digest
    return differs and max(one.complete_us(subject.bucket), own.changed_us) > complete_us


def _may_differ_in_omitted(source: Candidate, other: Candidate, bucket: str) -> bool:
    own, theirs = (one.holding(Subject(Aspect.FILES, bucket)) for one in (source, other))
    return bool(own.omitted or theirs.omitted) and theirs.contents_digest not in (0, own.contents_digest)


def _is_removed(one: Candidate, bucket: str) -> bool:
    return not (one.has_bucket(bucket) or one.holding(Subject(Aspect.FILES, bucket)).digest)
