"""Lost and damaged fragments come back, by each way on its own, and `status` learns of them until then."""

import asyncio
import random
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any
from unittest.mock import patch

import pytest

from peer.replication.chunks.rows import chunk_partition
from peer.replication.copying.reconcile import Pulled
from peer.replication.hints import FRAGMENT, TARGET_BYTES
from peer.replication.messages import FRAGMENTS, LOCATE
from ring.placement import place
from ring.seats import reseated
from tests.support.effort import only
from tests.support.replication.digests import slices
from tests.support.replication.repairing import Repairing, simulate
from tools.lab.sim.cluster.first_ring import PARTITION_POWER
from tools.lab.sim.cluster.peers import SimPeer
from tools.lab.sim.objects.whole_peer import Store


def hinted(cluster: Repairing) -> list[tuple[str, bytes]]:
    """(target, key of the reference) of all hints for fragments."""
    keys = [key for peer in cluster.living for key in peer.disk.tables["hints"]]
    return [
        (key[:TARGET_BYTES].hex(), key[TARGET_BYTES + 1 :]) for key in keys if key[TARGET_BYTES] == FRAGMENT
    ]


def scans_of(peer: SimPeer, *tables: str) -> Counter[str]:
    """Counts from now on the scans of these tables."""
    scans: Counter[str] = Counter()

    def counting(table: str, scan: Callable[..., Any], *arguments: Any) -> Any:
        scans[table] += 1
        return scan(*arguments)

    for table in tables:
        rows = peer.disk.tables[table]
        rows.scan = partial(counting, table, rows.scan)
    return scans


@pytest.mark.parametrize(("works", "rests"), only([("hints", "anti-entropy")], [("anti-entropy", "hints")]))
def test_a_holder_that_was_away_gets_its_fragments(works: str, rests: str) -> None:
    async def scenario(cluster: Repairing) -> None:
        away = cluster.peers[-1]
        await cluster.pause(away, worker=rests)
        await cluster.stop(away)
        names = await cluster.fill(6)
        assert [target for target, _ in hinted(cluster)] == [away.id] * 6
        await cluster.start(away)
        await cluster.until(lambda: cluster.whole(names))
        assert not away.disk.tables["chunks"]
        await cluster.resume(away, worker=rests)
        await cluster.heals(names)

    simulate(scenario, 4, "2+2")


@pytest.mark.parametrize("unsafe", ["", pytest.param("copy_refetched", marks=pytest.mark.slow)])
@pytest.mark.parametrize("worker", ["hints", "anti-entropy"])
def test_an_owner_fetches_no_copy_of_what_all_holders_have(worker: str, unsafe: str) -> None:
    """FRAG-5. The put made copies while the owner was away, and one of them is still there."""

    async def scenario(cluster: Repairing) -> None:
        _, keeps, away = cluster.peers
        await cluster.pause(keeps)
        for one in ("hints", "anti-entropy", "coder"):
            await cluster.pause(away, worker=one)
        await cluster.stop(away)
        names = await cluster.fill(1)
        # The chunk's hint follows the head's if the call to the dead owner has to time out.
        await cluster.until(lambda: cluster.healing(cluster.peers[0]).handoff.owing.get(away.id) == 2)
        await cluster.start(away)
        await cluster.until(lambda: cluster.whole(names), 120)
        owed = cluster.healing(cluster.peers[0]).handoff.owing
        assert keeps.disk.tables["chunks"] and owed[away.id]
        await cluster.resume(away, worker=worker)
        if worker == "hints":
            await cluster.until(lambda: not cluster.healing(cluster.peers[0]).handoff.owing)
        else:
            await cluster.run_pass(away, worker)
        assert bool(away.disk.tables["chunks"]) is bool(unsafe)

    simulate(scenario, unsafe=unsafe)


@pytest.mark.slow
def test_a_hint_follows_its_seat() -> None:
    async def scenario(cluster: Repairing) -> None:
        gone = cluster.peers[-1]
        await cluster.stop(gone)
        await cluster.pause(worker="hints")
        await cluster.pause(worker="anti-entropy")
        names = await cluster.fill(12)
        await cluster.remove(gone)
        assert hinted(cluster) and not cluster.whole(names)
        await cluster.resume(worker="hints")
        await cluster.until(lambda: not hinted(cluster))
        assert cluster.whole(names)

    simulate(scenario, 5, "2+2")


