"""The table of names, against the lists that AWS and MinIO publish, and against the manual."""

import json
import re
from typing import Any

import pytest

from peer.identity.access import vocabulary
from peer.identity.access.identity import account_denials, check_policy, read, warning_about
from peer.identity.access.policy import Condition, Policy, PolicyError
from peer.identity.access.vocabulary import (
    ACTION,
    DENIABLE,
    KEY,
    LACKING,
    OF_SENDER,
    TABLE,
    VARIABLE,
    WORKS,
    names,
    row_of,
)
from tests import ROOT

_LISTS = re.findall(r"\[(\w+) of \w+\]\n([^\[]*)", (ROOT / "tests" / "data" / "policy-names.txt").read_text())
PUBLISHED = {kind: {name for of, some in _LISTS if of == kind for name in some.split()} for kind, _ in _LISTS}


def policy(effect: str = "Allow", action: Any = "s3:*", resource: Any = "*", **condition: Any) -> str:
    return json.dumps(
        {"Statement": {"Effect": effect, "Action": action, "Resource": resource, "Condition": condition}}
    )


def test_every_published_action_works_or_allows_nothing_with_a_warning() -> None:
    assert len(PUBLISHED["actions"]) > 280
    for action in PUBLISHED["actions"]:
        check_policy(policy("Allow", action))
        check_policy(policy("Deny", [action, "s3:ListBucket"]))
        has_effect = action.lower() in names(ACTION, WORKS) | names(ACTION, DENIABLE)
        assert ("allows nothing" in warning_about(policy("Allow", action))) != has_effect, action
        assert bool(account_denials(policy("Deny", action), "ann")) == (
            action.lower() in names(ACTION, DENIABLE)
        )
    own = names(ACTION) - {one.lower() for one in PUBLISHED["actions"]}
    assert {one for one in own if not one.startswith("iam:")} == {"s3:putbuckettitle"}
    with pytest.raises(PolicyError, match="takes s3:ListBucket"):
        check_policy(policy("Deny", "s3:HeadBucket"))


@pytest.mark.parametrize("kind", [KEY, VARIABLE])
def test_every_published_key_works_or_voids_an_allow_and_refuses_a_deny(kind: str) -> None:
    assert len(PUBLISHED["keys"]) > 150
    for key in PUBLISHED["keys"]:
        part: Any = {"Null": {key: True}} if kind == KEY else {"resource": f"arn:aws:s3:::*/${{{key}}}"}
        allow, deny, row = policy("Allow", "s3:GetObject", **part), policy("Deny", **part), row_of(kind, key)
        assert row is not None, key
        check_policy(allow)
        if row.treatment in (LACKING, vocabulary.OF_BUCKET):
            assert not read(allow, "ann") and key in warning_about(allow)
            with pytest.raises(PolicyError, match=f"{re.escape(key)}.*could not be obeyed"):
                check_policy(deny)
        else:
            assert read(allow, "ann") and read(deny, "ann") and not warning_about(allow)
    assert names(KEY) <= {one.lower().replace("/tag", "/") for one in PUBLISHED["keys"]}


def test_every_published_operator_works() -> None:
    values = {"Bool": "true", "Null": "true", "IpAddress": "::1", "NotIpAddress": "::1"}
    for operator in {one.removesuffix("IfExists") for one in PUBLISHED["operators"]}:
        value = values.get(operator, "1234")
        holds = operator != "Null" and not re.search("Not|Than$", operator)
        for name in (operator, f"{operator}IfExists", f"ForAnyValue:{operator}", f"ForAllValues:{operator}"):
            assert (
                Condition.parse(name, "aws:Referer", (value,)).holds({"aws:referer": value}.get) == holds
            ), name


@pytest.mark.parametrize(
    ("operator", "holds"),
    [
        ("ForAllValues:StringEquals", [True, True, False, False]),
        ("ForAllValues:StringNotEquals", [True, False, False, True]),
        ("ForAnyValue:StringEquals", [False, True, True, False]),
        ("ForAnyValue:StringNotEquals", [False, False, True, True]),
    ],
)
def test_quantifiers(operator: str, holds: list[bool]) -> None:
    condition = Condition.parse(operator, "s3:RequestObjectTagKeys", ("a",))
    assert [condition.holds({condition.key: tuple(found)}.get) for found in ("", "a", "ab", "b")] == holds


@pytest.mark.parametrize(
    "variable", ["aws:userid", "jwt:preferred_username", "ldap:username", "aws:username, 'x'"]
)
def test_variables_for_the_name(variable: str) -> None:
    (one,) = read(policy(resource=f"arn:aws:s3:::homes/${{{variable}}}/*"), "a*")
    assert one.statement.is_on("homes/a*/b") and not one.statement.is_on("homes/ann/b")


@pytest.mark.parametrize(
    "text",
    [
        policy(action="s4:GetObject"),
        policy(action="s3:GetObjct"),
        policy(resource="arn:aws:s3::box/*"),
        policy(resource="arn:aws:s3:::box/${aws:usrname}"),
        policy(Null={"aws:SourceIpp": True}),
        policy("Deny", "sts:AssumeRole", Bool={"aws:MultiFactorAuthPresent": False}),
    ],
)
def test_slips_and_denials_that_cannot_be_obeyed_are_refused(text: str) -> None:
    with pytest.raises(PolicyError, match="line 1, statement 1"):
        check_policy(text)


def test_a_deny_of_everything_binds_the_account_whatever_other_resources_it_has() -> None:
    assert account_denials(policy("Deny", "*", ["arn:aws:s3:::box", "*"]), "ann")
    assert not account_denials(policy("Deny", "*", ["arn:aws:s3:::box"]), "ann")


def test_a_stored_deny_holds_without_a_condition_that_cannot_be_judged() -> None:
    stored = policy("Deny", "iam:*", Bool={"aws:MultiFactorAuthPresent": False})
    assert read(stored, "ann") == () and account_denials(stored, "ann")[0].statement.conditions == ()


def test_a_buckets_policy_refuses_what_it_could_not_warn_of() -> None:
    for key in ("aws:SourceVpce", "aws:userid"):
        one = json.loads(policy(resource="arn:aws:s3:::box/*", Null={key: True}))["Statement"] | {
            "Principal": "*"
        }
        with pytest.raises(PolicyError, match=key):
            Policy.parse(json.dumps({"Statement": one}), "box", {})


def described(kind: str, *treatments: str) -> str:
    """These rows as the manual shows them: each prefix once, and `Get/PutX` for `GetX PutX`."""
    by_prefix: dict[str, list[str]] = {}
    for row in (row for row in TABLE if row.kind == kind and row.treatment in treatments):
        by_prefix.setdefault(row.prefix, []).extend(row.names.split())
    parts = []
    for prefix, some in by_prefix.items():
        verbs: dict[str, list[str]] = {}
        for name in some:
            verb = re.match("Get|Put|Delete|", name)[0]  # type: ignore[index]
            verbs.setdefault(name.removeprefix(verb), []).append(verb)
        listed = ", ".join("/".join(each) + rest if prefix else f"`{rest}`" for rest, each in verbs.items())
        parts.append(f"`{prefix}` {listed}" if prefix else listed)
    return "; ".join(parts)


def test_the_manual_shows_the_table() -> None:
    manual = (ROOT / "docs" / "internals" / "access.md").read_text()
    for shown in (
        described(ACTION, WORKS), described(ACTION, DENIABLE), described(KEY, WORKS), described(KEY, OF_SENDER),
        described(VARIABLE, OF_SENDER),
    ):  # fmt: skip
        assert f"| {shown} |" in manual, shown
