"""Erasure coding: the cluster's space and margins under a code, and this peer's fragments."""

from peer.base.reports.records import Coding
from peer.base.reports.report import HealingReport
from peer.gateway.metrics.families import Families, gauge, gauges
from ring.code import Code


def of_cluster(code: Code | None, told: Coding | None) -> Families:
    """Only the first family has samples without a code."""
    yield gauges(
        "atoll_ring_code_fragments", "Fragments of a large chunk, `data` and `parity`; 0 without a code.", ["role"],
        {"data": code.k if code else 0, "parity": code.m if code else 0},
    )  # fmt: skip
    space: dict[str, int] = {}
    losses: dict[str, int | None] = {}
    if told is not None:
        space = {"raw": told["raw_bytes"], "usable": told["usable_bytes"], "used": told["used_bytes"]}
        losses = {"disks": told["survives_disks"], "machines": told["survives_machines"]}
    yield gauges(
        "atoll_coding_space_bytes", "The cluster's `raw` and `usable` space, and how much of the latter is `used`.",
        ["space"], space,
    )  # fmt: skip
    yield gauges(
        "atoll_coding_survived_losses",
        "How many more `disks`, or `machines`, may be lost for good while clients go on; absent while that is not known.",
        ["of"], {of: many for of, many in losses.items() if many is not None},
    )  # fmt: skip


def of_peer(healing: HealingReport) -> Families:
    told = healing.get("coding")
    yield gauge(
        "atoll_fragments_held_bytes",
        "Bytes of the fragments on this peer.",
        told["held_bytes"] if told else 0,
    )
    yield gauges(
        "atoll_coder_waiting_bytes", "Bytes of `copies` and `fragments` on this peer that are to get another form or place.",
        ["form"], {"copies": told["copy_bytes"] if told else 0, "fragments": told["moving_bytes"] if told else 0},
    )  # fmt: skip
