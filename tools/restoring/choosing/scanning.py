"""Summarizes one backup, so that it can be compared with the cluster's other backups.

The scan reads only file names, so it needs a private key only if those are encrypted. It keeps little in memory for
each bucket.
"""

import heapq
import time
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import NamedTuple

from peer.services.backup.target.claims import MAX_CLAIM_GAP_US, BackupClaim
from peer.services.backup.target.folders import summand_of
from peer.services.backup.target.marks import Marks
from peer.services.backup.target.names import ACCOUNTS, BUCKETS, TRIPWIRES, VISIBLE, key_of, prefix_of
from tools.clikit.progress import Steps
from tools.restoring.access.account_rows import kind_of
from tools.restoring.choosing.candidates import Aspect, Candidate, Subject, Summary
from tools.restoring.reading.deletions import newest_content
from tools.restoring.reading.history import History
from tools.restoring.reading.source import DAY_US, Source

MAX_CONTENTS = 100_000
"""For `--undelete`, backups are also compared file by file, including deleted files, but only for this many: the newest."""


class Selection(NamedTuple):
    """The part of a backup that a command reads."""

    bucket: str | None = None
    """None selects everything, including the accounts."""
    name: str = ""
    """A folder or key in the bucket."""
    at_us: int | None = None
    files: bool = True
    """False compares only settings and accounts, for a command that is much faster than a scan of the files."""
    undeletes: bool = False


class _LastVersions:
    """Collects the id of each key's newest object, for the MAX_CONTENTS newest keys. Version ids sort by age."""

    def __init__(self) -> None:
        self.heap: list[tuple[str, str]] = []
        self._omitted_up_to = ""  # the newest id that did not fit
        self._digest = 0  # a checksum of all ids, so that a difference shows also among the omitted ones

    def add(self, key: str, version: str) -> None:
        heapq.heappush(self.heap, (version, key))
        self._digest += summand_of(key, version)
        if len(self.heap) > MAX_CONTENTS:
            oldest_version, _ = heapq.heappop(self.heap)
            self._omitted_up_to = max(self._omitted_up_to, oldest_version)

    def added_to(self, summary: Summary) -> Summary:
        return summary._replace(
            last_versions={key: version for version, key in self.heap},
            omitted_up_to=self._omitted_up_to,
            last_versions_digest=self._digest,
        )


def scan_backup(source: Source, selection: Selection, began_us: int) -> Candidate:
    """Summarize the selected part of a backup.

    `began_us` is when the scan of the first backup began. A running cluster keeps writing its backups, so later changes
    are ignored; otherwise the backup that is scanned last would seem the newest."""
    marks = source.read(Marks.read)
    # This skips a claim that is far in the future, and returns the time of that apart.
    claim, future_claim_us = source.latest_claim()
    # A claim that is even a little ahead suggests that this machine's clock is slow. It cannot then tell what changed
    # during the scan.
    is_clock_slow = future_claim_us != 0 or (claim is not None and claim.time_us > now_us())
    read_at_us = 0  # in a Candidate, this means the newest state
    if selection.at_us is not None:
        claim, read_at_us = _claim_at(source, selection.at_us, claim, marks.pruned_us)
    summaries = _summarize(source, selection, None if is_clock_slow else began_us)
    if marks.marker.fingerprint == "plain" and (accounts := Subject(Aspect.ACCOUNTS)) in summaries:
        # An unencrypted backup omits the accounts that hold secrets. None marks its checksum as not comparable.
        summaries[accounts] = summaries[accounts]._replace(digest=None)
    writer = marks.writer.cluster if marks.writer else ""
    return Candidate(str(source.address), claim, future_claim_us, writer, summaries, read_at_us)


