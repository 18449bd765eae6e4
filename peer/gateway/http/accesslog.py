"""The access log: a line of JSON for each request that any `Server` answers, and one for each key of a request for many.

The lines go to a file, if there is one, and to the memory that `atoll trace` reads (`trace`).

ACCESSLOG-1  A line has no raw path, query, header or body, and only the ids of keys that exist. An error's text may repeat
    what the client sent, so only that of Denied is logged whole (`_cause`).
"""

import json
import os
import re
from collections import Counter
from datetime import UTC, datetime
from itertools import zip_longest
from typing import cast

import msgspec
from aiohttp import web

from atoll.errors import AtollError, Denied, StartupError
from peer.base.linewriter import MAX_LINE_BYTES, STDOUT, LineWriter
from peer.base.logs import PEER
from peer.gateway.http.accounting import MIN_ERROR_STATUS, OTHER, STREAMED_BYTES
from peer.gateway.http.context import Call, Context, Subject
from peer.gateway.http.trace import MAX_SOURCE_REFUSALS, Recorder, is_refusal
from peer.identity.access.actions import Action
from peer.identity.accounts.principal import ANONYMOUS, Principal
from peer.objects.callers import ADDRESS

Fields = dict[str, object]
_CLIENT_TEXT = re.compile(r"""(?<!\w)b?['"].*['"]|(?<!\S)\S*[=&%]\S*""", re.DOTALL)
"""Matches what an error may quote from the request: text between quotation marks, and pieces of a query."""
_SIGNED_QUERY = re.compile(
    r"(?is)((?:signature|signed|security-token|customer-key)(?:=|%3D)|(?:^|/)(?:s|links)/(?=[\w-]{30})).+"
)
"""The secrets of a signed URL, and the token of a link. They become part of a name if a program encodes the URL once
more, or a proxy sends a link to the S3 port."""
_API_PATH_ROOTS = ("s", "v1")
"""First segments of API paths. The S3 port would log the rest as a key, but it may be a share link's token."""
_CAUSES = {
    "InvalidAccessKeyId": "the access key is unknown: it is mistyped, revoked or expired, or its user is disabled",
    "SignatureDoesNotMatch": "the secret key is wrong, or a proxy has changed the host, path or headers that were signed",
}
"""Replaces the messages that Amazon prescribes."""


class AccessLog:
    """The log of this process. It has no file while `writer` is None."""

    def __init__(self) -> None:
        self.writer: LineWriter | None = None
        self.recorder = Recorder(self._set_min_status)
        self.min_status = MIN_ERROR_STATUS
        """Nobody wants the line of a request with a lower status."""

    def _set_min_status(self) -> None:
        self.min_status = 0 if self.writer is not None or self.recorder.is_watched else MIN_ERROR_STATUS

    def _wants(self, status: int, error: BaseException | None, operation: str = "") -> bool:
        return not self.min_status or is_refusal(status, getattr(error, "code", ""), operation)

    def open(self, path: str) -> None:
        try:
            self.writer = LineWriter(path, lambda count: _line(_stamp() | {"dropped": count}))
        except OSError as error:
            raise _unwritable(path, error.strerror) from error
        self._set_min_status()

    def close(self) -> None:
        if self.writer is not None:
            self.writer.close()
            self.writer = None
            self._set_min_status()

    def request(
        self, call: Call[Context], response: web.StreamResponse | None, status: int, took_s: float
    ) -> None:
        """Log a finished request."""
        if call.to_delete:
            self._deletions(call, status)
        if not self._wants(status, call.error, call.operation):
            return
        request, fields = call.request, _fields(call, _subject(call), status, call.error)
        if call.source is not None:
            bucket, key, version = call.source
            fields.update(source_bucket=bucket, source_key=_text(key), source_version=version)
            if call.error is not None:
                _omit_signatures(fields, "source_bucket", "source_key", "source_version")
        body = getattr(response, "body", None) if call.method != "HEAD" else None
        fields["bytes_in"] = request.content.total_bytes if request.body_exists else 0
        fields["bytes_out"] = STREAMED_BYTES.get() or len(body or b"")
        fields["duration_ms"] = int(took_s * 1e5) / 100
        self._add(fields)

    def _deletions(self, call: Call[Context], request_status: int) -> None:
        """Log the keys of a bulk deletion. A key that has no result gets the request's status.

        Anybody can have a thousand keys refused at once. So unless all lines are wanted, only as many are encoded as
        the recorder would keep.
        """
        refusals = Counter[str]()
        for subject, result in zip_longest(call.to_delete, call.deleted):
            if result is None:
                status, error = request_status, call.error
            elif isinstance(result, AtollError):
                status, error = result.status, result
            else:
                status, error = 204, None
            if self.min_status and self._wants(status, error):
                refusals[code := getattr(error, "code", "")] += 1
                if refusals[code] > MAX_SOURCE_REFUSALS:
                    self.recorder.drop_refusal()
                    continue
            self.item(call, subject, status, error)

    def item(
        self, call: Call[Context], subject: Subject, status: int, error: BaseException | None = None, **more: object
    ) -> None:  # fmt: skip
        """Log one key of a request for many keys. `more` has fields to add or to replace."""
        if self._wants(status, error):
            self._add(_fields(call, subject, status, error) | more | {"item": True})

    def moved(
        self, request_id: str, sender: Principal, source: Subject, target: Subject, error: AtollError | None
    ) -> None:
        """Log one file of a move, which outlives its request."""
        if self._wants(200 if error is None else error.status, error):
            fields = _stamp()
            fields.update(request_id=request_id, api="api", user=sender.name, key_id=sender.access_key)
            fields.update(
                address=ADDRESS.get(), method="POST", operation="copy_object", action="POST /v1/moves"
            )
            fields.update(bucket=target[0], key=_text(target[1]), version=None, status=200, item=True)
            fields.update(source_bucket=source[0], source_key=_text(source[1]), source_version=None)
            if error is not None:
                fields.update(status=error.status, error=error.code, cause=_cause(error, source[0]))
            self._add(fields)

    def unparsed(self, request_id: str, api: str, status: int, code: str) -> None:
        """Log input that was rejected before it could be parsed as a request."""
        sender: Fields = {"request_id": request_id, "api": api, "address": ADDRESS.get()}
        self._add(_stamp() | sender | {"operation": OTHER, "status": status, "error": code, "cause": code})

    def _add(self, fields: Fields) -> None:
        line = _line(fields)
        if self.writer is not None:
            self.writer.add(line)
        status, code = cast(int, fields["status"]), str(fields.get("error", ""))
        self.recorder.add(fields, line, refused=is_refusal(status, code, str(fields["operation"])))


