"""What the API says of public buckets and objects, of the use by user, and invitations; and who is told."""

import json
import secrets
import urllib.error
import urllib.request
from typing import Any

import pytest

from tests.support.api.steps import Api
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto
from tests.support.waiting import wait_until

BUCKET, LINK = "/v1/buckets/{bucket}", "/v1/users/{user}/link"


@pytest.fixture
def api(cluster: ClusterWorld) -> Api:
    return Api(cluster)


def statement(effect: str, *keys: str, action: str = "s3:GetObject", **more: Any) -> dict[str, Any]:
    resources = [f"arn:aws:s3:::BUCKET{key}" for key in keys]
    field = more.pop("field", "Resource")
    return {"Effect": effect, "Principal": "*", "Action": action, field: resources} | more


def opened(*read: str, closed: tuple[str, ...] = (), lists: bool = False, writes: bool = False) -> object:
    return {"read": list(read), "closed": list(closed), "lists": lists, "writes": writes}


OFFICE = {"IpAddress": {"aws:SourceIp": "10.0.0.0/8"}}
CASES = [
    ([statement("Allow", "/site/*")], opened("site/*"), "site/a"),
    ([statement("Allow", "/*"), statement("Deny", "/own/*")], opened("*", closed=("own/*",)), "site/a"),
    ([statement("Allow", "/site/*", field="NotResource")], opened("*", closed=("site/*",)), "own/a"),
    ([statement("Allow", "/*"), statement("Deny", "/own/*", Condition=OFFICE)], opened("*"), "own/a site/a"),
    ([statement("Allow", "/*", Condition=OFFICE)], None, ""),
    ([statement("Allow", "", action="s3:ListBucket")], opened(lists=True), ""),
    ([statement("Allow", "*", action="s3:*")], opened("*", lists=True, writes=True), "own/a site/a"),
]


def test_a_bucket_is_called_public_as_strangers_find_it(cluster: ClusterWorld, api: Api) -> None:
    """Goal: the patterns agree with what the S3 port gives to requests without a signature. Operators of another tenant
    and keys for a part of the bucket learn no pattern."""
    (user, by), name = api.user(), f"b-{secrets.token_hex(4)}"
    s3 = boto(cluster, key=(by.partition(":")[0], by.partition(":")[2]))
    api.call("PUT", BUCKET, {"shards": 1}, one=name, by=by)
    for key in ("own/a", "site/a"):
        s3.put_object(Bucket=name, Key=key, Body=b"x")

    def reads(key: str) -> bool:
        try:
            with urllib.request.urlopen(f"{cluster.place(0).s3_url}/{name}/{key}", timeout=60):
                return True
        except urllib.error.HTTPError as error:
            error.close()
            return False

    def entry(sender: str = by) -> Any:
        return api.call("GET", BUCKET, one=name, by=sender).json

    def set_policy(statements: list[dict[str, Any]]) -> None:
        s3.put_bucket_policy(
            Bucket=name, Policy=json.dumps({"Statement": statements}).replace("BUCKET", name)
        )

    for statements, public, readable in CASES:
        set_policy(statements)
        assert (entry()["public"], " ".join(filter(reads, ("own/a", "site/a")))) == (public, readable), (
            statements
        )

    set_policy(CASES[0][0])
    s3.put_bucket_acl(Bucket=name, ACL="public-read")
    s3.put_object_acl(Bucket=name, Key="own/a", ACL="public-read")
    grant = {"bucket": name, "prefix": "own/", "read": True, "write": False}
    narrow = api.made("/v1/keys", {"user": user, "grants": [grant]})
    assert (entry()["acl"], entry()["public"]) == ("public-read", opened("site/*", lists=True))
    (listed,) = api.call("GET", "/v1/buckets", query=f"?all=true&after={name[:-1]}&limit=1").json["buckets"]
    for told in (listed, entry(""), entry(f"{narrow['access_key']}:{narrow['secret_key']}")):
        assert told["public"] == opened("*", lists=True) and "acl" not in told
    assert listed["tenant"] == user and api.call("GET", "/v1/buckets", query="?all=true", by=by).status == 403

    def marked() -> list[str]:
        objects = api.call("GET", f"{BUCKET}/objects", one=name, by=by).json["objects"]
        return [one["key"] for one in objects if one.get("public")]

    assert marked() == ["own/a"] and reads("own/a")
    api.call("PUT", f"{BUCKET}/public-access-block", {"restrict_public_buckets": True}, one=name, by=by)
    assert (entry()["public"], marked(), reads("own/a"), reads("site/a")) == (None, [], False, False)
    api.call("PUT", f"{BUCKET}/public-access-block", {"ignore_public_acls": True}, one=name, by=by)
    assert (entry()["public"], marked(), reads("own/a")) == (opened("site/*"), [], False)

    def used() -> object:
        return api.call("GET", "/v1/users", query=f"?search={user}").json["users"][0].get("used")

    wait_until(lambda: used() == {"bytes": 2, "objects": 2}, "the user's objects are counted")


def test_an_invitation_sets_one_first_password_unless_it_was_withdrawn(api: Api) -> None:
    name, by = api.user()

    def invite() -> str:
        return str(api.call("POST", LINK, {"invite": True}, one=name).json["url"].split("/")[-2])

    def accept(code: str) -> int:
        return api.call("POST", "/v1/auth/reset", {"code": code, "password": "correct horse"}).status

    assert api.call("POST", LINK, {"invite": True}, one=name, by=by).status == 403
    withdrawn = invite()
    api.call("PATCH", "/v1/users/{user}", {"end_sessions": True}, one=name)
    first, second = invite(), invite()
    assert api.call("POST", "/v1/auth/link", {"link": first}).status == 403, "it signs nobody in"
    assert [accept(code) for code in (withdrawn, first, first, second)] == [403, 204, 403, 403]
    assert api.call("POST", LINK, {"invite": True}, one=name).json["error"]["code"] == "HasPassword"