@pytest.mark.parametrize("code", ["off", pytest.param("3+1", marks=pytest.mark.slow)])
def test_a_hint_ends_with_its_code(code: str) -> None:
    async def scenario(cluster: Repairing) -> None:
        await cluster.stop(cluster.peers[-1])
        await cluster.fill(2)
        assert hinted(cluster)
        await cluster.set_code(code)
        await cluster.until(lambda: not hinted(cluster))

    simulate(scenario, 4, "2+2")


def test_the_seats_of_a_removed_member_count_as_fetching_until_they_are_filled() -> None:
    async def scenario(cluster: Repairing) -> None:
        names, gone = await cluster.fill(12), cluster.peers[-1]
        await cluster.stop(gone)
        await cluster.pause(worker="anti-entropy")
        await cluster.remove(gone)
        assert not cluster.whole(names)
        await cluster.resume(worker="anti-entropy")
        await cluster.heals(names)

    simulate(scenario, 4)


@pytest.mark.slow
def test_a_larger_m_adds_one_fragment_also_through_a_restart() -> None:
    """No owner changes, so only the seats can tell that something is to be fetched."""

    async def scenario(cluster: Repairing) -> None:
        names = await cluster.fill(12)
        await cluster.pause(worker="anti-entropy")
        await cluster.set_code("2+2")
        for peer in cluster.peers:
            assert cluster.healing(peer).info()["fetching"] and cluster.healing(peer).to_fetch(())
        await cluster.stop(cluster.peers[-1])
        await cluster.resume(worker="anti-entropy")
        await asyncio.sleep(5)
        assert cluster.healing(cluster.peers[1]).to_fetch(()), "a dead holder may know more"
        await cluster.start(cluster.peers[-1])
        await cluster.resume(worker="anti-entropy")
        await cluster.heals(names)

    simulate(scenario, 4)


@pytest.mark.slow
def test_a_seat_that_moves_is_copied_and_its_digest_begins_anew() -> None:
    async def scenario(cluster: Repairing) -> None:
        names = await cluster.fill(16)
        await cluster.pause(worker="coder")
        new = await cluster.grow()
        await cluster.pause(worker="coder")
        await cluster.heals(names)
        assert new.disk.tables["fragments"] and not cluster.store(new).chunks.counts["decoded"]
        await cluster.set_code("3+1")  # every fragment is misplaced now
        for peer in cluster.peers:
            digests = cluster.healing(peer).fragment_dataset.digests
            assert not digests.rows, "FRAG-9"
            await cluster.run_pass(peer, "anti-entropy")
            assert digests.known and not digests.rows, "FRAG-9"

    simulate(scenario)


def test_a_fragment_that_arrives_during_its_search_is_not_computed() -> None:
    """As when the coder of a former holder has sent it, and then deleted its own."""

    async def scenario(cluster: Repairing) -> None:
        [name], peer = await cluster.fill(1), cluster.peers[0]
        key, chunks = cluster.key(peer, name), cluster.store(peer).chunks
        dataset, reference = cluster.healing(peer).fragment_dataset, chunks.store.key_of(name) + b"other"
        store, at_first = chunks.store.fragments, iter([False])
        really = store.holds_or_awaits
        with patch.object(store, "holds_or_awaits", lambda name: next(at_first, really(name))):
            await cluster.on(peer, lambda _: dataset.fetch_reference(reference, b"back", Pulled()))
        assert key + b"other" in cluster.references(peer, key)
        assert not chunks.store.fragments.counts["duplicates"]

    simulate(scenario)


@pytest.mark.slow
def test_the_recovery_after_an_override_fills_the_seats() -> None:
    async def scenario(cluster: Repairing) -> None:
        names, gone = await cluster.fill(12), cluster.peers[-1]
        for worker in ("anti-entropy", "coder"):
            await cluster.pause(worker=worker)
        await cluster.stop(gone)
        cluster.peers.remove(gone)
        old = cluster.epoch
        assert old.seats is not None
        members = tuple(one for one in old.members if one.id != gone.id)
        table, seats = (
            place(old.table, members, old.replicas, PARTITION_POWER),
            reseated(old.seats, members, {}),
        )
        new = replace(old, generation=1, members=members, table=table, seats=seats)
        for peer in cluster.peers:
            await cluster.on(peer, lambda store: cluster.replica(store.peer).epochs.install(new))
        assert not cluster.whole(names)
        await cluster.until(
            lambda: not any(cluster.healing(peer).recovery.unfinished for peer in cluster.peers)
        )
        assert cluster.whole(names)

    simulate(scenario, 4)


