"""Requests of the HTTP API as data, and the errors that answers stand for. No I/O.

The blocking and the asynchronous client share this module, so both encode keys and read errors in the same way.
"""

import enum
import json
import re
import secrets
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote, unquote, urlencode

from atoll.client.model import META_PREFIX, TAGS
from atoll.errors import (
    AtollError,
    Conflict,
    Corrupt,
    Denied,
    Full,
    Invalid,
    KeyNeeded,
    NotFound,
    Refused,
    Unavailable,
    UnknownArgument,
    UnknownOutcome,
    invalid_argument,
)

MAX_KEY_BYTES = 1024
MAX_ERROR_BYTES = 64 * 1024
"""The most that is read of an error's body. Peers send no longer ones."""

_BUCKET = re.compile(r"(?=.{3,63}\Z)[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*")
_IPV4 = re.compile(r"\d+\.\d+\.\d+\.\d+")
_META_NAME = re.compile(r"[a-z0-9!#$&'*+.^_`|~-]+")
_CONTROL = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")


WRONG_PORT = "the endpoint must be a peer's API port (by default its S3 port + 1)"


OPERATION = "X-Atoll-Operation"

STREAM_SILENCE_S = 30.0
"""An attempt fails if the peer sends and takes no byte of an object for this long. A busy peer lets uploads wait this
long for a buffer. Also for the answer to changes of a bucket, which take a round of messages for each of its shards."""
UPLOAD_SILENCE_S = 120.0
"""How long the answer to an upload that may be sent twice can take. The peer may have received the body quickly and
still have to send it to the owners: three chunks to two owners take this long at 0.2 MB/s. If the peer dies meanwhile,
`pulse` notices."""
SILENCE_S = 7.0
"""How long any other answer may take to begin. A peer answers within 5 s."""
SIDE_SILENCE_S = 2.0
"""The same for requests that only make other requests faster."""
RING_SILENCE_S = 90.0
"""The same for a change of the ring. A removal waits for half a minute until gossip knows whether a suspect is alive."""
SPIN_UP_S = 45.0
"""The longest time for which a peer lets a request wait for disks that spin up."""


class Repeat(enum.Enum):
    """Whether a request may be sent again after its answer was lost."""

    FREELY = "yes, to any peer: a read, or a request that is harmless if it is done twice"
    SAME_RESULT = "yes: a write that peers recognize when it comes again, or that nobody can undo"
    ONCE = "no: it could undo a change of another client; the client looks whether it was done (ONCE-1)"
    NEVER = "no: with a condition, the second attempt could be refused because of the first"


@dataclass(frozen=True, slots=True)
class Request:
    """One request to the API, without the address of a peer. `path` is percent-encoded and includes the query."""

    method: str
    path: str
    what: str
    """The request in words, for messages, as in "get photos/a.jpg"."""
    repeat: Repeat
    headers: Mapping[str, str] = field(default_factory=dict)
    body: bytes | None = None
    """The body of a small request. The body of a put is passed separately."""
    patience_s: float | None = None
    """How many seconds this request is retried after a failure; None: as long as the client's other requests."""
    silence_s: float = SILENCE_S
    """The attempt fails if the peer does not begin its answer, or take more of the body, for this many seconds."""
    peer: str | None = None
    """The address of the peer to try first."""
    in_doubt: bool = False
    """Whether an earlier request, such as a batch, may have applied this write."""
    is_transfer: bool = False
    """Whether `body` or the answer carries the bytes of objects."""


def repeat_of_deletion(versions: Iterable[str | None]) -> Repeat:
    """Whether a request that deletes these versions (None: the object) may be sent again. Peers do not recognize the
    removal of a version when it comes again, and by then another version may have the id "null"."""
    return Repeat.ONCE if "null" in versions else Repeat.SAME_RESULT


def text(what: str, given: object) -> str:
    """Return `given` if it is a str. Raises Invalid otherwise; `what` says in the message what it was given for."""
    if not isinstance(given, str):
        raise invalid_argument(f"{what} is text (str), not {type(given).__name__}")
    return given


