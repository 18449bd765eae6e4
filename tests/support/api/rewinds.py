"""A bucket with versions, for tests of rewinds."""

import json
import time
from typing import Any
from urllib.parse import quote, urlencode

from peer.base.times import iso_time
from tests.support.cluster.world import Answer, ClusterWorld


def now() -> str:
    return iso_time(time.time_ns() // 1000)


class Drive:
    """A bucket that keeps versions, as one sender uses it."""

    def __init__(self, world: ClusterWorld, name: str, headers: dict[str, str] | None = None) -> None:
        self.world, self.name, self.headers = world, name, headers or {}

    @classmethod
    def versioned(cls, world: ClusterWorld, name: str) -> Drive:
        drive = cls(world, name)
        drive.call("PUT", "", {"shards": 4})
        drive.ok("PUT", "/versioning", {"versioning": "enabled"})
        return drive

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

    def remove(self, key: str, version: str) -> None:
        self.ok("DELETE", f"/objects/{quote(key, safe='')}?version={version}")

    def forget(self, key: str, *ages: int) -> None:
        """Remove these versions or markers of a key for good; 0 is the newest."""
        entries = self.ok("GET", f"/versions?{urlencode({'prefix': key})}")["versions"]
        for age in ages:
            assert entries[age]["key"] == key
            self.remove(key, entries[age]["version"])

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
