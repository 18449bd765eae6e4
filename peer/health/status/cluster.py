"""The cluster as one peer sees it. The API under /v1/cluster, the alerts and other background loops ask `ClusterView`.

`ClusterView` combines gossip and the members' reports into a `Snapshot`, and passes that to the modules that compute each
answer.
"""

import time
from collections.abc import Callable
from typing import cast

from atoll.errors import NotFound, Unavailable
from peer.base.reports import cluster_status, records
from peer.base.reports.node_status import LIVING
from peer.base.reports.report import DiskReport, Report
from peer.base.times import iso_time
from peer.health.status import opinions, readiness, restores, stopping
from peer.health.status.capacity import room
from peer.health.status.members import Snapshot, in_order
from peer.health.status.nodes import list_nodes
from peer.health.status.overview import Overview
from peer.health.status.placement.ringview import RingView
from peer.health.status.poller import ReportPoller
from peer.health.status.tolerance.after_change import describe_tolerance
from peer.health.status.tolerance.reach import cut_from
from peer.health.status.tolerance.zones import RealZonesEpoch, find_strays
from peer.health.status.verdict.assessment import Partitions
from peer.health.status.verdict.health import Diagnosis, diagnose
from peer.health.status.verdict.losses import all_answer, losses
from peer.health.status.verdict.redundancy import Redundancy
from peer.network.membership.service import Membership
from peer.replication import messages
from peer.replication.replica import Replica
from ring.epoch import Epoch
from ring.members import Member

PAUSE_FACTOR, MAX_PAUSE_S = 20, 30.0
"""If a verdict takes T seconds to compute, background loops wait PAUSE_FACTOR * T for the next, at most MAX_PAUSE_S."""


