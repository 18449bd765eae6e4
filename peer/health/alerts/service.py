"""Polls cluster health and sends alerts. Every peer that has `--alert` runs this loop.

A poll fetches every peer's status report, which includes the states of its notifiers. Normally the lowest id sends.

Polls are expensive, so a peer leaves them to its **predecessors**: the peers with a lower id that have all its receivers,
and so would send before it, unless a cut link is in the way. The first rule below saves polls in a quiet cluster, and the
second during an incident.

ALERT-7  A peer that polls and has nothing to send is a **watcher**, and says so in its poll requests. A peer skips its
    polls while a predecessor is a watcher, unless it has something to send or knows of a change to the cluster's members.
ALERT-8  A peer skips its polls while it has `max_pollers` living predecessors whose sends do not fail. Without a watcher,
    it still polls every `spare_poll_interval_s`, to check on those predecessors.
ALERT-12  Gossip often passes where polls do not. So while links are cut, a peer that is ready to send and has not failed to
    says so with the flag ALERTING, which stands in for its state.
"""

import asyncio
import logging
import math
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, NoReturn

from atoll.errors import AtollError, NotFound
from peer.base.jobs.env import Env
from peer.base.jobs.loops import every
from peer.base.machine import Board
from peer.base.reports.records import Cluster
from peer.base.reports.report import AlertReport, StanceReport
from peer.base.words import names
from peer.health.alerts.channel import Channel
from peer.health.alerts.faults import current_faults
from peer.health.alerts.message import Message, compose_message
from peer.health.alerts.notifier import TIMES, AlertTimes, Notification, Notifier, NotifierState, SentRecord
from peer.health.alerts.progress import Progress
from peer.health.alerts.receivers import Receiver
from peer.health.status.cluster import ClusterView
from peer.health.status.members import ALERTING, Snapshot
from peer.health.status.timeline.journal import ADMIN, INFO, WARNING, Journal
from peer.identity.accounts.sealing import Sealer
from peer.replication.meta import Notes

log = logging.getLogger("atoll.alerts")

TEST_TARGET: Final = "@alert"
"""`atoll target test @alert` tests the receivers of alerts. No real notification target can have this name."""
RECORDS_KEY: Final = b"alerts"
"""The row of this peer's database that stores what was last sent."""
EXTENDED_SUFFIX: Final = "/later"
"""In that row, the record of an extended notifier is stored under the receiver's stored id with this suffix."""
WATCHER_TIMEOUT_POLLS: Final = 2.5
"""A peer polls again when it has not heard from a watcher for this many poll intervals."""


