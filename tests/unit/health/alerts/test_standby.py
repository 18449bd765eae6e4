"""At rest one peer looks for faults, and no alert is later for that (ALERT-7, ALERT-8). Time is virtual."""

import asyncio
from itertools import count
from types import SimpleNamespace

import pytest

from peer.health.status import cluster
from tests.support.alerts.site import DUE_S, SLOW, TIMES, AlertPeer, AlertPeers, play


@pytest.fixture(autouse=True)
def quick_verdicts(monkeypatch) -> None:
    monkeypatch.setattr(cluster, "time", SimpleNamespace(monotonic=float))


@pytest.mark.parametrize("hooks", ["aaaa", "abab"])
def test_one_peer_looks_for_each_receiver_and_a_fault_is_told_in_time(hooks: str) -> None:
    async def scenario(site: AlertPeers) -> None:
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

    async def scenario(site: AlertPeers) -> None:
        site.full.add(site.last.member(site.last.me).name)
        await asyncio.sleep(TIMES.alert_after_s + 3 * cluster.MAX_PAUSE_S)
        assert site.told == [("a", True)]
        assert site.polls[site.first.me] / (len(site.peers) - 1) < 10

    play(scenario)


def test_a_harmless_change_costs_one_look() -> None:
    async def scenario(site: AlertPeers) -> None:
        await site.lookers()
        site.polls.clear()
        site.last.alerts.request_poll()
        await asyncio.sleep(TIMES.alert_after_s)
        assert site.polls[site.last.me] == len(site.peers) - 1

    play(scenario, "aaa")


def test_the_death_of_the_peer_that_looks_is_told_in_time() -> None:
    async def scenario(site: AlertPeers) -> None:
        await site.lookers()
        site.first.task.cancel()
        site.dead.add(site.first.member(site.first.me).name)
        for peer in site.peers.values():
            peer.alerts.request_poll()
        await asyncio.sleep(DUE_S)
        assert site.told == [("a", True)]

    play(scenario)


def test_the_turn_passes_on_if_the_peer_that_looks_cannot_send() -> None:
    async def scenario(site: AlertPeers) -> None:
        await site.lookers()
        site.refused.add(site.first)
        site.full.add(site.last.member(site.last.me).name)
        await asyncio.sleep(DUE_S + TIMES.retry.first_s + 2 * TIMES.poll_interval_s)
        assert site.told == [("a", True)]

    play(scenario)


def test_the_peers_rest_again_after_a_fault_that_could_not_be_told() -> None:
    async def scenario(site: AlertPeers) -> None:
        site.refused.update(site.peers.values())
        site.full.add(site.last.member(site.last.me).name)
        await asyncio.sleep(2 * DUE_S)
        site.full.clear()
        assert await site.lookers() == {site.first.me} and not site.told

    play(scenario)


@pytest.mark.parametrize("fate", ["sends", "dies", "is refused", "gets another receiver"])
def test_of_many_peers_only_the_first_look_unless_they_fail(fate: str) -> None:
    async def scenario(site: AlertPeers) -> None:
        assert await site.lookers() == {site.first.me}
        first = list(site.peers.values())[: TIMES.max_pollers]
        site.full.add(site.last.member(site.last.me).name)
        if fate == "dies":
            for peer in first:
                peer.task.cancel()
                site.dead.add(peer.member(peer.me).name)
        if fate == "gets another receiver":
            for peer in first:
                peer.task.cancel()
                site.boots[peer.me] += 1
                site.peers[peer.me] = AlertPeer(site, peer.me, "b")
        site.refused.update(first if fate == "is refused" else ())
        site.polls.clear()
        await asyncio.sleep(TIMES.spare_poll_interval_s + 3 * DUE_S if fate == "is refused" else DUE_S)
        assert site.told.count(("a", True)) == 1
        assert fate != "sends" or site.polls.keys() == {peer.me for peer in first}

    play(scenario, "a" * (TIMES.max_pollers + 1))


def test_the_peer_that_looks_reminds_and_the_others_learn_of_it_and_rest_again() -> None:
    async def scenario(site: AlertPeers) -> None:
        site.more["m2-1"] = SLOW
        await asyncio.sleep(TIMES.remind_after_s + 3 * DUE_S)
        assert [title.startswith("Reminder: ") for title in site.titles] == [False, True]
        assert await site.lookers() == {site.first.me}
        assert len({peer.alerts.report()["a"]["later"]["told"] for peer in site.peers.values()}) == 1

    play(scenario, "aa")
