"""Reading and translating an export of MinIO."""

import json
import zipfile
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from atoll.errors import Invalid
from peer.identity.access.identity import account_denials, read
from peer.identity.access.policy import Pattern, Policy, RequestedAction
from peer.identity.accounts.names import check_name
from tests.support.importing.minio_rights import document, statement, zipped
from tools.importing import minio_export
from tools.importing.minio_accounts import BLANK, Accounts
from tools.importing.minio_export import read_export
from tools.importing.minio_policies import DENY_ALL, rewrite_policy

EMPTY = {
    name: {} for name in ("policies", "users", "groups", "svcaccts", "user_mappings", "group_mappings", "stsuser_mappings")
}  # fmt: skip
ANN = {"ann": {"secretKey": "very-secret", "status": "enabled"}}


def allows(statements: list[dict[str, Any]], action: str, resource: str) -> bool:
    with patch("peer.identity.access.identity.check_bucket_name"):  # the generated names are too short
        text = rewrite_policy({"Statement": statements}, lambda _: None)
    policy = Policy(tuple(one.statement for one in read(text, "ann")) if text else ())
    return policy.judge(RequestedAction(f"s3:{action}", resource, frozenset(), lambda _: None)) == "Allow"


PATTERNS = st.text("ab/*?", min_size=1, max_size=5).filter(lambda text: text[0] != "/")


@given(
    st.lists(st.tuples(st.sampled_from(["Allow", "Deny"]), st.booleans(), PATTERNS), min_size=1, max_size=3),
    st.text("ab", min_size=1, max_size=2),
    st.sampled_from(["a", "b", "a/b", "b/a"]),
)
def test_resources_mean_what_they_meant(rules: list[tuple[str, bool, str]], bucket: str, key: str) -> None:
    """Goal: IMPORT-8 for any pattern, by MinIO's rule that a bucket is `BUCKET/`, or exactly its name."""
    statements = [
        {
            "Effect": effect,
            "Action": "s3:*",
            "NotResource" if negated else "Resource": f"arn:aws:s3:::{pattern}",
        }
        for effect, negated, pattern in rules
    ]

    def there(path: str) -> bool:
        fits = {one: one == path.rstrip("/") or Pattern(one).matches(path) for _, _, one in rules}
        return {effect for effect, negated, one in rules if fits[one] != negated} == {"Allow"}

    assert allows(statements, "ListBucket", bucket) == there(f"{bucket}/")
    assert allows(statements, "GetObject", f"{bucket}/{key}") == there(f"{bucket}/{key}")
    assert allows(statements, "PutObjectAcl", f"{bucket}/{key}") <= there(f"{bucket}/")


@pytest.mark.parametrize(
    "odd",
    [
        {"Condition": {"ForAnyValue:StringEquals": {"jwt:groups": ["a"]}}},
        {"Condition": {"StringEquals": {"s3:prefix": ["${ldap:user}"]}}},
        {"Condition": {"NumericNotEquals": {"s3:max-keys": ["1"]}}},
        {"Resource": ["arn:aws:s3:::data/${jwt:sub}"]},
    ],
)
def test_what_is_unknown_never_allows(odd: dict[str, Any]) -> None:
    """Goal: an Allow is dropped, a Deny is widened, and both are reported."""
    assert not allows([statement("Allow", "*") | odd], "GetObject", "data/a")
    assert not allows([statement("Allow", "*"), statement("Deny", "*") | odd], "GetObject", "data/a")
    for effect in ("Allow", "Deny"):
        said: list[str] = []
        rewrite_policy({"Statement": [statement(effect, "*") | odd]}, said.append)
        assert sum("the Allow" in one or "the Deny" in one for one in said) == 1


def test_versions_follow_the_actions_of_minio() -> None:
    """Goal: MinIO asks for DeleteObject also for a version, and obeys a Deny of either."""
    assert allows([statement("Allow", "DeleteObject")], "DeleteObjectVersion", "a/b")
    assert not allows([statement("Allow", "DeleteObjectVersion")], "DeleteObjectVersion", "a/b")
    for denied in ("DeleteObject", "DeleteObjectVersion"):
        assert not allows([statement("Allow", "*"), statement("Deny", denied)], "DeleteObjectVersion", "a/b")


def accounts(tmp_path: Path, **files: Any) -> tuple[Accounts, set[str]]:
    said: set[str] = set()
    export = read_export(zipped(tmp_path / "iam.zip", EMPTY | files))
    return Accounts(export, datetime.now(UTC), lambda about, _: said.add(about)), said


def service(parent: str, **more: Any) -> dict[str, Any]:
    return {
        "parent": parent,
        "secretKey": "very-secret",
        "status": "on",
        "claims": {"sa-policy": "inherited-policy"},
    } | more


def test_only_the_one_local_parent_is_the_root(tmp_path: Path) -> None:
    """Goal: service accounts of LDAP, OpenID or unknown users never get the root's rights."""
    foreign = {
        "ldap": service("uid=x", claims={"ldapUser": "x"}),
        "oidc": service("hash", claims={"sub": "x"}),
    }
    found, said = accounts(
        tmp_path,
        svcaccts=foreign | {"own": service("boss"), "mapped": service("sts")},
        stsuser_mappings={"sts": {"policy": "a"}},
    )
    assert {name: [key.id for key in one.keys] for name, one in found.users.items()} == {
        "minio-root": ["own"]
    }
    assert found.notes[0].startswith("boss is taken for MinIO's root")
    assert said == {"key ldap", "key oidc", "key mapped", "mapping of sts"}
    assert not accounts(tmp_path, svcaccts={"one": service("boss"), "two": service("former")})[0].users


