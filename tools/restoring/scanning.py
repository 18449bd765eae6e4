"""Summarizes one backup, so that `choice` can compare it with the others of a recovery kit.

The result has a checksum and a time of last change for the accounts, and for each bucket's settings and files. It also has
the backup's **claim**, its cluster's statement that the backup is complete up to a time. The scan reads only file names, so
it needs no private key, and it keeps little in memory for each bucket.
"""

from __future__ import annotations

import heapq
import time
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import NamedTuple

from peer.backup.target.folders import summand_of
from peer.backup.target.marks import MAX_CLAIM_GAP_US, BackupClaim, Marks
from peer.backup.target.names import ACCOUNTS, BUCKETS, folder_of, key_of, prefix_of
from tools.clikit.progress import Steps
from tools.restoring.choice import Aspect, Candidate, Subject, Summary
from tools.restoring.deletions import newest_content
from tools.restoring.grants import LINK_PREFIX
from tools.restoring.history import History
from tools.restoring.source import DAY_US, Source

MAX_CONTENTS = 100_000
"""For `--undelete`, at most this many files are compared one by one: the newest."""


class Selection(NamedTuple):
    """The part of a backup that a command reads."""

    bucket: str | None = None
    """None selects everything, including the accounts."""
    name: str = ""
    """A folder or key in the bucket."""
    at_us: int | None = None
    """None selects the newest state."""
    files: bool = True
    """False compares only settings and accounts, for a command that is much faster than a scan of the files."""
    undeletes: bool = False


def scan_backup(source: Source, selection: Selection, began_us: int) -> Candidate:
    """`began_us` is when the scan of the first backup began. A running cluster keeps writing its backups, so later changes
    are ignored; otherwise the backup that is scanned last would seem the newest."""
    marks = source.read(Marks.read)
    claim, future_us = source.latest_claim()
    is_clock_slow = future_us or (claim and claim.time_us > now_us())
    at_us = 0
    if selection.at_us is not None:
        claim, at_us = _claim_at(source, selection.at_us, claim, marks.pruned_us)
    summaries: dict[Subject, Summary] = {}
    contents: list[tuple[str, str]] = []  # a heap of (version, key)
    omitted_up_to, contents_digest = "", 0
    with Steps("compared") as steps:
        for subject, history in _histories(source, selection):
            key_summary = _summarize_key(history, selection, None if is_clock_slow else began_us)
            if subject.aspect is Aspect.ACCOUNTS and key_of(history.name)[1].startswith(LINK_PREFIX):
                key_summary = key_summary._replace(digest=0)  # a backup has only the links to its own buckets
            summaries[subject] = _merge(summaries.get(subject, Summary()), key_summary)
            tracks_contents = selection.undeletes and subject.aspect is Aspect.FILES
            if tracks_contents and (content := newest_content(history, selection.at_us)):
                heapq.heappush(contents, (content.version, history.name))
                contents_digest += summand_of(history.name, content.version)
                if len(contents) > MAX_CONTENTS:
                    omitted_up_to = max(omitted_up_to, heapq.heappop(contents)[0])
            steps.advance(1)
    if contents and selection.bucket:
        files, by_key = Subject(Aspect.FILES, selection.bucket), {key: version for version, key in contents}
        summaries[files] = summaries[files]._replace(
            contents=by_key, omitted_up_to=omitted_up_to, contents_digest=contents_digest
        )
    if marks.marker.fingerprint == "plain" and (accounts := Subject(Aspect.ACCOUNTS)) in summaries:
        summaries[accounts] = summaries[accounts]._replace(digest=None)  # an unencrypted backup omits some
    writer = marks.writer.cluster if marks.writer else ""
    return Candidate(str(source.address), claim, future_us, writer, summaries, at_us)


def now_us() -> int:
    return time.time_ns() // 1000


def _claim_at(
    source: Source, at_us: int, latest: BackupClaim | None, pruned_us: int
) -> tuple[BackupClaim | None, int]:
    """Return a claim that says how far the backup was complete at `at_us`, and the --at with which to read it. If the
    backup does not reach back that far, there is no claim, and the time is its earliest."""
    if (claims := source.claims(at_us)) is None or latest is None:
        return None, at_us
    if at_us < (earliest_us := max(claims.first_us, pruned_us)):
        return None, earliest_us
    if interruption := source.interruption_at(at_us):
        return claims.selected._replace(time_us=interruption.after_us), at_us
    is_complete = at_us <= latest.time_us and at_us - claims.selected.time_us <= MAX_CLAIM_GAP_US
    claim = claims.selected._replace(time_us=at_us) if is_complete else claims.selected
    return claim, at_us


def _histories(source: Source, selection: Selection) -> Iterator[tuple[Subject, History]]:
    """Yield the history of each selected key: first the accounts, then the settings of buckets, then their files."""
    settings: Iterable[History]
    if selection.bucket is None:
        yield from ((Subject(Aspect.ACCOUNTS), account) for account in source.histories(prefix_of(ACCOUNTS)))
        settings = source.histories(prefix_of(BUCKETS))
    else:
        settings = [source.history(folder_of(BUCKETS, selection.bucket.encode()))]
    for history in settings:
        if history.files:
            yield Subject(Aspect.SETTINGS, key_of(history.name)[1].decode(errors="replace")), history
    for bucket in source.buckets() if selection.files else ():
        if selection.bucket in (None, bucket):
            objects = _object_histories(source, bucket, selection.name)
            yield from ((Subject(Aspect.FILES, bucket), history) for history in objects if history.files)


def _object_histories(source: Source, bucket: str, name: str) -> Iterable[History]:
    """A name without a final slash selects both the key and the folder of that name."""
    if not name or name.endswith("/"):
        return source.histories(prefix_of(bucket, name.encode()))
    return chain(
        [source.history(folder_of(bucket, name.encode()))], _object_histories(source, bucket, f"{name}/")
    )


def _summarize_key(history: History, selection: Selection, began_us: int | None) -> Summary:
    """`began_us` is None if this machine's clock may be slow, and so cannot tell which changes came during the scan."""
    at_us = selection.at_us
    if at_us is None and began_us and began_us < _last_change_us(history, None) < began_us + DAY_US:
        at_us = began_us  # the key changed while the backups were being scanned
    digest = sum(summand_of(history.name, record.version) for record, _ in history.at(at_us))
    changed_us = _last_change_us(history, at_us or began_us)
    return Summary(digest, changed_us)


def _last_change_us(history: History, until_us: int | None) -> int:
    times = (span.file.time_us for span in history.spans())
    return max((time_us for time_us in times if until_us is None or time_us <= until_us), default=0)


def _merge(total: Summary, added: Summary) -> Summary:
    return Summary((total.digest or 0) + (added.digest or 0), max(total.changed_us, added.changed_us))
