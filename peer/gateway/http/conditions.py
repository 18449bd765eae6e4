"""Conditional requests: If-Match, If-None-Match, If-Modified-Since, If-Unmodified-Since (RFC 9110, section 13)."""

import email.utils
import re
from collections.abc import Container
from datetime import UTC
from typing import Any

from aiohttp import hdrs

from atoll.errors import Invalid, invalid_argument
from peer.gateway.http.headers import header_of
from peer.objects.conditions import Conditions

_ETAG = re.compile(r'\s*(?:(W/)?"([^"]*)"|([^",/*\s]+))\s*(?:,|$)')
_GZIP = re.compile(r"(?<=[0-9a-f])-gzip\Z")


def without_gzip(etag: str) -> str:
    """Strip the suffix that Apache appends to an ETag (unquoted here) when it compresses a response.

    Do not use it for If-Range: that client has compressed bytes, which a range of the stored ones would not continue."""
    return _GZIP.sub("", etag)


def parse_etags(header: str | None, name: str, *, weak: bool = False) -> frozenset[str]:
    """Return the ETags in the value `header` without their quotes, or {"*"}; an empty set for None. Raises Invalid,
    with the header's `name`, if it is empty or malformed.

    With `weak`, W/"x" becomes `x`, as RFC 9110 requires for If-None-Match. Otherwise it becomes `W/x`, which matches no
    object (If-Match).
    """
    if header is None:
        return frozenset()
    if header.strip() == "*":
        return frozenset("*")
    etags = set()
    at = 0
    while at < len(header):
        match = _ETAG.match(header, at)
        if match is None:
            raise invalid_argument(
                f'{name}: {header[:80]!r} is not * or a list of quoted ETags, as in "abc-1"'
            )
        tag = without_gzip(match.group(3) if match.group(2) is None else match.group(2))
        etags.add(f"W/{tag}" if match.group(1) and not weak else tag)
        at = match.end()
    if not etags:
        raise invalid_argument(f'{name} is empty; give * or quoted ETags, as in "abc-1"')
    return frozenset(etags)


def write_conditions(headers: Any) -> Conditions | None:
    """Return If-Match and If-None-Match of a write, or None if it has neither. Raises Invalid if one is malformed.

    If-Modified-Since applies to reads only. If-Unmodified-Since is ignored beside If-Match (RFC 9110, section 13.1).
    Without If-Match it would have to be obeyed, which is not supported: Invalid is raised (501).
    """
    if "If-Unmodified-Since" in headers and "If-Match" not in headers:
        raise Invalid(
            "If-Unmodified-Since is not supported on writes; use If-Match with the ETag",
            code="NotImplemented",
            status=501,
        )
    if "If-Match" not in headers and "If-None-Match" not in headers:
        return None
    return Conditions(
        parse_etags(header_of(headers, "If-Match"), "If-Match"),
        parse_etags(header_of(headers, "If-None-Match"), "If-None-Match", weak=True),
    )


def read_status(headers: Any, etag: str, modified_us: int, file_us: int | None = None) -> int:
    """Return 200, 304 or 412 for a GET or HEAD, by its conditions in the order of RFC 9110, section 13.2.2. `etag` has
    no quotes. Dates are compared in whole seconds, and an unreadable one is ignored. Raises Invalid for a malformed
    If-Match or If-None-Match.

    `file_us` is the file's mtime, if that is sent as Last-Modified. New content can have any mtime, so If-Modified-Since
    is then ignored."""
    if not (
        hdrs.IF_NONE_MATCH in headers
        or hdrs.IF_MATCH in headers
        or hdrs.IF_MODIFIED_SINCE in headers
        or hdrs.IF_UNMODIFIED_SINCE in headers
    ):
        return 200
    match = header_of(headers, "If-Match")
    if match is not None:
        required = parse_etags(match, "If-Match")
        if "*" not in required and etag not in required:
            return 412
    else:
        since = parse_date(headers.get("If-Unmodified-Since"))
        equals_mtime = file_us is not None and file_us // 1_000_000 == since
        if since is not None and not equals_mtime and max(modified_us, file_us or 0) // 1_000_000 > since:
            return 412
    none_match = header_of(headers, "If-None-Match")
    if none_match is not None:
        excluded = parse_etags(none_match, "If-None-Match", weak=True)
        return 304 if "*" in excluded or etag in excluded else 200
    since = parse_date(headers.get("If-Modified-Since")) if file_us is None else None
    return 304 if since is not None and modified_us // 1_000_000 <= since else 200


def failed_condition(headers: Container[str], status: int) -> str:
    """The name of the header for which `read_status` has returned 304 or 412."""
    if status == 412:
        return "If-Match" if "If-Match" in headers else "If-Unmodified-Since"
    return "If-None-Match" if "If-None-Match" in headers else "If-Modified-Since"


def parse_date(header: str | None) -> int | None:
    """Return seconds since 1970, or None if there is no date or an unreadable one, which RFC 9110 says to ignore."""
    if header is None:
        return None
    try:
        date = email.utils.parsedate_to_datetime(header)
        return int(date.replace(tzinfo=date.tzinfo or UTC).timestamp())
    except ValueError, TypeError, OverflowError:
        return None
