"""Share links that are changed, follow a rename (GUEST-5, GUEST-6), and show guests a folder in order."""

import base64
import json
import re
import secrets
from dataclasses import dataclass
from functools import partial
from typing import Any
from urllib.parse import quote, urljoin, urlsplit

import pytest

from peer.gateway.console.linkpage import Entry, in_order
from peer.identity.accounts.records import Link, Moving, decode, encode
from tests.support.api.steps import Api
from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.waiting import wait_until

MOVES = "/v1/shares/moves"
ONE = "/v1/shares/{share}"
ENDED = (410, "LinkEnded")


@dataclass
class Team:
    """Two users of one tenant: `ann` shares, and `bob` moves. They are given as ACCESS:SECRET."""

    cluster: ClusterWorld
    api: Api
    name: str
    ann: str
    bob: str
    bucket: str = ""

    def call(self, method: str, path: str, body: Any = None, bucket: str = "") -> Answer:
        sent = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        answer = self.cluster.call(
            method,
            f"/v1/buckets/{bucket or self.bucket}{path}",
            sent,
            {"Authorization": f"Bearer {self.bob}"},
        )
        assert answer.status < 300, answer
        return answer

    def drive(self) -> str:
        name = f"team-{secrets.token_hex(4)}"
        self.call("PUT", "", {"shards": 1}, name)
        self.call("PUT", "/versioning", {"versioning": "enabled"}, name)
        return name

    def put(self, *keys: str) -> None:
        for key in keys:
            self.call("PUT", f"/objects/{quote(key, safe='')}", key.encode())

    def share(self, key: str, **more: Any) -> Any:
        asked = {"bucket": self.bucket, "prefix" if key.endswith("/") else "key": key, **more}
        return self.api.made("/v1/shares", asked, by=self.ann)

    def announce(self, stage: str, key: str, to: str | None, **more: Any) -> dict[str, str | None]:
        """Return the obstacle of each link, by what it opens."""
        asked = {"bucket": self.bucket, "stage": stage, "steps": [{"key": key, "to_key": to}], **more}
        answer = self.api.call("POST", MOVES, asked, by=self.bob)
        assert answer.status == 200, answer
        return {one["key"]: one["obstacle"] for one in answer.json["shares"]}

    def rename(self, key: str, to: str, **more: Any) -> None:
        self.call("POST", "/move", {"key": key, "to_key": to, "rename": True, **more})

    def open(self, address: str, peer: int = 1, **headers: str) -> Answer:
        parts = urlsplit(address)
        return self.cluster.call(
            "GET", f"{parts.path}?{parts.query}", None, headers, peer=peer, authorised=False
        )

    def shows(self, link: Any) -> Any:
        """The names in a shared folder, or the status and code of its refusal. All peers must agree."""
        answers = [self.open(link["url"] + "?delimiter=", peer) for peer in range(3)]
        first, *others = [
            [one["key"] for one in told.json["objects"]]
            if told.status == 200
            else (told.status, told.json["error"]["code"])
            for told in answers
        ]
        assert others == [first, first]
        return first


@pytest.fixture(scope="module")
def people(cluster: ClusterWorld) -> Team:
    api = Api(cluster)
    name, ann = api.user()
    return Team(cluster, api, name, ann, api.user(tenant=name)[1])


@pytest.fixture
def team(people: Team) -> Team:
    people.bucket = people.drive()
    return people


def test_the_end_and_the_password_of_a_link_change_and_its_address_stays(team: Team) -> None:
    team.put("k")
    link = team.share("k", password="first words")

    def change(by: str = team.ann, **asked: Any) -> Answer:
        return team.api.call("PATCH", ONE, asked, one=link["id"], by=by)

    def status(password: str, **headers: str) -> int:
        basic = base64.b64encode(f":{password}".encode()).decode()
        return team.open(link["url"], Authorization=f"Basic {basic}", **headers).status

    path = urlsplit(link["url"]).path
    cookie = team.cluster.call("POST", path, b"password=first+words", peer=1, authorised=False).headers[
        "set-cookie"
    ]
    assert status("first words") == status("", Cookie=cookie) == 200
    later = change(expires="2999-03-04T05:06:07Z").json
    assert later["expires"].startswith("2999-03-04T05:06:07") and later["password"]
    assert urlsplit(later["url"]).path == path
    assert change(password="second words").json["expires"] == later["expires"]
    wait_until(lambda: status("second words") == 200, "the new password opens it")
    assert status("first words") == status("", Cookie=cookie) == 401
    wrong: list[dict[str, Any]] = [
        {},
        {"password": ""},
        {"password": "short"},
        {"expires": "2001-01-01T00:00:00Z"},
    ]
    assert [change(**one).status for one in wrong] == [400] * 4
    assert change(team.bob, password=None).status == 404
    opened = change(expires=None, password=None).json
    assert (opened["expires"], opened["password"]) == (None, False)


