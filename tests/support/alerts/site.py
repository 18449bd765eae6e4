"""Peers with real polls and alerts, in virtual time."""

import asyncio
import random
from collections import Counter
from dataclasses import replace
from types import SimpleNamespace
from typing import NamedTuple

import msgpack

from atoll.errors import Unavailable
from peer.health.alerts.notifier import AlertTimes
from peer.health.alerts.service import Alerts
from peer.health.status.cluster import ClusterView
from peer.identity.accounts.sealing import Sealer
from peer.replication.messages import decode
from tests.support.status.machines import Machines
from tools.lab.sim.machine.loop import VirtualLoop

TIMES = AlertTimes(max_pollers=3, spare_poll_interval_s=120.0, remind_after_s=600.0)
DUE_S = TIMES.alert_after_s + 2 * TIMES.poll_interval_s
"""A fault is seen at the next look, and told at the first after `alert_after_s`."""
SLOW = {"condition": {"slow": {"operation": "fsync", "took_s": 3}}}


class Fault(NamedTuple):
    """Packets from one member to another are lost. Gossip goes on."""

    source: str
    target: str
    packets: str
    """One of "tcp", "connecting" and "large"."""
    noticed_s: float
    """When the probes begin to fail."""


class AlertPeer(Machines):
    """One member's view of `site`, with real polls and alerts."""

    def __init__(self, site: AlertPeers, member: str, hook: str) -> None:
        super().__init__(*site.counts)
        self.site, self.me, self.dead, self.full = site, member, site.dead, site.full
        self.more = site.more
        self.view = ClusterView(
            self, lambda: self, self.report, "1", counters=self.report, widened_deny_buckets=list
        )
        notes = SimpleNamespace(load=lambda _, default: default, keep=lambda *_: asyncio.sleep(0))
        receiver = SimpleNamespace(
            id=hook, name=hook, send=lambda message, _: site.receive(self, hook, message)
        )
        self.flags: dict[str, bool] = {}
        self.alerts = Alerts(
            self,
            notes,
            Sealer(bytes(32)),
            self.view,
            SimpleNamespace(note=lambda *_: None),
            [receiver],
            None,
            TIMES,
            set_flags=self.flags.update,
        )
        self.task = asyncio.create_task(self.alerts.watch())

    def get(self, member):
        view, flags = super().get(member), self.site.peers[member].flags
        return replace(
            view, boot=1 + self.site.boots[member], flags=view.flags.union(filter(flags.get, flags))
        )

    def _failing(self, member: str) -> list[tuple[str, Fault]]:
        """The other ends with which the member's probes fail."""
        return [
            (other, fault)
            for fault in self.site.faults
            for end, other in (fault[:2], fault[1::-1])[: 1 if fault.packets == "connecting" else 2]
            if end == member and self.now() > fault.noticed_s
        ]

    def _unreached(self, member: str) -> dict[str, float]:
        return {other: self.now() - fault.noticed_s for other, fault in self._failing(member)}

    def _narrow(self, member: str) -> list[str]:
        return [other for other, fault in self._failing(member) if fault.packets == "large"]

    def report(self):
        return {**self._report(self.me), "alerts": self.alerts.report()}

    def send(self, member, message, deadline_s, done) -> None:
        self.site.polls[self.me] += 1
        if self.member(member).name in self.dead:
            return done(Unavailable("no answer"))
        if not self.site.is_answered(self.me, member):
            return asyncio.get_running_loop().call_later(deadline_s, done, Unavailable("no answer"))
        asked = decode(msgpack.unpackb(msgpack.packb(message)))
        asyncio.get_running_loop().call_later(0.001, self.site.peers[member].view.polls.on_info, asked, done)
        return None

    def now(self) -> float:
        return asyncio.get_running_loop().time()

    def until_tick_s(self, pause_s: float) -> float:
        return pause_s

    def spawn(self, work, _name):
        return asyncio.create_task(work)

    def failed(self, what, error):
        raise error

    sleep = staticmethod(asyncio.sleep)


class AlertPeers:
    def __init__(self, hooks: str) -> None:
        self.boots, self.more, self.titles = Counter(), {}, []
        self.faults: list[Fault] = []
        self.messages, self.rng = [], random.Random(1)
        self.small_part = 0.0
        """The part of the polls that need no large packet."""
        self.counts = (1,) * len(hooks)
        self.dead, self.full, self.polls, self.told, self.refused = set(), set(), Counter(), [], set()
        ids = sorted(one.id for one in Machines(*self.counts).epoch.members)
        self.peers = {member: AlertPeer(self, member, hook) for member, hook in zip(ids, hooks, strict=True)}
        self.first, *_, self.last = self.peers.values()

    def is_answered(self, asker: str, member: str) -> bool:
        """A connection serves both ends, whichever has opened it. A large message holds up all that follow it."""
        there, back = (
            {fault.packets for fault in self.faults if fault[:2] == ends}
            for ends in ((asker, member), (member, asker))
        )
        if "tcp" in there | back or "connecting" in there & back:
            return False
        return "large" not in there | back or self.rng.random() < self.small_part

    async def receive(self, sender: AlertPeer, hook: str, message) -> str:
        if sender in self.refused:
            return "refused"
        self.told.append((hook, bool(message.begun)))
        self.titles.append(message.title)
        self.messages.append(message)
        return ""

    async def lookers(self) -> set[str]:
        """Those that poll once all is quiet."""
        await asyncio.sleep(TIMES.alert_after_s + 6 * TIMES.poll_interval_s)
        self.polls.clear()
        await asyncio.sleep(TIMES.max_poll_gap_s + TIMES.poll_interval_s)
        return set(self.polls)


def play(scenario, hooks: str = "aaaa") -> None:
    async def main() -> None:
        site = AlertPeers(hooks)
        try:
            await scenario(site)
        finally:
            for peer in site.peers.values():
                peer.task.cancel()
            await asyncio.wait([peer.task for peer in site.peers.values()])

    VirtualLoop().run_until_complete(main())
