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
from tools.restoring.choice import Candidate, Verdict
from tools.restoring.doubts import Doubt, Kind, about_buckets
from tools.restoring.holdings import Wanted, now_us, observe
from tools.restoring.plan import us_of
from tools.restoring.source import Source

_ACCESS = (Kind.OTHER_HAS_ACCOUNTS, Kind.OTHER_HAS_SETTINGS)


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
    source: Source, targets: Sequence[Target], opener: Opener, target_at: datetime | None, wanted: Wanted
) -> Comparison:
    """What `source` lacks of the other places. It needs no private key."""
    if not (others := [target for target in targets if target.place != str(source.address)]):
        return Comparison(Verdict([], []))
    places = Places(opener, target_at, wanted)
    own = places.add(source, str(source.address))
    for target in others:
        places.look_at(target)
    fingerprint = source.read(Marks.read).marker.fingerprint
    keyed = (one for one in targets if one.encrypt_to)
    same = [one.place for one in keyed if for_recipient(one.encrypt_to or "").fingerprint == fingerprint]
    better = choice.better_source(own, [one for one in places.seen if one is not own])
    return Comparison(places.judge(own, same[0] if len(same) == 1 else ""), better.place if better else "")


def own_limits(source: Source, at_us: int | None, *, may_have_others: bool) -> list[Doubt]:
    """What a restore of everything lacks even if no other backup has it. `may_have_others`: the cluster may have had
    backups that no kit here names."""
    own = observe(source, Wanted(at_us=at_us, files=False), now_us())
    if own.claim is None:
        return []
    doubts = [Doubt(Kind.LEFT_OUT, names=[what]) for what in own.claim.left_out]
    doubts += about_buckets(own.claim, filter(own.has_bucket, sorted({one.bucket for one in own.holdings})))
    return doubts + [Doubt(Kind.OTHERS_UNNAMED)] * (may_have_others and bool(own.claim.buckets))


class Places:
    """What several targets hold."""

    def __init__(self, opener: Opener, target_at: datetime | None, wanted: Wanted) -> None:
        self._open, self._target_at, self._began_us = opener, target_at, now_us()
        self._wanted = wanted._replace(at_us=wanted.at_us or (us_of(target_at) if target_at else None))
        self._names_revoked = wanted.bucket is None and wanted.at_us is not None and not target_at
        self._newest: dict[str, Candidate] = {}
        """A restore to a time names the access that was revoked since, but only if its own backup shows that."""
        self.unreadable: list[str] = []
        self.seen: list[Candidate] = []

    def look_at(self, target: Target) -> None:
        as_of = None if target.place.startswith("/") else self._target_at  # a folder has no earlier versions
        try:
            with closing(self._open(target.place, target.credentials, as_of)) as source:
                self.add(source, target.place)
        except AtollError:
            self.unreadable.append(target.place)

    def add(self, source: Source, place: str) -> Candidate:
        if self._names_revoked:
            self._newest[place] = observe(source, Wanted(files=False), self._began_us)._replace(place=place)
        self.seen.append(observe(source, self._wanted, self._began_us)._replace(place=place))
        return self.seen[-1]

    def judge(self, source: Candidate, former: str = "") -> Verdict:
        """`former`: the place that the kit has for `source`. If that is gone, the backup has only been moved."""
        others = [one for one in self.seen if one is not source]
        unreadable = [place for place in self.unreadable if place != former]
        doubts, notes = choice.judge(source, others, unreadable, self._wanted.bucket)
        if own := self._newest.get(source.place):
            later = choice.judge(own, [one for one in self._newest.values() if one is not own]).doubts
            places = {doubt.names[0] for doubt in later if doubt.kind in _ACCESS}
            notes += [Doubt(Kind.OTHER_HAS_REVOKED, names=[place]) for place in sorted(places)]
        if former in self.unreadable:
            notes.append(Doubt(Kind.OTHER_UNREADABLE, names=[former]))
        return Verdict(doubts, notes)
