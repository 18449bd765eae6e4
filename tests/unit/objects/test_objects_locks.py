"""Locked versions: no gateway removes them, whatever else happens at the same time."""

import asyncio
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any

import pytest

from atoll.errors import Denied, NotFound
from peer.base.times import DAY_US
from peer.objects.heads import ENABLED, INLINE, Head
from peer.objects.versions.locks import GOVERNANCE, LOCK, LOCKED, Default, Lock, with_default_retention
from peer.services.bucketsettings import table
from tests.support.objects.tended import UpkeepPeers
from tests.support.objects.versioned import KEY, Versioned, simulate
from tests.support.objects.world import configure
from tests.support.replication.chunks import Store, simulate_stores
from tests.support.replication.world import SimPeers, error_of


def test_of_a_racing_legal_hold_and_removal_exactly_one_succeeds() -> None:
    """Goal (LOCK-1): if a legal hold and a removal of one version race, exactly one of them succeeds, for current and for
    old versions."""
    seen = set()

    async def scenario(world: SimPeers, it: Versioned) -> None:
        await configure(it.a, table.LOCK, table.Retention())
        for current in (True, False) * 20:
            version = await it.put(it.a, b"one")
            if not current:
                await it.put(it.c, b"two")
            held, removed = await asyncio.gather(
                it.b.lock("bucket", KEY, lambda lock: lock._replace(held=True), version),
                it.c.delete("bucket", KEY, version=version),
                return_exceptions=True,
            )
            stands = await it.get(it.a, version)
            if isinstance(removed, Denied):
                assert removed.code == LOCKED and not isinstance(held, Exception) and stands == b"one"
            else:
                assert not isinstance(removed, Exception) and isinstance(held, NotFound) and stands is None
            seen.add((current, stands is None))

    simulate(scenario)
    assert len(seen) == 4, "both came first at times, for current and for old versions"


def test_a_new_default_retention_applies_despite_a_cached_bucket() -> None:
    """Goal (LOCK-3): a gateway that has cached the bucket from before its new default retention still stores new versions
    with it."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        await it.put(it.b, b"before")  # from now on this gateway has the bucket cached
        await configure(it.a, table.LOCK, table.Retention(GOVERNANCE, days=3))
        version = await it.put(it.b, b"after")
        head = (await it.c.find("bucket", KEY, version=version)).head
        assert Lock.of(head.more) == Lock(GOVERNANCE, head.modified_us + 3 * DAY_US)
        error = await error_of(it.b.delete("bucket", KEY, version=version))
        assert isinstance(error, Denied) and error.code == LOCKED
        assert (await it.b.delete("bucket", KEY, version=version, bypass=True)).existed

    simulate(scenario)


def test_a_leap_of_the_clock_ends_no_retention() -> None:
    """Goal (CLOCK-2): the version can be neither removed nor unlocked."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        await configure(it.a, table.LOCK, table.Retention(GOVERNANCE, days=3))
        version = await it.put(it.a, b"one")
        world.leap()
        assert (await error_of(it.b.lock("bucket", KEY, lambda _: Lock(), version))).code == LOCKED
        assert (await error_of(it.b.delete("bucket", KEY, version=version))).code == LOCKED

    simulate(scenario)


def test_lifecycle_rules_do_not_remove_locked_versions() -> None:
    """Goal: lifecycle rules remove old versions, except for locked ones."""

    async def run(world: SimPeers, *stores: Store) -> None:
        it = UpkeepPeers(world, stores)
        await it.a.buckets.create("bucket", 2)
        await it.a.buckets.set_versioning("bucket", ENABLED)
        await configure(it.a, table.LOCK, table.Retention())
        held, free = await it.put(b"k", lock=Lock(held=True)), await it.put(b"k")
        await it.put(b"k")
        await it.set_rules({"expire_old": {"days": 1}})
        await asyncio.sleep(30)
        await it.run()
        assert (await it.a.find("bucket", b"k", version=held)).head.size == 1
        assert isinstance(await error_of(it.a.find("bucket", b"k", version=free)), NotFound)
        assert not any(one.last_error for one in it.upkeep)

    simulate_stores(run)


@pytest.mark.parametrize(
    ("start", "days", "years", "end"),
    [
        ("2026-12-25T10:00:00.000001", 0, 10, "2036-12-25T10:00:00.000001"),
        ("2027-03-01T00:00", 0, 1, "2028-03-01T00:00"),
        ("2028-02-29T23:59:59", 0, 1, "2029-03-01T23:59:59"),
        ("2028-02-29T12:00", 0, 4, "2032-02-29T12:00"),
        ("2026-12-31T12:00", 0, 100, "2126-12-31T12:00"),
        ("2027-03-01T12:00", 365, 0, "2028-02-29T12:00"),
    ],
)
def test_a_default_retention_counts_calendar_years(start: str, days: int, years: int, end: str) -> None:
    """Goal: a retention of years does not end early by the leap days in it. Days stay days."""

    def us(text: str) -> int:
        return (datetime.fromisoformat(f"{text}Z") - datetime.fromtimestamp(0, UTC)) // timedelta(
            microseconds=1
        )

    bucket: Any = SimpleNamespace(more={LOCK: list(Default(GOVERNANCE, days, years).check())})
    head = with_default_retention(bucket, Head(0, "", us(start), "", None, b"", INLINE, b""))
    assert Lock.of(head.more).until_us == us(end)
