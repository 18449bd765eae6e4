"""Settings of buckets: every gateway reads the latest value, and they are deleted with their bucket."""

from atoll.errors import Invalid, NotFound
from peer.objects.settings import MAX_BYTES
from tests.support.objects.world import objects_of
from tests.support.replication.chunks import Store, simulate_stores
from tests.support.replication.world import SimPeers, error_of


def test_a_changed_setting_is_visible_at_once_through_another_gateway() -> None:
    """Goal: each gateway reads at once what another one has set, replaced or removed. Settings of other names and buckets
    stay as they are."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, _ = (objects_of(store) for store in stores)
        for name in ("photos", "films"):
            await a.buckets.create(name, 2)
        assert await b.settings.get("photos", "lifecycle") is None
        for content in (b"rules", b"x" * MAX_BYTES, b""):
            await a.settings.set("photos", "lifecycle", content)
            assert await b.settings.get("photos", "lifecycle") == content
        await b.settings.set("photos", "policy", b"all")
        await b.settings.set("photos", "lifecycle", None)
        assert [await a.settings.get("photos", name) for name in ("lifecycle", "policy")] == [None, b"all"]
        assert await a.settings.get("films", "policy") is None

    simulate_stores(scenario)


def test_a_bucket_made_anew_has_no_settings() -> None:
    """Goal: a bucket that is deleted and created again has no settings, also for a gateway that has the former one
    cached."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, _ = (objects_of(store) for store in stores)
        await a.buckets.create("photos", 2)
        await b.settings.set("photos", "policy", b"all")
        await a.buckets.delete("photos")
        error = await error_of(b.settings.get("photos", "policy"))
        assert isinstance(error, NotFound) and error.code == "NoSuchBucket"
        assert isinstance(await error_of(b.settings.set("photos", "policy", b"x")), NotFound)
        await a.buckets.create("photos", 2)
        assert await b.settings.get("photos", "policy") is None

    simulate_stores(scenario)


def test_a_setting_that_is_too_large_leaves_the_old_value() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, _ = (objects_of(store) for store in stores)
        await a.buckets.create("photos", 2)
        await a.settings.set("photos", "cors", b"old")
        assert isinstance(await error_of(a.settings.set("photos", "cors", b"x" * (MAX_BYTES + 1))), Invalid)
        assert await b.settings.get("photos", "cors") == b"old"

    simulate_stores(scenario)
