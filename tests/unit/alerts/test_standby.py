"""At rest one peer looks for faults, and no alert is later for that (ALERT-7, ALERT-8). Time is virtual."""

from __future__ import annotations

import asyncio
from collections import Counter
from dataclasses import replace
from itertools import count
from types import SimpleNamespace

import msgpack
import pytest

from peer.alerts.service import Alerts
from peer.alerts.teller import Times
from peer.errors import Unavailable
from peer.replication.messages import decode
from peer.status import cluster
from peer.status.cluster import ClusterView
from tests.support.status.machines import Machines
from tools.lab.sim.machine.loop import VirtualLoop

TIMES = Times(max_lookers=3, spare_s=120.0)
DUE_S = TIMES.hold_s + 2 * TIMES.look_s
"""A fault is seen at the next look, and told at the first after `hold_s`."""


class Peer(Machines):
    """One member's view of `site`, with real polls and alerts."""

    def __init__(self, site: Site, member: str, hook: str) -> None:
        super().__init__(*site.counts)
        self.site, self.me, self.dead, self.full = site, member, site.dead, site.full
        self.view = ClusterView(self, lambda: self, self.report, "1")
        notes = SimpleNamespace(load=lambda _, default: default, keep=lambda *_: asyncio.sleep(0))
        receiver = SimpleNamespace(
            id=hook, name=hook, send=lambda message, _: site.receive(self, hook, message)
        )
        self.alerts = Alerts(
            self, notes, self.view, SimpleNamespace(note=lambda *_: None), [receiver], None, TIMES
        )
        self.task = asyncio.create_task(self.alerts.watch())

    def get(self, member):
        return replace(super().get(member), boot=1 + self.site.boots[member])

    def report(self):
        return {**self._report(self.me), "alerts": self.alerts.report()}

    def send(self, member, message, _deadline_s, done) -> None:
        self.site.polls[self.me] += 1
        if self.member(member).name in self.dead:
            return done(Unavailable("no answer"))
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


class Site:
    def __init__(self, hooks: str) -> None:
        self.boots = Counter()
        self.counts = (1,) * len(hooks)
        self.dead, self.full, self.polls, self.told, self.refused = set(), set(), Counter(), [], set()
        ids = sorted(one.id for one in Machines(*self.counts).epoch.members)
        self.peers = {member: Peer(self, member, hook) for member, hook in zip(ids, hooks, strict=True)}
        self.first, *_, self.last = self.peers.values()

    async def receive(self, sender: Peer, hook: str, message) -> str:
        if sender in self.refused:
            return "refused"
        self.told.append((hook, bool(message.begun)))
        return ""

    async def lookers(self) -> set[str]:
        """Those that poll once all is quiet."""
        await asyncio.sleep(TIMES.hold_s + 6 * TIMES.look_s)
        self.polls.clear()
        await asyncio.sleep(TIMES.asleep_s + TIMES.look_s)
        return set(self.polls)


@pytest.fixture(autouse=True)
def quick_verdicts(monkeypatch) -> None:
    monkeypatch.setattr(cluster, "time", SimpleNamespace(monotonic=float))


def play(scenario, hooks: str = "aaaa") -> None:
    async def main() -> None:
        site = Site(hooks)
        try:
            await scenario(site)
        finally:
            for peer in site.peers.values():
                peer.task.cancel()
            await asyncio.wait([peer.task for peer in site.peers.values()])

    VirtualLoop().run_until_complete(main())


@pytest.mark.parametrize("hooks", ["aaaa", "abab"])
def test_one_peer_looks_for_each_receiver_and_a_fault_is_told_in_time(hooks: str) -> None:
    async def scenario(site: Site) -> None:
        first = set(list(site.peers)[: len(set(hooks))])
        assert await site.lookers() == first
        site.full.add(site.last.member(site.last.me).name)
        await asyncio.sleep(DUE_S)
        assert sorted(site.told) == [(hook, True) for hook in sorted(set(hooks))]
        assert await site.lookers() == first and len(site.told) == len(first)

    play(scenario, hooks)


def test_a_verdict_that_takes_long_puts_the_next_look_off_but_not_the_alert(monkeypatch) -> None:
    """Goal: overloaded peers that judged each other without a rest never got to meet in gossip."""
    clock = count(step=2.0)
    monkeypatch.setattr(cluster, "time", SimpleNamespace(monotonic=lambda: next(clock)))

    async def scenario(site: Site) -> None:
        site.full.add(site.last.member(site.last.me).name)
        await asyncio.sleep(TIMES.hold_s + 3 * cluster.MAX_REST_S)
        assert site.told == [("a", True)]
        assert site.polls[site.first.me] / (len(site.peers) - 1) < 10

    play(scenario)


def test_a_harmless_change_costs_one_look() -> None:
    async def scenario(site: Site) -> None:
        await site.lookers()
        site.polls.clear()
        site.last.alerts.changed()
        await asyncio.sleep(TIMES.hold_s)
        assert site.polls[site.last.me] == len(site.peers) - 1

    play(scenario, "aaa")


def test_the_death_of_the_peer_that_looks_is_told_in_time() -> None:
    async def scenario(site: Site) -> None:
        await site.lookers()
        site.first.task.cancel()
        site.dead.add(site.first.member(site.first.me).name)
        for peer in site.peers.values():
            peer.alerts.changed()
        await asyncio.sleep(DUE_S)
        assert site.told == [("a", True)]

    play(scenario)


def test_the_turn_passes_on_if_the_peer_that_looks_cannot_send() -> None:
    async def scenario(site: Site) -> None:
        await site.lookers()
        site.refused.add(site.first)
        site.full.add(site.last.member(site.last.me).name)
        await asyncio.sleep(DUE_S + TIMES.retry.first_s + 2 * TIMES.look_s)
        assert site.told == [("a", True)]

    play(scenario)


def test_the_peers_rest_again_after_a_fault_that_could_not_be_told() -> None:
    async def scenario(site: Site) -> None:
        site.refused.update(site.peers.values())
        site.full.add(site.last.member(site.last.me).name)
        await asyncio.sleep(2 * DUE_S)
        site.full.clear()
        assert await site.lookers() == {site.first.me} and not site.told

    play(scenario)


@pytest.mark.parametrize("fate", ["sends", "dies", "is refused", "gets another receiver"])
def test_of_many_peers_only_the_first_look_unless_they_fail(fate: str) -> None:
    async def scenario(site: Site) -> None:
        assert await site.lookers() == {site.first.me}
        first = list(site.peers.values())[: TIMES.max_lookers]
        site.full.add(site.last.member(site.last.me).name)
        if fate == "dies":
            for peer in first:
                peer.task.cancel()
                site.dead.add(peer.member(peer.me).name)
        if fate == "gets another receiver":
            for peer in first:
                peer.task.cancel()
                site.boots[peer.me] += 1
                site.peers[peer.me] = Peer(site, peer.me, "b")
        site.refused.update(first if fate == "is refused" else ())
        site.polls.clear()
        await asyncio.sleep(TIMES.spare_s + 3 * DUE_S if fate == "is refused" else DUE_S)
        assert site.told.count(("a", True)) == 1
        assert fate != "sends" or site.polls.keys() == {peer.me for peer in first}

    play(scenario, "a" * (TIMES.max_lookers + 1))
