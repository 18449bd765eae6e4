"""Alerts the operator when a machine runs no peer because none of its disks can be used.

Normally peers send the alerts. Here the supervisor does, from a child process, because the network may hang.
"""

import asyncio
import logging
import time
from collections.abc import Sequence
from functools import partial
from typing import Final

import uvloop

from peer.base.machine import is_service
from peer.health.alerts.message import Message
from peer.health.alerts.notifier import TIMES, AlertTimes, Notification, Notifier, SentRecord
from peer.health.alerts.receivers import Receiver
from peer.health.status.timeline.journal import Journal
from peer.runtime.machine.children import Child, Children
from peer.runtime.mail import receivers_of
from peer.runtime.settings import PeerConfig

log = logging.getLogger("atoll.serve")

PAUSES_S: Final = (0.0, 5.0, 20.0)
"""The pause before each attempt to reach a receiver."""


class Outage:
    """Sends an alert when an outage begins, reminders while it lasts, and a message when it ends."""

    def __init__(self, children: Children, times: AlertTimes = TIMES) -> None:
        self._children = children
        # The notifier decides when a message is due. It can share that work with other peers, and use the wall clock to
        # span restarts. The supervisor needs neither, so it passes no id, no `others`, and a `wall_us` of 0.
        self._notifier = Notifier(me="", last_sent=SentRecord(), now_s=time.monotonic(), times=times)
        self._sending: tuple[Child, Notification] | None = None

    def follow(self, options: PeerConfig, problems: Sequence[str], *, serving: bool) -> None:
        """Send a message if one is due. Call this at every tick, with the disks' `problems` (none while a peer runs).

        An outage ends only when a peer is `serving`, and not as soon as one is started.
        """
        now_s, notifier = time.monotonic(), self._notifier
        self._collect_finished_job(now_s)
        reported_faults = notifier.state.last_sent.faults
        faults: Sequence[str]
        if problems:
            faults = ["no_disk"]
        elif serving:
            faults = ()
        else:  # a peer is starting, so it is too early to report a change
            faults = reported_faults
        still_down = bool(problems and reported_faults)
        remind = still_down and notifier.is_reminder_due(now_s, wall_us=0)
        if notification := notifier.evaluate(faults, others={}, now_s=now_s, wall_us=0, remind=remind):
            self._sending = self._children.job(partial(_send, options, problems, remind)), notification

    def _collect_finished_job(self, now_s: float) -> None:
        if self._sending is None:
            return
        job, notification = self._sending
        exit_code, was_delivered = job.code, job.value
        if exit_code is None:
            return
        self._sending = None
        if was_delivered:
            self._notifier.on_sent(notification, now_s)
        else:
            self._notifier.on_failed()

    def send_final_alert(self, options: PeerConfig, problems: Sequence[str]) -> Child:
        """Send the alert at once, because the supervisor is about to exit. Return the child to wait for."""
        command = "sudo systemctl start atoll" if is_service() else "atoll serve"
        problems = [*problems, f"Atoll has ended. Start it again afterwards, with `{command}`."]
        return self._children.job(partial(_send, options, problems))


def _send(options: PeerConfig, problems: Sequence[str], is_reminder: bool = False) -> bool:
    """Send one message to all receivers. Return False if there are some, and it has reached none of them."""
    machine_name = options.zone
    if is_reminder:
        message = Message(f"Reminder: No disk of {machine_name} can be used", problems)
    elif problems:
        message = Message(f"No disk of {machine_name} can be used", problems, begun=["no_disk"])
    else:
        message = Message(f"{machine_name} is serving again", ["See `atoll status`."], over=["no_disk"])

    async def send_to(receiver: Receiver) -> bool:
        for pause_s in PAUSES_S:
            await asyncio.sleep(pause_s)
            if not (problem := await receiver.send(message, time.time_ns() // 1000)):
                log.info("%s was told: %s", receiver.name, message.title)
                return True
            log.warning("an alert has not reached %s: %s", receiver.name, problem)
        return False

    async def send_all() -> bool:
        # A journal is required, but only a peer would show its entries.
        unread_journal = Journal(wall_us=lambda: 0, boot=0)
        receivers = receivers_of(options, unread_journal)
        return not receivers or any(await asyncio.gather(*map(send_to, receivers)))

    return uvloop.run(send_all())
