"""Bucket policies as documents: what they allow and deny, and which ones are refused."""

import json
import re
import time
from contextlib import nullcontext
from typing import Any

import pytest

from peer.gateway.s3.routes import BUCKET, OBJECT, SERVICE
from peer.identity.access.policy import (
    ALLOW,
    DENY,
    MAX_BYTES,
    ON_OBJECTS,
    Pattern,
    Policy,
    PolicyError,
    RequestedAction,
    check_actions,
    names_in,
)
from peer.identity.access.public import public_of
from peer.identity.access.rules import POLICY

ANN, HER_TENANT = "t1/ann", "t1"
TAG = "s3_existingobjecttag__"


def policy(*statements: dict[str, Any], principals: dict[str, str] | None = None) -> Policy:
    """A policy of the bucket `box`, whose statements are about everybody and s3:GetObject unless they say otherwise."""
    usual = {"Principal": "*", "Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::box/*"}
    told = []
    for one in statements:
        negated = {name.removeprefix("Not") for name in one if name.startswith("Not")}
        told.append({name: value for name, value in usual.items() if name not in negated} | one)
    return Policy.parse(json.dumps({"Version": "2012-10-17", "Statement": told}), "box", principals or {})


def judge(
    found: Policy, action: str = "s3:GetObject", resource: str = "box/a", *who: str, **facts: str
) -> str | None:
    """What the policy decides. `facts` are its condition keys: `aws_SourceIp` stands for aws:SourceIp."""
    given = {name.replace("_", ":", 1).replace("__", "/"): value for name, value in facts.items()}
    return found.judge(RequestedAction(action, resource, frozenset(who), given.get))


def test_wildcards_match_as_in_s3_without_exponential_backtracking() -> None:
    """Goal: stars and question marks mean what they mean in S3, and no pattern takes long."""
    for text, fits, fails in (
        ("box/*", ("box/", "box/a\nb"), ("box", "xbox/a")),
        ("*/a?c*e", ("x/abce", "x/abc/e", "b/a/axcye"), ("x/ace", "x/abc")),
        ("ab*ba", ("abba", "abxba"), ("aba",)),
        ("a.b", ("a.b",), ("axb",)),
    ):
        pattern = Pattern(text)
        assert all(pattern.matches(one) for one in fits) and not any(pattern.matches(one) for one in fails)
    assert not Pattern("*a" * 500 + "b").matches("a" * 1024), "some readers of patterns need years for this"


def test_deny_wins_and_a_statement_applies_only_to_its_principals_and_actions() -> None:
    """Goal: a denial wins over any permission, and a statement applies only to the principals and actions it names."""
    open_but_one = policy({}, {"Effect": "Deny", "Resource": ["arn:aws:s3:::box/secret/*"]})
    assert judge(open_but_one) == ALLOW
    assert judge(open_but_one, resource="box/secret/a") == DENY
    assert judge(open_but_one, "s3:PutObject") is None
    for_ann = policy(
        {"Principal": {"AWS": ["arn:aws:iam::hers:user/ann"]}}, principals={"arn:aws:iam::hers:user/ann": ANN}
    )
    assert judge(for_ann, "s3:getobject", "box/a", ANN, HER_TENANT) == ALLOW
    assert judge(for_ann) is None and judge(for_ann, "s3:GetObject", "box/a", "t2") is None
    but_ann = policy(
        {"Effect": "Deny", "NotPrincipal": {"AWS": "ann"}, "NotAction": "s3:Get*"}, principals={"ann": ANN}
    )
    assert judge(but_ann, "s3:PutObject") == DENY
    assert judge(but_ann) is None and judge(but_ann, "s3:PutObject", "box/a", ANN) is None
    assert for_ann.is_public is False and open_but_one.is_public is True


