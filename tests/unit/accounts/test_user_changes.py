"""What a request or a file may change in a user, and in which order, on virtual time."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from peer.accounts.principal import ROOT
from peer.accounts.records import ACTIVE, DISABLED, SSO, User
from peer.accounts.schema import UserChange
from peer.accounts.service import Accounts
from peer.accounts.users import NewUser
from peer.api.accounts.users import change_user
from peer.client.methods.people import UserInfo
from peer.errors import Conflict
from tests.support.accounts.world import accounts_of
from tests.support.replication.world import Peer, SimPeers, simulate
from tools.cli.apply.changes import Comparison
from tools.cli.apply.wishes import read_spec


async def patch(peer: Peer, accounts: Accounts, **fields: Any) -> Any:
    call: Any = SimpleNamespace(
        principal=ROOT, context=SimpleNamespace(accounts=accounts, replica=peer.replica)
    )
    return await change_user(call, "ann", UserChange(**fields))


def test_a_user_is_disabled_before_it_gains_rights(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        accounts = accounts_of(a)
        await accounts.users.create(NewUser("ann", fields={"policies": ["readonly"]}))
        written, change = list[User](), accounts.users.change

        async def noted(*arguments: Any) -> User:
            written.append(await change(*arguments))
            return written[-1]

        monkeypatch.setattr(accounts.users, "change", noted)
        await patch(a, accounts, state=DISABLED, policies=[], role="operator")
        assert {one.state for one in written} == {DISABLED} and not written[-1].is_limited
        written.clear()
        await patch(a, accounts, state=ACTIVE, policies=["readonly"])
        assert all(one.is_limited for one in written) and written[-1].state == ACTIVE

    simulate(scenario)


def test_a_limit_that_the_next_sign_in_lifts_gets_a_warning() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        accounts = accounts_of(a)
        ann = await accounts.users.create(NewUser("ann"))
        assert not (await patch(a, accounts, role="viewer")).warning
        await accounts.users.change(ann.id, lambda now: now._replace(more={SSO: ["issuer", "1"]}))
        for fields in ({"role": "user"}, {"policies": ["readonly"]}):
            assert "next sign-in" in (await patch(a, accounts, **fields)).warning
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
