"""Providers on virtual time: rules, web identities, cached keys, accounts, backups."""

import asyncio
import json
import re
from collections.abc import Iterator, Mapping
from fnmatch import fnmatchcase
from itertools import cycle
from typing import Any
from unittest.mock import patch
from urllib.parse import parse_qsl, urlsplit

import pytest
from joserfc.jwk import ECKey

from atoll.errors import AtollError, Denied, Invalid
from peer.identity.accounts import providers
from peer.identity.accounts.networks import Origin
from peer.identity.accounts.providers import Rights, Rule, rights_of, subject_key
from peer.identity.accounts.quotas.usage import MissingRows
from peer.identity.accounts.records import (
    DISABLED,
    OPERATOR,
    USER,
    VIEWER,
    Narrowing,
    decode,
    encode,
    updated,
)
from peer.identity.accounts.service import AccountOptions, Accounts
from peer.identity.accounts.signin.throttles import STEPS
from peer.identity.accounts.users import NewUser
from peer.identity.oidc import settings
from peer.identity.oidc.flow import Failed
from peer.identity.oidc.people import People
from peer.identity.oidc.remote import AGAIN_S, KEPT_S, STALE_S, Down, Remote
from peer.identity.oidc.service import Oidc
from peer.objects.callers import OPERATORS
from tests import ROOT as ROOT_DIRECTORY
from tests.support.accounts.provider import AUDIENCE, CLIENT, Provider
from tests.support.accounts.world import Plain
from tests.support.backup.catalog_world import HERE, NEW, OLD, CatalogPeer, in_cluster
from tools.cli.admin.providers import rule_in, rule_text

OWN = Rights(None, USER, ())


@pytest.fixture
def issuer() -> Iterator[Provider]:
    """A provider that answers without sockets, which virtual time cannot wait for."""

    async def exchange(_: Remote, url: str, headers: Mapping[str, str], form: Any) -> tuple[int, bytes]:
        await asyncio.sleep(0.01)
        status, answer = provider.answer(
            url.rpartition("/")[2], dict(form or {}), headers.get("Authorization", "")
        )
        return status, json.dumps(answer).encode()

    with patch("tests.support.accounts.provider.ThreadingHTTPServer") as server:
        server().server_port = 443
        provider = Provider()
    with patch.object(Remote, "_exchange", exchange):
        yield provider


async def trust(it: CatalogPeer, issuer: Provider, *rules: Rule) -> Oidc:
    record = providers.Provider(
        "ci", issuer.issuer, CLIENT, audiences=(AUDIENCE,), label="CI", local=True, table=rules
    )
    await it.accounts.providers.put(record.marked())
    return Oidc(it.replica, it.accounts)


def token(issuer: Provider, subject: str = "job", **claims: Any) -> str:
    return issuer.token(subject, **{"iat": None, "exp": 1 << 35} | claims)


async def code_for(oidc: Oidc, text: str) -> str:
    try:
        await oidc.identity_of(text)
    except AtollError as error:
        return error.code
    return ""


def test_a_network_has_a_limit_of_steps_that_sign_nobody_in(issuer: Provider) -> None:
    """Goal (THROTTLE-5): it holds for all peers together. Beyond it the provider is not asked."""
    office, home = Origin("192.0.2.0/24", ""), Origin("198.51.100.0/24", "")
    issuer.secret, issuer.wrong = "", {"iat": None, "exp": 1 << 35}

    async def scenario(it: CatalogPeer) -> None:
        await trust(it, issuer, Rule(subject="*"))
        every = [
            Accounts(
                peer.replica,
                it.accounts.sealer,
                Plain(),
                AccountOptions(sign_in_tries=1),
                lacks=lambda: MissingRows(False, ()),
            )
            for peer in it.world.peers
        ]
        flows = cycle([Oidc(it.replica, one).flow for one in every])

        async def begin(origin: Origin = office) -> dict[str, str]:
            url = await next(flows).begin("ci", "http://127.0.0.1/back", "", "cookie", origin)
            back = issuer.answer("authorize", dict(parse_qsl(urlsplit(url).query)) | {"sub": "ida"}, "")[1]
            return dict(parse_qsl(urlsplit(back).query))

        async def finish(answer: dict[str, str], origin: Origin = office) -> str:
            try:
                await next(flows).finish(answer, "cookie", origin)
            except Failed as failed:
                return failed.reason
            return "in"

        used, waiting = await begin(), await begin()
        assert await finish(used) == "in"
        assert [await finish(used) for _ in range(STEPS - 2)] == ["expired"] * (STEPS - 2)
        await begin()
        asked = issuer.asked.total()
        with pytest.raises(Failed) as refused:
            await begin()
        assert refused.value.reason == await finish(waiting) == "throttled" and issuer.asked.total() == asked
        assert await finish(await begin(home), home) == "in"

    in_cluster(NEW, scenario)


