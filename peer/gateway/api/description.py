"""The OpenAPI document, generated from the declared routes.

Handlers' docstrings describe operations, and the docstrings of types and of their fields describe schemas. The latter
are read from the source, which takes a moment: call `document` in a thread.
"""

import ast
import inspect
import json
import re
import sys
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from http import HTTPStatus
from itertools import pairwise
from types import NoneType, UnionType
from typing import Annotated, Any, Final, Union, get_args, get_origin

import msgspec
from aiohttp import web
from msgspec import inspect as types

from peer.base.shapes import about
from peer.gateway.api.arguments import Parameter, bare
from peer.gateway.api.declare import JSON, Answer, Header, Media, Reply, Route
from peer.gateway.api.errors import Error
from peer.gateway.api.headers import REFUSAL
from peer.identity.access.actions import Action

INTRODUCTION: Final = """\
Any peer of a cluster answers any request, on its API port, which is its S3 port + 1. Bodies are JSON unless an operation
says otherwise.

**Writes** are durable on a majority of the owners' disks when they are answered. A 503 with the code OutcomeUnknown means
that the write may or may not take effect, so read before you repeat it. After any other 503, nothing has changed.

**Object names** (`key`) are 1 to 1,024 bytes of UTF-8. They are percent-encoded in the path and decoded once, so `..`,
`//`, `%2F` and a leading `/` arrive as they were sent. A `/` need not be encoded. Clients must not normalise the path.
Browsers always do, so for the names `.` and `..` they end the path after `objects/`, and add `?key=..` instead.

**Bodies** are stored as they are sent, whatever their Content-Encoding. A body may have a Content-Length or be chunked. A
client that sends `Expect: 100-continue` learns of a refusal before it sends the body. If a body makes no progress for
60 s, its connection is closed.

**Headers** that are stored with an object, and returned by GET and HEAD, are Content-Type, Content-Encoding,
Content-Disposition, Content-Language, Cache-Control and Expires, with 2,048 bytes together. User metadata
(`x-atoll-meta-*`) may have another 2,048 bytes, not counting that prefix; names that begin with `atoll-http-` are reserved.
Values must be UTF-8, and come back as they were sent.

**Errors** all have the schema Error, except that an answer to HEAD has no body. Unknown query parameters and request
headers are refused where it would be wrong to ignore them.

**Request ids** appear in the answer, in errors, and in the logs of all peers that work on the request. To choose the id,
send `x-request-id` with up to 64 printable ASCII characters and no space. Otherwise the peer makes one.

**Terms**: The ring divides all data into partitions, and the peers that hold a partition are its owners. An epoch is one
version of the ring. During a joint epoch, both the old and the new owners are in force. A large object is cut into chunks.
An erasure code turns a chunk into fragments, of which any k restore it. A partition has a seat for each fragment, and the
peer in that seat is the fragment's holder. Fields that end in `_s` are in seconds."""
CREDENTIALS: Final = {
    "rootKey": ("bearer",
        "Send `Authorization: Bearer ACCESS:SECRET`, with an access key and its secret key. On the founding peer's"
        " machine, `atoll key root --show DIR` prints those of the root key."
    ),
    "rootKeyBasic": ("basic",
        "Or use HTTP Basic, with the access key as the user and the secret key as the password: `curl -u"
        " ACCESS:SECRET`."
    ),
}  # fmt: skip
TAGS: Final = {
    "health": (r"/health|/ready", "Checks for load balancers and monitoring."),
    "objects": (
        r"/v1/(buckets/{bucket}/(objects|tags/|versions|upload|copy|move|delete)|uploads|sign|archives)",
        "Objects, their versions, and uploads in parts.",
    ),
    "buckets": (r"/v1/(buckets|usage)", "Buckets and their settings."),
    "cluster": (
        r"/v1/(cluster|events|dev)",
        "The state of the cluster as the answering peer sees it, and changes to the ring.",
    ),
    "shares": (
        r"/v1/shares|/s/",
        "Links for people without an account, and shares with users and groups. In the list that a link opens, `key`"
        " is an address relative to the requested folder.",
    ),
    "accounts": (
        r"/v1/",
        "Users, tenants, access keys, policies and sessions; also backups, webhooks and moves of folders.",
    ),
    "meta": (r"/", "The peer's metrics, its certificate authority, and the OpenAPI document."),
}
"""Tag -> a pattern for the start of its paths, and its description. The first match counts."""
ERRORS: Final = {
    400: "The request is wrong: InvalidArgument, InvalidBucketName, InvalidURI, KeyTooLongError, MetadataTooLarge,"
    " MalformedJSON, MalformedForm, IncompleteBody, BadDigest, InvalidDigest, WeakPassword, NotAUser, BadRequest."
    " Nothing changed.",
    401: "Unauthorized: credentials are needed.",
    403: "InvalidCredentials: the credentials are not valid. AccessDenied: they do not allow this request.",
    404: "Something that the request names does not exist: NoSuchBucket, NoSuchKey, NoSuchNode, NoSuchUser,"
    " NoSuchTenant, NoSuchAccessKey or NoSuchPath. A write with If-Match also gets this status if there is no"
    " object.",
    405: "The version is a delete marker, which has no bytes.",
    409: "ConditionalRequestConflict: others kept changing the object, so the condition could not be decided. Nothing"
    " changed; try again.",
    410: "The link has expired, was revoked, or is used up.",
    412: "PreconditionFailed: the object does not meet the condition. Nothing changed.",
    413: "EntityTooLarge: the body is too large.",
    416: "InvalidRange: no byte of the object lies in the range.",
    417: "ExpectationFailed: the only Expect header that is understood is 100-continue.",
    429: "TooManyTries: the message says how long to wait.",
    500: "Corrupt: no owner has an intact copy now. InternalError: the peer's log has more under the request's id.",
    501: "NotImplemented: a write has If-Unmodified-Since without If-Match.",
    503: "ServiceUnavailable: no majority of the owners answered. DiskReadOnly: no majority of the owners can write."
    " SlowDown: the peer has too many requests at once. OutcomeUnknown: a write may or may not take effect."
    " BucketRestoring: the bucket is closed until its restore is complete. EncryptionKeyMissing: the peer was not"
    " given the master key of encrypted buckets.",
    507: "InsufficientStorage: too many owners have a full disk. Nothing changed.",
}
"""The text of an error's status, unless a route has its own."""
ERROR_HEADERS: Final = {
    403: [REFUSAL],
    416: [Header("Content-Range", "The size of the object, as `bytes */SIZE`.", r"^bytes \*/[0-9]+$")],
    **{status: [Header("Retry-After", "The seconds to wait before a retry.")] for status in (409, 500, 503)},
}
REQUEST_ID: Final = Header(
    "x-request-id",
    "The id of this request in the logs of all peers. This is the client's own id if it sent a valid one, and"
    " otherwise a unique id made by the peer.",
    "^[!-~]{1,64}$",
)
IN_PATH: Final = {
    "bucket": about(
        "The bucket's name. As in S3, it has 3 to 63 characters of a-z, 0-9, dot and hyphen.",
        minLength=3,
        maxLength=63,
    ),
    "key": about(
        "The object's name: 1 to 1,024 bytes of UTF-8, percent-encoded. The name may contain slashes."
    ),
}
"""Parameters of paths that need no description of their own."""
_AUDIENCE: Final = {Action.Operate: "For operators.", Action.ViewCluster: "For operators and viewers."}
_SCHEMAS: Final = "#/components/schemas/"
_RELEASED_NAMES: Final = {
    "peer.gateway.api.sharing.moves.Step": "peer.api.shares.Step",
    "peer.gateway.api.accounts.usage.Used": "peer.api.usage.Used",
    "peer.identity.accounts.schema.Used": "peer.api.users.Used",
    "peer.services.backup.restore.steps.Step": "peer.backup.restore.steps.Step",
}
"""msgspec qualifies types of the same name with their modules. These have moved, and keep their released names."""