@pytest.mark.parametrize("name", ["bob@example.org", "root", "ann", "a" * 100, "dot."])
def test_a_renamed_user_keeps_its_key_and_the_meaning_of_its_name(tmp_path: Path, name: str) -> None:
    """Goal: variable and condition key mean the old name, by a group, directly and in a key; no name is given twice."""
    users = {name: ANN["ann"], "Ann": ANN["ann"]}
    (squatter,) = accounts(tmp_path, users=users)[0].users.keys() - {"Ann"}
    homes = [statement("Allow", "*", "home/${aws:username}/* open/* mine/* theirs/*")]
    named = [
        statement("Deny", "*", "open/*", Condition={"StringEquals": {"aws:username": name}}),
        statement("Deny", "*", "mine/*", Condition={"StringNotLike": {"aws:username": name}}),
    ]
    others = [statement("Allow", "*", "more/*", Condition={"StringNotEquals": {"aws:username": name}})]
    found, said = accounts(
        tmp_path,
        users=users | {squatter: ANN["ann"]},
        policies={
            "homes": {"Statement": homes},
            "named": {"Statement": named},
            "others": {"Statement": others},
        },
        groups={one: {"status": "enabled", "members": [name]} for one in ("staff", "plain")},
        group_mappings={"staff": {"policy": "homes"}},
        user_mappings={name: {"policy": "named,others"}},
        svcaccts={
            "home": service(name, sessionPolicy={"Statement": homes}),
            "none": service(name, sessionPolicy={"Statement": others}),
        },
    )
    (here,) = found.users.keys() - {"Ann", squatter}
    person = found.users[check_name(here)]
    assert (
        not said and person.groups == ["plain"] and [key.id for key in person.keys] == [name, "home", "none"]
    )

    def reached(*texts: str | None) -> set[str]:
        policy = Policy(tuple(one.statement for text in texts for one in read(text or "", here)))
        asked = {
            one: RequestedAction("s3:GetObject", f"{one}/a", frozenset(), lambda _: here)
            for one in (f"home/{name}", f"home/{here}", "open", "mine", "more")
        }
        return {one for one, action in asked.items() if policy.judge(action) == "Allow"}

    assert reached(*(found.policies[one] for one in person.policies)) == {f"home/{name}", "mine"}
    assert reached(person.keys[1].policy) == {f"home/{name}", "mine", "open"}
    assert person.keys[2].policy == DENY_ALL


def test_a_key_never_loses_its_limits(tmp_path: Path) -> None:
    """Goal: a policy of which nothing is left allows nothing; with an unreadable one, or expired, there is no key."""
    keys = {
        "admin": service("ann", sessionPolicy=json.loads(document(statement("Allow", "admin:*")))),
        "empty": service("ann", claims={"sa-policy": "embedded-policy"}),
        "blank": service("ann", claims={"sa-policy": "embedded-policy"}, sessionPolicy=BLANK),
        "ends": service("ann", claims={}, sessionPolicy=BLANK, expiration="2999-01-01T00:00:00Z"),
        "odd": service("ann", sessionPolicy={"Statement": [statement("Deny", "*", Unless=1)]}),
        "over": service("ann", expiration="2020-01-01T00:00:00Z"),
    }
    found, _ = accounts(tmp_path, users=ANN, svcaccts=keys)
    assert {key.id: key.policy for key in found.users["ann"].keys} == {
        "ann": None,
        "blank": None,
        "ends": DENY_ALL,
        "admin": DENY_ALL,
        "empty": DENY_ALL,
    }
    assert "very-secret" not in repr(found.users)


def test_a_damaged_foreign_or_huge_zip_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: the error names the cause, and shows no secret."""

    def refused(path: Path, cause: str) -> None:
        with pytest.raises(Invalid, match=cause) as caught:
            read_export(path)
        assert "very-secret" not in str(caught.value)

    path = tmp_path / "iam.zip"
    refused(zipped(path, {"users": ANN}), "has no iam-assets/policies.json")
    refused(zipped(path, EMPTY | {"users": {"ann": "very-secret"}}), "users.json is damaged")
    whole = zipped(path, EMPTY | {"users": ANN}).read_bytes()
    for damaged in (b"", whole[:200], whole[:54] + b"\xff\xff" + whole[56:]):
        path.write_bytes(damaged)
        refused(path, "no zip, or a damaged one")
    with zipfile.ZipFile(zipped(path, EMPTY), "a") as archive:
        archive.writestr("other/iam-assets/users.json", "{}")
    refused(path, "more than one")
    monkeypatch.setattr(minio_export, "MAX_BYTES", 1 << 20)
    refused(zipped(path, EMPTY | {"users": " " * (1 << 20)}), "users.json has more than 1 MiB")


def test_a_deny_of_making_keys_is_kept() -> None:
    denial = {"Effect": "Deny", "Action": ["admin:CreateServiceAccount", "sts:*"]}
    said: list[str] = []
    (kept,) = account_denials(
        rewrite_policy({"Statement": [statement("Allow", "*"), denial]}, said.append), "ann"
    )
    assert kept.statement.names("admin:CreateServiceAccount") and kept.statement.names("sts:AssumeRole")
    assert not kept.statement.names("admin:ListServiceAccounts") and not said
