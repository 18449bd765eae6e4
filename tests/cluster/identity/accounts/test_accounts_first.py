"""The first operator of a new cluster: the peers create exactly one, although all of them try or one dies meanwhile, and no
restart creates another."""

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from peer.identity.accounts.records import ACTIVE, OPERATOR, USER, User
from peer.identity.accounts.signin.first import create_first_operator
from peer.identity.accounts.users import NewUser
from tests.support.accounts.world import PASSWORD, accounts_of
from tests.support.cluster.world import ClusterWorld
from tests.support.replication.world import Peer, SimPeers, simulate
from tests.support.waiting import wait_until


def make(peer: Peer, name: str = "admin") -> Any:
    return create_first_operator(peer.env, accounts_of(peer).users, name, PASSWORD)


async def operators(peer: Peer) -> list[User]:
    """All operators that the peer knows."""
    found = (await accounts_of(peer).users.page()).records
    return [user for user in found if user.role == OPERATOR]


def test_peers_that_all_create_the_first_operator_create_exactly_one() -> None:
    async def scenario(world: SimPeers, *peers: Peer) -> None:
        await accounts_of(peers[0]).users.create(NewUser("ann"))  # a user who registered before
        await asyncio.gather(*(make(peer) for peer in peers))
        (first,) = await operators(peers[0])
        assert (first.name, first.state, first.password) == ("admin", ACTIVE, f"plain:{PASSWORD}")
        await make(peers[1], "other")
        assert await operators(peers[0]) == [first], "a restart makes no second one"

    simulate(scenario)


def test_an_operator_left_inactive_by_a_crash_is_activated_by_the_next_peer() -> None:
    """Goal: if a peer dies after it wrote the operator's record, the next peer to start activates that user and creates no
    second one."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        users = accounts_of(a).users
        begun = await users.create(NewUser("admin", password=PASSWORD, role=OPERATOR), activate=False)
        await make(b)
        assert [(user.id, user.state) for user in await operators(c)] == [(begun.id, ACTIVE)]

    simulate(scenario)


def test_a_user_of_that_name_is_not_promoted() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await accounts_of(a).users.create(NewUser("Admin"))
        await make(b)
        assert (await accounts_of(c).users.find("admin")).role == USER

    simulate(scenario)


def test_the_name_of_the_root_key_is_refused_with_a_logged_error(caplog: pytest.LogCaptureFixture) -> None:
    """Goal: no user can have this name, so the peer logs an error and does not try for ever."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        making = a.env.spawn(make(a, "Root"), "first user")
        await a.env.sleep(30)
        assert making.done() and not await operators(b)

    simulate(scenario)
    assert any(one.levelname == "ERROR" and "root key" in one.getMessage() for one in caplog.records)


def signs_in(cluster: ClusterWorld) -> bool:
    """Whether `admin` can sign in with the first password."""
    body = json.dumps({"user": "admin", "password": PASSWORD}).encode()
    return cluster.call("POST", "/v1/auth/login", body, authorised=False).status == 200


def test_the_operator_named_in_the_environment_can_sign_in(tmp_path: Path) -> None:
    """Goal: the operator named by ATOLL_FIRST_USER can sign in at a real peer that founds a cluster."""
    (tmp_path / "password").write_text(f"{PASSWORD}\n")
    told = {"ATOLL_FIRST_USER": "admin", "ATOLL_FIRST_USER_PASSWORD_FILE": str(tmp_path / "password")}
    with ClusterWorld(tmp_path / "data", peers=1, replicas=1, environment=told) as cluster:
        wait_until(lambda: signs_in(cluster), "the operator signs in")
        assert cluster.json_of("/v1/users/admin")["role"] == "operator"
