"""Background work yields to clients and still finishes. Peers that answered late are avoided for a while, then tried
again."""

import pytest

from atoll.errors import Unavailable
from peer.base.jobs.throttle import BUSY_PER_S, REST_MOST_S, SAMPLE_S, SHARE, Activity, Throttle
from peer.replication.selection import AVOIDED, TRIAL_S, Lateness
from tests.support.bare_parts import bare_throttle
from tests.support.replication.world import Peer, SimPeers, error_of, simulate


class Work:
    """Counts its items: how many are done, and the most that ran at once. Each takes `takes_s`."""

    def __init__(self, peer: Peer, takes_s: float = 0.1) -> None:
        self.env = peer.env
        self.takes_s = takes_s
        self.now = self.most = 0
        self.done: list[int] = []

    async def __call__(self, item: int) -> None:
        self.now += 1
        self.most = max(self.most, self.now)
        await self.env.sleep(self.takes_s)
        self.now -= 1
        if item < 0:
            raise Unavailable("no")
        self.done.append(item)


def test_background_work_halves_its_concurrency_while_clients_are_busy() -> None:
    """Goal (WORK-4): background work runs up to its limit of items at once. While clients are busy it runs half as many, and
    only for a share of the time."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        for busy, most in ((False, 4), (True, 2)):
            throttle = bare_throttle(a.env, busy=lambda busy=busy: busy)  # type: ignore[misc]
            work = Work(a)
            began_s = a.env.now()
            await throttle.each(range(12), work, 4)
            assert sorted(work.done) == list(range(12)) and work.most == most
            took_s = a.env.now() - began_s
            share = SHARE if busy else 1.0
            assert took_s == pytest.approx(12 / most * work.takes_s / share, rel=0.05)
            work = Work(a)
            await throttle.each([1], work, 4)
            await throttle.each([], work, 4)
            assert work.done == [1]

    simulate(scenario)


def test_an_error_stops_new_items_and_is_raised_once_the_running_ones_have_ended() -> None:
    """Goal: after an error no further item begins. The error is raised once the running ones have ended."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        throttle, work = bare_throttle(a.env), Work(a)
        assert isinstance(await error_of(throttle.each([1, 2, -1, 3, 4, 5, 6], work, 4)), Unavailable)
        assert set(work.done) <= {1, 2, 3, 4} and work.now == 0

    simulate(scenario)


def test_the_rest_after_a_long_item_has_an_upper_limit() -> None:
    """Goal (WORK-4): the rest after a long item lasts at most REST_MOST_S."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        throttle = bare_throttle(a.env, busy=lambda: True)
        began_s = a.env.now()
        await throttle.give_way(60.0)
        assert a.env.now() - began_s == pytest.approx(REST_MOST_S)

    simulate(scenario)


def test_a_peer_counts_as_busy_by_its_requests_per_second() -> None:
    """Goal: a peer counts as busy by its requests per second, and no longer when they stop."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        asked = 0
        busy = Activity(a.env, lambda: asked, disk_waits=lambda: False)
        assert not busy()
        for rate, expected in (
            (BUSY_PER_S * 2, True),
            (BUSY_PER_S / 2, False),
            (BUSY_PER_S * 2, True),
            (0, False),
        ):
            await a.env.sleep(SAMPLE_S * 1.01)
            asked += int(rate * SAMPLE_S * 1.2)
            assert busy() is expected

    simulate(scenario)


def test_one_client_is_enough_to_hold_workers_back_while_reads_wait_for_the_disk() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        asked = 0
        throttle: Throttle = bare_throttle(
            a.env, busy=Activity(a.env, lambda: asked, lambda: throttle.disk_waits())
        )
        for requests, waits, lanes, rest_s in ((1, False, 4, 0), (1, True, 1, 3), (0, True, 4, 0)):
            throttle.disk_waits = lambda waits=waits: waits  # type: ignore[misc]
            await a.env.sleep(2)
            asked += requests
            begun_s = a.env.now()
            assert throttle.lanes(4) == lanes
            await throttle.give_way(3.0)
            assert round(a.env.now() - begun_s) == rest_s

    simulate(scenario)


def test_changes_count_as_activity_on_every_owner() -> None:
    """Goal: requests for rows count as activity on every owner, not only on the coordinator."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        before = [peer.replica.asked for peer in (a, b, c)]
        for _ in range(5):
            await a.put(b"x")
        assert all(peer.replica.asked > asked for peer, asked in zip((a, b, c), before, strict=True))

    simulate(scenario)


def test_a_late_peer_is_avoided_with_back_off_and_tried_by_one_request_at_a_time() -> None:
    """Goal: a late peer is avoided for a second, then one request tries it. If it is late again, the time doubles up to
    AVOIDED.most_s. If not, it counts as prompt."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        lateness = Lateness(a.env)
        assert not lateness.avoided("b")
        lateness.late("b")
        lateness.late("b")  # from a request that began before the first report
        for_s = 1.0
        while for_s <= AVOIDED.most_s:
            assert lateness.avoided("b") and not lateness.avoided("c")
            await a.env.sleep(for_s * 1.01)
            assert [lateness.avoided("b") for _ in range(3)] == [False, True, True], "one tries"
            lateness.late("b")
            for_s *= 2
        await a.env.sleep(AVOIDED.most_s * 1.01)
        assert not lateness.avoided("b")
        await a.env.sleep(TRIAL_S * 1.01)
        assert [lateness.avoided("b") for _ in range(3)] == [False, False, False]
        lateness.late("b")
        lateness.prompt("b")
        assert not lateness.avoided("b")

    simulate(scenario)


def test_only_a_few_of_many_reads_wait_for_a_silent_owner() -> None:
    """Goal: if an owner is frozen but alive by gossip, only a few of many reads wait for it. Once it answers
    again, it is no longer asked last."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"x")
        world.silence(b)
        before = a.counts["hedges"]
        for _ in range(50):
            assert await a.get() == b"x"
            await a.env.sleep(0.1)
        assert 1 <= a.counts["hedges"] - before <= 4
        assert a.replica.prefer([b.id, c.id]) == [c.id, b.id]
        world.join_up()
        hedges, until_s = a.counts["hedges"], world.now + AVOIDED.most_s + 2 * TRIAL_S
        while world.now < until_s:
            assert await a.get() == b"x"
            await a.env.sleep(0.1)
        assert a.counts["hedges"] == hedges
        assert [a.replica.prefer([b.id, c.id]) for _ in range(2)] == [[b.id, c.id]] * 2, (
            "not only for a trial"
        )

    simulate(scenario)
