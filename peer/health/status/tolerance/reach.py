"""Works out which peers cannot reach each other, and how that lowers the number of machines that may fail.

Each member probes its network links to the others, and reports those that fail.

REACH-1  A peer contacts the members that store the data directly; no request is forwarded. So members may stop only
    if every remaining peer still reaches a quorum for every partition: a majority of its copies and, with an
    erasure code, enough fragments to decode it.
REACH-2  Missing information is read pessimistically. A member behind a cut link whose report does not arrive is assumed
    to reach nobody.
REACH-3  A link that loses packets of full size is cut in both directions, because requests and replies can both be large.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

from peer.base.reports.report import Report
from peer.health.status.tolerance.spread import Margin, Spread

CUT_S: Final = 6.0
"""A link counts as cut once its probes have failed for this long. A crashed member would be suspect in gossip by then,
so a member that still counts as alive is behind a broken link."""


class Place(NamedTuple):
    """The machine and the network address of a peer. A cut link of one peer counts for all peers at its place, because
    clients cannot choose among them."""

    zone: str
    host: str


def cut_from(report: Report, least_s: float = CUT_S) -> set[str]:
    """The members that the author of `report` has failed to reach for at least `least_s`."""
    return {member for member, failing_s in report.get("unreached", {}).items() if failing_s >= least_s}


class Reach:
    """The cut links of a cluster at one moment.

    `places` has the place of each member that is up, and `reports` the reports of those that answered, both by id. A
    link counts as cut once it has failed for `least_s`.
    """

    def __init__(self, places: Mapping[str, Place], reports: Mapping[str, Report], least_s: float) -> None:
        self.places = places
        self.cuts = {
            (source, target)
            for source, report in reports.items()
            for target in cut_from(report, least_s) & places.keys()
        }
        """The cut links that members have reported, as (source, target)."""
        narrow = {
            (source, target) for source, target in self.cuts if target in reports[source].get("narrow", ())
        }
        self.narrow = narrow | {(target, source) for source, target in narrow}
        """Those of them that carry only small packets (REACH-3)."""
        self.cuts |= self.narrow
        self._unreported = {target for _, target in self.cuts} - reports.keys()
        """Members behind a cut link whose own reports did not arrive (REACH-2)."""
        assumed = {(target, source) for source, target in self.cuts if target in self._unreported}
        self.unreached: dict[Place, set[str]] = {}
        """For each place, the members that its peers cannot reach, or are assumed not to reach (REACH-2)."""
        for source, target in self.cuts | assumed:
            self.unreached.setdefault(places[source], set()).add(target)

    def views(self, gone: Collection[str] = ()) -> set[frozenset[str]]:
        """For each remaining place, the set of members that it could not reach if the members in `gone` stopped.

        `gone` itself is always among the sets. Stopping is safe if each set, taken by itself, can be spared.
        """
        stopped = frozenset(gone)
        remaining_places = {place for member, place in self.places.items() if member not in stopped}
        views = {stopped} | {stopped.union(self.unreached.get(place, ())) for place in remaining_places}
        if self._unreported - stopped:  # a member remains that is assumed to reach nobody (REACH-2)
            views.add(frozenset(self.places.keys()))
        return views

    def margin(self, spread: Spread, unusable: Iterable[str]) -> Margin:
        """How many machines may fail, and which must not, if every remaining peer is to reach its quorums (REACH-1).

        `spread` knows where the data is, and answers the same question for a network without cuts. The `unusable`
        members have failed already. The number of machines may be too low, but is never too high.
        """
        failed = frozenset(unusable)
        may_fail, must_not_fail = spread.margin(failed)
        reaching_nobody = {self.places[member]: set(self.places.keys()) for member in self._unreported}
        for place, unreached in (self.unreached | reaching_nobody).items():
            may_fail_here, must_not_fail_here = spread.margin(failed | unreached)
            # A negative number means that a quorum is lost already. A cut link alone lowers the result no further than 0.
            may_fail = min(may_fail, max(0, may_fail_here))
            # A place does not need its own machine: if that fails, no peer is left there.
            must_not_fail |= must_not_fail_here - {place.zone}
        return Margin(machines=may_fail, needed=must_not_fail)
