"""Who reaches whom, from what the members report about their links (`peer.membership.links`). Pure.

REACH-1  A peer asks owners and holders itself; no request is passed on. So members may stop only if every peer that
    remains still reaches a majority of the owners and k holders of every partition.
REACH-2  A member of an older version reports no links, and is taken not to reach those that do not reach it. One behind
    a cut whose report does not arrive may need anybody.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

from peer.reports.report import Report
from peer.status.tolerance.spread import Margin, Spread

CUT_S: Final = 6.0
"""Probes that fail for so long mean a cut link: a member that has crashed or hangs is a suspect by then."""


class Place(NamedTuple):
    """Peers at one place share their network, and clients may not be able to choose among them."""

    zone: str
    host: str


def cut_from(report: Report, least_s: float = CUT_S) -> set[str]:
    """The members that the peer with this report has not reached for so long."""
    return {member for member, for_s in report.get("unreached", {}).items() if for_s >= least_s}


class Reach:
    """`places` has the members that vote, `reports` those of them that answer."""

    def __init__(self, places: Mapping[str, Place], reports: Mapping[str, Report], least_s: float) -> None:
        self.places = places
        self.cuts = {
            (source, target)
            for source, report in reports.items()
            for target in cut_from(report, least_s) & places.keys()
        }
        """The measured ones."""
        self._hidden = {target for _, target in self.cuts} - reports.keys()
        assumed = {(to, source) for source, to in self.cuts if "unreached" not in reports.get(to, {})}
        self.unreached: dict[Place, set[str]] = {}
        for source, target in self.cuts | assumed:
            self.unreached.setdefault(places[source], set()).add(target)

    def views(self, gone: Collection[str] = ()) -> set[frozenset[str]]:
        """The sets of members that are out of reach for some remaining peer, once `gone` have stopped."""
        remaining = {place for member, place in self.places.items() if member not in gone}
        worst = frozenset(self.places if self._hidden.difference(gone) else gone)
        return {
            frozenset(gone),
            worst,
            *(frozenset({*gone, *self.unreached.get(one, ())}) for one in remaining),
        }

    def margin(self, spread: Spread, unusable: Iterable[str]) -> Margin:
        """`Spread.margin` for the peers that would remain (REACH-1). The number may be too low, but never too high."""
        machines, needed = spread.margin(unusable := frozenset(unusable))
        hidden = {self.places[member]: set(self.places) for member in self._hidden}
        for place, unreached in (self.unreached | hidden).items():
            own = spread.margin(unusable | unreached)
            machines, needed = min(machines, max(0, own.machines)), needed | (own.needed - {place.zone})
        return Margin(machines, needed)
