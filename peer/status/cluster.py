"""The cluster as one peer sees it: its health, members and ring. Answers /v1/cluster and most paths under it.

Gossip says which members are alive, and each member that is polled sends a *report* about itself. `ClusterView` combines
both into a `Snapshot`, and passes that to the modules that compute each part of an answer.

An *epoch* is one decided state of the ring. The ring divides all keys into *partitions*, each owned by a few members. A
member is one disk, and its *zone* is the name of its machine. The *verdict* is the overall health: healthy, degraded or
unavailable.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import cast

from peer.base.times import iso_time
from peer.errors import NotFound, Unavailable
from peer.membership.service import Membership
from peer.replication import messages
from peer.replication.replica import Replica
from peer.reports import records
from peer.reports.advice import advice, for_services
from peer.reports.report import DiskReport, Report
from peer.status import distances, node_status, precautions, restores, stopping
from peer.status.capacity import explain, room, shortage
from peer.status.members import Snapshot, in_order
from peer.status.node_status import LIVING
from peer.status.nodes import list_nodes
from peer.status.placement.ringview import RingView, epoch_of
from peer.status.poller import ReportPoller
from peer.status.reasons import hanging, lacks_master, read_only
from peer.status.timeline import growth
from peer.status.tolerance import coding, links
from peer.status.tolerance.reach import cut_from
from peer.status.tolerance.spread import permanent_loss_remark
from peer.status.tolerance.zones import RealZonesEpoch, find_strays
from peer.status.verdict import answers, machines, opinions
from peer.status.verdict.assessment import Partitions
from peer.status.verdict.health import verdict
from peer.status.verdict.keyless import Keyless
from peer.status.verdict.losses import all_answer, losses
from peer.status.verdict.redundancy import Redundancy
from ring.changes import staying
from ring.epoch import Epoch
from ring.eviction import sees_majority
from ring.members import Member
from ring.zones import Quorum

PAUSE_FACTOR, MAX_PAUSE_S = 20, 30.0
"""If computing a verdict takes T seconds, background loops compute one every PAUSE_FACTOR * T, or every MAX_PAUSE_S."""


class ClusterView:
    """Answers questions about the cluster. Most methods raise Unavailable before this peer has joined a ring.

    The async methods first poll the other peers, which takes a second if one is *silent*: alive in gossip, but not
    answering. The other methods use what is known already.

    `members()` returns the gossip service, or None before it has started. `info()` builds this peer's own report.
    """

    def __init__(
        self,
        replica: Replica,
        members: Callable[[], Membership | None],
        info: Callable[[], Report],
        version: str,
    ) -> None:
        self._replica = replica
        self._members = members
        self._own_report = info
        self.polls = ReportPoller(replica, info, self.is_living)
        self._partitions = Partitions(replica.owners_of)
        self._ring = RingView()
        self._real_zones: RealZonesEpoch | None = None
        self._version = version
        self._started_s = time.monotonic()
        self._next_verdict_s = 0.0
        self.widened_deny_buckets: Callable[[], list[str]] = list
        """Returns the buckets in whose policy a Deny applies to more requests since this peer was upgraded."""
        replica.serve(messages.Info, self.polls.on_info, votes=False)  # answer the other peers' polls

    # --- members

    def state(self, member: str) -> records.State:
        """The state in gossip: "unknown" if gossip has not seen the member since this peer started, or has forgotten it."""
        if member == self._replica.me:
            return "alive"
        members = self._members()
        view = members.get(member) if members is not None else None
        return cast(records.State, view.state) if view is not None else "unknown"

    def is_living(self, member: str) -> bool:
        return self.state(member) in LIVING

    def boot_of(self, member: str) -> int | None:
        """A living member's boot number, which changes when it restarts; None for any other member."""
        members = self._members()
        view = members.get(member) if members is not None else None
        return view.boot if view is not None and view.state in LIVING else None

    def living(self) -> list[str]:
        return sorted(member.id for member in self._replica.epoch.members if self.is_living(member.id))

    async def refresh(self, force: bool = False) -> None:
        """Poll the living peers. Without `force`, a poll that has just run or is under way is reused."""
        await self.polls.refresh(force)

    async def poll_counters(self) -> dict[str, Report]:
        """Return each answering member's counts of client requests, by id."""
        members = self._members()
        if (
            members and members.links.unreached()
        ):  # a link is cut, and only full reports can be relayed around it
            return await self.poll_reports()
        return await self.polls.poll_counters()

    def snapshot(self) -> Snapshot:
        members, polls, epoch = self._members(), self.polls, self._replica.epoch
        views = {view.id: view for view in members.members()} if members is not None else {}
        reports = {member.id: polls.last_report(member.id) for member in epoch.everybody}
        current = polls.answered | {self._replica.me}
        hosts = {id: views[id].host for id in current & views.keys()}
        # A stray is a member that runs on another machine than the ring says. Status uses its real zone.
        strays = self._replica.strays = find_strays(epoch, reports, hosts)
        if strays:
            cached = self._real_zones  # reused, because other caches compare epochs by identity
            if not (cached and cached.ring is epoch and cached.strays == strays):
                cached = self._real_zones = RealZonesEpoch.from_ring(epoch, strays)
            epoch = cached
        return Snapshot(epoch, self._replica.me, views, reports, polls.answered, polls.silent, polls.offsets)

    async def poll_snapshot(self) -> Snapshot:
        await self.polls.refresh()
        return self.snapshot()

    async def poll_reports(self, force: bool = False) -> dict[str, Report]:
        """Return the reports of the members that answer, this peer included, by id. Without `force` they may be 1 s old."""
        await self.polls.refresh(force)
        return {member.id: self.polls.last_report(member.id) for member in self.snapshot().answering}

    async def all_answer(self) -> bool:
        """Whether every member answers and knows what its disk holds."""
        await self.polls.refresh()
        return all_answer(self.snapshot())

    def find(self, name: str) -> Member:
        """Return a member by id or name, or this peer for "self". Raises NotFound, or Unavailable if this peer has left."""
        if name == "self":
            name = self._replica.me
        if name == self._replica.me and not self._replica.is_member:
            raise Unavailable("this peer has left the ring and is stopping; ask another one")
        matches = [m for m in self._replica.epoch.members if name in (m.id, m.name)]
        if not matches:
            raise NotFound(
                f"there is no peer {name[:80]!r}; GET /v1/cluster/nodes lists them", code="NoSuchNode"
            )
        return matches[0]

    def find_all(self, name: str) -> tuple[Member, ...]:
        """Return the member with this name or id, or else all members of the machine with this name.

        "machine:NAME" always means the machine. Under `atoll serve`, "self" means every member behind this peer's
        address, because a client cannot choose among them.
        """
        members = in_order(self.snapshot().epoch.members)
        if name == "self" and (disks := self._own_report().get("disks")):
            return self._local_members(members, disks)
        if on_machine := tuple(member for member in members if name == f"machine:{member.zone}"):
            return on_machine
        try:
            return (self.find(name),)
        except NotFound:
            if on_machine := tuple(member for member in members if member.zone == name):
                return on_machine
            raise

    def _local_members(self, members: list[Member], disks: list[DiskReport]) -> tuple[Member, ...]:
        """Return this peer, and the members on its machine's `disks`."""
        me = self.find("self").id
        my_zone = next(member.zone for member in members if member.id == me)
        listed = {disk["member"]: disk["state"] for disk in disks}
        served_here = {id for id, state in listed.items() if state == "member"}
        # A listed disk that is not served here and has another zone has been moved to another machine.
        return tuple(
            member
            for member in members
            if member.id in (me, *listed) and (member.zone == my_zone or member.id in served_here)
        )

    def members_below(self, level: int) -> list[str]:
        """The members that are not known to support this format level, each as "name (reason)"."""
        snapshot = self.snapshot()
        labels = []
        for member in in_order(snapshot.epoch.members):
            if snapshot.readable_level(member.id) < level:
                view = snapshot.views.get(member.id)
                reason = (
                    f"version {view.version}" if view is not None else "not heard of since this peer started"
                )
                labels.append(f"{member.name} ({reason})")
        return labels

    async def members_without_backups(self) -> list[str]:
        """The members whose version cannot take part in a backup, each as "name (version)".

        A member's last report decides. One that never reported is listed if its version differs from this peer's.
        """
        await self.polls.refresh(force=True)
        snapshot, labels = self.snapshot(), []
        for member in in_order(snapshot.epoch.members):
            report, view = snapshot.info(member.id), snapshot.views.get(member.id)
            version = view.version if view is not None else self._version
            is_capable = "backups" in report if report else version == self._version
            if not is_capable:
                labels.append(f"{member.name} (version {version})")
        return labels

    def used_bytes(self, member: str) -> int | None:
        """The bytes that a member stores; None unless it has just reported them, because an old figure may be far off."""
        if not self.is_living(member) or member in self.polls.silent:
            return None
        return self.polls.last_report(member).get("used_bytes")

    # --- health

    def ready(self, *, for_reads: bool = False) -> tuple[bool, list[str]]:
        """Return whether this peer is ready to serve clients, and the reasons why not."""
        reasons, report = self.inactive_reasons(), self._own_report()
        if (epoch := self._replica.epochs.current) is not None:
            reasons += self._minority_reasons(epoch, behind_cut_links=cut_from(report))
        if report.get("full") and not for_reads:
            reasons.append("the disk is below its free-space floor")
        if read_only(report) and not for_reads:
            reasons.append("the disk is read-only")
        if report.get("healing", {}).get("recovering"):
            reasons.append("merging the data of the other surviving peers")
        if missing_master_key := lacks_master(report):
            reasons.append(missing_master_key)
        return not reasons, reasons

    def _minority_reasons(self, epoch: Epoch, behind_cut_links: set[str]) -> list[str]:
        """Return a reason, unless this peer reaches a majority of the peers or of the machines."""
        dead = {m.id for m in epoch.members if not self.is_living(m.id) or m.id in behind_cut_links}
        reached = len(epoch.members) - len(dead)
        if 2 * reached > len(epoch.members) or sees_majority(epoch.members, dead):
            return []
        return [f"no majority of the peers is in reach: {reached} of {len(epoch.members)}"]

    @property
    def disk_full(self) -> bool:
        """Whether this peer has no space for new chunks or for metadata. It still serves reads and deletions."""
        return bool(self._own_report().get("full"))

    def inactive_reasons(self) -> list[str]:
        """The first reason why this peer does not take part in the ring, or [].

        Disk faults are left out, because the verdict reports them for all peers.
        """
        if self._replica.epochs.current is None:
            return ["not joined yet"]
        if not self._replica.is_member:
            return ["not in the ring any more"]
        if not self._replica.identity.confirmed:
            return ["waiting for the other peers to confirm this peer's identity"]
        return ["waiting for the next epoch"] if self._replica.epochs.fenced else []

    def verdict(self, snapshot: Snapshot | None = None) -> records.Health:
        began_s = time.monotonic()
        health = verdict(snapshot or self.snapshot(), self._partitions, self.inactive_reasons())
        self._next_verdict_s = began_s + min(MAX_PAUSE_S, PAUSE_FACTOR * (time.monotonic() - began_s))
        return health

    @property
    def min_pause_s(self) -> float:
        """How long a loop must still wait before it computes another verdict.

        A verdict blocks the event loop. On an overloaded machine that causes faults, which make the next one slower still.
        """
        return self._next_verdict_s - time.monotonic()

    def safe_without(self, name: str) -> bool:
        """Whether the member or machine `name` (see `find_all`) can be stopped now without harm."""
        stopped = tuple(member.id for member in self.find_all(name))
        return stopping.is_safe(self.snapshot(), self._partitions, stopped)

    async def can_spare_me(self) -> bool:
        """Whether the cluster can do without this peer, whose database is damaged.

        Unlike `safe_without`, it does not wait for a change of the erasure code to end, which this peer may be blocking.
        """
        await self.polls.refresh()
        return stopping.keeps_data_available(
            self.snapshot(), self._partitions, (self._replica.me,), even_while_recoding=True
        )

    def describe_tolerance_after(self, wanted: Epoch) -> str:
        """Describe which failures the cluster will survive once the ring is `wanted`.

        Returns "" for a plain ring, which has no erasure code and does not group its peers by machine.
        """
        snapshot = self.snapshot()
        wanted = staying(wanted)  # without the members that are leaving
        if cut := links.cut_links(snapshot):
            return f"Repair the network first: {cut[0]['message']}, so the change may stall, and requests may fail."
        if isinstance(snapshot.epoch, RealZonesEpoch):
            wanted = RealZonesEpoch.from_ring(wanted, snapshot.epoch.strays)
        zone_count = len({member.zone for member in wanted.members})
        by_machine = snapshot.by_machine or 1 < zone_count < len(wanted.members)
        if wanted.seats is not None:  # it has an erasure code; `seats` says which member holds which fragment
            return coding.describe_planned_code(wanted, wanted.seats, snapshot.dead, by_machine)
        if by_machine:
            return machines.describe_planned_ring(wanted, snapshot.dead, snapshot.disks.served)
        return ""

    # --- the documents of the API

    async def overview(self, *, named: bool = False) -> records.Cluster:
        await self.polls.refresh()
        return self.overview_of(self.snapshot(), named=named)

    def overview_of(self, snapshot: Snapshot, *, named: bool = False) -> records.Cluster:
        """The answer of /v1/cluster. With `named`, it has the name of the first damaged object.

        Raises Unavailable if this peer has left the ring, and NotFound while a change of the ring is removing it.
        """
        me = self.find(self._replica.me)
        coded = self._partitions.coded(snapshot)  # evaluates the erasure code; None without one
        facts = self._basic_facts(snapshot, me, coded, named=named)
        if snapshot.by_machine:
            facts["machines"] = self._machine_facts(snapshot, facts["nodes"], coded)
        refused = self._refused_writes(snapshot)
        free = self._free_space(snapshot, facts["nodes"], refused)
        if free and facts["verdict"] != "unavailable":
            facts["room"] = growth.with_forecast(free, snapshot, self._replica.env.wall_us() // 1_000_000)
        _add_details(facts, snapshot)
        return self._with_summary(facts, snapshot, coded, refused)

    def _basic_facts(
        self, snapshot: Snapshot, me: Member, coded: coding.Coded | None, *, named: bool
    ) -> records.ClusterFacts:
        epoch, health = snapshot.epoch, self.verdict(snapshot)
        can_remove_dead_members = answers.removable(health["reasons"])
        redundancy = Redundancy(snapshot, coded, can_remove_dead_members)
        facts: records.ClusterFacts = {
            "cluster_id": epoch.cluster_id,
            "time": self.time(),
            "peer": {**self.peer(me), "uptime_s": round(time.monotonic() - self._started_s, 3)},
            **health,  # type: ignore[typeddict-item]
            "redundancy": redundancy.to_map(),
            "losses": losses(snapshot, named=named),
            "epoch": epoch_of(epoch),
            "replicas": epoch.replicas,
            "partition_power": epoch.partition_power,
            "chunk_bytes": epoch.chunk_bytes,
            "format_level": epoch.format_level,
            "upgrade_to": snapshot.upgrade_to,
            "nodes": self._nodes(snapshot),
            "add_machine": advice(machines.add_machine(snapshot))["remedy"],
        }
        if facts["losses"]["objects"] and not snapshot.dead:
            facts["redundancy"]["message"] = "Some objects are damaged, and no peer can repair them."
        return facts

    def _machine_facts(
        self, snapshot: Snapshot, nodes: list[records.Node], coded: coding.Coded | None
    ) -> records.Machines:
        """The machines, and how many of them may fail before reads or writes do."""
        placement = self._partitions.spread(snapshot.epoch)  # which machines own each partition
        # A margin says how many machines may fail, in addition to the given members. For reads, those are the members
        # that may lack data. Fragments can lower the margin, and so can a master key that only some machines have.
        read_margin = snapshot.reach.margin(placement, snapshot.lacking_or_spreading)
        if coded:
            read_margin = coded.margin(read_margin)
        may_fail = Keyless(snapshot).spare_machines(read_margin.machines)
        write_margin = snapshot.reach.margin(placement, _down_or_read_only(snapshot) | snapshot.full)
        return {
            "each": machines.machine_states(snapshot, placement, nodes, coded),
            "tolerates": max(0, may_fail),
            "tolerates_writing": write_margin.machines,
        }

    def _free_space(
        self, snapshot: Snapshot, nodes: list[records.Node], refused: answers.Refused
    ) -> records.Room | None:
        """How much more the cluster can store, with a remedy if a disk is filling up; None if that is unknown."""
        unusable = _down_or_read_only(snapshot)
        free = room.of_cluster(snapshot.epoch, shortage.free_after_moves(snapshot), unusable)
        if not free:
            return None
        if free["bytes"] and refused != "none":
            free = {"bytes": 0, "message": "no room for more: too few disks take writes"}
        is_filling = any(
            node["standing"]["space"] in (node_status.CAUTION, node_status.URGENT) for node in nodes
        )
        if is_filling and (steps := shortage.steps_for_room(snapshot)):
            # The commands differ on machines where `atoll setup` has installed Atoll as a system service.
            free["remedy"] = advice(*for_services(steps, snapshot.setup_machines))["remedy"]
        return free

    def _with_summary(
        self,
        facts: records.ClusterFacts,
        snapshot: Snapshot,
        coded: coding.Coded | None,
        refused: answers.Refused,
    ) -> records.Cluster:
        """Complete the facts with the summary in plain words: a title, answers to the usual questions, and advice."""
        caveat = ""  # says if fewer members may be lost permanently than may fail for a while
        if not (
            coded or snapshot.is_mirror
        ):  # a mirror is a cluster of two disks, each able to continue alone
            noun = "disk" if snapshot.by_machine else "peer"
            caveat = permanent_loss_remark(snapshot.epoch, snapshot.non_voting, facts["tolerates"], noun)
        cluster = answers.with_summary(
            facts,
            paused=bool(snapshot.paused_workers),
            hanging=hanging(snapshot.reports),
            limit=caveat,
            refused=refused,
        )
        # Gossip is slow to declare a distant member dead. But such a member gets much time to answer a poll, so if it is
        # silent, it is probably down. Warn if the cluster would then be unavailable.
        overdue = set(filter(self._replica.preference.is_far, snapshot.silent)) - snapshot.dead
        if overdue:
            counts, _ = self._partitions.count(snapshot, gone=overdue, coded=coded)
            if counts["unavailable"]:
                cluster = answers.with_doubt(cluster, snapshot.display_names(overdue))
        if snapshot.is_drill:  # the cluster only rehearses a restore from a backup, and the summary says so
            return answers.as_drill(cluster, snapshot.paused_workers)
        return cluster

    def _refused_writes(self, snapshot: Snapshot) -> answers.Refused:
        """Return which writes fail because disks are full, read-only or hanging.

        The result is "all", "partitions" (those to some partitions), "chunks" (those of large objects) or "none". Metadata
        needs a majority of its owners. For a chunk, other members (fallbacks) may stand in for owners.
        """
        if not (stuck := snapshot.full | snapshot.read_only | snapshot.hanging):
            return "none"
        # A disk that is too full for chunks may still have space for metadata.
        taking_metadata = {id for id in stuck if snapshot.info(id).get("takes_rows")} - snapshot.hanging
        counts, _ = self._partitions.count(snapshot, gone=stuck - taking_metadata)
        if counts["unavailable"]:
            return "all" if counts["unavailable"] == counts["total"] else "partitions"
        table, unable = snapshot.epoch.table, stuck | snapshot.non_voting
        # A fallback must also store a hint, a note to pass the chunk on to its owner later.
        unable_as_fallback = unable | {
            member.id for member in snapshot.living if snapshot.healing(member.id).get("hints_full")
        }
        zone_of = {member.id: member.zone for member in snapshot.epoch.everybody}
        for partition in range(table.partitions):
            able = set(table.owners(partition)) - unable
            if 2 * len(able) > table.width:  # a majority of the owners
                continue
            able |= set(self._replica.fallbacks(partition)) - unable_as_fallback
            if not Quorum.of(snapshot.epoch, partition, zone_of).is_possible(able):
                return "chunks"
        return "none"

    def notes(self) -> list[records.Reason]:
        """Notices that are not faults. They are for operators only, because they name buckets of all tenants."""
        snapshot = self.snapshot()
        notes = room.unused_space_notes(snapshot.epoch, room.free_bytes(snapshot.epoch, snapshot.infos))
        if closed := restores.closed_names(snapshot):
            notes.append({"code": "buckets_closed", "message": f"Closed until they are restored: {closed}."})
        if not (buckets := self.widened_deny_buckets()):
            return notes
        message = (
            "Since the upgrade, a Deny in the policy of these buckets also binds the API, the page and links:"
            f" {', '.join(buckets)}. Check with `atoll bucket policy NAME`."
        )
        return [*notes, {"code": "deny_widened", "message": message}]

    def time(self) -> str:
        return iso_time(self._replica.env.wall_us())

    def peer(self, me: Member | None = None) -> records.Peer:
        """Identifies this peer in an answer. `me` is its entry in the ring; outside the ring, its id serves as its name."""
        me = me or self._replica.epoch.member(self._replica.me)
        name = me.name if me is not None else self._replica.me
        return {"id": self._replica.me, "name": name, "version": self._version}

    async def ring(self) -> records.Ring:
        await self.polls.refresh()
        return self.ring_of(self.snapshot())

    def ring_of(self, snapshot: Snapshot) -> records.Ring:
        return self._ring.to_map(snapshot)

    async def views(self) -> records.Views:
        """For each peer, the members that it does not believe alive."""
        await self.polls.refresh()
        return self.views_of(self.snapshot())

    def views_of(self, snapshot: Snapshot) -> records.Views:
        members = in_order(snapshot.epoch.members)
        answering = {member.id for member in snapshot.answering}
        views: list[records.View] = []
        for member in members:
            report: Report = snapshot.info(member.id) if member.id in answering else {}
            views.append(
                {
                    "id": member.id,
                    "name": member.name,
                    "answers": member.id in answering,
                    "believes": report.get("believes"),
                    "heard_s": report.get("heard_s"),
                }
            )
        return opinions.with_opinion(
            {"members": [{"id": member.id, "name": member.name} for member in members], "views": views}
        )

    def epochs(self) -> list[records.PastEpoch]:
        """Summaries of the last epochs that this peer has used, oldest first. Raises Corrupt if one is damaged."""
        return self._replica.epochs.history()

    # --- nodes

    async def nodes(self) -> list[records.Node]:
        await self.polls.refresh()
        return self._nodes(self.snapshot())

    async def node(self, name: str) -> records.NodeInFull:
        """One member (see `find`) with the details from its report. These are None if it does not answer within 2 s."""
        member = self.find(name)
        report = await self.polls.ask_member(member.id) or {}
        member = self.find(member.id)  # it may have left the ring during the call
        node = next(entry for entry in self._nodes(self.snapshot()) if entry["id"] == member.id)
        return {
            **node,
            "process": report.get("process"),
            "storage": report.get("storage"),
            "requests": report.get("requests"),
            "replication": report.get("replication"),
            "buffers": report.get("buffers"),
            "condition": report.get("condition"),
            "network": report.get("network"),
            "tls": report.get("tls"),
        }

    def _nodes(self, snapshot: Snapshot) -> list[records.Node]:
        boot = self._replica.identity.boot
        return list_nodes(snapshot, self.used_bytes, own_boot=boot, own_version=self._version)


def _down_or_read_only(snapshot: Snapshot) -> frozenset[str]:
    """Members that store nothing now. The `non_voting` ones are dead, or otherwise do not count towards a majority."""
    return snapshot.non_voting | snapshot.read_only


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
    if notes:
        facts["notes"] = notes
