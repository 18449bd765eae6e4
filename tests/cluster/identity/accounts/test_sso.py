"""Signing in through a provider on loopback, at real peers."""

import asyncio
import json
import ssl
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, parse_qsl, urlsplit

import pytest

from peer.identity.accounts.providers import Provider as Stored
from peer.identity.oidc.remote import Down, Remote
from tests.support.accounts.provider import CLIENT, SECRET, Browser, Provider, mock_provider
from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.network.certificates import new_authority
from tests.support.waiting import wait_until


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWorld]:
    with ClusterWorld(tmp_path_factory.mktemp("sso"), 2, replicas=1) as world:
        for name in ("acme", "other"):
            assert send(world, "POST", "/v1/tenants", {"name": name}).status == 201
        yield world


@pytest.fixture
def provider(world: ClusterWorld) -> Iterator[Provider]:
    with Provider("/application/o/atoll/") as provider:  # the issuer ends as Authentik's
        put(world, provider.settings())
        yield provider
    assert send(world, "DELETE", "/v1/providers/id").status == 204


def send(world: ClusterWorld, method: str, path: str, body: Any = None, token: str = "") -> Answer:
    headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {token}"} if token else {})
    return world.call(method, path, None if body is None else json.dumps(body).encode(), headers)


def put(world: ClusterWorld, settings: dict[str, Any], name: str = "id") -> Any:
    answer = send(world, "PUT", f"/v1/providers/{name}", settings)
    assert answer.status == 200, answer.message
    return answer.json


def enter(world: ClusterWorld, provider: Provider, subject: str) -> tuple[str, Any]:
    """Sign in; return the session's token, and the user as operators see it."""
    token = provider.sign_in(world.api_url(), "id", subject)
    name = send(world, "GET", "/v1/auth/me", token=token).json["name"]
    return token, next(one for one in world.json_of("/v1/users")["users"] if one["name"] == name)


def refusal(world: ClusterWorld, subject: str = "eve") -> str:
    browser = Browser()
    place = browser.sign_in(world.api_url(), "id", subject)
    assert not browser.token
    return place.removeprefix("/#/~sso/")


def test_a_sign_in_begins_at_one_peer_and_ends_at_another(world: ClusterWorld) -> None:
    """Goal: with a provider that others wrote, the page finds its session in the cookie."""
    with mock_provider() as issuer:
        settings = {"issuer": issuer, "client_id": "c", "secret": "s", "label": "Mock", "local": True}
        shown = put(world, settings | {"rules": [{"group": "staff", "tenant": "acme"}]}, "mock")
        assert {f"{world.api_url(i)}/v1/auth/sso/callback" for i in (0, 1)} == set(shown["redirect_urls"])
        browser = Browser()
        browser.ask(
            f"{issuer}/users/7", json.dumps({"preferred_username": "mia", "groups": ["staff"]}), "PUT"
        )
        assert (
            browser.sign_in(world.api_url(0), "mock", "7", "/photos/a b/", world.api_url(1))
            == "/#/photos/a%20b/"
        )
        assert world.json_of("/v1/providers?check=true")["providers"][0]["problems"] == []
    page = json.loads(browser.ask(f"{world.api_url()}/v1/console", "{}", Origin=world.api_url())[1])
    assert [page["user"][one] for one in ("name", "tenant", "sso")] == ["mia", "acme", True]
    assert page["providers"] == [{"name": "mock", "label": "Mock"}]
    assert Browser().sign_in(world.api_url(), "mock", "7") == "/#/~sso/down"
    assert send(world, "DELETE", "/v1/providers/mock").status == 204


