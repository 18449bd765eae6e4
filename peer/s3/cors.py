"""CORS: which pages of other sites may use a bucket through a browser.

A browser sends the origin of the page in `Origin`, and asks first (OPTIONS) before a request that is not a simple one.
The first rule that matches decides what the answer allows. The rules give no rights: the request still needs a signature,
or a bucket that others may use.
"""

from __future__ import annotations

import json
import re
from functools import lru_cache
from typing import NamedTuple

from aiohttp import web

from peer.access.policy import Pattern
from peer.s3.answers import NO_CONTENT, xml_answer
from peer.s3.context import S3Call, S3Context
from peer.s3.errors import S3Error
from peer.s3.signature import Headers
from peer.s3.xml import Node, element, malformed

CORS = "cors"
"""The name of the rules among the rights of a bucket, where they are JSON."""
MOST = 100
METHODS = ("GET", "PUT", "HEAD", "POST", "DELETE")
WISHED_METHOD, WISHED_HEADERS = "Access-Control-Request-Method", "Access-Control-Request-Headers"
_VISIBLE = re.compile(r"[ -~]*")
"""Text that may be sent back to a browser."""
VARY = f"Origin, {WISHED_HEADERS}, {WISHED_METHOD}"


class Rule(NamedTuple):
    """One rule. In `origins` and `headers`, `*` stands for any characters, `?` for one, and case is ignored."""

    id: str
    origins: list[str]
    methods: list[str]
    headers: list[str]
    exposed: list[str]
    max_age_s: int | None

    def fits(self, origin: str, method: str, headers: list[str]) -> bool:
        """Whether the rule allows this method with these headers to a page from this origin."""
        return (
            method in self.methods
            and _matches(self.origins, origin)
            and all(_matches(self.headers, name) for name in headers)
        )


def _matches(patterns: list[str], text: str) -> bool:
    """Whether any of these wildcard patterns matches the whole text, ignoring case."""
    return any(Pattern(pattern, re.IGNORECASE).matches(text) for pattern in patterns)


# --- what browsers are told


async def headers_for(
    context: S3Context, bucket: str, headers: Headers, method: str, *, asks: bool = False
) -> dict[str, str]:
    """Return the CORS headers of an answer; {} without an Origin or a bucket, if no rule of the bucket matches, or if
    the origin or the requested headers are not printable ASCII. Access-Control-Request-Method, if present, replaces
    `method`. `asks`: whether this is a preflight request (OPTIONS), which never uses cached rules. Raises NotFound,
    Unavailable."""
    origin, asked = headers.get("Origin", ""), headers.get(WISHED_HEADERS, "")
    if not origin or not bucket or not _VISIBLE.fullmatch(origin + asked):
        return {}
    names = [name for part in asked.split(",") if (name := part.strip())]
    method = headers.get(WISHED_METHOD, method)
    for fresh in (True,) if asks else (False, True):  # cached rules may be outdated
        _, rights = await context.gate.look(bucket, fresh=fresh)
        fitting = (one for one in _rules(rights.get(CORS, "[]")) if one.fits(origin, method, names))
        if (rule := next(fitting, None)) is not None:
            break
    else:
        return {}
    everybody = "*" in rule.origins
    told = {
        "Access-Control-Allow-Origin": "*" if everybody else origin,
        "Access-Control-Allow-Methods": ", ".join(rule.methods),
        "Access-Control-Allow-Credentials": "" if everybody else "true",
        "Access-Control-Allow-Headers": ", ".join(name.lower() for name in names),
        "Access-Control-Expose-Headers": ", ".join(rule.exposed),
        "Access-Control-Max-Age": "" if rule.max_age_s is None else str(rule.max_age_s),
        "Vary": VARY,
    }
    return {name: value for name, value in told.items() if value}


async def preflight(context: S3Context, bucket: str, headers: Headers) -> web.Response:
    """Answer a preflight request (OPTIONS), which is never signed. Raises S3Error if it is incomplete or no rule allows
    it; NotFound, Unavailable."""
    if not headers.get("Origin") or headers.get(WISHED_METHOD) not in METHODS:
        raise S3Error(
            "BadRequest", f"Insufficient information. Origin and {WISHED_METHOD} request headers needed."
        )
    told = await headers_for(context, bucket, headers, "", asks=True)
    if not told:
        raise S3Error("AccessForbidden")
    return web.Response(headers=told)


@lru_cache(1000)
def _rules(text: str) -> tuple[Rule, ...]:
    """Parse a bucket's stored rules from JSON."""
    return tuple(Rule(*fields) for fields in json.loads(text))


# --- the setting


async def get(call: S3Call) -> web.StreamResponse:
    """GetBucketCors. Raises S3Error if the bucket has no rules."""
    _, rights = await call.objects.rights.judging(call.bucket, fresh=True)
    if CORS not in rights:
        raise S3Error("NoSuchCORSConfiguration", BucketName=call.bucket)
    return xml_answer(
        "CORSConfiguration",
        *(
            element(
                "CORSRule",
                element("ID", rule.id or None),
                *(element("AllowedOrigin", one) for one in rule.origins),
                *(element("AllowedMethod", one) for one in rule.methods),
                *(element("AllowedHeader", one) for one in rule.headers),
                *(element("ExposeHeader", one) for one in rule.exposed),
                element("MaxAgeSeconds", rule.max_age_s),
            )
            for rule in _rules(rights[CORS])
        ),
    )


async def put(call: S3Call) -> web.StreamResponse:
    """PutBucketCors: replace all rules of the bucket. Raises Invalid unless there are 1 to MOST."""
    asked = await call.read_xml("CORSConfiguration")
    asked.only("CORSRule")
    rules = [_rule(node) for node in asked.all("CORSRule")]
    if not 1 <= len(rules) <= MOST:
        raise malformed(f"a bucket has 1 to {MOST} rules")
    await call.objects.rights.change(call.bucket, {CORS: json.dumps(rules)})
    return web.Response()


async def delete(call: S3Call) -> web.StreamResponse:
    """DeleteBucketCors."""
    await call.objects.rights.change(call.bucket, {CORS: None})
    return web.Response(status=NO_CONTENT)


def _rule(node: Node) -> Rule:
    """Parse a CORSRule element. Raises S3Error or Invalid if it is malformed, names a method outside METHODS, or has a
    pattern with more than one `*`."""
    node.only("ID", "AllowedOrigin", "AllowedMethod", "AllowedHeader", "ExposeHeader", "MaxAgeSeconds")
    origins, methods, headers, exposed = (
        [one.text for one in node.all(name)]
        for name in ("AllowedOrigin", "AllowedMethod", "AllowedHeader", "ExposeHeader")
    )
    if not origins or not methods:
        raise malformed("a rule has an AllowedOrigin and an AllowedMethod")
    for method in methods:
        if method not in METHODS:
            raise S3Error(
                "InvalidRequest",
                f"Found unsupported HTTP method in CORS config. Unsupported method is {method[:80]}",
            )
    for pattern in (*origins, *headers):
        if pattern.count("*") > 1:
            raise S3Error("InvalidRequest", f'"{pattern[:80]}" can not have more than one wildcard.')
    if not all(name.isascii() and name.isprintable() for name in (*headers, *exposed)):
        raise malformed("names of headers are ASCII")
    age = node.get("MaxAgeSeconds")
    if age is not None and not re.fullmatch("[0-9]{1,9}", age):
        raise malformed("MaxAgeSeconds is a whole number")
    return Rule(node.get("ID") or "", origins, methods, headers, exposed, None if age is None else int(age))