@pytest.mark.parametrize(
    ("condition", "fits", "fails"),
    [
        ({"StringLike": {"aws:Referer": ["http://a/*", "http://b/*"]}}, {"aws_referer": "http://b/x"}, {}),
        ({"StringNotEquals": {"s3:prefix": "a"}}, {}, {"s3_prefix": "a"}),
        ({"StringEqualsIfExists": {"s3:prefix": "a"}}, {}, {"s3_prefix": "b"}),
        ({"IpAddress": {"aws:SourceIp": "10.0.0.0/8"}}, {"aws_sourceip": "10.1.2.3"}, {"aws_sourceip": "::1"}),
        ({"Bool": {"aws:SecureTransport": False}}, {"aws_securetransport": "false"}, {"aws_securetransport": "true"}),
        ({"NumericLessThanEquals": {"s3:max-keys": 10}}, {"s3_max-keys": "10"}, {"s3_max-keys": "x"}),
        ({"DateLessThan": {"aws:EpochTime": "2027-01-01"}}, {"aws_epochtime": "1.5"}, {"aws_epochtime": "9999999999"}),
        ({"Null": {"s3:x-amz-acl": "true"}}, {}, {"s3_x-amz-acl": "private"}),
        ({"StringEquals": {"s3:ExistingObjectTag/Of": "me"}}, {f"{TAG}Of": "me"}, {f"{TAG}of": "me"}),
    ],
)  # fmt: skip
def test_a_statement_applies_only_if_its_condition_holds(
    condition: dict[str, Any], fits: dict[str, str], fails: dict[str, str]
) -> None:
    """Goal: a statement applies when its condition holds, and does not when it fails, for each kind of condition."""
    found = policy({"Condition": condition})
    assert judge(found, **fits) == ALLOW  # type: ignore[arg-type]
    assert judge(found, **fails) is None  # type: ignore[arg-type]


def test_keys_that_a_star_in_the_name_of_the_bucket_opens_are_shown_as_public() -> None:
    opening = {"Principal": "*", "Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::b*/a"}
    assert judge(policy(opening), resource="box/private/a") == ALLOW
    public = public_of({POLICY: json.dumps({"Statement": [opening]})}, "box")
    assert public is not None and public.read == ["*/a", "a"]


def test_a_policy_limited_to_a_narrow_source_network_is_not_public() -> None:
    """Goal: a policy for a private network is not public, one for every address is, as in S3."""
    networks = {"10.0.0.0/8": False, "0.0.0.0/0": True, "128.0.0.0/1": True, "0.0.0.0/0.0.0.0": True}
    networks |= {"2001:db8::/32": False, "fd00::/8": False, "2000::/3": True}
    assert policy({"Condition": {"IpAddress": {"aws:Referer": "10.0.0.0/8"}}}).is_public, (
        "any client can claim that"
    )
    for network, public in networks.items():
        assert policy({"Condition": {"IpAddress": {"aws:SourceIp": network}}}).is_public is public


@pytest.mark.parametrize(
    ("statement", "code"),
    [
        ({"Effect": "allow"}, "MalformedPolicy"),
        ({"Action": "GetObject"}, "MalformedPolicy"),
        ({"Resource": "arn:aws:s3:::other/*"}, "MalformedPolicy"),
        ({"Principal": {"AWS": []}}, "MalformedPolicy"),
        ({"Prinzipal": "*"}, "MalformedPolicy"),
        ({"NotPrincipal": {"AWS": "ann"}}, "MalformedPolicy"),
        ({"Condition": {"IpAddress": {"aws:SourceIp": "10"}}}, "MalformedPolicy"),
        ({"Condition": {"StringEquals": {"aws:SourceVpc": "v"}}}, "NotImplemented"),
        ({"Condition": {"ForSomeValues:StringEquals": {"s3:prefix": "v"}}}, "NotImplemented"),
        ({"Resource": "arn:aws:s3:::box/${aws:username}/*"}, "NotImplemented"),
    ],
)
def test_a_policy_with_a_malformed_or_unsupported_part_is_refused(
    statement: dict[str, Any], code: str
) -> None:
    """Goal: a policy with a part that Atoll does not understand is refused, not applied without that part."""
    with pytest.raises(PolicyError) as refused:
        policy(statement)
    assert refused.value.code == code


def test_a_misspelt_action_is_refused_by_name() -> None:
    """Goal: a misspelt action is refused by name, since it would never apply; every action that Atoll checks is known."""
    asked = {
        operation.action.policy_name(None)
        for table in (SERVICE, BUCKET, OBJECT)
        for operation in table
        if operation.action
    }
    check_actions(json.dumps({"Statement": {"Action": [*asked, "s3:get*", "s3:*", "*"]}}))
    for action in ("s3:GetObjct", "s3:Gett*"):
        with pytest.raises(PolicyError, match=re.escape(action)):
            check_actions(json.dumps({"Statement": [{"NotAction": action}]}))


