"""The cluster as one peer sees it: its health, its members, its ring. Answers /v1/cluster and most paths under it."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from itertools import chain
from typing import cast

from peer.base.times import iso_time
from peer.errors import NotFound, Unavailable
from peer.membership.service import Membership
from peer.replication import messages
from peer.replication.replica import Replica
from peer.reports import records
from peer.reports.advice import advice, for_services
from peer.reports.report import Report
from peer.status import distances, node_status, precautions, restores
from peer.status.capacity import explain, room, shortage
from peer.status.members import Snapshot, flags_of, in_order
from peer.status.node_status import LIVING
from peer.status.placement.ringview import RingView, epoch_of
from peer.status.poller import ReportPoller
from peer.status.reasons import hanging, is_refused, lacks_master, read_only
from peer.status.timeline import growth
from peer.status.tolerance import coding, links
from peer.status.tolerance.reach import cut_from
from peer.status.tolerance.spread import for_good
from peer.status.tolerance.zones import RealZonesEpoch, find_strays
from peer.status.verdict import answers, machines, opinions
from peer.status.verdict.health import Partitions, moves, verdict
from peer.status.verdict.keyless import Keyless
from peer.status.verdict.losses import all_answer, losses
from peer.status.verdict.redundancy import Redundancy
from ring.changes import staying
from ring.epoch import Epoch
from ring.eviction import sees_majority
from ring.members import DRAINING, Member
from ring.zones import Quorum

DISK_FULL = "the disk is below its free-space floor"
DISK_READ_ONLY = "the disk is read-only"
REST_FACTOR, MAX_REST_S = 20, 30.0


class ClusterView:
    """What one peer knows about the cluster.

    `members()` returns the gossip service, None before it has started. `info()` returns what this peer reports about
    itself (`about`). Coroutines ask the other peers first, which takes a second if one of them is silent; `node` asks
    only one, for up to two seconds. The other methods answer from what this peer knows already.
    """

    def __init__(
        self,
        replica: Replica,
        members: Callable[[], Membership | None],
        info: Callable[[], Report],
        version: str,
    ) -> None:
        """Also sets the replica's handler for the message INFO. `version` is that of this peer's software."""
        self._replica = replica
        self._members = members
        self._own_info = info
        self.polls = ReportPoller(replica, info, self.is_living)
        self._partitions = Partitions(replica.owners_of)
        self._ring = RingView()
        self._located: RealZonesEpoch | None = None
        self._version = version
        self._started_s = time.monotonic()
        self._rested_s = 0.0
        self.widened_deny_buckets: Callable[[], list[str]] = list
        """Returns the buckets whose Deny binds more since this peer was upgraded."""
        replica.serve(messages.Info, self.polls.on_info, votes=False)

    # --- members

    def state(self, member: str) -> records.State:
        """A member's state in gossip; "unknown" if gossip has not heard of it since this peer started, or has forgotten
        it. This peer itself is always "alive"."""
        if member == self._replica.me:
            return "alive"
        members = self._members()
        view = members.get(member) if members is not None else None
        return cast(records.State, view.state) if view is not None else "unknown"

    def is_living(self, member: str) -> bool:
        """Whether a member's state in gossip is "alive" or "suspect"."""
        return self.state(member) in LIVING

    def boot_of(self, member: str) -> int | None:
        """The number of a living member's start, by gossip."""
        members = self._members()
        view = members.get(member) if members is not None else None
        return view.boot if view is not None and view.state in LIVING else None

    def living(self) -> list[str]:
        """The ids of the living members, sorted. Raises Unavailable before this peer has a ring."""
        return sorted(member.id for member in self._replica.epoch.members if self.is_living(member.id))

    async def refresh(self, force: bool = False) -> None:
        """Ask the living peers for their state; without `force`, only if that was not done a moment ago. Raises
        Unavailable before this peer has a ring."""
        await self.polls.refresh(force)

    async def poll_counters(self) -> dict[str, Report]:
        """As `poll_reports`, but a report may have only the counters of requests. Only whole ones pass around a cut link."""
        members = self._members()
        return await (self.poll_reports() if members and members.links.unreached() else self.polls.counted())

    def snapshot(self) -> Snapshot:
        """What this peer knows about every member now. Raises Unavailable before this peer has a ring."""
        members, infos, epoch = self._members(), self.polls, self._replica.epoch
        views = {view.id: view for view in members.members()} if members is not None else {}
        told = {member.id: infos.last_report(member.id) for member in epoch.everybody}
        current = infos.answered | {self._replica.me}
        hosts = {one: views[one].host for one in current & views.keys()}
        strays = self._replica.strays = find_strays(epoch, told, hosts)
        if strays:
            if not (self._located and self._located.ring is epoch and self._located.strays == strays):
                # The object is kept, because caches compare epochs by identity.
                self._located = RealZonesEpoch.from_ring(epoch, strays)
            epoch = self._located
        return Snapshot(epoch, self._replica.me, views, told, infos.answered, infos.silent, infos.offsets)

    async def poll_snapshot(self) -> Snapshot:
        """A `snapshot` after a `refresh`."""
        await self.polls.refresh()
        return self.snapshot()

    async def poll_reports(self, force: bool = False) -> dict[str, Report]:
        """Poll the living peers. Return member id -> what that peer reports about itself, for those that answered, this
        one included. A poll that has just run or is under way is reused, so the answers may be a second old. With
        `force`, a new poll is made."""
        await self.polls.refresh(force)
        return {member.id: self.polls.last_report(member.id) for member in self.snapshot().answering}

    async def all_answer(self) -> bool:
        """Whether every member answers, and knows what its disk holds."""
        await self.polls.refresh()
        return all_answer(self.snapshot())

    def find(self, name: str) -> Member:
        """A member by id or name; "self" is this peer. Raises NotFound. Raises Unavailable before this peer has a ring,
        or if `name` is its id or "self" and it has left the ring."""
        if name == "self":
            name = self._replica.me
        if name == self._replica.me and not self._replica.is_member:
            raise Unavailable("this peer has left the ring and is stopping; ask another one")
        found = [m for m in self._replica.epoch.members if name in (m.id, m.name)]
        if not found:
            raise NotFound(
                f"there is no peer {name[:80]!r}; GET /v1/cluster/nodes lists them", code="NoSuchNode"
            )
        return found[0]

    def find_all(self, name: str) -> tuple[Member, ...]:
        """The member of `find`, or else all members of the machine with this name; "machine:NAME" is always
        the machine. Under `atoll serve`, "self" is every member behind this peer's address, because a client cannot
        choose among them."""
        members = in_order(self.snapshot().epoch.members)
        if name == "self" and (disks := self._own_info().get("disks")):
            me, states = self.find(name).id, {disk["member"]: disk["state"] for disk in disks}
            zone = next(one.zone for one in members if one.id == me)
            listed = (one for one in members if one.id in (me, *states))
            return tuple(one for one in listed if one.zone == zone or states[one.id] == "member")
        if found := tuple(one for one in members if name == f"machine:{one.zone}"):
            return found
        try:
            return (self.find(name),)
        except NotFound:
            if found := tuple(one for one in members if one.zone == name):
                return found
            raise

    def members_below(self, level: int) -> list[str]:
        """The members that are not known to read this format level, each as "name (reason)". Those that gossip does not
        know are included."""
        snapshot = self.snapshot()
        found = []
        for member in in_order(snapshot.epoch.members):
            if snapshot.readable_level(member.id) < level:
                view = snapshot.views.get(member.id)
                why = (
                    f"version {view.version}" if view is not None else "not heard of since this peer started"
                )
                found.append(f"{member.name} ({why})")
        return found

    async def members_without_backups(self) -> list[str]:
        """The members whose version cannot take part in a backup, each as "name (version)". One that does not answer
        is judged by its last report, or else by whether gossip knows it with another version than this one."""
        await self.polls.refresh(force=True)
        snapshot, found = self.snapshot(), []
        for member in in_order(snapshot.epoch.members):
            info, view = snapshot.info(member.id), snapshot.views.get(member.id)
            version = view.version if view is not None else self._version
            if "backups" not in info if info else version != self._version:
                found.append(f"{member.name} (version {version})")
        return found

    def used_bytes(self, member: str) -> int | None:
        """Bytes of chunks that a member holds, as it reported last. None if it never reported. Also None if it is not
        living or did not answer just now, because an old answer may be far off."""
        if not self.is_living(member) or member in self.polls.silent:
            return None
        return self.polls.last_report(member).get("used_bytes")

    # --- health

    def ready(self) -> tuple[bool, list[str]]:
        """Whether this peer is ready to serve clients, and the reasons why not. It is ready if it takes part in the
        ring, reaches a majority of the peers or of the machines, has a writable disk with room, is not
        recovering, and lacks no master key. Raises Unavailable before this peer has a ring."""
        reasons, info = self.inactive_reasons(), self._own_info()
        if (epoch := self._replica.epochs.current) is not None:
            reasons += self._apart(epoch, cut_from(info))
        if info.get("full"):
            reasons.append(DISK_FULL)
        if read_only(info):
            reasons.append(DISK_READ_ONLY)
        if info.get("healing", {}).get("recovering"):
            reasons.append("merging the data of the other surviving peers")
        if why := lacks_master(info):
            reasons.append(why)
        return not reasons, reasons

    def _apart(self, epoch: Epoch, cut: set[str]) -> list[str]:
        dead = {member.id for member in epoch.members if not self.is_living(member.id) or member.id in cut}
        reached = len(epoch.members) - len(dead)
        if 2 * reached > len(epoch.members) or sees_majority(epoch.members, dead):
            return []
        return [f"no majority of the peers is in reach: {reached} of {len(epoch.members)}"]

    @property
    def disk_full(self) -> bool:
        """Whether this peer has no room for new chunks, or none for metadata (`about.full_disk`). It still serves reads
        and deletions. Raises Unavailable before this peer has a ring."""
        return bool(self._own_info().get("full"))

    def inactive_reasons(self) -> list[str]:
        """A list with the first reason why this peer does not take part in the ring; [] if it does. Its disk is left
        out, because the verdict reports the disks of all peers."""
        if self._replica.epochs.current is None:
            return ["not joined yet"]
        if not self._replica.is_member:
            return ["not in the ring any more"]
        if not self._replica.identity.confirmed:
            return ["waiting for the other peers to confirm this peer's identity"]
        return ["waiting for the next epoch"] if self._replica.epochs.fenced else []

    def verdict(self, snapshot: Snapshot | None = None) -> records.Health:
        """The cluster's health, from `snapshot` or else a new one. Raises Unavailable before this peer has a ring."""
        began_s = time.monotonic()
        health = verdict(snapshot or self.snapshot(), self._partitions, self.inactive_reasons())
        self._rested_s = began_s + min(MAX_REST_S, REST_FACTOR * (time.monotonic() - began_s))
        return health

    @property
    def min_pause_s(self) -> float:
        """The least pause of a loop that judges the cluster. A verdict blocks the event loop, and on an overloaded
        machine the faults that this causes would make the next one longer still."""
        return self._rested_s - time.monotonic()

    def safe_without(self, name: str) -> bool:
        """Whether every other peer still reaches a majority and k fragments of every partition, if the member or machine
        `name` is stopped, too (REACH-1). One failed probe or missing answer counts. `name` and the errors are those of
        `find_all`. Nor may the stop leave further partitions without a majority that takes writes, or take away the
        last master key or valid certificate."""
        gone, snapshot = tuple(one.id for one in self.find_all(name)), self.snapshot()
        stuck = snapshot.read_only | snapshot.full | snapshot.hanging

        def unwritable(out: Iterable[str]) -> int:
            return self._partitions.count(snapshot, {*stuck, *out})[0]["unavailable"]

        if stuck and max(map(unwritable, snapshot.reach_after(0).views(gone))) > unwritable(()):
            return False
        valid = {one.id for one in snapshot.answering if not is_refused(snapshot.info(one.id).get("tls"))}
        if valid and valid.issubset(gone):
            return False
        return not Keyless(snapshot).needs(gone) and self._can_spare(gone, recoding=False)

    async def can_spare_me(self) -> bool:
        """As `safe_without` for this peer, whose database is damaged. It does not wait for recoding to end, because it
        may be what holds that up."""
        await self.polls.refresh()
        return self._can_spare((self._replica.me,), recoding=True)

    def _can_spare(self, gone: tuple[str, ...], *, recoding: bool) -> bool:
        snapshot = self.snapshot()
        coded, silent = self._partitions.coded(snapshot), set(snapshot.silent) - snapshot.dead
        return all(
            self._partitions.count(snapshot, out)[0]["unavailable"] == 0
            and (coded is None or coded.safe_without(out, recoding=recoding))
            for out in map(silent.union, snapshot.reach_after(0).views(gone))
        )

    def describe_tolerance_after(self, wanted: Epoch) -> str:
        """What may fail once the ring is `wanted`, in words; "" without a code if the cluster is shown by machine
        neither now nor then."""
        snapshot, wanted = self.snapshot(), staying(wanted)
        if cut := links.cut_links(snapshot):
            return f"Repair the network first: {cut[0]['message']}, so the change may stall, and requests may fail."
        if isinstance(snapshot.epoch, RealZonesEpoch):
            wanted = RealZonesEpoch.from_ring(wanted, snapshot.epoch.strays)
        grouped = 1 < len({member.zone for member in wanted.members}) < len(wanted.members)
        if wanted.seats is not None:
            return coding.afterwards(wanted, wanted.seats, snapshot.dead, snapshot.by_machine or grouped)
        return (
            machines.afterwards(wanted, snapshot.dead, snapshot.disks.served)
            if snapshot.by_machine or grouped
            else ""
        )

    # --- views

    async def overview(self, *, named: bool = False) -> records.Cluster:
        """The answer of /v1/cluster. Raises Unavailable before this peer has a ring, and the errors of `overview_of`."""
        await self.polls.refresh()
        return self.overview_of(self.snapshot(), named=named)

    def overview_of(self, snapshot: Snapshot, *, named: bool = False) -> records.Cluster:
        """The answer of /v1/cluster, from a snapshot. Raises Unavailable if this peer has left the ring, and NotFound
        while a joint epoch has it only as a former member. `named`: with the name of the first damaged object."""
        epoch, me = snapshot.epoch, self.find(self._replica.me)
        coded = self._partitions.coded(snapshot)
        health = self.verdict(snapshot)
        redundancy = Redundancy(snapshot, coded, answers.removable(health["reasons"]))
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
        if snapshot.by_machine:
            spread = self._partitions.spread(epoch)
            margin = snapshot.reach.margin(spread, snapshot.lacking_or_spreading)
            spare = Keyless(snapshot).spare_machines((coded.margin(margin) if coded else margin).machines)
            facts["machines"] = {
                "each": machines.listed(snapshot, spread, facts["nodes"], coded),
                "tolerates": max(0, spare),
                "tolerates_writing": snapshot.reach.margin(
                    spread, snapshot.non_voting | snapshot.read_only | snapshot.full
                ).machines,
            }
        refused, out = self._refused(snapshot), snapshot.non_voting | snapshot.read_only
        left = room.of_cluster(epoch, shortage.free_after_moves(snapshot), out)
        if left and left["bytes"] and refused != "none":
            left = {"bytes": 0, "message": "no room for more: too few disks take writes"}
        filling = any(
            node["standing"]["space"] in (node_status.MIND, node_status.ACT) for node in facts["nodes"]
        )
        if left and filling and (steps := shortage.steps_for_room(snapshot)):
            left["remedy"] = advice(*for_services(steps, snapshot.setup_machines))["remedy"]
        if left and health["verdict"] != "unavailable":
            facts["room"] = growth.judged(left, snapshot, self._replica.env.wall_us() // 1_000_000)
        facts["space"], notes = explain.describe_space(snapshot)
        if joining := machines.joining(snapshot):
            facts["joining"] = joining
        if leaving := machines.leaving(snapshot):
            facts["leaving"] = leaving
        if round_trips := distances.between_machines(snapshot):
            facts["round_trips"] = round_trips
        if snapshot.backups:
            facts["backups"] = [one.summary() for one in snapshot.backups]
        if alerts := precautions.alerts(snapshot):
            facts["alerts"] = alerts
        if health["verdict"] == "healthy":
            notes += precautions.missing(snapshot)
        if notes:
            facts["notes"] = notes
        limit = ""
        if not (coded or snapshot.is_mirror):
            noun = "disk" if snapshot.by_machine else "peer"
            limit = for_good(epoch, snapshot.non_voting, health["tolerates"], noun)
        hangs = hanging(snapshot.reports)
        judged = answers.judged(
            facts, paused=bool(snapshot.paused_workers), hanging=hangs, limit=limit, refused=refused
        )
        # Gossip is slow to give up far members. Their polls allow for full queues, so silence means more.
        overdue = set(filter(self._replica.preference.is_far, snapshot.silent)) - snapshot.dead
        if overdue and self._partitions.count(snapshot, overdue, coded)[0]["unavailable"]:
            judged = answers.in_doubt(judged, snapshot.display_names(overdue))
        return answers.of_drill(judged, snapshot.paused_workers) if snapshot.is_drill else judged

    def _refused(self, snapshot: Snapshot) -> answers.Refused:
        """A row needs a majority of its owners. For a chunk, fallbacks may stand in for them (SPREAD-1)."""
        if not (stuck := snapshot.full | snapshot.read_only | snapshot.hanging):
            return "none"
        rowless = [
            one for one in stuck if one in snapshot.hanging or not snapshot.info(one).get("takes_rows")
        ]
        counts, _ = self._partitions.count(snapshot, rowless)
        if counts["unavailable"]:
            return "all" if counts["unavailable"] == counts["total"] else "partitions"
        table, unable = snapshot.epoch.table, stuck | snapshot.non_voting
        spent = unable | {one.id for one in snapshot.living if snapshot.healing(one.id).get("hints_full")}
        zone_of = {member.id: member.zone for member in snapshot.epoch.everybody}
        for partition in range(table.partitions):
            able = set(table.owners(partition)) - unable
            if 2 * len(able) > table.width:
                continue
            able |= set(self._replica.fallbacks(partition)) - spent
            if not Quorum.of(snapshot.epoch, partition, zone_of).is_possible(able):
                return "chunks"
        return "none"

    def notes(self) -> list[records.Reason]:
        """What operators should know, although it is no fault. It names buckets of all tenants."""
        snapshot = self.snapshot()
        notes = room.unused(snapshot.epoch, room.free_bytes(snapshot.epoch, snapshot.infos))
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
        """The time by this peer's clock, in the format of the API."""
        return iso_time(self._replica.env.wall_us())

    def peer(self, me: Member | None = None) -> records.Peer:
        """Id, name and version of this peer, whose view the answers show. `me`: its entry in the ring, if the caller
        has it. Outside of the ring, the name is the id. Without `me`, raises Unavailable before this peer has a
        ring."""
        me = me or self._replica.epoch.member(self._replica.me)
        name = me.name if me is not None else self._replica.me
        return {"id": self._replica.me, "name": name, "version": self._version}

    async def ring(self) -> records.Ring:
        """Poll the living peers (`refresh`), and return the answer of /v1/cluster/ring."""
        await self.polls.refresh()
        return self.ring_of(self.snapshot())

    def ring_of(self, snapshot: Snapshot) -> records.Ring:
        """The answer of /v1/cluster/ring, from a snapshot."""
        return self._ring.to_map(snapshot)

    async def views(self) -> records.Views:
        """The answer of /v1/cluster/views: for each peer, the members that it does not believe alive."""
        await self.polls.refresh()
        return self.views_of(self.snapshot())

    def views_of(self, snapshot: Snapshot) -> records.Views:
        """The answer of /v1/cluster/views, from a snapshot."""
        members = in_order(snapshot.epoch.members)
        answering = {member.id for member in snapshot.answering}
        views: list[records.View] = []
        for member in members:
            info: Report = snapshot.info(member.id) if member.id in answering else {}
            views.append(
                {
                    "id": member.id,
                    "name": member.name,
                    "answers": member.id in answering,
                    "believes": info.get("believes"),
                    "heard_s": info.get("heard_s"),
                }
            )
        return opinions.judged(
            {"members": [{"id": one.id, "name": one.name} for one in members], "views": views}
        )

    def epochs(self) -> list[records.PastEpoch]:
        """For /v1/cluster/epochs: summaries of the last epochs that this peer has used, oldest first. Raises Corrupt if
        one is damaged."""
        return self._replica.epochs.history()

    # --- nodes

    async def nodes(self) -> list[records.Node]:
        """For /v1/cluster/nodes: all members of the ring."""
        await self.polls.refresh()
        return self._nodes(self.snapshot())

    async def node(self, name: str) -> records.NodeInFull:
        """One node with the details that it reports about itself, such as `process`. These are null if it does not
        answer. `name` and the errors are those of `find`."""
        member = self.find(name)
        info = await self.polls.asked(member.id) or {}
        member = self.find(member.id)  # it may have left the ring meanwhile
        node = next(one for one in self._nodes(self.snapshot()) if one["id"] == member.id)
        return {
            **node,
            "process": info.get("process"),
            "storage": info.get("storage"),
            "requests": info.get("requests"),
            "replication": info.get("replication"),
            "buffers": info.get("buffers"),
            "condition": info.get("condition"),
            "network": info.get("network"),
            "tls": info.get("tls"),
        }

    def _nodes(self, snapshot: Snapshot) -> list[records.Node]:
        epoch = snapshot.epoch
        placed = sum(epoch.table.partitions_of(member.id) for member in epoch.members) or 1
        weights = sum(member.weight for member in epoch.members)
        moving = bool(moves(snapshot))
        members = chain(*snapshot.machines.values()) if snapshot.by_machine else in_order(epoch.members)
        free = room.free_bytes(epoch, snapshot.infos)
        nodes = (self._node(snapshot, one, moving, placed, weights, free.get(one.id)) for one in members)
        judged = list(map(node_status.with_standing, nodes))
        for node in judged:
            if node["id"] in snapshot.rolled_back & snapshot.dead and not node_status.has_unusable_disk(node):
                node["standing"]["word"] = "rolled back"
            elif node["id"] in snapshot.silent and node["standing"]["word"] == node_status.CATCHING_UP:
                node["standing"]["word"] = "not answering"
        return judged

    def _node(
        self, snapshot: Snapshot, member: Member, moving: bool, placed: int, weights: int, free: int | None
    ) -> records.NodeFacts:
        """While data is `moving` anywhere, no member is shown as "drained". `placed` and `weights` are sums over all
        members."""
        me = member.id == self._replica.me
        view = snapshot.views.get(member.id)
        epoch = snapshot.epoch
        held = epoch.table.partitions_of(member.id)
        seats = epoch.seats.seats_of(member.id) if epoch.seats else 0
        used = self.used_bytes(member.id)
        node: records.NodeFacts = {
            "id": member.id,
            "name": member.name,
            "self": me,
            **snapshot.addresses(member),  # type: ignore[typeddict-item]
            "zone": member.zone,
            "state": snapshot.state(member.id),
            "whole": member.id not in snapshot.lacking_copies,
            "ring": ring_state(member, moving or held + seats > 0 or epoch.unsettled),
            "incarnation": view.incarnation if view is not None else 0,
            "boot": self._replica.identity.boot if me else view.boot if view is not None else 0,
            "last_heard_s": 0.0 if me else round(view.last_heard_s, 3) if view is not None else None,
            "version": self._version if me else view.version if view is not None else None,
            "epoch": [epoch.generation, epoch.number]
            if me
            else list(view.epoch)
            if view is not None
            else None,
            "flags": flags_of(view) if view is not None else [],
            "capacity_bytes": member.weight,
            "used_bytes": used,
            "free_bytes": None if used is None else free,
            "clock_skew_s": snapshot.skews.get(member.id),
            "partitions": held,
            "share": held / placed,
            "owned_fair": member.weight / weights,
        }
        if epoch.seats is not None:
            taken = epoch.table.partitions * epoch.seats.code.width - epoch.seats.vacant
            node["seats"], node["share"] = seats, seats / max(1, taken)
        if member.id in snapshot.full:
            node["flags"] = sorted({*node["flags"], "full"})
        if disk := snapshot.disks.of_member.get(member.id):
            node["disk"] = disk
        return node


def ring_state(member: Member, needed: bool) -> records.RingState:
    """A member's state in the ring: active, draining, drained or leaving. `needed`: whether its data may still be
    needed; if not, "draining" becomes "drained"."""
    return cast(records.RingState, member.state) if member.state != DRAINING or needed else "drained"