ACCESS_LOG = AccessLog()


def check_target(path: str) -> None:
    """Raise StartupError if the log cannot be written there. Creates nothing."""
    if path in ("", STDOUT):
        return
    folder = os.path.dirname(path) or "."
    if not os.access(f"{folder}/", os.X_OK):
        raise _unwritable(path, "its directory is missing or closed")
    if os.access(f"{path}/", os.F_OK):
        raise _unwritable(path, "it is a directory")
    if not os.access(path if os.access(path, os.F_OK) else folder, os.W_OK):
        raise _unwritable(path, "no permission, or a read-only file system")


def _unwritable(path: str, reason: str | None) -> StartupError:
    return StartupError(f"the access log {path!r} cannot be written ({reason}); choose another --access-log")


def _stamp() -> Fields:
    return {"time": datetime.now(UTC), "peer": PEER.name}


def _subject(call: Call[Context]) -> Subject:
    bucket, key = getattr(call, "bucket", ""), getattr(call, "key", None)
    if key is None:
        return call.subject or (bucket, b"", None)
    return bucket, key, call.query.get("versionId")


def _fields(call: Call[Context], subject: Subject, status: int, error: BaseException | None) -> Fields:
    (bucket, key, version), sender, action = subject, call.principal, call.action
    fields: Fields = {
        "time": datetime.now(UTC),
        "peer": PEER.name,
        "request_id": call.id,
        "api": call.context.requests.api,
        "user": call.signed_in if sender is ANONYMOUS else sender.name,
        "key_id": sender.access_key or call.claimed_key,
        "address": ADDRESS.get(),
        "method": call.method,
        "operation": call.operation,
        "action": action._name_ if isinstance(action, Action) else action,
        "bucket": bucket,
        "key": "" if _is_api_path(bucket, key) else _text(key),
        "version": version and version[:MAX_LINE_BYTES],
        "status": status,
    }
    if call.link_id:
        fields.update(user="", link=call.link_id, link_user=fields["user"])
    if isinstance(error, AtollError):
        fields.update(error=error.code, cause=_cause(error, bucket))
    elif error is not None:
        fields.update(error=AtollError.code, cause=type(error).__name__)
    if error is not None and sender is ANONYMOUS:
        _omit_signatures(fields, "bucket", "key", "version", "cause")
        if call.claimed_key and (holder := call.context.accounts.credentials.known(call.claimed_key)):
            fields["key_user"] = holder.principal.name
    return fields


def _omit_signatures(fields: Fields, *names: str) -> None:
    for name in names:
        fields[name] = fields[name] and _SIGNED_QUERY.sub(r"\1...", str(fields[name]))


def _is_api_path(bucket: str, key: bytes) -> bool:
    """A path that begins with several slashes has an empty bucket, and its first segment in the key."""
    return (bucket or _text(key).lstrip("/").partition("/")[0]) in _API_PATH_ROOTS


def _text(key: bytes) -> str:
    """A refused name may have megabytes, and `_line` would escape it again each time that it halves it."""
    return key[:MAX_LINE_BYTES].decode("utf-8", "backslashreplace")


def _cause(error: AtollError, bucket: str) -> str:
    """Return why a request failed, in more detail than the client may get: an error's notes are only logged."""
    if isinstance(error.__context__, Denied):
        error = error.__context__
    if notes := getattr(error, "__notes__", None):
        return "; ".join(notes)
    if isinstance(error, Denied):
        return str(error)
    if error.code in _CAUSES:
        return _CAUSES[error.code]
    if bucket or error.status >= 500:  # other requests carry passwords and tokens in many places
        return _CLIENT_TEXT.sub("...", str(error).replace(f"bucket {bucket!r}", "the bucket"))
    return error.code


def _line(fields: Fields) -> bytes:
    """Encode a line as ASCII, so that names cannot inject terminal escapes. Halves long fields until it fits."""
    try:
        line = msgspec.json.encode(fields)
    except UnicodeEncodeError:
        line = b"\x7f"
    if not line.isascii() or 0x7F in line:
        line = _escaped(fields)
    while len(line) >= MAX_LINE_BYTES:
        sizes = {name: len(_escaped(value)) for name, value in fields.items()}
        name = "cause" if sizes.get("cause", 0) > 200 else max(sizes, key=sizes.__getitem__)
        text = str(fields[name])
        fields |= {name: text[: len(text) // 2], "truncated": True}
        line = _escaped(fields)
    return line + b"\n"


def _escaped(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":"), default=msgspec.to_builtins).encode()
