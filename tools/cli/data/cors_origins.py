"""Finds CORS origins and header names that no browser sends. The web UI has the same rule, in `buckets/cors.js`."""

import re
import unicodedata
from collections.abc import Iterator

from tools.cli.data.aws_forms import Json

_HEADER = re.compile(r"[\w!#$%&'*+.^`|~?-]+", re.ASCII)


def cors_warnings(cors: Json) -> Iterator[str]:
    """`cors` is a valid document of the HTTP API."""
    for origin in dict.fromkeys(origin for rule in cors["rules"] for origin in rule["origins"]):
        if (sent := as_browsers_send(origin)) != origin:
            yield f"the origin {origin!r} never matches; browsers send it as {sent!r}"
    names = (
        name for rule in cors["rules"] for part in ("headers", "exposed") for name in rule.get(part) or ()
    )
    for name in dict.fromkeys(names):
        if not _HEADER.fullmatch(name):
            yield f"the header {name!r} never matches; give each name as an entry of its own, such as 'Content-Type'"


def as_browsers_send(origin: str) -> str:
    """The origin in ASCII, with a scheme, and without a path or the scheme's default port."""
    scheme, _, rest = origin.strip().partition("://") if "://" in origin else ("", "", origin.strip())
    host = re.sub(r"[^.:]+", lambda label: _in_ascii(label[0]), re.split(r"[/#,;\s]", rest)[0])
    if not scheme and not re.match(r"(?i)null$|[a-z-]*\*", host):  # a leading * covers the scheme
        scheme = "http" if re.search(r"^(localhost|127\.0\.0\.1)\b|:80$", host) else "https"
    host = host.removesuffix(":80" if scheme.lower() == "http" else ":443")
    return f"{scheme}://{host}" if scheme else host


def _in_ascii(label: str) -> str:
    """Python's codec `idna` would turn ß into ss, which browsers do not. A label with a wildcard has no such form."""
    if label.isascii() or "*" in label or "?" in label:
        return label
    label = unicodedata.normalize("NFKC", label).lower()
    return label if label.isascii() else f"xn--{label.encode('punycode').decode()}"
