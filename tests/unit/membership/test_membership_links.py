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


@pytest.mark.parametrize("seed", range(5))
def test_one_datagram_a_turn_is_enough_to_notice_loss_and_its_end(seed: int) -> None:
    """Goal (LOSSY-2): only the receiver sees the loss, so it must ask for more."""
    rng, loss, sent = random.Random(seed), [0.0], []

    def to_b(_: str, number: int | None) -> None:
        sent.append(number)
        if rng.random() >= loss[0]:
            b.received("a", number)

    def turns_until(holds: Callable[[], object]) -> int:
        for turn in range(WINDOW):
            for links_of, member in ((a, "b"), (b, "a")):
                links_of._send_turn(links_of._next({member: 1}), links_of._links[member])
            if holds():
                return turn
        return WINDOW

    a, b = Links(None, to_b, rng), Links(None, lambda _, number: a.received("b", number), rng)
    assert turns_until(b.lossy) == len(sent) == WINDOW
    loss[0] = 0.3
    assert turns_until(b.lossy) < 20
    loss[0] = 0.0
    assert turns_until(lambda: not b.lossy()) < 4
    turns_until(bool), sent.clear()
    assert turns_until(bool) == len(sent)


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