def test_a_wrong_token_signs_nobody_in_and_the_audit_log_says_why(
    world: ClusterWorld, provider: Provider
) -> None:
    """Goal: each check of an ID token refuses on its own."""
    now = time.time()
    faults: list[tuple[str, Any, str]] = [
        ("wrong", {"aud": "x"}, "another audience"),
        ("wrong", {"aud": [CLIENT, "x"]}, "azp"),
        ("wrong", {"azp": "x"}, "azp"),
        ("wrong", {"iss": provider.issuer[:-1]}, "another issuer"),
        ("wrong", {"nonce": "x"}, "nonce"),
        ("wrong", {"nonce": None}, "nonce"),
        ("wrong", {"exp": now - 100}, "expired"),
        ("wrong", {"exp": None}, "no valid time"),
        ("wrong", {"exp": float("nan")}, "no valid time"),
        ("wrong", {"nbf": now + 3000}, "not valid yet"),
        ("wrong", {"sub": ""}, "no valid subject"),
        ("algorithm", "none", "algorithm"),
        ("algorithm", "HS256", "algorithm"),
        ("user_info", {"sub": "boss"}, "UserInfo"),
        ("secret", "another", "invalid_client"),
        ("document", {"authorization_response_iss_parameter_supported": True}, "another issuer has answered"),
    ]
    for switch, value, why in faults:
        provider.reset()
        setattr(provider, switch, value)
        assert refusal(world) == "failed", why
        log = send(world, "GET", "/v1/audit?kind=session.sso")
        assert why in log.json["events"][-1]["result"] and SECRET.encode() not in log.body
    assert send(world, "GET", "/v1/users/eve").status == 404
    provider.reset()
    provider.wrong = {"aud": [CLIENT, "x"], "azp": CLIENT, "iat": now + 30}
    enter(world, provider, "eve")


def test_a_sign_in_ends_only_in_its_browser_once_and_in_the_page(
    world: ClusterWorld, provider: Provider
) -> None:
    """Goal: OIDC-4, and no redirect leads away."""
    mine, other = Browser(), Browser()
    url = mine.callback(world.api_url(), "id", "kim", "//x.invalid/\\\r\n#")
    assert other.ask(url)[0] == "/#/~sso/expired"
    stolen = other.callback(world.api_url(), "id", "kim")
    assert other.ask(url)[0] == "/#/~sso/expired"
    code = parse_qs(urlsplit(mine.callback(world.api_url(), "id", "kim")).query)["code"][0]
    assert other.ask(stolen.replace("?code=", f"?code={code}&was="))[0] == "/#/~sso/expired"  # by PKCE
    assert other.ask(f"{stolen}&error=access_denied")[0] == "/#/~sso/denied" and not other.token
    assert mine.ask(url)[0] == "/#//x.invalid/%5C%0D%0A%23" and mine.token
    assert mine.ask(url)[0].startswith("/#/~sso/expired/")
    assert Browser().sign_in(world.api_url(), "none", "kim") == "/#/~sso/failed"


@pytest.mark.parametrize("switch", ["only_userinfo", "groups_need_scope", ""])
def test_providers_differ_and_rotate_their_keys(world: ClusterWorld, provider: Provider, switch: str) -> None:
    """Goal: Authelia, Dex and Keycloak need no setting of their own."""
    put(world, provider.settings(rules=[{"group": "staff", "tenant": "acme"}]))
    vars(provider)[switch] = True
    provider.person("1", preferred_username="dora", groups=["staff" if switch else "/staff"])
    first = enter(world, provider, "1")[1]
    provider.rotate("Ed25519")
    assert enter(world, provider, "1")[1]["name"] == first["name"]
    assert first["name"].startswith("dora") and first["tenant"] == "acme"


