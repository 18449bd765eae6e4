"""How a route is declared: `route`, on a handler whose signature says what it takes and gives.

After the call come the parameters of the path, in their order. `body` is the JSON body, keyword-only parameters are the
query, and the result is the answer. The docstring is for users of the API. Dispatch (`routes`) and the OpenAPI document
(`description`) both derive from this. Signatures are read at first use, so that peers start fast.
"""

from __future__ import annotations

import inspect
import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Any, Final, Generic, NamedTuple, TypeAlias, TypeVar, get_args, get_origin, get_type_hints

import msgspec
from aiohttp import web

from peer.access.actions import Action
from peer.api.arguments import Parameter, decode, read_json
from peer.api.context import Call

T_co = TypeVar("T_co", covariant=True)
Handler: TypeAlias = Callable[..., Awaitable[Any]]
HandlerT = TypeVar("HandlerT", bound=Handler)
Media: TypeAlias = Mapping[str, Any]
"""Media type -> the type of the content, its JSON Schema as a dict, or None for any bytes."""
JSON: Final = "application/json"
LINKS: Final = "/s/"
"""How the paths of share links begin. Their token stands for credentials."""
_AS_JSON: Final = {"Content-Type": f"{JSON}; charset=utf-8"}


OPEN, USER, VIEWER, OPERATOR = Action.Anybody, Action.Authenticated, Action.ViewCluster, Action.Operate


class Header(NamedTuple):
    """A header of requests or answers, for the document. Handlers read and set headers themselves."""

    name: str
    text: str
    pattern: str = ""


OPERATION: Final = Header(
    "X-Atoll-Operation",
    "An id drawn at random for this write. Sent again with the same id, through any peer, the write is not done twice,"
    " as long as it is among the last 16 of its key.",
    "^[0-9a-fA-F]{16}$",
)


class Answer(NamedTuple):
    """An answer that is no plain error. Without `media`, its body is the handler's result as JSON."""

    status: int
    text: str = ""
    headers: Sequence[Header] = ()
    media: Media | None = None
    events: Mapping[str, Any] | None = None
    """For a stream of server-sent events: their names and types."""


class Raw(NamedTuple):
    """A request's body that the handler reads itself."""

    text: str
    media: Media
    required: bool = True


@dataclass(slots=True)
class Reply(Generic[T_co]):
    """A handler's result with headers, or with a status other than the route's first."""

    body: T_co
    status: int = 0
    headers: Mapping[str, str] | None = None


Later: TypeAlias = Callable[[], Awaitable[T_co]]
"""A JSON body that is read and decoded when the handler calls for it."""


class Signature(NamedTuple):
    """The types of a route, from its handler."""

    path: Sequence[Any]
    query: Mapping[str, Parameter]
    body: Any
    """None if the route takes no JSON."""
    later: bool
    result: Any


