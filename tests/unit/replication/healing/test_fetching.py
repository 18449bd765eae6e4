"""What peers report while they fetch chunks after a join."""

from unittest.mock import AsyncMock, Mock

import pytest

from peer.replication.copying.reconcile import Pulled
from peer.replication.healing.antientropy import GAINED_BATCH, AntiEntropy
from peer.replication.healing.service import Healing
from peer.replication.messages import CHUNKS
from ring.changes import completed, joined, joint_of
from ring.epoch import Epoch
from tests.support.replication.chunks import Store, simulate_stores
from tests.support.replication.world import member, ring_of

THREE = ring_of(*map(member, range(1, 4)))
JOINT = joint_of(THREE, joined(THREE, member(4)))
FINAL = completed(JOINT)


def worker_of(store: Store, number: int, epochs: list[Epoch]) -> AntiEntropy:
    """It follows the last of `epochs`, and all its comparisons succeed."""

    def former(partition: int) -> list[str]:
        return list(set(THREE.table.owners(partition)) - set(FINAL.table.owners(partition)))

    async def pull(dataset: int, source: str, partitions: list[int], *_how: object) -> Pulled:
        for partition in partitions:
            worker.pulled(dataset, source, partition)
        return Pulled()

    copies = AsyncMock(numbers=[CHUNKS], pull_unconfirmed=pull)
    worker = AntiEntropy(
        store.peer.env, member(number).id, copies, lambda: epochs[-1], lambda _: True, former
    )
    return worker


def test_only_gained_partitions_count_but_kept_ones_hold_the_count_above_zero() -> None:
    async def scenario(_: object, store: Store, *__: Store) -> None:
        for number, planned in ((1, 1), (4, FINAL.table.partitions_of(member(4).id))):
            epochs = [JOINT]
            worker = worker_of(store, number, epochs)
            worker._plan_fetches(JOINT)
            counts = [worker.fetching]
            while worker.to_fetch([]):
                epochs.append(JOINT if len(counts) < 5 else FINAL)
                await worker.step()
                counts.append(worker.fetching)
                assert len(worker.pending) == worker.fetching, "the Ring and status show the same progress"
            assert counts[0] == planned and counts[-1] == 0 < counts[-2]
            assert counts[1] == max(1, planned - GAINED_BATCH), "the first comparison fetches everything"
            assert counts == sorted(counts, reverse=True) and counts[6] > planned / 2
        restarted = worker_of(store, 4, [FINAL])
        restarted._plan_fetches(FINAL)
        assert restarted.fetching == planned

    simulate_stores(scenario)


@pytest.mark.parametrize("event", ["caught up", "stall", "cut", "restart"])
def test_a_peer_is_new_until_it_has_caught_up_or_may_have_missed_writes(event: str) -> None:
    async def scenario(_: object, store: Store, *__: Store) -> None:
        epochs = [JOINT]
        worker = worker_of(store, 4, epochs)
        await worker.step()
        epochs.append(FINAL)
        await worker.step()
        assert worker.is_new and worker.behind
        if event == "stall":
            worker._awake_s -= 60
            worker._check_suspension()
        elif event == "cut":
            Healing.heard(Mock(anti_entropy=worker, _reached={"a": 1}), "a", "suspect", 1)
        elif event == "restart":
            worker = worker_of(store, 4, epochs)
        while event == "caught up" and worker.behind:
            await worker.step()
        await worker.step()
        assert not worker.is_new

    simulate_stores(scenario)


def test_a_comparison_with_another_new_owner_is_no_progress() -> None:
    async def scenario(_: object, store: Store, *__: Store) -> None:
        second = joint_of(FINAL, joined(FINAL, member(5)))
        epochs = [JOINT]
        worker = worker_of(store, 4, epochs)
        worker._alive = lambda other: other == member(5).id
        for epoch in (JOINT, FINAL, second, completed(second)):
            epochs.append(epoch)
            while await worker.step():
                pass
            assert worker.fetching == epoch.table.partitions_of(member(4).id)

    simulate_stores(scenario)
