"""Alerts for a machine on which no peer runs, because no disk can be used. The supervisor sends them, in jobs."""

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
"""Before each try of a job."""


class Outage:
    """`problems` are those of the disks, with their remedies; none while a peer runs."""

    def __init__(self, children: Children, times: AlertTimes = TIMES) -> None:
        self._children = children
        self._notifier = Notifier("", SentRecord(), time.monotonic(), times)
        self._sending: tuple[Child, Notification] | None = None

    def follow(self, options: PeerConfig, problems: Sequence[str], *, serving: bool) -> None:
        """Call it at every tick. An outage ends only when a peer is `serving`."""
        now_s, notifier = time.monotonic(), self._notifier
        if self._sending is not None and self._sending[0].code is not None:
            (job, sent), self._sending = self._sending, None
            notifier.on_sent(sent, now_s) if job.value else notifier.on_failed()
        faults = ["no_disk"] if problems else () if serving else notifier.state.last_sent.faults
        remind = bool(problems and notifier.state.last_sent.faults) and notifier.is_reminder_due(now_s, 0)
        if news := notifier.evaluate(faults, {}, now_s, 0, remind=remind):
            self._sending = self._children.job(partial(_tell, options, problems, remind)), news

    def last_word(self, options: PeerConfig, problems: Sequence[str]) -> Child:
        """Tell it at once, as the supervisor is about to end. Returns the job to wait for."""
        command = "sudo systemctl start atoll" if is_service() else "atoll serve"
        problems = [*problems, f"Atoll has ended. Start it again afterwards, with `{command}`."]
        return self._children.job(partial(_tell, options, problems))


def _tell(options: PeerConfig, problems: Sequence[str], is_reminder: bool = False) -> bool:
    """Whether any receiver has got the message."""
    if is_reminder:
        message = Message(f"Reminder: No disk of {options.zone} can be used", problems)
    elif problems:
        message = Message(f"No disk of {options.zone} can be used", problems, begun=["no_disk"])
    else:
        message = Message(f"{options.zone} is serving again", ["See `atoll status`."], over=["no_disk"])

    async def send(receiver: Receiver) -> bool:
        for pause_s in PAUSES_S:
            await asyncio.sleep(pause_s)
            if not (problem := await receiver.send(message, time.time_ns() // 1000)):
                log.info("%s was told: %s", receiver.name, message.title)
                return True
            log.warning("an alert has not reached %s: %s", receiver.name, problem)
        return False

    async def send_all() -> bool:
        receivers = receivers_of(options, Journal(lambda: 0, 0))
        return not receivers or any(await asyncio.gather(*map(send, receivers)))

    return uvloop.run(send_all())