def test_links_of_another_user_follow_a_folder_whose_mover_never_says_that_it_is_done(team: Team) -> None:
    team.put("Photos/a", "Photos/in/b", "Photos2/c")
    folder, below, file, beside = map(team.share, ("Photos/", "Photos/in/", "Photos/a", "Photos2/"))
    assert team.shows(folder) == ["a", "in/", "in/b"]  # now all peers have the link in their caches
    assert team.announce("begin", "Photos/", "Pics/") == dict.fromkeys(("Photos/", "Photos/in/", "Photos/a"))
    team.rename("Photos/a", "Pics/a")
    team.rename("Photos/in/b", "Pics/in/b")
    team.put("Photos/private")
    team.call("PUT", "/objects/Photos/a", b"private")
    assert (team.shows(below), team.shows(folder), team.shows(beside)) == (["b"], ["a", "in/", "in/b"], ["c"])
    assert team.open(folder["url"] + "/private").status == 404
    assert team.open(file["url"]).body == b"Photos/a"
    team.put("Pics/a")
    assert team.open(file["url"]).body == b"Pics/a"
    listed = team.api.call("GET", "/v1/shares", by=team.bob, query=f"?bucket={team.bucket}").json["shares"]
    assert {one.get("prefix") or one["key"] for one in listed} <= {"Pics/", "Pics/in/", "Pics/a", "Photos2/"}
    assert len(listed) == 4 and all(one["user"] == team.name and one["url"] == "" for one in listed)


def test_a_move_that_is_stopped_and_continued_takes_the_link_with_its_last_file(team: Team) -> None:
    team.put("d/a", "d/b")
    link, other = team.share("d/"), team.drive()
    team.announce("begin", "d/", "e/", to_bucket=other)
    team.rename("d/a", "e/a", to_bucket=other)
    team.announce("end", "d/", "e/", to_bucket=other)
    assert team.shows(link) == ["b"]
    assert team.announce("begin", "d/", "e/", to_bucket=other) == {"d/": None}
    team.rename("d/b", "e/b", to_bucket=other)
    assert team.shows(link) == ["a", "b"]


@pytest.mark.parametrize("continued", [False, True])
def test_after_a_stopped_move_a_link_does_not_go_to_a_folder_that_has_got_other_files(
    team: Team, continued: bool
) -> None:
    team.put("d/a", "d/b")
    link = team.share("d/")
    team.announce("begin", "d/", "e/")
    team.rename("d/a", "e/a")
    team.announce("end", "d/", "e/")
    team.put("e/private")
    if continued:
        assert team.announce("begin", "d/", "e/") == {"d/": "merged"}
        team.rename("d/b", "e/b")
    else:
        team.call("DELETE", "/objects/d/b")
    assert team.shows(link) == ENDED


def test_a_half_moved_folder_says_that_files_may_be_missing(team: Team) -> None:
    team.put("d/a", "d/b")
    link = team.share("d/")
    name, recipient = team.api.user()
    team.share("d/", user=name)

    def warnings() -> tuple[bool, bool]:
        (share,) = team.open("/v1/shares?received=true", Authorization=f"Bearer {recipient}").json["shares"]
        return b"may be missing" in team.open(link["url"], Accept="text/html").body, "partial" in share

    assert warnings() == (False, False)
    team.announce("begin", "d/", "e/")
    team.rename("d/a", "e/a")
    assert warnings() == (True, True)
    team.rename("d/b", "e/b")
    assert warnings() == (False, False)


def test_a_move_that_begins_again_names_a_link_whose_new_name_was_taken_meanwhile(team: Team) -> None:
    team.put("d/a")
    team.share("d/")
    team.announce("begin", "d/", "e/")
    team.put("e/private")
    assert team.announce("plan", "d/", "e/") == {"d/": "merged"}


def test_a_key_that_expires_cannot_open_a_link_that_outlasts_it(team: Team) -> None:
    team.put("k")
    link = team.share("k", password="first words", forever=True)
    key = team.api.made("/v1/keys", {"expires": "2999-01-01T00:00:00Z"}, by=team.ann)
    change = partial(
        team.api.call, "PATCH", ONE, one=link["id"], by=f"{key['access_key']}:{key['secret_key']}"
    )
    assert change({"password": None}).status == 403
    assert change({"password": None, "expires": None}).json["expires"].startswith("2999-01-01")
    assert change({"password": "second words"}).status == 200


