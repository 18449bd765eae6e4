"""Accounts over HTTP, on real peers: registering, signing in, sessions."""

import secrets
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pyotp

from peer.gateway.api.routes import ROUTES
from tests.support.api.openapi_check import check
from tests.support.api.steps import PASSWORD, get, mailed, post
from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.waiting import wait_until


def test_an_account_and_its_sessions_work_through_every_peer(cluster: ClusterWorld) -> None:
    """Goal: an account made through one peer works through the others, as do its sessions, its new password and its new
    address. A wrong password and an unknown user get the same answer."""
    name = f"ann-{secrets.token_hex(4)}"
    account = {"user": name, "password": PASSWORD}
    email = f"{name}@example.org"
    assert post(cluster, "/v1/auth/register", account | {"email": email}).status == 201
    assert post(cluster, "/v1/auth/register", {"code": mailed(cluster, email)}).status == 200
    assert (
        post(cluster, "/v1/auth/register", {"user": name.upper(), "password": PASSWORD}).code == "NameTaken"
    )
    wrong = [
        post(cluster, "/v1/auth/login", {"user": user, "password": "wrong"})
        for user in (name, f"{name}@example.org", "nobody", "nobody@example.org")
    ]
    assert {(one.status, one.code, one.message) for one in wrong} == {
        (403, "InvalidCredentials", "name or password is wrong")
    }
    first = post(cluster, "/v1/auth/login", account, peer=1).json["token"]
    second = post(cluster, "/v1/auth/login", account | {"user": f"{name}@EXAMPLE.org"}, peer=2).json["token"]
    who = get(cluster, "/v1/auth/me", first, peer=2).json
    assert who["name"] == who["tenant"] == name and not who["operator"]
    assert cluster.call("GET", "/v1/cluster", headers={"Authorization": f"Bearer {first}"}).status == 403
    found = get(cluster, "/v1/auth/sessions", first).json["sessions"]
    assert len(found) == 2 and [one["id"] for one in found if one["current"]] == [who["session"]]

    changed = {"old": PASSWORD, "new": "a better one"}
    assert post(cluster, "/v1/auth/password", changed | {"old": "wrong"}, token=first).status == 403
    assert post(cluster, "/v1/auth/password", changed, token=first).status == 204
    assert [one["current"] for one in get(cluster, "/v1/auth/sessions", first, peer=2).json["sessions"]] == [
        True
    ]
    assert post(cluster, "/v1/auth/login", account, peer=1).status == 403
    third = post(cluster, "/v1/auth/login", {"user": name, "password": "a better one"}, peer=2).json["token"]
    assert get(cluster, "/v1/auth/me", third, peer=1).status == 200
    route = "/v1/auth/sessions/{session}"
    for status in (204, 404):
        ended = cluster.call(
            "DELETE", f"/v1/auth/sessions/{who['session']}", headers={"Authorization": f"Bearer {third}"}
        )
        assert ended.status == status
        check(ended, "DELETE", route)
    fourth = post(cluster, "/v1/auth/login", {"user": name, "password": "a better one"}, peer=1).json["token"]
    others = cluster.call("DELETE", "/v1/auth/sessions", headers={"Authorization": f"Bearer {third}"}, peer=2)
    check(others, "DELETE", "/v1/auth/sessions")
    assert [one["current"] for one in get(cluster, "/v1/auth/sessions", third).json["sessions"]] == [True]
    wait_until(lambda: get(cluster, "/v1/auth/me", fourth).status == 401, "the other session has ended")
    known = cluster.json_of(f"/v1/users/{name}")
    assert known["signed_in"] is not None
    moved = f"new-{email}"
    wanted = {"email": moved, "password": "a better one"}
    assert post(cluster, "/v1/auth/email", wanted | {"password": "wrong"}, token=third).status == 403
    assert post(cluster, "/v1/auth/email", wanted, token=third).status == 204
    assert post(cluster, "/v1/auth/register", {"code": mailed(cluster, moved)}).status == 200
    assert get(cluster, "/v1/auth/me", third).json["email"] == moved
    assert post(cluster, "/v1/auth/logout", {}, token=third).status == 204
    assert get(cluster, "/v1/auth/me", third).code == "SessionEnded"
    assert second != first


def at_once(request: Callable[[int], Answer], times: int = 3) -> list[Answer]:
    """Send `times` requests at the same moment; `request` gets the number of each. Return the answers."""
    with ThreadPoolExecutor(times) as threads:
        return list(threads.map(request, range(times)))


