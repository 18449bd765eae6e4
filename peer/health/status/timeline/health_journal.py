"""Writes changes of the cluster's health into the journal.

It covers the verdict, faulty disks, wrong clocks, backups with warnings, and the beginning and end of recoding.

Only the living member with the lowest id does this, because each check polls all peers, and all members would write
the same entries. If the network is partitioned, each side has one such member.
"""

from typing import NoReturn

from peer.base.jobs.loops import every
from peer.base.reports.cluster_status import codes_of
from peer.base.reports.node_status import DISK_CODES, is_skewed
from peer.base.reports.records import Coding, Health, Level
from peer.base.words import counted
from peer.health.status.cluster import ClusterView
from peer.health.status.disks import problem_text
from peer.health.status.faults.clocks import skew_text
from peer.health.status.members import Snapshot
from peer.health.status.starts import START_CODES, have_just_started
from peer.health.status.timeline.journal import CLOCK, DISK, ERROR, INFO, REPAIR, RING, WARNING, Journal
from peer.replication.replica import Replica

EVERY_S = 5.0
STARTING = "starting"
REASONS_MOST = 3
"""An entry about the verdict names at most this many reasons."""
LEVELS: dict[str, Level] = {"healthy": INFO, "degraded": WARNING, "unavailable": ERROR}


def _is_start(snapshot: Snapshot, health: Health) -> bool:
    """Whether all running peers have just started, and nothing is known to have failed."""
    reports = (snapshot.info(member.id) for member in snapshot.answering)
    return (
        codes_of(health["reasons"]) <= START_CODES
        and all(snapshot.state(member) == "unknown" for member in snapshot.dead)
        and have_just_started(reports)
    )


