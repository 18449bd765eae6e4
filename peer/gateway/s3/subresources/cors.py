"""CORS: which pages of other sites may use a bucket through a browser.

A browser sends the origin of the page in `Origin`, and precedes all but simple requests with a preflight (OPTIONS).
The first rule that matches decides what the answer allows. The rules give no rights: the request still needs a signature,
or a bucket that others may use.
"""

import re

from aiohttp import web

from atoll.base.documents import read_each
from peer.gateway.s3.answers import xml_answer
from peer.gateway.s3.auth.signature import Headers
from peer.gateway.s3.context import S3Call, S3Context
from peer.gateway.s3.errors import S3Error
from peer.gateway.s3.xml import Node, element, malformed
from peer.services.bucketsettings.cors import AGE_MOST_S, METHODS, NAME, Cors, CorsRule, load

REQUEST_METHOD, REQUEST_HEADERS = "Access-Control-Request-Method", "Access-Control-Request-Headers"
_VISIBLE = re.compile(r"[ -~]*")
"""Text that may be sent back to a browser."""
MAX_NAMES = 100
VARY = f"Origin, {REQUEST_HEADERS}, {REQUEST_METHOD}"


# --- responses to browsers


async def headers_for(context: S3Context, bucket: str, headers: Headers, method: str) -> dict[str, str]:
    """Return the CORS headers of an answer; {} without an Origin or a bucket, if no rule of the bucket matches, or if
    the origin or the requested headers are not printable ASCII. Access-Control-Request-Method, if present, replaces
    `method`. Raises NotFound or Unavailable."""
    origin, requested = headers.get("Origin", ""), headers.get(REQUEST_HEADERS, "")
    if not origin or not bucket or not _VISIBLE.fullmatch(origin + requested):
        return {}
    names = [name for part in requested.split(",") if (name := part.strip())]
    if len(names) > MAX_NAMES:
        raise S3Error("BadRequest", f"{REQUEST_HEADERS} may name {MAX_NAMES} headers; send fewer.")
    method = headers.get(REQUEST_METHOD, method)
    _, rights = await context.gate.look(bucket)
    for rule in load(rights.get(NAME, "[]")).rules:
        if rule.fits(origin, method) and await rule.allows(names):
            break
    else:
        return {}
    everybody = "*" in rule.origins
    cors_headers = {
        "Access-Control-Allow-Origin": "*" if everybody else origin,
        "Access-Control-Allow-Methods": ", ".join(rule.methods),
        "Access-Control-Allow-Credentials": "" if everybody else "true",
        "Access-Control-Allow-Headers": ", ".join(name.lower() for name in names),
        "Access-Control-Expose-Headers": ", ".join(rule.exposed),
        "Access-Control-Max-Age": "" if rule.max_age_s is None else str(rule.max_age_s),
        "Vary": VARY,
    }
    return {name: value for name, value in cors_headers.items() if value}


async def preflight(context: S3Context, bucket: str, headers: Headers) -> web.Response:
    """Answer a preflight request (OPTIONS), which is never signed. Raises S3Error if it is incomplete or no rule allows
    it; NotFound, Unavailable."""
    if not headers.get("Origin") or headers.get(REQUEST_METHOD) not in METHODS:
        raise S3Error(
            "BadRequest", f"Insufficient information. Origin and {REQUEST_METHOD} request headers needed."
        )
    cors_headers = await headers_for(context, bucket, headers, "")
    if not cors_headers:
        raise S3Error("AccessForbidden")
    return web.Response(headers=cors_headers)


# --- the setting


def answer(cors: Cors) -> web.Response:
    """GetBucketCors."""
    return xml_answer(
        "CORSConfiguration",
        *(
            element(
                "CORSRule",
                element("ID", rule.id or None),
                *(element("AllowedOrigin", value) for value in rule.origins),
                *(element("AllowedMethod", value) for value in rule.methods),
                *(element("AllowedHeader", value) for value in rule.headers),
                *(element("ExposeHeader", value) for value in rule.exposed),
                element("MaxAgeSeconds", rule.max_age_s),
            )
            for rule in cors.rules
        ),
    )


async def read(call: S3Call) -> Cors:
    """PutBucketCors."""
    root = await call.read_xml("CORSConfiguration")
    root.only("CORSRule")
    return Cors(read_each("Rule", root.all("CORSRule"), _rule))


def _rule(node: Node) -> CorsRule:
    node.only("ID", "AllowedOrigin", "AllowedMethod", "AllowedHeader", "ExposeHeader", "MaxAgeSeconds")
    origins, methods, headers, exposed = (
        [child.text for child in node.all(name)]
        for name in ("AllowedOrigin", "AllowedMethod", "AllowedHeader", "ExposeHeader")
    )
    age = node.get("MaxAgeSeconds")
    if age is not None and not re.fullmatch("[0-9]{1,9}", age):
        raise malformed(f"MaxAgeSeconds is a whole number from 0 to {AGE_MOST_S}")
    return CorsRule(
        id=node.get("ID") or "", origins=origins, methods=methods, headers=headers, exposed=exposed,
        max_age_s=None if age is None else int(age),
    )  # fmt: skip
