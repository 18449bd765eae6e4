"""The default lapse of sign-ins (PROVIDER-3), on virtual time."""

import asyncio
from typing import Any

import pytest

from peer.base.times import SECOND_US
from peer.identity.accounts.fresh import TTL_S
from peer.identity.accounts.providers import Provider, Rights
from peer.identity.accounts.records import USER
from peer.identity.accounts.sweep import rules
from peer.identity.oidc.people import People
from peer.objects.buckets import Buckets
from tests.support.backup.catalog_world import HERE, NEW, OLD, CatalogPeer, in_cluster

EARLIER = Provider("id", "i", label="ID")
"""As a version without a default has stored it."""


async def key_of_a_person(it: CatalogPeer, provider: Provider) -> str:
    await it.accounts.providers.put(provider)
    user = await People(it.accounts).admit("i", "s", ["ann"], Rights(None, USER, ()))
    await it.accounts.signin.admit(user, HERE)
    return (await it.accounts.keys.create(user.id)).key.id


async def works_after(it: CatalogPeer, key: str, days: int) -> bool:
    for peer in it.world.peers:
        peer.env.own_us = lambda was=peer.env.own_us: was() + days * 86_400 * SECOND_US  # type: ignore[method-assign]
    await asyncio.sleep(TTL_S)
    return await it.accounts.credentials.of_key(key) is not None


async def sweep_providers(it: CatalogPeer) -> None:
    (rule,) = (rule for rule in rules(it.accounts, Buckets(it.replica)) if rule.table.kind is Provider)
    for provider in await it.accounts.providers.all():
        if rule.update and rule.over(0, provider):
            await rule.update(provider)


@pytest.mark.parametrize("then", ["stays", "is deleted", "has chosen 0"])
def test_keys_lapse_30_days_after_the_upgrade_unless_0_was_chosen(then: str) -> None:
    async def scenario(it: CatalogPeer) -> None:
        key = await key_of_a_person(it, EARLIER.with_lapse(0) if then == "has chosen 0" else EARLIER)
        assert await works_after(it, key, 100)
        await sweep_providers(it)
        if then == "is deleted":
            await People(it.accounts).hand_lapse(*await it.accounts.providers.all())
            await it.accounts.providers.delete("id")
        assert await works_after(it, key, 29)
        await sweep_providers(it)
        assert await works_after(it, key, 2) == (then == "has chosen 0")

    in_cluster(OLD, scenario)


def test_a_restore_counts_as_a_sign_in() -> None:
    async def before(it: CatalogPeer) -> Any:
        return await key_of_a_person(it, EARLIER.with_lapse_begun(0)), await it.states(plain=False)

    key, states = in_cluster(OLD, before)

    async def after(it: CatalogPeer) -> None:
        await works_after(it, key, 100)
        await it.restore(states)
        assert await it.states(plain=False) == states
        assert await works_after(it, key, 29) and not await works_after(it, key, 2)

    in_cluster(NEW, after)