def test_a_scope_that_is_offered_but_refused(world: ClusterWorld, provider: Provider) -> None:
    """Goal: a sign-in does without `groups`, once; the check names scopes that keep people out, and no others."""

    def problems(*scopes: str) -> str:
        put(world, provider.settings(scopes=scopes, rules=[{"group": "staff"}]))
        return " ".join(world.json_of("/v1/providers?check=true")["providers"][0]["problems"])

    def signs_in() -> bool:
        browser = Browser()
        place = browser.sign_in(world.api_url(), "id", "uma")
        if place.startswith(provider.url):
            assert browser.ask(browser.ask(place, "sub=uma")[0])[0].startswith("/#/")
        return bool(browser.token)

    provider.person("uma", groups=["staff"])
    provider.document = {"scopes_supported": ["openid", "profile", "groups"]}
    provider.refused_scopes = {"groups"}
    assert not problems() and signs_in()
    assert not problems("profile") and signs_in()
    assert "refuses one of the scopes" in problems("groups") and not signs_in()
    provider.refused_scopes = {"profile"}
    assert "refuses one of the scopes" in problems() and not signs_in()
    provider.refused_scopes, provider.groups_need_scope = set(), True
    assert "groups is not asked for" in problems("profile")


@pytest.mark.parametrize("sign", [{"_claim_names": {"groups": "src1"}}, {"hasgroups": True}])
def test_groups_that_the_provider_leaves_out_disable_nobody(
    world: ClusterWorld, provider: Provider, sign: dict[str, Any]
) -> None:
    put(world, provider.settings(rules=[{"group": "staff", "tenant": "acme"}]))
    provider.person("max", groups=["staff"])
    token, _ = enter(world, provider, "max")
    provider.person("max", **sign)
    assert refusal(world, "max") == "groups"
    assert "TooManyGroups" in world.json_of("/v1/audit?kind=session.sso")["events"][-1]["result"]
    assert send(world, "GET", "/v1/buckets", token=token).status == 200
    put(world, provider.settings(rules=[{"subject": "max", "tenant": "acme"}]))
    enter(world, provider, "max")


def test_the_lapse_is_set_by_option_or_file_and_stays_until_it_is_set_again(
    world: ClusterWorld, provider: Provider, tmp_path: Path
) -> None:
    assert put(world, provider.settings())["lapse_s"] == 30 * 86_400
    unlabelled = world.atoll("provider", "set", "id", "--label", "", "--audience", "programs", "--rule", "")
    assert unlabelled.returncode == 0 and "lapse" not in unlabelled.stdout, unlabelled.stderr
    assert put(world, provider.settings())["lapse_s"] == 30 * 86_400
    assert "7 d after" in world.atoll("provider", "set", "id", "--lapse", "7d").stdout
    assert put(world, provider.settings())["lapse_s"] == 7 * 86_400
    (tmp_path / "file").write_text(f'[providers.id]\nissuer = "{provider.issuer}"\nlapse = "12h"')
    assert world.atoll("apply", str(tmp_path / "file")).returncode == 0
    assert put(world, provider.settings())["lapse_s"] == 12 * 3600
    assert put(world, provider.settings(lapse_s=0))["changes"] == ["lapse_s"]
    assert "lapse_s" not in put(world, provider.settings())


@pytest.mark.slow
def test_commands_tell_whose_sign_in_has_lapsed(world: ClusterWorld, provider: Provider) -> None:
    put(world, provider.settings(lapse_s=60))
    provider.person("lea", preferred_username="lea")
    token, _ = enter(world, provider, "lea")
    assert world.atoll("key", "create", "--user", "lea").returncode == 0
    wait_until(lambda: send(world, "GET", "/v1/auth/me", token=token).status == 401, "the lapse", 120)

    def told() -> list[bool]:
        lines = (
            "user show lea",
            "user list --search lea",
            "key list --user lea",
            "key list --all",
            "user enable lea",
        )
        return ["lapsed" in ran.stdout + ran.stderr for ran in (world.atoll(*one.split()) for one in lines)]

    assert told() == [True] * 5
    assert json.loads(world.atoll("user", "show", "lea", "-o", "json").stdout)["lapsed"] is True
    put(world, provider.settings(lapse_s=0))
    assert told() == [False] * 5


