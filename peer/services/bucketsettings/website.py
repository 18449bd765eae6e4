"""A bucket's website: its documents and redirects, and their check. `peer.gateway.s3.site` serves it."""

import re
from functools import lru_cache
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Struct, field

from atoll.base.documents import read_each
from atoll.errors import Invalid, invalid_argument
from peer.base.shapes import NOT_NULL, about
from peer.base.words import is_one_line
from peer.objects.names import MAX_KEY_BYTES
from peer.services.bucketsettings.setting import Change

NAME: Final = "website"
"""The name of the website among the rights of a bucket."""
RULES_MOST: Final = 50
BYTES_MOST: Final = 128 << 10
PROTOCOLS: Final = ("http", "https")
_FEW: Final = Meta(max_length=RULES_MOST, extra={"too_long": "InvalidRequest"})
_HOST: Final = re.compile(r"([A-Za-z0-9._-]+|\[[0-9A-Fa-f:.]+\])(:[0-9]{1,5})?(/[A-Za-z0-9._~%/-]*)?")


class OtherSite(Struct, kw_only=True, omit_defaults=True):
    """Where a redirect leads. What is missing stays as in the request."""

    host: str | None = None
    protocol: Annotated[str, about(enum=PROTOCOLS)] | None = None


class RoutingRule(OtherSite, kw_only=True, omit_defaults=True):
    """Redirects the requests that meet its conditions, `if_prefix` and `if_error`. Leave out a condition
    that you do not need: null is refused."""

    if_prefix: Annotated[str, NOT_NULL] | None = None
    """How the key begins."""
    if_error: Annotated[int, about(minimum=400, maximum=599), NOT_NULL] | None = None
    """The status that the request would get."""
    prefix: str | None = None
    """Replaces `if_prefix` in the key."""
    key: str | None = None
    """Replaces the whole key."""
    status: Annotated[int, about(minimum=301, maximum=399)] | None = None
    """By default 301."""


class Website(Struct, kw_only=True, omit_defaults=True):
    """The website that the S3 port serves from the bucket at BUCKET.SITE-DOMAIN.

    A website gives no rights: visitors get only the objects that everybody may read.
    """

    index: str | None = None
    """The name of the object that stands for its folder, such as index.html."""
    error: str | None = None
    """The key of the object that is sent with 403 and 404."""
    rules: Annotated[list[RoutingRule], _FEW] = field(default_factory=list)
    """The first one that matches decides."""
    redirect_all: OtherSite | None = None
    """Instead of all other fields."""

    def rule_for(self, key: bytes, *errors: int | None) -> RoutingRule | None:
        """The first rule for this key that waits for one of these errors; None stands for no error."""
        if self.redirect_all is not None:
            return RoutingRule(host=self.redirect_all.host, protocol=self.redirect_all.protocol)
        fitting = (one for one in self.rules if key.startswith((one.if_prefix or "").encode()))
        return next((one for one in fitting if one.if_error in errors), None)


async def check(wanted: Website, change: Change) -> str:
    """Return the website as it is stored."""
    if wanted.redirect_all is not None:
        if wanted != Website(redirect_all=wanted.redirect_all) or wanted.redirect_all.host is None:
            raise invalid_argument(
                "a website that redirects all requests names a host, and has no documents or rules"
            )
        _check_place(wanted.redirect_all)
    elif not wanted.index or "/" in wanted.index:
        raise invalid_argument(
            "a website needs an index document: a name without a slash, such as index.html"
        )
    if wanted.error == "":
        raise invalid_argument("the key of the error document is empty; name one, or leave it out")
    _check_keys(wanted.index, wanted.error)
    if len(wanted.rules) > RULES_MOST:
        raise Invalid(f"a website has up to {RULES_MOST} routing rules, not {len(wanted.rules)}")
    read_each("rule", wanted.rules, _check_rule)
    stored = msgspec.json.encode(wanted)
    if len(stored) > BYTES_MOST:
        raise Invalid(f"the rules of a website may take {BYTES_MOST >> 10} KiB; shorten them")
    for number, rule in enumerate(wanted.rules, 1):
        if mistake := _mistake_in(rule):
            # Earlier versions stored such rules. A file of `--apply` may repeat them, or its machine would not start.
            _, rights = await change.objects.rights.judging(change.bucket.name)
            if rule not in load(rights.get(NAME, "{}")).rules:
                raise Invalid(f"rule {number}: {mistake}")
    return stored.decode()


@lru_cache(1000)
def load(text: str) -> Website:
    """Read a stored website."""
    return msgspec.json.decode(text, type=Website)


def _check_rule(rule: RoutingRule) -> None:
    _check_place(rule)
    _check_keys(rule.if_prefix, rule.prefix, rule.key)
    if rule == RoutingRule(if_prefix=rule.if_prefix, if_error=rule.if_error):
        raise Invalid(
            "the redirect of a routing rule is empty; give it a host, protocol, prefix, key or status"
        )
    if rule.prefix is not None and rule.key is not None:
        raise Invalid("a routing rule replaces the prefix or the key, not both")
    if rule.status is not None and not 301 <= rule.status <= 399:
        raise Invalid(f"the status of a redirect is 301 to 399, not {rule.status}")
    if rule.if_error is not None and not 400 <= rule.if_error <= 599:
        raise Invalid(f"the error in the condition of a routing rule is 400 to 599, not {rule.if_error}")


def _mistake_in(rule: RoutingRule) -> str:
    """Why a rule would not do what its author means; "" if it would."""
    condition, target = rule.if_prefix or "", rule.key or rule.prefix or ""
    if re.search("(?i)^/|^https?://|%[0-9a-f]{2}", condition):
        return (
            f"the condition {condition[:80]!r} of a routing rule is compared with keys, not URLs; write it without host,"
            " leading slash and percent-encoding, as in 'old news/'"
        )
    if re.match("(?i)(https?:)?//", target):
        return f"a routing rule replaces a key, and {target[:80]!r} is a URL; give its host and protocol in their own fields"
    return ""


def _check_place(place: OtherSite) -> None:
    if place.protocol not in (None, *PROTOCOLS):
        raise Invalid("the protocol of a redirect is http or https")
    if place.host is not None and not (len(place.host) <= MAX_KEY_BYTES and _HOST.fullmatch(place.host)):
        raise Invalid(f"{place.host[:80]!r} is no host for a redirect; write it as in www.example.org")


def _check_keys(*keys: str | None) -> None:
    if not all(is_one_line(key) and len(key.encode()) <= MAX_KEY_BYTES for key in keys if key):
        raise invalid_argument(
            f"keys in a website's settings have up to {MAX_KEY_BYTES} bytes, and no control characters"
        )
