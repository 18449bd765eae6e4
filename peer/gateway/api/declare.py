"""The decorator `route`, which declares a route from the signature of its handler.

A handler takes the call, and then the path parameters in order. `body` is the JSON body, keyword-only parameters are the
query, and the result is the response. The docstring is for users of the API. Dispatch (`routes`) and the OpenAPI document
(`description`) both derive from the declaration. Signatures are read at first use, so that peers start fast.
"""

import inspect
import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field, replace
from functools import cached_property, partial
from typing import (
    Annotated,
    Any,
    Final,
    NamedTuple,
    TypeVar,
    get_args,
    get_origin,
    get_type_hints,
)

import msgspec
from aiohttp import web

from atoll.errors import invalid_argument
from peer.base.shapes import about
from peer.gateway.api.arguments import Parameter, decode, read_json
from peer.gateway.api.context import Call
from peer.identity.access.actions import Action

T_co = TypeVar("T_co", covariant=True)
Handler = Callable[..., Awaitable[Any]]
HandlerT = TypeVar("HandlerT", bound=Handler)
Media = Mapping[str, Any]
"""Media type -> the type of the content, its JSON Schema as a dict, or None for any bytes."""
JSON: Final = "application/json"
LINKS: Final = "/s/"
"""The path prefix of share links, whose token replaces credentials."""
_AS_JSON: Final = {"Content-Type": f"{JSON}; charset=utf-8"}

# Names only, as `headers` imports this module.
_CONDITIONS: Final = ("If-Match", "If-None-Match", "If-Unmodified-Since")
_DIGESTS: Final = ("Content-MD5", "Content-Digest")


class Header(NamedTuple):
    """Documents a request or response header. Handlers read and set headers themselves."""

    name: str
    text: str
    pattern: str = ""


OPERATION: Final = Header(
    "X-Atoll-Operation",
    "A random id for this write, as 16 hex digits. If you send the write again with the same id, through any peer, it is"
    " not done twice, as long as it is among the last 16 writes of its object. The ids of a deleted object are normally"
    " kept for an hour.",
    "^[0-9a-fA-F]{16}$",
)


class Answer(NamedTuple):
    """Documents a response other than a standard error. Without `media`, its body is the handler's result as JSON."""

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


@dataclass(slots=True)
class Reply[T]:
    """A handler's result with headers, or with a status other than the route's first."""

    body: T
    status: int = 0
    headers: Mapping[str, str] | None = None


Later = Callable[[], Awaitable[T_co]]
"""A JSON body that is read and decoded when the handler calls for it."""


class Signature(NamedTuple):
    """The types of a route, from its handler."""

    path: Sequence[Any]
    query: Mapping[str, Parameter]
    body: Any
    """None if the route takes no JSON."""
    later: bool
    result: Any


