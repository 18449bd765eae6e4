"""Authors of files and marks of seen shares outlast a backup and its restore."""

import json
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

from tests.support.api.steps import post
from tests.support.backup.drills import PASSWORD, Target, claimed_at_target, site, succeed
from tests.support.cluster.world import ClusterWorld

pytestmark = pytest.mark.slow
BOX = "/v1/buckets/box"
MADE, RECEIVED = "/v1/shares?people=true", "/v1/shares?received=true"


class Person:
    def __init__(self, world: ClusterWorld, name: str) -> None:
        self._world = world
        self._token = post(world, "/v1/auth/login", {"user": name, "password": PASSWORD}).json["token"]

    def call(self, method: str, path: str, body: object = None, peer: int = 0) -> Any:
        sent = None if body is None else json.dumps(body).encode()
        answer = self._world.call(method, path, sent, {"Authorization": f"Bearer {self._token}"}, peer=peer)
        assert answer.status < 300, answer
        return answer.body and answer.json

    def news(self, path: str) -> list[str]:
        return [one["new"] for one in self.call("GET", path)["shares"] if "new" in one]


def fill(world: ClusterWorld) -> tuple[Person, Person]:
    """Bob and a guest add a file each to Ann's folder. Both users see all news but Bob's second share."""
    with world.client(0, pin=True) as client:
        for name in ("ann", "bob"):
            client.create_user(name, password=PASSWORD)
    ann, bob, folder = Person(world, "ann"), Person(world, "bob"), {"bucket": "box", "prefix": "d/"}
    ann.call("PUT", BOX, {"shards": 1})
    ann.call("PUT", f"{BOX}/versioning", {"versioning": "enabled"})
    for key in ("d/hers", "other"):
        ann.call("PUT", f"{BOX}/objects/{key}", 1)
    ann.call("POST", "/v1/shares", folder | {"user": "bob", "edit": True})
    bob.call("PUT", f"{BOX}/objects/d/his", 2)
    link = urlsplit(ann.call("POST", "/v1/shares", folder | {"receive": 100})["url"]).path
    assert world.call("PUT", f"{link}/sent", b"3", authorised=False).status == 201
    for person, path in ((ann, MADE), (bob, RECEIVED)):
        (mark,) = person.news(path)
        person.call("POST", "/v1/shares/seen", {"marks": [mark]})
    ann.call("POST", "/v1/shares", {"bucket": "box", "key": "other", "user": "bob"})
    return ann, bob


def check(ann: Person, bob: Person, his: str = "d/his") -> None:
    listed = ann.call("GET", f"{BOX}/objects")["objects"]
    authors = {one["key"]: one["added_by"] for one in listed if "added_by" in one and one["size"]}
    assert authors == {his: "bob", "d/sent": None}
    assert ["new" in one for one in ann.call("GET", MADE)["shares"]] == [False] * 3
    assert sorted("new" in one for one in bob.call("GET", RECEIVED)["shares"]) == [False, True]


def test_a_restore_brings_back_authors_and_marks(tmp_path: Path) -> None:
    target = Target.folder(tmp_path / "target")
    with site(tmp_path / "old") as old:
        succeed(old, *target.add)
        fill(old)
        claimed_at_target(old, target)
    with site(tmp_path / "new") as new:
        succeed(new, *target.restore)
        check(Person(new, "ann"), Person(new, "bob"))