def test_people_carry_the_lapse_so_that_a_restore_revives_no_key_before_their_provider(
    world: ClusterWorld, provider: Provider, tmp_path: Path
) -> None:
    """Goal: PROVIDER-2, for people from before the setting and after it."""
    for name, lapse_s in (("early", 0), ("late", 600)):
        put(world, provider.settings(lapse_s=lapse_s))
        provider.person(name, preferred_username=name)
        enter(world, provider, name)
    assert world.atoll("backup", "add", "usb", "--to", str(tmp_path), "--plain").returncode == 0
    assert world.atoll("backup", "status", "--wait").returncode == 7  # partial: a plain one has no secrets
    assert world.atoll("backup", "remove", "usb", "--yes").returncode == 0
    put(world, provider.settings(lapse_s=0))
    records = [file.read_text() for file in tmp_path.rglob("*") if file.is_file() and "/user-" in str(file)]
    for name in ("early", "late"):
        assert any(f'"{name}"' in one and "lapse_s" in one for one in records), records


def test_no_claim_leads_into_another_account(world: ClusterWorld, provider: Provider) -> None:
    """Goal: OIDC-3."""
    local = {"name": "ann", "email": "ann@example.org", "password": "correct horse", "role": "operator"}
    assert send(world, "POST", "/v1/users", local).status == 201
    names = []
    for number, wish in enumerate(["ANN", "ann", "ann@example.org", "root", "../*", "ann/x", "\ud800", 7]):
        provider.person(str(number), preferred_username=wish, email="ann@example.org", email_verified=True)
        user = enter(world, provider, str(number))[1]
        assert (user["role"], user["email"], user["password"]) == ("user", "", False)
        names.append(user["name"].lower())
    assert len({*names, "ann", "root"}) == 10 and not set("".join(names)) & set("/*")
    provider.person("1", preferred_username="renamed")
    token, user = enter(world, provider, "1")
    assert user["name"] == names[1]
    path = f"/v1/users/{names[1]}"
    for answer in (
        send(world, "PUT", f"{path}/password", {"password": "correct horse"}),
        send(world, "POST", f"{path}/link", {}),
        send(world, "POST", f"{path}/link", {"invite": True}),
        send(world, "POST", "/v1/auth/password", {"old": "", "new": "correct horse"}, token),
    ):
        assert answer.code == "SingleSignOn"
    assert send(world, "POST", "/v1/auth/login", {"user": "ann", "password": "correct horse"}).status == 200
    assert send(world, "DELETE", path).status == 204
    assert enter(world, provider, "1")[1]["name"] == "renamed"


def test_the_rules_are_applied_at_each_sign_in(world: ClusterWorld, provider: Provider) -> None:
    """Goal: rights follow the groups; who matches no rule loses sessions and keys, and a disabled user stays out."""
    rules = [
        {"group": "readers", "tenant": "acme", "policies": ["readonly"]},
        {"group": "staff", "tenant": "other"},
        {"group": "admins", "role": "operator"},
        {"group": "solo"},
    ]
    put(world, provider.settings(rules=rules))
    assert refusal(world, "bob") == "unmapped" and send(world, "GET", "/v1/users/bob").status == 404

    def become(*groups: str) -> tuple[str, tuple[Any, ...]]:
        provider.person("bob", groups=groups)
        token, user = enter(world, provider, "bob")
        return token, (
            user["tenant"],
            user["role"],
            send(world, "PUT", "/v1/buckets/bobs", token=token).status != 403,
        )

    assert become("solo")[1] == ("bob", "user", True)
    assert become("readers")[1] == ("acme", "user", False)
    assert become("readers", "admins")[1] == ("operators", "operator", True)
    assert become("solo")[1] == ("bob", "user", True)
    token, rights = become("staff")
    assert rights == ("other", "user", True)
    made = send(world, "POST", "/v1/keys", {}, token).json
    key = f"{made['access_key']}:{made['secret_key']}"

    def statuses() -> list[int]:
        return [send(world, "GET", "/v1/buckets", token=one).status for one in (token, key)]

    provider.person("bob", groups=[])
    assert refusal(world, "bob") == "unmapped" and statuses() == [401, 403]
    become("staff")
    assert statuses() == [401, 200]
    provider.person("bob", groups=[])
    assert refusal(world, "bob") == "unmapped"
    assert send(world, "PATCH", "/v1/users/bob", {"state": "disabled"}).status == 200
    provider.person("bob", groups=["staff"])
    assert refusal(world, "bob") == "disabled" and statuses() == [401, 403]