def document(routes: Iterable[Route]) -> dict[str, Any]:
    writer = _Writer()
    paths: dict[str, dict[str, Any]] = {}
    for route in routes:
        paths.setdefault(route.path.replace("+}", "}"), {})[route.method.lower()] = writer.operation(route)
    schemes = {
        name: {"type": "http", "scheme": kind, "description": text}
        for name, (kind, text) in CREDENTIALS.items()
    }
    return {
        "openapi": "3.1.0",
        "info": {"title": "Atoll HTTP API", "version": "1", "description": _unwrap(INTRODUCTION)},
        "servers": [{"url": "http://127.0.0.1:7401", "description": "The first peer of `atoll dev`."}],
        "security": [{name: []} for name in CREDENTIALS],
        "tags": [{"name": name, "description": text} for name, (_, text) in TAGS.items()],
        "paths": paths,
        "components": {
            "securitySchemes": schemes,
            "headers": {"RequestId": _header(REQUEST_ID)},
            "responses": writer.errors,
            "schemas": writer.schemas(),
        },
    }


class _Writer:
    """Writes operations with empty schemas, and fills those in at the end, when the names of all types are known."""

    def __init__(self) -> None:
        self.errors: dict[str, Any] = {}
        self._request_types: list[tuple[Any, dict[str, Any]]] = []
        self._response_types: list[tuple[Any, dict[str, Any]]] = []

    def operation(self, route: Route) -> dict[str, Any]:
        summary, _, more = _unwrap(inspect.getdoc(route.handler) or "").partition("\n\n")
        if route.method == "HEAD":  # its handler's docstring describes GET
            summary = f"Get the status and the headers of `GET {route.path}`."
            more = "The answer has no body."
        name = re.sub("_(.)", lambda match: match[1].upper(), route.handler.__name__)
        operation: dict[str, Any] = {
            "operationId": route.id or name,
            "tags": [next(tag for tag, (start, _) in TAGS.items() if re.match(start, route.path))],
            "summary": route.summary or summary,
            "description": f"{_AUDIENCE.get(route.action, '')} {more}".strip(),
            "parameters": list(_parameters(route)),
            "requestBody": self._body(route),
            "responses": self._responses(route),
        }
        operation = {name: part for name, part in operation.items() if part}
        if route.is_open:
            operation["security"] = []
        elif route.path == "/metrics":  # --metrics-public
            operation["security"] = [{}, *({name: []} for name in CREDENTIALS)]
        return operation

    def _body(self, route: Route) -> dict[str, Any] | None:
        if route.raw is not None:
            content = self._content(route.raw.media, self._request_types)
            return {"required": True, "description": route.raw.text, "content": content}
        if (body := route.signature.body) is None:
            return None
        forms = types.multi_type_info([kind for kind in _alternatives(body) if kind is not NoneType])
        required = all(any(field.required for field in getattr(form, "fields", ())) for form in forms)
        return {"required": required, "content": self._content({JSON: body}, self._request_types)}

    def _responses(self, route: Route) -> dict[str, Any]:
        results = _alternatives(route.signature.result)
        typed = [kind for kind in results if kind is not NoneType]
        answers = list(route.answers)
        if not answers:
            answers += [Answer(route.status or 200)] if typed else []
            answers += [Answer(204)] if NoneType in results else []
        responses = {}
        for answer in answers:
            if answer.media is None and typed and answer.status not in (204, 304):
                answer = answer._replace(media={JSON: typed})
            text = typed[0].__doc__ if len(typed) == 1 and answer.media else ""
            responses[answer.status] = self._response(answer, _unwrap(text or "").partition("\n")[0])
        for status, text in _errors(route).items():
            if status not in responses:
                responses[status] = self._error(status, text)
        return {str(status): responses[status] for status in sorted(responses)}

    def _error(self, status: int, text: str) -> dict[str, Any]:
        answer = Answer(status, text or ERRORS[status], ERROR_HEADERS.get(status, ()), {JSON: Error})
        if text:
            return self._response(answer)
        if (name := f"Error{status}") not in self.errors:
            self.errors[name] = self._response(answer)
        return {"$ref": f"#/components/responses/{name}"}

    def _response(self, answer: Answer, text: str = "") -> dict[str, Any]:
        response: dict[str, Any] = {
            "description": answer.text or text or f"{HTTPStatus(answer.status).phrase}.",
            "headers": {REQUEST_ID.name: {"$ref": "#/components/headers/RequestId"}}
            | {header.name: _header(header) for header in answer.headers},
        }
        if answer.media:
            response["content"] = self._content(answer.media, self._response_types)
        if answer.events:
            events = {name: _schema(kind, self._response_types) for name, kind in answer.events.items()}
            next(iter(response["content"].values()))["x-events"] = events
        return response

    @staticmethod
    def _content(media: Media, pending: list[tuple[Any, dict[str, Any]]]) -> dict[str, Any]:
        return {name: {"schema": _schema(kind, pending)} for name, kind in media.items()}

    def schemas(self) -> dict[str, Any]:
        """Fill in all schemas, and return the named ones. A type that occurs in both requests and responses has two."""
        schemas = _fill(self._response_types, {}, in_request=False)
        return dict(sorted((schemas | _fill(self._request_types, schemas, in_request=True)).items()))


