"""/v1/policies and /v1/groups, and the policies of users, keys and links, through several peers."""

import json
import secrets
from collections.abc import Iterator
from typing import Any

import pytest

from atoll.client import Client, Conflict, Invalid, KeyInfo, NotFound
from tests.support.api.steps import Api
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until

POLICY, GROUP, USER = "/v1/policies/{policy}", "/v1/groups/{group}", "/v1/users/{user}"


def allowing(resource: str) -> str:
    return json.dumps({"Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": resource}]}, indent=1)


@pytest.fixture
def root(cluster: ClusterWorld) -> Iterator[Client]:
    with cluster.client(0, pin=True) as client:
        yield client


@pytest.fixture
def team(root: Client) -> str:
    """A tenant, which has the policy `all`."""
    name = root.create_tenant(f"t-{secrets.token_hex(4)}").name
    root.set_policy("all", allowing("*"), tenant=name)
    return name


def pair(key: KeyInfo) -> str:
    return f"{key.access_key}:{key.secret_key}"


def test_policies_and_groups_are_set_listed_audited_and_deleted(
    cluster: ClusterWorld, root: Client, team: str
) -> None:
    api, there = Api(cluster), f"?tenant={team}"
    made = api.call("PUT", POLICY, {"policy": allowing("*")}, one="a b", query=there).json
    assert made.pop("new") and made in api.call("GET", "/v1/policies", query=there).json["policies"]
    with pytest.raises(Invalid, match="line 1"):
        root.set_policy("a b", "{", tenant=team)
    assert api.call("PUT", GROUP, {"policies": ["none"]}, one="g", query=there).code == "NoSuchPolicy"
    assert api.call("PUT", GROUP, {"policies": ["a b"]}, one="g", query=there).status == 200
    user = api.made("/v1/users", {"name": team, "tenant": team, "groups": ["g"]})
    assert user["groups"] == ["g"] and "policies" not in user
    assert [one["members"] for one in api.call("GET", "/v1/groups", query=there).json["groups"]] == [[team]]
    key = pair(root.create_access_key(user=team))
    assert api.call("GET", "/v1/policies", by=key).status == 403
    me = api.call("GET", "/v1/auth/me", by=key).json
    assert me["limited"]
    assert api.call("DELETE", POLICY, one="a b", query=there).code == "PolicyInUse"
    assert api.call("DELETE", GROUP, one="g", query=there).code == "GroupInUse"

    assert root.change_user(team, groups=[]).confined
    assert "confined" not in api.call("PATCH", USER, {"confined": False}, one=team).json
    root.delete_group("g", tenant=team)
    root.delete_policy("a b", tenant=team)
    assert [one.name for one in root.policies(tenant=team) if not one.built_in] == ["all"]

    def audited() -> set[str]:
        events, _ = root.audit(root.tenant(team).created)
        return {one["kind"] for one in events if one["about"].endswith(f" of {team}")}

    wait_until(
        lambda: audited() >= {"policy.set", "policy.delete", "group.set", "group.delete"}, "all is audited"
    )


def test_a_user_takes_no_names_into_another_tenant_and_operators_do_not_limit_themselves(
    cluster: ClusterWorld, root: Client, team: str
) -> None:
    other = root.create_tenant(f"{team}-2").name
    root.set_policy("all", allowing("*"), tenant=other)
    with pytest.raises(NotFound, match="new tenant"):
        root.create_user(team, policies=["all"])
    before = root.create_user(team, tenant=team, policies=["all", "readonly"])
    with pytest.raises(Conflict, match=r"stay in its present tenant \(all\)"):
        root.change_user(team, tenant=other, email=f"{team}@example.org")
    with pytest.raises(Conflict, match="stay in its present tenant"):
        root.change_user(team, tenant="operators")
    assert root.user(team) == before
    assert "all" not in [one.name for one in root.policies()]
    root.set_policy(other, allowing("*"))
    assert root.create_user(other, tenant="operators", policies=[other]).policies == (other,)
    root.delete_user(other)
    root.delete_policy(other)
    assert root.change_user(team, tenant=other, policies=["readonly"]).tenant == other
    assert root.change_user(team, tenant=team, role="operator").policies == ("readonly",)

    key, api = pair(root.create_access_key(user=team)), Api(cluster)
    assert api.call("PATCH", USER, {"policies": []}, one=team, by=key).status == 403
    assert root.change_user(team, policies=[]).confined
    assert not root.change_user(team, confined=False).confined
    wait_until(
        lambda: api.call("PATCH", USER, {"confined": True}, one=team, by=key).code == "OwnAccount",
        "it is an operator",
    )
    root.delete_user(team)