@dataclass(eq=False)
class Route:
    """One method of one path. As the decorator `route`, it registers its handler and returns it unchanged."""

    request: str
    """For example "GET /v1/users/{user}". A bucket's {key}, and a last parameter written as {name+}, may contain slashes."""
    operation: str
    """The name under which requests are counted (`context.OPERATIONS`)."""
    action: Action
    """The action that the gate must permit on the path's bucket and key. The permit is stored in the call."""
    _: KW_ONLY
    by_handler: bool = False
    """The handler asks the gate itself, because it knows more of the request."""
    in_tenant: bool = False
    """An operator may act as a user of the tenant that the query names. Never for access to objects."""
    id: str = ""
    """`id` and `summary` override what the OpenAPI document derives from the handler."""
    summary: str = ""
    status: int = 0
    answers: Sequence[Answer] = ()
    """The usual response comes first."""
    errors: Sequence[int | tuple[int, str]] = ()
    """Statuses beyond those that `description` infers, with a text unless the standard one fits."""
    headers: Sequence[Header] = ()
    raw: Raw | None = None
    body: Any = None
    """`body` and `returns` override the types in the handler's signature."""
    returns: Any = ...
    what: str = "the body"
    """Names the body in errors."""
    max_body_bytes: int = 0
    """Raises the limit of the body, in bytes."""
    audit: str = ""
    """The kind of audit entry to record for the first path parameter, before the body is read."""
    secret: bool = False
    """No cache may keep the answer."""
    any_query: bool = False
    """Unknown parameters in the query are ignored."""
    handler: Handler = field(init=False)

    def __post_init__(self) -> None:
        self.method, self.path = self.request.split()

    def __call__[HandlerT: Handler](self, handler: HandlerT) -> HandlerT:
        self.handler = handler
        DECLARED.append(self)
        return handler

    @cached_property
    def signature(self) -> Signature:
        hints = get_type_hints(self.handler, include_extras=True)
        _, *params = inspect.signature(self.handler).parameters.values()
        params = [p for p in params if p.name != "body"]
        query = [Parameter(p, hints[p.name]) for p in params if p.kind is p.KEYWORD_ONLY]
        query += [_TENANT] if self.in_tenant else []
        path = [hints[p.name] for p in params if p.kind is not p.KEYWORD_ONLY]
        body = hints.get("body")
        later = get_origin(body) is Callable
        if later:
            (body,) = get_args(get_args(body)[1])
        result = hints["return"] if self.returns is ... else self.returns
        return Signature(path, {p.name: p for p in query}, self.body or body, later, result)

    @property
    def is_open(self) -> bool:
        """Whether the route needs no credentials."""
        return self.action is Action.Anybody or self.path.startswith(LINKS)

    @cached_property
    def _checks_permission(self) -> bool:
        return not (self.by_handler or self.is_open)

    @cached_property
    def _required(self) -> list[Parameter]:
        return [param for param in self.signature.query.values() if param.required]

    @cached_property
    def _refused_headers(self) -> tuple[str, ...]:
        """A write that ignored a condition or a hash would do what its client has tried to prevent. A handler that
        declares one header of a group must check the whole group. `read_body` checks the hashes of JSON bodies."""
        if self.method in ("GET", "HEAD") or self.is_open:
            return ()
        taken = {header.name for header in self.headers}
        groups = (_CONDITIONS,) if self.raw is None else (_CONDITIONS, _DIGESTS)
        return tuple(name for group in groups if taken.isdisjoint(group) for name in group)

    async def serve(self, call: Call, parts: tuple[Any, ...] = ()) -> web.StreamResponse:
        """Check permissions, decode the request, run the handler, and encode its result. `parts` are the path parameters."""
        if self.in_tenant and _TENANT.name in call.query:
            await _enter_tenant(call, parts[0])
        if self._checks_permission:
            if not self.action.on_bucket:
                call.permit = await call.need(self.action)
            elif len(parts) == 1:
                call.permit = await call.need(self.action, parts[0])
            else:
                call.permit = await call.need(self.action, parts[0], parts[1], call.query.get("version"))
        for name in self._refused_headers:
            if name in call.request.headers:
                raise invalid_argument(
                    f"this request cannot honour {name}, so nothing was done; leave it out"
                )
        arguments = self._query(call) if call.query or self._required else {}
        if self.audit:
            call.audit(self.audit, *parts[:1])
        signature = self.signature
        if signature.body is not None:
            arguments["body"] = partial(self._body, call) if signature.later else await self._body(call)
        result = await self.handler(call, *parts, **arguments)
        if type(result) is web.Response:  # avoids the slow isinstance of an ABC for most gets
            return result
        if type(result) is Reply or not isinstance(result, web.StreamResponse):
            return self._response(result)
        return result

    def _query(self, call: Call) -> dict[str, Any]:
        known, query = self.signature.query, call.query
        if not self.any_query and not query.keys() <= known.keys():
            call.only(*known)
        arguments = {}
        for name, text in query.items():
            if (param := known.get(name)) is not None and param is not _TENANT:
                arguments[param.argument] = param.parse(text)
        for param in self._required:
            if param.name not in query:
                raise invalid_argument(f"the query lacks {param.name}; add ?{param.name}=...")
        return arguments

    async def _body(self, call: Call) -> Any:
        return decode(await read_json(call, self.max_body_bytes), self.signature.body, self.what)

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


_TENANT: Final = Parameter(
    inspect.Parameter("tenant", inspect.Parameter.KEYWORD_ONLY, default=None),
    Annotated[str | None, about("For operators: act as a user of this tenant.")],
)


async def _enter_tenant(call: Call, bucket: str) -> None:
    principal = call.principal
    call.context.gate.check(principal, Action.Operate)
    tenant = await call.context.accounts.tenants.find(call.query[_TENANT.name])
    call.act_for(replace(principal, caller=replace(principal.caller, tenant=tenant.id)))
    if call.method not in ("GET", "HEAD"):
        call.audit("bucket.change", bucket)


DECLARED: Final[list[Route]] = []
"""The routes of the modules that have been imported."""
route: Final = Route


def as_json(body: Any, status: int = 200, headers: Mapping[str, str] | None = None) -> web.Response:
    """An answer with a typed body, for handlers that need more than a Reply, such as cookies."""
    return web.Response(status=status, body=encode(body), headers={**_AS_JSON, **(headers or {})})


def encode(value: Any) -> bytes:
    """JSON on one line, with a space after commas and colons."""
    try:
        return msgspec.json.format(msgspec.json.encode(value), indent=0)
    except UnicodeEncodeError:  # a lone surrogate, from a header that was not UTF-8
        return json.dumps(msgspec.to_builtins(value)).encode()
