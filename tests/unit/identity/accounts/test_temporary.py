"""Temporary keys on virtual time: when they end, what they cost, and their stored form."""

from dataclasses import replace
from typing import Any

import pytest

from atoll.errors import AtollError
from peer.identity.accounts import temporary
from peer.identity.accounts.credentials import Holder
from peer.identity.accounts.fresh import TTL_S
from peer.identity.accounts.keys import Given
from peer.identity.accounts.principal import Layer, NamedPolicy
from peer.identity.accounts.providers import WebIdentity
from peer.identity.accounts.records import DISABLED, updated
from peer.identity.accounts.service import Accounts
from peer.identity.accounts.temporary import Issued, ParentKey
from peer.identity.accounts.users import NewUser
from tests.support.accounts.world import accounts_of
from tests.support.replication.world import Peer, SimPeers, error_of, simulate

POLICY = '{"Statement": [{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}]}'
LIFE_S = 60
SECRET = "a secret: long enough"


async def use(accounts: Accounts, issued: Issued) -> Holder:
    """What a request does whose signature is right."""
    keys, named = accounts.temporary, (issued.principal.access_key, issued.token)
    return keys.known(*named) or await keys.holder(keys.open(*named))


async def issue(accounts: Accounts, access_key: str, policy: str | None = None) -> Issued:
    parent = await accounts.credentials.of_key(access_key)
    assert parent is not None
    return accounts.temporary.for_key(parent, LIFE_S, policy)


def set_ring(*peers: Peer, **fields: Any) -> None:
    for peer in peers:
        peer.replica.epochs.current = replace(peer.replica.epoch, **fields)


@pytest.mark.parametrize("end", ["revoked", "secret", "disabled", "deleted", "time"])
def test_a_temporary_key_in_use_ends_with_its_parent_or_its_time(end: str) -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there = accounts_of(a), accounts_of(b)
        ann = await here.users.create(NewUser("ann"))
        await here.keys.give(Given("loki", ann.id, SECRET))
        issued = await issue(here, "loki")
        assert await use(there, issued) == (issued.principal, issued.secret, 0)
        if end == "revoked":
            await here.keys.revoke("loki")
        elif end == "secret":
            await here.keys.give(Given("loki", ann.id, "another secret"), replace=True)
        elif end == "disabled":
            await here.users.set_state(ann.id, DISABLED)
        elif end == "deleted":
            await here.users.delete(ann)
        await a.env.sleep(LIFE_S if end == "time" else TTL_S)
        await there.credentials.of_key("loki")  # the parent is in use, too
        code = "ExpiredToken" if end == "time" else "InvalidAccessKeyId"
        assert (await error_of(use(there, issued))).code == code

    simulate(scenario)


def test_a_temporary_key_expires_with_its_parent_at_the_latest() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here = accounts_of(a)
        ann = await here.users.create(NewUser("ann"))
        key = (await here.keys.create(ann.id, until_us=a.env.wall_us() + 8_000_000)).key
        assert 0 <= key.until_us - (await issue(here, key.id)).until_us < 1_000_000

    simulate(scenario)


def test_a_temporary_key_has_the_present_policies_of_its_parent_and_waits_for_no_message() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there = accounts_of(a), accounts_of(b)
        ann = await here.users.create(NewUser("ann"))
        issued = await issue(here, (await here.keys.create(ann.id)).key.id, POLICY)
        session = Layer("session", (NamedPolicy("session policy", POLICY),))
        first = await use(there, issued)
        assert first.principal.limits == (session,)
        for _ in range(10):
            await a.env.sleep(1)
            assert there.temporary.known(issued.principal.access_key, issued.token) is first
        await here.users.change(
            ann.id, lambda now: updated(now, {"policies": [], "groups": [], "confined": True})
        )
        await a.env.sleep(TTL_S)
        assert (await use(there, issued)).principal.limits == (Layer("user", ()), session)

    simulate(scenario)


@pytest.mark.parametrize("after", [("admin", "another"), ("", "random")])
def test_a_key_from_the_root_key_is_no_operator_and_ends_with_it(after: tuple[str, str]) -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        set_ring(a, root_access_key="admin", root_secret_key=SECRET)
        here = accounts_of(a)
        issued = await issue(here, "admin")
        assert not (await use(here, issued)).principal.sees_cluster
        set_ring(a, root_access_key=after[0], root_secret_key=after[1])
        assert (await error_of(use(here, issued))).code == "InvalidAccessKeyId"

    simulate(scenario)


def test_no_key_is_valid_in_another_cluster() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        set_ring(a, b, root_access_key="admin", root_secret_key=SECRET)
        issued = await issue(accounts_of(a), "admin")
        set_ring(b, cluster_id="b8" * 16)
        assert (await error_of(use(accounts_of(b), issued))).code == "InvalidToken"

    simulate(scenario)


def test_every_changed_character_of_a_token_is_noticed() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        set_ring(a, root_access_key="admin", root_secret_key=SECRET)
        here = accounts_of(a)
        issued = await issue(here, "admin", POLICY)
        for at, old in enumerate(issued.token):
            for new in {"A", "B", "", "=", " ", "é", "\udcff"} - {old}:
                with pytest.raises(AtollError, match="has not issued"):
                    here.temporary.open(
                        issued.principal.access_key, issued.token[:at] + new + issued.token[at + 1 :]
                    )

    simulate(scenario)


def test_the_cache_is_bounded_and_what_it_drops_still_works(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(temporary, "MAX_CACHE_BYTES", 4 * temporary.ENTRY_BYTES)

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        set_ring(a, root_access_key="admin", root_secret_key=SECRET)
        here = accounts_of(a)
        many = [await issue(here, "admin") for _ in range(10)]
        for one in many * 2:
            assert (await use(here, one)).secret == one.secret
        assert sum(here.temporary.known(one.principal.access_key, one.token) is not None for one in many) == 3

    simulate(scenario)


OF_KEY = (
    "AeV76W2x01ksuqgyNR6QjFYxU0xzVQKPpUUvbTzq5j72TVKjhr7N01-XSCe-O226eg1ZEIF7rawLlCDl7_c0RtAqlVwKaKHp"
    "A6ysZXqfpgqIF991Hof6e6-5MNJVgiiCf1hxz87zZDjS2EpQIPMpD6C_KPvOAZsUPqQLxbWu0YjzcKU"
)
OF_IDENTITY = (
    "AZEmfy9xgwEfgteKWBGojcSxOakznYVJ_LVEPbCsCyduiPmJXp4RHomFBpYNB_3-yVKiKRr2eUAfSsEO1MY27LeDZpgjvdJl"
    "f47sBL02mS6oRCtszOUUr_k"
)


def test_tokens_of_the_first_format_open() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        keys, access_key = accounts_of(a).temporary, "ATMP" + "A" * 24
        assert keys.open(access_key, OF_KEY)[2:7] == (
            "secret",
            9_000_000,
            POLICY,
            ParentKey("loki", b"mark"),
            b"",
        )
        identity = WebIdentity("ci", b"mark", "subject", "name", b"tenant", ("readonly",))
        assert keys.open(access_key, OF_IDENTITY)[2:7] == ("secret", 9_000_000, None, identity, b"person")

    simulate(scenario)
