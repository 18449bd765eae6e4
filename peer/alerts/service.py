"""Looks at the cluster, and sends what the notifiers decide."""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, NoReturn

from peer.alerts.channel import Channel
from peer.alerts.faults import current_faults
from peer.alerts.message import Message, compose_message
from peer.alerts.notifier import TIMES, AlertTimes, Notification, Notifier, NotifierState, SentRecord
from peer.alerts.progress import Progress
from peer.alerts.receivers import Receiver
from peer.base.machine import Board
from peer.base.words import names
from peer.errors import AtollError, NotFound
from peer.jobs.env import Env
from peer.jobs.loops import every
from peer.replication.meta import Notes
from peer.reports.report import AlertReport, StanceReport
from peer.status.cluster import ClusterView
from peer.status.members import Snapshot
from peer.status.timeline.journal import ADMIN, INFO, WARNING, Journal

log = logging.getLogger("atoll.alerts")

TEST_TARGET: Final = "@alert"
"""Stands for the receivers where a target of notifications is tested. No target can have this name."""
ROW: Final = b"alerts"
LATER: Final = "/later"
"""Follows a receiver's id in the key of its second record (ALERT-9)."""
MISSED_LOOKS: Final = 2.5
"""A peer looks again if its watcher has said nothing for so many periods."""