def test_a_move_that_was_refused_leaves_the_link_as_it_was(team: Team) -> None:
    team.put("k")
    link = team.share("k")
    team.announce("begin", "k", "l")
    team.announce("end", "k", "l")
    team.call("PUT", "/objects/k", b"newer")
    assert team.open(link["url"]).body == b"newer"


@pytest.mark.parametrize("way", ["there before", "there meanwhile", "other files", "copied"])
def test_a_link_cannot_be_aimed_at_other_files(team: Team, way: str) -> None:
    team.put("d/a", "mine/a", *(["e/secret"] if way == "there before" else []))
    link = team.share("d/")
    assert team.announce("begin", "d/", "e/") == {"d/": "merged" if way == "there before" else None}
    if way == "there meanwhile":
        team.put("e/secret")
    if way == "other files":
        team.rename("mine/a", "e/a")
    team.rename("d/a", "elsewhere/a" if way == "other files" else "e/a", rename=way != "copied")
    team.put("d/new")
    assert team.shows(link) == ENDED


def test_links_that_cannot_follow_are_named_and_a_plan_changes_nothing(team: Team) -> None:
    team.put("d/old", "d/now", "d/sub/x")
    old = team.call("HEAD", "/objects/d/old").headers["x-atoll-version"]
    now = team.call("HEAD", "/objects/d/now").headers["x-atoll-version"]
    team.put("d/old")
    kept, lost = team.share("d/old", version=old), team.share("d/now", version=now)
    sub, closed = team.share("d/sub/"), team.drive()
    deny = {
        "Effect": "Deny",
        "Principal": {"AWS": f"arn:aws:iam::{team.name}:user/{team.name}"},
        "Action": "s3:*",
    }
    policy = {"Statement": [deny | {"Resource": [f"arn:aws:s3:::{closed}", f"arn:aws:s3:::{closed}/*"]}]}
    team.call("PUT", "/policy", {"policy": json.dumps(policy)}, closed)
    obstacles = {"d/now": "version", "d/sub/": "unreadable"}
    assert team.announce("plan", "d/", "d/", to_bucket=closed) == obstacles
    team.put("d/sub/x")
    assert team.shows(sub) == ["x"]
    team.announce("begin", "d/", "d/", to_bucket=closed)
    for key in ("d/old", "d/now", "d/sub/x"):
        team.rename(key, key, to_bucket=closed)
    assert (team.shows(sub), team.shows(lost), team.open(kept["url"]).status) == (ENDED, ENDED, 200)


def delete_folder(team: Team) -> list[dict[str, str]]:
    """Delete d/ and d/a, and return their delete markers."""
    results = [
        team.call("POST", "/delete", {"objects": [{"key": key}]}).json["results"] for key in ("d/", "d/a")
    ]
    return [{"key": one["key"], "version": one["version"]} for (one,) in results]


def test_a_link_ends_with_its_deleted_folder_and_returns_with_it(team: Team) -> None:
    team.put("d/a")
    link = team.share("d/")
    assert team.announce("begin", "d/", None) == {"d/": "deleted"}
    markers = delete_folder(team)
    team.put("d/private")
    assert team.shows(link) == ENDED
    assert team.announce("begin", "d/", "e/") == {}
    assert team.api.call("PATCH", ONE, {"expires": None}, one=link["id"], by=team.ann).status == 409
    team.call("POST", "/delete", {"objects": [{"key": "d/private"}, *markers]})
    assert team.shows(link) == ["a"]
    (listed,) = team.api.call("GET", "/v1/shares", by=team.ann, query=f"?bucket={team.bucket}").json["shares"]
    assert listed["expires"] == link["expires"] and "files_gone" not in listed


def test_a_restored_folder_does_not_open_another_that_has_its_name(team: Team) -> None:
    team.put("d/a")
    link = team.share("d/")
    team.announce("begin", "d/", None)
    markers = delete_folder(team)
    team.announce("end", "d/", None)
    team.put("d/private")
    team.call("POST", "/delete", {"objects": markers})
    assert team.shows(link) == ENDED


def test_a_key_that_may_not_delete_the_files_cannot_touch_their_link(team: Team) -> None:
    team.put("d/a")
    team.share("d/")
    grants = [{"bucket": team.bucket, "prefix": "in/", "read": True, "write": True}]
    key = team.api.made("/v1/keys", {"grants": grants}, by=team.bob)
    narrow = f"{key['access_key']}:{key['secret_key']}"
    for name, status in (("d/", 403), ("in/", 200)):
        asked = {"bucket": team.bucket, "stage": "begin", "steps": [{"key": name}]}
        assert team.api.call("POST", MOVES, asked, by=narrow).status == status


