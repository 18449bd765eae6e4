"""Notifications of a bucket in S3's XML. The HTTP API shows the same rules as JSON (`peer.objects.notifications`).

S3 has three kinds of targets. A webhook of Atoll can be named as any of them: `arn:atoll:sqs::NAME:webhook` in a
QueueConfiguration, with `sns` in a TopicConfiguration, and with `lambda` in a CloudFunctionConfiguration.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from aiohttp import web

from peer.base.documents import read_each
from peer.objects.notifications import FUNCTION, QUEUE, TOPIC, Rule, id_of
from peer.s3.answers import xml_answer
from peer.s3.context import S3Call
from peer.s3.errors import S3Error, bad_argument
from peer.s3.xml import Node, Xml, element

KINDS: Final = {
    "TopicConfiguration": ("Topic", TOPIC),
    "QueueConfiguration": ("Queue", QUEUE),
    "CloudFunctionConfiguration": ("CloudFunction", FUNCTION),
}
"""Element of a rule -> the element in it that names the target, and the service in its ARN."""
_ARN: Final = re.compile("arn:atoll:([a-z]+):[a-z0-9-]*:([a-z0-9-]+):webhook")
UNCHECKED: Final = "x-amz-skip-destination-validation"
"""A header that suppresses test messages. It has no effect, because targets get test messages only from operators."""


def answer(rules: Sequence[Rule]) -> web.Response:
    """GetBucketNotificationConfiguration."""
    return xml_answer("NotificationConfiguration", *map(_written, rules))


async def read(call: S3Call) -> Sequence[Rule]:
    """PutBucketNotificationConfiguration. An empty document removes the rules."""
    asked = await call.read_xml("NotificationConfiguration")
    asked.only(*KINDS, "EventBridgeConfiguration")
    if asked.all("EventBridgeConfiguration"):
        raise S3Error("NotImplemented", "There is no EventBridge here; name a target of Atoll")
    return [rule for name in KINDS for rule in read_each(name, asked.all(name), _read)]


def _read(node: Node) -> Rule:
    """Return the rule in an element whose name is a key of KINDS. A rule without an Id gets one from `id_of`. Raises
    S3Error, Invalid."""
    called, service = KINDS[node.name]
    node.only("Id", called, "Event", "Filter")
    arn = node.need(called).strip()
    match = _ARN.fullmatch(arn)
    if match is None or match[1] != service:
        raise bad_argument(
            called,
            arn[:200],
            f"Unable to validate the following destination configurations: a {called} is like"
            f" arn:atoll:{service}::NAME:webhook, with the name of a target that an operator has allowed",
        )
    prefix, suffix = _filter(node.one("Filter"))
    rule = Rule(
        "", match[2], tuple(event.text.strip() for event in node.all("Event")), prefix, suffix, service
    )
    return rule._replace(id=node.get("Id") or id_of(rule))


def _filter(node: Node | None) -> tuple[str, str]:
    """The prefix and the suffix that keys must have; "" for any. Raises S3Error or Invalid for a malformed Filter."""
    if node is None:
        return "", ""
    node.only("S3Key")
    key = node.one("S3Key")
    found: dict[str, str] = {}
    if key is not None:
        key.only("FilterRule")
        for rule in key.all("FilterRule"):
            rule.only("Name", "Value")
            name = rule.need("Name").strip().lower()
            if name not in ("prefix", "suffix") or name in found:
                raise S3Error("InvalidArgument", "FilterRule.Name is prefix or suffix, each once.")
            found[name] = rule.get("Value") or ""
    return found.get("prefix", ""), found.get("suffix", "")


def _written(rule: Rule) -> Xml:
    """The XML of a rule."""
    name, called = next(
        (name, called) for name, (called, service) in KINDS.items() if service == rule.service
    )
    parts = (("prefix", rule.prefix), ("suffix", rule.suffix))
    filters = [
        element("FilterRule", element("Name", part), element("Value", value))
        for part, value in parts
        if value
    ]
    return element(
        name,
        element("Id", rule.id),
        element(called, f"arn:atoll:{rule.service}::{rule.target}:webhook"),
        *(element("Event", event) for event in rule.events),
        element("Filter", element("S3Key", *filters, "")) if filters else None,
    )
