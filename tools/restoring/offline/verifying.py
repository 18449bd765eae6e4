"""`atoll backup check --from`: verifies that a backup can be restored. It needs no cluster, and changes nothing.

The check has two passes:

1. It compares the names and sizes of all files with the backup's inventory.
2. It lists every key again, to see that each record has its content. It reads a random sample of the keys just as a restore
   would, with all their earlier states, and so decrypts and verifies their records and contents.

The cluster may be writing and pruning the backup during the check, so an apparent loss is confirmed before it is reported.
"""

import math
import random
from collections.abc import Iterator
from contextlib import closing

from atoll.errors import AtollError, Unavailable
from peer.services.backup.target.ciphers import Cipher
from peer.services.backup.target.inventory import state_of
from peer.services.backup.target.inventory_check import ListedFolder, Loss
from peer.services.backup.target.listings import Span
from peer.services.backup.target.names import Names, Record, is_area
from peer.services.backup.target.records import VersionDescription
from tools.clikit.exits import DEGRADED, DONE, PARTLY
from tools.clikit.output import clean, count_text, emit_one, size_text
from tools.clikit.parallel import Tally, pages, run_parallel
from tools.clikit.progress import Steps, Transfers
from tools.clikit.session import note
from tools.restoring.caveats import time_caveats
from tools.restoring.formatting import exact_time, human_time
from tools.restoring.parts import stored_size
from tools.restoring.reading.history import History, unrecorded_contents
from tools.restoring.reading.lost_files import MAX_NAMED, limit_notes, loss_text, run_inventory_check
from tools.restoring.reading.source import Damaged, Source
from tools.restoring.wording import caveat_text

JOBS = 8
SAMPLE_KEYS, SAMPLE_BYTES = 200, 1 << 30