def check_bucket(bucket: str) -> str:
    """Return `bucket` if it is a valid name. Raises Invalid otherwise.

    A name has 3 to 63 characters of a-z, 0-9, "-" and ".", and is not an IP address. Each part between dots begins and
    ends with a letter or digit.
    """
    if not _BUCKET.fullmatch(text("a bucket's name", bucket)) or _IPV4.fullmatch(bucket):
        raise Invalid(
            f"{bucket!r} is not a bucket name: use 3 to 63 lower-case letters, digits, '-' and '.', "
            "beginning and ending with a letter or digit, and not an IP address",
            code="InvalidBucketName",
        )
    return bucket


def check_key(key: str) -> None:
    """Raise Invalid for a key that is empty, longer than 1,024 bytes or not UTF-8."""
    try:
        size = len(text("a key", key).encode())
    except UnicodeEncodeError:
        raise Invalid(f"{key!r} is not valid UTF-8, so it cannot be a key", code="InvalidKey") from None
    if not key:
        raise Invalid("a key has at least one character", code="InvalidKey")
    if size > MAX_KEY_BYTES:
        raise Invalid(f"the key has {size} bytes of UTF-8; at most 1,024 are allowed", code="KeyTooLongError")


def quote_key(key: str) -> str:
    """Percent-encode `key` for a path, so that one decoding returns exactly the key.

    In a key with empty, "." or ".." parts, slashes and dots are encoded as well, because proxies would normalise such a
    path. Raises as `check_key` does.
    """
    check_key(key)
    if not {"", ".", ".."}.isdisjoint(key.split("/")):
        return quote(key, safe="").replace(".", "%2E")
    return quote(key, safe="/")


def object_path(bucket: str, key: str, version: str | None = None, route: str = "objects") -> str:
    """The path of an object, or of one of its versions. `route`: "tags" for its tags, "uploads" for uploads to its key.
    Raises Invalid for a malformed bucket name or key."""
    query = "" if version is None else f"?{urlencode({'version': text('a version', version)})}"
    return f"/v1/buckets/{check_bucket(bucket)}/{route}/{quote_key(key)}{query}"


def bucket_path(bucket: str) -> str:
    """The path of a bucket. Raises Invalid for a malformed name."""
    return f"/v1/buckets/{check_bucket(bucket)}"


def query(asked: Mapping[str, object]) -> str:
    """A query string of the parameters that are not None, with its `?`; "" if there are none. Raises Invalid if one is not
    UTF-8."""
    given = {name: value for name, value in asked.items() if value is not None}
    try:
        return f"?{urlencode(given)}" if given else ""
    except UnicodeEncodeError:
        raise Invalid(
            f"{str(given.get('prefix'))!r} is not valid UTF-8, so no key begins with it", code="InvalidKey"
        ) from None


def conditions(if_match: str | None, if_none_match: str | None) -> dict[str, str]:
    """The headers If-Match and If-None-Match, each only if its argument is not None. An argument is one ETag, with or
    without quotes, or `*`. Raises Invalid for a malformed one."""
    headers = {}
    for name, etag in (("If-Match", if_match), ("If-None-Match", if_none_match)):
        if etag is not None:
            bare = text(f"the ETag for {name}", etag).strip().strip('"')
            if '"' in bare or not bare.isascii() or not bare.isprintable():
                raise invalid_argument(f"{etag!r} is not an ETag")
            headers[name] = "*" if bare == "*" else f'"{bare}"'
    return headers


def operation_header() -> dict[str, str]:
    """A header with a new id for one write. Send the same header with every attempt of the write.

    Peers do not apply a write again while its id is among the last 16 changes of the key. Within that limit, a late
    attempt does not overwrite what others have written since.
    """
    return {OPERATION: secrets.token_hex(8)}