@dataclass(frozen=True)
class Route:
    """One method of one path. See `route`."""

    method: str
    path: str
    operation: str
    action: Action
    handler: Handler
    id: str = ""
    summary: str = ""
    tag: str = ""
    status: int = 0
    answers: Sequence[Answer] = ()
    errors: Sequence[int | tuple[int, str]] = ()
    headers: Sequence[Header] = ()
    raw: Raw | None = None
    body: Any = None
    returns: Any = ...
    what: str = "the body"
    most: int = 0
    audit: str = ""
    secret: bool = False
    any_query: bool = False
    by_handler: bool = False

    @cached_property
    def signature(self) -> Signature:
        hints = get_type_hints(self.handler, include_extras=True)
        _, *given = inspect.signature(self.handler).parameters.values()
        given = [one for one in given if one.name != "body"]
        query = [Parameter(one, hints[one.name]) for one in given if one.kind is one.KEYWORD_ONLY]
        path = [hints[one.name] for one in given if one.kind is not one.KEYWORD_ONLY]
        body = hints.get("body")
        later = get_origin(body) is Callable
        if later:
            (body,) = get_args(get_args(body)[1])
        result = hints["return"] if self.returns is ... else self.returns
        return Signature(path, {one.name: one for one in query}, self.body or body, later, result)

    @property
    def is_open(self) -> bool:
        """Whether the route needs no credentials."""
        return self.action is Action.Anybody or self.path.startswith(LINKS)

    @cached_property
    def _asks(self) -> bool:
        return not (self.by_handler or self.is_open)

    @cached_property
    def _needs_query(self) -> bool:
        return any(one.required for one in self.signature.query.values())

    async def serve(self, call: Call, *parts: Any) -> web.StreamResponse:
        """Ask the gate, decode the request, run the handler, and encode its result. `parts`: the path's parameters."""
        if self._asks:
            bucket, key = (*parts, b"")[:2] if self.action.on_bucket else ("", b"")
            call.permit = await call.need(
                self.action, bucket, key, call.query.get("version") if key else None
            )
        given = self._query(call) if call.query or self._needs_query else {}
        if self.audit:
            call.audit(self.audit, *parts[:1])
        signature = self.signature
        if signature.body is not None:
            given["body"] = partial(self._body, call) if signature.later else await self._body(call)
        result = await self.handler(call, *parts, **given)
        return result if isinstance(result, web.StreamResponse) else self._response(result)

    def _query(self, call: Call) -> dict[str, Any]:
        known, query = self.signature.query, call.query
        if not self.any_query and not query.keys() <= known.keys():
            call.only(*known)
        return {
            one.argument: one.parse(query.get(name))
            for name, one in known.items()
            if name in query or one.required
        }

    async def _body(self, call: Call) -> Any:
        return decode(await read_json(call, self.most), self.signature.body, self.what)

    def _response(self, result: Any) -> web.Response:
        status, headers = 0, None
        if type(result) is Reply:
            result, status, headers = result.body, result.status, result.headers
        if self.secret:
            headers = {"Cache-Control": "no-store", **(headers or {})}
        if result is None:
            return web.Response(status=status or 204, headers=headers)
        return as_json(
            result, status or self.status or (self.answers[0].status if self.answers else 200), headers
        )


DECLARED: Final[list[Route]] = []
"""The routes of the modules that have been imported."""


def route(
    request: str,
    operation: str,
    action: Action,
    *,
    id: str = "",
    summary: str = "",
    tag: str = "",
    status: int = 0,
    answers: Sequence[Answer] = (),
    errors: Sequence[int | tuple[int, str]] = (),
    headers: Sequence[Header] = (),
    raw: Raw | None = None,
    body: Any = None,
    returns: Any = ...,
    what: str = "the body",
    most: int = 0,
    audit: str = "",
    secret: bool = False,
    any_query: bool = False,
    by_handler: bool = False,
) -> Callable[[HandlerT], HandlerT]:
    """Declare a handler for `request`, as in "GET /v1/users/{user}". It is counted as `operation` (`context.OPERATIONS`).

    The gate must permit `action` on the path's bucket and key before the handler runs, which finds the permit in the call.
    With `by_handler`, the handler asks the gate itself, because it knows more of the request.

    A {key}, and a last parameter written as {name+}, may contain slashes. `id`, `summary` and `tag` replace what the
    document derives from the handler and the path; `body` and `returns` replace the handler's types. The first of
    `answers` is the usual one. `errors` are statuses beyond those that `description` infers, with or without a text.
    `what` names the body in errors, and `most` raises its limit in bytes. `audit` marks the request before its body is
    read. No cache may keep a `secret` answer. Unknown parameters in the query are refused, unless `any_query`.
    """
    method, path = request.split()

    def declare(handler: HandlerT) -> HandlerT:
        DECLARED.append(
            Route(
                method, path, operation, action, handler, id, summary, tag, status, answers, errors, headers,
                raw, body, returns, what, most, audit, secret, any_query, by_handler,
            )
        )  # fmt: skip
        return handler

    return declare


def as_json(body: Any, status: int = 200, headers: Mapping[str, str] | None = None) -> web.Response:
    """An answer with a typed body, for handlers that need more than a Reply, such as cookies."""
    return web.Response(status=status, body=encode(body), headers={**_AS_JSON, **(headers or {})})


def encode(value: Any) -> bytes:
    """JSON on one line, with a space after commas and colons."""
    try:
        return msgspec.json.format(msgspec.json.encode(value), indent=0)
    except UnicodeEncodeError:  # a lone surrogate, from a header that was not UTF-8
        return json.dumps(msgspec.to_builtins(value)).encode()
