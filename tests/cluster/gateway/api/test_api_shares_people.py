"""Shares with users and groups: their records and routes. What they allow is tested with the gate."""

import json
import secrets
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote, urlsplit

import pytest

from peer.identity.accounts.shares import MAX_WRONG_NAMES
from tests.support.api.steps import Api, mailed
from tests.support.cluster.world import Answer, ClusterWorld

ALL, ONE = "/v1/shares", "/v1/shares/{share}"


@dataclass
class Family:
    """`ann` and `amy` are of one tenant, `bob` is of another. Keys are ACCESS:SECRET."""

    cluster: ClusterWorld
    api: Api
    names: dict[str, str]
    keys: dict[str, str]
    bucket: str = ""

    def add(self, who: str, **more: Any) -> str:
        self.names[who], self.keys[who] = self.api.user(**more)
        return self.names[who]

    def call(self, method: str, path: str, body: Any = None) -> None:
        headers = {"Authorization": f"Bearer {self.keys['ann']}"}
        answer = self.cluster.call(
            method, f"/v1/buckets/{self.bucket}{path}", json.dumps(body).encode(), headers
        )
        assert answer.status < 300, answer

    def ask(self, key: str, by: str = "ann", **more: Any) -> Answer:
        asked = {"bucket": self.bucket, "prefix" if key.endswith("/") or not key else "key": key, **more}
        return self.api.call("POST", ALL, asked, by=self.keys[by])

    def share(self, key: str, who: str = "bob", **more: Any) -> Any:
        answer = self.ask(key, user=self.names[who], **more)
        assert answer.status == 201, answer
        return answer.json

    def listed(self, who: str, query: str) -> list[Any]:
        answer = self.api.call("GET", ALL, by=self.keys[who], query=query)
        assert answer.status == 200, answer
        return [one for one in answer.json["shares"] if one["bucket"] == self.bucket]

    def received(self, who: str = "bob") -> dict[str, bool]:
        """Whether each name may be edited. All peers must agree."""
        first, *others = [self.listed(who, "?received=true") for _ in range(3)]
        assert others == [first, first]
        return {one.get("key", one.get("prefix")): one["edit"] for one in first}

    def drive(self) -> None:
        self.bucket = f"home-{secrets.token_hex(4)}"
        self.call("PUT", "", {"shards": 1, "title": "Home"})
        self.call("PUT", "/versioning", {"versioning": "enabled"})


@pytest.fixture(scope="module")
def people(cluster: ClusterWorld) -> Family:
    family = Family(cluster, Api(cluster), {}, {})
    family.add("amy", tenant=family.add("ann"))
    family.add("bob")
    return family


@pytest.fixture
def family(people: Family) -> Family:
    people.drive()
    people.call("PUT", f"/objects/{quote('trip/a', safe='')}")
    return people


def refusal(answer: Answer) -> tuple[int, str]:
    return answer.status, answer.json["error"]["code"]


def test_a_share_is_made_changed_and_taken_back_on_all_peers_at_once(family: Family) -> None:
    api, keys, names = family.api, family.keys, family.names
    share = family.share("trip/")
    assert (share["url"], share["expires"], share["to"]) == ("", None, {"user": names["bob"]})
    assert family.received() == {"trip/": False} and not family.received("amy")
    assert family.share("trip/", edit=True)["id"] == share["id"]
    assert family.received() == {"trip/": True}
    assert not family.listed("ann", "") and not family.listed("amy", f"?bucket={family.bucket}")
    (seen,) = family.listed("amy", f"?people=true&bucket={family.bucket}")
    assert (seen["user"], seen["to"], seen["edit"]) == (names["ann"], share["to"], True)

    for who in ("amy", "bob"):
        assert api.call("PATCH", ONE, {"edit": False}, one=share["id"], by=keys[who]).status == 404
    assert api.call("PATCH", ONE, {"password": "many words"}, one=share["id"], by=keys["ann"]).status == 400
    assert api.call("PATCH", ONE, {"edit": False}, one=share["id"], by=keys["ann"]).json["to"] == share["to"]
    (got,) = family.listed("bob", "?received=true")
    assert (got["user"], got["edit"]) == (names["ann"], False) and "title" not in got
    assert family.ask("trip/", "bob").status in (403, 404)
    assert family.ask("trip/", "bob", user=names["amy"]).status in (403, 404)
    assert api.call("DELETE", ONE, one=share["id"], by=keys["amy"]).status == 204
    assert not family.received()
    rows = family.cluster.json_of(f"/v1/audit?kind=share.revoke&user={names['amy']}")["events"]
    told = (
        f"{names['amy']} ended the share of files in the bucket {family.bucket} with {names['bob']} to view"
    )
    assert told in [row["text"] for row in rows]
    family.share("")
    assert family.listed("bob", "?received=true")[0]["title"] == "Home"


