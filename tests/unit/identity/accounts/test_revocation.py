"""What ends with an access key (REVOKE-1, REVOKE-2), on virtual time."""

from unittest.mock import patch

import pytest

from atoll.errors import Unavailable
from peer.identity.accounts.keys import Given
from peer.identity.accounts.links import LinkTarget
from peer.identity.accounts.networks import Origin
from peer.identity.accounts.policies import narrowing
from peer.identity.accounts.principal import Principal
from peer.identity.accounts.records import AccessKey, Link
from peer.identity.accounts.service import Accounts
from peer.identity.accounts.signin.factors import SecondFactorRequired
from peer.identity.accounts.users import NewUser
from peer.objects.buckets import Buckets
from tests.support.accounts.world import accounts_of
from tests.support.replication.world import Peer, SimPeers, error_of, simulate


async def sender(accounts: Accounts, key: AccessKey) -> Principal:
    holder = await accounts.credentials.of_key(key.id)
    assert holder is not None
    return holder.principal


async def key_by(accounts: Accounts, maker: AccessKey) -> AccessKey:
    made = narrowing(await sender(accounts, maker), b"")
    return (await accounts.keys.create(maker.user, narrowing=made)).key


async def link_by(peer: Peer, accounts: Accounts, maker: AccessKey) -> Link:
    bucket, _ = await Buckets(peer.replica).create("box", 1)
    made = narrowing(await sender(accounts, maker), b"")
    return await accounts.links.create(maker.user, LinkTarget(bucket, b"k"), narrowing=made)


async def first_key(accounts: Accounts) -> AccessKey:
    ann = await accounts.users.create(NewUser("ann"))
    return (await accounts.keys.give(Given("first", ann.id, "the first secret"))).key


def test_the_sender_outlasts_its_maker_but_not_the_maker_of_that() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here = accounts_of(a)
        first = await first_key(here)
        second = await key_by(here, first)
        third = await key_by(here, second)
        fourth = await key_by(here, third)
        other = (await here.keys.create(first.user)).key
        kept, _ = await link_by(a, here, fourth), await link_by(a, here, third)

        await here.keys.revoke(second.id, fourth.number)
        assert {key.id for key in await here.keys.of(first.user)} == {first.id, fourth.id, other.id}
        assert await here.links.of(first.user) == [kept]
        await here.keys.revoke(first.id)
        assert await here.keys.of(first.user) == [other] and await here.links.of(first.user) == []

    simulate(scenario)


def test_a_revocation_that_fails_stops_the_keys_and_can_be_repeated() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here = accounts_of(a)
        first = await first_key(here)
        second = await key_by(here, first)
        await link_by(a, here, second)
        with patch.object(here.tables.links, "delete", side_effect=Unavailable("no quorum")):
            assert "revoke it again" in str(await error_of(here.keys.revoke(first.id)))
        assert [await here.credentials.of_key(key.id) for key in (first, second)] == [None, None]
        await here.keys.revoke(first.id)
        assert await here.keys.of(first.user) == [] and await here.links.of(first.user) == []

    simulate(scenario)


@pytest.mark.parametrize("end", ["revoked", "secret"])
def test_a_key_that_another_peer_still_accepts_makes_nothing_that_lasts(end: str) -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there = accounts_of(a), accounts_of(b)
        first = await first_key(here)
        await key_by(here, first)
        await here.keys.give(Given("of-the-file", first.user, "another secret", sender=first.number))
        thief = await sender(there, first)
        if end == "revoked":
            await here.keys.revoke(first.id)
        else:
            await here.keys.give(Given(first.id, first.user, "the new secret"), replace=True)
        for late in (await key_by(there, first), await link_by(b, there, first)):
            assert (await error_of(there.keys.confirm_made(late, thief))).status == 403
        left = [key.id for key in await here.keys.of(first.user)]
        assert left == ([] if end == "revoked" else ["first", "of-the-file"])
        assert await here.links.of(first.user) == []

    simulate(scenario)


@pytest.mark.parametrize("end", ["expired", "secret"])
def test_a_sign_in_by_the_link_of_a_key_ends_with_it_despite_a_second_factor(end: str) -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here = accounts_of(a)
        first = await first_key(here)
        ann = await here.users.change(first.user, lambda user: user._replace(factors=("totp",)))
        codes = await here.factors.new_recovery_codes(ann)

        async def challenge() -> str:
            ticket = await here.signin.make_link(ann, (await sender(here, first)).issuer)
            asked = await error_of(here.signin.by_link(ticket, Origin()))
            assert isinstance(asked, SecondFactorRequired)
            return asked.challenge

        begun, waiting = await here.signin.code(await challenge(), codes[0], Origin()), await challenge()
        assert (await here.credentials.of_token(begun.token)).name == "ann"
        if end == "expired":
            await here.keys.give(Given(first.id, ann.id, "the first secret", lifetime_s=1), replace=True)
            await a.env.sleep(1)
        else:
            await here.keys.give(Given(first.id, ann.id, "the new secret"), replace=True)
        assert (await error_of(here.credentials.of_token(begun.token))).code == "SessionEnded"
        assert (await error_of(here.signin.code(waiting, codes[1], Origin()))).code == "CodeExpired"

    simulate(scenario)
