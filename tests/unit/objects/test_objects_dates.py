"""The dates of new versions on three machines whose clocks jump (CLOCK-6 to CLOCK-8)."""

import asyncio
from dataclasses import replace

import pytest

from atoll.errors import Unavailable
from peer.objects.heads import ENABLED
from peer.replication.messages import CLOCK
from peer.replication.timekeeper import EVERY_S, Timekeeper
from tests.support.objects.tended import UpkeepPeers
from tests.support.replication.chunks import simulate_stores
from tests.support.replication.world import error_of
from tools.lab.sim.machine.env import WALL_START_S

DAY_S = 86_400


def simulate(scenario) -> None:
    async def run(world, *stores):
        for peer in world.peers:
            peer.member = replace(peer.member, zone=peer.id)
        await world.found()
        for peer in world.peers:
            peer.env.spawn(Timekeeper(peer.replica, peer.rows).run())
        it = UpkeepPeers(world, stores)
        await it.a.buckets.create("bucket", 4)
        await asyncio.sleep(1.5 * EVERY_S)
        await scenario(it)

    simulate_stores(run, founded=False)


def set_clocks(it: UpkeepPeers, *days: float) -> None:
    for peer, ahead in zip(it.world.peers, days, strict=True):
        peer.env.skew_s = ahead * DAY_S


async def day_of(it: UpkeepPeers, key: bytes) -> int:
    newest = (await it.a.versions("bucket", prefix=key, limit=1)).entries[0]
    return round((newest.head.modified_us / 1e6 - WALL_START_S) / DAY_S)


@pytest.mark.parametrize("way", ["put", "copy", "delete"])
@pytest.mark.parametrize(("clocks", "day"), [((3, 3, 3), 3), ((0, 3, 0), 0), ((-400, -400, -400), 0)])
def test_the_first_version_after_a_jump_has_the_right_date(way, clocks, day):
    async def scenario(it):
        await it.a.buckets.set_versioning("bucket", ENABLED)
        await it.put(b"key")
        set_clocks(it, *clocks)
        if clocks[0] < 0:
            await asyncio.sleep(2 * EVERY_S)
        if way == "put":
            await it.put(b"key")
        elif way == "copy":
            await it.b.copies.copy(await it.b.find("bucket", b"key"), "bucket", b"key")
        else:
            await it.b.delete("bucket", b"key")
        assert await day_of(it, b"key") == day

    simulate(scenario)


def test_the_machine_whose_clock_is_set_first_follows_as_soon_as_the_others_are():
    async def scenario(it):
        set_clocks(it, 0, 3, 0)
        await it.put(b"key")
        await asyncio.sleep(1)
        set_clocks(it, 3, 3, 3)
        await asyncio.gather(*(it.put(b"%d" % number) for number in range(5)))
        assert {await day_of(it, b"%d" % number) for number in range(5)} == {3}

    simulate(scenario)


def test_nothing_is_dated_by_old_readings_if_no_new_one_arrives():
    async def scenario(it):
        set_clocks(it, 3, 3, 3)
        with it.world.lost(CLOCK):
            assert isinstance(await error_of(it.put(b"key")), Unavailable)
        assert await it.keys() == []

    simulate(scenario)


def test_objects_stored_while_all_clocks_were_behind_expire_by_their_true_age():
    async def scenario(it):
        await it.set_rules({"expire": {"days": 100}})  # of ten seconds each
        set_clocks(it, -400, -400, -400)
        await asyncio.sleep(2 * EVERY_S)
        for number in range(12):
            await it.put(b"%d" % number)
        for day, left in ((3, 12), (4, 0)):
            set_clocks(it, day, day, day)
            await asyncio.sleep(2 * EVERY_S)
            it.world.peers[0].env.clocks.setbacks.misdated = []  # as on a new disk
            await asyncio.sleep(2 * EVERY_S)
            await it.run()
            assert len(await it.keys()) == left

    simulate(scenario)


def test_two_machines_overrule_the_time_that_a_third_has_trusted_alone():
    async def scenario(it):
        it.world.peers[1].env.clocks.setbacks._floor += 400 * DAY_S
        await asyncio.sleep(2 * EVERY_S)
        await it.put(b"key")
        assert await day_of(it, b"key") == 0

    simulate(scenario)
