"""Judges, in runs with a code, that `status` says "whole" only if it is so (P7).

The real judges of `peer.status` get every running peer's report. What they cannot know is not held against them: damage
that no read or scrub has met, and the hints that a coordinator had only in memory when it crashed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import cast

from peer.membership.service import MemberView
from peer.replication.chunks.rows import chunk_key, chunk_partition
from peer.replication.fragments.names import COPY
from peer.replication.replica import Replica
from peer.reports.report import Report
from peer.status.members import Snapshot
from peer.status.verdict.health import Partitions
from peer.status.verdict.redundancy import Redundancy
from tools.lab.sim.cluster.holdings import places
from tools.lab.sim.cluster.peers import Cluster, SimPeer
from tools.lab.sim.faults.survival import named_attempts
from tools.lab.sim.objects.margins import Margins
from tools.lab.sim.objects.whole_peer import Store

LOOK_EVERY_S = 1.0
STRAGGLE_S = 10.0
"""After an acknowledgement, the other holders may take so long to answer or to get a hint."""


class Wholeness:
    def __init__(self, cluster: Cluster, stores: Mapping[str, Store], margins: Margins) -> None:
        self._cluster, self._stores, self._margins = cluster, stores, margins

    async def run(self) -> None:
        """Look until cancelled."""
        while True:
            await asyncio.sleep(LOOK_EVERY_S)
            self.look()

    def look(self) -> None:
        """Add a failure if a peer with the newest epoch would say "whole" although a fragment is missing."""
        cluster, epoch = self._cluster, self._cluster.newest()
        up = {
            peer: peer.replica
            for peer in cluster.peers
            if peer.replica and peer.env and peer.serving and not peer.env.paused
        }
        judge = next(
            (replica for replica in up.values() if replica.epoch == epoch and replica.is_member), None
        )
        if epoch is None or epoch.seats is None or judge is None or not self._says_whole(judge, up):
            return
        cluster.story.safeguards["said whole"] += 1
        named, before_s = named_attempts(cluster.peers), cluster.loop.time() - STRAGGLE_S
        for (name, attempt), (by, start, at_s) in self._margins.acknowledged.items():
            if (
                attempt not in named
                or at_s > before_s
                or not (by in up and by.starts == start)
                or self._margins.is_dead(attempt)
            ):
                continue
            held = {(peer.id, form) for peer, form in self._margins.beside((name, attempt))}
            partition = chunk_partition(chunk_key(name, epoch.partition_power))
            lacking = places(epoch, partition, True) - held
            if lacking and not any(form == COPY for _, form in held):
                whom = ", ".join(sorted(cluster.names.get(one or "", "a vacant seat") for one, _ in lacking))
                cluster.failures.append(
                    f"P7 broken at {cluster.loop.time():.3f}: status says whole, but {whom} lacks chunk {name.hex()[:8]}"
                )
                return

    def _says_whole(self, judge: Replica, up: Mapping[SimPeer, Replica]) -> bool:
        epoch = judge.epoch
        infos = {
            peer.id: _report(self._stores[peer.name], replica)
            for peer, replica in up.items()
            if epoch.member(peer.id) is not None
        }
        views = {peer.id: _view(peer, replica) for peer, replica in up.items()}
        snapshot = Snapshot(epoch, judge.me, views, infos, infos.keys(), (), {})
        coded = Partitions(judge.owners_of).coded(snapshot)
        return Redundancy(snapshot, coded).to_map()["whole"]


def _report(store: Store, replica: Replica) -> Report:
    return cast(Report, {"healing": store.healing.info(), "replication": {"epoch_tag": replica.tag}})


def _view(peer: SimPeer, replica: Replica) -> MemberView:
    one, epoch = peer.member, replica.epoch
    return MemberView(
        one.id, one.name, one.host, one.peer_port, one.s3_port, one.api_port, "alive", 0, "", epoch.format_level,
        epoch.order, frozenset(), 0.0, peer.starts,
    )  # fmt: skip