class ClusterView:
    """Answers questions about the cluster. Most methods raise Unavailable before this peer has joined a ring.

    The async methods first poll the other peers, which takes a second or more if one is silent. The other methods use what
    is known already.

    `members()` returns the gossip service, or None before it has started. `info()` builds this peer's own report.
    """

    def __init__(
        self,
        replica: Replica,
        members: Callable[[], Membership | None],
        info: Callable[[], Report],
        version: str,
        *,
        counters: Callable[[], Report],
        widened_deny_buckets: Callable[[], list[str]],
    ) -> None:
        self._replica = replica
        self._gossip = members
        self._own_report = info
        self.polls = ReportPoller(replica, info, counters, self.is_living, self._check_links)
        self._partitions = Partitions(replica.owners_of)  # counts the shares of the ring that are available
        self._ring = RingView()  # renders the ring for the API
        self._real_zones: RealZonesEpoch | None = None
        self._version = version
        self._started_s = time.monotonic()
        self._next_verdict_s = 0.0
        self.widened_deny_buckets = widened_deny_buckets
        """Returns the buckets whose access policy has become stricter through an upgrade."""
        replica.serve(messages.Info, self.polls.on_info, votes=False)  # answer the other peers' polls

    # --- members

    def state(self, member: str) -> records.State:
        if member == self._replica.me:
            return "alive"
        gossip = self._gossip()
        entry = gossip.get(member) if gossip is not None else None
        return cast(records.State, entry.state) if entry is not None else "unknown"

    def is_living(self, member: str) -> bool:
        return self.state(member) in LIVING

    def boot_of(self, member: str) -> int | None:
        """A living member's boot number, which changes when it restarts; None for any other member."""
        gossip = self._gossip()
        entry = gossip.get(member) if gossip is not None else None
        return entry.boot if entry is not None and entry.state in LIVING else None

    def living(self) -> list[str]:
        return sorted(member.id for member in self._replica.epoch.members if self.is_living(member.id))

    # --- polls and snapshots

    async def refresh(self, force: bool = False) -> None:
        """Poll the living peers. Without `force`, a poll that has just run or is under way is reused."""
        await self.polls.refresh(force)

    async def _check_links(self) -> dict[str, float]:
        if (gossip := self._gossip()) is None:
            return {}
        await gossip.links.check_now()
        return gossip.links.unreached()

    def behind_cut_links(self) -> set[str]:
        """The living members that this peer has failed to reach for some time. It needs no poll."""
        gossip = self._gossip()
        return cut_from({"unreached": gossip.links.unreached()}) if gossip is not None else set()

    def is_cut_off(self) -> bool:
        """Whether links are cut, and this peer reaches no majority."""
        cut = self.behind_cut_links()
        return bool(cut and readiness.minority_reasons(self._replica.epoch, self.is_living, cut))

    async def poll_counters(self) -> dict[str, Report]:
        """Return each answering member's counts of client requests, by id."""
        gossip = self._gossip()
        if gossip and gossip.links.unreached():
            # A network link is cut. Only full reports can be relayed around it, and they include the counts.
            return await self.poll_reports()
        return await self.polls.poll_counters()

    def snapshot(self) -> Snapshot:
        gossip, polls, epoch, me = self._gossip(), self.polls, self._replica.epoch, self._replica.me
        entries = {entry.id: entry for entry in gossip.members()} if gossip is not None else {}
        reports = {member.id: polls.last_report(member.id) for member in epoch.everybody}
        answering = polls.answered | {me}
        hosts = {id: entries[id].host for id in answering & entries.keys()}
        epoch = self._with_real_zones(epoch, reports, hosts)
        return Snapshot(epoch, me, entries, reports, polls.answered, polls.silent, polls.offsets)

    def _with_real_zones(self, epoch: Epoch, reports: dict[str, Report], hosts: dict[str, str]) -> Epoch:
        """Return the epoch with the zones of strays (ZONE-1) corrected, and tell the replica about them.

        Status must count real machines, and so must the replica when it spreads the copies of a write.
        """
        strays = self._replica.strays = find_strays(epoch, reports, hosts)
        if not strays:
            return epoch
        cached = self._real_zones  # reused, because other caches compare epochs by identity
        if not (cached and cached.ring is epoch and cached.strays == strays):
            cached = self._real_zones = RealZonesEpoch.from_ring(epoch, strays)
        return cached

    async def poll_snapshot(self) -> Snapshot:
        await self.polls.refresh()
        return self.snapshot()

    async def poll_reports(self, force: bool = False) -> dict[str, Report]:
        """Return the reports of the members that answer, this peer included, by id. Without `force` they may be 1 s old."""
        await self.polls.refresh(force)
        return {member.id: self.polls.last_report(member.id) for member in self.snapshot().answering}

    async def all_answer(self) -> bool:
        """Whether every member answers and has indexed its chunks. Until then, no chunk may be declared lost."""
        await self.polls.refresh()
        return all_answer(self.snapshot())

    def used_bytes(self, member: str) -> int | None:
        """The bytes that a member last reported; None if it is dead or silent, because an old figure may be far off."""
        if not self.is_living(member) or member in self.polls.silent:
            return None
        return self.polls.last_report(member).get("used_bytes")

    # --- finding members by name

    def find(self, name: str) -> Member:
        """Return a member by id or name, or this peer for "self". Raises NotFound, or Unavailable if this peer has left."""
        if name == "self":
            name = self._replica.me
        if name == self._replica.me:
            self._require_member()
        matches = [m for m in self._replica.epoch.members if name in (m.id, m.name)]
        if not matches:
            raise NotFound(
                f"there is no peer {name[:80]!r}; GET /v1/cluster/nodes lists them", code="NoSuchNode"
            )
        return matches[0]

    def _require_member(self) -> None:
        if not self._replica.is_member:
            raise Unavailable("this peer has left the ring and is stopping; ask another one")

    def find_all(self, name: str) -> tuple[Member, ...]:
        """Return the member with this name or id, or else all members of the machine with this name.

        "machine:NAME" always means the machine. "self" means this peer, or all peers of its machine if a supervisor
        (`atoll serve`) runs them. They then share one address, so a client cannot choose which of them it asks.
        """
        members = in_order(self.snapshot().epoch.members)
        if name == "self" and (disks := self._own_report().get("disks")):  # only a supervisor lists disks
            return _members_of_supervisor(self.find("self").id, members, disks)
        if on_machine := tuple(member for member in members if name == f"machine:{member.zone}"):
            return on_machine
        try:
            return (self.find(name),)
        except NotFound:
            if on_machine := tuple(member for member in members if member.zone == name):
                return on_machine
            raise

    # --- members with older versions

    def members_below(self, level: int) -> list[str]:
        """The members that are not known to read this level (version) of the stored formats, each as "name (reason)"."""
        snapshot = self.snapshot()
        labels = []
        for member in in_order(snapshot.epoch.members):
            if snapshot.readable_level(member.id) < level:
                entry = snapshot.views.get(member.id)  # from gossip
                reason = (
                    f"version {entry.version}"
                    if entry is not None
                    else "not heard of since this peer started"
                )
                labels.append(f"{member.name} ({reason})")
        return labels

    # --- health

    def ready(self, *, for_reads: bool = False) -> tuple[bool, list[str]]:
        """Return whether this peer is ready to serve clients, and the reasons why not."""
        reasons = readiness.unready_reasons(
            self._replica, self._own_report(), self.is_living, for_reads=for_reads
        )
        return not reasons, reasons

    @property
    def disk_full(self) -> bool:
        """Whether this peer has no space for new chunks or for metadata. It still serves reads and deletions."""
        return bool(self._own_report().get("full"))

    def inactive_reasons(self) -> list[str]:
        """The first reason why this peer does not take part in the ring, or []."""
        return readiness.inactive_reasons(self._replica)

    def verdict(self, snapshot: Snapshot | None = None) -> records.Health:
        return self._diagnose(snapshot or self.snapshot()).to_record()

    def _diagnose(self, snapshot: Snapshot) -> Diagnosis:
        began_s = time.monotonic()
        diagnosis = diagnose(snapshot, self._partitions, self.inactive_reasons())
        self._next_verdict_s = began_s + min(MAX_PAUSE_S, PAUSE_FACTOR * (time.monotonic() - began_s))
        return diagnosis

    def is_only_moving(self, snapshot: Snapshot, health: records.Health) -> bool:
        """Apply `cluster_status.is_only_moving` to just the facts that it reads, since the whole overview is costly."""
        redundancy = Redundancy(snapshot, self._partitions.coded(snapshot), ring=self._ring).to_map()
        needed = {"redundancy": redundancy, "losses": losses(snapshot), "nodes": self._nodes(snapshot)}
        return cluster_status.is_only_moving(cast(records.ClusterFacts, {**health, **needed}))

    @property
    def min_pause_s(self) -> float:
        """How long a loop must still wait before it computes another verdict.

        Computing it blocks the event loop. On an overloaded machine that causes faults, and with more faults to report the
        next verdict takes longer still.
        """
        return self._next_verdict_s - time.monotonic()

    def safe_without(self, name: str) -> bool:
        """Whether the member or machine `name` (see `find_all`) can be stopped now without harm. Call
        `polls.check_and_refresh` first."""
        stopped = self.polls.stopping.union(member.id for member in self.find_all(name))
        return stopping.is_safe(self.snapshot(), self._partitions, stopped)

    async def can_spare_me(self) -> bool:
        """Whether the cluster can do without this peer, whose database is damaged.

        Unlike `safe_without`, this can be true while data is being converted to another erasure code. Waiting would not
        help, because the damaged peer may be what blocks the conversion.
        """
        await self.polls.check_and_refresh(before_stop=True)
        return stopping.keeps_data_available(
            self.snapshot(), self._partitions, (self._replica.me,), even_while_recoding=True
        )

    def describe_tolerance_after(self, wanted: Epoch) -> str:
        """Describe which failures the cluster will survive once the ring is `wanted`; "" if there is nothing to add."""
        return describe_tolerance(self.snapshot(), wanted)

    # --- the documents of the API

    async def overview(self, *, named: bool = False) -> records.Cluster:
        await self.polls.check_and_refresh()
        return self.overview_of(self.snapshot(), named=named)

    def overview_of(self, snapshot: Snapshot, *, named: bool = False) -> records.Cluster:
        """The answer of /v1/cluster. With `named`, it has the name of the first damaged object.

        Raises Unavailable if this peer has left the ring.
        """
        self._require_member()
        # A change of the ring may be removing this peer, and then only `everybody` has it.
        me = next(member for member in self._replica.epoch.everybody if member.id == self._replica.me)
        overview = Overview(snapshot, self._partitions, self._replica, self._ring)
        diagnosis = self._diagnose(snapshot)
        uptime_s = round(time.monotonic() - self._started_s, 3)
        return overview.build(
            diagnosis, {**self.peer(me), "uptime_s": uptime_s}, self._nodes(snapshot), named=named
        )

    def notes(self) -> list[records.Reason]:
        """Notices that are not faults. They are for operators only, because they name buckets of all tenants."""
        snapshot = self.snapshot()
        last_reports = snapshot.infos
        notes = room.unused_space_notes(snapshot.epoch, room.free_bytes(snapshot.epoch, last_reports))
        if closed := restores.closed_names(snapshot):
            notes.append({"code": "buckets_closed", "message": f"Closed until they are restored: {closed}."})
        keys = [snapshot.info(member.id).get("encryption") or {} for member in snapshot.answering]
        if obstacle := max((one.get("obstacle", "") for one in keys), default=""):
            notes.append(
                {"code": "encryption_waits", "message": f"New buckets are not encrypted: {obstacle}."}
            )
        if not (buckets := self.widened_deny_buckets()):
            return notes
        message = (
            "Since the upgrade, a Deny in the policy of these buckets also binds the API, the web UI and links:"
            f" {', '.join(buckets)}. Check with `atoll bucket policy NAME`."
        )
        return [*notes, {"code": "deny_widened", "message": message}]

    def wall_us(self) -> int:
        return self._replica.env.wall_us()

    def time(self) -> str:
        return iso_time(self.wall_us())

    def peer(self, me: Member | None = None) -> records.Peer:
        """Identifies this peer in an answer. `me` is its entry in the ring; outside the ring, its id serves as its name."""
        me = me or self._replica.epoch.member(self._replica.me)
        name = me.name if me is not None else self._replica.me
        return {"id": self._replica.me, "name": name, "version": self._version}

    async def ring(self) -> records.Ring:
        await self.polls.refresh()
        return self.ring_of(self.snapshot())

    def ring_of(self, snapshot: Snapshot) -> records.Ring:
        return self._ring.to_map(snapshot, self._replica.epochs.earlier.tables)

    async def views(self) -> records.Views:
        """Each peer's view of the others: which of them it does not believe alive, and when it last heard of those."""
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
        return opinions.with_opinion([{"id": member.id, "name": member.name} for member in members], views)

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


def _members_of_supervisor(me: str, members: list[Member], disks: list[DiskReport]) -> tuple[Member, ...]:
    """Return the member `me` and the others of its machine. `disks` is the list that its supervisor reports."""
    my_zone = next(member.zone for member in members if member.id == me)
    disk_state = {disk["member"]: disk["state"] for disk in disks}

    def was_moved_away(member: Member) -> bool:
        """The supervisor still lists the disk, but does not run it, and the ring has it on another machine."""
        runs_here = disk_state.get(member.id) == "member"
        return not runs_here and member.zone != my_zone

    listed = (member for member in members if member.id == me or member.id in disk_state)
    return tuple(member for member in listed if not was_moved_away(member))
