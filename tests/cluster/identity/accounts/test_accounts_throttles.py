"""Passwords that come at once: right ones all work, and wrong ones stay limited (THROTTLE-4)."""

import asyncio
import json
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from atoll.errors import AtollError, Unavailable
from peer.identity.accounts.signin.throttles import WAIT_S
from tests.support.accounts.world import PASSWORD, accounts_of
from tests.support.cluster.world import ClusterWorld
from tests.support.replication.world import Peer, SimPeers, error_of, simulate

AT_ONCE = 20


async def checked(peer: Peer, right: bool, takes_s: float = 0.1) -> bool:
    await peer.env.sleep(takes_s)
    return right


def test_twenty_right_passwords_at_once_all_sign_in_and_open_a_link(
    cluster: ClusterWorld, bucket: str
) -> None:
    user = {"name": f"crowd-{bucket}", "password": PASSWORD}
    assert cluster.call("POST", "/v1/users", json.dumps(user).encode()).status == 201
    assert cluster.call("PUT", f"/v1/buckets/{bucket}/objects/a", b"a").status == 200
    asked = json.dumps({"bucket": bucket, "key": "a", "password": PASSWORD}).encode()
    link = "/s/" + cluster.call("POST", "/v1/shares", asked).json["url"].rpartition("/")[2]
    login = json.dumps({"user": user["name"], "password": PASSWORD}).encode()

    def status(path: str, body: bytes, number: int) -> int:
        return cluster.call("POST", path, body, peer=number % 3, authorised=False).status

    with ThreadPoolExecutor(AT_ONCE) as pool:
        assert set(pool.map(partial(status, "/v1/auth/login", login), range(AT_ONCE))) == {200}
        assert set(pool.map(partial(status, link, f"password={PASSWORD}".encode()), range(AT_ONCE))) == {303}


@pytest.mark.parametrize("wrong_before", [0, 2])
def test_right_passwords_wait_for_each_other_while_one_try_is_left(wrong_before: int) -> None:
    async def scenario(world: SimPeers, *peers: Peer) -> None:
        guesses = [partial(accounts_of(peer).throttles.guess, "own", b"ann", 3) for peer in peers]
        for _ in range(wrong_before):
            assert not await guesses[0](partial(checked, peers[0], False))
        assert all(await asyncio.gather(*(one(partial(checked, peers[0], True)) for one in guesses * 10)))

    simulate(scenario)


def test_a_try_beyond_the_wrong_ones_is_refused_without_waiting() -> None:
    async def scenario(world: SimPeers, *peers: Peer) -> None:
        guess = partial(accounts_of(peers[0]).throttles.guess, "own", b"ann", 1)
        assert not await guess(partial(checked, peers[0], False))
        began_s = peers[0].env.now()
        assert (await error_of(guess(partial(checked, peers[0], True)))).code == "TooManyTries"
        assert peers[0].env.now() - began_s < WAIT_S / 2

    simulate(scenario)


def test_waiting_for_a_try_whose_result_never_comes_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: such a try, as of a peer that has died or is of an earlier version, counts as a wrong one."""
    monkeypatch.setattr("peer.identity.accounts.signin.throttles.MAX_WAITING", 3)

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        throttles = accounts_of(peers[0]).throttles
        await throttles.take("own", b"ann", 1)
        right = partial(checked, peers[0], True)
        tries = [throttles.guess("own", b"ann", 1, right) for _ in range(10)]
        ends = await asyncio.gather(*tries, return_exceptions=True)
        assert {end.code if isinstance(end, AtollError) else end for end in ends} == {
            "TooManyTries",
            "SlowDown",
        }

    simulate(scenario)


def test_a_password_that_a_busy_peer_did_not_check_does_not_count() -> None:
    async def busy() -> bool:
        raise Unavailable("too many people are signing in", code="SlowDown")

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        guess = partial(accounts_of(peers[0]).throttles.guess, "own", b"ann", 2)
        assert not await guess(partial(checked, peers[0], False))
        for _ in range(3):
            assert (await error_of(guess(busy))).code == "SlowDown"
        assert not await guess(partial(checked, peers[0], False))
        assert (await error_of(guess(partial(checked, peers[0], True)))).code == "TooManyTries"

    simulate(scenario)
