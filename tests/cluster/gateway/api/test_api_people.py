"""/v1/users, /v1/tenants and /v1/keys through several peers: their effects, the rights that they need, and documented
answers."""

import secrets
import socket
from typing import Any
from urllib.parse import quote

import pytest

from tests.support.api.steps import Api
from tests.support.cluster.world import ClusterWorld

USER, TENANT, KEY = "/v1/users/{user}", "/v1/tenants/{tenant}", "/v1/keys/{key}"
PASSWORD = "correct horse"


@pytest.fixture
def api(cluster: ClusterWorld) -> Api:
    return Api(cluster)


def _users(api: Api, query: str = "") -> list[Any]:
    """The users of a list, without what they have stored."""
    listed = api.call("GET", "/v1/users", query=query).json["users"]
    return [{name: value for name, value in one.items() if name != "used"} for one in listed]


def test_a_user_can_be_created_changed_and_deleted_through_any_peer(api: Api) -> None:
    """Goal: a user created through one peer exists on all. A change affects only the fields that it names, and an invalid
    one affects none. Deleting the user deletes its own tenant, and an operator can give the name out again."""
    name = f"René {secrets.token_hex(4)}"
    email = f"{secrets.token_hex(4)}@example.org"
    made = api.made("/v1/users", {"name": name, "email": email, "password": PASSWORD, "limits": {"bytes": 5}})
    assert (made["role"], made["state"], made["tenant"], made["password"]) == ("user", "active", name, True)
    for known in (name, name.upper(), email.upper()):
        assert api.call("GET", USER, one=known).json == made
    assert made in _users(api)
    assert _users(api, f"?tenant={quote(name)}") == [made]
    for again, code in (
        ({"name": name.upper()}, "NameTaken"),
        ({"name": "x" + secrets.token_hex(4), "email": email}, "EmailTaken"),
    ):
        answer = api.call("POST", "/v1/users", again)
        assert (answer.status, answer.code) == (409, code)
    changed = api.call("PATCH", USER, {"phone": "+43 660 1234567", "limits": {"objects": 7}}, one=name)
    assert changed.json == made | {"phone": "+43 660 1234567", "limits": {"bytes": 5, "objects": 7}}
    for wrong in (
        {"phone": "1", "email": "x"}, {"role": "king"}, {"state": "new"}, {"name": "other"}, {"limits": {"bytes": -1}},
        {"email": "\ud800@example.org"}, {"phone": "+43 1 5555", "tenant": "nobody's"},
    ):  # fmt: skip
        assert api.call("PATCH", USER, wrong, one=name).status in (400, 404), wrong
    assert api.call("GET", USER, one=name).json == changed.json
    assert api.call("PUT", USER + "/password", {"password": "short"}, one=name).code == "WeakPassword"
    assert api.call("PUT", USER + "/password", {"password": PASSWORD[::-1]}, one=name).status == 204
    assert api.call("DELETE", USER, one=name).status == 204
    assert api.call("GET", USER, one=name).code == "NoSuchUser"
    assert api.call("GET", TENANT, one=name).code == "NoSuchTenant"
    assert api.call("POST", "/v1/users", {"name": name}).code == "NameRetired"
    assert api.made("/v1/users", {"name": name, "email": email, "reuse_name": True})["password"] is False


def test_people_are_found_by_a_part_of_their_name(api: Api) -> None:
    """Goal: a search returns every matching user or tenant once, in pages sorted by name. Users who match only by e-mail
    address come last."""
    tag = secrets.token_hex(4)
    names = [f"{letter}-{tag}" for letter in "cadB"]
    for name in names:
        api.user(name=name, email=f"{name}@example.org")
    api.user(name=f"z{secrets.token_hex(4)}", email=f"late.{tag}@example.org")
    found: list[Any] = []
    for route, field, wanted in (("/v1/users", "users", 5), ("/v1/tenants", "tenants", 4)):
        found, after = [], ""
        while after is not None:
            page = api.call("GET", route, query=f"?search={tag.upper()}&limit=2&after={after}").json
            assert len(page[field]) <= 2
            found, after = found + page[field], page["next"]
        assert [one["name"] for one in found[:4]] == sorted(names, key=str.lower) and len(found) == wanted
    everybody = _users(api, "?search=")
    order = [one["name"].lower() for one in everybody]
    assert order == sorted(order) and names[0] in order
    assert api.call("GET", "/v1/tenants", query="?search=oper").json["tenants"][0]["name"] == "operators"
    assert api.call("GET", "/v1/users", query="?search=x&tenant=operators").status == 400


