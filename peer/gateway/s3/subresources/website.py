"""The XML of a bucket's website. `site` serves it."""

import re

from aiohttp import web

from atoll.base.documents import read_each
from atoll.errors import Invalid
from peer.gateway.s3.answers import xml_answer
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.xml import Node, Xml, element, malformed
from peer.services.bucketsettings.website import OtherSite, RoutingRule, Website

_TARGET = {"HostName": "host", "Protocol": "protocol"}
"""XML element -> field name. The next two tables have the same form."""
_CONDITION = {"KeyPrefixEquals": "if_prefix", "HttpErrorCodeReturnedEquals": "if_error"}
_REDIRECT = _TARGET | {
    "ReplaceKeyPrefixWith": "prefix",
    "ReplaceKeyWith": "key",
    "HttpRedirectCode": "status",
}


def answer(site: Website) -> web.Response:
    """GetBucketWebsite."""
    rules = [
        element(
            "RoutingRule",
            _fields_element("Condition", rule, _CONDITION),
            _fields_element("Redirect", rule, _REDIRECT),
        )
        for rule in site.rules
    ]
    return xml_answer(
        "WebsiteConfiguration",
        _fields_element("RedirectAllRequestsTo", site.redirect_all or OtherSite(), _TARGET),
        _fields_element("IndexDocument", site, {"Suffix": "index"}),
        _fields_element("ErrorDocument", site, {"Key": "error"}),
        element("RoutingRules", *rules) if rules else None,
    )


def _fields_element(name: str, value: object, fields: dict[str, str]) -> Xml | None:
    inner = [element(child, getattr(value, field)) for child, field in fields.items()]
    return element(name, *inner) if any(inner) else None


async def read(call: S3Call) -> Website:
    """PutBucketWebsite."""
    root = await call.read_xml("WebsiteConfiguration")
    root.only("RedirectAllRequestsTo", "IndexDocument", "ErrorDocument", "RoutingRules")
    site = Website(
        index=_nested_text(root, "IndexDocument", "Suffix"), error=_nested_text(root, "ErrorDocument", "Key")
    )
    if (target := root.one("RedirectAllRequestsTo")) is not None:
        target.only(*_TARGET)
        site.redirect_all = OtherSite(host=target.need("HostName"), protocol=target.get("Protocol"))
    if (rules := root.one("RoutingRules")) is not None:
        rules.only("RoutingRule")
        site.rules = read_each("Rule", rules.all("RoutingRule"), _rule)
        if not site.rules:
            raise malformed("RoutingRules lacks RoutingRule")
    return site


def _nested_text(parent: Node, name: str, child: str) -> str | None:
    if (node := parent.one(name)) is None:
        return None
    node.only(child)
    return node.need(child)


def _rule(node: Node) -> RoutingRule:
    node.only("Condition", "Redirect")
    if node.one("Redirect") is None:
        raise malformed("RoutingRule lacks Redirect")
    rule = RoutingRule()
    for name, fields in (("Condition", _CONDITION), ("Redirect", _REDIRECT)):
        if (part := node.one(name)) is None:
            continue
        part.only(*fields)
        given = {child: text for child in fields if (text := part.get(child)) is not None}
        if not given:
            raise Invalid(f"{name} of a routing rule is empty; give it {' or '.join(fields)}")
        for child, text in given.items():
            setattr(rule, fields[child], _status(child, text) if child.startswith("Http") else text)
    return rule


def _status(name: str, text: str) -> int:
    if not re.fullmatch("[0-9]{3}", text):
        raise Invalid(f"{name} is an HTTP status of three digits, not {text[:80]!r}")
    return int(text)
