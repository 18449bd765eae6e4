"""Completes hand-written answers of the API with the judgements that a peer adds."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from peer.health.status.summary.build import with_summary

WHOLE = {
    "whole": True,
    "lacking": 0,
    "objects": 0,
    "left_s": None,
    "message": "Every object has its 3 copies.",
}


def as_sent(cluster: Mapping[str, Any], *, paused: bool = False) -> Any:
    """The answer of GET /v1/cluster with the nodes' standings and the summary, which replace any that it has."""
    facts: Any = {key: value for key, value in cluster.items() if key != "summary"}
    facts["nodes"] = [
        {key: value for key, value in node.items() if key != "standing"} for node in cluster["nodes"]
    ]
    sent = with_summary(facts | {"redundancy": WHOLE | cluster.get("redundancy", {})}, paused=paused)
    return {**cluster, **{key: sent[key] for key in ("warnings", "nodes", "summary")}}
