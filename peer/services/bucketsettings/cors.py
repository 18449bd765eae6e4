"""CORS rules: which pages of other sites may use a bucket through a browser. `peer.gateway.s3.subresources.cors` answers by
them."""

import asyncio
import json
import re
from functools import lru_cache
from typing import Annotated, Final

from msgspec import Meta, Struct, field

from atoll.base.documents import read_each
from atoll.errors import Invalid
from peer.base.shapes import about
from peer.services.bucketsettings.setting import Change

NAME: Final = "cors"
"""The name of the rules among the rights of a bucket."""
MOST: Final = 100
METHODS: Final = ("GET", "PUT", "HEAD", "POST", "DELETE")
AGE_MOST_S: Final = 999_999_999
_SITE: Final = re.compile(r"([\w*-]+://)?[\w.*:\[\]-]+")


class CorsRule(Struct, kw_only=True, omit_defaults=True):
    """A CORS rule. In `origins` and `headers`, one `*` stands for any characters, `?` stands for one, and case is
    ignored."""

    id: str = ""
    origins: Annotated[list[str], about(minItems=1)]
    methods: Annotated[list[Annotated[str, about(enum=METHODS)]], about(minItems=1)]
    headers: list[str] = field(default_factory=list)
    """The request headers that a web page may send."""
    exposed: list[str] = field(default_factory=list)
    """The response headers that a web page may read."""
    max_age_s: Annotated[int, about(minimum=0, maximum=AGE_MOST_S)] | None = None
    """How long a browser may keep the answer to its preflight request."""

    def fits(self, origin: str, method: str) -> bool:
        return method in self.methods and _matches(self.origins, origin)

    async def allows(self, headers: list[str]) -> bool:
        for name in headers:
            await asyncio.sleep(0)  # each name may be compared with thousands of patterns
            if not _matches(self.headers, name):
                return False
        return True


class Cors(Struct):
    """The CORS rules, which let web pages of other sites use the bucket through the S3 port.

    The first rule that matches decides. Rules give no rights.
    """

    rules: Annotated[
        list[CorsRule], about(minItems=1), Meta(max_length=MOST, extra={"too_long": "InvalidCors"})
    ]


_STORED: Final = ("id", "origins", "methods", "headers", "exposed", "max_age_s")
"""A rule is stored as a JSON list of these fields."""


async def check(wanted: Cors, _: Change) -> str:
    """Return the rules as they are stored."""
    read_each("rule", wanted.rules, _check)
    if not 1 <= len(wanted.rules) <= MOST:
        raise _wrong(f"a bucket has 1 to {MOST} CORS rules")
    return json.dumps([[getattr(rule, name) for name in _STORED] for rule in wanted.rules])


def summary(new: Cors, _: str) -> str:
    """The methods and sites of each rule. An origin that has more than a site may hold a secret (AUDIT-4)."""
    rules = []
    for rule in new.rules:
        sites = [origin if _SITE.fullmatch(origin) else "another origin" for origin in rule.origins]
        rules.append(f"{', '.join(rule.methods)} from {'any site' if '*' in sites else ', '.join(sites)}")
    return f"set to allow {'; '.join(rules)}"


@lru_cache(1000)
def load(text: str) -> Cors:
    """Read stored rules."""
    return Cors([CorsRule(**dict(zip(_STORED, fields, strict=True))) for fields in json.loads(text)])


def _check(rule: CorsRule) -> None:
    if not rule.origins or not rule.methods:
        raise _wrong("a CORS rule allows at least one origin and one method")
    for method in rule.methods:
        if method not in METHODS:
            raise Invalid(f"a method is one of {', '.join(METHODS)}, not {method[:80]!r}")
    for pattern in (*rule.origins, *rule.headers):
        if pattern.count("*") > 1:
            raise Invalid(f"an origin or header has at most one *, unlike {pattern[:80]!r}")
    if not all(name.isascii() and name.isprintable() for name in (*rule.headers, *rule.exposed)):
        raise _wrong("names of headers are ASCII")
    if not 0 <= (rule.max_age_s or 0) <= AGE_MOST_S:
        raise _wrong(f"max_age_s is a whole number from 0 to {AGE_MOST_S}")


def _matches(patterns: list[str], text: str) -> bool:
    """Compiles nothing: a bucket may have thousands of patterns, and each request with an Origin comes here."""
    text = text.lower()
    for pattern in patterns:
        head, star, tail = pattern.lower().partition("*")
        wanted = head + tail
        ends = text[: len(head)] + text[max(len(head), len(text) - len(tail)) :] if star else text
        if len(wanted) == len(ends) and all(a in ("?", b) for a, b in zip(wanted, ends, strict=True)):
            return True
    return False


def _wrong(why: str) -> Invalid:
    return Invalid(why, code="InvalidCors")
