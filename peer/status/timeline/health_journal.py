"""Writes into the journal when the health of the cluster changes, and when a disk, a clock or a backup is wrong.

Only the living member with the lowest id does so: each check asks all peers, and all members would write the same entries.
If the network is partitioned, each side has one such member. With a code it also writes when recoding begins and ends.
"""

from __future__ import annotations

from typing import NoReturn

from peer.base.words import counted
from peer.jobs.loops import every
from peer.replication.replica import Replica
from peer.reports.records import Coding, Health, Level
from peer.status.cluster import ClusterView
from peer.status.disks import trouble
from peer.status.members import Snapshot
from peer.status.node_status import DISK_CODES, is_skewed
from peer.status.timeline.journal import CLOCK, DISK, ERROR, INFO, REPAIR, RING, WARNING, Journal
from peer.status.verdict.health import skew_of

EVERY_S = 5.0
REASONS_MOST = 3
LEVELS: dict[str, Level] = {"healthy": INFO, "degraded": WARNING, "unavailable": ERROR}


class HealthJournal:
    """Writes changes of the verdict and of clock skew into this peer's journal. `watch` runs for as long as the peer
    does."""

    def __init__(self, replica: Replica, cluster: ClusterView, journal: Journal) -> None:
        self._replica = replica
        self._cluster = cluster
        self._journal = journal
        self._word = ""
        self._skewed: dict[str, str] = {}  # member -> its name
        self._ailing: dict[tuple[str, str], str] = {}  # machine and path of a disk -> the code last written
        self._troubled: dict[str, list[str]] = {}  # backup -> the codes of its warnings
        self._recoding = False
        self._recoded: tuple[int, int] | None = None  # the epoch in which all data last had its form

    async def watch(self) -> NoReturn:
        """Run `check` every EVERY_S, until cancelled."""
        await every(self._replica.env, self._pause_s, self.check, "a look at the verdict", at_once=False)

    def _pause_s(self) -> float:
        return self._replica.env.until_tick_s(max(EVERY_S, self._cluster.min_pause_s))

    async def check(self) -> None:
        """If this peer is the living member with the lowest id, poll the peers and write what has changed since the
        last check. Otherwise forget that state, so that it is written anew when this peer takes over."""
        if self._cluster.living()[:1] != [self._replica.me]:
            self._word, self._skewed, self._ailing, self._troubled = "", {}, {}, {}
            self._recoding = False
            return
        await self._cluster.refresh()
        snapshot = self._cluster.snapshot()
        self._disks(snapshot)
        told = self._cluster.verdict(snapshot)
        self._verdict(told)
        self._coding(told.get("coding"), snapshot.epoch.order)
        self._clocks(snapshot)
        self._backups(snapshot)

    def _verdict(self, told: Health) -> None:
        """Write an entry if the verdict's word, such as "degraded", is not the one last written. The entry names the
        first REASONS_MOST reasons. A change of the reasons alone makes no entry."""
        before, self._word = self._word, told["verdict"]
        if self._word == before:
            return
        why = [reason["message"] for reason in told["reasons"]]
        left = len(why) - REASONS_MOST
        more = f"; and {counted(left, 'more reason')}" if left > 0 else ""
        message = (
            f"the cluster is {self._word}" + (": " if why else "") + "; ".join(why[:REASONS_MOST]) + more
        )
        self._journal.note(LEVELS[self._word], RING, f"verdict_{self._word}", message)

    def _coding(self, told: Coding | None, epoch: tuple[int, int]) -> None:
        """Write one entry when data is found that lacks the form that the ring asks for, and one when all has it.
        That is once for an epoch: the copies that single puts leave make no entries."""
        if told is not None and told["part"] is not None and not self._recoding and epoch != self._recoded:
            self._recoding = True
            message = f"data is being stored anew as {told['code'] or 'copies'}"
            self._journal.note(INFO, REPAIR, "recoding", message)
        elif told is None or told["done"]:
            if self._recoding:
                message = f"all large chunks are stored as {(told and told['code']) or 'copies'}"
                self._journal.note(INFO, REPAIR, "recoding_over", message)
            self._recoding, self._recoded = False, epoch

    def _disks(self, snapshot: Snapshot) -> None:
        """Write one entry when a disk needs an operator, with the remedy, and one when a member answers on it again."""
        members = {member.id: member for member in snapshot.epoch.members}
        disks = {(members[one].zone, disk["path"]): disk for one, disk in snapshot.disks.of_member.items()}
        used = {
            (one.zone, snapshot.disks.of_member[one.id]["path"])
            for one in snapshot.answering
            if one.id in snapshot.disks.of_member
        }
        disks |= snapshot.disks.others
        for place, disk in disks.items():
            where, code = f"{place[1]} on {place[0]}", DISK_CODES.get(disk["state"])
            if code and self._ailing.get(place) != code:
                self._ailing[place] = code
                level: Level = ERROR if disk["state"] == "failed" else WARNING
                self._journal.note(level, DISK, code, f"{where}: {trouble(disk)}. {disk['remedy']}".rstrip())
            elif not code and place in used and place in self._ailing:
                del self._ailing[place]
                self._journal.note(INFO, DISK, "disk_in_use", f"{where} is in use again")
        self._ailing = {place: code for place, code in self._ailing.items() if place in disks}

    def _backups(self, snapshot: Snapshot) -> None:
        """Write one entry when a warning about a backup begins, and one when the backup has none left."""
        before, self._troubled = self._troubled, {}
        for backup in snapshot.backups:
            warnings, known = backup.alert_warnings(), before.get(backup.name, [])
            self._troubled[backup.name] = [one["code"] for one in warnings]
            for one in warnings:
                if one["code"] not in known:
                    self._journal.note(WARNING, REPAIR, one["code"], one["message"])
            if known and not warnings:
                news = (
                    f"is away, and {backup.covered_by} is up to date" if backup.covered_by else "works again"
                )
                self._journal.note(INFO, REPAIR, "backup_works", f"the backup {backup.name} {news}")

    def _clocks(self, snapshot: Snapshot) -> None:
        """Write one entry when a clock's skew begins to exceed SKEW_S, and one when it is measured within SKEW_S again."""
        names = {member.id: member.name for member in snapshot.epoch.members}
        for member, skew_s in snapshot.skews.items():
            if is_skewed(skew_s) and member not in self._skewed and member in names:
                self._skewed[member] = names[member]
                message = f"the clock of {names[member]} is {skew_of(skew_s)}"
                self._journal.note(WARNING, CLOCK, "clock_skew", message)
            elif not is_skewed(skew_s) and (name := self._skewed.pop(member, None)):
                self._journal.note(INFO, CLOCK, "clock_right", f"the clock of {name} is right again")
        self._skewed = {member: name for member, name in self._skewed.items() if member in names}
