"""Lifecycle rules of a bucket in S3's XML. The HTTP API shows the same rules as JSON (`peer.objects.lifecycle.rules`)."""

import re
import string
from typing import Any
from urllib.parse import quote

from aiohttp import web

from atoll.base.documents import read_each
from peer.base.lifecycle_names import s3_names
from peer.gateway.http.headers import http_time
from peer.gateway.s3.answers import xml_answer
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.errors import S3Error
from peer.gateway.s3.xml import Node, Xml, element, malformed
from peer.objects.heads import Head
from peer.objects.lifecycle.rules import SETTING, Lifecycle, copied_rules
from peer.objects.multipart.uploads import begun_us

_MIDNIGHT = re.compile(r"(\d{4}-\d\d-\d\d)(T00:00:00(\.0+)?(Z|\+00:00)?)?")
_UNQUOTED = string.punctuation + " "
_SIZES = {"ObjectSizeGreaterThan": "larger_than", "ObjectSizeLessThan": "smaller_than"}
_PERIODS = {
    "NoncurrentVersionExpiration": (
        "expire_old",
        {"NoncurrentDays": "days", "NewerNoncurrentVersions": "keep"},
    ),
    "AbortIncompleteMultipartUpload": ("abort_uploads", {"DaysAfterInitiation": "days"}),
}
"""Element of a rule -> its field in JSON, and the same for the numbers in it."""
EXPIRATION = "x-amz-expiration"
MIN_TRANSITION_SIZE = "x-amz-transition-default-minimum-object-size"
"""A header for rules that move objects to other storage classes. It is kept and returned, because Terraform waits for
that, but has no effect."""
BY_SIZE, BY_CLASS = "all_storage_classes_128K", "varies_by_storage_class"
"""Its values; the first is the default."""
VARIES = "v"
"""Appended to `Lifecycle.source` if the header's value is BY_CLASS."""
OUTSIDE, INSIDE = "p", "f"
"""Where a rule has its prefix: outside a filter, as old clients write it, or in one. `Lifecycle.source` has a letter for
each rule, so that clients get back the form that they sent."""


def answer(lifecycle: Lifecycle) -> web.Response:
    """GetBucketLifecycleConfiguration."""
    forms = lifecycle.source.ljust(len(lifecycle.rules), INSIDE)
    rules = [
        _rule_element(rule, form) for rule, form in zip(lifecycle.to_map()["rules"], forms, strict=False)
    ]
    return xml_answer("LifecycleConfiguration", *rules)


def headers(lifecycle: Lifecycle) -> dict[str, str]:
    """Echo the MIN_TRANSITION_SIZE header that the client set."""
    return {MIN_TRANSITION_SIZE: BY_CLASS if lifecycle.source.endswith(VARIES) else BY_SIZE}


async def read(call: S3Call) -> Lifecycle:
    """PutBucketLifecycleConfiguration. A rule with a transition is refused (NotImplemented)."""
    smallest = call.headers.get(MIN_TRANSITION_SIZE) or BY_SIZE
    if smallest not in (BY_SIZE, BY_CLASS):
        raise S3Error("InvalidRequest", f"{MIN_TRANSITION_SIZE} is {BY_SIZE} or {BY_CLASS}.")
    root = await call.read_xml("LifecycleConfiguration")
    root.only("Rule")
    rules = read_each("Rule", root.all("Rule"), _read)
    source = "".join(form for _, form in rules) + (VARIES if smallest == BY_CLASS else "")
    with s3_names():
        return Lifecycle.parse({"rules": [rule for rule, _ in rules]}, source)


def expiration(call: S3Call, head: Head) -> dict[str, str]:
    """The header that says when `head` expires, and by which rule. It assumes that `head` is the current version of the
    request's key. Returns {} if no rule applies, or if the bucket's rights lack a copy of the rules (`places.ForUpkeep`)."""
    rules = _visible_rules(call)
    expiry = copied_rules(rules).expiry(call.key, head) if rules else None
    if expiry is None:
        return {}
    return {EXPIRATION: f'expiry-date="{http_time(expiry[0])}", rule-id="{quote(expiry[1])}"'}


def abort_headers(call: S3Call, upload: str) -> dict[str, str]:
    """Like `expiration`, for an unfinished upload of the request's key."""
    rules = _visible_rules(call)
    expiry = copied_rules(rules).upload_expiry(call.key, begun_us(upload)) if rules else None
    if expiry is None:
        return {}
    return {"x-amz-abort-date": http_time(expiry[0]), "x-amz-abort-rule-id": quote(expiry[1], safe=_UNQUOTED)}


def _visible_rules(call: S3Call) -> str:
    # The recipient of a share must learn nothing from outside it (PEOPLE-5).
    return call.permit.rights.get(SETTING, "") if call.permit.share is None else ""


# --- reading