def test_a_user_can_change_the_title_of_a_bucket_of_their_tenant(cluster: ClusterWorld, api: Api) -> None:
    """Goal: a user can change the title of a bucket of their tenant, while its name stays. An empty title removes the
    title."""
    _, by = api.user()
    name, headers = f"b-{secrets.token_hex(4)}", {"Authorization": f"Bearer {by}"}
    assert (
        cluster.call("PUT", f"/v1/buckets/{name}", b'{"title": "My files", "shards": 1}', headers).status
        == 201
    )
    for title in ("Fotos & Böhm", "x" * 100, ""):
        assert api.call("PATCH", "/v1/buckets/{bucket}", {"title": title}, one=name, by=by).status == 200
        (known,) = api.call("GET", "/v1/buckets", by=by).json["buckets"]
        assert (known["name"], known.get("title", "")) == (name, title)
    for wrong in ({"title": "x" * 101}, {"title": "\n"}, {"title": 5}):
        assert api.call("PATCH", "/v1/buckets/{bucket}", wrong, one=name, by=by).status == 400


def test_users_create_list_and_revoke_only_their_own_keys(api: Api) -> None:
    """Goal: users create, list and revoke their own keys alone. A key's secret is returned only once, and a key with grants
    cannot manage keys."""
    (ann, anns), (_, bobs) = api.user(), api.user()
    grants = [{"bucket": None, "prefix": "in/", "read": False, "write": True}]
    narrow = api.made(
        "/v1/keys", {"label": "camera", "expires": "2090-01-01T00:00:00+01:00", "grants": grants}, by=anns
    )
    assert (narrow["user"], narrow["grants"], narrow["expires"][:10]) == (ann, grants, "2089-12-31")
    secret = narrow.pop("secret_key")
    narrow["last_used_exact"] = True  # only in lists
    listed = api.call("GET", "/v1/keys", by=anns)
    assert (
        narrow in listed.json["keys"] and len(listed.json["keys"]) == 2 and secret not in listed.body.decode()
    )
    assert api.call("GET", "/v1/keys", query=f"?user={ann}").json == listed.json
    assert narrow in api.call("GET", "/v1/keys", query="?all=true").json["keys"]
    assert api.call("GET", "/v1/keys").code == "NotAUser"
    own = narrow["access_key"]
    for by, query, body in (
        (bobs, f"?user={ann}", None),
        (bobs, "?all=true", None),
        (f"{own}:{secret}", "", None),
        (bobs, "", {"user": ann}),
    ):
        answer = api.call("POST" if body else "GET", "/v1/keys", body, by=by, query=query)
        assert (answer.status, answer.code) == (403, "AccessDenied")
    for method in ("GET", "DELETE"):
        assert api.call(method, KEY, one=own, by=bobs).code == "NoSuchAccessKey"
        assert api.call(method, KEY, one=own, by=anns).status == (200 if method == "GET" else 204)
    assert api.call("GET", KEY, one=own).code == "NoSuchAccessKey"
    for wrong in (
        {"expires": "2090-01-01T00:00:00"}, {"expires": "1970-01-01T00:00:00Z"}, {"grants": []}, {"grants": [{}]},
        {"grants": [{"bucket": "/", "read": True}]}, {"label": "\n"}, {"grants": [{"prefix": "\ud800", "read": True}]},
    ):  # fmt: skip
        assert api.call("POST", "/v1/keys", wrong, by=anns).status == 400, wrong


def test_an_expiring_key_cannot_create_a_key_that_outlasts_it(api: Api) -> None:
    """Goal: a key that expires can only create keys that expire no later."""
    _, lasting = api.user()
    short = api.made("/v1/keys", {"expires": "2090-01-01T00:00:00Z"}, by=lasting)
    by = f"{short['access_key']}:{short['secret_key']}"
    assert api.made("/v1/keys", {}, by=by)["expires"] == short["expires"]
    assert api.call("POST", "/v1/keys", {"expires": "2091-01-01T00:00:00Z"}, by=by).status == 403
    assert api.call("POST", "/v1/keys", {"expires": "2089-01-01T00:00:00Z"}, by=by).status == 201


