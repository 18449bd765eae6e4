"""A peer that starts on a copy of a running peer's directory is refused. One that moved to another machine is not."""

import asyncio
from collections.abc import Iterable
from types import SimpleNamespace
from typing import Any, cast

import pytest

from atoll.errors import StartupError, Unavailable
from gossip.exchange import STATE_REPLY, encode_state
from gossip.messages import ALIVE, DEAD
from gossip.record import Record, encode_record
from peer.runtime import duplicate
from peer.runtime.duplicate import Address, Search

ME, CLUSTER = "a" * 16, "c" * 32
HERE, BEFORE, ELSEWHERE = ("10.0.0.1", 7402), ("10.0.0.2", 7402), ("10.0.0.3", 7402)
Seen = tuple[Address, int] | None
"""Where another peer sees the member, and its state; None: that peer does not answer."""


def search(there: dict[Address, bool | None], *seen: Iterable[Seen]) -> None:
    """Start at HERE on a directory that was last used at BEFORE. `there`: whether the member answers at an address, False by
    default. `seen`: for each other peer, its successive answers about the member."""
    others: dict[Address, Any] = {(f"other-{number}", 7402): iter(one) for number, one in enumerate(seen)}

    async def exchange(address: Address, payload: bytes, timeout_s: float) -> bytes:
        told = next(others[address])
        if told is None:
            raise Unavailable("silent")
        (host, port), state = told
        record = Record(ME, "me", host, port, 0, 0, boot=1, incarnation=0, version="1", format_level=1)
        entry = encode_record(record), 1, 0, state
        return encode_state(CLUSTER, "b" * 16, STATE_REPLY, [entry])

    async def answers(host: str, port: int, member_id: str, timeout_s: float) -> bool | None:
        assert member_id == ME
        return there.get((host, port), False)

    peers = cast(Any, SimpleNamespace(answers=answers))
    asyncio.run(Search(ME, CLUSTER, peers, exchange).refuse(HERE, BEFORE, list(others)))


@pytest.fixture(autouse=True)
def at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(duplicate, "PAUSE_S", 0.0)


def test_a_start_is_refused_if_the_member_answers_at_another_address() -> None:
    """Goal: the start is refused if the member answers at its last address, or where other peers saw it, even if they
    consider it dead."""
    with pytest.raises(StartupError, match=r"is alive at 10\.0\.0\.2:7402"):
        search({BEFORE: True}, [None])
    with pytest.raises(StartupError, match=r"is alive at 10\.0\.0\.3:7402"):
        search({ELSEWHERE: True}, [(ELSEWHERE, DEAD)])


def test_a_start_proceeds_if_the_member_is_gone_from_its_last_address() -> None:
    """Goal: if the member is definitely not at its last address, the start succeeds at once, although other peers still
    consider it alive."""
    search({}, [(BEFORE, ALIVE)], [(BEFORE, ALIVE)])


def test_with_a_silent_last_address_a_start_proceeds_once_no_majority_sees_it_alive() -> None:
    """Goal: if the last address is silent, the start goes on once no majority of the answering peers sees the member
    alive there, and also if no peer answers."""
    silent: dict[Address, bool | None] = {BEFORE: None}
    search(silent, [None], [None])
    search(silent, [(BEFORE, ALIVE)], [(BEFORE, DEAD)])
    search(silent, [(BEFORE, ALIVE)] * 3 + [(BEFORE, DEAD)], [(BEFORE, ALIVE)] * 3 + [(BEFORE, DEAD)])


def test_a_start_is_refused_if_most_peers_see_the_member_alive_at_a_silent_address(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Goal: if the last address is silent and most other peers go on seeing the member alive there, the start is refused."""
    monkeypatch.setattr(duplicate, "SURE_S", 0.0)
    with pytest.raises(StartupError, match="according to the other peers"):
        search({BEFORE: None}, [(BEFORE, ALIVE)] * 9, [(BEFORE, ALIVE)] * 9, [None] * 9)


def test_a_peer_that_cannot_reach_its_own_address_starts_there_again() -> None:
    """Goal: a peer behind a NAT, which cannot call its own address, starts again there without waiting."""
    search({HERE: None}, [(HERE, ALIVE)], [(HERE, ALIVE)])
