"""Scans the backups of a recovery kit, and has `choice` compare the source with the others."""

from collections.abc import Callable, Sequence
from contextlib import closing
from datetime import datetime
from typing import NamedTuple, Protocol

from atoll.errors import AtollError
from peer.services.backup.target.ciphers import for_recipient
from peer.services.backup.target.marks import Marks
from tools.restoring.caveats import Caveat, CaveatKind, uncopied_bucket_caveats
from tools.restoring.choosing import choice
from tools.restoring.choosing.candidates import Candidate
from tools.restoring.choosing.choice import Verdict
from tools.restoring.choosing.scanning import Selection, now_us, scan_backup
from tools.restoring.formatting import datetime_to_us
from tools.restoring.reading.source import Source

_ACCESS_KINDS = (CaveatKind.OTHER_HAS_ACCOUNTS, CaveatKind.OTHER_HAS_SETTINGS)


Opener = Callable[[str, dict[str, str] | None, datetime | None], Source]
"""Opens a backup, given its address, its credentials and --target-at."""


class KitEntry(Protocol):
    """A backup as a recovery kit describes it."""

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
    former_place = _former_place(source, entries)
    better = choice.better_source(own, [other for other in comparer.candidates if other is not own])
    return Comparison(comparer.verdict_for(own, former_place), better.place if better else "")


def _former_place(source: Source, entries: Sequence[KitEntry]) -> str:
    """Guess under which address the kit lists `source`, which may have been moved since: that of the only entry with the
    same encryption key. Return "" if there is not exactly one."""
    fingerprint = source.read(Marks.read).marker.fingerprint
    places = [
        entry.place
        for entry in entries
        if entry.encrypt_to and for_recipient(entry.encrypt_to).fingerprint == fingerprint
    ]
    return places[0] if len(places) == 1 else ""


def coverage_caveats(source: Source, at_us: int | None, *, may_have_others: bool) -> list[Caveat]:
    """Find what a full restore lacks because the source was not set up to copy it, whatever other backups have.
    `may_have_others` says that the cluster may have had backups that the kit does not name."""
    own = scan_backup(source, Selection(at_us=at_us, files=False), now_us())
    claim = own.claim  # it says which buckets the backup copied (none listed: all), and what it left out
    if claim is None:  # the backup was not complete then, which the command reports itself
        return []
    caveats = [Caveat(CaveatKind.LEFT_OUT, names=[omission]) for omission in claim.left_out]
    buckets = sorted({subject.bucket for subject in own.summaries})
    caveats += uncopied_bucket_caveats(claim, filter(own.has_bucket, buckets))
    if may_have_others and claim.buckets:
        caveats.append(Caveat(CaveatKind.OTHERS_UNNAMED))
    return caveats


class BackupComparer:
    """Collects the summaries of several backups, and then gives the verdict for one of them."""

    def __init__(self, opener: Opener, target_at: datetime | None, selection: Selection) -> None:
        self._open, self._target_at, self._began_us = opener, target_at, now_us()
        # --target-at hides the later files only of backups in S3, not of those in a local folder. So that the latter do not
        # seem newer, its time also serves as --at if the user gave none.
        self._selection = selection._replace(
            at_us=selection.at_us or (datetime_to_us(target_at) if target_at else None)
        )
        is_full_restore = selection.bucket is None
        # See `_revocation_notes`. With --target-at, the later files that would show revocations are not trusted.
        self._checks_revocations = is_full_restore and selection.at_us is not None and not target_at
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
        if self._checks_revocations:
            self._newest_by_place[place] = scan_backup(
                source, Selection(files=False), self._began_us
            )._replace(place=place)
        self.candidates.append(scan_backup(source, self._selection, self._began_us)._replace(place=place))
        return self.candidates[-1]

    def verdict_for(self, chosen: Candidate, former_place: str = "") -> Verdict:
        """Report what `chosen` lacks. `former_place` is the kit's address for it. If that is unreadable, the backup has
        probably just been moved, so this is only a note."""
        others = [other for other in self.candidates if other is not chosen]
        unreadable = [place for place in self.unreadable if place != former_place]
        caveats, notes = choice.compare_candidates(chosen, others, unreadable, self._selection.bucket)
        notes += self._revocation_notes(chosen.place)
        if former_place in self.unreadable:
            notes.append(Caveat(CaveatKind.OTHER_UNREADABLE, names=[former_place]))
        return Verdict(caveats, notes)

    def _revocation_notes(self, chosen_place: str) -> list[Caveat]:
        """Name the backups whose newest accounts or bucket settings are ahead of those in the chosen backup.

        A full restore with --at leaves out the access that was revoked after that time. It knows only the revocations in
        its own backup, and a backup that is ahead may hold more."""
        if (own := self._newest_by_place.get(chosen_place)) is None:
            return []
        others = [other for other in self._newest_by_place.values() if other is not own]
        gaps = choice.compare_candidates(own, others).caveats
        places = {caveat.names[0] for caveat in gaps if caveat.kind in _ACCESS_KINDS}
        return [Caveat(CaveatKind.OTHER_HAS_REVOKED, names=[place]) for place in sorted(places)]
