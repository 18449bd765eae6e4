"""Completes hand-written answers of the API with the judgements that a peer adds."""

from collections.abc import Mapping
from typing import Any

from peer.health.status.faults.codes import CODES, Headline, HealthCode
from peer.health.status.faults.fault import Fault, Words
from peer.health.status.faults.tolerance import NoFailuresTolerated
from peer.health.status.standing import with_standing
from peer.health.status.summary.build import summarize
from peer.health.status.summary.facts import Doubts, Facts

USUAL = {
    "peer": {"uptime_s": 3600.0},
    "epoch": {"kind": "final"},
    "redundancy": {
        "whole": True,
        "lacking": 0,
        "objects": 0,
        "left_s": None,
        "message": "Every object has its 3 copies.",
    },
}
USUAL_NODE = {
    "ring": "active",
    "zone": "",
    "self": False,
    "whole": True,
    "partitions": 1,
    "last_heard_s": None,
    "flags": [],
}


class Written(Fault):
    """Stands for a fault that a test has written as a `Reason`."""

    code: str  # type: ignore[misc]
    text: str

    def words(self) -> Words:
        return Words(self.text)

    @property
    def headline(self) -> Headline:
        return CODES.get(self.code, HealthCode()).headline


def _fault(written: Any) -> Fault:
    if isinstance(written, Fault):
        return written
    return Written(written["code"], written["message"], node=written.get("node", ""))


def as_sent(cluster: Mapping[str, Any], *, paused: bool = False, **changes: Any) -> Any:
    """The answer of GET /v1/cluster with the nodes' standings and the summary, which replace any that it has.

    Its reasons and warnings may be records or faults. `changes` are further fields of `Facts`.
    """
    reasons, warnings = (list(map(_fault, cluster.get(key, ()))) for key in ("reasons", "warnings"))
    is_warned = any(warning.code == NoFailuresTolerated.code for warning in warnings)
    if cluster["tolerates"] == 0 and cluster["verdict"] != "unavailable" and not is_warned:
        warnings.append(NoFailuresTolerated())
    sent = {
        "losses": {"objects": 0, "checking": False, "scrubbed": None},
        **cluster,
        "reasons": [reason.to_record() for reason in reasons],
        "warnings": [warning.to_record() for warning in warnings],
        "nodes": list(map(with_standing, cluster["nodes"])),
    }
    complete: Any = sent | {key: usual | sent.get(key, {}) for key, usual in USUAL.items()}
    complete["nodes"] = [USUAL_NODE | node for node in sent["nodes"]]
    usual_facts = {
        "doubts": Doubts(overdue=(), is_backup_unchecked=False, link=None),
        "refused_writes": "none",
        "paused_workers": ["scrub"] if paused else [],
        "is_drill": False,
        "loss_limit": "",
    }
    facts = Facts(cluster=complete, reasons=reasons, warnings=warnings, **usual_facts | changes)
    return sent | {"summary": summarize(facts)}