def _summarize(source: Source, selection: Selection, began_us: int | None) -> dict[Subject, Summary]:
    summaries: dict[Subject, Summary] = {}
    last_versions = _LastVersions()
    with Steps("compared") as steps:
        for subject, history in _histories(source, selection):
            # The folders of one key differ between backups that hide their names.
            key_hash = (source.names if subject.aspect is Aspect.FILES else VISIBLE).key_hash(history.name)
            key_summary = _summarize_key(history, key_hash, selection, began_us)
            if subject.aspect is Aspect.ACCOUNTS and kind_of(history.name) == "link":
                # A backup has only the share links to its own buckets, so links add nothing to the checksum.
                key_summary = key_summary._replace(digest=0)
            summaries[subject] = _merge(summaries.get(subject, Summary()), key_summary)
            tracks_versions = selection.undeletes and subject.aspect is Aspect.FILES
            if tracks_versions and (newest := newest_content(history, selection.at_us)):
                last_versions.add(key_hash, newest.version)
            steps.advance(1)
    if last_versions.heap and selection.bucket:
        files = Subject(Aspect.FILES, selection.bucket)
        summaries[files] = last_versions.added_to(summaries[files])
    return summaries


def now_us() -> int:
    return time.time_ns() // 1000


def _claim_at(
    source: Source, at_us: int, latest: BackupClaim | None, pruned_us: int
) -> tuple[BackupClaim | None, int]:
    """For a restore to the time `at_us`, work out up to when this backup is complete, which is `at_us` at best.

    Return that as a claim, so that backups can be ranked by it, and the time at which to read the backup. A backup that
    begins after `at_us` gets no claim, and is read at its earliest time."""
    if (claims := source.claims(at_us)) is None or latest is None:
        return None, at_us
    if at_us < (earliest_us := max(claims.first_us, pruned_us)):
        return None, earliest_us
    claim_before = claims.selected  # the last one up to `at_us`
    # The cluster records each period in which it did not copy; `after_us` is the start of such a period.
    if interruption := source.interruption_at(at_us):
        return claim_before._replace(time_us=interruption.after_us), at_us
    # A working backup makes a claim at least every MAX_CLAIM_GAP_US. A longer gap is a pause that nobody recorded.
    was_running = at_us <= latest.time_us and at_us - claim_before.time_us <= MAX_CLAIM_GAP_US
    return (claim_before._replace(time_us=at_us) if was_running else claim_before), at_us


def _histories(source: Source, selection: Selection) -> Iterator[tuple[Subject, History]]:
    """Yield the history of each selected key: first the accounts, then the settings of buckets, then their files."""
    settings: Iterable[History]
    if selection.bucket is None:
        for account in source.histories(prefix_of(ACCOUNTS)):
            if not account.name.startswith(TRIPWIRES):
                yield Subject(Aspect.ACCOUNTS), account
        settings = source.histories(prefix_of(BUCKETS))
    else:
        settings = [source.history_of(BUCKETS, selection.bucket)]
    for history in settings:
        if history.files:
            _, name, _ = key_of(history.name)
            yield Subject(Aspect.SETTINGS, name.decode(errors="replace")), history
    for bucket in source.buckets() if selection.files else ():
        if selection.bucket in (None, bucket):
            objects = _object_histories(source, bucket, selection.name)
            yield from ((Subject(Aspect.FILES, bucket), history) for history in objects if history.files)


def _object_histories(source: Source, bucket: str, name: str) -> Iterable[History]:
    """A name without a final slash selects both the key and the folder of that name."""
    if not name or name.endswith("/"):
        return source.histories(source.names.prefix_of(bucket, name.encode()))
    return chain([source.history_of(bucket, name)], _object_histories(source, bucket, f"{name}/"))


def _summarize_key(history: History, key_hash: str, selection: Selection, began_us: int | None) -> Summary:
    """Summarize one key, without the changes after `began_us`. If that is None, all changes count."""
    at_us = selection.at_us
    # No scan takes a day, so a change that is dated even later comes from a wrong clock, and stays in the checksum.
    if at_us is None and began_us and began_us < _last_change_us(history, None) < began_us + DAY_US:
        at_us = began_us  # the key changed while the backups were being scanned
    digest = sum(summand_of(key_hash, record.version) for record in history.records_at(at_us))
    changed_us = _last_change_us(history, at_us or began_us)
    return Summary(digest, changed_us)


def _last_change_us(history: History, until_us: int | None) -> int:
    times = (span.file.time_us for span in history.spans())
    return max((time_us for time_us in times if until_us is None or time_us <= until_us), default=0)


def _merge(total: Summary, added: Summary) -> Summary:
    return Summary((total.digest or 0) + (added.digest or 0), max(total.changed_us, added.changed_us))
