"""A snapshot of what one peer knows about the cluster at one moment. Each status answer is computed from one snapshot.

`Snapshot` adds addresses, machines, names for display, and facts about the whole cluster to `MemberStates`.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from functools import cached_property
from statistics import median_low

from atoll.base.addresses import address_text
from peer.base.reports.records import Addresses, PendingLevel
from peer.base.reports.report import Report
from peer.base.words import names
from peer.health.status.backups import BackupHealth, evaluate_backups
from peer.health.status.local.vitals import IDLE
from peer.health.status.member_states import MemberStates
from peer.health.status.tolerance import misplaced
from peer.health.status.tolerance.reach import CUT_S, Place, Reach
from peer.network.membership.service import MemberView
from ring.epoch import Epoch
from ring.levels import READS
from ring.members import Member

TLS = "tls"
"""The gossip flag that a peer sets if its S3 and API ports use TLS."""
ALERTING = "alerting"
"""The gossip flag of a peer that takes care of alerts while links are cut (ALERT-12)."""


class Snapshot(MemberStates):
    """The cluster as the peer `me` sees it. The mappings are by member id.

    `offsets` has the seconds by which each member's clock is ahead of this peer's.
    """

    def __init__(
        self,
        epoch: Epoch,
        me: str,
        views: Mapping[str, MemberView],
        infos: Mapping[str, Report],
        answered: Collection[str],
        silent: Collection[str],
        offsets: Mapping[str, float],
    ) -> None:
        super().__init__(epoch, me, views, infos, answered, silent)
        self._offsets = offsets

    # --- addresses and links

    def dial_address(self, member: str) -> tuple[str, int] | None:
        """The host and peer port at which this peer keeps calling a member that is not alive; None if unknown."""
        host, port = self.info(self.me).get("called_at", {}).get(member) or ("", 0)
        return (host, port) if host else None

    def addresses(self, member: Member) -> Addresses:
        """A member's addresses, from gossip.

        If gossip does not know the member, host and peer port are its `dial_address`, the other ports are those in the
        ring, and it is assumed to use TLS if this peer does.
        """
        view, own_view = self.views.get(member.id), self.views.get(self.me)
        if view is None and (dialed := self.dial_address(member.id)) is not None:
            member = replace(member, host=dialed[0], peer_port=dialed[1])
        location = view or member
        tls_view = view or own_view
        scheme = "https" if tls_view is not None and TLS in tls_view.flags else "http"
        return {
            "host": location.host,
            "s3_url": f"{scheme}://{address_text(location.host, location.s3_port)}",
            "api_url": f"{scheme}://{address_text(location.host, location.api_port)}",
            "peer_address": address_text(location.host, location.peer_port),
        }

    @cached_property
    def reach(self) -> Reach:
        return self.reach_after(CUT_S)

    @cached_property
    def reach_with_doubts(self) -> Reach:
        """Like `reach`, but one failed probe or a mere doubt cuts a link. This decides what may be stopped."""
        return self.reach_after(0)

    def reach_after(self, cut_after_s: float) -> Reach:
        """Like `reach`, but a link counts as cut once its probes have failed for `cut_after_s`."""
        places = {
            member.id: Place(member.zone, self.views.get(member.id, member).host)
            for member in self.epoch.everybody
            if member.id not in self.non_voting  # its links fail anyway
        }
        reports = {member.id: self.info(member.id) for member in self.answering if member.id in places}
        return Reach(places, reports, cut_after_s)

    # --- machines, and names for display

    @cached_property
    def machines(self) -> dict[str, list[Member]]:
        """The members of each machine, by its name. Machines and members are sorted for display."""
        by_zone: dict[str, list[Member]] = {}
        for member in sorted(in_order(self.epoch.members), key=lambda other: (len(other.zone), other.zone)):
            by_zone.setdefault(member.zone, []).append(member)
        return by_zone

    @cached_property
    def setup_machines(self) -> frozenset[str]:
        """The machines that run the system service which `atoll setup` installs."""
        machines = ((member.zone, self.info(member.id).get("machine")) for member in self.epoch.members)
        return frozenset(zone for zone, machine in machines if machine and machine.get("service"))

    @cached_property
    def by_machine(self) -> bool:
        # `atoll serve` runs one peer for each disk of a machine. Only peers that it runs report on their disks.
        uses_atoll_serve = bool(self.disks.of_member)
        # Peers that were started one by one are grouped only if that helps: not if all share a zone, or each has its own.
        zones_form_groups = 1 < len(self.machines) < len(self.epoch.members)
        return uses_atoll_serve or zones_form_groups

    def display_names(self, ids: Collection[str]) -> list[str]:
        """Names for users: the machine if all its members are meant, "PATH on MACHINE" for a disk, else the peer's name."""
        labels = []
        for machine, members in self.machines.items():
            selected = [member for member in members if member.id in ids]
            is_whole_machine = selected == members
            if self.by_machine and is_whole_machine and len(self.machines) > 1:
                labels.append(machine)
                continue
            for member in selected:
                disk = self.disks.of_member.get(member.id)
                labels.append(f"{disk['path']} on {machine}" if disk else member.name)
        former = [
            member for member in self.epoch.everybody if member.id in ids and member not in self.epoch.members
        ]
        return labels + [member.name for member in former]

    def describe(self, ids: Collection[str]) -> str:
        return names(self.display_names(ids))

    def display_name(self, name: str) -> str:
        """The display name of the member with this name. An unknown name is returned unchanged."""
        return self.describe([member.id for member in self.epoch.members if member.name == name]) or name

    # --- format levels. A level is a version of the stored and sent formats, and the ring prescribes one.

    @cached_property
    def upgrade_to(self) -> int | None:
        """The format level to which `atoll ring upgrade` can raise the ring, because all members read it. None if there is
        no higher one, or while the ring is being changed."""
        level = min(READS, *(self.readable_level(member.id) for member in self.epoch.members))
        return level if level > self.epoch.format_level and not self._is_ring_changing else None

    @cached_property
    def pending_level(self) -> PendingLevel | None:
        """When the ring will raise its level by itself, or who prevents that. None if it has the newest level."""
        own = self.info(self.me).get("probation")
        if own is None or self.epoch.format_level >= READS:
            return None
        reports = [own, *(self.info(member.id).get("probation", own) for member in self.answering)]
        blockers = set(own["blockers"]).intersection(
            *(report["blockers"] for report in reports)
        )  # any peer may propose
        left_s = max(report["left_s"] for report in reports)
        return {"level": READS, "waits_for": self.display_names(blockers), "left_s": left_s}

    @property
    def _is_ring_changing(self) -> bool:
        return self.epoch.kind != "final"  # an epoch is "joint" during a change

    # --- erasure coding. A fragment is *misplaced* while it has a former code, or is still on its former member.

    @cached_property
    def has_fragments(self) -> bool:
        """Whether an erasure code is in use, or fragments of a former one may still be needed."""
        return self.epoch.has_fragments or bool(self.with_misplaced)

    def has_counted_misplaced(self, member: str) -> bool:
        return misplaced.has_finished_scan(self, member)

    def may_have_misplaced(self, member: str) -> bool:
        return misplaced.may_have_misplaced(self, member)

    @cached_property
    def with_misplaced(self) -> frozenset[str]:
        return misplaced.members_with_misplaced(self)

    # --- the whole cluster

    @cached_property
    def hints_dropped(self) -> bool:
        """Whether some member may lack data unnoticed, because the notes (hints) of writes that it missed were lost."""
        return misplaced.may_have_unrecorded_misses(self)

    @cached_property
    def is_mirror(self) -> bool:
        """Whether the ring is two disks of one machine, each of which could continue without the other."""
        # A member sets "mirrors" in its report if it is one of such a pair, and could continue alone.
        reporting = {member.id for member in self.answering if self.info(member.id).get("mirrors")}
        independent = reporting - self.non_voting
        return len(independent) == len(self.epoch.members) == 2 and not self._is_ring_changing

    @cached_property
    def backups(self) -> list[BackupHealth]:
        infos = (self.info(member.id) for member in self.answering)
        return evaluate_backups(infos, self.machines, unwritable=self.describe(self.unwritable))

    @cached_property
    def is_drill(self) -> bool:
        """Whether this cluster was set up only to rehearse a restore from a backup."""
        machines = (self.info(member.id).get("machine") for member in self.answering)
        return any(machine and machine.get("drill") for machine in machines)

    @cached_property
    def paused_workers(self) -> set[str]:
        """The background workers that an operator has paused on a member that answers.

        A drill pauses the worker "notifications" by itself, so that one is left out there.
        """
        workers = (
            worker for member in self.answering for worker in self.healing(member.id).get("workers", ())
        )
        paused = {worker["name"] for worker in workers if worker["state"] == "paused"}
        return paused - {"notifications"} if self.is_drill else paused

    @cached_property
    def skews(self) -> dict[str, float]:
        """Member id -> seconds by which its clock is ahead of the median. Members without a usable time are absent.

        The median, in which each machine has one vote, shows which clock is wrong even if it is this peer's own. With two
        clocks that cannot be known, and the faster one is reported as ahead. Clocks affect only the times that users see.
        """
        offsets = {m.id: self._offsets[m.id] for m in self.answering if m.id in self._offsets}
        offsets[self.me] = 0.0
        per_machine = (
            [offsets[m.id] for m in members if m.id in offsets] for members in self.machines.values()
        )
        median = median_low([median_low(values) for values in per_machine if values] or [0.0])
        return {member: round(offset - median, 3) for member, offset in offsets.items()}


def flags_of(view: MemberView) -> list[str]:
    """A member's gossip flags for display, sorted. Left out are TLS, which its URLs show, and those that are no faults."""
    return sorted(view.flags - {TLS, IDLE, ALERTING})


def in_order(members: Iterable[Member]) -> list[Member]:
    """Members sorted by the length of their names, then by name, so that peer-2 comes before peer-10."""
    return sorted(members, key=lambda member: (len(member.name), member.name, member.id))
