"""All that the summary is made from, and the conclusions that several of its parts need."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final, NamedTuple

from peer.base.reports import cluster_status
from peer.base.reports.cluster_status import RECHECKING
from peer.base.reports.node_status import full_database_disk
from peer.base.reports.records import ClusterFacts, Node
from peer.health.status.faults.disks import DiskSlow
from peer.health.status.faults.fault import Fault
from peer.health.status.faults.security import CertificateFault, MissingKey
from peer.health.status.faults.services import UnfinishedRestore
from peer.health.status.starts import START_CODES, is_just_after_start
from peer.health.status.summary import naming
from peer.health.status.tolerance.refused_writes import Refused

TOO_FEW_CODES: Final = frozenset({"too_few_peers", "seats_vacant"})
LOW_TOLERANCE_CODES: Final = TOO_FEW_CODES | {"no_machine_may_fail", "no_failures_tolerated"}
NO_WRITE_FLAGS: Final = frozenset({"full", "read-only"})


class Doubts(NamedTuple):
    """What is no fault yet, but may turn out to be one. Each doubt makes an answer "Not known"."""

    overdue: Sequence[str]
    """The machines or disks that are needed and do not answer, although gossip has not declared them dead."""
    is_backup_unchecked: bool
    """Whether a backup may yet show that the disks are older than it is."""
    link: tuple[str, str] | None
    """The ends of a network link that may be cut."""


@dataclass(frozen=True, kw_only=True)
class Facts:
    cluster: ClusterFacts
    """The figures of the answer to GET /v1/cluster. Read its faults from the next two fields."""
    reasons: Sequence[Fault]
    warnings: Sequence[Fault]
    doubts: Doubts
    refused_writes: Refused
    paused_workers: Collection[str]
    is_drill: bool
    """Whether the cluster only rehearses a restore from a backup."""
    loss_limit: str
    """A clause such as "only 1 disk may be lost for good", if more than that may be down for a while; otherwise ""."""

    @property
    def nodes(self) -> list[Node]:
        return self.cluster["nodes"]

    @property
    def is_by_machine(self) -> bool:
        return "machines" in self.cluster

    # --- faults

    @cached_property
    def faults(self) -> list[Fault]:
        return [*self.reasons, *self.warnings]

    @cached_property
    def reason_codes(self) -> set[str]:
        return {reason.code for reason in self.reasons}

    @cached_property
    def warning_codes(self) -> set[str]:
        return {warning.code for warning in self.warnings}

    @cached_property
    def codes_with_steps(self) -> set[str]:
        return {fault.code for fault in self.faults if fault.steps}

    def reason(self, code: str) -> Fault | None:
        """The first reason with this code. Warnings do not count."""
        return next((reason for reason in self.reasons if reason.code == code), None)

    def has_reason_with_case(self, case: str) -> bool:
        return any(reason.case == case for reason in self.reasons)

    @property
    def is_rechecking(self) -> bool:
        """Whether the damaged objects were last checked before a peer started, which may have brought them back."""
        return self.has_reason_with_case(RECHECKING)

    @cached_property
    def unfinished_restore(self) -> UnfinishedRestore | None:
        return next((fault for fault in self.faults if isinstance(fault, UnfinishedRestore)), None)

    @cached_property
    def missing_key(self) -> MissingKey | None:
        return next((fault for fault in self.faults if isinstance(fault, MissingKey)), None)

    # --- the data

    @property
    def is_unavailable(self) -> bool:
        """Whether at least some data cannot be reached."""
        return self.cluster["partitions"]["unavailable"] > 0

    @property
    def is_offline(self) -> bool:
        """Whether no request at all can be served."""
        partitions = self.cluster["partitions"]
        # A partition that is unavailable only for lack of fragments keeps its majority, and still serves small objects.
        has_no_majority = not self.reason_codes.isdisjoint(("no_quorum", "cut_off"))
        return partitions["unavailable"] == partitions["total"] and has_no_majority

    @cached_property
    def is_only_moving(self) -> bool:
        """Whether a planned move is all that makes the cluster degraded."""
        return cluster_status.is_only_moving(self.cluster)

    @property
    def has_fragments(self) -> bool:
        return "coding" in self.cluster

    @property
    def is_tolerance_unknown(self) -> bool:
        """Whether it is unknown how many peers may fail, because erasure-coded fragments may not be in their places."""
        return self.has_fragments and self.cluster["coding"]["survives_disks"] is None

    @property
    def is_checking_for_losses(self) -> bool:
        return self.cluster["losses"]["checking"]

    # --- peers that are down

    @cached_property
    def dead_machines(self) -> list[str]:
        machines = self.cluster["machines"]["each"] if self.is_by_machine else []
        return [machine["name"] for machine in machines if machine["down"]]

    @cached_property
    def down_for_s(self) -> dict[str, float | None]:
        """The dead machines and then the other disks or peers that are down, with the seconds since their last contact."""
        if self.is_only_moving:  # a peer that is about to join is not down
            return {}
        durations: dict[str, float | None] = dict.fromkeys(self.dead_machines)
        for node in self.nodes:
            # A suspect whose copies do not count may be what makes the cluster unavailable.
            is_missed = (
                self.cluster["verdict"] == "unavailable" and node["state"] == "suspect" and not node["whole"]
            )
            if node["standing"]["down"] or is_missed:
                name = node["zone"] if node["zone"] in self.dead_machines else naming.disk_name(node)
                known_s = [seconds for seconds in (durations.get(name), node["last_heard_s"]) if seconds]
                # For a machine, the latest contact with any of its peers counts.
                durations[name] = min(known_s, default=None)
        return durations

    @property
    def down(self) -> list[str]:
        return list(self.down_for_s)

    @cached_property
    def may_be_starting(self) -> bool:
        """Whether members are missing, but gossip has never heard of any of them."""
        return cluster_status.may_be_starting(self.cluster)

    @property
    def has_just_started(self) -> bool:
        return is_just_after_start(self.cluster["peer"]["uptime_s"])

    @property
    def is_starting(self) -> bool:
        """Whether data is unavailable only because this peer has just started, and has not heard of enough others."""
        if self.cluster["verdict"] != "unavailable" or not self.may_be_starting:
            return False
        own_names = {name for node in self.nodes if node["self"] for name in (node["name"], node["zone"])}
        # The join of another member, which may be the one that is not heard of, has its own advice.
        other_joins = self.cluster["epoch"]["kind"] == "joint" and own_names.isdisjoint(self.joining)
        return not other_joins and self.has_just_started and self.reason_codes <= START_CODES

    # --- peers that run

    @property
    def joining(self) -> list[str]:
        return self.cluster.get("joining", [])

    @property
    def leaving(self) -> list[str]:
        return self.cluster.get("leaving", [])

    @cached_property
    def hanging_peers(self) -> list[str]:
        """The peers whose disk does not answer at all."""
        return [fault.node for fault in self.warnings if isinstance(fault, DiskSlow) and fault.hangs]

    @cached_property
    def unwritable_peers(self) -> list[str]:
        """The peers whose disk is full or read-only."""
        return [node["name"] for node in self.nodes if NO_WRITE_FLAGS.intersection(node["flags"])]

    @property
    def unwritable_disks(self) -> list[str]:
        """The names of their disks. Where only the disk of the database is full, that one is named."""
        full = {
            node["name"]: f"{path} on {node['zone']}"
            for node in self.nodes
            if (path := full_database_disk(node))
        }
        return naming.disks(self.cluster, [full.get(peer, peer) for peer in self.unwritable_peers])

    @property
    def failing_writes(self) -> Refused:
        """Which writes to show as refused: none, unless a full, read-only or hanging disk can be named as the cause."""
        return self.refused_writes if self.unwritable_peers or self.hanging_peers else "none"

    @cached_property
    def untrusted_peers(self) -> list[str]:
        """The running peers whose TLS certificate clients refuse."""
        refused = {
            fault.who for fault in self.faults if isinstance(fault, CertificateFault) and fault.is_refused
        }
        return [
            node["name"] for node in self._running if not refused.isdisjoint((node["name"], node["zone"]))
        ]

    @property
    def trusted_peers(self) -> list[str]:
        """The other running peers."""
        return [node["name"] for node in self._running if node["name"] not in self.untrusted_peers]

    @property
    def _running(self) -> list[Node]:
        return [node for node in self.nodes if not node["standing"]["down"]]

    # --- what may be stopped

    @cached_property
    def stoppable_machines(self) -> list[str]:
        """The running machines that hold data and may be stopped, though only one at a time."""
        if not self.is_by_machine:
            return []
        owning = {node["zone"] for node in self.nodes if node["partitions"]}
        return [
            machine["name"]
            for machine in self.cluster["machines"]["each"]
            if machine["may_fail"] and not machine["down"] and machine["name"] in owning
        ]

    @property
    def needed_machines(self) -> list[str]:
        """The running machines that must not fail, if another one may. Otherwise there is no need to name them."""
        if not self.stoppable_machines:
            return []
        machines = self.cluster["machines"]["each"]
        return [machine["name"] for machine in machines if not (machine["may_fail"] or machine["down"])]

    @property
    def has_shared_disk(self) -> bool:
        """Whether some of the disks that `tolerates` counts are only folders on one disk."""
        return any(note["code"] == "shared_disk" for note in self.cluster.get("notes", []))