def test_a_key_with_policies_hands_them_on_and_reaches_no_wider_key_or_link(
    cluster: ClusterWorld, root: Client, team: str
) -> None:
    def call(by: str, method: str, path: str, body: Any = None) -> Any:
        sent = None if body is None else json.dumps(body).encode()
        return cluster.call(method, path, sent, {"Authorization": f"Bearer {by}"})

    root.create_user(team, tenant=team)
    root.set_policy("open", allowing(f"arn:aws:s3:::{team}/open*"), tenant=team)
    whole, narrow = root.create_access_key(user=team), root.create_access_key(user=team, policies=["open"])
    wide, limited, objects = pair(whole), pair(narrow), f"/v1/buckets/{team}/objects"
    call(wide, "PUT", f"/v1/buckets/{team}", {"shards": 1})
    for name in ("open", "shut"):
        call(wide, "PUT", f"{objects}/{name}", name)
    child = (
        Api(cluster).call("POST", "/v1/keys", {"policies": ["all"], "policy": allowing("*")}, by=limited).json
    )
    assert child["made_by"] == narrow.access_key
    by_child = f"{child['access_key']}:{child['secret_key']}"
    assert [call(by_child, "GET", f"{objects}/{name}").status for name in ("open", "shut")] == [200, 403]
    listed = {one["access_key"] for one in call(limited, "GET", "/v1/keys").json["keys"]}
    assert listed == {narrow.access_key, child["access_key"]}

    theirs, mine = (
        call(by, "POST", "/v1/shares", {"bucket": team, "key": "open"}).json for by in (wide, limited)
    )
    assert call(limited, "GET", "/v1/shares").json["shares"] == [mine]
    assert theirs["url"].encode() not in call(limited, "GET", f"/v1/shares?bucket={team}").body
    for method, path, body in (
        ("PATCH", f"/v1/shares/{theirs['id']}", {"expires": None}),
        ("DELETE", f"/v1/shares/{theirs['id']}", None),
        ("GET", f"/v1/keys/{whole.access_key}", None),
        ("DELETE", f"/v1/keys/{whole.access_key}", None),
    ):
        assert call(limited, method, path, body).status == 403

    def opened() -> list[int]:
        return [
            cluster.call("GET", "/s/" + one["url"][-32:], authorised=False).status for one in (theirs, mine)
        ]

    assert opened() == [200, 200]
    root.set_policy("open", allowing(f"arn:aws:s3:::{team}/other"), tenant=team)
    assert opened() == [200, 403] and call(by_child, "GET", f"{objects}/open").status == 403
    assert call(limited, "DELETE", f"/v1/shares/{mine['id']}").status == 204
    with pytest.raises(NotFound, match="atoll key create --user NAME"):
        root.revoke_share(theirs["id"])

    root.set_policy("open", allowing("*"), tenant=team)
    mine = call(by_child, "POST", "/v1/shares", {"bucket": team, "key": "open"}).json
    assert opened() == [200, 200]
    root.revoke_access_key(narrow.access_key)
    assert opened() == [200, 404] and call(by_child, "GET", f"{objects}/open").status == 403
    assert [one.access_key for one in root.access_keys(user=team)] == [whole.access_key]
    events, _ = root.audit(root.tenant(team).created, user=team, kind="key.create")
    assert [one["access_key"] for one in events] == [narrow.access_key]


def test_a_given_key_keeps_its_policies_unless_they_are_named(root: Client, team: str) -> None:
    def give(**fields: Any) -> Any:
        return root.give_access_key(team, "a long secret", user=team, **fields)

    root.create_user(team, tenant=team)
    with pytest.raises(Invalid):
        give(policy="{}")
    assert give(policies=["all"], policy=allowing("*")).new
    assert give(policies=["all"], policy=allowing("*")).changed == ()
    assert give(label="logs", replace=True).key.policies == ("all",)
    with pytest.raises(Conflict):
        give(policies=[])
    changed = give(policies=[], replace=True)
    assert (changed.changed, changed.warning) == (("policies",), "")
    with pytest.raises(Invalid, match="policy readwrite"):
        give(policy="", replace=True)
    assert give(policy="", policies=["readwrite"], replace=True).changed == ("policies", "policy")
