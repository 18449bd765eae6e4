"""The table of routes, and the way from a path to its handler.

A new route is an entry in ROUTES, and its handler is a function in the module of its subject. Outside of
buckets a path may have one parameter, as its last part or the one before. A path that needs no credentials also needs an
entry in OPEN, and one that is not for operators alone needs one in `access`. The routes are described in `openapi.json`; a
test compares the two.

Paths are taken as they were sent and decoded once, so keys like `..`, `a//b`, `%2F` or `/x` arrive byte for byte.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping
from functools import cache
from importlib import resources
from typing import TypeAlias

from aiohttp import web

from peer.api import (
    admin,
    archives,
    audit,
    auth,
    buckets,
    bulk,
    cluster,
    console,
    copies,
    dev,
    encryption,
    events,
    forms,
    health,
    keys,
    lifecycle,
    locks,
    notifications,
    objects,
    opening,
    shares,
    tags,
    targets,
    tenants,
    uploads,
    usage,
    users,
    versions,
)
from peer.api.access import check_bucket, check_other_path
from peer.api.context import Call
from peer.errors import NotFound
from peer.http.accounting import STREAMS
from peer.http.errors import MethodNotAllowed
from peer.http.urls import decode_name, decode_segment

Handler: TypeAlias = Callable[..., Awaitable[web.StreamResponse]]
"""Gets the call, then the decoded parameters of the path."""
Route: TypeAlias = Mapping[str, tuple[str, Handler]]
"""Method -> the operation under which its requests are counted (`context.OPERATIONS`), and its handler."""


async def openapi(call: Call) -> web.StreamResponse:
    """Answer with the OpenAPI document that describes the API."""
    return web.Response(body=_document(), headers={"Content-Type": "application/json"})


@cache
def _document() -> bytes:
    """The OpenAPI document, as JSON."""
    return resources.files("peer.api").joinpath("openapi.json").read_bytes()


BUCKETS = "/v1/buckets"
LINKS = "/s/"
METRICS = "/metrics"
DEV = "/v1/dev"
NODES = "/v1/cluster/nodes"
WORKERS = "/v1/cluster/workers"

ROUTES: dict[str, Route] = {
    "/health": {"GET": ("health", health.alive), "HEAD": ("health", health.alive)},
    "/ready": {"GET": ("health", health.ready), "HEAD": ("health", health.ready)},
    "/health/cluster": {"GET": ("health", health.cluster), "HEAD": ("health", health.cluster)},
    "/ca.pem": {"GET": ("health", health.authority), "HEAD": ("health", health.authority)},
    "/metrics": {"GET": ("metrics", health.metrics)},
    "/openapi.json": {"GET": ("openapi", openapi)},
    "/v1/events": {"GET": (STREAMS, events.stream)},
    "/v1/auth/register": {"POST": ("sign_in", auth.register)},
    "/v1/auth/login": {"POST": ("sign_in", auth.login)},
    "/v1/auth/link": {"POST": ("sign_in", auth.link)},
    "/v1/auth/code": {"POST": ("sign_in", auth.code)},
    "/v1/auth/reset": {"POST": ("sign_in", auth.reset)},
    "/v1/auth/factors/begin": {"POST": ("change_account", auth.begin_factor)},
    "/v1/auth/factors/confirm": {"POST": ("change_account", auth.confirm_factor)},
    "/v1/auth/factors/remove": {"POST": ("change_account", auth.remove_factor)},
    "/v1/auth/logout": {"POST": ("change_account", auth.logout)},
    "/v1/auth/password": {"POST": ("change_account", auth.set_password)},
    "/v1/auth/email": {"POST": ("change_account", auth.set_email)},
    "/v1/auth/me": {"GET": ("view_account", auth.me)},
    "/v1/auth/sessions": {
        "GET": ("view_account", auth.sessions),
        "DELETE": ("change_account", auth.end_others),
    },
    "/v1/auth/sessions/{session}": {"DELETE": ("change_account", auth.end_session)},
    "/v1/audit": {"GET": ("view_account", audit.search)},
    "/v1/console": {"POST": ("console", console.console)},
    "/v1/sign": {"POST": ("console", console.sign)},
    "/v1/cluster": {"GET": ("view_cluster", cluster.overview)},
    "/v1/cluster/nodes": {"GET": ("view_cluster", cluster.nodes)},
    "/v1/cluster/nodes/{node}": {"GET": ("view_cluster", cluster.node)},
    "/v1/cluster/nodes/{node}/drain": {"POST": ("change_cluster", admin.change_node)},
    "/v1/cluster/nodes/{node}/undrain": {"POST": ("change_cluster", admin.change_node)},
    "/v1/cluster/nodes/{node}/remove": {"POST": ("change_cluster", admin.change_node)},
    "/v1/cluster/nodes/{node}/set": {"POST": ("change_cluster", admin.change_node)},
    "/v1/cluster/ring": {"GET": ("view_cluster", cluster.ring)},
    "/v1/cluster/ring/lookup": {"GET": ("view_cluster", cluster.lookup)},
    "/v1/cluster/ring/replicas": {"POST": ("change_cluster", admin.set_replicas)},
    "/v1/cluster/ring/upgrade": {"POST": ("change_cluster", admin.upgrade)},
    "/v1/cluster/ring/abort": {"POST": ("change_cluster", admin.abort)},
    "/v1/cluster/views": {"GET": ("view_cluster", cluster.views)},
    "/v1/cluster/log": {"GET": ("view_cluster", cluster.log)},
    "/v1/cluster/history": {"GET": ("view_cluster", cluster.history)},
    "/v1/cluster/epochs": {"GET": ("view_cluster", cluster.epochs)},
    "/v1/cluster/encryption": {
        "GET": ("view_cluster", encryption.view),
        "POST": ("change_cluster", encryption.change),
    },
    "/v1/cluster/encryption/rotate": {"POST": ("change_cluster", encryption.rotate)},
    "/v1/cluster/workers": {"GET": ("view_cluster", cluster.workers)},
    "/v1/cluster/workers/{worker}/{verb}": {"POST": ("change_cluster", admin.command_workers)},
    "/v1/dev": {"GET": ("view_cluster", dev.show)},
    "/v1/dev/{verb}": {"POST": ("change_cluster", dev.act)},
    "/v1/users": {
        "GET": ("view_account", users.list_users),
        "POST": ("change_account", users.create_user),
    },
    "/v1/users/{user}": {
        "GET": ("view_account", users.get_user),
        "PATCH": ("change_account", users.change_user),
        "DELETE": ("change_account", users.delete_user),
    },
    "/v1/users/{user}/password": {"PUT": ("change_account", users.set_password)},
    "/v1/users/{user}/link": {"POST": ("change_account", users.make_link)},
    "/v1/tenants": {
        "GET": ("view_account", tenants.list_tenants),
        "POST": ("change_account", tenants.create_tenant),
    },
    "/v1/tenants/{tenant}": {
        "GET": ("view_account", tenants.get_tenant),
        "PATCH": ("change_account", tenants.change_tenant),
        "DELETE": ("change_account", tenants.delete_tenant),
    },
    "/v1/keys": {
        "GET": ("view_account", keys.list_keys),
        "POST": ("change_account", keys.create_key),
    },
    "/v1/keys/{key}": {
        "GET": ("view_account", keys.get_key),
        "DELETE": ("change_account", keys.revoke_key),
    },
    "/v1/shares": {
        "GET": ("view_account", shares.list_shares),
        "POST": ("change_account", shares.create_share),
    },
    "/v1/shares/{share}": {"DELETE": ("change_account", shares.revoke_share)},
    "/s/{token}": {
        "GET": ("get_object", opening.open_link),
        "HEAD": ("head_object", opening.open_link),
        "POST": ("sign_in", opening.take_password),
    },
    "/s/{token}/{key}": {
        "GET": ("get_object", opening.open_link),
        "HEAD": ("head_object", opening.open_link),
        "POST": ("sign_in", opening.take_password),
    },
    "/v1/targets": {
        "GET": ("view_account", targets.list_targets),
        "POST": ("change_account", targets.create_target),
    },
    "/v1/targets/{target}": {"DELETE": ("change_account", targets.delete_target)},
    "/v1/targets/{target}/test": {"POST": ("change_account", targets.test_target)},
    "/v1/archives": {"POST": ("list_objects", archives.plan_archive)},
    "/v1/archives/{archive}": {
        "GET": ("get_archive", archives.get_archive),
        "HEAD": ("get_archive", archives.get_archive),
    },
    "/v1/usage": {"GET": ("view_usage", usage.get_usage)},
    "/v1/uploads": {"GET": ("list_objects", uploads.own_uploads)},
    "/v1/buckets": {"GET": ("list_buckets", buckets.list_buckets)},
    "/v1/buckets/{bucket}": {
        "PUT": ("put_bucket", buckets.create_bucket),
        "GET": ("get_bucket", buckets.get_bucket),
        "PATCH": ("put_bucket", buckets.change_bucket),
        "DELETE": ("delete_bucket", buckets.delete_bucket),
    },
    "/v1/buckets/{bucket}/objects": {"GET": ("list_objects", objects.list_bucket)},
    "/v1/buckets/{bucket}/objects/{key}": {
        "PUT": ("put_object", objects.put_object),
        "GET": ("get_object", objects.get_object),
        "HEAD": ("head_object", objects.get_object),
        "DELETE": ("delete_object", objects.delete_object),
    },
    "/v1/buckets/{bucket}/versions": {"GET": ("list_objects", versions.list_versions)},
    "/v1/buckets/{bucket}/versioning": {"PUT": ("put_bucket", versions.set_versioning)},
    "/v1/buckets/{bucket}/lock": {"PUT": ("put_bucket", locks.set_locks)},
    "/v1/buckets/{bucket}/encryption": {"PUT": ("put_bucket", encryption.encrypt_bucket)},
    "/v1/buckets/{bucket}/tags/{key}": {
        "GET": ("head_object", tags.get_tags),
        "PUT": ("put_object", tags.set_tags),
        "DELETE": ("put_object", tags.delete_tags),
    },
    "/v1/buckets/{bucket}/lifecycle": {
        "GET": ("get_bucket", lifecycle.get_lifecycle),
        "PUT": ("put_bucket", lifecycle.set_lifecycle),
        "DELETE": ("put_bucket", lifecycle.delete_lifecycle),
    },
    "/v1/buckets/{bucket}/notifications": {
        "GET": ("get_bucket", notifications.get_notifications),
        "PUT": ("put_bucket", notifications.set_notifications),
    },
    "/v1/buckets/{bucket}/uploads": {"GET": ("list_objects", uploads.list_uploads)},
    "/v1/buckets/{bucket}/uploads/{key}": {
        "POST": ("complete_upload", uploads.change_upload),
        "PUT": ("put_part", uploads.put_part),
        "GET": ("get_bucket", uploads.get_upload),
        "DELETE": ("delete_object", uploads.abort_upload),
    },
    "/v1/buckets/{bucket}/upload": {"POST": ("upload_form", forms.upload_form)},
    "/v1/buckets/{bucket}/copy": {"POST": ("copy_object", copies.copy_object)},
    "/v1/buckets/{bucket}/move": {"POST": ("copy_object", copies.move_object)},
    "/v1/buckets/{bucket}/delete": {"POST": ("delete_objects", bulk.delete_objects)},
}  # fmt: skip
"""Every route. A {key} may contain slashes."""
OPEN = frozenset(
    {
        "/health",
        "/ready",
        "/health/cluster",
        "/ca.pem",
        "/v1/console",
        "/v1/auth/register",
        "/v1/auth/login",
        "/v1/auth/link",
        "/v1/auth/code",
        "/v1/auth/reset",
    }
)
"""Paths that need no credentials."""

KEY = "key"
"""The parameter for a key that cannot be in the path: browsers treat `.` and `..` there as relative segments."""

_FIXED = {path: route for path, route in ROUTES.items() if "{" not in path}
_BUCKET = ROUTES["/v1/buckets/{bucket}"]
_OF_KEYS = {
    path.split("/")[4]: route
    for path, route in ROUTES.items()
    if path.startswith("/v1/buckets/{bucket}/") and path.endswith("/{key}")
}
"""The routes /v1/buckets/{bucket}/PART/{key}, by PART."""
_BUCKET_ACTIONS = {
    path.rpartition("/")[2]: route
    for path, route in ROUTES.items()
    if path.startswith("/v1/buckets/{bucket}/") and "/" not in path[len("/v1/buckets/{bucket}/") :]
}
_NODE = ROUTES["/v1/cluster/nodes/{node}"]
_NODE_ACTIONS = {
    path.rpartition("/")[2]: route
    for path, route in ROUTES.items()
    if path.startswith("/v1/cluster/nodes/{node}/")
}
_COMMAND = ROUTES["/v1/cluster/workers/{worker}/{verb}"]
_NAMED = {
    (found[1], found[2] or ""): route
    for path, route in ROUTES.items()
    if (found := re.fullmatch(r"((?:/\w+)+)/{\w+}(?:/(\w+))?", path))
    and not path.startswith((BUCKETS, NODES))
}
"""Other routes with one parameter, by the text before and after it."""


def handler_of(call: Call, route: Route) -> Handler:
    """Return the handler for the call's method, and note its operation in the call. Raises MethodNotAllowed."""
    found = route.get(call.method)
    if found is None:
        operations = {operation for operation, _ in route.values()}
        if len(operations) == 1:
            call.operation = operations.pop()
        raise MethodNotAllowed(call.method, route)
    call.operation, handler = found
    return handler