def metadata_headers(
    metadata: Mapping[str, str] | None, described: Mapping[str, str | None] | None = None
) -> dict[str, str]:
    """The headers that a peer stores with an object: the user `metadata`, with names in lower case, and `described`.

    `described` has standard headers such as Content-Type; those that are None are left out. Raises Invalid for two
    metadata names that differ only in case, and for a name or value that cannot be sent. A value must have no control
    characters but tabs, and no blanks or tabs at its ends.
    """
    headers: dict[str, str] = {}
    if metadata is not None and not isinstance(metadata, Mapping):
        raise Invalid(f"metadata is a dict of names and values, not {type(metadata).__name__}")
    for name, value in (metadata or {}).items():
        lower = text("a metadata name", name).lower()
        if not _META_NAME.fullmatch(lower):
            raise Invalid(f"{name!r} cannot be a metadata name: letters, digits and -_. only")
        if META_PREFIX + lower in headers:
            raise Invalid(f"metadata {name!r} is given twice: upper and lower case are the same there")
        headers[META_PREFIX + lower] = _value(f"metadata {name!r}", value)
    for name, given in (described or {}).items():
        if given is not None:
            headers[name] = _value(name, given)
    return headers


def tags_header(tags: Mapping[str, str] | None) -> dict[str, str]:
    """The header that gives tags to an object; {} without tags. Raises Invalid for a value that is not a str, and
    for a name or value that is not UTF-8."""
    for name, value in (tags or {}).items():
        text(f"the value of the tag {name!r}", value)
    try:
        return {TAGS: urlencode(tags, quote_via=quote)} if tags else {}
    except UnicodeEncodeError as problem:
        raise Invalid(f"{problem.object[:80]!r} is not valid UTF-8, so it cannot be in a tag") from None


def _value(what: str, value: str) -> str:
    """Return a header value. Raises Invalid if it cannot be sent; `what` says in the message what it is."""
    if isinstance(value, str) and value.isprintable() and value == value.strip(" "):
        return value  # nearly all are, and each small file has four
    if _CONTROL.search(text(f"the value of {what}", value)) or value != value.strip(" \t"):
        raise Invalid(
            f"{what}: a value has no line breaks or other control characters, and no spaces at its ends"
        )
    try:
        value.encode()
    except UnicodeEncodeError:
        raise Invalid(f"{what}: {value[:80]!r} is not valid UTF-8") from None
    return value


def range_header(span: tuple[int, int | None] | None) -> dict[str, str]:
    """The Range header for (start, stop), half open as in Python. Returns {} for None and for an empty range
    (`is_empty`).

    `stop` None is the end of the object. A negative start counts from the end. Raises Invalid if such a start has a
    stop, or if `stop` is negative.
    """
    if span is None:
        return {}
    start, stop = span
    if start < 0:
        if stop is not None:
            raise Invalid("a range that counts from the end has no stop", code="InvalidRange", status=416)
        return {"Range": f"bytes={start}"}
    if stop is None:
        return {"Range": f"bytes={start}-"}
    if stop < 0:
        raise Invalid("the stop of a range does not count from the end", code="InvalidRange", status=416)
    return {} if is_empty(span) else {"Range": f"bytes={start}-{stop - 1}"}


def is_empty(span: tuple[int, int | None] | None) -> bool:
    """Whether a range (start, stop) is empty whatever the object's size: stop <= start. False for None."""
    return span is not None and span[1] is not None and span[1] <= span[0]


_CLASSES: dict[int, type[AtollError]] = {
    304: Conflict,
    401: Denied,
    403: Denied,
    404: NotFound,
    409: Conflict,
    412: Conflict,
    429: Unavailable,
    500: AtollError,
    502: Unavailable,
    503: Unavailable,
    504: Unavailable,
    507: Full,
}
PROXY = "ProxyError"
"""The error code for an answer that came from a proxy between client and peers, not from a peer."""
_OF_PROXY = {
    413: "takes no body of that size; raise its limit (nginx: client_max_body_size), or give the endpoint of a peer",
    502: "got no answer from a peer; look at where it sends requests, or give the endpoint of a peer",
    503: "has no peer to ask; look at where it sends requests, or give the endpoint of a peer",
    504: "waited too long for a peer; raise its limit (nginx: proxy_read_timeout), or give the endpoint of a peer",
}
_CODES: dict[str, type[AtollError]] = {
    "OutcomeUnknown": UnknownOutcome,
    "Corrupt": Corrupt,
    "Refused": Refused,
    KeyNeeded.code: KeyNeeded,
}
_OF_ONE: dict[str, type[AtollError]] = {
    "AccessDenied": Denied,
    "ChangedMeanwhile": Conflict,
    "CredentialEnded": Denied,
    "InsufficientStorage": Full,
    "NameTaken": Conflict,
    "NoSuchKey": NotFound,
    "NoSuchVersion": NotFound,
    "PreconditionFailed": Conflict,
}
"""Error classes by code, for errors about one of several objects, which have no HTTP status of their own."""
_WORDS = {
    304: ("NotModified", "not modified"),
    401: ("AccessDenied", "no or wrong credentials"),
    403: ("AccessDenied", "access denied"),
    404: ("NotFound", "there is no such object (or no such bucket)"),
    405: ("MethodNotAllowed", "this version is a delete marker, which has no content; ask for an older one"),
    412: ("PreconditionFailed", "the condition does not hold"),
    503: ("Unavailable", "the cluster cannot answer now; `atoll status` says why"),
    416: ("InvalidRange", "the range lies outside the object"),
}