@pytest.mark.slow
@pytest.mark.parametrize("damage", ["bytes", "row"])
def test_a_damaged_misplaced_fragment_is_deleted_and_not_rebuilt(damage: str) -> None:
    async def scenario(cluster: Repairing) -> None:
        [name] = await cluster.fill(1)
        holder = cluster.holders(name)[0]
        key = cluster.key(holder, name)
        await cluster.pause(holder)
        await cluster.set_code("3+1")
        await cluster.until(lambda: cluster.whole([name]))
        if damage == "bytes":
            extent = cluster.extent(holder, key)
            holder.disk.extents[extent] = bytes(len(holder.disk.extents[extent]))
        else:
            holder.disk.tables["fragments"][key] = b"damaged"
        await cluster.run_pass(holder, "scrub")
        assert not cluster.extent(holder, key) and not cluster.reports_nothing()
        assert not cluster.healing(holder).scrub.detail["rebuilt"]
        await cluster.resume(holder)
        await cluster.until(lambda: key not in holder.disk.tables["fragments"] and cluster.reports_nothing())
        assert not cluster.references(holder, key)

    simulate(scenario, 4)


def test_a_read_has_a_damaged_fragment_rebuilt() -> None:
    async def scenario(cluster: Repairing) -> None:
        [name] = await cluster.fill(1)

        async def read(store: Store) -> None:
            with await store.chunks.get(name, len(cluster.objects[name])) as lease:
                assert bytes(lease.data) == cluster.objects[name]

        for holder in cluster.holders(name)[:2]:
            await cluster.run_pass(holder, "anti-entropy")
            cluster.rot(holder, name)
            await cluster.on(holder, read)
            await cluster.until(lambda: cluster.whole([name]), 5)

    simulate(scenario)


@pytest.mark.parametrize("table", only(["bytes"], ["fragments", "fragment_refs"]))
def test_scrub_repairs_a_fragment_and_reports_it_until_then(table: str) -> None:
    async def scenario(cluster: Repairing) -> None:
        names = await cluster.fill(3)
        await cluster.pause(worker="anti-entropy")
        holder, *others = cluster.holders(names[0])
        key, before = cluster.key(holder, names[0]), dict(holder.disk.tables["fragment_refs"])
        if table == "bytes":
            cluster.rot(holder, names[0])
        else:
            [(row_key, row)] = holder.disk.tables[table].scan(key, key + b"\xff" * 40, 2)
            holder.disk.tables[table][row_key] = bytes((row[0] ^ 1,)) + row[1:]
        network = cluster.cluster.network
        network.cut |= {(holder.id, other.id) for other in others}
        await cluster.run_pass(holder, "scrub")
        assert cluster.healing(holder).info()["damaged" if table == "bytes" else "damaged_rows"] == 1
        network.cut.clear()
        await cluster.until(lambda: not network.given_up)
        await cluster.run_pass(holder, "scrub")
        assert cluster.whole(names) and dict(holder.disk.tables["fragment_refs"]) == before
        report = cluster.healing(holder).info()
        assert not report["damaged"] and not report["damaged_rows"]

    simulate(scenario)


def test_scrub_finds_rows_that_vanished_and_frees_no_fragment() -> None:
    async def scenario(cluster: Repairing) -> None:
        names, holder = await cluster.fill(4), cluster.peers[-1]
        holder.crash()
        await cluster.start(holder)  # its fragments are in a segment of an earlier start now (FRAG-8)
        await asyncio.sleep(5)  # its return starts comparisons, too
        await cluster.calm()
        cluster.erase(holder, cluster.key(holder, names[0]), "fragments", "fragment_refs")
        with cluster.meddling(lambda sender, target, kind: 0.9 if kind == LOCATE else None):
            await cluster.run_pass(holder, "scrub")
            await cluster.until(lambda: cluster.sent[LOCATE], 5)
            assert cluster.whole(names[1:]) and not cluster.whole(names)
            await cluster.heals(names)

    simulate(scenario)


