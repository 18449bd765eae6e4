"""Maps a request's path to its route. Routes are declared in MODULES (`declare`).

Raw paths are decoded exactly once, so keys like `..`, `a//b`, `%2F` or `/x` arrive byte for byte.
"""

import asyncio
import json
import re
from collections.abc import Awaitable, Mapping
from functools import cache
from importlib import import_module
from pkgutil import iter_modules
from typing import Any, Final
from urllib.parse import unquote_to_bytes

from aiohttp import web

from atoll.errors import NotFound
from peer.gateway.api.context import Call
from peer.gateway.api.declare import DECLARED, JSON, LINKS, Answer, Route, route
from peer.gateway.api.sharing.guests import with_error_pages
from peer.gateway.http.context import Subject
from peer.gateway.http.errors import MethodNotAllowed
from peer.gateway.http.urls import decode_name, decode_segment
from peer.identity.access.actions import Action

MODULES: Final = [
    f"{folder}.{module.name}"
    for folder in ("data", "sharing", "accounts", "operators")
    for module in iter_modules(import_module(f"peer.gateway.api.{folder}").__path__)
]
"""The modules of this package that may declare routes."""
for _name in MODULES:
    import_module(f"peer.gateway.api.{_name}")

Methods = Mapping[str, Route]
"""The routes of one path."""

_PRIVILEGED: Final = (Action.Operate, Action.ViewCluster)
BUCKETS: Final = "/v1/buckets/"
KEY: Final = "key"
"""The parameter for a key that cannot be in the path: browsers treat `.` and `..` there as relative segments."""


@route(
    "GET /openapi.json", "openapi", Action.Authenticated, any_query=True,
    answers=[Answer(200, "The OpenAPI document.", media={JSON: {"type": "object"}})],
)  # fmt: skip
async def openapi(call: Call) -> web.StreamResponse:
    """Get the OpenAPI document of this API."""
    body = await asyncio.to_thread(_document_json)
    return web.Response(body=body, headers={"Content-Type": JSON})


def document() -> dict[str, Any]:
    from peer.gateway.api import description

    return description.document(DECLARED)


@cache
def _document_json() -> bytes:
    return json.dumps(document(), indent=1).encode()


ROUTES: Final[dict[str, dict[str, Route]]] = {}
"""OpenAPI path -> its routes."""
for _route in DECLARED:
    ROUTES.setdefault(_route.path.replace("+}", "}"), {})[_route.method] = _route

OPEN_PATHS: Final = {
    path: methods
    for path, methods in ROUTES.items()
    if "{" not in path and all(declared.is_open for declared in methods.values())
}
"""The paths that need no credentials, apart from LINKS."""
_IN_BUCKET: Final = {
    path.removeprefix(BUCKETS + "{bucket}").lstrip("/").removesuffix("{key}"): methods
    for path, methods in ROUTES.items()
    if path.startswith(BUCKETS)
}
"""The path segment between the bucket's name and a key, such as "", "objects" or "objects/" -> its routes."""


@cache
def _patterns() -> list[tuple[re.Pattern[str], Methods]]:
    """The paths with parameters outside of buckets; those whose last parameter may contain slashes come last."""
    paths = dict.fromkeys(
        r.path for r in DECLARED if "{" in r.path and not r.path.startswith((BUCKETS, LINKS))
    )
    return [
        (
            re.compile(re.sub(r"{\w+}", "([^/]*)", re.sub(r"{\w+\+}", "(.*)", path))),
            ROUTES[path.replace("+}", "}")],
        )
        for path in sorted(paths, key=lambda path: path.endswith("+}"))
    ]


def route_of(call: Call, methods: Methods) -> Route:
    """Return the route for the call's method, and record its operation in the call. Raises MethodNotAllowed."""
    matched = methods.get(call.method)
    if matched is None:
        operations = {declared.operation for declared in methods.values()}
        if len(operations) == 1:
            call.operation = operations.pop()
        raise MethodNotAllowed(call.method, methods)
    call.operation, call.action = matched.operation, matched.request
    return matched


def of_link(call: Call, raw: str) -> Awaitable[web.StreamResponse]:
    """Answer a request for a share link. `raw` is the undecoded path."""
    token, slash, key = raw[len(LINKS) :].partition("/")
    methods = ROUTES["/s/{token}/{key}" if slash else "/s/{token}"]
    return with_error_pages(call, route_of(call, methods).serve(call, (token, decode_segment(key))))


def in_bucket(call: Call, raw: str) -> Awaitable[web.StreamResponse]:
    """Answer a request for a path under BUCKETS. If the path's key is empty, the query parameter KEY supplies it."""
    raw_name, _, tail = raw[len(BUCKETS) :].partition("/")
    name = decode_name(raw_name)
    part, slash, raw_key = tail.partition("/")
    if (methods := _IN_BUCKET.get(part + slash)) is None:
        raise NotFound(f"a bucket has no {part[:80]!r}; see /openapi.json", code="NoSuchPath")
    if slash:
        key = decode_segment(raw_key) or call.query.pop(KEY, "").encode()
        return route_of(call, methods).serve(call, (name, key))
    return route_of(call, methods).serve(call, (name,))


def subject_in(raw: str) -> Subject:
    """The bucket and key in a path under BUCKETS, even a malformed one."""
    name, _, tail = raw[len(BUCKETS) :].partition("/")
    return name, unquote_to_bytes(tail.partition("/")[2].encode(errors="replace")), None


def elsewhere(call: Call, raw: str) -> Awaitable[web.StreamResponse]:
    """Answer a request for a path outside of buckets and share links.

    An unknown path gets 404 before rights are checked, so all users get the same answer. A path for operators or viewers
    refuses other users even if the method is wrong.
    """
    methods, parts = _find(raw)
    if not methods:
        raise NotFound(f"there is nothing at {raw[:200]!r}; see /openapi.json", code="NoSuchPath")
    if call.method not in methods and all(declared.action in _PRIVILEGED for declared in methods.values()):
        call.context.gate.check(call.principal, Action.Operate)
    return route_of(call, methods).serve(call, tuple(map(decode_name, parts)))


def is_view(call: Call, raw: str) -> bool:
    """Whether viewers may call the request's route."""
    matched = _find(raw)[0].get(call.method)
    return matched is not None and matched.action is Action.ViewCluster


def _find(raw: str) -> tuple[Methods, tuple[str, ...]]:
    """Return the routes of a path outside of buckets, if any, and its undecoded parameters."""
    if "{" not in raw and raw in ROUTES:
        return ROUTES[raw], ()
    for pattern, methods in _patterns():
        if match := pattern.fullmatch(raw):
            return methods, match.groups()
    return {}, ()