def _schema(kind: Any, pending: list[tuple[Any, dict[str, Any]]]) -> dict[str, Any]:
    """Return a placeholder for the schema of a type, or of a list of alternatives, and add it to `pending` for `_fill`."""
    if kind is None or isinstance(kind, dict):
        return kind or {"description": "Any bytes."}
    kinds = kind if isinstance(kind, list) else _alternatives(kind)
    parts: list[dict[str, Any]] = [{} for _ in kinds]
    pending += zip(kinds, parts, strict=True)
    return parts[0] if len(parts) == 1 else {"anyOf": parts}


def _fill(
    pending: Sequence[tuple[Any, dict[str, Any]]], others: dict[str, Any], *, in_request: bool
) -> dict[str, Any]:
    """Fill in the pending schemas, and return the named ones, under names that `others` does not have."""
    kinds = [kind for kind, _ in pending]
    records: dict[Any, Any] = {}
    _find_records(types.multi_type_info(kinds), records)
    schemas, named = msgspec.json.schema_components([*kinds, *records], ref_template=_SCHEMAS + "{name}")
    for record, reference in zip(records.values(), schemas[len(kinds) :], strict=True):
        _complete(named[reference["$ref"].removeprefix(_SCHEMAS)], record, in_request=in_request)
    names = {name: f"{name}Request" if name in others else name for name in named} | _RELEASED_NAMES
    text = re.sub(rf'(?<={_SCHEMAS})[^"]+', lambda match: names[match[0]], json.dumps([schemas, named]))
    schemas, named = json.loads(text)
    for (_, placeholder), schema in zip(pending, schemas, strict=False):
        placeholder.update(schema)
    return {names[name]: schema for name, schema in named.items()}