def _read(node: Node) -> tuple[dict[str, Any], str]:
    """Return a rule as `Lifecycle.parse` takes it, and where its prefix is (OUTSIDE or INSIDE). Transitions get 501."""
    for name in ("Transition", "NoncurrentVersionTransition"):
        if transitions := node.all(name):
            for transition in transitions:
                _date(transition)
            message = (
                f"Atoll does not implement {name}: storage classes are only labels. Remove it from the rule."
            )
            raise S3Error("NotImplemented", message)
    node.only("ID", "Status", "Prefix", "Filter", "Expiration", *_PERIODS)
    status = node.need("Status")
    if status not in ("Enabled", "Disabled"):
        raise malformed("a rule's Status is Enabled or Disabled")
    rule: dict[str, Any] = {"enabled": status == "Enabled"}
    if identity := node.get("ID"):
        rule["id"] = identity
    filter_, prefix = node.one("Filter"), node.get("Prefix")
    if filter_ is not None and prefix is not None:
        raise malformed("a rule has a Filter or a Prefix, not both")
    conditions = {"prefix": prefix} if prefix else {} if filter_ is None else _conditions(filter_)
    if conditions:
        rule["filter"] = conditions
    if (expiration := node.one("Expiration")) is not None:
        _read_expiration(expiration, rule)
    for name, (field, numbers) in _PERIODS.items():
        if (period := node.one(name)) is not None:
            period.only(*numbers)
            rule[field] = _numbers(period, numbers)
    return rule, OUTSIDE if prefix is not None else INSIDE


def _conditions(node: Node) -> dict[str, Any]:
    """Return the conditions in a Filter, or in the And within it."""
    if (conjunction := node.one("And")) is not None:
        node.only("And")
        node = conjunction
    node.only("Prefix", "Tag", *_SIZES)
    conditions: dict[str, Any] = _numbers(node, _SIZES)
    if prefix := node.get("Prefix"):
        conditions["prefix"] = prefix
    for tag in node.all("Tag"):
        tag.only("Key", "Value")
    if tags := {tag.need("Key"): tag.need("Value") for tag in node.all("Tag")}:
        if len(tags) < len(node.all("Tag")):
            raise S3Error("InvalidRequest", "each Tag of a Filter needs a different Key.")
        conditions["tags"] = tags
    return conditions


def _read_expiration(node: Node, rule: dict[str, Any]) -> None:
    node.only("Days", "Date", "ExpiredObjectDeleteMarker")
    expire: dict[str, Any] = _numbers(node, {"Days": "days"})
    if (date := _date(node)) is not None:
        expire["date"] = date
    if expire:
        rule["expire"] = expire
    if (markers := node.get("ExpiredObjectDeleteMarker")) is not None:
        if markers not in ("true", "false"):
            raise malformed("ExpiredObjectDeleteMarker is true or false")
        rule["expire_markers"] = markers == "true"


def _date(node: Node) -> str | None:
    """The Date in an element, as YYYY-MM-DD; None if there is none. Raises S3Error unless it is at midnight UTC."""
    date = node.get("Date")
    midnight = None if date is None else _MIDNIGHT.fullmatch(date.strip())
    if date is not None and midnight is None:
        raise S3Error("InvalidArgument", f"{node.name}.Date is at midnight UTC, as in 2027-01-31T00:00:00Z.")
    return None if midnight is None else midnight[1]


def _numbers(node: Node, names: dict[str, str]) -> dict[str, int]:
    """Parse the integer children of `node` that are present. `names` maps each child's name to its key in the result."""
    numbers = {}
    for name, field in names.items():
        text = node.get(name)
        if text is None:
            continue
        text = text.strip()
        if not (text.isascii() and text.isdigit() and len(text) <= 18):
            raise malformed(f"{node.name}.{name} is a whole number without a sign, not {text[:80]!r}")
        numbers[field] = int(text)
    return numbers


# --- writing


def _rule_element(rule: dict[str, Any], form: str) -> Xml:
    """The XML of a rule. With the `form` INSIDE it has a Filter, with OUTSIDE only a Prefix."""
    conditions = rule.get("filter") or {}
    expire = rule.get("expire") or {}
    date = expire.get("date")
    expiration = [
        element("Days", expire.get("days")),
        element("Date", date and f"{date}T00:00:00.000Z"),
        element("ExpiredObjectDeleteMarker", rule.get("expire_markers")),
    ]
    return element(
        "Rule",
        element("ID", rule["id"]),
        _filter_element(conditions) if form == INSIDE else element("Prefix", conditions.get("prefix", "")),
        element("Status", "Enabled" if rule["enabled"] else "Disabled"),
        element("Expiration", *expiration) if expire or rule.get("expire_markers") else None,
        *(
            _period_element(name, numbers, rule.get(field) or {})
            for name, (field, numbers) in _PERIODS.items()
        ),
    )


def _period_element(name: str, numbers: dict[str, str], given: dict[str, Any]) -> Xml | None:
    """Return an element of _PERIODS; None if it has no numbers."""
    inner = [element(inner, given[field]) for inner, field in numbers.items() if given.get(field) is not None]
    return element(name, *inner, "") if inner else None


def _filter_element(conditions: dict[str, Any]) -> Xml:
    parts = [
        element("Tag", element("Key", key), element("Value", value))
        for key, value in conditions.get("tags", {}).items()
    ]
    parts += [element(name, conditions[field]) for name, field in _SIZES.items() if field in conditions]
    if "prefix" in conditions or not parts:
        parts.insert(0, element("Prefix", conditions.get("prefix", "")))
    return element("Filter", element("And", *parts) if len(parts) > 1 else parts[0])
