"""Judges that `status` says "whole" of coded data, and that a machine may fail, only if it is so (P7).

The real judges of `peer.health.status` get every running peer's report. What they cannot know is not held against them:
damage that no read or scrub has met, and for NOTICE_S the hints that a coordinator had only in memory when it crashed.
"""

import asyncio
from collections.abc import Mapping
from typing import cast

from peer.base.reports.report import Report
from peer.health.status.members import Snapshot
from peer.health.status.verdict.assessment import Partitions
from peer.health.status.verdict.health import diagnose
from peer.health.status.verdict.redundancy import Redundancy
from peer.network.membership.service import MemberView
from peer.replication.chunks.rows import chunk_key, chunk_partition
from peer.replication.fragments.names import COPY
from peer.replication.healing.antientropy import RECHECK_S
from peer.replication.replica import Replica
from ring.epoch import Epoch
from tools.lab.sim.cluster.holdings import places
from tools.lab.sim.cluster.peers import Cluster, SimPeer
from tools.lab.sim.faults.survival import named_attempts
from tools.lab.sim.objects.margins import Margins, Reference
from tools.lab.sim.objects.whole_peer import Store

LOOK_EVERY_S = 1.0
STRAGGLE_S = 10.0
"""After an acknowledgement, the other holders may take so long to answer or to get a hint."""
NOTICE_S = STRAGGLE_S + RECHECK_S
"""After a coordinator has stopped or restarted, the others may take so long to hear of it, and to compare."""


class Wholeness:
    def __init__(self, cluster: Cluster, stores: Mapping[str, Store], margins: Margins) -> None:
        self._cluster, self._stores, self._margins = cluster, stores, margins
        self._states: dict[SimPeer, tuple[tuple[bool, int], float]] = {}
        """By peer: whether it is up and how often it has started, and since when."""

    async def run(self) -> None:
        """Look until cancelled."""
        while True:
            await asyncio.sleep(LOOK_EVERY_S)
            self.look()

    def look(self) -> None:
        """Add a failure if a peer with the newest epoch would promise more than the disks have."""
        cluster, up = self._cluster, _up(self._cluster)
        for peer in cluster.peers:
            state = peer in up, peer.starts
            if peer not in self._states or self._states[peer][0] != state:
                self._states[peer] = state, cluster.loop.time()
        judge = _judge(cluster, up)
        if judge is None:
            return
        snapshot, partitions = snapshot_of(judge, up, self._stores), Partitions(judge.owners_of)
        coded = partitions.coded(snapshot)
        if snapshot.epoch.seats is not None and Redundancy(snapshot, coded).to_map()["whole"]:
            self._judge_whole(snapshot.epoch)
        heads = snapshot.reach.margin(partitions.spread(snapshot.epoch), snapshot.lacking_or_spreading)
        if (machines := (coded.margin(heads) if coded else heads).machines) > 0:
            self._judge_machines(machines)
        elif _implies_that_a_machine_may_fail(snapshot, partitions):
            self._judge_machines(1)

    def _named(self) -> list[Reference]:
        named, margins = named_attempts(self._cluster.peers), self._margins
        return [one for one in margins.acknowledged if one[1] in named and not margins.is_dead(one[1])]

    def _judge_machines(self, machines: int) -> None:
        cluster = self._cluster
        cluster.story.safeguards["said a machine may fail"] += 1
        for reference in self._named():
            if not self._margins.survives_machines(reference, machines):
                self._margins.broken(f"status says that {machines} machines may fail", reference)
                return

    def _judge_whole(self, epoch: Epoch) -> None:
        cluster = self._cluster
        cluster.story.safeguards["said whole"] += 1
        for name, attempt in self._named():
            by, start, at_s = self._margins.acknowledged[name, attempt]
            state, since_s = self._states[by]
            now_s = cluster.loop.time()
            if now_s < at_s + STRAGGLE_S or (state != (True, start) and now_s < since_s + NOTICE_S):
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


def reasons_of_status(cluster: Cluster, stores: Mapping[str, Store]) -> list[str]:
    """Why status is not healthy. That the cluster is too small for its replicas does not count."""
    up = _up(cluster)
    judge = _judge(cluster, up)
    if judge is None:
        return ["no member with the newest epoch serves"]
    diagnosis = diagnose(snapshot_of(judge, up, stores), Partitions(judge.owners_of), ())
    return [reason.message for reason in diagnosis.reasons if reason.code != "too_few_peers"]


def _up(cluster: Cluster) -> dict[SimPeer, Replica]:
    return {
        peer: peer.replica
        for peer in cluster.peers
        if peer.replica and peer.env and peer.serving and not peer.env.paused
    }


def _judge(cluster: Cluster, up: Mapping[SimPeer, Replica]) -> Replica | None:
    epoch = cluster.newest()
    return next((replica for replica in up.values() if replica.epoch == epoch and replica.is_member), None)


def snapshot_of(judge: Replica, up: Mapping[SimPeer, Replica], stores: Mapping[str, Store]) -> Snapshot:
    epoch = judge.epoch
    infos = {
        peer.id: _report(stores[peer.name], replica)
        for peer, replica in up.items()
        if epoch.member(peer.id) is not None
    }
    views = {peer.id: _view(peer, replica) for peer, replica in up.items()}
    return Snapshot(epoch, judge.me, views, infos, infos.keys(), (), {})


def _implies_that_a_machine_may_fail(snapshot: Snapshot, partitions: Partitions) -> bool:
    """Whether status lists several machines, lets a disk fail, and does not warn that a machine is needed."""
    if not snapshot.by_machine or len(partitions.spread(snapshot.epoch).machines) < 2:
        return False
    diagnosis = diagnose(snapshot, partitions, ())
    return diagnosis.tolerates > 0 and all(one.code != "no_machine_may_fail" for one in diagnosis.warnings)


def _report(store: Store, replica: Replica) -> Report:
    return cast(Report, {"healing": store.healing.info(), "replication": {"epoch_tag": replica.tag}})


def _view(peer: SimPeer, replica: Replica) -> MemberView:
    one, epoch = peer.member, replica.epoch
    return MemberView(
        one.id, one.name, one.host, one.peer_port, one.s3_port, one.api_port, "alive", 0, "", epoch.format_level,
        epoch.order, frozenset(), 0.0, peer.starts,
    )  # fmt: skip
