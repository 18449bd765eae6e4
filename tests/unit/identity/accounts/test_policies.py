"""Policies and groups as records, and the layers that senders get from them, on virtual time."""

from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from atoll.errors import Denied, Invalid
from peer.identity.accounts import named_records
from peer.identity.accounts.builtin import BUILT_IN
from peer.identity.accounts.fresh import TTL_S
from peer.identity.accounts.keys import Given
from peer.identity.accounts.links import LinkTarget
from peer.identity.accounts.policies import MAX_MAKERS, OWN, is_within, narrowing
from peer.identity.accounts.principal import ROOT, Layer, NamedPolicy, Principal
from peer.identity.accounts.records import (
    OPERATOR,
    AccessKey,
    Grant,
    Group,
    Maker,
    Narrowing,
    Policy,
    User,
    decode,
    encode,
    updated,
)
from peer.identity.accounts.removal import delete_tenant
from peer.identity.accounts.service import Accounts
from peer.identity.accounts.users import NewUser
from peer.objects.buckets import Buckets
from peer.objects.callers import OPERATORS
from tests.support.accounts.world import accounts_of
from tests.support.backup import catalog_world
from tests.support.replication.world import Peer, SimPeers, error_of, simulate


async def team(accounts: Accounts) -> SimpleNamespace:
    """A tenant whose operator has the policy `a`, the policy `b` by a group, and a key with `c` and a text."""
    tenant = await accounts.tenants.create("team")
    for name in "abc":
        await accounts.policies.set(tenant.id, name, name.upper())
    await accounts.groups.set(tenant.id, "staff", ("b", "readonly"))
    ann = await accounts.users.create(
        NewUser("ann", role=OPERATOR, tenant=tenant.id, fields={"policies": ["a"], "groups": ["staff"]})
    )
    issued = await accounts.keys.create(ann.id, narrowing=narrowing(ROOT, tenant.id, ("c",), "TEXT"))
    return SimpleNamespace(tenant=tenant, id=tenant.id, ann=ann, key=issued.key.id)


async def sender(accounts: Accounts, key: str) -> Principal:
    holder = await accounts.credentials.of_key(key)
    assert holder is not None
    return holder.principal


USERS = Layer(
    "user",
    (
        NamedPolicy("a", "A"),
        NamedPolicy("b", "B", "group staff"),
        NamedPolicy("readonly", BUILT_IN["readonly"], "group staff"),
    ),
)
KEYS = Layer("key", (NamedPolicy("c", "C"), NamedPolicy(OWN, "TEXT")))


def test_keys_sessions_and_links_have_their_layers_and_follow_every_change() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there = accounts_of(a), accounts_of(b)
        it = await team(here)
        who = await sender(there, it.key)
        assert who.limits == (USERS, KEYS) and not who.operator
        person = await there.credentials.of_token((await here.sessions.begin(it.ann)).token)
        assert person.limits == (USERS,) and not person.operator
        bucket, _ = await Buckets(a.replica).create("box", 1)
        link = await here.links.create(it.ann.id, LinkTarget(bucket, b"k"), narrowing=narrowing(who, it.id))
        guest = await there.credentials.without_session(it.ann.id, (), link)
        assert guest is not None and guest.limits == (USERS, KEYS)

        for _ in range(40):
            await a.env.sleep(0.5)
            assert there.credentials.known(it.key) is not None, "in steady use it waits for no message"
        for change in (
            lambda: here.policies.set(it.id, "a", "A2"),
            lambda: here.policies.set(it.id, "b", "B2"),
            lambda: here.groups.set(it.id, "staff", ()),
            lambda: here.users.change(
                it.ann.id, lambda now: updated(now, {"policies": [], "groups": [], "confined": True})
            ),
        ):
            who = await sender(there, it.key)
            assert await sender(here, it.key) == who
            await change()
            assert await sender(here, it.key) != who, "at once where it was made"
            await a.env.sleep(TTL_S)
            assert not await there.credentials.has_same_rights(who)
            assert not await there.credentials.has_same_rights(person)
        assert (await sender(there, it.key)).limits == (Layer("user", ()), KEYS)

    simulate(scenario)


def test_what_is_in_use_stays_and_a_name_that_is_missing_has_no_text() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here = accounts_of(a)
        it = await team(here)
        for name, where in (("a", "user 'ann'"), ("b", "group 'staff'"), ("c", f"access key {it.key}")):
            error = await error_of(here.policies.delete(it.id, name))
            assert error.code == "PolicyInUse" and where in str(error)
        assert "user 'ann'" in str(await error_of(here.groups.delete(it.id, "staff")))
        await here.policies.set(OPERATORS, "a", "another tenant's")
        assert [one.text for one in await here.policies.of(OPERATORS)] == ["another tenant's"]
        await here.policies.delete(OPERATORS, "a")

        await here.tables.policies.delete(it.id + b"a")  # as after a race
        await here.tables.groups.delete(it.id + b"staff")
        assert (await sender(here, it.key)).limits[0].policies == (
            NamedPolicy("a", ""),
            NamedPolicy("staff", "", "group staff"),
        )

    simulate(scenario)


