"""Proves a backup without a cluster: `atoll backup check --from`.

All names and sizes are held against the inventory. Then the chosen keys are read as a restore reads them, with all their
earlier states.
"""

from __future__ import annotations

import math
import random
from collections.abc import Iterator
from contextlib import closing

from peer.backup.target.ciphers import Cipher
from peer.backup.target.inventory import state_of
from peer.backup.target.inventory_check import ListedFolder, Loss
from peer.backup.target.listings import Span
from peer.backup.target.names import Record, is_area
from peer.backup.target.records import VersionDescription
from peer.errors import AtollError, Unavailable
from tools.clikit.exits import DEGRADED, DONE, PARTLY
from tools.clikit.output import clean, count_text, emit_one, size_text
from tools.clikit.parallel import Tally, pages, run_parallel
from tools.clikit.progress import Steps, Transfers
from tools.clikit.session import note
from tools.restoring.caveats import time_caveats
from tools.restoring.formatting import exactly, label_of, when
from tools.restoring.history import History
from tools.restoring.lost_files import NAMED_MOST, limits_of, search, text_of
from tools.restoring.plan import size_of, unrecorded_contents
from tools.restoring.source import Damaged, Source
from tools.restoring.wording import caveat_text

JOBS = 8
SAMPLE_KEYS, SAMPLE_BYTES = 200, 1 << 30


