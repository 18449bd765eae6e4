"""Computes the figures that several health rules need: which partitions are available, and how many peers may fail.

A partition is **full** if all its owners and holders are known to have their data, **unavailable** without a majority of its
owners or without enough fragments, and **degraded** otherwise.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable

from peer.base.reports import records
from peer.health.status.faults.fault import Fault
from peer.health.status.faults.security import CertificateFault, renew_certificate
from peer.health.status.members import Snapshot
from peer.health.status.reasons import warnings_of
from peer.health.status.tolerance.coding import Coded
from peer.health.status.tolerance.seatmap import SeatMap
from peer.health.status.tolerance.shared_rows import find_shared_disks
from peer.health.status.tolerance.spread import Spread
from peer.health.status.verdict.keyless import Keyless
from peer.replication.quorum import Owners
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
            # Equal owners may be separate objects, so one object is chosen to stand for each group.
            distinct = {owners.sets: owners for owners in all_owners}
            self._groups = list(Counter(distinct[owners.sets] for owners in all_owners).items())
            self._epoch, self._spread, self._seatmap = epoch, None, None
        return self._groups

    def spread(self, epoch: Epoch) -> Spread:
        groups = self.grouped(epoch)
        if self._spread is None:
            zones = {member.id: member.zone for member in epoch.everybody}  # former members too
            self._spread = Spread((ids for owners, _ in groups for ids in owners.sets), zones)
        return self._spread

    def coded(self, snapshot: Snapshot) -> Coded | None:
        """The state of erasure coding; None for a cluster without fragments."""
        if not snapshot.has_fragments:
            return None
        self.grouped(snapshot.epoch)  # this drops the cached seat map if the epoch has changed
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
        down = snapshot.non_voting.union(gone)
        down_or_behind = snapshot.lacking_copies.union(gone)  # includes `down`
        counts: records.Partitions = {"total": 0, "full": 0, "degraded": 0, "unavailable": 0}
        spare_peers = len(snapshot.epoch.members)
        for owners, group_size in self.grouped(snapshot.epoch):
            spare_peers = min(spare_peers, _beyond_majority(owners, down_or_behind))
            short_of_fragments = unavailable = 0  # numbers of partitions in this group
            if coded:  # count the partitions that lack some fragment, and those that lack too many
                short_of_fragments, unavailable = coded.seatmap.hit(
                    owners, snapshot.lacking_fragments.union(gone), down
                )
            has_all_copies = down_or_behind.isdisjoint(owners.everyone)
            if not has_all_copies and _beyond_majority(owners, down) < 0:
                unavailable = group_size
            is_moving = owners.joint or (coded is not None and not coded.fragments_in_place)
            full = group_size - short_of_fragments if has_all_copies and not is_moving else 0
            counts["total"] += group_size
            counts["full"] += full
            counts["degraded"] += group_size - full - unavailable
            counts["unavailable"] += unavailable
        return counts, max(0, spare_peers)


def _beyond_majority(owners: Owners, excluded: frozenset[str]) -> int:
    """By how many the owners outside `excluded` exceed a majority; negative if they fall short. During a change of the
    ring, both the old and the new owners need a majority."""
    return min(len(ids) - len(excluded.intersection(ids)) - len(ids) // 2 - 1 for ids in owners.sets)


class Assessment:
    """The input of every health rule: a snapshot of the members, and the figures that follow from it."""

    def __init__(self, snapshot: Snapshot, partitions: Partitions, not_ready: Iterable[str]) -> None:
        self.snapshot = snapshot
        self.not_ready = list(not_ready)
        """Why this peer does not take part in the ring; empty if it does."""
        self.coded = coded = partitions.coded(snapshot)
        self.keyless = Keyless(snapshot)
        self.peer_warnings = _peer_warnings(snapshot)
        self.spread = partitions.spread(snapshot.epoch) if snapshot.by_machine else None

        by_copies, spare_owners = partitions.count(snapshot)
        by_all_data = partitions.count(snapshot, coded=coded)[0] if coded else by_copies
        self.without_quorum = by_copies["unavailable"]
        """The number of partitions that have no majority of owners."""
        self.is_available = not by_all_data["unavailable"]
        """Whether enough peers run for every partition, even if the network keeps some apart."""

        self.cut_off: list[str]
        """The members that cannot serve every partition, because network links are cut."""
        if snapshot.reach.cuts:
            self.counts, spare_owners, self.cut_off = _count_with_cut_links(snapshot, partitions, coded)
        else:
            self.counts, self.cut_off = by_all_data, []
            if snapshot.is_mirror:  # two disks in one machine, each of which can go on without a majority
                spare_owners = max(spare_owners, 1)

        self.spare_peers = spare_owners
        """How many peers may fail, before `tolerates` allows for shared disks and the master key."""
        # Fragments can lower that number. While they move, their effect is unknown, and is left out here.
        if coded and coded.fragments_in_place:
            self.spare_peers = coded.tolerates(spare_owners)

        self.shared_disks = find_shared_disks(snapshot) if self.spare_peers else []
        """Physical disks that several members use, so that one failure would stop them all."""
        self.vital_disks = [
            disk
            for disk in self.shared_disks
            if partitions.count(snapshot, gone=disk.members, coded=coded)[0]["unavailable"]
        ]
        """The shared disks whose failure would make data unavailable."""

    @property
    def tolerates(self) -> int:
        """How many peers may fail, considering also shared disks, and that a peer with the master key must remain."""
        if self.vital_disks:
            failures = 0
        elif self.shared_disks:
            failures = 1  # only the failure of one shared disk at a time was checked
        else:
            failures = self.spare_peers
        return self.keyless.spare_peers(limit=failures)


def _count_with_cut_links(
    snapshot: Snapshot, partitions: Partitions, coded: Coded | None
) -> tuple[records.Partitions, int, list[str]]:
    """Return the two results of `Partitions.count`, and the members that cannot serve every partition.

    Peers do not forward requests, so to each peer the members that it cannot reach are as good as dead (REACH-1). Its
    *view* is the set of those members. Peers on one host share their view.
    """
    reach = snapshot.reach
    by_view = {view: partitions.count(snapshot, gone=view, coded=coded) for view in reach.views()}
    unavailable_at = {}
    for member, host in reach.places.items():  # also those whose reports do not get through (REACH-2)
        own_counts, _ = by_view[frozenset(reach.unreached.get(host, ()))]  # the view from that host
        unavailable_at[member] = own_counts["unavailable"]
    cut_off = [member for member, unavailable in unavailable_at.items() if unavailable]
    spare_in_worst_view = min(spare for _, spare in by_view.values())

    # A partition is full only if every peer reaches all its owners, but unavailable only if it is so for the peer with
    # the best view, which clients can use. The rest is degraded.
    unreached_by_some = {target for _, target in reach.cuts}
    counts, _ = partitions.count(snapshot, gone=unreached_by_some, coded=coded)
    answering = {member.id for member in snapshot.answering}
    counts["unavailable"] = min(count for member, count in unavailable_at.items() if member in answering)
    counts["full"] = min(counts["full"], counts["total"] - counts["unavailable"])
    counts["degraded"] = counts["total"] - counts["full"] - counts["unavailable"]
    return counts, spare_in_worst_view, cut_off


def _peer_warnings(snapshot: Snapshot) -> list[Fault]:
    """The warnings from the peers' own reports. Under `atoll serve`, those about a certificate get steps to renew it."""
    served = {member.name: member.zone for member in snapshot.answering if member.id in snapshot.disks.served}
    warnings = warnings_of(snapshot.reports)
    for warning in warnings:
        if isinstance(warning, CertificateFault) and (machine := served.get(warning.node)):
            warning.plan = renew_certificate(machine, by_setup=machine in snapshot.setup_machines)
    return warnings
