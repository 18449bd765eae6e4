"""Notifications of a bucket in S3's XML. The HTTP API shows the same rules as JSON (`peer.objects.notifications`).

S3 has three kinds of targets. A webhook of Atoll can be named as any of them: `arn:atoll:sqs::NAME:webhook` in a
QueueConfiguration, with `sns` in a TopicConfiguration, and with `lambda` in a CloudFunctionConfiguration.
"""

import re
from collections.abc import Sequence
from typing import Final

from aiohttp import web

from atoll.base.documents import read_each
from peer.gateway.s3.answers import xml_answer
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.errors import S3Error, bad_argument
from peer.gateway.s3.xml import Node, Xml, element
from peer.objects.notifications import FUNCTION, QUEUE, TOPIC, Rule, id_of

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
    return xml_answer("NotificationConfiguration", *map(_rule_element, rules))


async def read(call: S3Call) -> Sequence[Rule]:
    """PutBucketNotificationConfiguration. An empty document removes the rules."""
    root = await call.read_xml("NotificationConfiguration")
    root.only(*KINDS, "EventBridgeConfiguration")
    if root.all("EventBridgeConfiguration"):
        raise S3Error("NotImplemented", "There is no EventBridge here; name a target of Atoll")
    return [rule for name in KINDS for rule in read_each(name, root.all(name), _parse_rule)]


def _parse_rule(node: Node) -> Rule:
    """Parse one of the KINDS of element. A rule without an Id gets one from `id_of`."""
    target_tag, service = KINDS[node.name]
    node.only("Id", target_tag, "Event", "Filter")
    arn = node.need(target_tag).strip()
    match = _ARN.fullmatch(arn)
    if match is None or match[1] != service:
        raise bad_argument(
            target_tag,
            arn[:200],
            f"Unable to validate the following destination configurations: a {target_tag} is like"
            f" arn:atoll:{service}::NAME:webhook, with the name of a target that an operator has allowed",
        )
    prefix, suffix = _filter(node.one("Filter"))
    rule = Rule(
        "", match[2], tuple(event.text.strip() for event in node.all("Event")), prefix, suffix, service
    )
    return rule._replace(id=node.get("Id") or id_of(rule))


def _filter(node: Node | None) -> tuple[str, str]:
    """Return the prefix and suffix that keys must have; "" for any."""
    if node is None:
        return "", ""
    node.only("S3Key")
    key = node.one("S3Key")
    values: dict[str, str] = {}
    if key is not None:
        key.only("FilterRule")
        for rule in key.all("FilterRule"):
            rule.only("Name", "Value")
            name = rule.need("Name").strip().lower()
            if name not in ("prefix", "suffix") or name in values:
                raise S3Error("InvalidArgument", "FilterRule.Name is prefix or suffix, each once.")
            values[name] = rule.get("Value") or ""
    return values.get("prefix", ""), values.get("suffix", "")


def _rule_element(rule: Rule) -> Xml:
    name, target_tag = next(
        (name, target_tag) for name, (target_tag, service) in KINDS.items() if service == rule.service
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
        element(target_tag, f"arn:atoll:{rule.service}::{rule.target}:webhook"),
        *(element("Event", event) for event in rule.events),
        element("Filter", element("S3Key", *filters, "")) if filters else None,
    )
