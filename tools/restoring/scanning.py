"""Observes a target for `choice`. It reads only names, needs no private key, and keeps little of each bucket."""

from __future__ import annotations

import heapq
import time
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import NamedTuple

from peer.backup.target.folders import summand_of
from peer.backup.target.marks import MAX_CLAIM_GAP_US, BackupClaim, Marks
from peer.backup.target.names import ACCOUNTS, BUCKETS, folder_of, is_area, key_of, prefix_of
from tools.clikit.progress import Steps
from tools.restoring.choice import Aspect, Candidate, Subject, Summary
from tools.restoring.deletions import newest_content
from tools.restoring.grants import LINKS
from tools.restoring.history import History
from tools.restoring.source import DAY_US, Source

MAX_CONTENTS = 100_000
"""So many files are compared one by one for `--undelete`, the newest ones."""


class Selection(NamedTuple):
    """What a command reads of a backup."""

    bucket: str | None = None
    """None: everything, with the accounts."""
    name: str = ""
    """A folder or key in the bucket."""
    at_us: int | None = None
    files: bool = True
    """False if comparing them would take much longer than the command itself."""
    undeletes: bool = False


def observe(source: Source, wanted: Selection, began_us: int) -> Candidate:
    """`began_us`: when the first of the compared targets was read. A running cluster goes on writing them."""
    marks = source.read(Marks.read)
    claim, future_us = source.latest_claim()
    is_clock_slow = future_us or (claim and claim.time_us > now_us())
    at_us = 0
    if wanted.at_us is not None:
        claim, at_us = _claim_at(source, wanted.at_us, claim, marks.pruned_us)
    summaries: dict[Subject, Summary] = {}
    contents: list[tuple[str, str]] = []  # a heap of (version, key)
    omitted, contents_digest = "", 0
    with Steps("compared") as steps:
        for subject, history in _histories(source, wanted):
            key = _holding(history, wanted, None if is_clock_slow else began_us)
            if subject.aspect is Aspect.ACCOUNTS and key_of(history.name)[1].startswith(LINKS):
                key = key._replace(digest=0)  # a backup has only the links to its own buckets
            summaries[subject] = _sum(summaries.get(subject, Summary()), key)
            is_wanted = wanted.undeletes and subject.aspect is Aspect.FILES
            if is_wanted and (content := newest_content(history, wanted.at_us)):
                heapq.heappush(contents, (content.version, history.name))
                contents_digest += summand_of(history.name, content.version)
                if len(contents) > MAX_CONTENTS:
                    omitted = max(omitted, heapq.heappop(contents)[0])
            steps.advance(1)
    if contents and wanted.bucket:
        files, by_key = Subject(Aspect.FILES, wanted.bucket), {key: version for version, key in contents}
        summaries[files] = summaries[files]._replace(
            contents=by_key, omitted=omitted, contents_digest=contents_digest
        )
    if marks.marker.fingerprint == "plain" and (accounts := Subject(Aspect.ACCOUNTS)) in summaries:
        summaries[accounts] = summaries[accounts]._replace(digest=None)
    writer = marks.writer.cluster if marks.writer else ""
    return Candidate(str(source.address), claim, future_us, writer, summaries, at_us)


def now_us() -> int:
    return time.time_ns() // 1000


def _claim_at(
    source: Source, at_us: int, latest: BackupClaim | None, pruned_us: int
) -> tuple[BackupClaim | None, int]:
    """`Candidate.claim` and `Candidate.at_us`."""
    if (claims := source.claims(at_us)) is None or latest is None:
        return None, at_us
    if at_us < (earliest_us := max(claims.first_us, pruned_us)):
        return None, earliest_us
    if span := source.interruption_at(at_us):
        return claims.selected._replace(time_us=span.after_us), at_us
    is_complete = at_us <= latest.time_us and at_us - claims.selected.time_us <= MAX_CLAIM_GAP_US
    return claims.selected._replace(time_us=at_us) if is_complete else claims.selected, at_us


def _histories(source: Source, wanted: Selection) -> Iterator[tuple[Subject, History]]:
    settings: Iterable[History]
    if wanted.bucket is None:
        yield from ((Subject(Aspect.ACCOUNTS), one) for one in source.histories(prefix_of(ACCOUNTS)))
        settings = source.histories(prefix_of(BUCKETS))
    else:
        settings = [source.history(folder_of(BUCKETS, wanted.bucket.encode()))]
    for history in settings:
        if history.files:
            yield Subject(Aspect.SETTINGS, key_of(history.name)[1].decode(errors="replace")), history
    for bucket in source.areas() if wanted.files else ():
        if is_area(bucket) and not bucket.startswith(".") and wanted.bucket in (None, bucket):
            files = _files(source, bucket, wanted.name)
            yield from ((Subject(Aspect.FILES, bucket), one) for one in files if one.files)


def _files(source: Source, bucket: str, name: str) -> Iterable[History]:
    if not name or name.endswith("/"):
        return source.histories(prefix_of(bucket, name.encode()))
    return chain([source.history(folder_of(bucket, name.encode()))], _files(source, bucket, f"{name}/"))


def _holding(history: History, wanted: Selection, began_us: int | None) -> Summary:
    """Of one key. `began_us` is None if this machine's clock may be slow."""
    at_us = wanted.at_us
    if at_us is None and began_us and began_us < _last_us(history, None) < began_us + DAY_US:
        at_us = began_us  # it has changed while the targets were listed
    digest = sum(summand_of(history.name, record.version) for record, _ in history.at(at_us))
    changed_us = _last_us(history, at_us or began_us)
    return Summary(digest, changed_us)


def _last_us(history: History, until_us: int | None) -> int:
    times = (span.file.time_us for span in history.spans())
    return max((time_us for time_us in times if until_us is None or time_us <= until_us), default=0)


def _sum(one: Summary, other: Summary) -> Summary:
    return Summary((one.digest or 0) + (other.digest or 0), max(one.changed_us, other.changed_us))