def test_rules_combine() -> None:
    rules = [
        Rule("a", tenant=b"1", policies=("p",)), Rule("/b", tenant=b"1", policies=("q",)), Rule("all", tenant=b"1"),
        Rule("c", tenant=b"2", role=VIEWER, policies=("r",)), Rule("boss", tenant=OPERATORS, role=OPERATOR),
        Rule("d", "repo:x/[a]?:*", b"3"),
    ]  # fmt: skip
    for groups, rights in {
        "": None, "A aa x/a d": None, "/a b": (b"1", USER, ("p", "q")), "all": (b"1", USER, ()),
        "all a": (b"1", USER, ("p", "readwrite")), "c a": (b"1", VIEWER, ("p",)), "a boss": (OPERATORS, OPERATOR, ()),
    }.items():  # fmt: skip
        assert rights_of(rules, "repo:x/ab:main", groups.split()) == rights
    assert rights_of(rules, "repo:x/[a]?:main", ["d"]) == (b"3", USER, ())
    assert rights_of(rules, "repo:x/[a]?:main", []) is None


def test_a_rule_is_typed_as_it_is_shown() -> None:
    for text in (
        "group=Domain Users,role=operator",
        "group=CN=a,DC=b,subject=x:*,tenant=t,policy=p,policy=q",
    ):
        assert rule_text(rule_in(text)) == text
    for text in ("staff", "group=a,polcy=p", "group=a,policies=p", "group=a,group=b", "group=a,policy="):
        with pytest.raises(Invalid):
            rule_in(text)


def test_web_identities_are_mapped_and_get_round_no_rule_of_people(issuer: Provider) -> None:
    """Goal: OIDC-1 and OIDC-2."""

    async def scenario(it: CatalogPeer) -> None:
        team = await it.accounts.tenants.create("team")
        rules = [
            Rule("boss", "", OPERATORS, "", OPERATOR),
            Rule("own"),
            Rule("", "job*", team.id, "team", USER, ("backup",)),
        ]
        oidc = await trust(it, issuer, *rules)
        for text in (
            *(token(issuer, aud=aud) for aud in (CLIENT, [CLIENT, AUDIENCE], "other", None)),
            *(token(issuer, iss="https://other.invalid"), "", "a.b.c", "e30.W10.", "ä.."),
        ):
            assert await code_for(oidc, text) == "InvalidIdentityToken"
        assert not issuer.asked
        found = await oidc.identity_of(token(issuer, "job/1*", groups=["boss"]) + "\n")
        assert found[2:] == ("job/1*", "ci:job%2F1%2A", team.id, ("backup",))
        assert await code_for(oidc, token(issuer, "x", groups=["boss", "own"])) == "AccessDenied"
        assert await code_for(oidc, token(issuer, exp=-100)) == "ExpiredToken"
        user = await People(it.accounts).admit(issuer.issuer, "job", [], OWN)
        await it.accounts.users.set_state(user.id, DISABLED)
        assert await code_for(oidc, token(issuer)) == "AccessDenied"
        await trust(it, issuer, *rules[1:])
        assert (await it.accounts.providers.all())[0].mark != found.mark

    in_cluster(OLD, scenario)


