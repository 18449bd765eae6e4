"""When a version counts as lost (DAMAGE-1 to DAMAGE-3), on simulated peers."""

from collections.abc import AsyncIterator, Iterable
from typing import Any
from unittest.mock import Mock

import pytest

from peer.base.jobs.workers import Job
from peer.objects.damage import Unsure
from peer.objects.damage_search import DamageSearch, _Pass
from peer.objects.heads import Bucket, Head
from peer.objects.store import Objects
from tests.support.objects.world import objects_of, put
from tests.support.replication.chunks import Store, simulate_stores
from tests.support.replication.world import SimPeers
from tests.support.waiting import until
from tools.restoring import repairing

CONTENT = b"some bytes " * 3000


async def without_bytes(stores: tuple[Store, ...]) -> tuple[Objects, Bucket, Head]:
    """An object whose first chunk is quarantined everywhere."""
    objects = objects_of(stores[0])
    known, _ = await objects.buckets.create("bucket")
    await put(objects, b"key", CONTENT)
    head = (await objects.find("bucket", b"key")).head
    name = head.names[:32]
    await until(lambda: all(store.holds(name) for store in stores))
    for store in stores:
        extent = store.chunks.store.find(name)
        assert extent is not None
        store.chunks.store.quarantine(name, extent)
    await until(lambda: not any(store.holds(name) for store in stores))
    return objects, known, head


async def keys(objects: Objects) -> list[bytes]:
    return [entry.key for entry in (await objects.damage.page(b"", 10, bytes_too=True))[0]]


def test_a_version_that_went_during_the_search_is_not_listed() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        objects, known, head = await without_bytes(stores)
        await put(objects, b"key", b"other")
        assert not await objects.damage.examine(known, b"key", head)

    simulate_stores(scenario)


def test_nothing_is_listed_while_a_peer_may_yet_find_the_bytes() -> None:
    """A peer that adopts its chunks answers that it has none."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        objects, known, head = await without_bytes(stores)
        answers = [False, True]

        async def all_answer() -> bool:
            return answers.pop(0)

        objects.damage.all_answer = all_answer
        with pytest.raises(Unsure):
            await objects.damage.examine(known, b"key", head)
        assert await objects.damage.examine(known, b"key", head)

    simulate_stores(scenario)


def test_an_entry_stays_while_a_peer_is_silent_and_goes_when_the_bytes_are_back() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        objects, known, head = await without_bytes(stores)
        assert await objects.damage.examine(known, b"key", head)
        world.silence(stores[2].peer)
        assert await keys(objects) == [b"key"]
        world.join_up()
        await put(objects, b"equal", CONTENT)
        assert await keys(objects) == []

    simulate_stores(scenario)


def test_the_list_counts_as_checked_only_after_a_review_that_has_decided_every_entry() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        objects, known, head = await without_bytes(stores)
        assert await objects.damage.examine(known, b"key", head)
        peer, healing = stores[0].peer, Mock(scrub=Mock(knows_damage=False, detail={"passes": 0}))
        search = DamageSearch(peer.replica, stores[0].rows, stores[0].chunks, healing, objects.damage)

        async def checked_s_after_review() -> float:
            async for _ in search._review_jobs():
                pass
            return search.report()["checked_s"]

        await until(lambda: search.report()["objects"])
        assert search.report()["is_search_due"]
        while await search._search.step():
            pass
        assert not search.report()["is_search_due"]
        await peer.replica.env.sleep(300)
        world.silence(stores[2].peer)
        assert await checked_s_after_review() >= 300
        world.join_up()
        assert await checked_s_after_review() < 300

    simulate_stores(scenario)


def test_a_search_that_rests_begins_again_when_scrub_ends() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        replica, found, scrubs = stores[0].peer.replica, [1], [0]

        async def jobs() -> AsyncIterator[Iterable[Job]]:
            yield [lambda: replica.env.sleep(10)]

        search = _Pass(replica.env, lambda: found[0], jobs, replica.throttle.each, lambda: scrubs[0])
        assert await search.step() and not await search.step()
        found[0] += 1
        assert not await search.step()
        scrubs[0] += 1
        assert await search.step()

    simulate_stores(scenario)


def test_a_restore_says_if_more_was_listed_while_it_ran(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def page(key: str) -> tuple[list[dict[str, Any]], None]:
        return [{"bucket": "photos", "key": key, "version": "null", "size": 1}], None

    monkeypatch.setattr(repairing, "_repair_version", lambda *_: "restored")
    monkeypatch.setattr(repairing, "Records", Mock())
    client = Mock(damaged=Mock(side_effect=[page("b"), page("a")]))
    assert repairing.repair_damaged(Mock(), client, None, 1, False) == 7
    assert "run this command again" in capsys.readouterr().err
