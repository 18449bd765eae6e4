"""Observes the places of a kit, and has `choice` compare them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import closing
from datetime import datetime
from typing import NamedTuple, Protocol

from peer.backup.target.ciphers import for_recipient
from peer.backup.target.marks import Marks
from peer.errors import AtollError
from tools.restoring import choice
from tools.restoring.caveats import Caveat, CaveatKind, about_buckets
from tools.restoring.choice import Candidate, Verdict
from tools.restoring.formatting import datetime_to_us
from tools.restoring.scanning import Selection, now_us, observe
from tools.restoring.source import Source

_ACCESS = (CaveatKind.OTHER_HAS_ACCOUNTS, CaveatKind.OTHER_HAS_SETTINGS)


Opener = Callable[[str, dict[str, str] | None, datetime | None], Source]
"""Takes a place, its credentials, and --target-at."""


class Target(Protocol):
    """A backup as a kit names it."""

    encrypt_to: str | None
    credentials: dict[str, str] | None

    @property
    def place(self) -> str: ...


class Comparison(NamedTuple):
    verdict: Verdict
    better: str = ""
    """The place that a new restore of everything should read, if there is one."""


def compare(
    source: Source, targets: Sequence[Target], opener: Opener, target_at: datetime | None, wanted: Selection
) -> Comparison:
    """What `source` lacks of the other places. It needs no private key."""
    if not (others := [target for target in targets if target.place != str(source.address)]):
        return Comparison(Verdict([], []))
    places = BackupComparer(opener, target_at, wanted)
    own = places.add(source, str(source.address))
    for target in others:
        places.scan_target(target)
    fingerprint = source.read(Marks.read).marker.fingerprint
    keyed = (one for one in targets if one.encrypt_to)
    same = [one.place for one in keyed if for_recipient(one.encrypt_to or "").fingerprint == fingerprint]
    better = choice.better_source(own, [one for one in places.candidates if one is not own])
    return Comparison(
        places.verdict_for(own, same[0] if len(same) == 1 else ""), better.place if better else ""
    )


def coverage_caveats(source: Source, at_us: int | None, *, may_have_others: bool) -> list[Caveat]:
    """What a restore of everything lacks even if no other backup has it. `may_have_others`: the cluster may have had
    backups that no kit here names."""
    own = observe(source, Selection(at_us=at_us, files=False), now_us())
    if own.claim is None:
        return []
    caveats = [Caveat(CaveatKind.LEFT_OUT, names=[what]) for what in own.claim.left_out]
    caveats += about_buckets(own.claim, filter(own.has_bucket, sorted({one.bucket for one in own.summaries})))
    return caveats + [Caveat(CaveatKind.OTHERS_UNNAMED)] * (may_have_others and bool(own.claim.buckets))


class BackupComparer:
    """What several targets hold."""

    def __init__(self, opener: Opener, target_at: datetime | None, wanted: Selection) -> None:
        self._open, self._target_at, self._began_us = opener, target_at, now_us()
        self._wanted = wanted._replace(
            at_us=wanted.at_us or (datetime_to_us(target_at) if target_at else None)
        )
        self._names_revoked = wanted.bucket is None and wanted.at_us is not None and not target_at
        self._newest: dict[str, Candidate] = {}
        """A restore to a time names the access that was revoked since, but only if its own backup shows that."""
        self.unreadable: list[str] = []
        self.candidates: list[Candidate] = []

    def scan_target(self, target: Target) -> None:
        as_of = None if target.place.startswith("/") else self._target_at  # a folder has no earlier versions
        try:
            with closing(self._open(target.place, target.credentials, as_of)) as source:
                self.add(source, target.place)
        except AtollError:
            self.unreadable.append(target.place)

    def add(self, source: Source, place: str) -> Candidate:
        if self._names_revoked:
            self._newest[place] = observe(source, Selection(files=False), self._began_us)._replace(
                place=place
            )
        self.candidates.append(observe(source, self._wanted, self._began_us)._replace(place=place))
        return self.candidates[-1]

    def verdict_for(self, source: Candidate, former: str = "") -> Verdict:
        """`former`: the place that the kit has for `source`. If that is gone, the backup has only been moved."""
        others = [one for one in self.candidates if one is not source]
        unreadable = [place for place in self.unreadable if place != former]
        caveats, notes = choice.compare_candidates(source, others, unreadable, self._wanted.bucket)
        if own := self._newest.get(source.place):
            later = choice.compare_candidates(
                own, [one for one in self._newest.values() if one is not own]
            ).caveats
            places = {caveat.names[0] for caveat in later if caveat.kind in _ACCESS}
            notes += [Caveat(CaveatKind.OTHER_HAS_REVOKED, names=[place]) for place in sorted(places)]
        if former in self.unreadable:
            notes.append(Caveat(CaveatKind.OTHER_UNREADABLE, names=[former]))
        return Verdict(caveats, notes)
