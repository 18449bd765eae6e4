"""Compares the backup that a command reads (the source) with the other backups that its recovery kit names.

This module opens and scans the backups, and `choice` evaluates the results. The outcome is a `Verdict`: lists of caveats,
which are warnings that the source may lack something. Only file names are compared, so no private key is needed.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import closing
from datetime import datetime
from typing import NamedTuple, Protocol

from peer.backup.target.ciphers import for_recipient
from peer.backup.target.marks import Marks
from peer.errors import AtollError
from tools.restoring import choice
from tools.restoring.caveats import Caveat, CaveatKind, uncopied_bucket_caveats
from tools.restoring.choice import Candidate, Verdict
from tools.restoring.formatting import datetime_to_us
from tools.restoring.scanning import Selection, now_us, scan_backup
from tools.restoring.source import Source

_ACCESS_KINDS = (CaveatKind.OTHER_HAS_ACCOUNTS, CaveatKind.OTHER_HAS_SETTINGS)


Opener = Callable[[str, dict[str, str] | None, datetime | None], Source]
"""Opens a backup, given its address, its credentials and --target-at (read the backup's own files as they were then)."""


class KitEntry(Protocol):
    """A backup as a recovery kit describes it. `place` is its address."""

    encrypt_to: str | None
    credentials: dict[str, str] | None

    @property
    def place(self) -> str: ...


class Comparison(NamedTuple):
    verdict: Verdict
    better: str = ""
    """The address of a backup that would be a better source for a full restore, if there is one."""


def compare(
    source: Source,
    entries: Sequence[KitEntry],
    opener: Opener,
    target_at: datetime | None,
    selection: Selection,
) -> Comparison:
    """Find what the kit's other backups have that `source` lacks."""
    if not (others := [entry for entry in entries if entry.place != str(source.address)]):
        return Comparison(Verdict([], []))
    comparer = BackupComparer(opener, target_at, selection)
    own = comparer.add(source, str(source.address))
    for entry in others:
        comparer.scan_target(entry)
    # If exactly one entry has the source's encryption key, that is probably where the source was before it was moved.
    fingerprint = source.read(Marks.read).marker.fingerprint
    encrypted = (entry for entry in entries if entry.encrypt_to)
    same_key = [
        entry.place for entry in encrypted if for_recipient(entry.encrypt_to or "").fingerprint == fingerprint
    ]
    better = choice.better_source(own, [other for other in comparer.candidates if other is not own])
    return Comparison(
        comparer.verdict_for(own, same_key[0] if len(same_key) == 1 else ""), better.place if better else ""
    )


def coverage_caveats(source: Source, at_us: int | None, *, may_have_others: bool) -> list[Caveat]:
    """Find what a full restore lacks because the source was not set up to copy it, whatever other backups have.
    `may_have_others` says that the cluster may have had backups that the kit does not name."""
    own = scan_backup(source, Selection(at_us=at_us, files=False), now_us())
    if own.claim is None:
        return []
    caveats = [Caveat(CaveatKind.LEFT_OUT, names=[omission]) for omission in own.claim.left_out]
    caveats += uncopied_bucket_caveats(
        own.claim, filter(own.has_bucket, sorted({subject.bucket for subject in own.summaries}))
    )
    return caveats + [Caveat(CaveatKind.OTHERS_UNNAMED)] * (may_have_others and bool(own.claim.buckets))


class BackupComparer:
    """Collects the summaries of several backups, and then gives the verdict for one of them."""

    def __init__(self, opener: Opener, target_at: datetime | None, selection: Selection) -> None:
        self._open, self._target_at, self._began_us = opener, target_at, now_us()
        self._selection = selection._replace(
            at_us=selection.at_us or (datetime_to_us(target_at) if target_at else None)
        )
        # A full restore to a time warns of access that was revoked since, but it sees only the revocations in its own
        # backup. So the newest accounts and settings of all backups are compared, too.
        self._compares_newest = selection.bucket is None and selection.at_us is not None and not target_at
        self._newest_by_place: dict[str, Candidate] = {}
        self.unreadable: list[str] = []
        self.candidates: list[Candidate] = []

    def scan_target(self, entry: KitEntry) -> None:
        """Open a backup and add it, or note that it is unreadable."""
        as_of = None if entry.place.startswith("/") else self._target_at  # a folder has no earlier versions
        try:
            with closing(self._open(entry.place, entry.credentials, as_of)) as source:
                self.add(source, entry.place)
        except AtollError:
            self.unreadable.append(entry.place)

    def add(self, source: Source, place: str) -> Candidate:
        if self._compares_newest:
            self._newest_by_place[place] = scan_backup(
                source, Selection(files=False), self._began_us
            )._replace(place=place)
        self.candidates.append(scan_backup(source, self._selection, self._began_us)._replace(place=place))
        return self.candidates[-1]

    def verdict_for(self, source: Candidate, former_place: str = "") -> Verdict:
        """`former_place` is the kit's address for `source`. If that is unreadable, the backup has probably just been
        moved, so this is only a note."""
        others = [other for other in self.candidates if other is not source]
        unreadable = [place for place in self.unreadable if place != former_place]
        caveats, notes = choice.compare_candidates(source, others, unreadable, self._selection.bucket)
        if own := self._newest_by_place.get(source.place):
            later = choice.compare_candidates(
                own, [other for other in self._newest_by_place.values() if other is not own]
            ).caveats
            places = {caveat.names[0] for caveat in later if caveat.kind in _ACCESS_KINDS}
            notes += [Caveat(CaveatKind.OTHER_HAS_REVOKED, names=[place]) for place in sorted(places)]
        if former_place in self.unreadable:
            notes.append(Caveat(CaveatKind.OTHER_UNREADABLE, names=[former_place]))
        return Verdict(caveats, notes)
