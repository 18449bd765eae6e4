"""What a peer measures of its own links."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Iterable

import pytest

from peer.membership import links
from peer.membership.links import WINDOW, Links


@pytest.fixture(autouse=True)
def quickly(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(links, "EVERY_S", 0.005)


async def until(holds: Callable[[], object]) -> None:
    async with asyncio.timeout(60):
        while True:
            if holds():
                return
            await asyncio.sleep(links.EVERY_S)


def loss_of(numbers: Iterable[int]) -> float | None:
    measured = Links(None, None, random.Random(1))
    measured._next({"a": 1})
    for number in numbers:
        measured.received("a", number)
    return measured.lossy().get("a")


def test_loss_is_told_until_a_window_has_arrived_without() -> None:
    lossy = [number for number in range(500) if number % 5]
    assert loss_of(lossy) == pytest.approx(0.2, abs=0.05)
    assert loss_of([*lossy, *range(500, 500 + WINDOW)]) is None


def test_outages_repetitions_and_reordering_are_no_loss() -> None:
    assert loss_of([*range(30), *range(900, 930), *range(5000, 5030)]) is None
    assert loss_of(number // 2 for number in range(500)) is None
    assert loss_of(number ^ 5 for number in range(500)) is None


def test_a_member_is_unreached_until_it_answers_or_starts_anew() -> None:
    cut = {"b", "c"}

    async def probe(member: str, _deadline_s: float) -> bool:
        return member not in cut

    async def play() -> None:
        measured = Links(probe, lambda *_: None, random.Random(1))
        watching = asyncio.create_task(measured.watch(lambda: dict.fromkeys("abc", 1)))
        await until(lambda: measured.unreached().keys() == cut)
        measured.changed("b", 1, lives=True)
        measured.changed("c", 2, lives=True)
        assert measured.unreached().keys() == {"b"}
        cut.clear()
        await until(lambda: not measured.unreached())
        watching.cancel()

    asyncio.run(play())