def of_link(call: Call, raw: str) -> Awaitable[web.StreamResponse]:
    """Return the handler's awaitable for a path under /s/, which a share link opens. `raw` is the path as it was sent.
    Raises MethodNotAllowed, and Invalid for a malformed percent-encoding."""
    token, _, key = raw[len(LINKS) :].partition("/")
    return handler_of(call, ROUTES["/s/{token}"])(call, token, decode_segment(key))


def in_bucket(call: Call, raw: str) -> Awaitable[web.StreamResponse]:
    """Check the sender's grants for a path under /v1/buckets/ (`check_bucket`), and return its handler's awaitable.

    `raw` is the path as it was sent. If the object's key in it is empty, the key is popped from the query's parameter
    KEY. Raises Denied, NotFound, MethodNotAllowed, and Invalid for a malformed percent-encoding.
    """
    raw_name, slash, tail = raw[len(BUCKETS) + 1 :].partition("/")
    name = decode_name(raw_name)
    part, of_key, raw_key = tail.partition("/")
    if of_key and part in _OF_KEYS:
        key = decode_segment(raw_key) or call.query.pop(KEY, "").encode()
        check_bucket(call, name, part, key)
        return handler_of(call, _OF_KEYS[part])(call, name, key)
    check_bucket(call, name, tail, None)
    if not slash or not tail:
        return handler_of(call, _BUCKET)(call, name)
    if tail in _BUCKET_ACTIONS:
        return handler_of(call, _BUCKET_ACTIONS[tail])(call, name)
    raise NotFound(f"a bucket has no {part[:80]!r}; see /openapi.json", code="NoSuchPath")


