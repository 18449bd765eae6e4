"""Loops go on after an exception, which is logged and counted (LOOP-1), and workers leave the event loop to others."""

import asyncio
from collections.abc import Awaitable, Callable
from unittest.mock import AsyncMock, Mock

import pytest

from atoll.errors import Unavailable
from peer.base.failures import FAILURES
from peer.base.jobs import loops
from peer.base.jobs.workers import Worker, Workers
from peer.base.machine import Board, Fitness, Shared
from peer.gateway.http import sharing
from peer.runtime.core import Core
from peer.runtime.notify import Supervisor
from peer.runtime.peer import Peer
from peer.runtime.realenv import LoopEnv
from tests.support.bare_parts import bare_throttle
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def own_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loops, "RESTART_S", 0.0)
    monkeypatch.setattr(FAILURES, "faults", 0)
    monkeypatch.setattr(FAILURES, "_places", {})


def on_a_peer(scenario: Callable[[LoopEnv], Awaitable[None]]) -> None:
    async def main() -> None:
        env = LoopEnv(asyncio.get_running_loop())
        try:
            await scenario(env)
        finally:
            await env.close()

    asyncio.run(main())


def test_a_loop_begins_anew_after_an_exception(caplog: pytest.LogCaptureFixture) -> None:
    supervisor = Supervisor({"NOTIFY_SOCKET": "/nowhere"})
    supervisor.report = report = Mock(side_effect=[KeyError("unforeseen"), None])  # type: ignore[method-assign]

    async def scenario(env: LoopEnv) -> None:
        env.spawn_loop(supervisor.follow, "supervisor")
        await until(lambda: report.call_count == 2)

    on_a_peer(scenario)
    assert FAILURES.faults == 1 and "unforeseen" in caplog.text


def test_every_goes_on_after_any_error_and_counts_only_the_unexpected() -> None:
    errors = [Unavailable("no majority"), KeyError("unforeseen")]
    calls = 0

    async def act() -> None:
        nonlocal calls
        calls += 1
        if errors:
            raise errors.pop()

    async def scenario(env: LoopEnv) -> None:
        env.spawn(loops.every(env, 0.0, act, "a look"), "looks")
        await until(lambda: calls >= 3)

    on_a_peer(scenario)
    assert FAILURES.faults == 1


def test_a_peer_starts_its_workers_once_although_its_confirmation_failed_at_first() -> None:
    async def scenario(env: LoopEnv) -> None:
        peer = Mock(
            _loop=Mock(),
            on_confirmed=[],
            _parts=Mock(changes=Mock(on_readiness=[Mock(side_effect=KeyError)])),
        )
        peer.confirmed = lambda: Peer.confirmed(peer)
        core = Mock(env=env, _start_workers=AsyncMock())
        core.replica.confirm = AsyncMock(side_effect=[KeyError("unforeseen"), None])
        await env.spawn_loop(lambda: Core._confirm(core, peer, False), "identity")
        assert core._start_workers.call_count == 1

    on_a_peer(scenario)


class Eager(Worker):
    """It has 100 steps to take, and none of them waits."""

    async def step(self) -> bool:
        self.did()
        return self.done < 100


def test_other_tasks_run_between_the_steps_of_a_worker() -> None:
    async def scenario(env: LoopEnv) -> None:
        worker = Eager(env)
        Workers(env, Mock(load=lambda _, default: default), bare_throttle(env)).add(worker)
        await asyncio.sleep(0)
        assert worker.done == 1

    on_a_peer(scenario)


def test_a_timer_is_set_again_after_an_exception(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal (LOOP-2): a peer that failed to judge its fitness judges again. Its siblings pass it over until then."""
    monkeypatch.setattr(sharing, "WAITING_FOR_S", 0.0)
    judge = Mock(side_effect=[Fitness.WAITING, KeyError("unforeseen"), Fitness.READY])
    shared = Shared(Mock(), Mock(), Board(), 0)

    async def scenario(env: LoopEnv) -> None:
        asyncio.get_running_loop().set_exception_handler(FAILURES.on_loop)
        sharing.Seat(shared, "1" * 16, judge).take()
        await until(lambda: shared.board.fitness[0] == Fitness.READY)

    on_a_peer(scenario)
    assert FAILURES.faults == 1