class HealthJournal:
    """Remembers what it last wrote, so that only changes get an entry. `watch` runs for the life of the peer."""

    def __init__(self, replica: Replica, cluster: ClusterView, journal: Journal) -> None:
        self._replica = replica
        self._cluster = cluster
        self._journal = journal
        self._last_state = ""
        self._skewed: dict[str, str] = {}
        """The names of the members whose clocks are wrong, by id."""
        self._faulty_disks: dict[tuple[str, str], str] = {}
        """The code of the last entry about each faulty disk, by (machine, path)."""
        self._backup_warnings: dict[str, list[str]] = {}
        """The codes of each backup's warnings, by its name."""
        self._is_recoding = False
        self._recoded_epoch: tuple[int, int] | None = None
        """The last version of the ring in which no data needed recoding."""

    async def watch(self) -> NoReturn:
        await every(self._replica.env, self._pause_s, self.check, "a look at the verdict", at_once=False)

    def _pause_s(self) -> float:
        return self._replica.env.until_tick_s(max(EVERY_S, self._cluster.min_pause_s))

    async def check(self) -> None:
        """Poll the peers and write what has changed, if this peer is the living member with the lowest id.

        Any other peer forgets what it wrote, so that it writes the full state if it takes over.
        """
        if self._cluster.living()[:1] != [self._replica.me]:
            self._last_state, self._skewed, self._faulty_disks, self._backup_warnings = "", {}, {}, {}
            self._is_recoding = False
            return
        await self._cluster.refresh()
        snapshot = self._cluster.snapshot()
        self._note_disks(snapshot)
        health = self._cluster.verdict(snapshot)
        self._note_verdict(snapshot, health)
        self._note_recoding(health.get("coding"), snapshot.epoch.order)
        self._note_clocks(snapshot)
        self._note_backups(snapshot)

    def _note_verdict(self, snapshot: Snapshot, health: Health) -> None:
        """Write an entry if the verdict has changed, or a start or a move has turned into a fault."""
        verdict = health["verdict"]
        state: str = verdict
        if verdict != "healthy" and self._last_state in ("", STARTING) and _is_start(snapshot, health):
            state = STARTING
        elif verdict == "degraded" and self._cluster.is_only_moving(snapshot, health):
            state = "moving data"
        if state == self._last_state:
            return
        self._last_state = state
        message = f"the cluster is {state}"
        if state != verdict:
            self._journal.note(INFO, RING, f"verdict_{verdict}", message)
            return
        if reasons := [reason["message"] for reason in health["reasons"]]:
            message += ": " + "; ".join(reasons[:REASONS_MOST])
        if len(reasons) > REASONS_MOST:
            message += f"; and {counted(len(reasons) - REASONS_MOST, 'more reason')}"
        self._journal.note(LEVELS[verdict], RING, f"verdict_{verdict}", message)

    def _note_recoding(self, coding: Coding | None, epoch: tuple[int, int]) -> None:
        """Write one entry when recoding begins, and one when it ends.

        A put stores copies if too few members accept fragments, and these copies are recoded later. That is routine,
        so no entry is written once recoding has been complete in this version of the ring.
        """
        fraction_done = None if coding is None else coding["part"]  # None unless data waits to be recoded
        is_news = not self._is_recoding and epoch != self._recoded_epoch
        form = "copies" if coding is None else coding["code"] or "copies"
        if fraction_done is not None and is_news:
            self._is_recoding = True
            message = f"data is being stored anew as {form}"
            self._journal.note(INFO, REPAIR, "recoding", message)
        elif coding is None or coding["done"]:
            if self._is_recoding:
                message = f"all large chunks are stored as {form}"
                self._journal.note(INFO, REPAIR, "recoding_over", message)
            self._is_recoding, self._recoded_epoch = False, epoch

    def _note_disks(self, snapshot: Snapshot) -> None:
        """Write one entry when a disk needs an operator, with the remedy, and one when it is in use again."""
        members = {member.id: member for member in snapshot.epoch.members}
        disks = {
            (members[member_id].zone, disk["path"]): disk
            for member_id, disk in snapshot.disks.of_member.items()
        }
        in_use = {
            (member.zone, snapshot.disks.of_member[member.id]["path"])
            for member in snapshot.answering
            if member.id in snapshot.disks.of_member
        }
        disks |= snapshot.disks.others  # those that hold no member of the ring
        for place, disk in disks.items():
            machine, path = place
            where = f"{path} on {machine}"
            code = DISK_CODES.get(disk["state"])  # None unless the disk is faulty
            if code and self._faulty_disks.get(place) != code:
                self._faulty_disks[place] = code
                level: Level = ERROR if disk["state"] == "failed" else WARNING
                self._journal.note(
                    level, DISK, code, f"{where}: {problem_text(disk)}. {disk['remedy']}".rstrip()
                )
            elif not code and place in in_use and place in self._faulty_disks:
                del self._faulty_disks[place]
                self._journal.note(INFO, DISK, "disk_in_use", f"{where} is in use again")
        self._faulty_disks = {place: code for place, code in self._faulty_disks.items() if place in disks}

    def _note_backups(self, snapshot: Snapshot) -> None:
        """Write one entry when a backup gets a new warning, and one when it has none left."""
        before, self._backup_warnings = self._backup_warnings, {}
        for backup in snapshot.backups:
            warnings, known_codes = backup.alert_warnings(), before.get(backup.name, [])
            self._backup_warnings[backup.name] = [warning.code for warning in warnings]
            for warning in warnings:
                if warning.code not in known_codes:
                    self._journal.note(WARNING, REPAIR, warning.code, warning.message)
            if known_codes and not warnings:
                # The warnings also end if the backup's disk is unplugged, and another backup takes its place.
                state = (
                    f"is away, and {backup.covered_by} is up to date" if backup.covered_by else "works again"
                )
                self._journal.note(INFO, REPAIR, "backup_works", f"the backup {backup.name} {state}")

    def _note_clocks(self, snapshot: Snapshot) -> None:
        """Write one entry when a member's clock is too far off, and one when it is right again."""
        names = {member.id: member.name for member in snapshot.epoch.members}
        for member, skew_s in snapshot.skews.items():
            if is_skewed(skew_s) and member not in self._skewed and member in names:
                self._skewed[member] = names[member]
                message = f"the clock of {names[member]} is {skew_text(skew_s)}"
                self._journal.note(WARNING, CLOCK, "clock_skew", message)
            elif not is_skewed(skew_s) and (name := self._skewed.pop(member, None)):
                self._journal.note(INFO, CLOCK, "clock_right", f"the clock of {name} is right again")
        self._skewed = {member: name for member, name in self._skewed.items() if member in names}