def test_operators_do_not_lock_themselves_out(world: ClusterWorld, provider: Provider) -> None:
    admins, path = {"group": "admins", "role": "operator"}, "/v1/providers/id"
    settings = provider.settings(rules=[admins])
    put(world, settings)
    provider.person("chief", groups=["admins"])
    token, _ = enter(world, provider, "chief")
    for change in (
        {"rules": [{"group": "admins"}]},
        {"rules": [admins | {"subject": "another"}]},
        {"issuer": provider.issuer + "2"},
    ):
        assert send(world, "PUT", path, settings | change, token).code == "OwnAccount"
    assert send(world, "DELETE", path, token=token).status == 409
    assert "warning" not in send(world, "PUT", path, settings | {"label": "New"}, token).json
    mistyped = settings | {"rules": [admins | {"group": "admin"}]}
    assert "in the group admin;" in send(world, "PUT", path, mistyped, token).json["warning"]


def test_bad_settings_change_nothing_and_the_secret_is_never_shown(
    world: ClusterWorld, provider: Provider
) -> None:
    """Goal: each mistake is named."""
    mistakes: list[tuple[dict[str, Any], str]] = [
        ({"local": False}, "https://"),
        ({"local": False, "issuer": provider.url.replace("http", "https")}, "this machine itself"),
        ({"issuer": f"{provider.url}/.well-known/openid-configuration"}, "without /.well-known"),
        ({"issuer": provider.url, "secret": None}, "give it again"),
        ({"client_id": ""}, "give its id"),
        ({"audiences": [CLIENT]}, "cannot be an audience"),
        ({"lapse_s": 7}, "too short"),
        ({"lapse_s": 600, "label": ""}, "only sign-ins lapse"),
        ({"ca": "x"}, "no certificate"),
        ({"rules": [{"tenant": "acme"}]}, "rule 1 needs a group"),
        ({"rules": [{"group": "a", "tenant": "nobody"}]}, "no tenant 'nobody'"),
        ({"rules": [{"group": "a", "tenant": "acme", "policies": ["none"]}]}, "'none'"),
        ({"rules": [{"group": "a", "role": "operator", "policies": ["readonly"]}]}, "to an operator"),
        ({"label": ""}, "needs a tenant"),
    ]
    before = send(world, "GET", "/v1/providers").body
    for fields, why in mistakes:
        assert why in send(world, "PUT", "/v1/providers/id", provider.settings(**fields)).message
    assert send(world, "PUT", "/v1/providers/id?plan=true", provider.settings(secret="x")).json[
        "changes"
    ] == ["secret"]
    assert send(world, "GET", "/v1/providers").body == before and SECRET.encode() not in before
    assert not provider.asked
    assert put(world, provider.settings(secret=None, label="New"))["changes"] == ["label"]
    enter(world, provider, "zoe")


def test_commands_set_a_provider_and_the_doctor_tries_it(
    world: ClusterWorld, provider: Provider, tmp_path: Path
) -> None:
    """Goal: `provider set` changes only what it names, and `doctor` says what to do."""
    (tmp_path / "secret").write_bytes(b"\xef\xbb\xbfwrong words\r\n")
    rule = "group=cn=staff,ou=people,tenant=acme,policy=readonly"
    done = world.atoll("provider", "set", "id", "--secret-file", str(tmp_path / "secret"), "--rule", rule)
    assert rule in done.stdout and f"{world.api_url(1)}/v1/auth/sso/callback" in done.stdout, done.stderr
    assert CLIENT in done.stdout and "is set" in done.stdout and "wrong words" not in done.stdout
    assert "with --secret-file" in world.atoll("provider", "set", "id", "--issuer", provider.url).stderr
    done = world.atoll("doctor")
    assert done.returncode == 11 and "id: it refuses the client's id or secret" in done.stdout
    provider.secret = "wrong words"
    provider.person("lea", groups=["cn=staff,ou=people"])
    assert enter(world, provider, "lea")[1]["policies"] == ["readonly"]
    done = world.atoll("user", "set", "lea", "--policy", "readwrite")
    assert "single sign-on" in done.stdout and "holds until the rules" in done.stderr


