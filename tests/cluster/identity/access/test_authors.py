"""Listings say who added a file, and users are found whatever their accents."""

import json
import secrets
from typing import Any
from urllib.parse import quote, urlsplit

from tests.support.api.openapi_check import check
from tests.support.api.steps import Api, post
from tests.support.cluster.world import ClusterWorld

PASSWORD = "correct horse battery"


def test_owner_and_recipients_see_who_added_a_file_and_guests_do_not(cluster: ClusterWorld) -> None:
    api, bucket = Api(cluster), f"authors-{secrets.token_hex(4)}"
    (ann, ann_key), (bob, _) = api.user(password=PASSWORD), api.user(password=PASSWORD)
    tokens = {
        name: post(cluster, "/v1/auth/login", {"user": name, "password": PASSWORD}).json["token"]
        for name in (ann, bob)
    }

    def call(user: str, method: str, path: str, body: object = None) -> Any:
        sent = None if body is None else json.dumps(body).encode()
        answer = cluster.call(
            method, f"/v1/buckets/{bucket}{path}", sent, {"Authorization": f"Bearer {tokens[user]}"}
        )
        assert answer.status < 300, answer
        return answer

    def share(**more: object) -> str:
        made = api.made("/v1/shares", {"bucket": bucket, "prefix": "d/", **more}, by=ann_key)
        return str(urlsplit(made.get("url") or "").path)

    def authors(user: str) -> dict[str, str | None]:
        answer = call(user, "GET", "/objects?prefix=d/")
        check(answer, "GET", "/v1/buckets/{bucket}/objects")
        return {
            one["key"][2:]: one["added_by"]
            for one in answer.json["objects"]
            if "added_by" in one and one["size"]
        }

    call(ann, "PUT", "", {"shards": 1})
    call(ann, "PUT", "/versioning", {"versioning": "enabled"})
    call(ann, "PUT", "/objects/d/hers", 1)
    share(user=bob, edit=True)
    call(bob, "PUT", "/objects/d/his", 1)
    call(bob, "POST", "/copy", {"key": "d/hers", "to_key": "d/his-copy"})
    call(ann, "POST", "/copy", {"key": "d/his", "to_key": "d/her-copy"})
    call(ann, "POST", "/move", {"key": "d/his", "to_key": "d/his-renamed", "rename": True})
    call(bob, "POST", "/move", {"key": "d/hers", "to_key": "d/hers-renamed", "rename": True})
    upload = "/uploads/d/parts?upload=" + call(bob, "POST", "/uploads/d/parts").json["upload"]
    call(bob, "PUT", f"{upload}&part=1", 1)
    call(bob, "POST", upload, {})
    assert cluster.call("PUT", f"{share(receive=100)}/sent", b"1", authorised=False).status == 201

    assert authors(ann) == {"his-copy": bob, "his-renamed": bob, "parts": bob, "sent": None}
    assert authors(bob) == {"her-copy": ann, "hers-renamed": ann, "sent": None}
    call(ann, "PUT", "/objects/d/.DS_Store", 1)
    link = share()
    for accept in ("text/html", "application/json"):
        seen = cluster.call("GET", link, None, {"Accept": accept}, authorised=False).body.decode()
        assert "his-copy" in seen and bob not in seen
        assert (".DS_Store" in seen) == (accept != "text/html")


def test_a_user_is_found_once_with_or_without_accents(cluster: ClusterWorld) -> None:
    name = "Zoë Großøł"
    Api(cluster).made("/v1/users", {"name": name, "email": "grossol@example.org"})
    for text in ("zoe gross", "ZOE\u0308 GRÖß", "grossol"):
        assert [one["name"] for one in cluster.json_of(f"/v1/users?search={quote(text)}")["users"]] == [name]
