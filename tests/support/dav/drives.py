"""Fills the drives of an `InsideDav` through the JSON API, and reads them as a file manager does."""

import json
from typing import Any
from urllib.parse import quote

from tests.support.dav.inside import InsideDav
from tests.support.s3.inside import ACCESS_KEY, SECRET_KEY

FINDER = "WebDAVFS/3.0.0 (03008000) Darwin/24.4.0 (arm64)"
WINDOWS = "Microsoft-WebDAV-MiniRedir/10.0.26100"
ROOT_KEY = f"{ACCESS_KEY}:{SECRET_KEY}"


def api(dav: InsideDav, method: str, path: str, sender: str | None = None, **fields: Any) -> Any:
    body = json.dumps(fields).encode() if fields else b""
    answer = dav.ask(method, f"/v1/{path}", body, key=sender, content_type="application/json")
    assert answer.status < 300, answer
    return json.loads(answer.body or "null")


def store(dav: InsideDav, *keys: str, **headers: Any) -> None:
    """Each object in `box` holds its own key."""
    for key in keys:
        answer = dav.ask("PUT", f"/v1/buckets/box/objects/{quote(key, safe='')}", key.encode(), **headers)
        assert answer.status == 200, answer


def keys(dav: InsideDav, bucket: str = "box") -> list[str]:
    return [entry["key"] for entry in api(dav, "GET", f"buckets/{bucket}/objects")["objects"]]


def names_in(dav: InsideDav, path: str, **headers: Any) -> list[str]:
    folder, *entries = dav.ask("PROPFIND", path, depth="1", **headers).entries
    return [entry.removeprefix(folder) for entry in entries]


def walk(dav: InsideDav, folder: str, **headers: Any) -> dict[str, str]:
    """The content of all files below a folder, by href. Folders are asked for without their last slash."""
    answer = dav.ask("PROPFIND", folder[:-1], depth="1", **headers)
    assert answer.status == 207, answer
    own, *hrefs = (entry.findtext("{DAV:}href", "") for entry in answer.xml)
    assert own == folder and len({href.rstrip("/") for href in hrefs}) == len(hrefs)
    files = {}
    for href in hrefs:
        if href.endswith("/"):
            files |= walk(dav, href, **headers)
        else:
            files[href] = dav.ask("GET", href, **headers).body.decode()
    return files
