"""Targets for documents: the reader, the API's bodies, policies, S3's XML."""

import base64
import json
import re
import tomllib
from fnmatch import fnmatchcase
from functools import cache
from itertools import pairwise
from types import SimpleNamespace
from typing import Any
from xml.etree import ElementTree

import msgspec

from atoll.base.documents import MAX_DEPTH, MAX_VALUES, RepeatedKey, parse_json, parse_toml
from peer.gateway.api.arguments import decode
from peer.gateway.s3 import bulk, forms, multipart, xml
from peer.gateway.s3.subresources import acls
from peer.gateway.s3.subresources.settings import FORMS
from peer.identity.access import identity, policy
from peer.objects import heads, notifications
from peer.services.bucketsettings import policies as bucket_policies
from peer.services.bucketsettings import table
from tests.support.fuzz.target import attempt, finish, refused, target


def _depth(value: Any) -> int:
    if not isinstance(value, dict | list):
        return 0
    return 1 + max(map(_depth, value.values() if isinstance(value, dict) else value), default=0)


def _reference(text: str) -> tuple[set[str], int] | None:
    """The repeated keys and the depth of JSON; None if it is none."""
    repeated = set()

    def values(pairs: list[tuple[str, Any]]) -> list[Any]:
        keys = sorted(key for key, _ in pairs)
        repeated.update(key for key, following in pairwise(keys) if key == following)
        return [value for _, value in pairs]

    try:
        return repeated, _depth(json.loads(text, object_pairs_hook=values, parse_constant=int))
    except ValueError, RecursionError:
        return None


@target(
    1 << 20,
    [
        r'{"a": [1, 2.5e3, null, {"a": "\"{[\\", "b": {}}], "b": "x", "\u0063": true}',
        "[" * MAX_DEPTH + "1" + "]" * MAX_DEPTH,
        '[a.b]\nc = [1, {d = "e"}]\nf.g = """\nh"""\n[[i]]\nj = 2027-01-01\n',
    ],
)
def reader(data: bytes) -> None:
    attempt(parse_json, data, "it")
    text = data.decode(errors="replace")
    result, expected = attempt(parse_json, text, "it"), _reference(text)
    if len(text) > MAX_VALUES:
        return
    if expected is None or expected[1] > MAX_DEPTH:
        assert refused(result)
    elif expected[0]:
        assert isinstance(result, RepeatedKey) and any(repr(key[:80]) in str(result) for key in expected[0])
    else:
        assert result == json.loads(text)
    if not refused(result := attempt(parse_toml, text, "it")):
        assert repr(result) == repr(tomllib.loads(text)) and _depth(result) <= MAX_DEPTH


# --- settings, as JSON and as XML

SETTINGS = {
    "lifecycle": """{"rules": [{"id": "a", "filter": {"prefix": "p", "tags": {"k": "v"}, "larger_than": 1},
        "expire": {"date": "2027-01-31"}, "expire_old": {"days": 2, "keep": 1}}, {"expire": {"days": 1}},
        {"enabled": false, "expire_markers": true, "abort_uploads": {"days": 3}}]}""",
    "cors": """{"rules": [{"origins": ["*"], "methods": ["PUT"]}, {"id": "a", "origins": ["http://*.a", "b"],
        "methods": ["GET"], "headers": ["*"], "exposed": ["e"], "max_age_s": 5}]}""",
    "website": """{"index": "i", "error": "e", "rules": [{"key": "k"},
        {"if_prefix": "a", "if_error": 404, "host": "h", "protocol": "http", "prefix": "b", "status": 302}]}""",
    "notifications": """{"rules": [{"target": "t", "events": ["s3:ObjectCreated:*"], "prefix": "a", "suffix": "b"},
        {"id": "i", "target": "t", "events": ["s3:ObjectRemoved:*"]}]}""",
    "tagging": '{"tags": {"a": "b", "c": ""}}',
    "lock": '{"mode": "governance", "days": 1}',
    "versioning": '{"versioning": "enabled"}',
    "public-access-block": '{"block_public_acls": true}',
}
_FORMS = {form.setting.name: form for form in FORMS if form.setting.name in SETTINGS}
_CHANGE: Any = SimpleNamespace(bucket=SimpleNamespace(versioning=heads.ENABLED))
_LISTS = {
    "Delete": ("Object", bulk._parse_deletion, '<Key>k</Key><VersionId>null</VersionId><ETag>"e"</ETag>'),
    "Complete": (
        "Part",
        multipart._parse_part,
        "<PartNumber>1</PartNumber><ETag>e</ETag><ChecksumCRC32>c</ChecksumCRC32>",
    ),
    "List": ("Grant", acls._parse_grant, "<Grantee><URI>u</URI></Grantee><Permission>READ</Permission>"),
}
_REPEATABLE = re.compile(r"\w*Rule|Tag|Allowed\w+|ExposeHeader|Event|\w+Configuration")