def test_the_check_names_what_is_wrong_with_a_provider(world: ClusterWorld, provider: Provider) -> None:
    """Goal: each finding, and none for a provider that works."""

    def problems() -> str:
        return " ".join(world.json_of("/v1/providers?check=true")["providers"][0]["problems"])

    assert not problems()
    for fields, why in (
        ({"issuer": provider.issuer[:-1]}, "calls itself"),
        ({"jwks_uri": f"{provider.url}/nothing"}, "answered 404"),
        ({"jwks_uri": "file:///keys"}, "is no address"),
        ({"jwks_uri": 7}, "no document"),
        ({"padding": "x" * 600_000}, "larger than"),
        ({"id_token_signing_alg_values_supported": ["HS256"]}, "signs only with HS256"),
        ({"code_challenge_methods_supported": ["plain"]}, "PKCE"),
    ):
        provider.document = dict(fields)
        assert why in problems()
    provider.document = {"code_challenge_methods_supported": None}  # as Entra ID, which has PKCE
    put(world, provider.settings(secret=""))
    assert "PKCE" not in problems()
    provider.reset()
    send(world, "POST", "/v1/tenants", {"name": "brief"})
    put(world, provider.settings(scopes=["roles"], rules=[{"subject": "*", "tenant": "brief"}]))
    send(world, "DELETE", "/v1/tenants/brief")
    send(world, "POST", "/v1/tenants", {"name": "brief"})
    assert "scope roles" in problems() and "rule 1 names tenant 'brief'" in problems()


def test_a_provider_with_its_own_authority_and_a_cluster_with_a_public_url(tmp_path: Path) -> None:
    """Goal: certificates are checked, and a sign-in at another address moves to the public one first."""
    authority, tls = new_authority(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    (tmp_path / "pem").write_bytes(b"".join(authority.issue("127.0.0.1")))
    tls.load_cert_chain(tmp_path / "pem")
    options = ["--public-url", "https://atoll.invalid"]
    with Provider(tls=tls) as provider, ClusterWorld(tmp_path, 1, replicas=1, options=options) as world:
        assert put(world, provider.settings())["redirect_urls"] == [
            "https://atoll.invalid/v1/auth/sso/callback"
        ]
        assert "not trusted" in world.json_of("/v1/providers?check=true")["providers"][0]["problems"][0]
        put(world, provider.settings(ca=authority.pem.decode()))
        browser, begin = Browser(), "/v1/auth/sso?provider=id"
        assert browser.ask(world.api_url() + begin)[0].startswith(f"https://atoll.invalid{begin}")
        place = browser.ask(world.api_url() + begin, Host="atoll.invalid")[0]
        back = provider.answer("authorize", dict(parse_qsl(urlsplit(place).query)) | {"sub": "kim"}, "")[1]
        assert browser.ask(back.replace("https://atoll.invalid", world.api_url()))[0] == "/#/"
        assert "__Host-atoll-sso" in browser.cookies and browser.token


def test_the_guard_keeps_a_peer_from_its_own_machine(provider: Provider) -> None:
    """Goal: OIDC-1 holds at each connection, also for addresses that only the provider's document names."""
    env: Any = None
    remote = Remote(env, Stored("id", provider.issuer))
    for url, why in (
        (provider.url, "https://"),
        (provider.url.replace("http", "https"), "this machine itself"),
    ):
        with pytest.raises(Down, match=why):
            asyncio.run(remote._get(f"{url}/keys"))
    assert not provider.asked
