"""Alerts the operator when a machine runs no peer because none of its disks can be used.

Normally peers send the alerts. Here the supervisor does, from a child process, because the network may hang.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Sequence
from functools import partial
from typing import Final

import uvloop

from peer.alerts.message import Message
from peer.alerts.notifier import TIMES, AlertTimes, Notification, Notifier, SentRecord
from peer.alerts.receivers import Receiver
from peer.base.machine import is_service
from peer.machine.children import Child, Children
from peer.runtime.mail import receivers_of
from peer.runtime.settings import PeerConfig
from peer.status.timeline.journal import Journal

log = logging.getLogger("atoll.serve")

PAUSES_S: Final = (0.0, 5.0, 20.0)
"""The pause before each attempt to reach a receiver."""


class Outage:
    """Sends an alert when an outage begins, reminders while it lasts, and a message when it ends."""

    def __init__(self, children: Children, times: AlertTimes = TIMES) -> None:
        self._children = children
        self._notifier = Notifier("", SentRecord(), time.monotonic(), times)
        self._sending: tuple[Child, Notification] | None = None

    def follow(self, options: PeerConfig, problems: Sequence[str], *, serving: bool) -> None:
        """Call this at every tick, with the disks' `problems` (none while a peer runs).

        An outage ends only when a peer is `serving`, and not as soon as one is started.
        """
        now_s, notifier = time.monotonic(), self._notifier
        if self._sending is not None and self._sending[0].code is not None:
            (job, sent), self._sending = self._sending, None
            if job.value:
                notifier.on_sent(sent, now_s)
            else:
                notifier.on_failed()
        faults: Sequence[str] = notifier.state.last_sent.faults
        if problems:
            faults = ["no_disk"]
        elif serving:
            faults = ()
        remind = bool(problems and notifier.state.last_sent.faults) and notifier.is_reminder_due(now_s, 0)
        if notification := notifier.evaluate(faults, {}, now_s, 0, remind=remind):
            self._sending = self._children.job(partial(_send, options, problems, remind)), notification

    def send_final_alert(self, options: PeerConfig, problems: Sequence[str]) -> Child:
        """Send the alert at once, because the supervisor is about to exit. Return the child to wait for."""
        command = "sudo systemctl start atoll" if is_service() else "atoll serve"
        problems = [*problems, f"Atoll has ended. Start it again afterwards, with `{command}`."]
        return self._children.job(partial(_send, options, problems))


def _send(options: PeerConfig, problems: Sequence[str], is_reminder: bool = False) -> bool:
    """Return False if there are receivers, and the message has reached none of them."""
    if is_reminder:
        message = Message(f"Reminder: No disk of {options.zone} can be used", problems)
    elif problems:
        message = Message(f"No disk of {options.zone} can be used", problems, begun=["no_disk"])
    else:
        message = Message(f"{options.zone} is serving again", ["See `atoll status`."], over=["no_disk"])

    async def send_to(receiver: Receiver) -> bool:
        for pause_s in PAUSES_S:
            await asyncio.sleep(pause_s)
            if not (problem := await receiver.send(message, time.time_ns() // 1000)):
                log.info("%s was told: %s", receiver.name, message.title)
                return True
            log.warning("an alert has not reached %s: %s", receiver.name, problem)
        return False

    async def send_all() -> bool:
        receivers = receivers_of(options, Journal(lambda: 0, 0))
        return not receivers or any(await asyncio.gather(*map(send_to, receivers)))

    return uvloop.run(send_all())