def test_who_may_not_list_a_folder_learns_no_name_in_it_by_a_move(team: Team) -> None:
    team.put("in/secret")
    link = team.share("in/secret")
    grants = [{"bucket": team.bucket, "prefix": "in/", "read": False, "write": True}]
    key = team.api.made("/v1/keys", {"grants": grants}, by=team.bob)
    asked = {"bucket": team.bucket, "stage": "begin", "steps": [{"key": "in/"}]}
    assert team.api.call("POST", MOVES, asked, by=f"{key['access_key']}:{key['secret_key']}").json == {
        "shares": []
    }
    team.call("DELETE", "/objects/in/secret")
    team.put("in/secret")
    assert team.shows(link) == ENDED

    team.share("in/secret")
    arn = f"arn:aws:s3:::{team.bucket}"
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": f"{arn}/in/s*"}
    team.call("PUT", "/policy", {"policy": json.dumps({"Statement": [deny]})})
    refused = team.api.call("POST", MOVES, asked, by=team.bob)
    assert refused.status == 403 and b"secret" not in refused.body


def test_versions_name_no_place_that_a_policy_hides(team: Team) -> None:
    closed = team.drive()
    team.call("PUT", "/objects/secret", b"1", closed)
    team.call(
        "POST", "/move", {"key": "secret", "to_bucket": team.bucket, "to_key": "a", "rename": True}, closed
    )
    team.put("b")
    team.rename("b", "secret", to_bucket=closed)
    assert team.call("GET", "/versions").body.count(b"secret") == 2
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:List*", "Resource": f"arn:aws:s3:::{closed}"}
    team.call("PUT", "/policy", {"policy": json.dumps({"Statement": [deny]})}, closed)
    assert b"secret" not in team.call("GET", "/versions").body


def test_a_user_who_may_not_list_a_drive_is_not_told_what_others_share(team: Team) -> None:
    team.share("secret/")
    deny = {
        "Effect": "Deny",
        "Principal": "*",
        "Action": "s3:ListBucket",
        "Resource": f"arn:aws:s3:::{team.bucket}",
    }
    team.announce("plan", "other/", None)  # makes a peer look for links
    team.call("PUT", "/policy", {"policy": json.dumps({"Statement": [deny]})})
    for by, count in ((team.ann, 1), (team.bob, 0)) * 3:
        assert (
            len(team.api.call("GET", "/v1/shares", by=by, query=f"?bucket={team.bucket}").json["shares"])
            == count
        )


def test_guests_see_thumbnails_in_order_with_sender_end_and_neighbours(team: Team) -> None:
    team.put("p/IMG_10.jpg", "p/IMG_2.jpg", "p/img_1.jpg", "p/sub/x")
    link = team.share("p/", expires="2999-03-04T05:06:00Z")

    def page(address: str) -> str:
        return team.open(address, Accept="text/html").body.decode()

    folder = page(link["url"])
    assert re.findall(r'src="[^"]*/(\w+)\.jpg\?preview=small"', folder) == ["img_1", "IMG_2", "IMG_10"]
    assert f"Shared by <bdi>{team.name}</bdi>" in folder and "4 March 2999, 05:06 UTC" in folder
    address, seen = f"{link['url']}/img_1.jpg", []
    while found := re.search(r'rel="next"[^>]*href="([^"]+)"', page(address)):
        address = urljoin(address, found[1])
        seen.append(address.rpartition("/")[2])
    assert seen == ["IMG_2.jpg", "IMG_10.jpg"] and "3 of 3" in page(address)
    assert team.open(f"{address}?show=true").headers["content-type"] == "image/jpeg"
    assert "preview=" not in page(team.share("p/", downloads=3)["url"])
    assert team.open("/favicon.ico").headers["content-type"].startswith("image/svg")


def test_names_are_in_the_order_in_which_people_count() -> None:
    names = ["z/", "1", "02", "10", "9" * 1000, "a", "Äb", "ac", "b2", "B10", "b²"]
    assert [one.name for one in in_order(map(Entry, reversed(names)))] == [*names[:9], "b²", "B10"]


def test_the_note_of_a_move_is_stored_as_released() -> None:
    stored = bytes.fromhex(
        "dc001001c40175c40169c40173a162c40131c402642fc3a00100a000009081a66d6f76696e679705c403642f61a163c40132c402652fc0c3"
    )
    link = decode(Link, stored)
    assert link.moving == Moving(5, b"d/a", "c", b"2", b"e/", None, True) and encode(link) == stored