class CheckCommand:
    def __init__(self, source: Source, identities: Cipher | None) -> None:
        self._source = source
        self._pruned_us = source.open(identities).pruned_us
        self._claims = source.claims(None)
        self._claimed_us = self._claims.last_us if self._claims else 0
        self._latest, _ = source.latest_claim()
        self._say = note
        self._read_keys = self._read_bytes = self._unread = self._unrecorded = 0
        self._begin()

    def _begin(self) -> None:
        self._keys = self._bytes = self._found = 0
        self._findings: list[str] = []
        self._last_listed = ""

    def run(self, share: float | None) -> int:
        """Read this share of the keys, or a sample as the cluster's check does. Return the exit code."""
        with Steps("listed") as steps:

            def take(found: ListedFolder | Loss) -> None:
                if isinstance(found, Loss):
                    self._find(text_of(found))
                else:
                    is_new = found.folder.name != self._last_listed  # a long folder comes in pieces
                    self._last_listed = found.folder.name
                    self._keys += is_new
                    self._bytes += sum(entry.size for entry in found.folder.entries.values())
                    steps.advance(is_new)

            self._say = steps.say
            check = search(self._source, (), take, self._begin)
        if share is None:
            share = min(1.0, SAMPLE_KEYS / max(1, self._keys), SAMPLE_BYTES / max(1, self._bytes))
        self._read(share)
        caveats = list(map(caveat_text, [*self._source.caveats, *time_caveats(None, self._claims, 0)]))
        if check.inventory is None or check.is_stale or check.unreadable:
            caveats.append(
                "the inventory does not vouch for all files; `atoll backup check NAME` writes a new one"
            )
        if self._unrecorded:
            caveats.append(f"no record describes {count_text(self._unrecorded, 'content')}, named above")
        if self._unread:
            caveats.append(f"{count_text(self._unread, 'key')} could not be read, for the reasons above")
        limits = limits_of(check, max(self._claims.first_us, self._pruned_us) if self._claims else None)
        self._report(list(limits), caveats, check.inventory and check.inventory.time_us)
        return DEGRADED if self._found else PARTLY if caveats else DONE

    def _look_at(self, history: History) -> History:
        """Note what the listing shows to be missing or cut short. It is no snapshot, so such a folder is listed again."""
        if doubted := {record for record, span in self._needed(history) if not span.folder.is_intact(record)}:
            history = self._source.history(history.name)
            for file, _, folder in history.spans():
                if isinstance(file, Record) and file in doubted and not folder.is_intact(file):
                    self._find(f"{_label(file)}: the target has lost a file of it, or a part of one")
        for name in unrecorded_contents(history, None, self._claimed_us):
            self._unrecorded += 1
            self._say(clean(f"atoll: {label_of(history.name)}: {name} has no record"))
        return history

    def _needed(self, history: History) -> Iterator[tuple[Record, Span]]:
        """The records of all states that are kept, but for those that were written again."""
        for span in history.spans():
            is_kept = span.until_us > self._pruned_us and state_of(span.following) != state_of(span.file)
            if isinstance(span.file, Record) and (is_kept or span.following is None):
                yield span.file, span

    def _lost(self, name: str, replaced_us: dict[Record, int]) -> set[Record]:
        """Those that were not pruned after they were listed. Pruning deletes a record before its content."""
        listed = {span.file for span in self._source.history(name).spans() if span.file in replaced_us}
        pruned_us = self._source.pruned_us()
        return {record for record, time_us in replaced_us.items() if record in listed or time_us > pruned_us}

    def _read(self, share: float) -> None:
        with Transfers("read", "key") as progress:
            self._say, tally = progress.say, Tally(JOBS, progress.say)
            progress.expect(count := math.ceil(share * self._keys), round(share * self._bytes))
            jobs = run_parallel(
                self._drawn(count),
                lambda one: self._verify(one, progress),
                workers=JOBS,
                stop=self._source.stop,
            )
            with closing(jobs) as done:
                for key in done:
                    if not tally.count(clean(label_of(key.job.name)), key.error):
                        raise Unavailable(str(key.error))
                    for finding in key.result or ():
                        self._find(finding)
            self._read_keys, self._read_bytes, self._unread = tally.done, progress.moved, tally.failed

    def _drawn(self, count: int) -> Iterator[History]:
        """Look at all keys, and yield so many, each with the same chance; more if keys were added meanwhile."""
        left = self._keys
        for area in filter(is_area, self._source.areas()):
            for listed in self._source.histories(f"{area}/"):
                history = self._look_at(listed)
                if left <= 0 or random.random() * left < count:
                    count -= 1
                    yield history
                left -= 1

    def _verify(self, history: History, progress: Transfers) -> list[str]:
        """Return what is damaged. Raises for a file that cannot be read now, unless damage was found."""

        def held() -> Iterator[tuple[Record, int]]:
            return ((one, span.until_us) for one, span in self._needed(history) if span.folder.is_intact(one))

        item = progress.begin(label_of(history.name), sum(size_of(record) for record, _ in held()))
        errors: list[tuple[Record, AtollError]] = []
        damaged: dict[Record, int] = {}
        content = None  # the last that was intact; records that share one follow each other
        for page in map(dict, pages(held())):
            for record, described in zip(page, self._source.describe(list(page)), strict=True):
                try:
                    if not isinstance(described, VersionDescription):
                        raise described
                    item.moved(record.sent.size)
                    if record.content not in (None, content):
                        for block in self._source.content(record, described):
                            item.moved(len(block))
                        content = record.content
                except AtollError as error:
                    errors.append((record, error))
                    if isinstance(error, Damaged):
                        damaged[record] = page[record] or max(self._claimed_us, 1)
        item.end(worked=True)
        lost = self._lost(history.name, damaged) if damaged else set()
        found = [f"{_label(record)}: {error}" for record, error in errors if record in lost]
        if not found and (others := [error for _, error in errors if not isinstance(error, Damaged)]):
            raise others[0]
        return found

    def _find(self, finding: str) -> None:
        self._found += 1
        self._say(clean(f"atoll: {finding}"))
        if len(self._findings) < NAMED_MOST:
            self._findings.append(finding)

    def _report(self, limits: list[str], caveats: list[str], inventory_us: int | None) -> None:
        claims, address = self._claims, str(self._source.address)
        complete_us = self._latest.time_us if self._latest else self._claimed_us
        left_out = list(claims.selected.left_out) if claims else []
        row = {
            "from": address, "copied_up_to": claims and exactly(complete_us), "left_out": left_out,
            "inventory": inventory_us and exactly(inventory_us), "keys": self._keys, "read_keys": self._read_keys,
            "read_bytes": self._read_bytes, "unread": self._unread, "found": self._found, "findings": self._findings,
            "doubts": caveats,
        }  # fmt: skip
        read = f"{self._read_keys:,} read{'' if self._found else ' and verified'} ({size_text(self._read_bytes)})"
        found = "no damaged version, but not all is proven" if caveats else "nothing wrong"
        if self._found:
            found = f"{count_text(self._found, 'version')} lost or damaged, named above"
        lines = [("backup", address + (f", complete up to {when(complete_us)}" if claims else ""))]
        if self._source.target_at_us is not None:
            lines.append(("as it was", f"on {when(self._source.target_at_us)}"))
        lines += [("left out", what) for what in left_out] + [("limit", text) for text in limits]
        lines += [("checked", f"{count_text(self._keys, 'key')} listed, {read}"), ("found", found)]
        emit_one(row, address, lines + [("not proven", caveat) for caveat in caveats])


def _label(record: Record) -> str:
    return f"{label_of(record.folder)} (its state of {when(record.time_us)})"
