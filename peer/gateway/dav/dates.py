"""Conditions by date. Clients set the times of files, so different content may have the same time."""

import zlib
from dataclasses import dataclass

from atoll.errors import Conflict, Denied, NotFound
from peer.base.filetimes import changed_us
from peer.base.times import SECOND_US
from peer.gateway.api.context import Call
from peer.gateway.http.conditions import parse_date, write_conditions
from peer.objects.conditions import Conditions
from peer.objects.heads import Head


@dataclass(frozen=True, slots=True)
class Unmodified(Conditions):
    """If-Unmodified-Since: the file exists, and neither its own time nor its arrival is later."""

    since_s: int = 0

    def refusal(self, current: Head | None) -> Conflict | Denied | NotFound | None:
        if current is None:
            return Conflict("there is no such file, so If-Unmodified-Since does not hold")
        if max(current.arrived_us, changed_us(current.metadata, 0)) // SECOND_US > self.since_s:
            return Conflict("the file was stored or changed after the date in If-Unmodified-Since")
        return Conditions.refusal(self, current)


def conditions_of(call: Call) -> Conditions | None:
    """Those of a write. A date is ignored beside If-Match, or if it is unreadable (RFC 9110, section 13.1.4)."""
    headers = call.request.headers.copy()
    since_s = parse_date(headers.popall("If-Unmodified-Since", [""])[0])
    conditions = write_conditions(headers)
    if since_s is None or "If-Match" in headers:
        return conditions
    return Unmodified(if_none_match=(conditions or Conditions()).if_none_match, since_s=since_s)


def etag_as_date_s(head: Head) -> int:
    """A past date that stands for the content (`quirks.VALIDATES_BY_DATE`)."""
    return 1 + zlib.crc32(head.etag.encode()) % (1 << 30)


def translate_dates(call: Call, head: Head) -> None:
    """Turn the request's conditions on `etag_as_date_s` into conditions on the ETag."""
    headers, date_s, etag = call.request.headers.copy(), etag_as_date_s(head), f'"{head.etag}"'
    if parse_date(headers.get("If-Modified-Since")) == date_s:
        headers.setdefault("If-None-Match", etag)
    is_at_end = headers.get("Range") == f"bytes={head.size}-"  # 416 would keep the file from opening
    if parse_date(headers.get("If-Range")) == date_s and not is_at_end:
        headers["If-Range"] = etag
    call.request = call.request.clone(headers=headers)
