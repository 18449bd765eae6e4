"""Looks at the cluster, and sends what the tellers decide."""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NoReturn

from peer.alerts.faults import Message, faults_in, message_of
from peer.alerts.progress import Progress
from peer.alerts.receivers import Receiver
from peer.alerts.teller import TIMES, News, Stance, Teller, Times, Told
from peer.base.machine import Board
from peer.base.words import names
from peer.errors import AtollError, NotFound
from peer.jobs.env import Env
from peer.jobs.loops import every
from peer.replication.meta import Notes
from peer.reports.records import Cluster
from peer.reports.report import AlertReport
from peer.status.cluster import ClusterView
from peer.status.members import Snapshot
from peer.status.timeline.journal import ADMIN, INFO, WARNING, Journal

log = logging.getLogger("atoll.alerts")

TRIAL: Final = "@alert"
"""Stands for the receivers where a target of notifications is tested. No target can have this name."""
ROW: Final = b"alerts"
MISSED_LOOKS: Final = 2.5
"""A peer looks again if its watcher has said nothing for so many periods."""


class Alerts:
    """The alerts of one peer. `board`: that of its machine, under `atoll serve`."""

    def __init__(
        self, env: Env, notes: Notes, cluster: ClusterView, journal: Journal, receivers: Sequence[Receiver],
        board: Board | None, times: Times = TIMES,
    ) -> None:  # fmt: skip
        self._env, self._notes, self._cluster, self._journal = env, notes, cluster, journal
        self.receivers, self._board, self._times = receivers, board, times
        self._tellers: dict[str, Teller] = {}
        self._kept: dict[str, Told] = {}
        self._keeping: asyncio.Task[None] | None = None
        self._members = 1
        self._progress = Progress(times.hold_s)
        self._polls = cluster.polls
        self._polls.on_watcher = self._on_watcher
        # The members that name the same receivers and come before this one, each with its boot, since a restart may
        # change its receivers; and those of them whose messages have not failed.
        self._predecessors: dict[str, int | None] = {}
        self._working: set[str] = set()
        self._watched_s = -math.inf  # when one of them last had nothing to tell
        self._looked_s = -math.inf
        self._must_poll = True  # since the last look that found nothing to tell

    def report(self) -> dict[str, AlertReport]:
        """By the id of each receiver, this peer's stance."""
        return {
            id: AlertReport(told=told, sending=sending, seasoned=seasoned, failures=failures)
            for id, teller in self._tellers.items()
            for told, sending, seasoned, failures in [teller.stance]
        }

    async def watch(self) -> NoReturn:
        """Run until cancelled."""
        me = self._cluster.peer()["id"]
        self._kept = {id: _told(*told) for id, told in self._notes.load(ROW, {}).items()}
        self._tellers = {
            one.id: Teller(me, self._kept.get(one.id, Told()), self._env.now(), self._times)
            for one in self.receivers
        }
        await every(self._env, self._pause_s, self._look_or_stand_by, "a look for alerts")

    @property
    def _look_s(self) -> float:
        """Each look asks all peers, so a large cluster is looked at less often."""
        return self._times.look_s * min(max(1, self._members / 20), 4)

    @property
    def _is_quiet(self) -> bool:
        return all(teller.is_quiet for teller in self._tellers.values())

    def _pause_s(self) -> float:
        """With something to tell, a pause must not be shortened (ALERT-3)."""
        pause_s = max(self._look_s, self._cluster.rest_s)
        return self._env.until_tick_s(pause_s) if self._is_quiet else pause_s

    def changed(self) -> None:
        """The ring, a member or this peer's condition has changed: look at the next turn."""
        self._must_poll = True

    def _is_predecessor(self, member: str) -> bool:
        boot = self._predecessors.get(member)
        return boot is not None and boot == self._cluster.boot_of(member)

    def _on_watcher(self, member: str) -> None:
        if self._is_predecessor(member):
            self._watched_s = self._env.now()

    async def _look_or_stand_by(self) -> None:
        """Look, unless other peers do so in place of this one (ALERT-7, ALERT-8)."""
        now_s, times, is_watcher = self._env.now(), self._times, False
        are_enough = sum(map(self._is_predecessor, self._working)) >= times.max_lookers
        try:
            if are_enough and now_s - max(self._looked_s, self._watched_s) < times.spare_s:
                for teller in self._tellers.values():
                    teller.step_aside()
                self._must_poll = True
            elif not self._must_poll and now_s - self._watched_s < MISSED_LOOKS * self._look_s:
                for teller in self._tellers.values():
                    teller.stand_by(now_s)
            else:
                await self._look()
                is_watcher = self._is_quiet
        finally:
            self._polls.is_watcher = is_watcher

    async def _look(self) -> None:
        self._must_poll = True  # also if it fails
        # With nothing to tell, the poll of the health journal on the same tick is recent enough.
        await self._cluster.refresh(anew=not self._polls.is_watcher)
        snapshot, now_s = self._cluster.snapshot(), self._env.now()
        cluster, self._members = self._cluster.overview_of(snapshot), len(snapshot.epoch.members)
        advances = self._progress.advances(snapshot, now_s)
        for receiver in self.receivers:
            teller, stances = self._tellers[receiver.id], _stances(snapshot, receiver)
            for stance in stances.values():
                teller.learn(stance.told, now_s)
            living = {member: stance for member, stance in stances.items() if snapshot.lives(member)}
            faults = faults_in(cluster, snapshot, teller.stance.told.faults, advances=advances)
            if news := teller.look(faults, living, now_s, self._env.wall_us()):
                self._env.spawn(self._send(receiver, news, cluster, snapshot), "alert")
        if self._board is not None:
            zone = next(one.zone for one in snapshot.epoch.members if one.id == snapshot.me)
            others = {one.id for one in snapshot.living if one.zone != zone}
            self._board.others_alert[0] = all(
                others & _stances(snapshot, one).keys() for one in self.receivers
            )
        self._note_others(snapshot)
        self._looked_s, self._must_poll = now_s, not self._is_quiet
        self._keep()

    def _note_others(self, snapshot: Snapshot) -> None:
        stances = [_stances(snapshot, receiver) for receiver in self.receivers]
        before = {one.id for one in snapshot.answering if one.id < snapshot.me}.intersection(*stances)
        self._predecessors = {member: self._cluster.boot_of(member) for member in before}
        self._working = {member for member in before if not any(one[member].failures for one in stances)}

    async def _send(self, receiver: Receiver, news: News, cluster: Cluster, snapshot: Snapshot) -> None:
        """Whatever fails, the teller must learn the outcome: until then no peer sends."""
        teller, problem = self._tellers[receiver.id], "the software has failed"
        try:
            message = message_of(cluster, snapshot, news.begun, news.over)
            problem = await receiver.send(message, news.told.stamp_us)
        finally:
            teller.failed() if problem else teller.sent(news, self._env.now())
        # Viewers read the journal, so only the log has the address, and the problem, which may quote it.
        numbered = f"receiver {self.receivers.index(receiver) + 1} of --alert"
        if problem:
            log.warning("an alert has not reached %s, and is tried again: %s", receiver.name, problem)
            text = f"an alert has not reached {numbered}, and is tried again; the machine's log says why"
            self._journal.note(WARNING, ADMIN, "alert_failed", text)
        else:
            log.info("%s was told: %s", receiver.name, message.title)
            self._journal.note(INFO, ADMIN, "alert_sent", f"{numbered} was told: {message.title}")
            self._keep()

    def _keep(self) -> None:
        """Store the records for a restart. No alert waits for that: the disk may be full or hang."""

        async def keep() -> None:
            with suppress(AtollError):
                await self._notes.keep(ROW, records)
                self._kept = records

        records = {id: one.stance.told for id, one in self._tellers.items() if one.stance.told.stamp_us}
        if records != self._kept and (self._keeping is None or self._keeping.done()):
            self._keeping = self._env.spawn(keep(), "record of alerts")

    async def trial(self) -> str:
        """Send a message to this peer's receivers. Return "" if all accepted it, otherwise the problems. Raises
        NotFound if it has none. The message says nothing about health, which may be seconds out of date."""
        cluster, snapshot = await self._cluster.overview(), self._cluster.snapshot()
        if not self.receivers:
            urls = {node["api_url"] for node in cluster["nodes"] if snapshot.info(node["id"]).get("alerts")}
            todo = (
                f"ask one that has, with --endpoint: {names(sorted(urls))}" if urls else "start it with one"
            )
            raise NotFound(f"{cluster['peer']['name']} has no --alert; {todo}", code="NoSuchTarget")
        message = Message(
            f"Trial: alerts from {cluster['peer']['name']} reach you",
            ["This is a trial message. To see how the cluster is doing, run `atoll status`."],
        )
        problems = await asyncio.gather(*(one.send(message, self._env.wall_us()) for one in self.receivers))
        return "; ".join(
            f"{one.name}: {why}" for one, why in zip(self.receivers, problems, strict=True) if why
        )


def _told(stamp_us: int, faults: Sequence[str], ends: int, *_: object) -> Told:
    return Told(stamp_us, tuple(faults), ends)


def _stances(snapshot: Snapshot, receiver: Receiver) -> dict[str, Stance]:
    """Of the other members that name the receiver, by their last reports."""
    return {
        member: Stance(_told(*told["told"]), told["sending"], told["seasoned"], told["failures"])
        for member, info in snapshot.infos.items()
        if member != snapshot.me and (told := info.get("alerts", {}).get(receiver.id))
    }
