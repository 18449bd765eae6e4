"""Requests to S3, the API and WebDAV in which one query parameter or header has a given value. They name `box/a`."""

import re
from collections.abc import Iterator

from peer.gateway.api.declare import Route
from peer.gateway.s3.routes import Operation
from tests.support.s3.valid import Request

LONG = "a" * 5000
ODD = (
    *("", LONG, "a/" * 2500, "9" * 5000, "9" * 19, "-1", "nan", "\u00b2", "\0" * 1500, "\udcff", "%", '"' * 5000),
    *("a," * 7000, "a=b&" * 1000, "(<" * 2500, "a" + " " * 5000 + "a", "; a" * 1500, "9999-12-31T23:59:59-23:59"),
    *("http://[", "Fri, 31 Dec 99999999999 23:59:59 GMT", "bytes=" + "9" * 5000 + "-", "Second-" + "9" * 5000),
)  # fmt: skip
HEADERS = [
    "Accept",
    "Accept-Encoding",
    "Accept-Language",
    "Authorization",
    "Cache-Control",
    "Content-Digest",
    "Content-Disposition",
    "Content-Encoding",
    "Content-MD5",
    "Content-Range",
    "Content-Type",
    "Cookie",
    "Date",
    "Expires",
    "Forwarded",
    "Host",
    "If-Match",
    "If-Modified-Since",
    "If-None-Match",
    "If-Range",
    "If-Unmodified-Since",
    "Origin",
    "Range",
    "Referer",
    "User-Agent",
    "X-Forwarded-For",
]
DAV_HEADERS = [
    "Depth",
    "Destination",
    "If",
    "Lock-Token",
    "Overwrite",
    "Timeout",
    "X-Expected-Entity-Length",
    "X-OC-Mtime",
    "OC-Checksum",
    "Prefer",
]
DAV_METHODS = [
    "GET",
    "PUT",
    "PROPFIND",
    "PROPPATCH",
    "MKCOL",
    "COPY",
    "MOVE",
    "LOCK",
    "UNLOCK",
    "DELETE",
    "OPTIONS",
]
COMPANIONS = {"version-id-marker": "null", "upload-id-marker": "0", "after_version": "null", "delimiter": "/"}
"""Parameters that make a listing take another path, so that each is also tried beside the odd one."""


def varied(request: Request, value: str, parameters: list[str], headers: list[str]) -> Iterator[Request]:
    for name in parameters:
        query = dict(request.query) | {name: value}
        yield request._replace(query=tuple(query.items()))
        if beside := {other: text for other, text in COMPANIONS.items() if other in parameters}:
            yield request._replace(query=tuple((beside | query).items()))
    for name in headers if "\0" not in value else ():
        yield request._replace(headers=tuple((dict(request.headers) | {name.lower(): value}).items()))


def of_s3(operation: Operation, request: Request, value: str, *, headers: bool) -> Iterator[Request]:
    named = sorted(name for name in operation.takes if name.lower().startswith(("x-amz-", "if-")))
    if not operation.needs:
        named += [*HEADERS, "x-amz-meta-a", "x-amz-date", "x-amz-content-sha256", "x-amz-trailer"]
    return varied(request, value, sorted(operation.takes.difference(named)), named if headers else [])


def of_api(route: Route, value: str, *, headers: bool) -> Iterator[Request]:
    path = re.sub(r"\{.*?\}", "a", route.path.replace("{bucket}", "box"))
    query = route.signature.query
    required = tuple((name, "box" if name == "bucket" else "a") for name in query if query[name].required)
    named = [header.name for header in route.headers] + (HEADERS if "{key}" in route.path else [])
    return varied(Request(route.method, path, required), value, list(query), named if headers else [])


def of_dav(value: str) -> Iterator[Request]:
    for method in DAV_METHODS:
        usual = {"depth": "0", "destination": "/dav/box/c"}
        request = Request(method, "/dav/box/a", headers=tuple(usual.items()))
        yield from varied(request, value, [], DAV_HEADERS + HEADERS)
