"""Rights in buckets: a change is in force on all gateways once it is answered, and concurrent changes are all kept."""

from atoll.errors import Unavailable
from peer.objects.buckets import BucketChanged, rights_id
from peer.objects.callers import JUDGED, Judged
from peer.objects.store import Objects
from tests.support.effort import few
from tests.support.objects.world import objects_of
from tests.support.replication.chunks import Store, simulate_stores
from tests.support.replication.world import SimPeers, error_of


def test_owners_refuse_a_request_authorised_by_outdated_rights() -> None:
    """Goal (RIGHTS-2): if a gateway judged a request by rights that have changed since, the key's owners refuse the
    request."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, _ = (objects_of(store) for store in stores)
        await a.buckets.create("photos", 2)
        await a.rights.change("photos", {"acl": "public"})
        bucket, rights = await b.rights.judging("photos")
        assert rights == {"acl": "public"}
        assert (await error_of(b.find("photos", b"key"))).code == "NoSuchKey"
        await a.rights.change("photos", {"acl": None})
        token = JUDGED.set({"photos": Judged(bucket.tenant, rights_id(bucket))})
        assert isinstance(await error_of(b.find("photos", b"key")), BucketChanged)
        JUDGED.reset(token)
        assert (await b.rights.judging("photos"))[1] == {}

    simulate_stores(scenario)


def test_concurrent_changes_of_different_fields_are_all_kept() -> None:
    """Goal: if gateways change different fields of the rights at once, all changes are kept. The records of former rights
    are removed."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        gateways = [objects_of(store) for store in stores]
        await gateways[0].buckets.create("photos", 2)
        names = [f"part-{number}" for number in range(3)]
        changes = [
            world.peers[0].replica.env.spawn(one.rights.change("photos", {name: "x" * 30_000}), "change")
            for one, name in zip(gateways, names, strict=True)
        ]
        for change in changes:
            await change
        bucket, rights = await gateways[1].rights.judging("photos")
        assert sorted(rights) == names
        first = rights_id(bucket)
        await gateways[2].rights.change("photos", dict.fromkeys(names))
        assert await gateways[0].rights.judging("photos") != (bucket, rights)
        assert await gateways[0].settings.get("photos", f"rights-{first}") is None

    simulate_stores(scenario)


def test_requests_go_on_while_rights_keep_changing() -> None:
    """Goal: a request that meets a change helps to complete it. If the next change comes meanwhile, the request neither
    waits for ever nor leaves a state in which later requests do."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        gateways = [objects_of(store) for store in stores]
        await gateways[0].buckets.create("photos", 64)
        ended = False

        async def look(gateway: Objects) -> int:
            found = 0
            while not ended:
                try:
                    await gateway.buckets.find("photos")
                    found += 1
                except Unavailable:
                    pass
            return found

        changes = few(15, 40)
        looks = [
            world.peers[0].replica.env.spawn(look(gateway), "look") for gateway in gateways for _ in range(4)
        ]
        for number in range(changes):
            await gateways[number % 2].rights.change("photos", {"acl": str(number)})
        ended = True
        assert min([await one for one in looks]) > 10
        assert (await gateways[2].rights.judging("photos"))[1] == {"acl": str(changes - 1)}

    simulate_stores(scenario)
