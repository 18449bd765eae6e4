"""A snapshot of what one peer knows about every member: its state in gossip, and its last report about itself.

A snapshot is made for one status answer, and offers the sets of members that health checks need: dead, behind, full and so
on. It is conservative: a member's copies do not count if it is dead or silent, or may lack some.

An *epoch* is one decided state of the ring. `epoch.members` are its members; `epoch.everybody` also has those that a change
under way is removing. A *hint* is a note that a member keeps of a write that another one has missed.

With an erasure code, a *seat* is a member's duty to hold one fragment of each chunk of a partition, and data is *misplaced*
until it has been moved or recoded to match the seats.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from functools import cached_property
from statistics import median_low
from typing import cast

from peer.base.addresses import address_text
from peer.base.words import names
from peer.membership.service import MemberView
from peer.replication.agreement.epochs import tag_of
from peer.reports.records import Addresses, State
from peer.reports.report import CodingReport, HealingReport, Report
from peer.status import reasons
from peer.status.backups import BackupHealth, evaluate_backups
from peer.status.disks import Disks
from peer.status.local.vitals import IDLE
from peer.status.node_status import LIVING
from peer.status.tolerance.reach import CUT_S, Place, Reach
from ring.epoch import Epoch
from ring.levels import READS
from ring.members import Member

TLS = "tls"
"""The gossip flag that a peer sets if its S3 and API ports use TLS. Older versions pass it on without knowing it."""


class Snapshot:
    """The members of `epoch` as the peer `me` sees them.

    The mappings are by member id. `views` has what gossip knows, `infos` each member's last report, and `offsets` the
    seconds by which its clock is ahead of this peer's. `answered` and `silent` are the members that did and did not answer
    the last poll.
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
        self.epoch = epoch
        self.me = me
        self.views = views
        self.infos = infos
        self._answered = answered
        self.silent = silent
        self._offsets = offsets

    # --- one member

    def state(self, member: str) -> State:
        """The state in gossip: "unknown" if gossip has not seen the member since this peer started, or has forgotten it."""
        if member == self.me:
            return "alive"
        view = self.views.get(member)
        return cast(State, view.state) if view is not None else "unknown"

    def is_living(self, member: str) -> bool:
        """A suspect still counts as living."""
        return self.state(member) in LIVING

    def readable_level(self, member: str) -> int:
        """The highest format level that the member can read, from gossip; 0 if gossip does not know it."""
        if member == self.me:
            return READS
        view = self.views.get(member)
        return view.format_level if view is not None else 0

    def info(self, member: str) -> Report:
        """What the member last reported about itself, which may be long ago; {} if it never answered."""
        return self.infos.get(member, {})

    def healing(self, member: str) -> HealingReport:
        """The part of its report about repair and catching up."""
        return self.info(member).get("healing", {})

    def coding(self, member: str) -> CodingReport | None:
        """The part of its report about misplaced data; None if it has no erasure code and no fragments."""
        return self.healing(member).get("coding")

    def has_counted_misplaced(self, member: str) -> bool:
        """Whether the member has finished scanning for misplaced data under this epoch."""
        if self.info(member).get("replication", {}).get("epoch_tag") != tag_of(self.epoch):
            return False
        coding = self.coding(member)
        if (
            coding is None
        ):  # it has nothing to scan, unless the epoch has an erasure code that it does not use yet
            return self.epoch.seats is None
        has_finished_scan = coding["looked"]
        return has_finished_scan

    def may_have_misplaced(self, member: str) -> bool:
        """Whether the member has reported misplaced data, or might have some that it has not found yet."""
        coding = self.coding(member)
        has_reported_some = bool(coding and coding["misplaced"])
        if self.epoch.unsettled:  # the cluster has not yet confirmed that all data matches the seats (SEAT-5)
            return has_reported_some or not self.has_counted_misplaced(member)
        # The cluster has confirmed that, and a dead member's report may be older than the confirmation.
        return has_reported_some and self.is_living(member)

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
        location, tls_view = view or member, view or own_view
        scheme = "https" if tls_view is not None and TLS in tls_view.flags else "http"
        return {
            "host": location.host,
            "s3_url": f"{scheme}://{address_text(location.host, location.s3_port)}",
            "api_url": f"{scheme}://{address_text(location.host, location.api_port)}",
            "peer_address": address_text(location.host, location.peer_port),
        }

    # --- which members. `lacking_copies` is the union of most faults; the later `lacking_` sets add to it.

    @cached_property
    def living(self) -> tuple[Member, ...]:
        return tuple(member for member in self.epoch.members if self.is_living(member.id))

    @cached_property
    def answering(self) -> tuple[Member, ...]:
        """The living members whose reports are current: those that answered the last poll, and this peer."""
        return tuple(member for member in self.living if member.id == self.me or member.id in self._answered)

    @cached_property
    def backups(self) -> list[BackupHealth]:
        infos = (self.info(member.id) for member in self.answering)
        return evaluate_backups(infos, self.machines, self.describe(self.unwritable))

    @cached_property
    def dead(self) -> frozenset[str]:
        """Members that are not living, including former members while the ring is being changed."""
        return frozenset(member.id for member in self.epoch.everybody if not self.is_living(member.id))

    @cached_property
    def without_database(self) -> tuple[Member, ...]:
        """Dead members that have lost their database, and wait for a majority to admit them again."""
        reported = {id for member in self.living for id in self.info(member.id).get("forgetful", ())}
        return tuple(member for member in self.epoch.members if member.id in reported & self.dead)

    @cached_property
    def rolled_back(self) -> frozenset[str]:
        """Members that were started from an old copy of their data.

        Such a member rejoins under a new id but the same name. While the ring is making that change, the new id counts.
        """
        reported = {id for member in self.answering for id in self.info(member.id).get("rolled_back", ())}
        shared_names = {member.name for member in self.epoch.everybody if member.id in reported & self.dead}
        return frozenset(member.id for member in self.epoch.members if member.name in shared_names)

    @cached_property
    def behind(self) -> frozenset[str]:
        """Living members that may lack what was written while they were away, or that are silent."""
        return frozenset(m.id for m in self.living if m.id in self.silent or self.healing(m.id).get("behind"))

    @cached_property
    def non_voting(self) -> frozenset[str]:
        """Members that do not count towards a majority.

        These are the dead, those with an unusable disk, those still merging data after `atoll recover epoch`, and silent
        suspects. Suspects are included because, with few peers left, gossip needs half a minute to declare one dead.
        """
        recovering = {m.id for m in self.epoch.members if self.healing(m.id).get("recovering")}
        silent_suspects = {member for member in self.silent if self.state(member) == "suspect"}
        return (
            self.dead
            | recovering
            | silent_suspects
            | set(filter(self.disks.is_unusable, self.disks.of_member))
        )

    @cached_property
    def lacking_changes(self) -> frozenset[str]:
        """Members that have missed writes, according to the hints that living members keep for them."""
        return frozenset(owner for m in self.living for owner in self.healing(m.id).get("hints", {}))

    @cached_property
    def damaged(self) -> frozenset[str]:
        """Living members whose last report shows damaged or lost chunks or rows of metadata."""
        return frozenset(
            m.id
            for m in self.living
            if self.healing(m.id).get("damaged") or self.healing(m.id).get("damaged_rows")
        )

    @cached_property
    def read_only(self) -> frozenset[str]:
        """Members whose last report says that their disk is read-only. A full disk does not count."""
        return frozenset(m.id for m in self.epoch.members if reasons.read_only(self.info(m.id)))

    @cached_property
    def hanging(self) -> frozenset[str]:
        """Members whose disk does not respond at all."""
        peer_names = reasons.hanging(self.reports)
        return frozenset(member.id for member in self.living if member.name in peer_names)

    @cached_property
    def unwritable(self) -> frozenset[str]:
        """Members that can store no metadata now."""
        full_for_metadata = {member for member in self.full if self.info(member).get("takes_rows") is False}
        return self.non_voting | self.read_only | self.hanging | full_for_metadata

    @cached_property
    def full(self) -> frozenset[str]:
        """Members whose disk is full, by gossip or by their reports. Either may be the newer."""
        gossiped = frozenset(member for member, view in self.views.items() if "full" in view.flags)
        return gossiped | {member.id for member in self.answering if self.info(member.id).get("full")}

    @cached_property
    def lacking_copies(self) -> frozenset[str]:
        """Members that are not known to have all the data that they should."""
        return (
            self.non_voting
            | self.behind
            | self.damaged
            | self.lacking_changes
            | self.read_only
            | self.hanging
        )

    @cached_property
    def lacking_or_spreading(self) -> frozenset[str]:
        """Members that cannot be relied on if a machine fails: those that may lack copies, or that are still fetching
        chunks which may exist on only one machine."""
        return self.lacking_copies.union(
            member.id for member in self.living if self.healing(member.id).get("spreading")
        )

    @cached_property
    def outdated(self) -> tuple[Member, ...]:
        """Living members whose version cannot read the ring's format level. The others do not communicate with them."""
        return tuple(
            member for member in self.living if self.readable_level(member.id) < self.epoch.format_level
        )

    @cached_property
    def hints_dropped(self) -> bool:
        """Whether some missed writes may be recorded nowhere.

        That is so if hints were lost, and some living member has not compared its data with the others since then.
        """
        healing = [self.healing(member.id) for member in self.living]
        dropped_ago_s = [ago_s for report in healing if (ago_s := report.get("dropped_s")) is not None]
        if (seats := self.epoch.seats) is not None:
            # The hints on a dead member are out of reach since it was last contacted. If it has a seat, its death counts
            # as a fault of the data anyway. If not, only this check accounts for them.
            uptime_s = self.info(self.me).get("process", {}).get("uptime_s", 0.0)
            seatless = (self.views.get(member) for member in self.dead if not seats.seats_of(member))
            dropped_ago_s += [uptime_s if view is None else view.last_heard_s for view in seatless]
        if not dropped_ago_s:
            return False
        last_drop_ago_s = min(dropped_ago_s)
        compared_ago_s = [report.get("compared_s") for report in healing]  # None if it never has
        have_all_compared_since = all(
            ago_s is not None and ago_s < last_drop_ago_s for ago_s in compared_ago_s
        )
        return not have_all_compared_since

    # --- who reaches whom

    @cached_property
    def reach(self) -> Reach:
        return self.reach_after(CUT_S)

    def reach_after(self, cut_after_s: float) -> Reach:
        """Who reaches whom, if a link counts as cut once its probes have failed for `cut_after_s`."""
        excluded = self.non_voting.union(member.id for member in self.outdated)
        places = {
            member.id: Place(member.zone, self.views.get(member.id, member).host)
            for member in self.epoch.everybody
            if member.id not in excluded
        }
        reports = {member.id: self.info(member.id) for member in self.answering if member.id in places}
        return Reach(places, reports, cut_after_s)

    # --- with an erasure code

    @cached_property
    def has_fragments(self) -> bool:
        """Whether an erasure code is in use, or fragments of a former one may still be needed."""
        return self.epoch.has_fragments or bool(self.with_misplaced)

    @cached_property
    def with_misplaced(self) -> frozenset[str]:
        """Members that may hold misplaced fragments."""
        holders = frozenset(filter(self.may_have_misplaced, (member.id for member in self.epoch.everybody)))
        down = holders & self.non_voting
        if len(down) > 1:
            return holders
        # A single member that is down can be ignored, because each of its chunks has a fragment on another member, too.
        # If that fragment is misplaced, its holder is counted. If it is not, the members with the seats know the chunk.
        return holders - down

    @cached_property
    def lacking_fragments(self) -> frozenset[str]:
        """Members that may lack copies, are fetching data, cannot obtain a chunk, or are being removed."""
        members = {member.id for member in self.epoch.members}
        fetching = {
            id for id in members if self.healing(id).get("fetching") or self.healing(id).get("missing")
        }
        leaving = {member.id for member in self.epoch.everybody} - members
        return self.lacking_copies | fetching | leaving

    # --- by machine

    @cached_property
    def machines(self) -> dict[str, list[Member]]:
        """Zone -> its members, both sorted for display. A zone is usually one machine."""
        by_zone: dict[str, list[Member]] = {}
        for member in sorted(in_order(self.epoch.members), key=lambda other: (len(other.zone), other.zone)):
            by_zone.setdefault(member.zone, []).append(member)
        return by_zone

    @cached_property
    def disks(self) -> Disks:
        return Disks(self.epoch.members, self.infos, {member.id for member in self.answering})

    @cached_property
    def setup_machines(self) -> frozenset[str]:
        """The machines that run the system service which `atoll setup` installs."""
        machines = ((member.zone, self.info(member.id).get("machine")) for member in self.epoch.members)
        return frozenset(zone for zone, machine in machines if machine and machine.get("service"))

    @cached_property
    def by_machine(self) -> bool:
        """Whether status groups the peers by machine.

        It does not if that would add nothing: the peers were started separately, without `atoll serve`, and either share
        one zone (`atoll dev`) or have one each.
        """
        return bool(self.disks.of_member) or 1 < len(self.machines) < len(self.epoch.members)

    @cached_property
    def is_mirror(self) -> bool:
        """Whether the ring is two disks of one machine, each of which could continue without the other."""
        independent = [
            member
            for member in self.answering
            if self.info(member.id).get("mirrors") and member.id not in self.non_voting
        ]
        return len(independent) == len(self.epoch.members) == 2 and not self._is_ring_changing

    def describe(self, ids: Collection[str]) -> str:
        return names(self.display_names(ids))

    def display_name(self, name: str) -> str:
        """The display name of the member with this name. An unknown name is returned unchanged."""
        return self.describe([member.id for member in self.epoch.members if member.name == name]) or name

    def display_names(self, ids: Collection[str]) -> list[str]:
        """Names for users: the machine if all its members are meant, "PATH on MACHINE" for a disk, else the peer's name."""
        labels = []
        for machine, members in self.machines.items():
            selected = [member for member in members if member.id in ids]
            if self.by_machine and selected == members and len(self.machines) > 1:
                labels.append(machine)
                continue
            for member in selected:
                disk = self.disks.of_member.get(member.id)
                labels.append(f"{disk['path']} on {machine}" if disk else member.name)
        former = [
            member for member in self.epoch.everybody if member.id in ids and member not in self.epoch.members
        ]
        return labels + [member.name for member in former]

    # --- all of them

    @property
    def _is_ring_changing(self) -> bool:
        return self.epoch.kind != "final"

    @cached_property
    def is_drill(self) -> bool:
        """Whether this cluster was set up only to rehearse a restore from a backup."""
        machines = (self.info(member.id).get("machine") for member in self.answering)
        return any(machine and machine.get("drill") for machine in machines)

    @cached_property
    def paused_workers(self) -> set[str]:
        """The workers that an operator has paused on a member that answers. A drill pauses "notifications" by itself."""
        workers = (
            worker for member in self.answering for worker in self.healing(member.id).get("workers", ())
        )
        paused = {worker["name"] for worker in workers if worker["state"] == "paused"}
        return paused - {"notifications"} if self.is_drill else paused

    @cached_property
    def upgrade_to(self) -> int | None:
        """The format level to which `atoll ring upgrade` can raise the ring, because all members read it. None if there is
        no higher one, or while the ring is being changed."""
        level = min(READS, *(self.readable_level(member.id) for member in self.epoch.members))
        return level if level > self.epoch.format_level and not self._is_ring_changing else None

    @cached_property
    def skews(self) -> dict[str, float]:
        """Member id -> seconds by which its clock is ahead of the median. Clocks affect only the times that users see.

        The median, in which each machine has one vote, shows which clock is wrong even if it is this peer's own. With two
        clocks that cannot be known, and the faster one is reported as ahead. Members without a usable time are absent.
        """
        offsets = {m.id: self._offsets[m.id] for m in self.answering if m.id in self._offsets}
        offsets[self.me] = 0.0
        per_machine = (
            [offsets[m.id] for m in members if m.id in offsets] for members in self.machines.values()
        )
        median = median_low([median_low(values) for values in per_machine if values] or [0.0])
        return {member: round(offset - median, 3) for member, offset in offsets.items()}

    @cached_property
    def reports(self) -> list[reasons.Reported]:
        """(name, report, gossip flags) for each living member. The report of a silent one is stale, so it is {}."""
        reports: list[reasons.Reported] = []
        for member in self.living:
            if self.disks.is_unusable(member.id):  # its process has exited, which gossip learns later
                continue
            view = self.views.get(member.id)
            info: Report = {} if member.id in self.silent else self.info(member.id)
            reports.append((member.name, info, view.flags if view is not None else ()))
        return reports


def flags_of(view: MemberView) -> list[str]:
    """The gossip flags that are worth showing, sorted. The member's addresses show TLS, and IDLE is a disk's usual state."""
    return sorted(view.flags - {TLS, IDLE})


def in_order(members: Iterable[Member]) -> list[Member]:
    """Members sorted by the length of their names, then by name, so that peer-2 comes before peer-10."""
    return sorted(members, key=lambda member: (len(member.name), member.name, member.id))
