"""What one peer knows about every member at one moment: its state in gossip, and what it last reported about itself.

A snapshot is made for one answer. It never claims more than is known: the copies on a member do not count if the member is
dead, silent, or may lack some.

Clocks are compared, too. The order of changes does not depend on them, but the times that users see do.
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
"""The gossip flag of a peer whose S3 and API ports speak TLS. Each peer sets it for itself. Peers of older versions,
which do not know the flag, pass it on."""


class Snapshot:
    """The members of `epoch` as the peer `me` sees them.

    `views` has what gossip knows, `infos` the last answer of each member (`about`). `answered` has the members that
    answered the last poll, `silent` those that it asked in vain. `offsets` has the seconds by which the members' clocks
    are ahead of this peer's.
    """

    def __init__(
        self, epoch: Epoch, me: str, views: Mapping[str, MemberView], infos: Mapping[str, Report], answered: Collection[str],
        silent: Collection[str], offsets: Mapping[str, float],
    ) -> None:  # fmt: skip
        self.epoch = epoch
        self.me = me
        self.views = views
        self.infos = infos
        self._answered = answered
        self.silent = silent
        self._offsets = offsets

    # --- one member

    def state(self, member: str) -> State:
        """The member's state in gossip; "unknown" if gossip has not heard of it since this peer started, or has
        forgotten it. This peer itself is always "alive"."""
        if member == self.me:
            return "alive"
        view = self.views.get(member)
        return cast(State, view.state) if view is not None else "unknown"

    def is_living(self, member: str) -> bool:
        """Whether the member's state in gossip is "alive" or "suspect"."""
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
        return self.info(member).get("healing", {})

    def coding(self, member: str) -> CodingReport | None:
        return self.healing(member).get("coding")

    def has_counted_misplaced(self, member: str) -> bool:
        """Whether the member has counted its misplaced bytes under this epoch, by its last report."""
        if self.info(member).get("replication", {}).get("epoch_tag") != tag_of(self.epoch):
            return False
        told = self.coding(member)
        return self.epoch.seats is None if told is None else told["looked"]

    def may_have_misplaced(self, member: str) -> bool:
        """Whether the member may hold fragments outside of its seats. In a settled epoch none does (SEAT-5), unless it
        says so."""
        told = self.coding(member)
        if told is not None and told["misplaced"] and self.is_living(member):
            return True
        return self.epoch.unsettled and (
            not self.has_counted_misplaced(member) or bool(told and told["misplaced"])
        )

    def dial_address(self, member: str) -> tuple[str, int] | None:
        """Host and peer port where this peer tries to reach a member that it does not believe alive; None if not known."""
        host, port = self.info(self.me).get("called_at", {}).get(member) or ("", 0)
        return (host, port) if host else None

    def addresses(self, member: Member) -> Addresses:
        """The addresses of a member.

        They come from gossip. If gossip does not know the member, the host and peer port are those where this peer
        tries to reach it, the other ports are those in the ring, and TLS is assumed if this peer has it.
        """
        view, own = self.views.get(member.id), self.views.get(self.me)
        if view is None and (place := self.dial_address(member.id)) is not None:
            member = replace(member, host=place[0], peer_port=place[1])
        at, says = view or member, view or own
        scheme = "https" if says is not None and TLS in says.flags else "http"
        return {
            "host": at.host,
            "s3_url": f"{scheme}://{address_text(at.host, at.s3_port)}",
            "api_url": f"{scheme}://{address_text(at.host, at.api_port)}",
            "peer_address": address_text(at.host, at.peer_port),
        }

    # --- which members

    @cached_property
    def living(self) -> tuple[Member, ...]:
        """The members of the ring whose state in gossip is "alive" or "suspect"."""
        return tuple(member for member in self.epoch.members if self.is_living(member.id))

    @cached_property
    def answering(self) -> tuple[Member, ...]:
        """The living members that answered the last poll, and this peer if it is in the ring. After a refresh, their
        `info` is current. A member that has become living since that poll began is neither here nor in `silent`."""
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
        """Dead members that, as a living member reports, have lost their databases and wait until a majority admits
        them again."""
        told = {member for living in self.living for member in self.info(living.id).get("forgetful", ())}
        return tuple(member for member in self.epoch.members if member.id in told & self.dead)

    @cached_property
    def rolled_back(self) -> frozenset[str]:
        """Members that were started from an old copy of their data, and their successors until these have joined."""
        told = {member for one in self.answering for member in self.info(one.id).get("rolled_back", ())}
        called = {one.name for one in self.epoch.everybody if one.id in told & self.dead}
        return frozenset(one.id for one in self.epoch.members if one.name in called)

    @cached_property
    def behind(self) -> frozenset[str]:
        """Living members that may lack what was written while they were away, or that are silent."""
        return frozenset(m.id for m in self.living if m.id in self.silent or self.healing(m.id).get("behind"))

    @cached_property
    def non_voting(self) -> frozenset[str]:
        """Members that the verdict counts as not voting: dead ones, those whose disk cannot run, suspects that did not
        answer when asked last, and those that still merge the data of the survivors after `atoll recover epoch`. Such
        suspects are included because with few peers left it takes half a minute until a suspect is declared dead."""
        recovering = {m.id for m in self.epoch.members if self.healing(m.id).get("recovering")}
        dying = {member for member in self.silent if self.state(member) == "suspect"}
        return self.dead | recovering | dying | set(filter(self.disks.ails, self.disks.of_member))

    @cached_property
    def lacking_changes(self) -> frozenset[str]:
        """Members that have missed changes, for which a living member keeps hints."""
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
        names = reasons.hanging(self.reports)
        return frozenset(member.id for member in self.living if member.name in names)

    @cached_property
    def unwritable(self) -> frozenset[str]:
        """Members that can store no metadata now."""
        rowless = {member for member in self.full if self.info(member).get("takes_rows") is False}
        return self.non_voting | self.read_only | self.hanging | rowless

    @cached_property
    def full(self) -> frozenset[str]:
        """Members whose disk is full, by gossip or by their reports. Either may be the newer."""
        gossiped = frozenset(member for member, view in self.views.items() if "full" in view.flags)
        return gossiped | {one.id for one in self.answering if self.info(one.id).get("full")}

    @cached_property
    def lacking_copies(self) -> frozenset[str]:
        """Members that may lack copies: those that do not vote, are behind, damaged, read-only or hanging, or have
        missed changes."""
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
        """Members that do not count against the loss of a machine: `lacking_copies` ones, and those that still fetch chunks
        which may be on one machine only."""
        return self.lacking_copies.union(
            one.id for one in self.living if self.healing(one.id).get("spreading")
        )

    @cached_property
    def outdated(self) -> tuple[Member, ...]:
        """Living members whose software cannot read the ring's format level. The other members do not communicate with
        them."""
        return tuple(
            member for member in self.living if self.readable_level(member.id) < self.epoch.format_level
        )

    @cached_property
    def hints_dropped(self) -> bool:
        """Whether hints were dropped since some living member's last comparison. With a code, those that a dead member
        without a seat may keep count as dropped when it was last heard."""
        healing = [self.healing(member.id) for member in self.living]
        dropped = [at_s for info in healing if (at_s := info.get("dropped_s")) is not None]
        if (seats := self.epoch.seats) is not None:
            started_s = self.info(self.me).get("process", {}).get("uptime_s", 0.0)
            seatless = (self.views.get(member) for member in self.dead if not seats.seats_of(member))
            dropped += [started_s if view is None else view.last_heard_s for view in seatless]
        compared = [info.get("compared_s") for info in healing]
        return bool(dropped) and any(at_s is None or at_s >= min(dropped) for at_s in compared)

    # --- who reaches whom

    @cached_property
    def reach(self) -> Reach:
        return self.reach_after(CUT_S)

    def reach_after(self, least_s: float) -> Reach:
        """With the links counted as cut whose probes have failed for so long."""
        out = self.non_voting.union(one.id for one in self.outdated)
        places = {
            one.id: Place(one.zone, self.views.get(one.id, one).host)
            for one in self.epoch.everybody
            if one.id not in out
        }
        reports = {one.id: self.info(one.id) for one in self.answering if one.id in places}
        return Reach(places, reports, least_s)

    # --- with a code

    @cached_property
    def has_fragments(self) -> bool:
        """Whether there is a code, or fragments of a former one may be needed."""
        return self.epoch.has_fragments or bool(self.with_misplaced)

    @cached_property
    def with_misplaced(self) -> frozenset[str]:
        """Members that may hold misplaced fragments. A single one that is down does not count: a chunk has at least two
        fragments, so a living member has a misplaced one, too, or the holders know of the chunk."""
        found = frozenset(filter(self.may_have_misplaced, (member.id for member in self.epoch.everybody)))
        return found if len(found & self.non_voting) > 1 else found - self.non_voting

    @cached_property
    def lacking_fragments(self) -> frozenset[str]:
        """Members that may lack fragments: as `lacking_copies`, or fetching, missing a chunk, or being removed."""
        members = {member.id for member in self.epoch.members}
        fetching = {
            one for one in members if self.healing(one).get("fetching") or self.healing(one).get("missing")
        }
        return (
            self.lacking_copies | fetching | {one.id for one in self.epoch.everybody if one.id not in members}
        )

    # --- by machine

    @cached_property
    def machines(self) -> dict[str, list[Member]]:
        """The members of each zone, both in order."""
        found: dict[str, list[Member]] = {}
        for member in sorted(in_order(self.epoch.members), key=lambda one: (len(one.zone), one.zone)):
            found.setdefault(member.zone, []).append(member)
        return found

    @cached_property
    def disks(self) -> Disks:
        return Disks(self.epoch.members, self.infos, {member.id for member in self.answering})

    @cached_property
    def setup_machines(self) -> frozenset[str]:
        """The machines that `atoll setup` has made, by their members' last reports."""
        machines = ((one.zone, self.info(one.id).get("machine")) for one in self.epoch.members)
        return frozenset(zone for zone, machine in machines if machine and machine.get("service"))

    @cached_property
    def by_machine(self) -> bool:
        """Whether the cluster is shown by machine. It is not where that says nothing new: if all peers were started one
        by one, and share one zone (`atoll dev`) or have one each."""
        return bool(self.disks.of_member) or 1 < len(self.machines) < len(self.epoch.members)

    @cached_property
    def is_mirror(self) -> bool:
        """Whether the ring is two disks of one machine, of which each would go on if the other failed."""
        able = [
            one
            for one in self.answering
            if self.info(one.id).get("mirrors") and one.id not in self.non_voting
        ]
        return len(able) == len(self.epoch.members) == 2 and self.epoch.kind == "final"

    def describe(self, ids: Collection[str]) -> str:
        """`display_names` as a phrase."""
        return names(self.display_names(ids))

    def display_name(self, name: str) -> str:
        """`describe` for the member of this name. Any other name stays."""
        return self.describe([member.id for member in self.epoch.members if member.name == name]) or name

    def display_names(self, ids: Collection[str]) -> list[str]:
        """The names of these members, with a machine in place of all its members, and a path for a member on a disk."""
        words = []
        for machine, members in self.machines.items():
            some = [member for member in members if member.id in ids]
            if self.by_machine and some == members and len(self.machines) > 1:
                words.append(machine)
                continue
            for member in some:
                disk = self.disks.of_member.get(member.id)
                words.append(f"{disk['path']} on {machine}" if disk else member.name)
        former = [one for one in self.epoch.everybody if one.id in ids and one not in self.epoch.members]
        return words + [one.name for one in former]

    # --- all of them

    @cached_property
    def is_drill(self) -> bool:
        machines = (self.info(member.id).get("machine") for member in self.answering)
        return any(machine and machine.get("drill") for machine in machines)

    @cached_property
    def paused_workers(self) -> set[str]:
        """The workers that an operator has paused on a member that answers. A drill pauses its webhooks by itself."""
        workers = (one for member in self.answering for one in self.healing(member.id).get("workers", ()))
        names = {one["name"] for one in workers if one["state"] == "paused"}
        return names - {"notifications"} if self.is_drill else names

    @cached_property
    def upgrade_to(self) -> int | None:
        """The format level to which `atoll ring upgrade` can raise the ring, because all members read it. None if there is
        no higher one, or while the ring is being changed."""
        level = min(READS, *(self.readable_level(member.id) for member in self.epoch.members))
        return level if level > self.epoch.format_level and self.epoch.kind == "final" else None

    @cached_property
    def skews(self) -> dict[str, float]:
        """Member -> seconds by which its clock is ahead of the median, for this peer and the `answering` members whose
        last answer had a usable time.

        The median shows which clock is wrong, even if it is this peer's own. With two clocks that cannot be known, and
        the faster one is reported as ahead. Of several machines each has one vote.
        """
        offsets = {m.id: self._offsets[m.id] for m in self.answering if m.id in self._offsets} | {
            self.me: 0.0
        }
        machines = ([offsets[one.id] for one in own if one.id in offsets] for own in self.machines.values())
        middle = median_low([median_low(one) for one in machines if one] or [0.0])
        return {member: round(offset - middle, 3) for member, offset in offsets.items()}

    @cached_property
    def reports(self) -> list[reasons.Reported]:
        """What the living members report about themselves, for `reasons`. For a silent one, only its flags in gossip."""
        found: list[reasons.Reported] = []
        for member in self.living:
            if self.disks.ails(member.id):  # its peer has ended, which gossip learns later
                continue
            view = self.views.get(member.id)
            info: Report = {} if member.id in self.silent else self.info(member.id)
            found.append((member.name, info, view.flags if view is not None else ()))
        return found


def flags_of(view: MemberView) -> list[str]:
    """The gossip flags that are worth showing, sorted. The member's addresses show TLS, and IDLE is a disk's usual state."""
    return sorted(view.flags - {TLS, IDLE})


def in_order(members: Iterable[Member]) -> list[Member]:
    """Members sorted by the length of their names, then by name, so that peer-2 comes before peer-10."""
    return sorted(members, key=lambda member: (len(member.name), member.name, member.id))
