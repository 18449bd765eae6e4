"""Sorts the members of the ring into sets by their condition: dead, behind, full and so on. Health checks use these sets."""

from collections.abc import Collection, Mapping
from functools import cached_property
from typing import cast

from peer.base.reports.node_status import LIVING
from peer.base.reports.records import State
from peer.base.reports.report import CodingReport, HealingReport, Report
from peer.health.status import reasons
from peer.health.status.disks import Disks
from peer.network.membership.service import MemberView
from ring.epoch import Epoch
from ring.eviction import lost_majorities
from ring.levels import FLOOR, READS
from ring.members import Member


class MemberStates:
    """The members of `epoch` as the peer `me` sees them at one moment. Strings that stand for members are their ids.

    `views` has what gossip knows of each member.
    """

    def __init__(
        self,
        epoch: Epoch,
        me: str,
        views: Mapping[str, MemberView],
        infos: Mapping[str, Report],
        answered: Collection[str],
        silent: Collection[str],
    ) -> None:
        self.epoch = epoch
        self.me = me
        self.views = views
        self.infos = infos
        self._answered = answered
        self.silent = silent

    # --- one member

    def state(self, member: str) -> State:
        """The state in gossip: "unknown" if gossip has not seen the member since this peer started, or has forgotten it."""
        if member == self.me:
            return "alive"
        view = self.views.get(member)
        return cast(State, view.state) if view is not None else "unknown"

    def is_living(self, member: str) -> bool:
        return self.state(member) in LIVING

    def info(self, member: str) -> Report:
        """What the member last reported about itself, which may be long ago; {} if it never answered."""
        return self.infos.get(member, {})

    def healing(self, member: str) -> HealingReport:
        """The part of its report about repair and catching up."""
        return self.info(member).get("healing", {})

    def coding(self, member: str) -> CodingReport | None:
        """The part of its report about erasure coding; None if the member has no erasure code and no fragments."""
        return self.healing(member).get("coding")

    # --- which members run

    @cached_property
    def living(self) -> tuple[Member, ...]:
        return tuple(member for member in self.epoch.members if self.is_living(member.id))

    @cached_property
    def answering(self) -> tuple[Member, ...]:
        """The living members whose reports are current: those that answered the last poll, and this peer."""
        return tuple(member for member in self.living if member.id == self.me or member.id in self._answered)

    @cached_property
    def dead(self) -> frozenset[str]:
        """Members that are not living, including former members while the ring is being changed."""
        return frozenset(member.id for member in self.epoch.everybody if not self.is_living(member.id))

    @cached_property
    def awaited(self) -> frozenset[str]:
        """The `dead` members that have only just been admitted, so that gossip has yet to hear of them."""
        admitted = self.dead.intersection(self.healing(self.me).get("admitted", ()))
        return frozenset(
            id for id in admitted if self.state(id) == "unknown" and not self.disks.is_unusable(id)
        )

    @cached_property
    def is_checking_after_start(self) -> bool:
        """Whether only peers that have just started fetch chunks. They have forgotten whether the last move has ended."""
        fetching = [report for m in self.living if (report := self.healing(m.id)).get("fetching")]
        have_restarted = all(report.get("starting") and not report.get("new") for report in fetching)
        return bool(fetching) and have_restarted and self.epoch.kind == "final"

    @cached_property
    def disks(self) -> Disks:
        return Disks(self.epoch.members, self.infos, {member.id for member in self.answering})

    @cached_property
    def reports(self) -> list[reasons.Reported]:
        """(name, report, gossip flags) for each running member. A silent member gets {}, because its report is stale."""
        reports: list[reasons.Reported] = []
        for member in self.living:
            if self.disks.is_unusable(member.id):  # its process has exited, which gossip learns later
                continue
            view = self.views.get(member.id)
            info: Report = {} if member.id in self.silent else self.info(member.id)
            reports.append((member.name, info, view.flags if view is not None else ()))
        return reports

    def readable_level(self, member: str) -> int:
        """The highest format level that the member can read, from gossip; 0 if gossip does not know it."""
        if member == self.me:
            return READS  # the level that this version of the program reads
        view = self.views.get(member)
        return view.format_level if view is not None else 0

    @cached_property
    def outdated(self) -> tuple[Member, ...]:
        """Living members whose version is too old for the ring, or for this peer. The others only gossip with them."""
        level = max(self.epoch.format_level, FLOOR)
        return tuple(member for member in self.living if self.readable_level(member.id) < level)

    @cached_property
    def non_voting(self) -> frozenset[str]:
        """Members that do not count towards the majority that a read or write needs."""
        # After an operator has forced a new ring (`atoll recover epoch`), a member must first merge the others' data.
        recovering = {m.id for m in self.epoch.members if self.healing(m.id).get("recovering")}
        # With few peers left, gossip needs half a minute to declare a suspect dead. Status does not wait for that.
        silent_suspects = {member for member in self.silent if self.state(member) == "suspect"}
        with_unusable_disk = set(filter(self.disks.is_unusable, self.disks.of_member))
        return self.dead | recovering | silent_suspects | with_unusable_disk | {m.id for m in self.outdated}

    @cached_property
    def without_database(self) -> tuple[Member, ...]:
        """Dead members that have lost their database, and wait for a majority to admit them again."""
        # Such a member has asked the others to admit it, and they list it under "forgetful".
        applicants = {id for member in self.living for id in self.info(member.id).get("forgetful", ())}
        return tuple(member for member in self.epoch.members if member.id in applicants & self.dead)

    @cached_property
    def rolled_back(self) -> frozenset[str]:
        """Members that were started from an old copy of their data.

        Such a member counts as dead, and then rejoins under a new id with its old name. The others report the old id. So
        members are matched by name: the set has the old id at first, and the new id while the ring is replacing the old.
        """
        old_ids = {id for member in self.answering for id in self.info(member.id).get("rolled_back", ())}
        names = {member.name for member in self.epoch.everybody if member.id in old_ids & self.dead}
        return frozenset(member.id for member in self.epoch.members if member.name in names | self.diverged)

    @cached_property
    def stranded(self) -> list[str]:
        """The names of the members that wait for a new id in vain: with one or two replicas, their partitions have no
        majority without the former id. Empty while other members are down, too, since those should be started first."""
        epoch = self.epoch
        # A ring of only two is a mirror, or lacks a majority of voters. Both have their own advice.
        if epoch.table.width > 2 or len(epoch.members) <= epoch.table.width or self.diverged:
            return []
        # A stored epoch of 0.33.1 can have such a member as joining, under the name of its former id.
        waiting = self.rolled_back | epoch.joining | {member.id for member in self.without_database}
        names = {member.name for member in epoch.members if member.id in waiting}
        down = {member.name for member in epoch.everybody if member.id in self.dead}
        are_all_waiting = down <= names
        lacks_majority = bool(lost_majorities(epoch, self.dead - epoch.joining))
        return sorted(down) if are_all_waiting and lacks_majority else []

    @cached_property
    def diverged(self) -> frozenset[str]:
        """The names of peers that refuse to rejoin, unless another disk serves in their place. They need not be members."""
        told = {name for member in self.answering for name in self.info(member.id).get("diverged", ())}
        return frozenset(told - {member.name for member in self.answering})

    # --- which members cannot write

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
    def full(self) -> frozenset[str]:
        """Members whose disk is full, by gossip or by their reports. Either may be the newer."""
        gossiped = frozenset(member for member, view in self.views.items() if "full" in view.flags)
        return gossiped | {member.id for member in self.answering if self.info(member.id).get("full")}

    @cached_property
    def unwritable(self) -> frozenset[str]:
        """Members that can store no metadata now."""
        # A disk that is too full for chunks may still have space for metadata. Its report says so in "takes_rows".
        full_for_metadata = {member for member in self.full if self.info(member).get("takes_rows") is False}
        return self.non_voting | self.read_only | self.hanging | full_for_metadata

    # --- which members may lack data

    @cached_property
    def behind(self) -> frozenset[str]:
        """Living members that may lack what was written while they were away, or that are silent."""
        return frozenset(m.id for m in self.living if m.id in self.silent or self.healing(m.id).get("behind"))

    @cached_property
    def damaged(self) -> frozenset[str]:
        """Living members whose last report shows damaged or lost chunks or rows of metadata."""
        return frozenset(
            m.id
            for m in self.living
            if self.healing(m.id).get("damaged") or self.healing(m.id).get("damaged_rows")
        )

    @cached_property
    def with_missed_writes(self) -> frozenset[str]:
        """Members for which a living member keeps hints."""
        return frozenset(target for m in self.living for target in self.healing(m.id).get("hints", {}))

    @cached_property
    def lacking_copies(self) -> frozenset[str]:
        """Members whose faults may have left them without some of their data. Status does not count their copies."""
        return (
            self.non_voting
            | self.behind
            | self.damaged
            | self.with_missed_writes
            | self.read_only
            | self.hanging
        )

    @cached_property
    def lacking_or_spreading(self) -> frozenset[str]:
        """The members to leave out when asking whether a machine may fail: `lacking_copies`, and those that are spreading.

        Suppose that a change of the ring spreads data from one machine over three. Until the new members have fetched their
        chunks, some chunks are still on the first machine only. For that long, the new members report "spreading".
        """
        return self.lacking_copies.union(
            member.id for member in self.living if self.healing(member.id).get("spreading")
        )

    @cached_property
    def lacking_fragments(self) -> frozenset[str]:
        """The members to leave out when counting the fragments of erasure-coded chunks.

        Besides `lacking_copies`, these are the members that have any chunk still to fetch, that cannot obtain a chunk
        ("missing"), or that are being removed.
        """
        members = {member.id for member in self.epoch.members}
        fetching = {
            id for id in members if self.healing(id).get("fetching") or self.healing(id).get("missing")
        }
        leaving = {member.id for member in self.epoch.everybody} - members
        return self.lacking_copies | fetching | leaving
