"""`POST /v1/buckets/{bucket}/rewind` and listings with `at`, on three real peers."""

from __future__ import annotations

import json
import time
from typing import Any
from urllib.parse import quote, urlencode

import pytest

from peer.base.times import iso_time
from tests.support.cluster_world import Answer, ClusterWorld
from tests.support.openapi_check import check


def now() -> str:
    return iso_time(time.time_ns() // 1000)


class Drive:
    """A bucket that keeps versions, as one sender uses it."""

    def __init__(self, world: ClusterWorld, name: str, headers: dict[str, str] | None = None) -> None:
        self.world, self.name, self.headers = world, name, headers or {}

    def call(self, method: str, path: str, body: Any = None, **headers: str) -> Answer:
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        sent = self.headers | {name.replace("_", "-"): value for name, value in headers.items()}
        return self.world.call(method, f"/v1/buckets/{self.name}{path}", data, sent)

    def ok(self, method: str, path: str, body: Any = None, **headers: str) -> Any:
        answer = self.call(method, path, body, **headers)
        assert answer.status < 300, answer.body
        return answer.json if answer.body else None

    def put(self, key: str, data: bytes, **headers: str) -> str:
        return str(self.ok("PUT", f"/objects/{quote(key, safe='')}", data, **headers)["etag"])

    def delete(self, key: str) -> None:
        self.ok("DELETE", f"/objects/{quote(key, safe='')}")

    def rename(self, key: str, to_key: str, to_bucket: str | None = None) -> Any:
        return self.ok(
            "POST", "/move", {"key": key, "to_key": to_key, "to_bucket": to_bucket, "rename": True}
        )

    def pages(self, **query: Any) -> list[Any]:
        pages = [self.ok("GET", f"/objects?{urlencode(query)}")]
        while pages[-1]["next"] is not None:
            pages.append(self.ok("GET", f"/objects?{urlencode(query | {'after': pages[-1]['next']})}"))
        return pages

    def etags(self, **query: Any) -> dict[str, str]:
        return {one["key"]: one["etag"] for page in self.pages(**query) for one in page["objects"]}

    def contents(self) -> dict[str, bytes]:
        return {key: self.call("GET", f"/objects/{quote(key, safe='')}").body for key in self.etags()}

    def versions(self) -> set[tuple[str, str]]:
        page = self.ok("GET", "/versions")
        assert page["next"] is None
        return {(one["key"], one["version"]) for one in page["versions"]}

    def run(self, to: str, **more: Any) -> tuple[str, list[Any]]:
        """All pages of a preview, or with `as_of` of a rewind: the first as_of, and the changes."""
        asked = {"to": to} | ({} if "key" in more else {"prefix": ""}) | more
        pages = [self.ok("POST", "/rewind", asked)]
        while pages[-1]["next"] is not None:
            pages.append(self.ok("POST", "/rewind", asked | {"after": pages[-1]["next"]}))
        return pages[0]["as_of"], [one for page in pages for one in page["changes"]]

    def rewind(self, to: str, **more: Any) -> dict[str, str]:
        return told(self.run(to, as_of=now(), **more)[1])


def told(changes: list[Any]) -> dict[str, str]:
    """Key -> its change, or the code of its error."""
    found = {one["key"]: one["error"]["code"] if "error" in one else one["change"] for one in changes}
    assert len(found) == len(changes), changes
    return found


@pytest.fixture
def drive(cluster: ClusterWorld, bucket: str) -> Drive:
    made = Drive(cluster, bucket)
    made.ok("PUT", "/versioning", {"versioning": "enabled"})
    return made


def test_a_renamed_folder_is_listed_previewed_rewound_and_rewound_again(drive: Drive) -> None:
    for key in ("Photos/a", "Photos/b", "other"):
        drive.put(key, key.encode())
    then, before = now(), drive.contents()
    for name in "ab":
        drive.rename(f"Photos/{name}", f"Albums/{name}")
    drive.put("Albums/b", b"edited")
    drive.put("Albums/new", b"new")
    after = drive.contents()
    listed = drive.call("GET", f"/objects?at={then}&metadata=true")
    check(listed, "GET", "/v1/buckets/{bucket}/objects")
    assert [one.get("now", {}).get("key") for one in listed.json["objects"]] == ["Albums/a", "Albums/b", None]
    assert drive.pages(at=then, delimiter="/")[0]["prefixes"] == ["Photos/"]
    preview = drive.call("POST", "/rewind", {"prefix": "Albums/", "to": then})
    check(preview, "POST", "/v1/buckets/{bucket}/rewind")
    as_of, changes = preview.json["as_of"], preview.json["changes"]
    assert [(one["key"], one["change"], one["size"], one.get("renamed", {}).get("key")) for one in changes] == [
        ("Albums/a", "goes", 8, "Photos/a"), ("Albums/b", "goes", 6, "Photos/b"), ("Albums/new", "goes", 3, None),
        ("Photos/a", "returns", 8, "Albums/a"), ("Photos/b", "returns", 8, "Albums/b"),
    ]  # fmt: skip
    assert drive.contents() == after and preview.json["warnings"] == [] and preview.json["looked"] == 3
    assert drive.run(then, prefix="Albums/", as_of=as_of)[1] == changes
    assert drive.contents() == before
    drive.rewind(as_of, prefix="Albums/")
    assert drive.contents() == after