def error_of(status: int, headers: Mapping[str, str], body: bytes, what: str) -> AtollError:
    """Return the exception for an error answer. Names in `headers` are in lower case. `what` is the request in words.

    A body that is not the API's JSON error is taken to come from a proxy or a wrong port, and the message says so.
    """
    code, words = _WORDS.get(status, ("", ""))
    message, request_id, unknown = "", headers.get("x-request-id", ""), ""
    retry: bool | None = None
    try:
        details = json.loads(body)["error"]
        code, message = str(details["code"]), str(details["message"])
        retry = bool(details["retry"]) if "retry" in details else None
        request_id = str(details.get("request_id") or request_id)
        unknown = str(details.get("unknown") or "")
    except ValueError, KeyError, TypeError:
        message = unquote(headers.get("x-atoll-refusal", "")) or words or f"the answer was HTTP {status}"
        if status in _OF_PROXY and (body or not request_id) and not body.startswith(b"<?xml"):
            code, message = PROXY, f"a proxy in between answered HTTP {status}: it {_OF_PROXY[status]}"
        elif body:  # the answer to a HEAD has no body; all other errors of peers are JSON
            sender = "seems to be from an S3 port" if b"<Error>" in body else "is not from an Atoll API"
            message = f"the answer (HTTP {status}) {sender}; {WRONG_PORT}"
    # In these two errors, the peer's advice is for those who write requests by hand.
    if code == "Unauthorized":
        message = "this needs credentials, and none were given"
    elif code == "NoSuchNode":
        message = message.partition("; GET /v1/")[0]
    kind = _CODES.get(code) or _CLASSES.get(status) or (Invalid if 400 <= status < 500 else AtollError)
    tail = f" (request {request_id})" if status >= 500 and request_id else ""
    text = f"{what}: {message}{tail}"
    if unknown:
        return UnknownArgument(text, argument=unknown, code=code, status=status)
    error = kind(text, code=code or kind.code, status=status)
    if retry is not None and status >= 500:
        error.retry = retry
    return error


def error_of_one(details: Mapping[str, Any], what: str) -> AtollError:
    """Return the exception for an error that an answer reports about one of several objects. `details` is that error's
    JSON, with `code`, `message` and `retry`. `what` begins the message."""
    code, retry = str(details.get("code", "")), bool(details.get("retry"))
    kind = _CODES.get(code) or _OF_ONE.get(code) or (Unavailable if retry else AtollError)
    error = kind(f"{what}: {details.get('message', '')}", code=code or kind.code)
    error.retry = retry
    return error


def retry_after_s(headers: Mapping[str, str]) -> float:
    """The seconds to wait that an answer asks for (Retry-After), at most 5; 0 if the header is missing or no whole
    number."""
    value = headers.get("retry-after", "")
    return min(float(value), 5.0) if value.isascii() and value.isdigit() else 0.0


def parse_json(body: bytes, what: str) -> dict[str, Any]:
    """Parse the JSON object in an answer. Raises Unavailable for anything else, which did not come from a peer."""
    try:
        answer = json.loads(body)
    except ValueError:
        answer = None
    if not isinstance(answer, dict):
        raise Unavailable(f"{what}: the answer is not JSON; {WRONG_PORT}")
    return answer