def _find_records(part: Any, records: dict[Any, Any]) -> None:
    """Collect the Structs, dataclasses and TypedDicts in msgspec's type information."""
    if isinstance(part, types.StructType | types.DataclassType | types.TypedDictType):
        if part.cls not in records:
            records[part.cls] = part
            _find_records(tuple(field.type for field in part.fields), records)
    elif isinstance(part, types.Type | tuple):
        for child in part if isinstance(part, tuple) else msgspec.structs.astuple(part):
            _find_records(child, records)


def _complete(schema: dict[str, Any], record: Any, *, in_request: bool) -> None:
    """Add what msgspec does not know to a record's schema: its fields' docstrings, and which fields are always sent."""
    kind = get_origin(record.cls) or record.cls
    del schema["title"]
    if "description" in schema:
        schema["description"] = _unwrap(schema["description"])
    texts = _field_texts(kind)
    omits = issubclass(kind, msgspec.Struct) and kind.__struct_config__.omit_defaults
    if in_request:
        schema["additionalProperties"] = False
    for field in record.fields:
        field_schema = schema["properties"][field.encode_name]
        if field.name in texts:
            field_schema["description"] = texts[field.name]
        if not in_request or field_schema.get("default", 0) is None:
            field_schema.pop("default", None)
        has_default = field.default is not msgspec.NODEFAULT or field.default_factory is not msgspec.NODEFAULT
        if has_default and field.default is not msgspec.UNSET and not (in_request or omits):
            schema.setdefault("required", []).append(field.encode_name)