class Alerts:
    def __init__(
        self,
        env: Env,
        notes: Notes,
        sealer: Sealer,
        cluster: ClusterView,
        journal: Journal,
        receivers: Sequence[Receiver],
        board: Board | None,
        times: AlertTimes = TIMES,
        *,
        set_flags: Callable[[Iterable[tuple[str, bool]]], None],
    ) -> None:
        self._env, self._notes, self._cluster, self._journal = env, notes, cluster, journal
        self._sealer = sealer
        self.receivers, self._board, self._times = receivers, board, times
        self._channels: dict[str, Channel] = {}
        self._stored_records: dict[str, SentRecord] = {}
        self._store_task: asyncio.Task[None] | None = None
        self._member_count = 1
        self._repair_progress = Progress(stall_after_s=times.alert_after_s)
        self._polls = cluster.polls  # sends this peer's poll requests, and answers those of others
        self._polls.on_watcher.append(self._on_watcher)
        # Member id -> its boot number, because a restart may change a member's receivers.
        self._predecessors: dict[str, int | None] = {}
        self._working_predecessors: set[str] = set()  # those without a failed send
        self.set_flags = set_flags
        """Raises or clears gossip flags."""
        # Member id -> when its state was last known, and whether only from its flag.
        self._heard: dict[str, tuple[float, bool]] = {}
        self._watcher_seen_s = -math.inf
        self._last_poll_s = -math.inf
        self._must_poll = True  # until a poll finds nothing to send

    def report(self) -> dict[str, AlertReport]:
        """The states of this peer's notifiers, by receiver id, for the other peers."""
        reports: dict[str, AlertReport] = {}
        for id, channel in self._channels.items():
            original, extended = channel.notifiers
            # "later" is the protocol's name for the extended notifier.
            reports[id] = {**_encode_state(original), "later": _encode_state(extended)}
        return reports

    async def watch(self) -> NoReturn:
        me = self._cluster.peer()["id"]
        self._stored_records = {
            key: _decode_record(*fields) for key, fields in self._notes.load(RECORDS_KEY, {}).items()
        }
        for receiver in self.receivers:
            # Up to 0.36, the records were stored under the plain id.
            id = receiver.id if self._has_records(receiver.id) else self._stored_id(receiver.id)
            records = [self._stored_records.get(key, SentRecord()) for key in _record_keys(id)]
            self._channels[receiver.id] = Channel(me, records, self._env.now(), self._times)
        self._store_records()
        await every(self._env, self._pause_s, self._poll_or_skip, "a look for alerts")

    def _has_records(self, id: str) -> bool:
        return not self._stored_records.keys().isdisjoint(_record_keys(id))

    def _stored_id(self, receiver_id: str) -> str:
        """Keyed, because the plain id on a sealed disk would confirm a guess of a secret address."""
        return self._sealer.lasting_mark(receiver_id, RECORDS_KEY)[:8].hex()

    @property
    def _notifiers(self) -> dict[str, Notifier]:
        """The keys are those of the stored records."""
        return {
            key: notifier
            for id, channel in self._channels.items()
            for key, notifier in zip(_record_keys(self._stored_id(id)), channel.notifiers, strict=True)
        }

    @property
    def _poll_interval_s(self) -> float:
        """Each poll asks all peers, so beyond 20 members the interval grows with their number, up to fourfold."""
        return self._times.poll_interval_s * min(max(1, self._member_count / 20), 4)

    @property
    def _is_idle(self) -> bool:
        return all(notifier.is_idle for notifier in self._notifiers.values())

    def _pause_s(self) -> float:
        pause_s = max(self._poll_interval_s, self._cluster.min_pause_s)  # longer on an overloaded machine
        if self._is_idle:
            return self._env.until_tick_s(pause_s)  # shortened, to share a wake-up with other periodic work
        # A peer sends only after two polls in a row have chosen it as the sender. These must be a full interval apart, so
        # that the previous sender polls in between, and learns that it is replaced. Otherwise both could send (ALERT-3).
        return pause_s

    def request_poll(self) -> None:
        """Poll next time even if there is a watcher. Call this when the membership or a peer's condition has changed."""
        self._must_poll = True

    def _is_predecessor(self, member: str) -> bool:
        boot = self._predecessors.get(member)
        return boot is not None and boot == self._cluster.boot_of(member)

    def _on_watcher(self, member: str) -> None:
        if self._is_predecessor(member):
            self._watcher_seen_s = self._env.now()

    async def _poll_or_skip(self) -> None:
        now_s, times = self._env.now(), self._times
        behind_cut_links = self._cluster.behind_cut_links()
        reachable = self._working_predecessors - behind_cut_links
        enough_others_poll = sum(map(self._is_predecessor, reachable)) >= times.max_pollers
        last_news_s = max(self._last_poll_s, self._watcher_seen_s)
        must_check_on_them = now_s - last_news_s >= times.spare_poll_interval_s
        has_watcher = now_s - self._watcher_seen_s < WATCHER_TIMEOUT_POLLS * self._poll_interval_s
        is_watcher = is_alerting = False
        try:
            if enough_others_poll and not must_check_on_them:  # ALERT-8
                # This peer may now miss faults, so the others must not wait for it to send.
                for notifier in self._notifiers.values():
                    notifier.give_up_turn()
                self._must_poll = True  # once ALERT-8 no longer applies, poll even if there is a watcher
            elif has_watcher and not (self._must_poll or behind_cut_links):  # ALERT-7
                # The watcher shows that no fault is being missed, so this peer stays warmed up: ready to send at once.
                for notifier in self._notifiers.values():
                    notifier.stay_warmed_up(now_s)
            else:
                await self._poll()
                is_watcher = self._is_idle
                is_alerting = bool(behind_cut_links) and all(
                    state.is_warmed_up and not (state.failures or state.is_cut_off)
                    for state in (notifier.state for notifier in self._notifiers.values())
                )
        finally:
            self._polls.is_watcher = is_watcher
            self.set_flags([(ALERTING, is_alerting)])

    async def _poll(self) -> None:
        self._must_poll = True  # stays set if the poll fails
        # A watcher has nothing to send, so it may reuse a poll that another task has just made.
        await self._cluster.refresh(force=not self._polls.is_watcher)
        snapshot, now_s = self._cluster.snapshot(), self._env.now()  # the members and their status reports
        cluster = self._cluster.overview_of(snapshot)  # what `atoll status` shows
        self._member_count = len(snapshot.epoch.members)
        is_repair_moving = self._repair_progress.advances(snapshot, now_s)  # only a stalled repair is a fault
        self._update_heard(snapshot, now_s)
        for receiver in self.receivers:
            self._send_due_alerts(receiver, cluster, snapshot, now_s, is_repair_moving=is_repair_moving)
        if self._board is not None:
            # If all peers of this machine stop, the supervisor sends an alert, unless another machine will send one.
            self._board.others_alert[0] = self._can_other_machines_alert(snapshot)
        self._update_predecessors(snapshot)
        self._last_poll_s, self._must_poll = now_s, not self._is_idle
        self._store_records()

    def _update_heard(self, snapshot: Snapshot, now_s: float) -> None:
        """Forget the members that are dead, or have been silent for some time (ALERT-11).

        That time lets a busy sender miss some polls without causing a second message, and ends before an alert is due.
        """
        self._heard |= {id: (now_s, True) for id, view in snapshot.views.items() if ALERTING in view.flags}
        self._heard |= {member.id: (now_s, False) for member in snapshot.answering}
        self._heard = {
            member: (heard_s, by_flag)
            for member, (heard_s, by_flag) in self._heard.items()
            if snapshot.is_living(member) and now_s - heard_s < self._times.alert_after_s / 2
        }

    def _current(self, states: dict[str, NotifierState]) -> dict[str, NotifierState]:
        return {
            member: NotifierState(is_warmed_up=True) if by_flag else states[member]
            for member, (_, by_flag) in self._heard.items()
            if member in states
        }

    def _send_due_alerts(
        self,
        receiver: Receiver,
        cluster: Cluster,
        snapshot: Snapshot,
        now_s: float,
        *,
        is_repair_moving: bool,
    ) -> None:
        channel, others = self._channels[receiver.id], _states_of_others(snapshot, receiver)
        channel.adopt(others, now_s)  # learn what the others have sent, even those that have died since
        current = list(map(self._current, others))
        faults = current_faults(cluster, snapshot, channel.reported_faults, advances=is_repair_moving)
        wall_us, is_cut_off = self._env.wall_us(), self._cluster.is_cut_off()
        for notifier, due in channel.evaluate(faults, current, now_s, wall_us, is_cut_off=is_cut_off):
            is_reminder = not (due.begun or due.resolved)
            still = sorted(faults & channel.reported_faults) if is_reminder else []
            compose = partial(compose_message, cluster, snapshot, due.begun, due.resolved, still)
            self._env.spawn(self._send(receiver, notifier, due, compose), "alert")

    def _can_other_machines_alert(self, snapshot: Snapshot) -> bool:
        """Whether each of this peer's receivers is also configured on a living peer of another machine."""
        my_machine = next(member.zone for member in snapshot.epoch.members if member.id == snapshot.me)
        elsewhere = {member.id for member in snapshot.living if member.zone != my_machine}
        for receiver in self.receivers:
            original_states, _ = _states_of_others(snapshot, receiver)
            if elsewhere.isdisjoint(original_states):
                return False
        return True

    def _update_predecessors(self, snapshot: Snapshot) -> None:
        # A predecessor must have every receiver that this peer has.
        by_notifier: list[dict[str, NotifierState]] = [  # each is keyed by member id
            states for receiver in self.receivers for states in _states_of_others(snapshot, receiver)
        ]
        lower_ids = {member.id for member in snapshot.answering if member.id < snapshot.me}
        predecessors = lower_ids.intersection(*by_notifier)
        self._predecessors = {member: self._cluster.boot_of(member) for member in predecessors}
        self._working_predecessors = {
            member for member in predecessors if not any(states[member].failures for states in by_notifier)
        }

    async def _send(
        self,
        receiver: Receiver,
        notifier: Notifier,
        notification: Notification,
        compose: Callable[[], Message],
    ) -> None:
        """Send a message and report the outcome to the notifier, even if `compose` raises.

        Until then the notifier's state shows that it is sending, which keeps the other peers from sending."""
        problem = "the software has failed"
        try:
            message = compose()
            problem = await receiver.send(message, notification.record.stamp_us)
        finally:
            if problem:
                notifier.on_failed()
            else:
                notifier.on_sent(notification, self._env.now())
        # Unprivileged users can read the cluster's journal of events. So the receiver's address appears only in the log,
        # and so does the problem, which may quote the address.
        label = f"receiver {self.receivers.index(receiver) + 1} of --alert"
        if problem:
            log.warning("an alert has not reached %s, and is tried again: %s", receiver.name, problem)
            text = f"an alert has not reached {label}, and is tried again; the machine's log says why"
            self._journal.note(WARNING, ADMIN, "alert_failed", text)
        else:
            log.info("%s was told: %s", receiver.name, message.title)
            self._journal.note(INFO, ADMIN, "alert_sent", f"{label} was told: {message.title}")
            self._store_records()

    def _store_records(self) -> None:
        """Store what was sent, for a restart. This runs in the background, because the disk may be full or hang."""

        async def store() -> None:
            with suppress(AtollError):
                await self._notes.keep(RECORDS_KEY, records)
                self._stored_records = records

        records = {
            key: notifier.state.last_sent
            for key, notifier in self._notifiers.items()
            if notifier.state.last_sent.stamp_us
        }
        if records != self._stored_records and (self._store_task is None or self._store_task.done()):
            self._store_task = self._env.spawn(store(), "record of alerts")

    async def send_test(self) -> str:
        """Send a test message to this peer's receivers. Return "" if all accepted it, otherwise the problems.

        The message does not mention health, which may be seconds out of date. Raises NotFound if there is no receiver.
        """
        cluster, snapshot = await self._cluster.overview(), self._cluster.snapshot()
        if not self.receivers:
            urls = {node["api_url"] for node in cluster["nodes"] if snapshot.info(node["id"]).get("alerts")}
            hint = (
                f"ask one that has, with --endpoint: {names(sorted(urls))}" if urls else "start it with one"
            )
            raise NotFound(f"{cluster['peer']['name']} has no --alert; {hint}", code="NoSuchTarget")
        message = Message(
            f"Trial: alerts from {cluster['peer']['name']} reach you",
            ["This is a trial message. To see how the cluster is doing, run `atoll status`."],
        )
        problems = await asyncio.gather(
            *(receiver.send(message, self._env.wall_us()) for receiver in self.receivers)
        )
        return "; ".join(
            f"{receiver.name}: {problem}"
            for receiver, problem in zip(self.receivers, problems, strict=True)
            if problem
        )