def test_a_key_hands_on_its_layers_and_they_gain_no_meaning_in_another_tenant() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here = accounts_of(a)
        it = await team(here)
        who = await sender(here, it.key)
        with pytest.raises(Invalid, match="keys in a row"):
            for number in range(MAX_MAKERS + 1):
                child = await here.keys.create(it.ann.id, narrowing=narrowing(who, it.id, (), str(number)))
                maker, who = who, await sender(here, child.key.id)
                assert who.limits == (*maker.limits, Layer("key", (NamedPolicy(OWN, str(number)),)))
        await here.policies.set(it.id, "c", "narrower")
        assert (await sender(here, who.access_key)).limits[1].policies[0] == NamedPolicy("c", "narrower")

        await here.policies.set(OPERATORS, "c", "wide")
        await here.users.set_tenant(
            it.ann, OPERATORS, lambda now: updated(now, {"policies": [], "groups": []})
        )
        moved = await sender(here, it.key)
        assert moved.limits == (Layer("key", (NamedPolicy("c", ""), NamedPolicy(OWN, "TEXT"))),)
        assert (await sender(here, who.access_key)).limits[0] == moved.limits[0]
        with pytest.raises(Denied):
            narrowing(replace(ROOT, temporary=True), OPERATORS)

    simulate(scenario)


SECRET = "a long secret"


async def family(peer: Peer) -> SimpleNamespace:
    """An operator's given key `leak` with a policy; a key that it made; and a key and a link which that one made."""
    accounts = accounts_of(peer)
    ann = await accounts.users.create(NewUser("ann", role=OPERATOR))
    given = Given("leak", ann.id, SECRET, policies=("readonly",), tenant=ann.tenant)
    await accounts.keys.give(given)
    child = await accounts.keys.create(
        ann.id, narrowing=narrowing(await sender(accounts, "leak"), ann.tenant)
    )
    limits = narrowing(await sender(accounts, child.key.id), ann.tenant)
    grants = [Grant("", "a/", True, True), Grant("other", "", True, True)]
    last = await accounts.keys.create(ann.id, grants=grants, unlock=True, narrowing=limits)
    bucket, _ = await Buckets(peer.replica).create("box", 1)
    link = await accounts.links.create(ann.id, LinkTarget(bucket, b"k"), narrowing=limits)
    return SimpleNamespace(ann=ann, given=given, child=child.key, last=last.key, link=link)


