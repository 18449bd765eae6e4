"""Assembles the answer of /v1/cluster, which `atoll status` and the web UI show.

The answer has *facts*, such as health, nodes and free space, and a *summary* of them in plain words.
"""

from typing import cast

from peer.base.reports import node_status, records
from peer.base.reports.cluster_status import RECHECKING
from peer.base.times import iso_time
from peer.health.status import distances, precautions
from peer.health.status.capacity import database_disks, explain, memory, room, shortage
from peer.health.status.faults.advice import advice, for_services
from peer.health.status.members import Snapshot
from peer.health.status.placement.ringview import RingView, epoch_of
from peer.health.status.summary.build import summarize
from peer.health.status.summary.facts import Doubts, Facts
from peer.health.status.timeline import growth
from peer.health.status.tolerance.links import doubted_link
from peer.health.status.tolerance.refused_writes import Refused, refused_writes
from peer.health.status.tolerance.shared_rows import shared_disk_notes
from peer.health.status.tolerance.spread import permanent_loss_remark
from peer.health.status.verdict import machines, peer_remedies
from peer.health.status.verdict.assessment import Partitions
from peer.health.status.verdict.health import Diagnosis
from peer.health.status.verdict.keyless import Keyless
from peer.health.status.verdict.losses import backup_may_be_newer, losses
from peer.health.status.verdict.missing import are_all_removable
from peer.health.status.verdict.redundancy import Redundancy
from peer.replication.replica import Replica