def test_keys_are_cached_follow_a_rotation_and_are_not_asked_for_at_each_forgery(issuer: Provider) -> None:
    async def scenario(it: CatalogPeer) -> None:
        oidc = await trust(it, issuer, Rule(subject="*", tenant=OPERATORS))
        old = token(issuer)
        assert set(await asyncio.gather(*(code_for(oidc, old) for _ in range(9)))) == {""}
        assert issuer.asked["keys"] == 1
        real, issuer.key = issuer.key, ECKey.generate_key("P-256", {"kid": issuer.key.kid})
        forged, issuer.key = token(issuer), real
        assert {await code_for(oidc, forged) for _ in range(9)} == {"InvalidIdentityToken"}
        assert issuer.asked["keys"] == 2
        await asyncio.sleep(AGAIN_S)
        issuer.rotate("PS256")
        assert [await code_for(oidc, one) for one in (token(issuer), old)] == ["", "InvalidIdentityToken"]
        old = token(issuer)
        issuer.rotate()
        with (
            patch("peer.identity.oidc.remote.KEPT_S", KEPT_S / 100),
            patch("peer.identity.oidc.remote.STALE_S", STALE_S / 100),
        ):
            await asyncio.sleep(KEPT_S / 100)
            assert await code_for(oidc, old) == "InvalidIdentityToken"
            issuer.down = True
            await asyncio.sleep(AGAIN_S)
            assert await code_for(oidc, token(issuer)) == ""
            await asyncio.sleep(STALE_S / 100)
            assert await code_for(oidc, token(issuer)) == Down.code

    in_cluster(OLD, scenario)


def test_a_token_whose_groups_were_left_out_gets_no_key(issuer: Provider) -> None:
    async def scenario(it: CatalogPeer) -> None:
        rules = Rule(subject="*", tenant=OPERATORS), Rule("guests", tenant=OPERATORS, policies=("denies",))
        oidc = await trust(it, issuer, *rules)
        assert await code_for(oidc, token(issuer, _claim_names={"groups": "src1"})) == "TooManyGroups"

    in_cluster(OLD, scenario)


@pytest.mark.parametrize("then", ["signs in", "provider deleted", "no lapse"])
def test_all_that_comes_from_a_sign_in_lapses(then: str) -> None:
    """Goal (PROVIDER-2): also credentials in steady use, at another peer, and those from before the setting."""

    async def scenario(it: CatalogPeer) -> None:
        here, there = (
            it.accounts,
            Accounts(
                it.world.peers[1].replica, it.accounts.sealer, Plain(), lacks=lambda: MissingRows(False, ())
            ),
        )
        record = providers.Provider("id", "i", label="ID")
        await here.providers.put(record)
        user = await People(here).admit("i", "s", ["ann"], OWN)
        session = (await here.signin.admit(user, HERE)).token
        key, local = (await here.keys.create(user.id)).key, await here.users.create(NewUser("bob"))
        made = await here.keys.create(user.id, narrowing=Narrowing(makers=(here.keys.as_maker(key),)))
        holder = await here.credentials.of_key(key.id)
        assert holder is not None
        issued = here.temporary.for_key(holder, 3600, None)
        named = issued.principal.access_key, issued.token

        async def working() -> list[bool]:
            async def temporary() -> object:
                return there.temporary.known(*named) or await there.temporary.holder(
                    there.temporary.open(*named)
                )

            known = there.credentials
            uses = known.of_token(session), known.of_key(key.id), known.of_key(made.key.id), temporary()
            found = await asyncio.gather(*uses, known.without_session(user.id, ()), return_exceptions=True)
            assert await known.without_session(local.id, ())
            return [one is not None and not isinstance(one, Denied) for one in found]

        async def after(seconds: int) -> list[bool]:
            for _ in range(seconds):
                await working()
                await asyncio.sleep(1)
            return await working()

        assert all(await after(5))
        record = updated(record, {providers.LAPSE: 60})
        await here.providers.put(record)
        assert all(await after(35))
        await here.signin.admit(await here.users.get(user.id), HERE)
        assert all(await after(45)) and not any(await after(20))
        if then == "signs in":
            await here.signin.admit(user, HERE)
            assert all(await working())
        elif then == "no lapse":
            await here.providers.put(record.with_lapse(0))
            assert all(await after(5))
        else:
            await People(here).hand_lapse(record)
            await here.providers.delete("id")
            assert not any(await after(5))

    in_cluster(OLD, scenario)


def test_a_rule_at_a_public_issuer_names_an_owner_unless_it_is_stored_already() -> None:
    github = providers.Provider("ci", "https://token.actions.githubusercontent.com", audiences=("a",))

    def having(rule: Rule) -> providers.Provider:
        return github._replace(table=(rule._replace(tenant=b"1"),))

    wide = ("*", "**", "repo:*", "repo:acme*", "repo:*/site:*", "*:ref:refs/heads/main")
    for rule in (*(Rule(subject=one) for one in wide), Rule("*"), Rule("/*"), Rule("acme*", "*")):
        with pytest.raises(Invalid, match="lets in strangers"):
            settings.check(having(rule), [], github)
        settings.check(having(rule), [], having(rule))
        settings.check(having(rule)._replace(issuer=f"{github.issuer}/acme"), [])
    for rule in (Rule(subject="repo:acme/*"), Rule(subject="1234"), Rule("acme", "*"), Rule("acme/*")):
        settings.check(having(rule), [])