class Alerts:
    """The alerts of one peer. `board`: that of its machine, under `atoll serve`."""

    def __init__(
        self, env: Env, notes: Notes, cluster: ClusterView, journal: Journal, receivers: Sequence[Receiver],
        board: Board | None, times: AlertTimes = TIMES,
    ) -> None:  # fmt: skip
        self._env, self._notes, self._cluster, self._journal = env, notes, cluster, journal
        self.receivers, self._board, self._times = receivers, board, times
        self._channels: dict[str, Channel] = {}
        self._kept: dict[str, SentRecord] = {}
        self._keeping: asyncio.Task[None] | None = None
        self._members = 1
        self._progress = Progress(times.alert_after_s)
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
        """By the id of each receiver, this peer's stances."""
        return {
            id: {**_report(channel.notifiers[0]), "later": _report(channel.notifiers[1])}
            for id, channel in self._channels.items()
        }

    async def watch(self) -> NoReturn:
        """Run until cancelled."""
        me = self._cluster.peer()["id"]
        self._kept = {id: _told(*told) for id, told in self._notes.load(ROW, {}).items()}
        for receiver in self.receivers:
            records = [self._kept.get(key, SentRecord()) for key in _keys(receiver.id)]
            self._channels[receiver.id] = Channel(me, records, self._env.now(), self._times)
        await every(self._env, self._pause_s, self._look_or_stand_by, "a look for alerts")

    @property
    def _notifiers(self) -> dict[str, Notifier]:
        """By the key of their stored record."""
        return {
            key: notifier
            for id, channel in self._channels.items()
            for key, notifier in zip(_keys(id), channel.notifiers, strict=True)
        }

    @property
    def _look_s(self) -> float:
        """Each look asks all peers, so a large cluster is looked at less often."""
        return self._times.poll_interval_s * min(max(1, self._members / 20), 4)

    @property
    def _is_quiet(self) -> bool:
        return all(notifier.is_idle for notifier in self._notifiers.values())

    def _pause_s(self) -> float:
        """With something to tell, a pause must not be shortened (ALERT-3)."""
        pause_s = max(self._look_s, self._cluster.min_pause_s)
        return self._env.until_tick_s(pause_s) if self._is_quiet else pause_s

    def request_poll(self) -> None:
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
        are_enough = sum(map(self._is_predecessor, self._working)) >= times.max_pollers
        try:
            if are_enough and now_s - max(self._looked_s, self._watched_s) < times.spare_poll_interval_s:
                for notifier in self._notifiers.values():
                    notifier.step_aside()
                self._must_poll = True
            elif not self._must_poll and now_s - self._watched_s < MISSED_LOOKS * self._look_s:
                for notifier in self._notifiers.values():
                    notifier.stand_by(now_s)
            else:
                await self._poll()
                is_watcher = self._is_quiet
        finally:
            self._polls.is_watcher = is_watcher

    async def _poll(self) -> None:
        self._must_poll = True  # also if it fails
        # With nothing to tell, the poll of the health journal on the same tick is recent enough.
        await self._cluster.refresh(force=not self._polls.is_watcher)
        snapshot, now_s = self._cluster.snapshot(), self._env.now()
        cluster, self._members = self._cluster.overview_of(snapshot), len(snapshot.epoch.members)
        advances = self._progress.advances(snapshot, now_s)
        for receiver in self.receivers:
            channel, stances = self._channels[receiver.id], _stances(snapshot, receiver)
            channel.adopt(stances, now_s)
            living = [{id: one for id, one in some.items() if snapshot.is_living(id)} for some in stances]
            faults = current_faults(cluster, snapshot, channel.told, advances=advances)
            for notifier, news in channel.evaluate(faults, living, now_s, self._env.wall_us()):
                still = [] if news.begun or news.resolved else sorted(faults & channel.told)
                compose = partial(compose_message, cluster, snapshot, news.begun, news.resolved, still)
                self._env.spawn(self._send(receiver, notifier, news, compose), "alert")
        if self._board is not None:
            zone = next(one.zone for one in snapshot.epoch.members if one.id == snapshot.me)
            others = {one.id for one in snapshot.living if one.zone != zone}
            self._board.others_alert[0] = all(
                others & _stances(snapshot, one)[0].keys() for one in self.receivers
            )
        self._note_others(snapshot)
        self._looked_s, self._must_poll = now_s, not self._is_quiet
        self._keep()

    def _note_others(self, snapshot: Snapshot) -> None:
        """An older peer lacks the second stance, so it looks in place of no newer one."""
        stances = [some for receiver in self.receivers for some in _stances(snapshot, receiver)]
        before = {one.id for one in snapshot.answering if one.id < snapshot.me}.intersection(*stances)
        self._predecessors = {member: self._cluster.boot_of(member) for member in before}
        self._working = {member for member in before if not any(one[member].failures for one in stances)}

    async def _send(
        self, receiver: Receiver, notifier: Notifier, news: Notification, compose: Callable[[], Message]
    ) -> None:
        """Whatever fails, the notifier must learn the outcome: until then no peer sends."""
        problem = "the software has failed"
        try:
            message = compose()
            problem = await receiver.send(message, news.record.stamp_us)
        finally:
            notifier.on_failed() if problem else notifier.on_sent(news, self._env.now())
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

        records = {
            id: one.state.last_sent for id, one in self._notifiers.items() if one.state.last_sent.stamp_us
        }
        if records != self._kept and (self._keeping is None or self._keeping.done()):
            self._keeping = self._env.spawn(keep(), "record of alerts")

    async def send_test(self) -> str:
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


def _told(stamp_us: int, faults: Sequence[str], ends: int, *_: object) -> SentRecord:
    return SentRecord(stamp_us, tuple(faults), ends)


def _keys(receiver_id: str) -> tuple[str, str]:
    return receiver_id, receiver_id + LATER


def _report(notifier: Notifier) -> StanceReport:
    told, sending, seasoned, failures = notifier.state
    return StanceReport(told=told, sending=sending, seasoned=seasoned, failures=failures)


def _stance(report: StanceReport) -> NotifierState:
    return NotifierState(_told(*report["told"]), report["sending"], report["seasoned"], report["failures"])


def _stances(
    snapshot: Snapshot, receiver: Receiver
) -> tuple[dict[str, NotifierState], dict[str, NotifierState]]:
    """For each of the two notifiers, those of the other members that name the receiver, by their last reports."""
    reports = {
        member: report
        for member, info in snapshot.infos.items()
        if member != snapshot.me and (report := info.get("alerts", {}).get(receiver.id))
    }
    first = {member: _stance(report) for member, report in reports.items()}
    later = {member: _stance(report["later"]) for member, report in reports.items() if "later" in report}
    return first, later