@pytest.mark.parametrize(
    "text", ["", "[]", "{}", "[" * 20_000, '{"Statement": []}', '{"Statement": ["a"]}', "{" * 30_000]
)
def test_a_malformed_document_raises_an_s3_error(text: str) -> None:
    """Goal: a malformed policy is answered with an S3 error, however deeply it is nested."""
    with pytest.raises(PolicyError):
        names_in(text)


PREFIX = {"s3:prefix": "secret/*"}


@pytest.mark.parametrize(
    ("statement", "applies"),
    [
        ({"Resource": "box"}, False),
        ({"Resource": "box/"}, False),
        ({"Resource": "b*x"}, False),
        ({"Resource": "box*"}, True),
        ({"Resource": "*"}, True),
        ({"Resource": "box/a"}, True),
        ({"Action": "s3:ListBucket", "Resource": "box/*"}, False),
        ({"Action": "s3:ListBucket", "Resource": "b*"}, True),
        ({"Action": ["s3:GetObject", "s3:ListBucket"], "Resource": "box/*"}, False),
        ({"Action": ["s3:GetObject", "s3:ListBucket"], "Resource": "box"}, False),
        ({"Action": "s3:DeleteObject*", "Resource": "box"}, False),
        ({"Action": "s3:BypassGovernanceRetention", "Resource": "box"}, False),
        ({"Action": "s3:Get*", "Resource": "box"}, True),
        ({"Action": "s3:*", "Resource": "box/*"}, True),
        ({"NotAction": "s3:GetObject", "Resource": "box"}, True),
        ({"NotAction": "s3:*", "Resource": "*"}, False),
        ({"NotResource": "box/*"}, False),
        ({"NotResource": "box/open/*"}, True),
        ({"Action": "s3:ListBucket", "NotResource": "box"}, False),
        ({"Action": "s3:ListBucket", "NotResource": "box/*"}, True),
        ({"Resource": "box/*", "Condition": {"StringLike": PREFIX}}, False),
        ({"Action": "s3:*", "Resource": "box/*", "Condition": {"StringLike": PREFIX}}, False),
        ({"Action": "s3:List*", "Resource": "box", "Condition": {"StringLike": PREFIX}}, True),
        ({"Resource": "box/*", "Condition": {"StringLikeIfExists": PREFIX}}, True),
    ],
)
def test_each_action_of_a_new_statement_needs_a_resource_of_its_kind(
    statement: dict[str, Any], applies: bool
) -> None:
    """Goal: a statement that can never apply to one of its actions is found, also with wildcards and negations."""
    named = {name: f"arn:aws:s3:::{value}" for name, value in statement.items() if "Resource" in name}
    (parsed,) = policy(statement | named).statements
    with nullcontext() if applies else pytest.raises(PolicyError, match="not apply"):
        parsed.check_applies("box")


def test_the_actions_of_operations_have_the_kind_of_their_resource() -> None:
    """Goal: no policy that would work is refused because an action is taken for one of the other kind."""
    for table in (BUCKET, OBJECT):
        for action in filter(None, {operation.action for operation in table}):
            assert (action.policy_name(None).lower() in ON_OBJECTS) == (table is OBJECT), action


def test_the_parts_of_a_pattern_match_in_their_order() -> None:
    assert not Pattern("a*b*c").matches("xbc") and not Pattern("ab*b*c").matches("abc")