def _stored(name: str, value: Any) -> Any:
    """The value after its check and a way to the disk and back."""
    setting = _FORMS[name].setting
    if setting is table.NOTIFICATIONS:  # the rest of its check needs a cluster
        notifications.check(value)
        return setting.load(notifications.stored(value))
    stored = finish(setting.check(value, _CHANGE))
    return setting.load(stored.encode() if setting is table.LIFECYCLE else stored)


def _from_json(name: str, data: bytes) -> Any:
    setting, document = _FORMS[name].setting, parse_json(data, "it")
    return _stored(
        name, setting.json.parse(document) if setting.json else decode(document, setting.type, "it")
    )


def _to_json(name: str, value: Any) -> bytes:
    own = _FORMS[name].setting.json
    return msgspec.json.encode(own.show(value) if own else value, order="sorted")


def _from_xml(name: str, data: bytes) -> Any:
    async def read_xml(root: str) -> xml.Node:
        return xml.read(data, root)

    return _stored(name, finish(_FORMS[name].read(SimpleNamespace(read_xml=read_xml, headers={}))))


@cache
def _example(name: str) -> bytes:
    return _FORMS[name].answer(_from_json(name, SETTINGS[name].encode())).body


@target(1 << 20, [f"{name} {text}" for name, text in SETTINGS.items()])
def settings(data: bytes) -> None:
    """What is accepted can be stored, shown on both ports, and set again as it is shown."""
    word, _, body = data.partition(b" ")
    name = word.decode(errors="replace")
    if name in _FORMS and not refused(value := attempt(_from_json, name, body)):
        shown = _to_json(name, value)
        ElementTree.fromstring(_FORMS[name].answer(value).body)
        assert _to_json(name, _from_json(name, shown)) == shown


_ROOTS = {re.findall(rb"<(\w+)", _example(name))[0].decode(): name for name in _FORMS}


@target(
    xml.MAX_BYTES,
    [
        *map(_example, _FORMS),
        *(f"<{root}><{tag}>{text}</{tag}></{root}>" for root, (tag, _, text) in _LISTS.items()),
    ],
)
def s3_xml(data: bytes) -> None:
    """An accepted setting survives a round trip, and has no text or repeated element that was passed over."""
    first = re.search(rb"<(\w+)", data)
    root = first[1].decode() if first else ""
    if root in _LISTS:
        tag, read, _ = _LISTS[root]
        attempt(lambda: [read(node) for node in xml.read(data, root).all(tag)])
    elif (name := _ROOTS.get(root)) and not refused(value := attempt(_from_xml, name, data)):
        assert _to_json(name, _from_xml(name, _FORMS[name].answer(value).body)) == _to_json(name, value)
        for element in xml.read(data, root)._element.iter():
            names = [child.tag.rpartition(":")[2] for child in element]
            single = [name for name in names if not _REPEATABLE.fullmatch(name)]
            assert len(single) == len(set(single))
            assert not ((names or element.tag == "Filter") and (element.text or "").strip())