def test_a_rule_does_not_lose_its_last_policy() -> None:
    def having(*policies: str) -> providers.Provider:
        rule = Rule("staff", tenant=b"1", policies=policies)
        return providers.Provider("ci", "https://id.example.org", audiences=("a",), table=(rule,))

    with pytest.raises(Invalid, match="policy readwrite"):
        settings.check(having(), [], having("readonly"))
    settings.check(having("readwrite"), [], having("readonly"))
    settings.check(having(), [], having())


def test_the_advised_rules_are_accepted_and_match_both_forms_of_githubs_subjects() -> None:
    github = providers.Provider("ci", "https://token.actions.githubusercontent.com", audiences=("a",))
    refusal = settings.too_wide(github, Rule(subject="*"))
    for text in (refusal, (ROOT_DIRECTORY / "docs" / "sso.md").read_text()):
        patterns = re.findall(r"repo:acme\S*/\*", text)
        assert not any(settings.too_wide(github, Rule(subject=pattern)) for pattern in patterns)
        for subject in ("repo:acme/site:ref:main", "repo:acme@123456/site@456789:ref:main"):
            assert any(fnmatchcase(subject, pattern) for pattern in patterns)


def test_first_sign_ins_at_once_make_one_account() -> None:
    async def scenario(it: CatalogPeer) -> None:
        people = People(it.accounts)
        users = await asyncio.gather(*(people.admit("i", "s", [name], OWN) for name in ("a", "a", "a", "b")))
        assert (
            {one.id for one in (await it.accounts.users.page()).records}
            == {one.id for one in users}
            == {users[0].id}
        )

    in_cluster(OLD, scenario)


@pytest.mark.parametrize("plain", [False, True])
def test_a_backup_has_providers_and_whose_accounts_are_whose(plain: bool) -> None:
    async def before(it: CatalogPeer) -> Any:
        sealed, rules = (
            it.accounts.providers.seal("id", "hush"),
            (Rule("a"), Rule("b", tenant=OPERATORS, policies=("p",))),
        )
        record = providers.Provider("id", "i", sealed=sealed, label="ID", table=rules).marked()
        await it.accounts.providers.put(record)
        return record, await People(it.accounts).admit("i", "s", ["ann"], OWN), await it.states(plain=plain)

    record, user, states = in_cluster(OLD, before)

    async def after(it: CatalogPeer) -> None:
        await People(it.accounts).admit("i", "s", ["ann"], Rights(OPERATORS, OPERATOR, ()))
        await it.restore(states)
        (found,) = await it.accounts.providers.all()
        assert (found.rules, found.mark) == (record.rules, record.mark)
        assert it.accounts.providers.secret_of(found) == ("" if plain else "hush")
        assert (await People(it.accounts).admit("i", "s", ["x"], OWN)).id == user.id

    in_cluster(NEW, after)


def test_a_deleted_users_name_stays_retired_after_a_restore() -> None:
    async def before(it: CatalogPeer) -> Any:
        await it.accounts.users.delete(await it.accounts.users.create(NewUser("ann")))
        return await it.states(plain=True)

    states = in_cluster(OLD, before)

    async def after(it: CatalogPeer) -> None:
        await it.restore(states)
        assert (await People(it.accounts).admit("i", "s", ["ann"], OWN)).name != "ann"

    in_cluster(NEW, after)


def test_stored_providers_stay_readable() -> None:
    rules = (Rule("g", "s", b"tenant-1", "t", USER, ("p",)), Rule("own"))
    record = providers.Provider("n", "i", "c", b"x", ("a",), ("s",), "u", "g", "L", "", True, rules, 7, b"m")
    stored = bytes.fromhex(
        "dc001001a16ea169a163c4017891a16191a173a175a167a14ca0c39296a167a173c40874656e616e742d31a174"
        "a47573657291a17096a36f776ea0c0a0a4757365729007c4016dc0"
    )
    assert encode(record) == stored and decode(providers.Provider, stored).rules == rules
    assert subject_key("i", "ü").hex() == "8f2f5040427f6b6f0c787c6e51ffad1746983362e2aece099979d57e08939f3b"