@pytest.mark.parametrize("removed", [True, False])
@pytest.mark.parametrize("end", ["revoked", "secret", "time"])
def test_what_a_key_with_policies_has_made_ends_with_it(
    end: str, removed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here, there = accounts_of(a), accounts_of(b)
        it = await family(a)
        other = (await here.keys.create(it.ann.id)).key
        slow = await sender(here, "leak")
        assert is_within(it.link, slow) and is_within(it.last, slow) and not is_within(other, slow)
        assert not is_within(await here.keys.get("leak"), await sender(here, it.child.id))
        if not removed:
            monkeypatch.setattr(here.keys, "_remove_made", lambda *_, **__: a.env.sleep(0))
        if end == "time":
            await here.keys.give(it.given._replace(lifetime_s=12), replace=True)
        await sender(there, it.last.id)
        for _ in range(10):
            await a.env.sleep(1)
            assert there.credentials.known(it.last.id) is not None, "in steady use it waits for no message"
        if end == "revoked":
            await here.keys.revoke("leak")
        elif end == "secret":
            await here.keys.give(it.given._replace(secret="another secret"), replace=True)
        if removed and end != "time":
            assert {key.id for key in await here.keys.of(it.ann.id)} - {"leak"} == {other.id}
            assert await here.links.of(it.ann.id) == []
        late = await here.keys.create(it.ann.id, narrowing=narrowing(slow, it.ann.tenant))
        for _ in range(int(TTL_S)):
            there.credentials.known(it.last.id)
            await a.env.sleep(1)
        for key in (it.last, it.child, late.key):
            assert await there.credentials.of_key(key.id) is None
        assert await there.credentials.without_session(it.ann.id, (), it.link) is None

    simulate(scenario)


def test_what_a_key_with_policies_has_made_has_its_present_limits() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here = accounts_of(a)
        it = await family(a)

        async def after(**fields: Any) -> list[Principal]:
            await here.keys.give(it.given._replace(**fields), replace=True)
            guest = await here.credentials.without_session(
                it.ann.id, (Grant("box", "", True, False),), it.link
            )
            assert guest is not None
            return [await sender(here, it.child.id), await sender(here, it.last.id), guest]

        assert (await after())[1].unlock
        for who in await after(policies=("writeonly",)):
            assert who.limits == (Layer("key", (NamedPolicy("writeonly", BUILT_IN["writeonly"]),)),)
        with pytest.raises(Invalid, match="last policy"):
            await after(policies=())
        row = it.ann.id + (await here.keys.get("leak")).number  # as an earlier version could change it
        await here.tables.keys.change(row, lambda key: key and updated(key, Narrowing().fields))
        here.keys.fresh.forget(row)
        child, *_ = await after(policies=())
        assert (await sender(here, "leak")).operator and not child.operator
        with pytest.raises(Denied, match="a policy limits this key"):
            child.need_operator()
        for who in await after(policies=(), rights=([Grant("box", "a/b", True, False)], None)):
            assert who.grants == (Grant("box", "a/b", True, False),) and not who.unlock

    simulate(scenario)


def test_names_and_counts_are_checked(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        here = accounts_of(a)
        it = await team(here)
        for name in ("", " a", "a,b", "a/b", OWN, "a\n", "ü" * 65, "\ud800"):
            assert (await error_of(here.policies.set(it.id, name, "T"))).status == 400
        assert (await error_of(here.policies.set(it.id, "ReadOnly", "T"))).code == "BuiltIn"
        assert (await error_of(here.policies.delete(it.id, "backup"))).code == "BuiltIn"
        await here.groups.set(it.id, "Bu\u0308ro", ())
        assert await here.groups.checked(it.id, ["staff", "B\xfcro", "staff"]) == ("B\xfcro", "staff")
        assert (await error_of(here.policies.checked(None, ["a"]))).code == "NoSuchPolicy"
        assert (await error_of(here.policies.checked(it.id, list(map(str, range(21)))))).status == 400
        monkeypatch.setattr(named_records, "MAX_PER_TENANT", 3)
        assert (await error_of(here.policies.set(it.id, "d", "T"))).code == "TooMany"
        await here.policies.set(it.id, "c", "T")

    simulate(scenario)


def test_a_deleted_tenant_leaves_no_policies_and_groups() -> None:
    async def scenario(world: SimPeers, *peers: Peer) -> None:
        here = accounts_of(peers[0])

        async def rows() -> list[Any]:
            return (await here.tables.policies.page()).records + (await here.tables.groups.page()).records

        stays = [await here.policies.set(OPERATORS, "a", "A")]
        it = await team(here)
        await here.users.delete(it.ann)
        await delete_tenant(here, Buckets(peers[0].replica), it.tenant)
        assert (await error_of(here.policies.set(it.id, "late", "T"))).code == "NoSuchTenant"
        assert await rows() == stays

    simulate(scenario)


def test_a_restored_key_has_the_same_layers() -> None:
    async def old(it: catalog_world.CatalogPeer) -> Any:
        made = await team(it.accounts)
        limits = narrowing(await sender(it.accounts, made.key), made.id)
        child = await it.accounts.keys.create(made.ann.id, narrowing=limits)
        await it.accounts.policies.set(OPERATORS, "ours", "OLD")
        return (made.key, child.key.id), await it.states(), await it.states(plain=True)

    async def new(it: catalog_world.CatalogPeer) -> None:
        await it.accounts.policies.set(OPERATORS, "ours", "NEW")
        (left,) = [one for one in await it.restore(states) if one.outcome == "left"]
        assert "another policy 'ours'" in left.why
        for key in keys:
            assert (await sender(it.accounts, key)).limits == (USERS, KEYS)

    async def from_plain(it: catalog_world.CatalogPeer) -> None:
        await it.restore(plain)
        assert await it.accounts.policies.limits(await it.accounts.users.find("ann")) == (USERS,)

    keys, states, plain = catalog_world.in_cluster(catalog_world.OLD, old)
    catalog_world.in_cluster(catalog_world.NEW, new)
    catalog_world.in_cluster(catalog_world.NEW, from_plain)


NARROWED = Narrowing(("a",), "T", (Maker(b"m", b"#"),), b"t")
STORED: dict[str, Any] = {
    "9601c40174a161a15401c0":
        Policy(b"t", "a", "T", 1),
    "9601c40174a16791a16101c0":
        Group(b"t", "g", ("a",), 1),
    "9e01c40175a3616e6ea0a0a0a475736572c4017401a36e6577009092000083a8706f6c696369657391a161a667726f75707391a1"
    "67a8636f6e66696e6564c3":
        updated(User(b"u", "ann", "", "", "", "user", b"t", 1), {"policies": ("a",), "groups": ("g",), "confined": True}),
    "9901c40175c4016ec400a00100c084a8706f6c696369657391a161a6706f6c696379a154a66d616b6572739192c4016dc40123"
    "a76d61646520696ec40174":
        updated(AccessKey(b"u", b"n", b"", "", 1), NARROWED.fields),
}  # fmt: skip
"""Rows as format level 6 has them."""


def test_rows_of_format_level_6_are_read_and_written_unchanged() -> None:
    for stored, record in STORED.items():
        assert decode(type(record), bytes.fromhex(stored)) == record and encode(record).hex() == stored
    assert decode(AccessKey, bytes.fromhex(list(STORED)[-1])).narrowing == NARROWED