@pytest.mark.parametrize(
    ("condition", "found", "holds"),
    [
        ({"DateEquals": {"aws:CurrentTime": "1970-01-01T02:00:00+02:00"}}, "0", True),
        ({"DateEquals": {"aws:CurrentTime": "1970-01-01T00:00:00"}}, "0", True),
        ({"IpAddress": {"aws:SourceIp": "10.1.2.3/8"}}, "10.9.9.9", True),
        ({"StringEquals": {"aws:Referer": True}}, "true", True),
        ({"StringEquals": {"aws:Referer": "Red"}}, "red", False),
        ({"StringLike": {"s3:x-amz-copy-source": "/box/%61 b=/*"}}, "box/a%20b=/c", True),
        ({"StringEquals": {"s3:x-amz-copy-source": "box/\ud800/"}}, "box/%ED%A0%80/", True),
    ],
)
def test_values_of_conditions_are_read_as_s3_reads_them(
    condition: dict[str, Any], found: str, holds: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked = RequestedAction("s3:GetObject", "box/a", frozenset(), lambda _: found)
    with monkeypatch.context() as patched:
        patched.setenv("TZ", "EAST-9")
        time.tzset()
        said = policy({"Condition": condition}).judge(asked)
    time.tzset()
    assert (said == ALLOW) == holds


def test_a_policy_knows_what_its_conditions_ask_for() -> None:
    for key, kept, tags, headers in (
        ("s3:ExistingObjectTag/A/b", "s3:existingobjecttag/A/b", True, False),
        ("s3:RequestObjectTag/a", "s3:requestobjecttag/a", False, True),
        ("s3:X-Amz-Acl", "s3:x-amz-acl", False, True),
        ("aws:Referer", "aws:referer", False, False),
    ):
        found = policy({"Condition": {"Null": {key: True}}})
        assert (found.keys, found.needs_tags, found.needs_headers) == ({kept}, tags, headers)


STATEMENT = {"Sid": "a", "Effect": "Deny", "Principal": "*", "Action": "S3:*", "Resource": "arn:aws:s3:::box"}


def test_a_policy_may_have_the_optional_fields_and_the_full_length() -> None:
    principals = {"CanonicalUser": "abc", "AWS": ["ann", "*"]}
    for version in ({}, {"Version": "2008-10-17"}):
        text = json.dumps({"Id": "a", **version, "Statement": STATEMENT | {"Principal": principals}})
        assert Policy.parse(text.ljust(MAX_BYTES), "box", {}).statements and names_in(text) == {"abc", "ann"}
    with pytest.raises(PolicyError, match=f"up to {MAX_BYTES} bytes"):
        Policy.parse(text.ljust(MAX_BYTES + 1), "box", {})


@pytest.mark.parametrize(
    ("document", "statement", "status", "says"),
    [
        ({"Version": "2020-01-01"}, {}, 400, "valid version"),
        ({"Statement": []}, {}, 400, "field Statement"),
        ({"Other": 1}, {}, 400, "Unknown field Other"),
        ({}, {"Effect": "deny"}, 400, "Invalid effect"),
        ({}, {"Principal": "ann"}, 400, "Invalid principal"),
        ({}, {"Principal": {}}, 400, "Invalid principal"),
        ({}, {"Principal": {"AWS": [""]}}, 400, "invalid principal"),
        ({}, {"NotPrincipal": "*"}, 400, "field Principal"),
        ({}, {"Principal": {"Service": "a"}}, 501, "of the kind Service"),
        ({}, {"Action": [1]}, 400, "invalid action"),
        ({}, {"Action": "kms:*"}, 400, "invalid action"),
        ({}, {"NotAction": "*"}, 400, "field Action"),
        ({}, {"Resource": "box"}, 400, "box is not in the bucket"),
        ({}, {"Resource": "arn:aws:s3:::box/${a}"}, 501, "policy variables"),
        ({}, {"Condition": {"Bool": "true"}}, 400, "invalid conditions"),
        ({}, {"Condition": {"Null": {"s3:prefix": [None]}}}, 400, "invalid values of s3:prefix"),
        ({}, {"Condition": {"Null": {"s3:prefix": []}}}, 400, "invalid values of s3:prefix"),
        ({}, {"Condition": {"Null": {"s3:prefix": "so"}}}, 400, "condition Null of s3:prefix"),
        ({}, {"Condition": {"Null": {"s3:prefix": "${a}"}}}, 501, "policy variables"),
        ({}, {"Condition": {"Null": {"s3:other": True}}}, 501, "condition key s3:other"),
        ({}, {"Condition": {"ArnNear": {"s3:prefix": "a"}}}, 501, "condition operator ArnNear"),
    ],
)
def test_a_refused_policy_is_told_what_is_wrong(
    document: dict[str, Any], statement: dict[str, Any], status: int, says: str
) -> None:
    with pytest.raises(PolicyError, match=says) as refused:
        Policy.parse(json.dumps({"Statement": STATEMENT | statement} | document), "box", {})
    assert refused.value.status == status


def test_a_statement_that_cannot_apply_is_told_which_resource_it_needs() -> None:
    for action, has, needs in (("GetObject", "box", "box/*"), ("ListBucket", "box/*", "box")):
        (statement,) = policy({"Action": f"s3:{action}", "Resource": f"arn:aws:s3:::{has}"}).statements
        with pytest.raises(PolicyError, match=f":::{re.escape(needs)}$"):
            statement.check_applies("box")
