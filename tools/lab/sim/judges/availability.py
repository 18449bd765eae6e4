"""Judges availability (P9): a request to a peer that reaches a majority of all owners gets an answer, and no 5xx."""

import asyncio
import math
from collections.abc import Sequence

from atoll.errors import AtollError
from tools.lab.sim.cluster.peers import Cluster, Gone, SimPeer

LOOK_EVERY_S = 0.05
AFTER_A_STALL = ("many other writes followed", "the key was deleted before the outcome")
"""The errors that the manual allows a peer which has stalled in the middle of a write."""


class Availability:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.allowed_codes = {"ObjectReplaced"}  # `ObjectRun` checks that its grace period was over
        self._struck: Sequence[SimPeer] = ()
        self._struck_until_s: dict[SimPeer, float] = {}
        self._paused: SimPeer | None = None
        self._no_majority_s = self._one_machine_s = -math.inf
        self._outside_ring_s: dict[SimPeer, float] = {}

    def strike(self, peers: Sequence[SimPeer]) -> None:
        """Note that from now on exactly these peers have a fault."""
        self._struck_until_s |= dict.fromkeys(self._struck, self._cluster.loop.time())
        self._struck_until_s |= dict.fromkeys(peers, math.inf)
        self._struck = peers

    def pause(self, peer: SimPeer | None) -> None:
        """Note which peer is paused, or has just resumed. Its clients may give up, but its requests must not fail."""
        self._paused = peer

    def has_majorities(self, without: Sequence[SimPeer]) -> bool:
        """Whether the other running peers are a majority of each partition's owners, old and new."""
        up = {peer.id for peer in self._cluster.peers if peer.running and peer not in without}
        epoch = self._cluster.epoch
        owner_sets = {*epoch.table.all_owners, *(epoch.previous or epoch.table).all_owners}
        return all(2 * len(up.intersection(owners)) > len(owners) for owners in owner_sets)

    def _has_two_machines(self, without: Sequence[SimPeer]) -> bool:
        """Whether the other owners of each partition are on two machines, as an upload may need."""
        epoch, away = self._cluster.epoch, {peer.id for peer in without}
        zones = {member.id: member.zone for member in epoch.everybody}
        return all(
            len({zones[owner] for owner in set(owners) - away}) > 1 for owners in set(epoch.table.all_owners)
        )

    async def watch(self) -> None:
        """A change of the ring can give a struck machine the majority of a partition. Nothing is promised then.

        Nor for a peer whose join is aborted and repeated: it must give up its open uploads (ATTEMPT-4).
        """
        while True:
            in_ring = {member.id for member in self._cluster.epoch.everybody}
            outside = (peer for peer in self._cluster.peers if peer.id not in in_ring)
            self._outside_ring_s |= dict.fromkeys(outside, self._cluster.loop.time())
            self._look_at_outage()
            await asyncio.sleep(LOOK_EVERY_S)

    def _look_at_outage(self) -> None:
        away = self._struck if self._paused is None else [self._paused]
        if away and not self.has_majorities(away):
            self._no_majority_s = self._cluster.loop.time()
        if away and not self._has_two_machines(away):
            self._one_machine_s = self._cluster.loop.time()

    def check(self, peer: SimPeer, begun_s: float, error: AtollError | None) -> None:
        """Judge a request that has just ended. One that starves ends with an error, too: its client gives up."""
        cluster = self._cluster
        if error is not None and error.status >= 500:  # the outage may have begun since the last look
            self._look_at_outage()
        excused_until_s = max(self._no_majority_s, self._struck_until_s.get(peer, -math.inf))
        has_left = peer.replica is None or not peer.replica.is_member
        has_left |= begun_s <= self._outside_ring_s.get(peer, -math.inf)
        if has_left or begun_s <= excused_until_s + LOOK_EVERY_S:
            return
        if peer is self._paused and (isinstance(error, Gone) or str(error).startswith(AFTER_A_STALL)):
            return
        if str(error).startswith("too few machines") and begun_s <= self._one_machine_s + LOOK_EVERY_S:
            return
        cluster.story.safeguards["served during an outage"] += bool(self._struck) and error is None
        is_failure = error is not None and (error.status >= 500 or error.code == "ConditionalRequestConflict")
        if error is not None and is_failure and error.code not in self.allowed_codes:
            times = f"{begun_s:.3f} to {cluster.loop.time():.3f}"
            cluster.failures.append(f"P9 broken through {peer.name}, {times}: {error.code}: {error}")
