"""The way from a request's path to its route. Routes are declared in MODULES (`declare`).

Paths are taken as they were sent and decoded once, so keys like `..`, `a//b`, `%2F` or `/x` arrive byte for byte.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Awaitable, Mapping
from functools import cache
from importlib import import_module
from pkgutil import iter_modules
from typing import Any, Final, TypeAlias
from urllib.parse import unquote_to_bytes

from aiohttp import web

from peer.access.actions import Action
from peer.api.context import Call
from peer.api.declare import DECLARED, JSON, LINKS, Answer, Route, route
from peer.api.sharing.guests import for_people
from peer.errors import NotFound
from peer.http.context import Subject
from peer.http.errors import MethodNotAllowed
from peer.http.urls import decode_name, decode_segment

MODULES: Final = [
    f"{folder}.{module.name}"
    for folder in ("data", "sharing", "accounts", "operators")
    for module in iter_modules(import_module(f"peer.api.{folder}").__path__)
]
"""The modules of this package that may declare routes."""
for _name in MODULES:
    import_module(f"peer.api.{_name}")

Methods: TypeAlias = Mapping[str, Route]
"""The routes of one path."""

_NOT_FOR_ALL: Final = (Action.Operate, Action.ViewCluster)
BUCKETS: Final = "/v1/buckets/"
KEY: Final = "key"
"""The parameter for a key that cannot be in the path: browsers treat `.` and `..` there as relative segments."""


@route(
    "GET /openapi.json", "openapi", Action.Authenticated, any_query=True,
    answers=[Answer(200, "The OpenAPI document.", media={JSON: {"type": "object"}})],
)  # fmt: skip
async def openapi(call: Call) -> web.StreamResponse:
    """Get the OpenAPI document of this API."""
    body = await asyncio.to_thread(_described)
    return web.Response(body=body, headers={"Content-Type": JSON})


def document() -> dict[str, Any]:
    """The OpenAPI document of all routes."""
    from peer.api import description

    return description.document(DECLARED)


@cache
def _described() -> bytes:
    return json.dumps(document(), indent=1).encode()


ROUTES: Final[dict[str, dict[str, Route]]] = {}
"""Path, as the document writes it -> its routes."""
for _route in DECLARED:
    ROUTES.setdefault(_route.path.replace("+}", "}"), {})[_route.method] = _route

OPEN_PATHS: Final = {
    path: methods
    for path, methods in ROUTES.items()
    if "{" not in path and all(one.is_open for one in methods.values())
}
"""The paths that need no credentials, apart from LINKS."""
_IN_BUCKET: Final = {
    path.removeprefix(BUCKETS + "{bucket}").lstrip("/").removesuffix("{key}"): methods
    for path, methods in ROUTES.items()
    if path.startswith(BUCKETS)
}
"""What follows the bucket's name and precedes a key, such as "", "objects" or "objects/" -> the routes."""


@cache
def _patterns() -> list[tuple[re.Pattern[str], Methods]]:
    """The paths with parameters outside of buckets; those whose last parameter may contain slashes come last."""
    paths = dict.fromkeys(
        one.path for one in DECLARED if "{" in one.path and not one.path.startswith((BUCKETS, LINKS))
    )
    return [
        (
            re.compile(re.sub(r"{\w+}", "([^/]*)", re.sub(r"{\w+\+}", "(.*)", path))),
            ROUTES[path.replace("+}", "}")],
        )
        for path in sorted(paths, key=lambda path: path.endswith("+}"))
    ]


def route_of(call: Call, methods: Methods) -> Route:
    """Return the route for the call's method, and note its operation in the call. Raises MethodNotAllowed."""
    found = methods.get(call.method)
    if found is None:
        operations = {one.operation for one in methods.values()}
        if len(operations) == 1:
            call.operation = operations.pop()
        raise MethodNotAllowed(call.method, methods)
    call.operation, call.action = found.operation, found.request
    return found


def of_link(call: Call, raw: str) -> Awaitable[web.StreamResponse]:
    """Answer a request for a path under LINKS, which a share link opens. `raw` is the path as it was sent."""
    token, slash, key = raw[len(LINKS) :].partition("/")
    methods = ROUTES["/s/{token}/{key}" if slash else "/s/{token}"]
    return for_people(call, route_of(call, methods).serve(call, (token, decode_segment(key))))


def in_bucket(call: Call, raw: str) -> Awaitable[web.StreamResponse]:
    """Answer a request for a path under BUCKETS. If the key in it is empty, it is popped from the query (KEY)."""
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
    """What a path under BUCKETS names, however malformed it is."""
    name, _, tail = raw[len(BUCKETS) :].partition("/")
    return name, unquote_to_bytes(tail.partition("/")[2].encode(errors="replace")), None


def elsewhere(call: Call, raw: str) -> Awaitable[web.StreamResponse]:
    """Answer a request for a path outside of buckets and share links. An unknown path is refused before rights are
    checked, so the answer is the same for all users. A path that is not for all users refuses them whatever the method."""
    methods, parts = _find(raw)
    if not methods:
        raise NotFound(f"there is nothing at {raw[:200]!r}; see /openapi.json", code="NoSuchPath")
    if call.method not in methods and all(one.action in _NOT_FOR_ALL for one in methods.values()):
        call.context.gate.check(call.principal, Action.Operate)
    return route_of(call, methods).serve(call, tuple(map(decode_name, parts)))


def is_view(call: Call, raw: str) -> bool:
    """Whether a request's route is one that viewers may call."""
    found = _find(raw)[0].get(call.method)
    return found is not None and found.action is Action.ViewCluster


def _find(raw: str) -> tuple[Methods, tuple[str, ...]]:
    """The routes of a path outside of buckets, if any, and its parameters, not decoded."""
    if "{" not in raw and raw in ROUTES:
        return ROUTES[raw], ()
    for pattern, methods in _patterns():
        if found := pattern.fullmatch(raw):
            return methods, found.groups()
    return {}, ()