def test_racing_requests_for_one_name_or_recovery_code_have_one_winner(cluster: ClusterWorld) -> None:
    """Goal: of three registrations of one name at once, one succeeds. If three sign-ins show one recovery code at once, one
    session begins."""
    account = {"user": f"eve-{secrets.token_hex(4)}", "password": PASSWORD}
    registered = at_once(lambda peer: post(cluster, "/v1/auth/register", account, peer=peer))
    assert sorted(answer.status for answer in registered) == [201, 409, 409]
    token = post(cluster, "/v1/auth/login", account).json["token"]
    begun = post(cluster, "/v1/auth/factors/begin", {"kind": "totp", "password": PASSWORD}, token=token)
    app = pyotp.parse_uri(begun.json["uri"])
    assert isinstance(app, pyotp.TOTP)
    on = post(cluster, "/v1/auth/factors/confirm", {"kind": "totp", "code": app.now()}, token=token)
    assert len(on.json["recovery_codes"]) == 10
    for code in on.json["recovery_codes"][:2]:
        waiting = at_once(lambda peer: post(cluster, "/v1/auth/login", account, peer=peer))
        tickets = [answer.json["error"]["challenge"] for answer in waiting]
        shown = at_once(
            lambda peer: post(cluster, "/v1/auth/code", {"challenge": tickets[peer], "code": code}, peer=peer)  # noqa: B023
        )
        assert sorted(answer.status for answer in shown) == [200, 403, 403]


def test_a_session_begun_while_its_user_is_being_disabled_is_refused(cluster: ClusterWorld) -> None:
    """Goal: a session that begins while an operator disables its user is refused by all peers, and stays so when the user is
    enabled again."""
    account = {"user": f"dan-{secrets.token_hex(4)}", "password": PASSWORD}
    assert post(cluster, "/v1/auth/register", account).status == 201
    path = f"/v1/users/{account['user']}"

    def request(number: int) -> Answer:
        if number == 3:
            return cluster.call("PATCH", path, b'{"state": "disabled"}')
        return post(cluster, "/v1/auth/login", account, peer=number % 3)

    answers = at_once(request, 7)
    assert answers[3].status == 200
    tokens = [answer.json["token"] for answer in answers if "token" in answer.json]

    def ended() -> bool:
        return all(
            get(cluster, "/v1/auth/me", token, peer=peer).status == 401
            for token in tokens
            for peer in range(3)
        )

    wait_until(ended, "no session of a disabled user is accepted")
    assert post(cluster, "/v1/auth/login", account).code == "AccountDisabled"
    assert cluster.call("PATCH", path, b'{"state": "active"}').status == 200
    assert post(cluster, "/v1/auth/login", account, peer=1).status == 200
    assert ended()


def test_cors_allows_pages_of_other_peers_and_no_other_origin(cluster: ClusterWorld) -> None:
    """Goal: the page served by one peer may send every method of the API to another peer, and pages of other origins may
    not."""
    asked = {"Access-Control-Request-Method": "PATCH", "Origin": cluster.api_url(1)}
    told = cluster.call("OPTIONS", "/v1/users/ann", headers=asked, authorised=False)
    methods = {method for route in ROUTES.values() for method in route}
    assert methods <= set(told.headers["access-control-allow-methods"].split(", "))
    other = cluster.call("OPTIONS", "/v1/users/ann", headers=asked | {"Origin": "https://example.org"})
    assert not any(name.startswith("access-control") for name in other.headers)


def test_a_signed_address_opens_only_the_version_it_was_signed_for(cluster: ClusterWorld) -> None:
    """Goal: a signed address opens only the version that a session signed it for. An access key can neither sign addresses
    nor get a session cookie."""
    account = {"user": f"fay-{secrets.token_hex(4)}", "password": PASSWORD}
    assert post(cluster, "/v1/auth/register", account).status == 201
    token = post(cluster, "/v1/auth/login", account).json["token"]
    headers, bucket = {"Authorization": f"Bearer {token}"}, f"/v1/buckets/{account['user']}"
    assert cluster.call("PUT", bucket, b'{"shards": 1}', headers).status == 201
    assert cluster.call("PUT", f"{bucket}/versioning", b'{"versioning": "enabled"}', headers).status == 200
    old, new = (
        cluster.call("PUT", f"{bucket}/objects/a", body, headers).headers["x-atoll-version"]
        for body in (b"old", b"new")
    )
    assert cluster.call("PUT", f"{bucket}/objects/..", b"up", headers).status == 200
    names = [{"key": "a"}, {"key": "a", "version": old}, {"key": ".."}]
    wanted = {"bucket": account["user"], "objects": names}
    signed = post(cluster, "/v1/sign", wanted, token=token).json["paths"]
    opened = [cluster.call("GET", path, peer=1, authorised=False) for path in signed]
    assert [answer.body for answer in opened] == [b"new", b"old", b"up"]
    assert "/.." not in signed[2], "browsers would take a step"
    for changed in (f"{signed[0]}&version={old}", signed[1].replace(old, new)):
        assert cluster.call("GET", changed, authorised=False).code == "SessionEnded"
    assert cluster.call("GET", f"{bucket}/objects?prefix=signed=", headers=headers).status == 200

    key = post(cluster, "/v1/keys", {}, token=token).json
    both = f"{key['access_key']}:{key['secret_key']}"
    assert post(cluster, "/v1/sign", wanted, token=both).status == 403
    assert "set-cookie" not in post(cluster, "/v1/console", {}, token=both).headers
    assert "httponly" in post(cluster, "/v1/console", {}, token=token).headers["set-cookie"].lower()