def _field_texts(kind: type) -> dict[str, str]:
    """Field -> its docstring, including inherited fields. A TypedDict's bases are known only from its source."""
    class_node = (
        _classes(kind.__module__).get(kind.__name__)
        if kind.__module__.startswith(("peer.", "atoll."))
        else None
    )
    if class_node is None:
        return {}
    texts: dict[str, str] = {}
    for base in class_node.bases:
        if isinstance(base, ast.Name) and isinstance(
            parent := vars(sys.modules[kind.__module__]).get(base.id), type
        ):
            texts |= _field_texts(parent)
    for pair in pairwise(class_node.body):
        match pair:
            case ast.AnnAssign(target=ast.Name(name)), ast.Expr(ast.Constant(str(text))):
                texts[name] = _unwrap(text)
    return texts


@cache
def _classes(module: str) -> dict[str, ast.ClassDef]:
    try:
        tree = ast.parse(inspect.getsource(sys.modules[module]))
    except OSError, SyntaxError:  # installed without its source, or being replaced
        return {}
    return {node.name: node for node in tree.body if isinstance(node, ast.ClassDef)}


def _alternatives(kind: Any) -> list[Any]:
    """The possible body types of a handler's result; empty if the handler builds the response itself."""
    if get_origin(kind) in (Union, UnionType, Reply):
        return list(dict.fromkeys(body for part in get_args(kind) for body in _alternatives(part)))
    if isinstance(kind, type) and issubclass(kind, web.StreamResponse):
        return []
    return [NoneType if kind is None else kind]


def _errors(route: Route) -> dict[int, str]:
    """Status -> the route's own text, or "". Includes the errors that the route's signature implies."""
    implied = [400, 503] if not route.any_query or not route.is_open or "{" in route.path else []
    implied += [] if route.is_open else [401, 403]
    implied += [404] if "{" in route.path else []
    implied += [] if route.raw is None and route.signature.body is None else [413]
    implied += [] if route.method in ("GET", "HEAD") else [501, 507]
    return dict(error if isinstance(error, tuple) else (error, "") for error in (*implied, *route.errors))


def _parameters(route: Route) -> Iterator[dict[str, Any]]:
    for name, kind in zip(re.findall(r"{(\w+)", route.path), route.signature.path, strict=False):
        inner, metadata = bare(kind)
        yield {"name": name, "in": "path", "required": True} | _describe(inner, metadata or [IN_PATH[name]])
    for parameter in route.signature.query.values():
        yield _query_parameter(parameter)
    for header in route.headers:
        yield {"name": header.name, "in": "header"} | _header(header)


def _query_parameter(parameter: Parameter) -> dict[str, Any]:
    entry = _describe(parameter.kind, parameter.metadata)
    if not parameter.required and parameter.default not in (None, "", b""):
        entry["schema"]["default"] = parameter.default
    return {"name": parameter.name, "in": "query", "required": parameter.required} | entry


def _describe(kind: Any, metadata: Sequence[Any]) -> dict[str, Any]:
    schema = msgspec.json.schema(Annotated[str if kind is bytes else kind, msgspec.Meta(), *metadata])
    text = schema.pop("description", None)
    return ({"description": text} if text else {}) | {"schema": schema}


def _header(header: Header) -> dict[str, Any]:
    pattern = {"pattern": header.pattern} if header.pattern else {}
    return {"description": header.text, "schema": {"type": "string"} | pattern}


def _unwrap(text: str) -> str:
    return "\n\n".join(" ".join(part.split()) for part in re.split(r"\n\s*\n", text.strip()))