def answer_other_path(call: Call, raw: str) -> Awaitable[web.StreamResponse]:
    """Check the sender's rights for a path outside of buckets and share links, and return its handler's awaitable.
    Raises NotFound, Denied, MethodNotAllowed, and Invalid for a malformed percent-encoding. A path without a route
    (`_route_of`) is refused before rights are checked, so the answer is the same for all users."""
    found = _route_of(raw)
    if found is None:
        raise NotFound(f"there is nothing at {raw[:200]!r}; see /openapi.json", code="NoSuchPath")
    check_other_path(call, raw)
    route, parameters = found
    return handler_of(call, route)(call, *parameters)


def _route_of(raw: str) -> tuple[Route, tuple[str, ...]] | None:
    """The route of a path outside of buckets, with the parameters of its handler. None if the path is unknown. Every
    path below NODES or WORKERS has a route; its handler refuses unknown names. Raises Invalid if a name in the path
    cannot be decoded."""
    if raw in _FIXED:
        return _FIXED[raw], ()
    if raw.startswith(NODES + "/"):
        rest = raw[len(NODES) + 1 :]
        raw_name, slash, action = rest.partition("/")
        if slash and action in _NODE_ACTIONS:
            return _NODE_ACTIONS[action], (decode_name(raw_name), action)
        return _NODE, (decode_name(rest),)
    if raw.startswith(WORKERS + "/"):
        return _COMMAND, (raw[len(WORKERS) + 1 :],)
    before, _, last = raw.rpartition("/")
    if (before, "") in _NAMED:
        return _NAMED[before, ""], (decode_name(last),)
    before, _, name = before.rpartition("/")
    return (_NAMED[before, last], (decode_name(name),)) if (before, last) in _NAMED else None
