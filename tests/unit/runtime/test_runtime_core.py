"""Goal: the order of a start, which real and simulated peers share."""

from typing import Any

import pytest

from ring.epoch import Epoch
from tools.lab.sim.cluster.peers import Cluster
from tools.lab.sim.machine.loop import VirtualLoop
from tools.lab.sim.machine.run import Run


def test_a_start_is_recorded_after_the_checks_and_before_the_ports_open(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    run = Run(0, VirtualLoop(limit_s=300))
    cluster = Cluster(run, 3)
    peer, steps = cluster.peers[-1], list[tuple[str, bool]]()
    recorded = None

    def watch(name: str) -> None:
        step = getattr(peer, name)

        def noted(*arguments: Epoch | None) -> Any:
            steps.append((name, peer.disk.kept(b"boot") != recorded))
            return step(*arguments)

        monkeypatch.setattr(peer, name, noted)

    async def main() -> None:
        nonlocal recorded
        await cluster.found()
        recorded = peer.disk.kept(b"boot")
        peer.restart()
        await cluster.until_serving(60)

    for name in ("open", "enter_ring", "check_ring", "prepare", "serve", "confirmed"):
        watch(name)
    run.simulate(main())
    assert run.problems == []
    rest = [("check_ring", False), ("prepare", True), ("serve", True), ("confirmed", True)]
    assert steps == [("open", False), ("enter_ring", False), *rest, ("open", False), *rest]
