"""Erasure coding: the cluster's space and margins under a code, this peer's fragments, and its coder."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from peer.metrics.families import Families, counters, each, gauge, gauges
from peer.state.records import Coding
from peer.state.report import HealingReport
from peer.status.coding import CODER
from ring.code import Code

CODER_EVENTS: Final = ("encoded", "decoded", "forwarded", "copied")


def of_cluster(code: Code | None, told: Coding | None) -> Families:
    """Only the first family has samples without a code."""
    yield gauges(
        "atoll_ring_code_fragments", "Fragments of a large chunk, `data` and `parity`; 0 without a code.", ["role"],
        each({"data": code.k if code else 0, "parity": code.m if code else 0}),
    )  # fmt: skip
    space: dict[str, int] = {}
    partitions: dict[str, int] = {}
    losses: dict[str, int | None] = {}
    if told is not None:
        space = {"raw": told["raw_bytes"], "usable": told["usable_bytes"], "used": told["used_bytes"]}
        partitions = {"unreadable": told["unreadable"], "as_copies": told["as_copies"]}
        losses = {"disks": told["survives_disks"], "machines": told["survives_machines"]}
    yield gauges(
        "atoll_coding_space_bytes", "The cluster's `raw` and `usable` space, and how much of the latter is `used`.",
        ["space"], each(space),
    )  # fmt: skip
    yield gauges(
        "atoll_coding_partitions",
        "Partitions with fewer than k living holders (`unreadable`), and those whose new data is stored `as_copies`.",
        ["state"], each(partitions),
    )  # fmt: skip
    yield gauges(
        "atoll_coding_survived_losses",
        "How many more `disks`, or `machines`, may be lost for good without any byte; absent while that is not known.",
        ["of"], each({of: many for of, many in losses.items() if many is not None}),
    )  # fmt: skip


def of_peer(healing: HealingReport, counts: Mapping[str, int]) -> Families:
    """`counts` are those of the store of fragments."""
    told = healing.get("coding")
    yield gauge(
        "atoll_fragments_held_bytes", "Bytes of the fragments on this peer.", told["holds"] if told else 0
    )
    yield counters(
        "atoll_fragment_events", "What happened to the fragments that this peer holds.", ["event"],
        each({name: count for name, count in counts.items() if not name.endswith("_bytes")}),
    )  # fmt: skip
    yield gauges(
        "atoll_coder_waiting_bytes", "Bytes of `copies` and `fragments` on this peer that are to get another form or place.",
        ["form"], each({"copies": told["copy_bytes"] if told else 0, "fragments": told["fragment_bytes"] if told else 0}),
    )  # fmt: skip
    detail = next((one["detail"] for one in healing["workers"] if one["name"] == CODER), {})
    yield counters(
        "atoll_coder_events", "What the coder of this peer did with chunks and fragments.", ["event"],
        each({name: detail.get(name, 0) for name in CODER_EVENTS}),
    )  # fmt: skip
