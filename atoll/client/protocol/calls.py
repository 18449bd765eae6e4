"""A call of the API: a request, and how to read its answer. No I/O.

`buckets`, `objects`, `people` and `cluster` make the calls, and the two clients run them. The body of a put is passed
separately. Downloads are in transfer.py, because their bytes are streamed.
"""

import json
from collections.abc import Callable, Generator, Mapping
from dataclasses import dataclass, replace
from typing import Any, TypeVar

from atoll.client.protocol import wire
from atoll.client.protocol.wire import Repeat, Request, parse_json
from atoll.errors import AtollError, NotFound

T = TypeVar("T")
Headers = Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Trace:
    """Where a write shows (ONCE-1). `shows` gets the JSON at `path`, None if that is not found. The `parse` of the write
    must be able to read that answer."""

    path: str
    shows: Callable[[Mapping[str, Any] | None], bool]


def gone(path: str) -> Trace:
    """The trace of a write that removes what is at `path`."""
    return Trace(path, lambda found: found is None)


def having(path: str, fields: Mapping[str, Any]) -> Trace:
    """The trace of a write that sets these fields of the record at `path`."""
    return Trace(path, lambda found: found is not None and _has(found, fields))


def _has(found: Any, wanted: Any) -> bool:
    if isinstance(wanted, Mapping):
        return isinstance(found, Mapping) and all(_has(found.get(name), wanted[name]) for name in wanted)
    return bool((found or None) == (wanted or None))  # answers leave out what is empty or 0


@dataclass(frozen=True, slots=True)
class Call[T]:
    """A request, and how to read its answer. `ok`: the HTTP statuses for which `parse` is called; others are errors."""

    request: Request
    parse: Callable[[int, Headers, bytes], T]
    ok: tuple[int, ...] = (200,)
    done_if: type[AtollError] | None = None
    """The refusal that means success after a lost answer, because the first attempt has removed what the request names."""
    on_doubt: Callable[[], None] | None = None
    """Called before `parse` if an earlier attempt may have been applied. For answers that report errors among results."""
    trace: Trace | None = None
    learns: bool = True
    """Whether the client first refreshes its list of peers, if that is due."""


Steps = Generator[Call[Any] | float | Callable[[], Any], Any, T]
"""An operation of several steps, which returns T. It yields each step, and is sent its result.

A step is a call, a pause in seconds, or a function that reads files. An AtollError of a call is raised at its `yield`.
"""


def read[T](
    path: str, what: str, parse: Callable[[dict[str, Any]], T], patience_s: float | None = None
) -> Call[T]:
    """Build a GET call whose answer is JSON, read by `parse`. `what` is the request in words, for messages. With
    `patience_s` it is retried for that long, not for the client's patience, and each attempt has the shorter timeout
    SIDE_SILENCE_S."""
    silence_s = wire.SILENCE_S if patience_s is None else wire.SIDE_SILENCE_S
    request = Request("GET", path, what, Repeat.FREELY, patience_s=patience_s, silence_s=silence_s)
    return Call(request, lambda status, headers, body: parse(parse_json(body, what)))


def without_retries[T](call: Call[T]) -> Call[T]:
    """The call, tried at most once at each known peer."""
    return replace(call, request=replace(call.request, patience_s=0.0))


def every[T](
    path: str, what: str, field: str, parse: Callable[[Mapping[str, Any]], T], **asked: str | None
) -> Steps[list[T]]:
    """All records of a list that peers return page by page. `field`: the field of the answer that has them. `asked`: the
    parameters of the request."""
    found: list[T] = []
    after: str | None = None
    while True:
        answer = yield read(path + wire.query({**asked, "after": after}), what, dict[str, Any])
        found += [parse(entry) for entry in answer.get(field, ())]
        after = answer.get("next")
        if after is None:
            return found


def json_request(
    method: str,
    path: str,
    what: str,
    body: Mapping[str, Any] | None,
    repeat: Repeat = Repeat.ONCE,
    *,
    silence_s: float = wire.SILENCE_S,
) -> Request:
    """A request that changes something, with a JSON body if `body` is given."""
    if body is None:
        return Request(method, path, what, repeat, silence_s=silence_s)
    headers, content = {"Content-Type": "application/json"}, json.dumps(body).encode()
    return Request(method, path, what, repeat, headers, content, silence_s=silence_s)


def send[T](
    method: str,
    path: str,
    what: str,
    body: Mapping[str, Any] | None,
    parse: Callable[[dict[str, Any]], T],
    repeat: Repeat = Repeat.ONCE,
    *,
    trace: Trace | None = None,
    silence_s: float = wire.SILENCE_S,
) -> Call[T]:
    """A call that changes something, and whose answer is JSON, read by `parse`."""
    request = json_request(method, path, what, body, repeat, silence_s=silence_s)
    return Call(
        request, lambda status, headers, body: parse(parse_json(body, what)), ok=(200, 201), trace=trace
    )


def patch[T](path: str, what: str, body: Mapping[str, Any], parse: Callable[[dict[str, Any]], T]) -> Call[T]:
    """A call that changes the fields in `body` of the record at `path`."""
    return send("PATCH", path, what, body, parse, trace=having(path, body))


def remove(path: str, what: str, trace: Trace | None = None) -> Call[None]:
    """A call that deletes something whose name can be used again. `trace`: if `path` cannot be read."""
    return Call(json_request("DELETE", path, what, None), nothing, ok=(204,), trace=trace or gone(path))


def revoke(path: str, what: str) -> Call[None]:
    """A call that deletes something whose id is never used again. "Not found" counts as success if an earlier attempt may
    have been applied."""
    request = json_request("DELETE", path, what, None, Repeat.SAME_RESULT)
    return Call(request, nothing, ok=(204,), done_if=NotFound)


def nothing(status: int, headers: Headers, body: bytes) -> None:
    """The `parse` of a call without a result: it ignores the answer."""
    return None


def directly[T](call: Call[T]) -> Call[T]:
    """The same call, without a refresh of the list of peers before it."""
    return replace(call, learns=False)


def given(**fields: Any) -> dict[str, Any]:
    """The fields that are not None."""
    return {name: value for name, value in fields.items() if value is not None}


def limits(max_bytes: int | None, max_objects: int | None) -> dict[str, Any]:
    """The request field {"limits": ...} with the limits that are not None; {} if both are None."""
    wanted = given(bytes=max_bytes, objects=max_objects)
    return {"limits": wanted} if wanted else {}
