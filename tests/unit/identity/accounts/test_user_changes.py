"""What a request or a file may change in a user, and in which order, on virtual time."""

from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from atoll.client.methods.people import UserInfo
from atoll.errors import Conflict
from peer.gateway.api.accounts.users import change_user
from peer.identity.accounts.networks import Origin
from peer.identity.accounts.principal import ROOT
from peer.identity.accounts.providers import Rights
from peer.identity.accounts.records import ACTIVE, DISABLED, SSO, User
from peer.identity.accounts.schema import UserChange
from peer.identity.accounts.service import Accounts
from peer.identity.accounts.signin.registration import OPEN
from peer.identity.accounts.users import NewUser
from peer.identity.oidc.people import People
from tests.support.accounts.world import accounts_of
from tests.support.replication.world import Peer, SimPeers, simulate
from tools.apply.changes import Comparison
from tools.apply.wishes import read_spec


async def patch(peer: Peer, accounts: Accounts, **fields: Any) -> Any:
    call: Any = SimpleNamespace(
        principal=ROOT, context=SimpleNamespace(accounts=accounts, replica=peer.replica)
    )
    return await change_user(call, "ann", UserChange(**fields))


@pytest.mark.parametrize(("kind", "field"), [("email", "email"), ("hook", "phone")])
def test_the_last_address_for_codes_goes_only_with_the_codes(kind: str, field: str) -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        accounts = accounts_of(a)
        user = await accounts.users.create(NewUser("ann", "ann@example.org", "+43 1 234567"))
        await accounts.users.change(user.id, lambda old: old._replace(factors=(kind,)))
        with pytest.raises(Conflict, match="locked out"):
            await patch(a, accounts, **{field: ""})
        assert getattr(await accounts.users.get(user.id), field)

        await accounts.users.change(user.id, lambda old: old._replace(factors=(kind, "totp")))
        await patch(a, accounts, **{field: ""})
        user = await accounts.users.change(user.id, lambda old: old._replace(factors=(kind,)))
        assert (await accounts.factors.ask(user, user.factors, Origin("192.0.2.0/24"))).factors == ()
        await patch(a, accounts, email="new@example.org", phone="+43 1 765432")
        await patch(a, accounts, reset_factors=True, **{field: ""})

    simulate(scenario)


def test_a_user_is_disabled_before_it_gains_rights(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        accounts = accounts_of(a)
        await accounts.users.create(NewUser("ann", fields={"policies": ["readonly"]}))
        written, change = list[User](), accounts.users.change

        async def noted(*arguments: Any) -> User:
            written.append(await change(*arguments))
            return written[-1]

        monkeypatch.setattr(accounts.users, "change", noted)
        await patch(a, accounts, state=DISABLED, policies=[], confined=False, role="operator")
        assert {one.state for one in written} == {DISABLED} and not written[-1].is_limited
        written.clear()
        await patch(a, accounts, state=ACTIVE, policies=["readonly"])
        assert all(one.is_limited for one in written) and written[-1].state == ACTIVE

    simulate(scenario)


@pytest.mark.parametrize("role", ["user", "operator"])
def test_a_user_who_loses_the_last_limit_is_confined(role: str) -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        accounts = accounts_of(a)
        await accounts.users.create(NewUser("ann", role=role))
        assert not (await patch(a, accounts, policies=[], groups=[])).confined
        await patch(a, accounts, policies=["readonly"], confined=False)
        assert (await patch(a, accounts, policies=[])).confined
        assert (await patch(a, accounts, policies=[])).confined
        assert not (await patch(a, accounts, confined=False)).confined

    simulate(scenario)


def test_a_sign_in_undoes_no_change_until_the_rules_give_something_else() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        accounts = accounts_of(a)
        sign_in = partial(People(accounts).admit, "issuer", "1", ["ann"])
        await sign_in(Rights(None, "viewer", ()))
        await patch(a, accounts, role="user")
        await patch(a, accounts, policies=["readonly"])
        ann = await sign_in(Rights(None, "viewer", ()))
        assert (ann.role, ann.policies) == ("user", ("readonly",))
        assert (await sign_in(Rights(None, "user", ("backup",)))).policies == ("backup",)
        assert (await sign_in(Rights(None, "viewer", ()))).role == "viewer"

    simulate(scenario)


def test_a_person_whom_the_rules_move_away_from_her_last_group_is_confined() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        accounts = accounts_of(a)
        sign_in = partial(People(accounts).admit, "issuer", "1", ["ann"])
        ann = await sign_in(Rights(None, "user", ()))
        await accounts.groups.set(ann.tenant, "kids", ("readonly",))
        await patch(a, accounts, groups=["kids"])
        ann = await sign_in(Rights((await accounts.tenants.create("team")).id, "user", ()))
        assert ann.is_limited and not ann.groups

    simulate(scenario)


def test_no_sign_in_or_registration_gets_a_deleted_users_name() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        accounts, names = accounts_of(a), {"ann"}
        await accounts.users.delete(await accounts.users.create(NewUser("ann")))
        for _ in range(5):
            person = await People(accounts_of(b)).admit("issuer", "1", ["Ann"], Rights(None, "user", ()))
            assert person.name.lower() not in names
            names.add(person.name.lower())
            await accounts.users.delete(person)
        accounts.registration.mode = OPEN
        with pytest.raises(Conflict, match="deleted user"):
            await accounts.registration.register("ANN", "", "a long password", Origin("test"))
        await accounts.users.create(NewUser("ann", reuse_name=True))

    simulate(scenario)


def test_a_change_of_what_a_provider_gave_says_how_long_it_holds() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        accounts = accounts_of(a)
        ann = await accounts.users.create(NewUser("ann"))
        assert not (await patch(a, accounts, role="viewer")).warning
        await accounts.users.change(ann.id, lambda now: now._replace(more={SSO: ["issuer", "1"]}))
        for fields in ({"role": "user"}, {"policies": ["readonly"]}):
            assert "holds until" in (await patch(a, accounts, **fields)).warning
        assert not (await patch(a, accounts, state=DISABLED)).warning

    simulate(scenario)


def test_a_file_gives_nothing_to_whoever_took_its_name_at_a_provider(tmp_path: Path) -> None:
    def planned(entry: str, *, sso: bool) -> list[str]:
        ann = {"name": "ann", "tenant": "ann", "state": ACTIVE, "created": datetime.now(UTC).isoformat()}
        client: Any = SimpleNamespace(
            user=lambda _: UserInfo.from_json(ann | {"sso": sso}), tenant=lambda _: None, change_user=print
        )
        (file := tmp_path / "store.toml").write_text(f"[users.ann]\n{entry}\n")
        wishes = read_spec(file)
        return [one.text for _, some in Comparison(wishes, client).plans(wishes.entries) for one in some]

    assert planned('role = "operator"', sso=False) and planned("enabled = false", sso=True)
    for entry in ('role = "operator"', "enabled = true", ""):
        with pytest.raises(Conflict, match="through a provider"):
            planned(entry, sso=True)