def test_a_bucket_can_be_moved_to_a_tenant_and_only_an_empty_tenant_deleted(
    api: Api, cluster: ClusterWorld
) -> None:
    """Goal: a bucket moved to a tenant keeps its objects, and only users of that tenant can read them. Only a tenant
    without users and buckets can be deleted."""
    team, bucket = f"team-{secrets.token_hex(4)}", f"b-{secrets.token_hex(4)}"
    made = api.made("/v1/tenants", {"name": team, "limits": {"bytes": 1 << 40}})
    assert made in api.call("GET", "/v1/tenants").json["tenants"]
    assert api.call("GET", "/v1/tenants").json["tenants"][0]["name"] == "operators"
    (ann, anns), (bob, bobs) = api.user(tenant=team), api.user()
    path = f"/v1/buckets/{bucket}"
    assert cluster.call("PUT", path).status == 201
    assert cluster.call("PUT", f"{path}/objects/k", b"x").status == 200
    moved = api.call("PATCH", "/v1/buckets/{bucket}", {"tenant": team, "limits": {"objects": 9}}, one=bucket)
    assert (moved.json["tenant"], moved.json["limits"]) == (team, {"bytes": 0, "objects": 9})
    for peer in range(3):
        assert cluster.call("GET", f"{path}/objects/k", peer=peer).code == "NoSuchBucket"
        assert (
            cluster.call(
                "GET", f"{path}/objects/k", headers={"Authorization": f"Bearer {anns}"}, peer=peer
            ).body
            == b"x"
        )
        assert (
            cluster.call("GET", path, headers={"Authorization": f"Bearer {bobs}"}, peer=peer).code
            == "NoSuchBucket"
        )
    assert api.call("GET", "/v1/buckets/{bucket}", one=bucket).json == moved.json
    assert api.call("GET", "/v1/buckets", query=f"?tenant={team}").json["buckets"] == [moved.json]
    assert api.call("GET", "/v1/buckets", query=f"?tenant={team}", by=anns).status == 403
    assert (
        api.call("PATCH", "/v1/buckets/{bucket}", {"limits": {"objects": 0}}, one=bucket, by=anns).status
        == 403
    )
    joined = api.call("PATCH", USER, {"tenant": team}, one=bob)
    assert joined.json["tenant"] == team
    assert api.call("GET", TENANT, one=bob).code == "NoSuchTenant", "it was bob's own, and empty"
    assert api.call("DELETE", TENANT, one=team).code == "TenantNotEmpty"
    assert (
        cluster.call("DELETE", f"{path}/objects/k", headers={"Authorization": f"Bearer {anns}"}).status == 204
    )
    assert cluster.call("DELETE", path, headers={"Authorization": f"Bearer {anns}"}).status == 204
    assert api.call("DELETE", TENANT, one=team).code == "TenantNotEmpty"
    assert api.call("GET", TENANT, one=team).json == made, "a refused deletion leaves it as it was"
    for name in (ann, bob):
        assert api.call("DELETE", USER, one=name).status == 204
    assert (
        api.call("PATCH", TENANT, {"state": "disabled", "limits": {"bytes": 0}}, one=team).json["state"]
        == "disabled"
    )
    assert api.call("DELETE", TENANT, one=team).status == 204
    assert api.call("DELETE", TENANT, one="operators").status == 403


def test_an_operator_cannot_disable_demote_or_delete_their_own_account(api: Api) -> None:
    """Goal: an operator cannot disable, demote or delete their own account. A demoted operator moves to a tenant of their
    own. Other users cannot manage accounts."""
    name, by = api.user(role="operator")
    _, plain = api.user()
    assert api.call("GET", USER, one=name, by=by).json["tenant"] == "operators"
    for change in ({"state": "disabled"}, {"role": "user"}):
        assert api.call("PATCH", USER, change, one=name, by=by).code == "OwnAccount"
    assert api.call("DELETE", USER, one=name, by=by).code == "OwnAccount"
    assert api.call("PATCH", TENANT, {"state": "disabled"}, one="operators", by=by).code == "OwnAccount"
    for method, route in (
        ("GET", USER),
        ("DELETE", USER),
        ("GET", "/v1/users"),
        ("GET", TENANT),
        ("GET", "/v1/tenants"),
    ):
        assert api.call(method, route, one=name, by=plain).status == 403
    assert api.call("PATCH", USER, {"state": "disabled"}, one=name).json["state"] == "disabled"
    assert api.call("PATCH", USER, {"state": "active"}, one=name).json["state"] == "active"
    demoted = api.call("PATCH", USER, {"role": "user"}, one=name).json
    assert (demoted["role"], demoted["tenant"]) == ("user", name), (
        "the root key's buckets are not this user's"
    )


def test_an_unknown_path_gets_no_such_path_also_for_a_user_without_rights(
    cluster: ClusterWorld, api: Api
) -> None:
    """Goal: an unknown path gets NoSuchPath also for users without rights, and not AccessDenied."""
    _, by = api.user()
    for path, code in (
        ("/v1/nothing", "NoSuchPath"),
        ("/v1/users", "AccessDenied"),
        ("/v1/users/x", "AccessDenied"),
    ):
        assert cluster.call("GET", path, headers={"Authorization": f"Bearer {by}"}).code == code


def test_concurrent_changes_to_different_fields_of_a_record_both_remain(
    api: Api, cluster: ClusterWorld
) -> None:
    """Goal: if two operators change different fields of one user or tenant at once, both changes remain."""
    name, _ = api.user(role="operator")
    team = api.made("/v1/tenants", {"name": f"t-{secrets.token_hex(4)}"})["name"]
    body = b'{"limits": {"objects": 7}}'
    for route, one, change in ((USER, name, {"role": "user"}), (TENANT, team, {"state": "disabled"})):
        place = ("127.0.0.1", cluster.place(0).api_port)
        with socket.create_connection(place, 60) as connection, connection.makefile("rb") as answer:
            head = f"PATCH {route.partition('{')[0]}{one} HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\n"
            head += f"Authorization: {cluster.authorization}\r\nContent-Length: {len(body)}\r\n\r\n"
            connection.sendall(head.encode())
            assert b" 100 " in answer.readline()  # the peer has read the record before it reads the body
            assert api.call("PATCH", route, change, one=one).status == 200
            connection.sendall(body)
            assert answer.readline() == b"\r\n" and b" 200 " in answer.readline()
        found = api.call("GET", route, one=one).json
        assert found | change == found and found["limits"]["objects"] == 7
