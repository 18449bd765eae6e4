"""Where Apache, wsgidav and rclone agree about a request, Atoll does the same, or DELIBERATE says why not."""

import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import count, product
from typing import NamedTuple
from urllib.parse import quote

import pytest

from tests.support.dav.client import Dav
from tests.support.dav.other_servers import apache, rclone, serving, wsgidav

pytestmark = pytest.mark.outside

DELIBERATE = {
    r"GET dir: success": "A program that probes a folder by GET would take it for missing.",
    r"(PUT|LOCK) new/:": "The sender means a folder, and would create or replace a file of that name.",
    r"(COPY|MOVE) file (full|dir)/? Overwrite=T:": "The sender means 'into', and would lose the folder's files.",
    r"(COPY|MOVE) dir/ full/? Overwrite=T: effect": "A repeated request would delete what has arrived (DAVTREE-3).",
    r"(COPY|MOVE) file copy Depth=[12]:": "Clients that always send Depth could not save. It means nothing for a file.",
    r"PUT new If-Unmodified-Since=\w+,": "It would undo a deletion that the sender has not seen.",
    r"HEAD file Range=": "The length of the range would pass for that of the file.",
    r"GET file Range=bytes=0-1,4-5: status": "Each tiny range would cost the read of a whole chunk.",
}
"""A pattern of differences -> the danger of doing as the others do."""

TREE = {
    "dir/": b"",
    "dir/a": b"a",
    "empty/": b"",
    "file": b"0123456789",
    "full/": b"",
    "full/b": b"b",
    "other": b"o",
}
PATHS = "file", "file/", "file/x", "dir", "dir/", "empty/", "new", "new/", "no/new"
TARGETS = "new", "new/", "other", "full", "full/", "empty/", "no/new", "file", "dir/", "dir/in", "other/x"
NAMES = "a b", "a+b", "a%b", "a&b;c", "a#?", "é日本", ".a", "a.", "[a]'\"<>"
PAST, FUTURE = "Sat, 01 Jan 2000 00:00:00 GMT", "Thu, 01 Jan 2037 00:00:00 GMT"
CONDITIONS = [
    *product(("If-Match", "If-None-Match"), ("*", '"x"', "{etag}")),
    *product(("If-Modified-Since", "If-Unmodified-Since"), (PAST, FUTURE, "soon")),
    *product(("If",), ('(["x"])', '(Not ["x"])', "([{etag}])", "(<DAV:no-lock>)", "junk")),
]
BODIES = {
    "": "",
    "text": "new content",
    "allprop": '<propfind xmlns="DAV:"><allprop/></propfind>',
    "propname": '<propfind xmlns="DAV:"><propname/></propfind>',
    "unknown": '<propfind xmlns="DAV:"><prop><getcontentlength/><x xmlns="urn:x"/></prop></propfind>',
    "dead": '<propertyupdate xmlns="DAV:"><set><prop><x xmlns="urn:x">1</x></prop></set></propertyupdate>',
    "live": '<propertyupdate xmlns="DAV:"><set><prop><getetag>1</getetag></prop></set></propertyupdate>',
    "lock": '<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype>'
    "<owner>me</owner></lockinfo>",
}
USUAL_BODIES = {"PUT": "text", "PROPPATCH": "dead", "LOCK": "lock"}
READS = "OPTIONS", "GET", "HEAD", "PROPFIND"
WRITES = "PUT", "DELETE", "MKCOL", "COPY", "MOVE", "PROPPATCH", "LOCK", "UNLOCK"


class Request(NamedTuple):
    method: str
    path: str
    header: tuple[str, ...] = ()
    to: str = "copy"
    body: str | None = None
    locked: str = ""

    def __str__(self) -> str:
        words = self.method, self.path, self.to * (self.method in ("COPY", "MOVE")), "=".join(self.header)
        more = self.body is not None and f"body={self.body}", self.locked and f"locked={self.locked}"
        return " ".join(filter(None, words + more))