class CheckCommand:
    def __init__(self, source: Source, identities: Cipher | None) -> None:
        self._source = source
        self._pruned_us = source.open(identities).pruned_us
        self._claims = source.claims(at_us=None)
        self._last_claim_us = self._claims.last_us if self._claims else 0
        """The highest date of any claim, which a wrong clock may have put in the future."""
        trusted_claim, _ = source.latest_claim()
        self._complete_us = trusted_claim.time_us if trusted_claim else self._last_claim_us
        """The time to report, which ignores such claims if there is another."""
        self._print = note
        self._read_keys = self._read_bytes = self._unreadable_keys = self._unrecorded_count = 0
        self._reset_listing()

    def _reset_listing(self) -> None:
        self._listed_keys = self._listed_bytes = self._finding_count = 0
        self._findings: list[str] = []
        self._last_listed = ""

    def run(self, share: float | None) -> int:
        """Check the backup, reading this fraction of the keys, or a small sample if it is None.

        Return DEGRADED if anything is lost or damaged, PARTLY if not everything could be verified, and otherwise DONE."""
        with Steps("listed") as steps:

            def add_result(result: ListedFolder | Loss) -> None:
                if isinstance(result, Loss):
                    self._add_finding(loss_text(result, self._source.names))
                else:
                    # A key with many files is listed in pieces.
                    is_new = result.folder.name != self._last_listed
                    self._last_listed = result.folder.name
                    self._listed_keys += is_new
                    self._listed_bytes += sum(entry.size for entry in result.folder.entries.values())
                    steps.advance(is_new)

            self._print = steps.say
            check = run_inventory_check(
                self._source, prefixes=(), on_result=add_result, on_restart=self._reset_listing
            )
        if share is None:
            share = min(
                1.0, SAMPLE_KEYS / max(1, self._listed_keys), SAMPLE_BYTES / max(1, self._listed_bytes)
            )
        self._read_sample(share)
        # Caveats say what this run could not prove. Pruning cannot affect the newest state, so its time is left out.
        incompleteness = time_caveats(at_us=None, claims=self._claims, pruned_us=0)
        caveats = list(map(caveat_text, [*self._source.caveats, *incompleteness]))
        if check.inventory is None or check.is_stale or check.unreadable:
            caveats.append(
                "the inventory does not vouch for all files; `atoll backup check NAME` writes a new one"
            )
        if self._unrecorded_count:
            caveats.append(
                f"no record describes {count_text(self._unrecorded_count, 'content')}, named above"
            )
        if self._unreadable_keys:
            caveats.append(
                f"{count_text(self._unreadable_keys, 'key')} could not be read, for the reasons above"
            )
        earliest_us = max(self._claims.first_us, self._pruned_us) if self._claims else None
        limits = limit_notes(check, earliest_us)  # the kinds of loss that the inventory cannot reveal
        self._report(list(limits), caveats, check.inventory and check.inventory.time_us)
        if self._finding_count:
            return DEGRADED
        return PARTLY if caveats else DONE

    def _check_listing(self, history: History) -> History:
        """Report the key's files that are missing or truncated, and return its most recent listing.

        A listing is not atomic, so a key that looks damaged is listed a second time."""
        if suspects := {
            record for record, span in self._needed_records(history) if not span.folder.is_intact(record)
        }:
            history = self._source.history(history.name)
            for span in history.spans():
                file = span.file
                if isinstance(file, Record) and file in suspects and not span.folder.is_intact(file):
                    self._add_finding(
                        f"{_record_label(file, self._source.names)}: the target has lost a file of it, or a part of one"
                    )
        # A content file without a record cannot be restored.
        for name in unrecorded_contents(history, at_us=None, last_claim_us=self._last_claim_us):
            self._unrecorded_count += 1
            self._print(clean(f"atoll: {self._source.names.label(history.name)}: {name} has no record"))
        return history

    def _needed_records(self, history: History) -> Iterator[tuple[Record, Span]]:
        for span in history.spans():
            if not isinstance(span.file, Record):
                continue
            if span.following is None:  # nothing has superseded it
                yield span.file, span
                continue
            is_due_for_pruning = span.until_us <= self._pruned_us
            is_followed_by_equal_copy = state_of(span.following) == state_of(span.file)
            if not (is_due_for_pruning or is_followed_by_equal_copy):
                yield span.file, span

    def _really_lost(self, directory: str, needed_until_us: dict[Record, int]) -> set[Record]:
        """Return those of a key's unreadable records that are really lost, rather than pruned during the check.

        A record is lost if it is still listed, because pruning deletes a record before its content. It is also lost if it
        was superseded too recently to be pruned. `needed_until_us` says when each was superseded."""
        spans = self._source.history(directory).spans()
        listed = {span.file for span in spans if span.file in needed_until_us}
        pruned_us = self._source.pruned_us()
        return {
            record for record, time_us in needed_until_us.items() if record in listed or time_us > pruned_us
        }

    def _read_sample(self, share: float) -> None:
        with Transfers("read", "key") as progress:
            self._print, tally = progress.say, Tally(JOBS, progress.say)
            progress.expect(count := math.ceil(share * self._listed_keys), round(share * self._listed_bytes))
            sample = self._source.prefetched(
                self._check_keys_and_draw_sample(count),
                lambda history: (record for record, _ in self._needed_records(history)),
                contents=True,
            )
            jobs = run_parallel(
                sample,
                lambda history: self._verify(history, progress),
                workers=JOBS,
                stop=self._source.stop,
            )
            with closing(jobs) as outcomes:
                for outcome in outcomes:
                    if not tally.count(clean(self._source.names.label(outcome.job.name)), outcome.error):
                        raise Unavailable(str(outcome.error))
                    for finding in outcome.result or ():
                        self._add_finding(finding)
            self._read_keys, self._read_bytes, self._unreadable_keys = (
                tally.done,
                progress.moved,
                tally.failed,
            )

    def _check_keys_and_draw_sample(self, count: int) -> Iterator[History]:
        """Check the listing of every key, and yield `count` keys, each with the same probability. If keys were added since
        the first pass, it yields more."""
        remaining = self._listed_keys
        # There is an area for each bucket, one for the accounts, and one for the buckets' settings.
        for area in filter(is_area, self._source.areas()):
            for listed in self._source.histories(f"{area}/"):
                history = self._check_listing(listed)
                if remaining <= 0 or random.random() * remaining < count:
                    count -= 1
                    yield history
                remaining -= 1

    def _verify(self, history: History, progress: Transfers) -> list[str]:
        """Read one key's files, and describe the damaged ones. If none is damaged, but reading failed, raise that error."""

        def present_records() -> Iterator[tuple[Record, int]]:
            return (
                (record, span.until_us)
                for record, span in self._needed_records(history)
                if span.folder.is_intact(record)
            )

        item = progress.begin(
            self._source.names.label(history.name),
            sum(stored_size(record) for record, _ in present_records()),
        )
        errors: list[tuple[Record, AtollError]] = []
        needed_until_us: dict[Record, int] = {}  # of the damaged records
        verified_content = None  # records that share a content are adjacent, so it is read only once
        for page in pages(present_records()):
            descriptions = self._source.read_records([record for record, _ in page])
            for (record, until_us), description in zip(page, descriptions, strict=True):
                try:
                    if not isinstance(description, VersionDescription):
                        raise description
                    item.moved(record.sent.size)
                    if record.content not in (None, verified_content):
                        for block in self._source.content(record, description):
                            item.moved(len(block))
                        verified_content = record.content
                except AtollError as error:
                    errors.append((record, error))
                    if isinstance(error, Damaged):
                        # A record that is not superseded was needed at least until the last claim. The minimum of 1
                        # keeps that time above 0, which is the pruning time of a backup that was never pruned.
                        needed_until_us[record] = until_us or max(self._last_claim_us, 1)
        item.end(worked=True)  # the key was checked; its errors are reported separately
        lost = self._really_lost(history.name, needed_until_us) if needed_until_us else set()
        findings = [
            f"{_record_label(record, self._source.names)}: {error}"
            for record, error in errors
            if record in lost
        ]
        if not findings and (
            other_errors := [error for _, error in errors if not isinstance(error, Damaged)]
        ):
            raise other_errors[0]
        return findings

    def _add_finding(self, finding: str) -> None:
        self._finding_count += 1
        self._print(clean(f"atoll: {finding}"))
        if len(self._findings) < MAX_NAMED:
            self._findings.append(finding)

    def _report(self, limits: list[str], caveats: list[str], inventory_us: int | None) -> None:
        claims, address = self._claims, str(self._source.address)
        left_out = list(claims.selected.left_out) if claims else []
        row = {
            "from": address,
            "copied_up_to": claims and exact_time(self._complete_us),
            "left_out": left_out,
            "inventory": inventory_us and exact_time(inventory_us),
            "keys": self._listed_keys,
            "read_keys": self._read_keys,
            "read_bytes": self._read_bytes,
            "unread": self._unreadable_keys,
            "found": self._finding_count,
            "findings": self._findings,
            "doubts": caveats,
            "limits": limits,
            "target_at": self._source.target_at_us and exact_time(self._source.target_at_us),
        }
        read = f"{self._read_keys:,} read{'' if self._finding_count else ' and verified'} ({size_text(self._read_bytes)})"
        result = "no damaged version, but not all is proven" if caveats else "nothing wrong"
        if self._finding_count:
            result = f"{count_text(self._finding_count, 'version')} lost or damaged, named above"
        lines = [
            ("backup", address + (f", complete up to {human_time(self._complete_us)}" if claims else ""))
        ]
        # --target-at has read an earlier state of the backup's files.
        if self._source.target_at_us is not None:
            lines.append(("as it was", f"on {human_time(self._source.target_at_us)}"))
        lines += [("left out", omission) for omission in left_out] + [("limit", text) for text in limits]
        lines += [("checked", f"{count_text(self._listed_keys, 'key')} listed, {read}"), ("found", result)]
        emit_one(row, address, lines + [("not proven", caveat) for caveat in caveats])


def _record_label(record: Record, names: Names) -> str:
    return f"{names.label(record.folder)} (its state of {human_time(record.time_us)})"