# --- policies

_CONDITIONS = (
    "{}",
    '{"StringLike": {"aws:Referer": ["a*", "b?"]}, "NotIpAddress": {"aws:SourceIp": "10.0.0.0/8"}}',
    '{"IpAddress": {"aws:SourceIp": "fc00::/7"}, "DateLessThan": {"aws:CurrentTime": "2027-01-01T00:00:00Z"}}',
    '{"NumericEqualsIfExists": {"s3:max-keys": 5}, "Bool": {"aws:SecureTransport": true}, "Null": {"s3:prefix": "true"}}',
    '{"ForAnyValue:StringEquals": {"s3:x-amz-copy-source": "b/%41"}, "BinaryEquals": {"aws:UserAgent": "YQ=="}}',
)
_POLICIES = [
    f"""{{"Version": "2012-10-17", "Statement": [{{"Effect": "Deny", {who} "Action": "s3:Put*",
    "NotResource": "arn:aws:s3:::b/{folder}/*"}}, {{"Sid": "s", "Effect": "Allow", {who} "Condition": {condition},
    "Action": ["s3:GetObject", "s3:*"], "Resource": ["arn:aws:s3:::b", "arn:aws:s3:::b/*a?b*"]}}]}}"""
    for who, folder in (
        ('"Principal": "*",', "a"),
        ('"Principal": {"AWS": ["ann"]},', "a"),
        ("", "${aws:username}"),
    )
    for condition in _CONDITIONS
]
_FORM = """{"expiration": "2099-01-01T00:00:00.000Z", "conditions": [{"bucket": "b"}, ["starts-with", "$key", "a"],
    ["starts-with", "$Content-Type", "a"], ["content-length-range", 1, "10"]]}"""


def _listed(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


def _verdict(statements: list[dict[str, Any]], action: str, resource: str) -> str | None:
    """The reference, for statements about everybody and without conditions."""

    def fits(statement: dict[str, Any], field: str, text: str, fold: Any) -> bool:
        patterns = _listed(statement.get(field) or statement[f"Not{field}"])
        return any(fnmatchcase(fold(text), fold(one).replace("[", "[[]")) for one in patterns) == (
            field in statement
        )

    effects = {
        one["Effect"]
        for one in statements
        if fits(one, "Action", action, str.lower) and fits(one, "Resource", policy.ARN + resource, str)
    }
    return max(effects, default=None)  # Deny sorts last


def _of_bucket(text: str) -> policy.Policy:
    policy.check_json(text)
    return bucket_policies.checked(text, "b")


@target(policy.MAX_BYTES, [*_POLICIES, _FORM])
def policies(data: bytes) -> None:
    text = data.decode(errors="replace")
    fields = {
        "policy": base64.b64encode(text.encode()).decode(),
        "bucket": "b",
        "key": "a",
        "content-type": "a,ab",
    }
    of_bucket, of_user = attempt(_of_bucket, text), attempt(identity.check_policy, text)
    if all(map(refused, (of_bucket, of_user, attempt(forms.check_policy, fields, 0.0)))):
        return
    expected = _reference(text.removeprefix("\ufeff"))
    assert expected and not expected[0]
    if not refused(of_user):
        attempt(identity.warning_about, text).encode()
        identity.account_denials(text, "name")
    if not refused(of_bucket):
        statements = _listed(json.loads(text)["Statement"])
        plain = text.isascii() and all(
            one.get("Principal") == "*" and not one.get("Condition") for one in statements
        )
        for action in ("s3:GetObject", "s3:PutObject"):
            for resource, fact in (("b/a/b", "10.0.0.1"), ("b/aab", None), ("b/xa/b", "5"), ("b/ab", "é")):
                asked = policy.RequestedAction(
                    action, resource, frozenset(["ann"]), lambda _, fact=fact: fact
                )
                verdict = of_bucket.judge(asked)
                assert not plain or verdict == _verdict(statements, action, resource)
