"""Works out which peers cannot reach each other, and how that lowers the number of machines that may fail.

The input is what each member reports about its links (`peer.membership.links`). This module does no I/O.

REACH-1  A peer contacts the members that store the data directly; no request is forwarded. So members may stop only
    if every remaining peer still reaches a majority of the owners of every partition, and k holders of its
    fragments.
REACH-2  A member of an older version reports no links, so it is assumed not to reach the members that cannot reach
    it. If a member is behind a cut link and its report does not arrive, it may depend on any other member.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

from peer.reports.report import Report
from peer.status.tolerance.spread import Margin, Spread

CUT_S: Final = 6.0
"""A link counts as cut once its probes have failed for this long. By then, gossip suspects a crashed or hung member."""


class Place(NamedTuple):
    """Where a peer runs. Peers at one place share their network, and clients may be unable to choose among them."""

    zone: str
    host: str


def cut_from(report: Report, least_s: float = CUT_S) -> set[str]:
    """The members that the author of `report` has failed to reach for at least `least_s`."""
    return {member for member, failing_s in report.get("unreached", {}).items() if failing_s >= least_s}


class Reach:
    """The cut links of a cluster at one moment.

    `places` has the members that are up, and `reports` the reports of those that answered, both by id. A link counts
    as cut once it has failed for `least_s`.
    """

    def __init__(self, places: Mapping[str, Place], reports: Mapping[str, Report], least_s: float) -> None:
        self.places = places
        self.cuts = {
            (source, target)
            for source, report in reports.items()
            for target in cut_from(report, least_s) & places.keys()
        }
        """The cut links that members have reported, as (source, target)."""
        self._unreported = {target for _, target in self.cuts} - reports.keys()
        """Members behind a cut link whose own reports did not arrive (REACH-2)."""
        assumed = {
            (target, source) for source, target in self.cuts if "unreached" not in reports.get(target, {})
        }
        self.unreached: dict[Place, set[str]] = {}
        """For each place, the members that its peers cannot reach, or are assumed not to reach (REACH-2)."""
        for source, target in self.cuts | assumed:
            self.unreached.setdefault(places[source], set()).add(target)

    def views(self, gone: Collection[str] = ()) -> set[frozenset[str]]:
        """The sets of members that the remaining peers would be unable to reach if the members in `gone` stopped.

        Peers see the network differently, so there can be several sets. The cluster must work without each of them.
        """
        remaining = {place for member, place in self.places.items() if member not in gone}
        # A remaining member without a report may reach nobody (REACH-2).
        worst_case = frozenset(self.places if self._unreported.difference(gone) else gone)
        return {
            frozenset(gone),
            worst_case,
            *(frozenset({*gone, *self.unreached.get(place, ())}) for place in remaining),
        }

    def margin(self, spread: Spread, unusable: Iterable[str]) -> Margin:
        """Which machines may fail, from the viewpoint of every peer that would remain (REACH-1).

        The `unusable` members have failed already. The number of machines may be too low, but is never too high.
        """
        machines, needed = spread.margin(unusable := frozenset(unusable))
        worst_cases = {self.places[member]: set(self.places) for member in self._unreported}
        for place, unreached in (self.unreached | worst_cases).items():
            local = spread.margin(unusable | unreached)
            # If the machine of this place fails, what its peers could reach no longer matters.
            machines, needed = min(machines, max(0, local.machines)), needed | (local.needed - {place.zone})
        return Margin(machines, needed)
