"""Counts what the health rules share: which partitions are available, and how many more peers may fail.

A partition is a share of the hash space, kept by its owners. It is **full** if no owner may lack copies, and
**unavailable** without a majority of its owners or, under an erasure code, without enough holders of fragments. Otherwise
it is **degraded**.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable

from peer.replication.quorum import Owners
from peer.reports import records
from peer.status.members import Snapshot
from peer.status.reasons import warnings_of
from peer.status.tolerance import shared_rows
from peer.status.tolerance.coding import Coded
from peer.status.tolerance.seatmap import SeatMap
from peer.status.tolerance.spread import Spread
from peer.status.verdict.keyless import Keyless
from ring.epoch import Epoch


class Partitions:
    """Groups the partitions by their owners, once for each epoch, so that a count visits each group only once.

    `owners_of` answers for the current epoch, so every epoch that is passed in must be that one.
    """

    def __init__(self, owners_of: Callable[[int], Owners]) -> None:
        self._owners_of = owners_of
        self._epoch: Epoch | None = None
        self._groups: list[tuple[Owners, int]] = []
        self._spread: Spread | None = None
        self._seatmap: SeatMap | None = None

    def grouped(self, epoch: Epoch) -> list[tuple[Owners, int]]:
        """Each set of owners, with the number of its partitions."""
        if self._epoch is not epoch:
            all_owners = list(map(self._owners_of, range(1 << epoch.partition_power)))
            distinct = {owners.sets: owners for owners in all_owners}
            self._groups = list(Counter(distinct[owners.sets] for owners in all_owners).items())
            self._epoch, self._spread, self._seatmap = epoch, None, None
        return self._groups

    def spread(self, epoch: Epoch) -> Spread:
        """How the copies are spread over machines."""
        groups = self.grouped(epoch)
        if self._spread is None:
            zones = {member.id: member.zone for member in (*epoch.everybody, *epoch.members)}
            self._spread = Spread((ids for owners, _ in groups for ids in owners.sets), zones)
        return self._spread

    def coded(self, snapshot: Snapshot) -> Coded | None:
        """The state of erasure coding; None for a cluster without fragments."""
        if not snapshot.has_fragments:
            return None
        self.grouped(snapshot.epoch)
        if self._seatmap is None:
            self._seatmap = SeatMap(snapshot.epoch, self._owners_of)
        return Coded(snapshot, self._seatmap)

    def count(
        self, snapshot: Snapshot, gone: Collection[str] = (), coded: Coded | None = None
    ) -> tuple[records.Partitions, int]:
        """Count the partitions by state, as if the members in `gone` were dead.

        Also return how many more peers may fail while every partition keeps a majority of owners that lack nothing.
        With `coded`, fragments count for the states, but not for that number.
        """
        non_voting = snapshot.non_voting.union(gone)
        lacking = snapshot.lacking_copies.union(gone)
        counts: records.Partitions = {"total": 0, "full": 0, "degraded": 0, "unavailable": 0}
        tolerates = len(snapshot.epoch.members)
        for owners, size in self.grouped(snapshot.epoch):
            is_intact = lacking.isdisjoint(owners.everyone)
            tolerates = min(tolerates, _beyond_majority(owners, lacking))
            incomplete = unavailable = 0
            if coded:
                incomplete, unavailable = coded.seatmap.hit(
                    owners, snapshot.lacking_fragments.union(gone), non_voting
                )
            if not is_intact and _beyond_majority(owners, non_voting) < 0:
                unavailable = size
            may_be_full = is_intact and not owners.joint and (coded is None or coded.fragments_in_place)
            full = size - incomplete if may_be_full else 0
            counts["total"] += size
            counts["full"] += full
            counts["degraded"] += size - full - unavailable
            counts["unavailable"] += unavailable
        return counts, max(0, tolerates)


def _beyond_majority(owners: Owners, excluded: frozenset[str]) -> int:
    """How many owners a majority can spare besides the `excluded` ones; negative if there is no majority. During a
    change of the ring, both the old and the new owners need one."""
    return min(len(ids) - len(excluded.intersection(ids)) - len(ids) // 2 - 1 for ids in owners.sets)


class Assessment:
    """The input of every health rule: a snapshot of the members, and the figures that follow from it."""

    def __init__(self, snapshot: Snapshot, partitions: Partitions, not_ready: Iterable[str]) -> None:
        self.snapshot = snapshot
        self.not_ready = list(not_ready)
        self.coded = coded = partitions.coded(snapshot)
        self.keyless = Keyless(snapshot)
        self.peer_warnings = warnings_of(snapshot.reports)
        self.spread = partitions.spread(snapshot.epoch) if snapshot.by_machine else None
        """None unless the cluster is shown by machine."""

        counts, spare_peers = partitions.count(snapshot)
        spare_peers = max(spare_peers, int(snapshot.is_mirror))
        self.without_quorum = counts["unavailable"]
        """The number of partitions that have no majority of owners."""
        if coded:
            counts, _ = partitions.count(snapshot, coded=coded)
        self.is_available = not counts["unavailable"]
        """Whether enough peers run for every partition, even if the network keeps some apart."""
        self.cut_off: list[str] = []
        """The members that cannot serve every partition."""
        if snapshot.reach.cuts:
            counts, spare_peers, self.cut_off = _count_with_cut_links(snapshot, partitions, coded)
        self.counts = counts
        # While fragments move, their margin is not known. That is no cause for a warning, so only metadata counts then.
        self.spare_peers = coded.tolerates(spare_peers) if coded and coded.fragments_in_place else spare_peers
        """How many peers may fail, going by copies and fragments alone."""

        self.shared_disks = shared_rows.find_shared_disks(snapshot) if self.spare_peers else []
        """Disks whose failure would stop several members."""
        self.vital_disks = [
            disk
            for disk in self.shared_disks
            if partitions.count(snapshot, disk.members, coded)[0]["unavailable"]
        ]
        """Those of them whose failure would make data unavailable."""

    @property
    def tolerates(self) -> int:
        """How many disks may fail. If one of them could stop several members, no second failure is promised."""
        disks = int(not self.vital_disks) if self.shared_disks else self.spare_peers
        return self.keyless.spare_peers(disks)


def _count_with_cut_links(
    snapshot: Snapshot, partitions: Partitions, coded: Coded | None
) -> tuple[records.Partitions, int, list[str]]:
    """As `Partitions.count`, and also the members that cannot serve every partition (REACH-1). Clients can use any
    peer, so the number of unavailable partitions is that of the peer which has the fewest."""
    reach = snapshot.reach
    by_view = {unreached: partitions.count(snapshot, unreached, coded) for unreached in reach.views()}
    unavailable_at = {}
    for member in snapshot.answering:
        if member.id in reach.places:
            own_counts, _ = by_view[frozenset(reach.unreached.get(reach.places[member.id], ()))]
            unavailable_at[member.id] = own_counts["unavailable"]
    counts, _ = partitions.count(snapshot, {target for _, target in reach.cuts}, coded)
    counts["unavailable"] = min(unavailable_at.values())
    counts["full"] = min(counts["full"], counts["total"] - counts["unavailable"])
    counts["degraded"] = counts["total"] - counts["full"] - counts["unavailable"]
    spare_peers = min(spare for _, spare in by_view.values())
    return counts, spare_peers, [member for member, unavailable in unavailable_at.items() if unavailable]
