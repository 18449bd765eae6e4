"""Finds CORS origins that no browser sends. The web UI has the same rule, in `buckets/cors.js`."""

from __future__ import annotations

import re
from collections.abc import Iterator

from tools.cli.data.aws_forms import Json


def origin_warnings(cors: Json) -> Iterator[str]:
    """`cors` is a valid document of the HTTP API."""
    for origin in dict.fromkeys(origin for rule in cors["rules"] for origin in rule["origins"]):
        if (sent := as_browsers_send(origin)) != origin:
            yield f"the origin {origin!r} never matches; browsers send it as {sent!r}"


def as_browsers_send(origin: str) -> str:
    """The origin with a scheme, and without a path or the scheme's default port."""
    scheme, _, rest = origin.strip().partition("://") if "://" in origin else ("", "", origin.strip())
    host = re.split(r"[/#,\s]", rest)[0]
    if not scheme and not re.match(r"(?i)null$|[a-z-]*\*", host):  # a leading * covers the scheme
        scheme = "http" if re.search(r"^(localhost|127\.0\.0\.1)\b|:80$", host) else "https"
    host = host.removesuffix(":80" if scheme.lower() == "http" else ":443")
    return f"{scheme}://{host}" if scheme else host