class Overview:
    """Builds one answer. `partitions` counts the partitions that are available, or would be without some members."""

    def __init__(self, snapshot: Snapshot, partitions: Partitions, replica: Replica, ring: RingView) -> None:
        self._ring = ring
        self._snapshot = snapshot
        self._partitions = partitions
        self._replica = replica
        self._fragments = partitions.coded(snapshot)
        """Knows which failures the fragments of erasure-coded data survive. None if all data is stored as copies."""
        self._down = snapshot.non_voting

    def build(
        self, diagnosis: Diagnosis, peer: records.AnsweringPeer, nodes: list[records.Node], *, named: bool
    ) -> records.Cluster:
        """`peer` is the peer that answers. With `named`, the answer has the name of the first damaged object."""
        snapshot = self._snapshot
        facts = self._basic_facts(diagnosis, peer, nodes, named=named)
        if snapshot.by_machine:
            facts["machines"] = self._machine_facts(nodes)
        refused = refused_writes(snapshot, self._partitions, self._replica)
        free = self._free_space(nodes, refused)
        if free and facts["verdict"] != "unavailable":
            facts["room"] = growth.with_forecast(free, snapshot, self._replica.env.wall_us() // 1_000_000)
        _add_details(facts, snapshot)
        summary = summarize(self._facts_for_summary(facts, diagnosis, refused))
        return cast(records.Cluster, {**facts, "summary": summary})

    # --- the facts

    def _basic_facts(
        self, diagnosis: Diagnosis, peer: records.AnsweringPeer, nodes: list[records.Node], *, named: bool
    ) -> records.ClusterFacts:
        snapshot, epoch = self._snapshot, self._snapshot.epoch  # the present version of the ring
        can_remove_dead_members = are_all_removable(diagnosis.reasons)
        redundancy = Redundancy(snapshot, self._fragments, can_remove_dead_members, self._ring)
        facts: records.ClusterFacts = {
            "cluster_id": epoch.cluster_id,
            "time": iso_time(self._replica.env.wall_us()),
            "peer": peer,
            **diagnosis.to_record(),  # type: ignore[typeddict-item]
            "redundancy": redundancy.to_map(),
            "losses": losses(snapshot, named=named),
            "epoch": epoch_of(epoch),
            "replicas": epoch.replicas,
            "partition_power": epoch.partition_power,
            "chunk_bytes": epoch.chunk_bytes,
            "format_level": epoch.format_level,
            "upgrade_to": snapshot.upgrade_to,  # a higher format level that is possible
            "nodes": nodes,
            "add_machine": advice(peer_remedies.add_machine(snapshot)).remedy,  # how to add one, in words
        }
        if pending_level := snapshot.pending_level:
            facts["pending_level"] = pending_level
        # While a member is dead, it may still have the data of the damaged objects.
        if facts["losses"]["objects"] and not snapshot.dead:
            facts["redundancy"]["message"] = (
                "Some objects were damaged, and are being checked again."
                if any(reason.case == RECHECKING for reason in diagnosis.reasons)
                else "Some objects are damaged, and no peer can repair them."
            )
        return facts

    def _machine_facts(self, nodes: list[records.Node]) -> records.Machines:
        """The machines, and how many of them may fail before reads do ("tolerates"), and before writes do.

        A number is -1 if some partition has no majority even now. It allows for cut network links.
        """
        snapshot = self._snapshot
        placement = self._partitions.spread(snapshot.epoch)  # which machines store each partition
        may_lack_data = snapshot.lacking_or_spreading
        read_margin = snapshot.reach.margin(placement, unusable=may_lack_data)
        if self._fragments:  # each chunk must also keep enough fragments
            read_margin = self._fragments.margin(read_margin)
        # If only some machines have the master key of the encrypted buckets, one of those must keep running, too.
        may_fail = Keyless(snapshot).spare_machines(limit=read_margin.machines)
        cannot_write = self._down | snapshot.read_only | snapshot.full
        write_margin = snapshot.reach.margin(placement, unusable=cannot_write)
        return {
            "each": machines.machine_states(snapshot, placement, nodes, self._fragments),
            "tolerates": max(0, may_fail),
            "tolerates_writing": write_margin.machines,  # -1 is kept: it tells clients that writes fail already
        }

    def _free_space(self, nodes: list[records.Node], refused: Refused) -> records.Room | None:
        """How much more the cluster can store, with a remedy if a disk is filling up; None if that is unknown.

        `refused` says which writes fail now because disks are full or faulty.
        """
        snapshot = self._snapshot
        unusable = self._down | snapshot.read_only
        free = room.of_cluster(snapshot.epoch, shortage.free_after_moves(snapshot), unusable)
        if not free:
            return None
        free = database_disks.limit_room(snapshot, free)
        if free["bytes"] and refused != "none":
            free = {"bytes": 0, "message": "no room for more: too few disks take writes"}
        is_filling = any(
            node["standing"]["space"] in (node_status.CAUTION, node_status.URGENT) for node in nodes
        )
        if is_filling and (steps := shortage.steps_for_room(snapshot)):
            # The commands differ on machines where `atoll setup` has installed Atoll as a system service.
            free["remedy"] = advice(*for_services(steps, snapshot.setup_machines)).remedy
        return free

    # --- the summary

    def _facts_for_summary(
        self, cluster: records.ClusterFacts, diagnosis: Diagnosis, refused: Refused
    ) -> Facts:
        snapshot = self._snapshot
        return Facts(
            cluster=cluster,
            reasons=diagnosis.reasons,
            warnings=diagnosis.warnings,
            doubts=Doubts(
                overdue=snapshot.display_names(self._overdue_and_needed()),
                is_backup_unchecked=backup_may_be_newer(snapshot),
                link=doubted_link(snapshot),
            ),
            refused_writes=refused,
            paused_workers=snapshot.paused_workers,
            is_drill=snapshot.is_drill,
            loss_limit=self._limit_on_permanent_losses(may_fail=diagnosis.tolerates),
        )

    def _limit_on_permanent_losses(self, may_fail: int) -> str:
        """A clause such as "only 1 disk may be lost for good"; "" unless that number is less than `may_fail`.

        `may_fail` members may be down for a while. But to replace lost ones, enough must be left to agree on a new ring.
        """
        snapshot = self._snapshot
        if self._fragments:  # the facts about the erasure code have a clause of their own
            return ""
        if snapshot.is_mirror:  # the cluster is two disks of one machine, and each can continue alone
            return ""
        noun = "disk" if snapshot.by_machine else "peer"
        return permanent_loss_remark(snapshot.epoch, self._down, may_fail, noun)

    def _overdue_and_needed(self) -> set[str]:
        """The members that are probably down or out of reach, if some data is unavailable without them; otherwise none.

        Suppose that a machine at another site has just failed. Gossip takes long to declare a distant member dead. But the
        last poll gave it extra time for the distance, and it still did not answer: it is `silent`.
        A near member counts only if the link to it is in doubt as well, because it may merely be busy.
        """
        snapshot = self._snapshot
        is_distant = self._replica.preference.is_far
        doubted = {target for _, target in snapshot.reach_with_doubts.cuts}
        overdue = {id for id in snapshot.silent if is_distant(id) or id in doubted} - snapshot.dead
        if not overdue:
            return set()
        counts, _ = self._partitions.count(snapshot, gone=overdue, coded=self._fragments)
        return overdue if counts["unavailable"] else set()


def _add_details(facts: records.ClusterFacts, snapshot: Snapshot) -> None:
    """Add the use of space, and the keys that are present only if there is something to show."""
    facts["space"], notes = explain.describe_space(snapshot)
    if joining := machines.joining(snapshot):
        facts["joining"] = joining
    if leaving := machines.leaving(snapshot):
        facts["leaving"] = leaving
    if round_trips := distances.between_machines(snapshot):
        facts["round_trips"] = round_trips
    if snapshot.backups:
        facts["backups"] = [backup.summary() for backup in snapshot.backups]
    if alerts := precautions.alert_summary(snapshot):
        facts["alerts"] = alerts
    if facts["verdict"] == "healthy":
        notes += precautions.missing_precaution_notes(snapshot)
    notes += memory.memory_notes(snapshot) + precautions.former_database_notes(snapshot)
    if facts["tolerates"] and "machines" in facts and not facts["machines"]["tolerates"]:
        notes += shared_disk_notes(snapshot)  # otherwise the summary would say that a disk may fail
    if notes:
        facts["notes"] = notes
