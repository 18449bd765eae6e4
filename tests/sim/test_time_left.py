"""The time that a peer announces for fetching its chunks is about the time that it then takes."""

import asyncio

import pytest

from peer.replication.copying.reconcile import Copies, Pulled
from peer.replication.messages import CHUNKS, REGISTERS
from ring.changes import drained, removed
from tests.support.effort import only
from tests.support.replication.repairing import Repairing, simulate


@pytest.mark.parametrize("event", only(["restart", "removal"], ["growth", "drain"]))
@pytest.mark.parametrize("code", only(["2+1"], [None]))
def test_the_first_who_asks_is_told_the_true_end(
    monkeypatch: pytest.MonkeyPatch, event: str, code: str | None
) -> None:
    """Each partition that the peer lacks takes as long as if it held data, once."""
    pull = Copies.pull_unconfirmed

    async def scenario(cluster: Repairing) -> None:
        now, before = cluster.world.loop.time, cluster.epoch
        other, peer = cluster.peers[-1], cluster.cluster.add() if event == "growth" else cluster.peers[1]
        fetched_s: dict[tuple[int, int], float] = {}

        async def slowly(self: Copies, number: int, member: str, partitions: list[int], *_: object) -> Pulled:
            if number != REGISTERS and peer.serving and self is cluster.replica(peer).copies:
                for partition in partitions:
                    had = before.table.owners(partition) if number == CHUNKS else before.holders(partition)
                    if (number, partition) not in fetched_s and (event == "restart" or peer.id not in had):
                        await asyncio.sleep(0.1 if code and number == CHUNKS else 1.0)
                        fetched_s[number, partition] = now()
                        await pull(self, number, member, [partition])
            return await pull(self, number, member, partitions)

        if event in ("restart", "removal"):
            await cluster.stop(peer if event == "restart" else other)
        monkeypatch.setattr(Copies, "pull_unconfirmed", slowly)
        if event in ("restart", "growth"):
            await cluster.start(peer)
        else:
            await cluster.change(lambda base: (drained if event == "drain" else removed)(base, other.id))
        await asyncio.sleep(35)
        report, asked_s = cluster.healing(peer).info(), now()
        status = next(one for one in report["workers"] if one["name"] == "anti-entropy")
        left_s = status["left_s"]
        assert event == "restart" or report["moving_s"] == left_s
        if event != "restart":
            worker = cluster.healing(peer).anti_entropy
            worker.per_second = 0.01
            assert worker.queue_s() > 10 * left_s, "a limit also holds for comparisons that fetch nothing"
            worker.per_second = None
        await cluster.until(lambda: now() > max(fetched_s.values()) + 5, 600.0)
        assert left_s == pytest.approx(max(fetched_s.values()) - asked_s, rel=0.25)
        began_s, ended_s = min(fetched_s.values()), max(fetched_s.values())
        assert status["part"] == pytest.approx((asked_s - began_s) / (ended_s - began_s), abs=0.1)
        datasets = [number for number, _ in fetched_s]
        assert not code or datasets != sorted(datasets), "copies and fragments are fetched in step"

    simulate(scenario, 4, code)
