"""Gossip, ring and health, as this peer sees them: the numbers that `atoll status` shows."""

from collections import Counter
from typing import Final, get_args

from atoll.errors import Unavailable
from peer.base.reports.node_status import LIVING
from peer.base.reports.records import Health, State, Verdict
from peer.gateway.metrics import coding
from peer.gateway.metrics.families import Families, counters, gauge, gauges
from peer.health.status.cluster import ClusterView
from peer.health.status.local.vitals import BLOCKED, FULL, READ_ONLY, SLOW
from peer.network.membership.service import Membership
from peer.replication.replica import Replica

STATES = get_args(State)
FLAGS = (FULL, SLOW, READ_ONLY, BLOCKED)
VERDICTS = get_args(Verdict)
PARTITIONS: Final = ("full", "degraded", "unavailable")
CHECKS = ("probes", "probes_failed", "accusations", "refutations", "deaths", "pauses")


def families(replica: Replica, membership: Membership | None, view: ClusterView) -> Families:
    """The families about gossip, ring and health. Before this peer has a ring, only those about gossip."""
    yield from _gossip(replica, membership)
    try:
        verdict = view.verdict()
    except Unavailable:
        return
    yield from _ring(replica)
    yield from _verdict(verdict)
    yield from coding.of_cluster(replica.epoch.code, verdict.get("coding"))


def _gossip(replica: Replica, membership: Membership | None) -> Families:
    """Metrics of the states of the ring's members, and of the flags of those that gossip believes alive or suspects.
    Those of the failure detector come only with `membership`."""
    epoch = replica.epochs.current
    views = membership.members() if membership is not None else []
    heard = {view.id: view.state for view in views} | {replica.me: "alive"}
    members = epoch.members if epoch is not None else ()
    states = Counter(heard.get(member.id, "unknown") for member in members)
    yield gauges(
        "atoll_gossip_members",
        "Members of the ring by what this peer believes of them; it counts itself.",
        ["state"],
        {state: states[state] for state in STATES},
    )
    flags = Counter(flag for view in views if view.state in LIVING for flag in view.flags)
    yield gauges(
        "atoll_gossip_flagged_members",
        "Living members that report a full, slow or read-only disk, or a blocked event loop.",
        ["flag"],
        {flag: flags[flag] for flag in FLAGS},
    )
    if membership is not None:
        told = membership.stats()
        yield gauge(
            "atoll_gossip_health_score",
            "Lifeguard's local health score: 0 while this peer itself answers in time, up to 7.",
            told["health"],
        )
        yield counters(
            "atoll_gossip_events",
            "What the failure detector of this peer did: probes, those that failed, accusations, refutations, deaths it"
            " declared, pauses of its own that it noticed.",
            ["event"],
            {name: told[name] for name in CHECKS},
        )


def _ring(replica: Replica) -> Families:
    """Metrics of the epoch in force, and the number of partitions that this peer owns in it."""
    epoch = replica.epoch
    yield gauge(
        "atoll_ring_epoch_number",
        "Number of the epoch in force: it grows with every change of the ring.",
        epoch.number,
    )
    yield gauge(
        "atoll_ring_epoch_generation",
        "Generation of the ring: it grows with each `atoll recover epoch`.",
        epoch.generation,
    )
    yield gauge(
        "atoll_ring_joint",
        "1 while old and new owners share the ring, as data moves.",
        float(epoch.kind == "joint"),
    )
    yield gauge("atoll_ring_members", "Peers in the ring.", len(epoch.members))
    yield gauge("atoll_ring_replicas", "Copies the ring keeps of everything.", epoch.replicas)
    yield gauge(
        "atoll_ring_owned_partitions",
        "Partitions of which this peer is an owner.",
        epoch.table.partitions_of(replica.me),
    )


def _verdict(verdict: Health) -> Families:
    """Metrics of the cluster's health as this peer sees it."""
    yield gauges(
        "atoll_ring_partitions",
        "Partitions by their copies and fragments: all are there (full), enough are (degraded), or too few (unavailable).",
        ["state"],
        {state: verdict["partitions"][state] for state in PARTITIONS},
    )
    yield gauge(
        "atoll_ring_tolerated_failures",
        "How many more peers may fail before some partition loses its majority, or k holders; 0 during recoding.",
        verdict["tolerates"],
    )
    yield gauges(
        "atoll_cluster_verdict", "1 for the verdict of this peer, 0 for the others.", ["verdict"],
        {one: float(one == verdict["verdict"]) for one in VERDICTS},
    )  # fmt: skip
    told = [("reason", one["code"]) for one in verdict["reasons"]]
    told += [("warning", one["code"]) for one in verdict["warnings"]]
    yield gauges(
        "atoll_cluster_conditions",
        "Reasons and warnings by code; those that do not hold are absent.",
        ["kind", "code"],
        Counter(told).items(),
    )