def requests() -> Iterator[Request]:
    for method, path in [*product(READS + WRITES, PATHS), *product(("PUT", "MKCOL"), NAMES)]:
        yield Request(method, path)
    for method, path, to, overwrite in product(("COPY", "MOVE"), ("file", "dir/"), TARGETS, "TF"):
        if (path, to) != ("dir/", "dir/in"):  # rclone would nest it a thousand times
            yield Request(method, path, ("Overwrite", overwrite), to)
    for name in NAMES:
        yield Request("MOVE", "file", to=name)
    for method, path in product(("PROPFIND", "DELETE", "COPY", "MOVE", "LOCK"), ("file", "dir/")):
        yield from (Request(method, path, ("Depth", depth)) for depth in ("0", "1", "infinity", "2"))
    for method, header in product(("GET", "PROPFIND", "PUT", "DELETE", "MOVE"), CONDITIONS):
        yield Request(method, "file", header)
    yield from (Request("PUT", "new", header) for header in CONDITIONS)
    for method, span in product(("GET", "HEAD"), ("0-0", "3-", "-2", "5-99", "10-", "5-2", "0-1,4-5")):
        yield Request(method, "file", ("Range", f"bytes={span}"))
    for header in (("Content-Range", "bytes 0-10/11"), ("Content-Encoding", "gzip")):
        yield Request("PUT", "file", header)
    for method, body in product(("PROPFIND", "PROPPATCH", "LOCK"), BODIES):
        yield Request(method, "file", body=body)
    yield Request("MKCOL", "new", body="text")
    tokens = (), ("If", "({token})"), ("Lock-Token", "{token}")
    for method, locked, header in product(("GET", *WRITES), ("dir/", "dir/a"), tokens):
        yield Request(method, "dir/a", header, locked=locked)


class Server:
    """Tries each request on TREE, which is made anew after a change."""

    def __init__(self, dav: Dav, top: str) -> None:
        self.dav, self.folders, self.folder = dav, (f"{top}{number}/" for number in count()), ""

    def ask(self, method: str, path: str, body: bytes = b"", **headers: str):
        return self.dav.ask(method, self.folder + path, body, **headers)

    def name(self, href: str) -> str:
        return href.removeprefix(f"/dav/{self.folder[:-1]}").lstrip("/")

    def tree(self) -> dict[str, bytes]:
        names = filter(None, map(self.name, self.ask("PROPFIND", "", depth="infinity").entries))
        return {name: b"" if name.endswith("/") else self.ask("GET", name).body for name in names}

    def prepare(self, request: Request) -> dict[str, str]:
        """Returns the headers."""
        if not self.folder:
            self.folder = next(self.folders)
            for name, content in {"": b"", **TREE}.items():
                assert self.ask("PUT" if content else "MKCOL", name, content).status == 201
        values = {"etag": self.ask("HEAD", "file").headers["etag"].removeprefix("W/")}
        if request.locked:
            token = self.ask("LOCK", request.locked, BODIES["lock"].encode()).headers["lock-token"]
            values["token"] = f"<{token.strip('<>')}>"
        headers = {"destination": f"{self.dav.url}/dav/{self.folder}{quote(request.to)}"}
        return headers | ({request.header[0]: request.header[1].format(**values)} if request.header else {})

    def outcome(self, request: Request) -> dict[str, object]:
        headers, method = self.prepare(request), request.method
        body = BODIES[USUAL_BODIES.get(method, "") if request.body is None else request.body]
        answer = self.ask(method, request.path, body.encode(), **headers)
        outcome = {"status": answer.status, "success": answer.status < 300}
        if method in ("GET", "HEAD") and answer.status < 300:
            outcome["content"] = answer.body, answer.headers.get("content-range")
        if answer.status == 207:
            entries = answer.entries.items()
            outcome["entries"] = {
                self.name(href): xml.findtext(".//{DAV:}getcontentlength") for href, xml in entries
            }
            outcome["results"] = {line.text.split()[1] for line in answer.xml.iter("{DAV:}status")}
        if method in WRITES:
            outcome["effect"] = sorted(self.tree().items() ^ TREE.items())
        if outcome.get("effect") or request.locked or method == "LOCK":
            self.folder = ""
        return outcome


def differences(request: Request, servers: list[Server]) -> Iterator[str]:
    with ThreadPoolExecutor() as pool:
        ours, first, *rest = pool.map(lambda server: server.outcome(request), servers)
    for aspect, theirs in first.items():
        if all(other.get(aspect) == theirs for other in rest) and ours.get(aspect) != theirs:
            yield f"{request}: {aspect} is {ours.get(aspect)}, not {theirs}"


def test_atoll_does_what_all_three_others_do(cluster, bucket) -> None:
    """Goal: each difference in status, content or effect has a reason, and no reason is stale."""
    with ExitStack() as stack:
        servers = [Server(Dav(cluster.api_url(0), ":".join(cluster.credentials)), f"{bucket}/")]
        servers += [Server(stack.enter_context(serving(other)), "") for other in (apache, wsgidav, rclone)]
        lines = [line for request in requests() for line in differences(request, servers)]
    unexplained = [line for line in lines if not any(re.match(pattern, line) for pattern in DELIBERATE)]
    assert not unexplained, "\n".join(unexplained)
    assert [pattern for pattern in DELIBERATE if not any(re.match(pattern, line) for line in lines)] == []
