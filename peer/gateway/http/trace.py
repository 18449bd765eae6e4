"""The lines of the access log that a peer keeps in memory, for `atoll trace` and the control room.

Refusals are always kept. All requests are kept only during a lease, which every read of them renews. The peer that an
operator asks reads the lines of all peers with the message TRACE (`peer.gateway.api.operators.trace`).
"""

import secrets
from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping
from operator import attrgetter
from time import monotonic
from typing import Final, NamedTuple

from peer.gateway.http.accounting import GONE, HEALTH, MIN_ERROR_STATUS
from peer.replication.env import Reply
from peer.replication.messages import Trace, TraceOk

ROUTE: Final = "POST /v1/trace"
LEASE_S: Final = 15.0
"""Longer than a watcher needs to go on at another peer."""
MAX_REQUESTS: Final = 2000
MAX_SOURCES: Final = 64
MAX_SOURCE_REFUSALS: Final = 32
MAX_PAST_OF_SOURCE: Final = 10
"""How many of the refusals from before its start a trace shows for one source."""
MAX_REPLY_LINES: Final = 500
"""At 4 KiB a line, a reply stays below the limit of a message."""

_EVERYDAY_STATUSES: Final = (404, 412, 416, GONE)
_EVERYDAY_CODES: Final = ("BucketAlreadyOwnedByYou", "SecondFactorRequired")
_NOT_EVERYDAY_CODES: Final = ("NoSuchBucket", "NoSuchUpload")
_PROBES: Final = (
    ("get_bucket", "NoSuchBucket"),
    ("change_account", "NoSuchBucket"),
    ("view_cluster", "AccessDenied"),
)
"""Operations and codes by which Atoll's own clients find out what exists, and what they may see."""


def is_refusal(status: int, code: str, operation: str) -> bool:
    """Whether an answer is an error that working programs do not get every day, as they get that for a missing object."""
    if (
        status < MIN_ERROR_STATUS
        or operation == HEALTH
        or code in _EVERYDAY_CODES
        or (operation, code) in _PROBES
    ):
        return False
    return status not in _EVERYDAY_STATUSES or code in _NOT_EVERYDAY_CODES


class Source(NamedTuple):
    """A client and one of its errors. Each source has its own share, so that a noisy one does not hide the others."""

    address: str
    user: str
    key_id: str
    error: str

    @classmethod
    def of(cls, fields: Mapping[str, object]) -> Source:
        user = fields.get("user") or fields.get("link_user") or fields.get("key_user") or ""
        address, key_id, error = (str(fields.get(name) or "") for name in ("address", "key_id", "error"))
        return cls(address, str(user).lower(), key_id, error)


class _Line(NamedTuple):
    number: int
    source: Source
    buckets: tuple[str, str]
    text: bytes

    def matches(self, asked: Trace) -> bool:
        return (
            (not asked.bucket or asked.bucket in self.buckets)
            and asked.user.lower() in ("", self.source.user)
            and asked.key in ("", self.source.key_id)
        )


def latest_of_each[T](lines: list[T], source_of: Callable[[T], Source], limit: int) -> list[T]:
    """The last `limit` lines that remain if each source keeps its last MAX_PAST_OF_SOURCE."""
    counts, kept = Counter[Source](), []
    for line in reversed(lines):
        counts[source := source_of(line)] += 1
        if counts[source] <= MAX_PAST_OF_SOURCE:
            kept.append(line)
    return kept[:limit][::-1]


class _Series:
    """Numbers lines from 1. `id` tells a reader that the numbers have begun again."""

    def __init__(self) -> None:
        self.id = secrets.token_hex(4)
        self.newest = 0

    def line(self, fields: Mapping[str, object], text: bytes) -> _Line:
        self.newest += 1
        bucket, copied_from = (str(fields.get(name) or "")[:256] for name in ("bucket", "source_bucket"))
        return _Line(self.newest, Source.of(fields), (bucket, copied_from), text)

    def reply(self, kept: Iterable[_Line], asked: Trace) -> TraceOk:
        """The newest matching lines after the reader's position. Lines that are no longer kept count as dropped,
        although they might not have matched."""
        after = min(asked.number, self.newest) if asked.series == self.id else 0
        new = sorted(line for line in kept if line.number > after)
        matching = [line for line in new if line.matches(asked)]
        sent = matching[-min(asked.limit, MAX_REPLY_LINES) :]
        dropped = self.newest - after - len(new) + len(matching) - len(sent)
        return TraceOk(self.id, self.newest, dropped, [line.text for line in sent])


class Recorder:
    """The lines that one peer keeps. `on_lease()` is called when `is_watched` has changed."""

    def __init__(self, on_lease: Callable[[], None], now: Callable[[], float] = monotonic) -> None:
        self._on_lease = on_lease
        self._now = now
        self.is_watched = False
        self._lease_end_s = 0.0
        self._requests: deque[_Line] = deque(maxlen=MAX_REQUESTS)
        self._request_series = _Series()
        self._refusals: dict[Source, deque[_Line]] = {}
        """The source that was refused last comes last."""
        self._refusal_series = _Series()

    def add(self, fields: Mapping[str, object], text: bytes, *, refused: bool) -> None:
        """Keep a line of the access log if it is a refusal, or if somebody watches."""
        if refused:
            line = self._refusal_series.line(fields, text)
            lines = self._refusals.pop(line.source, None) or deque(maxlen=MAX_SOURCE_REFUSALS)
            lines.append(line)
            self._refusals[line.source] = lines
            if len(self._refusals) > MAX_SOURCES:
                del self._refusals[next(iter(self._refusals))]
        if self.is_watched and self._now() > self._lease_end_s:
            self.is_watched = False
            self._requests.clear()
            self._request_series = _Series()
            self._on_lease()
        if self.is_watched and (refused or fields.get("action") != ROUTE):
            self._requests.append(self._request_series.line(fields, text))

    def drop_refusal(self) -> None:
        """Count a refusal that gets no line, so that a reader learns of the gap."""
        self._refusal_series.newest += 1

    def on_trace(self, asked: Trace, reply: Reply[TraceOk]) -> None:
        reply(self._read_refusals(asked) if asked.refusals else self._read_requests(asked))

    def _read_refusals(self, asked: Trace) -> TraceOk:
        series = self._refusal_series
        kept = (line for lines in self._refusals.values() for line in lines)
        if asked.series:
            return series.reply(kept, asked)
        matching = sorted(line for line in kept if line.matches(asked))
        past = latest_of_each(matching, attrgetter("source"), min(asked.limit, MAX_REPLY_LINES))
        return TraceOk(series.id, series.newest, 0, [line.text for line in past])

    def _read_requests(self, asked: Trace) -> TraceOk:
        self._lease_end_s = self._now() + LEASE_S
        self.is_watched = True
        self._on_lease()
        series = self._request_series
        if asked.series:
            return series.reply(self._requests, asked)
        return TraceOk(series.id, series.newest, 0, [])