def test_a_user_declines_only_what_was_given_to_that_user(family: Family) -> None:
    api, bob = family.api, family.keys["bob"]
    family.add("cid", tenant=family.names["bob"])
    own, other = family.share("trip/"), family.share("trip/", "cid")
    assert [one["to"] for one in family.listed("bob", "?received=true")] == [own["to"]]
    policy = {"Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "*"}}
    key = api.made("/v1/keys", {"policy": json.dumps(policy)}, by=bob)
    for share, by, status in (
        (other, bob, 404),
        (own, f"{key['access_key']}:{key['secret_key']}", 404),
        (own, bob, 204),
    ):
        assert api.call("DELETE", ONE, one=share["id"], by=by).status == status
    assert not family.received() and family.received("cid")


def test_what_cannot_be_shared_is_refused_and_stores_nothing(family: Family) -> None:
    bob = family.names["bob"]
    wrong: list[dict[str, Any]] = [
        {"user": bob, "group": "kids"}, {"edit": True}, {"user": bob, "password": "many words"},
        {"user": bob, "downloads": 1}, {"user": bob, "prefix": "trip"}, {"user": family.names["ann"]},
        {"user": bob, "expires": "2001-01-01T00:00:00Z"},
    ]  # fmt: skip
    assert {refusal(family.ask("trip/", **one)) for one in wrong} == {(400, "InvalidArgument")}
    family.call("PUT", f"/objects/{quote('trip/', safe='')}")
    as_file = {"bucket": family.bucket, "key": "trip/", "user": bob, "edit": True}
    assert refusal(family.api.call("POST", ALL, as_file, by=family.keys["ann"])) == (400, "InvalidArgument")
    for name in ("", bob[:-1]):
        assert refusal(family.ask("trip/", user=name)) == (404, "NoSuchUser")
    for name in ("", "/", f"{bob}/none", "none/none"):
        assert refusal(family.ask("trip/", group=name)) == (404, "NoSuchGroup")
    assert not family.listed("ann", "?people=true")


def test_editing_needs_versions(family: Family) -> None:
    share = family.share("trip/a", edit=True)
    family.call("PUT", "/versioning", {"versioning": "suspended"})
    assert family.received() == {"trip/a": False}
    changed = family.api.call("PATCH", ONE, {"edit": True}, one=share["id"], by=family.keys["ann"])
    made = family.ask("trip/", user=family.names["bob"], edit=True)
    assert refusal(changed) == refusal(made) == (409, "NeedsVersioning")


def test_a_share_with_a_group_follows_a_rename_into_another_bucket(family: Family) -> None:
    tenant, source = family.names["bob"], family.bucket
    made = family.api.call(
        "PUT", "/v1/groups/{group}", {"policies": ["readwrite"]}, one="kids", query=f"?tenant={tenant}"
    )
    assert made.status < 300
    family.add("kid", tenant=tenant, groups=["kids"])
    assert family.ask("trip/", group=f"{tenant}/kids").json["to"] == {"group": f"{tenant}/kids"}
    (got,) = family.listed("kid", "?received=true")
    assert "to" not in got
    assert family.api.call("DELETE", ONE, one=got["id"], by=family.keys["kid"]).status == 404
    assert family.received("kid") == {"trip/": False} and not family.received("bob")
    family.drive()
    target, family.bucket = family.bucket, source
    moves = {
        "bucket": source,
        "to_bucket": target,
        "stage": "begin",
        "steps": [{"key": "trip/", "to_key": "far/"}],
    }
    (concerned,) = family.api.call("POST", f"{ALL}/moves", moves, by=family.keys["amy"]).json["shares"]
    assert (concerned["to"], concerned["obstacle"]) == ({"group": f"{tenant}/kids"}, None)
    family.call("POST", "/move", {"key": "trip/a", "to_bucket": target, "to_key": "far/a", "rename": True})
    assert not family.received("kid")
    family.bucket = target
    assert family.received("kid") == {"far/": False}


@pytest.mark.slow
def test_wrong_names_are_throttled_and_a_right_one_does_not_reset_the_count(family: Family) -> None:
    family.add("eve", tenant=family.names["ann"])
    for number in range(MAX_WRONG_NAMES):
        if number % 10 == 0:
            assert family.ask("trip/", "eve", user=family.names["bob"]).status == 201
        assert family.ask("trip/", "eve", user=f"nobody-{number}").status == 404
    for name in ("nobody", family.names["bob"]):
        assert refusal(family.ask("trip/", "eve", user=name)) == (429, "TooManyTries")


def test_news_stay_until_their_user_has_seen_them_through_any_peer(family: Family) -> None:
    def news(who: str, query: str = "?received=true") -> list[str]:
        return [one["new"] for one in family.listed(who, query) if "new" in one]

    def see(who: str, marks: list[str]) -> None:
        assert family.api.call("POST", f"{ALL}/seen", {"marks": marks}, by=family.keys[who]).status == 204

    tenant, address = family.names["bob"], f"{family.bucket}@example.org"
    family.api.call(
        "PUT", "/v1/groups/{group}", {"policies": ["readwrite"]}, one="news", query=f"?tenant={tenant}"
    )
    family.add("kid", tenant=tenant, groups=["news"], email=address)
    assert family.ask("trip/", group=f" {tenant.upper()} / news ").status == 201
    mail = mailed(family.cluster, address, ".+")
    assert family.names["ann"] in mail and "/#/~shared" in mail and "trip" not in mail
    family.share("trip/")
    first, before = news("bob"), family.listed("ann", "?people=true")
    family.share("trip/a")
    see("bob", [*first, *news("kid"), "unknown"])
    assert len(news("bob")) == len(news("kid")) == 1 and news("bob") != first
    assert family.listed("ann", "?people=true")[1:] == before

    family.add("host", tenant=family.names["ann"], email=f"host-{address}")
    link = urlsplit(family.ask("party/", "host", receive=100).json["url"]).path
    for name in ("advert-1", "advert-2"):
        assert not news("host", "")
        family.cluster.call("PUT", f"{link}/{name}", b"x", {"Host": "advert.example"}, authorised=False)
        (mark,) = news("host", "")
        assert not news("ann", f"?bucket={family.bucket}")
        see("host", [mark])
    assert "advert" not in mailed(family.cluster, f"host-{address}", ".+")
