"""Alerts while gossip goes on, but links lose packets by direction, protocol or size (ALERT-11, ALERT-12)."""

import asyncio
from itertools import permutations
from types import SimpleNamespace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from peer.health.alerts.service import WATCHER_TIMEOUT_POLLS
from peer.health.status import cluster
from tests.support.alerts.site import DUE_S, TIMES, AlertPeers, Fault, play
from tests.support.effort import examples, only

PACKETS = ("tcp", "connecting", "large")
NOTICE_S = 5
"""Until the first probe fails; about as long as gossip needs to suspect a dead machine."""
SOON_S = NOTICE_S + DUE_S + 3 * TIMES.poll_interval_s
MISSED_S = (WATCHER_TIMEOUT_POLLS + 1) * TIMES.poll_interval_s
"""If only the watcher's own probes fail, the others poll once they miss its polls."""


@pytest.fixture(autouse=True, scope="module")
def quick_verdicts():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(cluster, "time", SimpleNamespace(monotonic=float))
        yield


async def break_links(site: AlertPeers, links: list[tuple[int, int, str]]) -> None:
    """Each link is given by the ranks of its ends' ids. It breaks once only the first peer polls."""
    await asyncio.sleep(TIMES.alert_after_s + 4 * TIMES.poll_interval_s)
    ids, noticed_s = list(site.peers), site.first.now() + NOTICE_S
    site.faults = [Fault(ids[source], ids[target], packets, noticed_s) for source, target, packets in links]


def open_faults(site: AlertPeers) -> set[str]:
    known: set[str] = set()
    for message in site.messages:
        known = known.union(message.begun).difference(message.over)
    return known


@pytest.mark.parametrize(
    ("packets", "count", "reaches_receiver"),
    only(
        [("tcp", 3, False), ("large", 3, True)],
        [("tcp", 3, True), ("large", 3, False), ("connecting", 3, False), ("tcp", 5, False)],
    ),
)
def test_a_watcher_with_a_broken_network_causes_one_alert_in_time_and_one_all_clear(
    packets: str, count: int, reaches_receiver: bool
) -> None:
    async def scenario(site: AlertPeers) -> None:
        site.refused = set() if reaches_receiver else {site.first}
        await break_links(site, [(0, other, packets) for other in range(1, count)])
        await asyncio.sleep(SOON_S + (MISSED_S if packets == "connecting" else 0))
        assert site.told == [("a", True)] and open_faults(site) == {"degraded", "link_down", "cut_off"}
        await asyncio.sleep(DUE_S)
        site.faults, site.refused = [], set()
        await asyncio.sleep(SOON_S)
        assert site.told == [("a", True), ("a", False)] and not open_faults(site)

    play(scenario, "a" * count)


def test_a_peer_does_not_leave_the_polls_to_predecessors_behind_cut_links() -> None:
    """Goal (ALERT-8): it would poll only minutes later."""

    async def scenario(site: AlertPeers) -> None:
        site.refused = set(site.peers.values()) - {site.last}
        last = TIMES.max_pollers
        await break_links(site, [(other, last, "tcp") for other in range(last)])
        site.polls.clear()
        await asyncio.sleep(NOTICE_S + 4 * TIMES.poll_interval_s)
        assert site.polls[site.last.me]

    play(scenario, "a" * (TIMES.max_pollers + 1))


@pytest.mark.slow
@settings(max_examples=examples(160), deadline=None)
@given(st.integers(2, 5), st.sampled_from([0.0, 0.3, 0.9]), st.data())
def test_a_degraded_cluster_alerts_if_any_peer_reaches_the_receiver(
    count: int, small_part: float, data: st.DataObject
) -> None:
    ends = st.sampled_from(list(permutations(range(count), 2)))
    links = data.draw(st.lists(st.tuples(ends, st.sampled_from(PACKETS)), min_size=1, max_size=6))
    refused = data.draw(st.sets(st.integers(0, count - 1), max_size=count - 1))

    async def scenario(site: AlertPeers) -> None:
        site.small_part = small_part
        site.refused = {peer for rank, peer in enumerate(site.peers.values()) if rank in refused}
        await break_links(site, [(*ends, packets) for ends, packets in links])
        retries_s = sum(TIMES.retry.pause_s(turn) + TIMES.alert_after_s for turn in range(len(refused)))
        is_watcher_cut_off = all(((0, other), "connecting") in links for other in range(1, count))
        await asyncio.sleep(SOON_S + retries_s + (MISSED_S if is_watcher_cut_off else 0))
        assert "degraded" in open_faults(site)
        if not refused and not all(peer.view.is_cut_off() for peer in site.peers.values()):
            assert sum("degraded" in message.begun for message in site.messages) == 1
        site.faults, site.refused = [], set()
        for _ in range(int(sum(TIMES.resolve_after_s) / DUE_S)):
            await asyncio.sleep(DUE_S)
            if not open_faults(site):
                break
        assert not open_faults(site)

    play(scenario, "a" * count)
