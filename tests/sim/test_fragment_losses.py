"""What a chunk that cannot be read holds up, and what garbage must not hold up."""

import asyncio

import pytest

from peer.objects.heads import MANIFEST
from peer.objects.multipart.completion import RequestedPart
from ring.changes import drained
from tests.support.replication.repairing import Repairing, simulate
from tools.lab.sim.objects.clients import CHUNK_BYTES
from tools.lab.sim.objects.ending import BUCKET
from tools.lab.sim.objects.whole_peer import Body, Store


def missing(cluster: Repairing) -> int:
    return sum(cluster.healing(peer).info()["missing"] for peer in cluster.living)


@pytest.mark.parametrize("code", ["off", pytest.param("3+1", marks=pytest.mark.slow)])
def test_a_chunk_of_a_former_code_is_missing_while_it_needs_a_dead_member(code: str) -> None:
    """Goal (EVICT-8): no holder of the present seats knows of it. One member is removed, and then a second dies."""

    async def scenario(cluster: Repairing) -> None:
        (name,) = await cluster.fill(1)
        first, second, _ = cluster.holders(name)
        await cluster.pause()
        await cluster.set_code(code)
        await cluster.stop(first)
        await cluster.remove(first)
        await cluster.stop(second)
        await cluster.resume()
        await cluster.until(lambda: missing(cluster), 60)
        await cluster.start(second)
        await cluster.resume(second)
        await cluster.until(lambda: not missing(cluster))
        await cluster.in_form()

    simulate(scenario, 5)


@pytest.mark.slow
def test_what_is_left_of_a_deleted_object_is_not_missing() -> None:
    async def scenario(cluster: Repairing) -> None:
        names = await cluster.fill(2)
        await cluster.pause()
        await cluster.set_code("off")
        for peer in cluster.peers:
            await cluster.run_pass(peer, "garbage")
        await cluster.pause(*cluster.peers[:2], worker="garbage")
        await asyncio.gather(*map(cluster.delete, names))
        await asyncio.sleep(10)
        assert cluster.held(), "too few fragments are left to make a copy of"
        await cluster.resume()
        await cluster.until(lambda: any(cluster.coder(peer).last_error for peer in cluster.peers))
        assert not missing(cluster)

    simulate(scenario, 5, "3+2")


def test_a_simulated_peer_still_counts_a_quarantined_fragment_after_a_restart() -> None:
    async def scenario(cluster: Repairing) -> None:
        (name,) = await cluster.fill(1)
        for peer in cluster.peers[1:]:
            cluster.rot(peer, name)
        await cluster.run_pass(peer, "scrub")
        await cluster.stop(peer)
        await cluster.start(peer)
        assert cluster.healing(peer).info()["damaged"] == 1

    simulate(scenario)


@pytest.mark.parametrize("code", ["2+1", pytest.param("off", marks=pytest.mark.slow)])
def test_the_log_names_the_object_of_a_lost_chunk_once(code: str, caplog: pytest.LogCaptureFixture) -> None:
    async def scenario(cluster: Repairing) -> None:
        (name,) = await cluster.fill(1)
        for peer in cluster.peers[1:]:
            cluster.rot(peer, name)
        await cluster.run_pass(cluster.peers[1], "scrub")
        await cluster.set_code(code)
        await asyncio.sleep(130)
        told = [one for one in caplog.messages if f"the key '{name.hex()}'" in one]
        assert 1 <= len(told) <= len(cluster.peers) and missing(cluster)

    simulate(scenario)


def test_the_walk_does_not_prolong_the_grace_time() -> None:
    async def scenario(cluster: Repairing) -> None:
        (name,) = await cluster.fill(1)
        for peer in cluster.peers:
            garbage = cluster.healing(peer).garbage
            garbage.grace_s, garbage.pass_every_s = 20.0, 5.0
            garbage.start()
        await cluster.delete(name)
        await cluster.until(lambda: all(map(cluster.empty, cluster.peers)))

    simulate(scenario)


@pytest.mark.slow
def test_a_leaving_member_does_not_wait_days_for_its_garbage(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal (FRAG-7)."""
    monkeypatch.setattr("peer.replication.garbage.garbage.GRACE_S", 5.0)

    async def scenario(cluster: Repairing) -> None:
        names = await cluster.fill(3)
        going = cluster.holders(names[0])[0]
        cluster.healing(going).garbage.grace_s = 86_400.0
        await cluster.delete(names[0])
        await asyncio.sleep(1)
        await cluster.change(lambda base: drained(base, going.id, leave=True))
        await cluster.until(lambda: cluster.epoch.member(going.id) is None, 100)
        cluster.peers.remove(going)
        await cluster.check()

    simulate(scenario, 4)


@pytest.mark.slow
def test_coded_manifests_serve_a_completion_a_copy_a_read_and_the_deletion() -> None:
    """Goal: the walk does not run, so only the manifests tell what to delete."""

    async def scenario(cluster: Repairing) -> None:
        data = cluster.world.rng.randbytes(72 * CHUNK_BYTES)

        async def store_twice(store: Store) -> None:
            objects, body = store.objects, Body(data, cluster.world.rng)
            upload = await objects.multipart.begin(BUCKET, b"a", content_type="")
            part = await objects.multipart.put_part(BUCKET, b"a", upload, 1, body, size=len(data))
            await objects.multipart.complete(BUCKET, b"a", upload, [RequestedPart(1, part.etag)])
            head = await objects.copies.copy(await objects.find(BUCKET, b"a"), BUCKET, b"b")
            assert head.kind == MANIFEST
            await objects.delete(BUCKET, b"a")

        async def read_and_delete(store: Store) -> None:
            leases = store.objects.read(await store.objects.find(BUCKET, b"b"), 0, len(data))
            assert b"".join([bytes(lease.data) async for lease in leases]) == data
            await store.objects.delete(BUCKET, b"b")

        await cluster.on(cluster.peers[0], store_twice)
        await asyncio.sleep(10)
        assert {k for _, _, (k, _) in cluster.held()} == {2} and len(cluster.held()) == 3 * (72 + 9)
        await cluster.stop(cluster.peers[0])
        await cluster.on(cluster.peers[1], read_and_delete)
        await cluster.until(lambda: all(map(cluster.empty, cluster.living)))

    simulate(scenario)