@pytest.mark.slow
def test_a_lost_chunk_is_reported_and_holds_up_no_other() -> None:
    async def scenario(cluster: Repairing) -> None:
        names, gone = await cluster.fill(12), cluster.peers[-1]
        lost = next(name for name in names if gone in cluster.holders(name))
        second = next(peer for peer in cluster.holders(lost) if peer is not gone)
        cluster.rot(second, lost)
        await cluster.stop(gone)
        await cluster.remove(gone)
        healings = [cluster.healing(peer) for peer in cluster.peers]
        await cluster.until(lambda: not any(one.info()["fetching"] for one in healings))
        assert cluster.whole(set(names) - {lost}) and any(one.info()["missing"] for one in healings)
        await cluster.delete(lost)
        await cluster.until(cluster.reports_nothing, 200)

    simulate(scenario, 4)


def test_a_peer_is_behind_until_it_has_compared_with_enough_holders() -> None:
    """Most members are no proof: two of six may be the other holders of a partition."""

    async def scenario(cluster: Repairing) -> None:
        peer, *hidden = cluster.holders(b"any chunk".ljust(32))
        network = cluster.cluster.network
        peer.crash()
        network.cut |= {(peer.id, other.id) for other in hidden}
        await cluster.start(peer)
        await asyncio.sleep(20)
        assert cluster.healing(peer).info()["behind"]
        network.cut.discard((peer.id, hidden[0].id))
        await cluster.until(lambda: not cluster.healing(peer).info()["behind"], 60)

    simulate(scenario, 6)


@pytest.mark.slow
def test_puts_and_deletions_keep_the_digests_without_a_scan() -> None:
    async def scenario(cluster: Repairing) -> None:
        names, peer = await cluster.fill(12), cluster.peers[0]
        digests = cluster.healing(peer).fragment_dataset.digests
        await asyncio.gather(*map(cluster.delete, names[:6]))
        await cluster.fill(2)
        await cluster.until(lambda: len(peer.disk.extents) == 8)
        scans = scans_of(peer, "fragment_refs", "refs")
        await cluster.run_pass(peer, "anti-entropy")
        assert not scans and digests.rows == 8
        folded = digests.mark(range(256))
        await cluster.run_pass(peer, "scrub")  # which builds them anew
        assert scans and digests.mark(range(256)) == folded

    simulate(scenario)


def test_a_digest_stays_right_whatever_races_with_a_deletion() -> None:
    """DIGEST-1, with deletions, repeated references and scans that overlap in every order."""

    async def scenario(cluster: Repairing) -> None:
        [name], peer = await cluster.fill(1), cluster.peers[0]
        await cluster.pause(worker="anti-entropy")
        key, store = cluster.key(peer, name), cluster.store(peer).chunks.store.fragments
        digests, partition = cluster.healing(peer).fragment_dataset.digests, chunk_partition(key)

        def built() -> bytes:
            list(slices(digests, partition))
            return digests.leaves(partition)

        def anew() -> bytes:
            digests.drop(partition)
            return built()

        acts = {
            "drop": lambda: store.drop([key + b"other"] * 2, lambda _: None),
            "refer": lambda: store.refer(key[2:], b"other", b"back", lambda _: None),
            "scan": anew,
        }
        rng = random.Random(1)
        for _ in range(300):
            story = rng.choices(list(acts), k=4)
            for act in story:
                acts[act]()
                await asyncio.sleep(rng.random() * 0.002)
            await asyncio.sleep(0.02)
            await cluster.until(lambda: not store._pending and not store._dropping)
            assert built() == anew(), story

    simulate(scenario)


def test_without_a_code_nothing_is_sent_or_read_for_fragments() -> None:
    async def scenario(cluster: Repairing) -> None:
        scans = [scans_of(peer, "fragments", "fragment_refs") for peer in cluster.peers]
        await cluster.delete(await cluster.put())
        for peer in cluster.peers:
            for worker in ("anti-entropy", "scrub", "garbage"):
                await cluster.run_pass(peer, worker)
        await cluster.until(lambda: all(map(cluster.empty, cluster.peers)))
        assert not any(scans)
        for peer in cluster.peers:
            assert peer.replica is not None and not peer.replica.copies.dataset(FRAGMENTS).digests.known

    simulate(scenario, code=None)
