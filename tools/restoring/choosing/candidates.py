"""Finds where one backup of a cluster is ahead of another, from a summary of each. The functions are pure.

A later claim alone does not put a backup ahead, since the cluster may have been idle. The contents must differ, too.
"""

from collections.abc import Iterator, Mapping, Sequence
from enum import IntEnum, auto
from types import MappingProxyType
from typing import NamedTuple

from peer.services.backup.target.claims import MORE_ENCRYPTED, BackupClaim
from tools.restoring.caveats import copies_bucket


class Aspect(IntEnum):
    ACCOUNTS = auto()
    SETTINGS = auto()
    FILES = auto()


class Subject(NamedTuple):
    aspect: Aspect
    bucket: str = ""
    """Empty for the accounts."""


class Summary(NamedTuple):
    """What one backup has of one subject, at the time that the user asked for.

    The last three fields are set only for `--undelete`, which restores deleted files. Suppose that a file was created and
    deleted while one backup was offline. Both backups have the same digest, but only the other can bring the file back."""

    digest: int | None = 0
    """A checksum of the names and version ids of all that exists, or 0 if nothing does. It is None if it cannot be
    compared, because the backup omits some accounts by design, as an unencrypted backup does."""
    changed_us: int = 0
    """The time of the last change that the backup shows. A change of an ACL or an access key alters this, but no digest."""
    last_versions: Mapping[str, str] = MappingProxyType({})
    """For each file, even a deleted one, the version id of its last content. Version ids sort by age."""
    omitted_up_to: str = ""
    """`last_versions` has a limited size. If it is full, it omits the oldest files: those with ids up to this one."""
    last_versions_digest: int = 0
    """A checksum of what `last_versions` would hold if it omitted nothing."""


class Candidate(NamedTuple):
    """One backup, summarized for the comparison."""

    place: str
    claim: BackupClaim | None
    """The claim that applies at the requested time, or None if the backup was not complete then. Claims that are dated in
    the future are passed over."""
    future_us: int = 0
    """If the claim that was written last is dated in the future, this is its date. Otherwise it is 0."""
    writer: str = ""
    """The id of the cluster that writes it."""
    summaries: Mapping[Subject, Summary] = MappingProxyType({})
    at_us: int = 0
    """The --at with which to read it, or 0 for the newest state."""

    def summary(self, subject: Subject) -> Summary:
        return self.summaries.get(subject, Summary())

    def has_bucket(self, name: str) -> bool:
        return bool(self.summary(Subject(Aspect.SETTINGS, name)).digest)

    def is_set_to_copy(self, bucket: str) -> bool:
        if self.claim is None or not copies_bucket(self.claim, bucket):
            return False
        # A claim names only the first encrypted buckets that it leaves out. Any bucket that is absent may be a further one.
        return self.has_bucket(bucket) or not any(it.endswith(MORE_ENCRYPTED) for it in self.claim.left_out)

    def is_set_to_copy_everything(self) -> bool:
        return self.claim is not None and not (self.claim.buckets or self.claim.left_out)

    def complete_us(self, subject: Subject) -> int:
        """Return the time up to which it is known to have all changes of the subject, or 0."""
        if self.claim is None or (subject.bucket and not self.is_set_to_copy(subject.bucket)):
            return 0
        return self.claim.time_us


def find_gaps(source: Candidate, backups: Sequence[Candidate]) -> Iterator[tuple[Candidate, Subject]]:
    """Yield (backup, subject) for each backup that is worth reading because it is ahead of `source` in that subject.

    Suppose that the source is complete up to Monday, B up to Tuesday, and C up to Wednesday. B and C are both ahead of the
    source. But C makes B needless, unless B is also ahead of C."""
    for subject in sorted({subject for backup in backups for subject in backup.summaries}):
        # This is C in the example. In a tie, the source wins.
        most_complete = max(backups, key=lambda backup: (backup.complete_us(subject), backup is source))
        for backup in backups:
            is_needless = backup is not most_complete and not _is_ahead(backup, most_complete, subject)
            if backup is not source and not is_needless and _is_ahead(backup, source, subject):
                yield backup, subject


def _is_ahead(backup: Candidate, rival: Candidate, subject: Subject) -> bool:
    """Return whether `backup` may have a change of this subject that `rival` lacks."""
    own, rivals = backup.summary(subject), rival.summary(subject)
    if _has_unseen_content(own, rivals):
        return True
    if own.digest == rivals.digest == 0:
        return False  # neither has anything
    if subject.aspect is Aspect.FILES and _lacks_bucket(backup, subject.bucket):
        return False  # if the bucket was removed, that is reported once, as a change of its settings
    if backup.writer == rival.writer:
        return _is_ahead_for_same_cluster(backup, rival, subject)
    # The claims of one cluster say nothing about the changes of another, so only the times of changes count. But if equal
    # files have a later time, they were merely restored from one cluster into the other.
    was_only_restored = subject.aspect is Aspect.FILES and own.digest == rivals.digest
    return own.changed_us > rivals.changed_us and not was_only_restored


def _is_ahead_for_same_cluster(backup: Candidate, rival: Candidate, subject: Subject) -> bool:
    """A change counts even if it is dated in the future, since this machine's clock may be the wrong one."""
    own, rivals = backup.summary(subject), rival.summary(subject)
    rival_complete_us = rival.complete_us(subject)
    if own.changed_us > max(rival_complete_us, rivals.changed_us):
        return True  # the change came after everything that `rival` is known to have
    # The contents can differ although `backup` shows no later change. For example, a file was deleted long ago, and `backup`
    # has since pruned all traces of it. Then the backup that reaches further in time is taken to be right.
    differs = None not in (own.digest, rivals.digest) and own.digest != rivals.digest
    reaches_further = max(backup.complete_us(subject), own.changed_us) > rival_complete_us
    return differs and reaches_further


def _has_unseen_content(own: Summary, rivals: Summary) -> bool:
    """Return whether `own` has a newer content of some file, deleted or not, than the rival has ever copied."""
    # A file that the rival does not list may be one that it omits, and then has at most the id `omitted_up_to` there.
    return any(
        version > rivals.last_versions.get(name, rivals.omitted_up_to)
        for name, version in own.last_versions.items()
    )


def _lacks_bucket(backup: Candidate, bucket: str) -> bool:
    return not (backup.has_bucket(bucket) or backup.summary(Subject(Aspect.FILES, bucket)).digest)


def may_have_uncompared_files(source: Candidate, other: Candidate, bucket: str) -> bool:
    """Return whether `other` may have files to undelete that `source` lacks, and that `find_gaps` cannot see.

    That is so if the bucket has too many files for `last_versions`, and the checksums of the complete lists differ."""
    sources, others = (backup.summary(Subject(Aspect.FILES, bucket)) for backup in (source, other))
    has_omissions = bool(sources.omitted_up_to or others.omitted_up_to)
    other_has_files = others.last_versions_digest != 0
    return has_omissions and other_has_files and others.last_versions_digest != sources.last_versions_digest
