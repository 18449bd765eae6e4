"""An address with the bucket in its host's name, at a real store that takes both styles."""

import asyncio
import socket
from pathlib import Path

import pytest
from aiohttp.abc import AbstractResolver, ResolveResult

from peer.services.backup.target import marks
from peer.services.backup.target.creation import require_empty
from peer.services.backup.target.opening import open_store
from peer.services.backup.target.s3_faults import Refusal
from peer.services.backup.target.s3_requests import BucketClient
from peer.services.backup.target.store import Address, Credentials, TargetError
from peer.services.backup.target_checks import check_round_trip
from tests.support.cluster.world import ClusterWorld


class Loopback(AbstractResolver):
    async def resolve(self, host: str, port: int = 0, family: int = socket.AF_INET) -> list[ResolveResult]:
        return [
            {
                "hostname": host,
                "host": "127.0.0.1",
                "port": port,
                "family": socket.AF_INET,
                "proto": 0,
                "flags": 0,
            }
        ]

    async def close(self) -> None:
        pass


def test_only_a_listing_that_is_taken_for_a_key_gets_the_advice() -> None:
    bucket = BucketClient(Address.parse("https://copy.s3.test/atoll"), Credentials("a", "s"), None, None)
    fault = Refusal(404, "NoSuchKey", "", "", None).to_fault(0)
    assert str(bucket.to_target_error("list", "", fault)).endswith(": https://s3.test/copy/atoll")
    assert "host's name" not in str(bucket.to_target_error("read", "a", fault))


def test_a_store_that_ignores_the_host_and_lacks_the_bucket_gets_the_advice() -> None:
    address = Address.parse("https://copy.fra1.store.test:31400/atoll")
    bucket = BucketClient(address, Credentials("a", "s"), None, None)
    error = bucket.to_target_error("read", "a", Refusal(404, "NoSuchBucket", "", "", None).to_fault(0))
    assert str(error).endswith(": https://fra1.store.test:31400/copy/atoll")


@pytest.mark.slow
def test_the_error_gives_an_address_that_works(tmp_path: Path) -> None:
    async def try_target(text: str) -> None:
        """Make the requests with which `backup add` begins."""
        address = Address.parse(text)
        store = open_store(address, Credentials(*world.credentials), resolver=Loopback)
        try:
            assert await marks.Marks.find(store) is None
            await require_empty(store)
            await check_round_trip(store, address, None)
        finally:
            await store.close()

    with ClusterWorld(tmp_path, 1, replicas=1, environment={"ATOLL_DOMAIN": "store.test"}) as world:
        with world.client() as client:
            client.create_bucket("copy", shards=1)
        host = f"store.test:{world.place(0).s3_url.rpartition(':')[2]}"
        for prefix in ("atoll", "home/atoll", "copy"):
            with pytest.raises(TargetError) as caught:
                asyncio.run(try_target(f"http://copy.{host}/{prefix}"))
            advised = str(caught.value).split()[-1]
            assert advised == f"http://{host}/copy/{prefix}", caught.value
            asyncio.run(try_target(advised))
        with pytest.raises(TargetError, match="no such bucket") as caught:
            asyncio.run(try_target(f"http://{host}/missing"))
        assert "host's name" not in str(caught.value)
