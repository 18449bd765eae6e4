"""The Range header (RFC 9110, section 14)."""

import re
from typing import NamedTuple

from atoll.errors import invalid_argument
from peer.gateway.http.errors import RangeNotSatisfiable

_RANGE = re.compile(r"\s*([0-9]*)-([0-9]*)\s*")


class Span(NamedTuple):
    """The bytes [start, stop) of a body. `partial` is True if the client asked for a part."""

    start: int
    stop: int
    partial: bool


def parse_range(header: str | None, size: int) -> Span:
    """Return which bytes to send of an object of `size` bytes. Raises Invalid for a malformed header, and
    RangeNotSatisfiable if the object has none of the bytes.

    A request without the header, for several ranges, or for units other than bytes gets the whole object, as RFC 9110
    allows.
    """
    whole = Span(0, size, False)
    unit, equals, listed = (header or "").partition("=")
    if header is None or (equals and unit.strip().isalpha() and unit.strip().lower() != "bytes"):
        return whole
    ranges = [_RANGE.fullmatch(part) for part in listed.split(",") if part.strip()]
    bounds = [match.groups() for match in ranges if match is not None and match.groups() != ("", "")]
    if not bounds or len(bounds) < len(ranges) or unit.lower() != "bytes":
        raise invalid_argument(
            f"Range: {header[:80]!r} is not a range as in bytes=0-99, bytes=100- or bytes=-50"
        )
    if len(bounds) > 1:
        return whole
    first, last = bounds[0]
    if not first:
        suffix_length = _position(last)
        if suffix_length == 0:
            raise RangeNotSatisfiable(header, size)
        # No Content-Range can describe an empty object.
        return Span(max(0, size - suffix_length), size, size > 0)
    start = _position(first)
    if last and _position(last) < start:
        raise invalid_argument(f"Range: {header[:80]!r} ends before it begins")
    if start >= size:
        raise RangeNotSatisfiable(header, size)
    return Span(start, min(size, _position(last) + 1) if last else size, True)


def _position(digits: str) -> int:
    """Return the number, capped at 10**18, which is beyond the end of any object. `int` refuses very many digits."""
    digits = digits.lstrip("0")
    return int(digits or "0") if len(digits) <= 18 else 10**18