def _decode_record(stamp_us: int, faults: Sequence[str], resolutions: int, *_: object) -> SentRecord:
    """Fields that a later version appends are ignored."""
    return SentRecord(stamp_us, tuple(faults), resolutions)


def _record_keys(receiver_id: str) -> tuple[str, str]:
    return receiver_id, receiver_id + EXTENDED_SUFFIX


def _encode_state(notifier: Notifier) -> StanceReport:
    """Return the state in its wire format, whose older names are fixed by the protocol between peers."""
    last_sent, is_sending, is_warmed_up, failures, is_cut_off = notifier.state
    report = StanceReport(told=last_sent, sending=is_sending, seasoned=is_warmed_up, failures=failures)
    if is_warmed_up and is_cut_off:
        report["seasoned"], report["cut_off"] = False, True
    return report


def _decode_state(report: StanceReport) -> NotifierState:
    is_cut_off = report.get("cut_off", False)
    is_warmed_up = report["seasoned"] or is_cut_off
    return NotifierState(
        _decode_record(*report["told"]), report["sending"], is_warmed_up, report["failures"], is_cut_off
    )


def _states_of_others(
    snapshot: Snapshot, receiver: Receiver
) -> tuple[dict[str, NotifierState], dict[str, NotifierState]]:
    """Return the states of the other members' original and extended notifiers for a receiver, each by member id."""
    reports = {
        member: report
        for member, info in snapshot.infos.items()
        if member != snapshot.me and (report := info.get("alerts", {}).get(receiver.id))
    }
    original = {member: _decode_state(report) for member, report in reports.items()}
    extended = {member: _decode_state(report["later"]) for member, report in reports.items()}
    return original, extended
