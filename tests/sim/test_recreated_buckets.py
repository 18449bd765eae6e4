"""Goal: a peer that has cached the record of a deleted bucket serves the new bucket of that name."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import closing
from dataclasses import replace

import pytest

from peer.objects.encryption.masters import Masters
from peer.objects.heads import LIMITS, Bucket
from peer.objects.writes import _has_new_limits
from tests.support.dav.inside import InsideDav
from tests.support.dav.locks import lockinfo
from tests.support.replication.repairing import Repairing, simulate
from tools.lab.sim.objects.recreated import SOURCE, Recreated
from tools.lab.sim.objects.whole_peer import Store

NAME = "again"


@pytest.mark.parametrize("use", ["_put", "_copy", "_upload", "_set", "_list"])
@pytest.mark.parametrize("first_use", ["_list", "_put"], ids=["key unknown", "key cached"])
def test_every_use_succeeds_although_the_cached_record_names_a_key_that_is_gone(first_use, use):
    async def scenario(cluster: Repairing) -> None:
        steps, (owner, stale, _) = Recreated(cluster.world), cluster.peers
        for peer in cluster.peers:
            cluster.store(peer).objects.keys.masters = Masters([bytes(32)])

        def step(name: str, bucket: str = NAME) -> Callable[[Store], Awaitable[None]]:
            return lambda store: getattr(steps, name)(bucket, store)

        async def create(bucket: str, *, encrypted: bool) -> None:
            await cluster.on(owner, lambda store: store.objects.keys.set_policy(encrypted))
            await cluster.on(owner, lambda store: store.objects.buckets.create(bucket, shards=1))

        await create(SOURCE, encrypted=False)
        await cluster.on(owner, step("_put", SOURCE))
        await create(NAME, encrypted=True)
        for encrypted in (True, False):
            await cluster.on(stale, step(first_use))
            await cluster.on(owner, step("_delete"))
            await create(NAME, encrypted=encrypted)
            await cluster.on(stale, step(use))
            cluster.store(stale).objects.keys._opened.clear()
        assert cluster.world.problems == []

    simulate(scenario, 3, None)


def test_a_write_that_was_charged_to_a_former_bucket_is_charged_to_the_new_one():
    limited = Bucket(bytes(8), NAME, 0, 1, generation=1, more={LIMITS: [1, 1]})
    assert _has_new_limits(replace(limited, id=b"12345678"), limited)
    assert _has_new_limits(limited, replace(limited, more=None))
    assert not _has_new_limits(limited, limited)


@pytest.mark.parametrize("method", ["PUT", "UNLOCK"])
def test_a_webdav_lock_in_the_new_bucket_is_found(method):
    with closing(InsideDav(peers=3)) as dav:
        assert dav.ask("GET", "box/a", at=1).status == 404
        dav.run(dav.objects.buckets.delete("box"))
        dav.bucket("box")
        token = dav.ask("LOCK", "box/a", lockinfo("exclusive")).headers["lock-token"]
        headers = {"if": f"({token})"} if method == "PUT" else {"lock-token": token}
        assert dav.ask(method, "box/a", at=1, **headers).status == 204
