"""The warning about actions that lack a resource of their kind."""

from __future__ import annotations

import json

import pytest

from peer.access.identity import warning_about
from peer.accounts.builtin import BUILT_IN


def warning(*statements: str) -> str:
    """Each as EFFECT ACTIONS RESOURCES, with commas within the last two."""
    written = [
        {
            "Effect": effect,
            "Action": [f"s3:{one}" for one in actions.split(",")],
            "Resource": [f"arn:aws:s3:::{one}" for one in resources.split(",")],
        }
        for effect, actions, resources in map(str.split, statements)
    ]
    return warning_about(json.dumps({"Statement": written}))


@pytest.mark.parametrize(
    ("statement", "what", "resource"),
    [
        ("Allow GetObject,PutObject,ListBucket b", "allows s3:GetObject, s3:PutObject for no object", "b/*"),
        ("Deny DeleteObject* b/", "denies s3:DeleteObject* for no object", "b/*"),
        ("Deny * b", "denies s3:* for no object", "b/*"),
        ("Allow GetObject,ListBucket b/a/*", "allows s3:ListBucket for no bucket", "b"),
        ("Allow GetObject ${aws:username}", "allows s3:GetObject for no object", "${aws:username}/*"),
    ],
)
def test_it_names_the_actions_and_the_missing_resource(statement: str, what: str, resource: str) -> None:
    assert warning(statement) == f"statement 1 {what}: add a resource such as arn:aws:s3:::{resource}"


def test_usual_policies_get_none() -> None:
    assert not any(map(warning_about, BUILT_IN.values()))
    assert not warning(
        "Allow GetObject,ListBucket b,b/*", "Allow GetObject,ListBucket logs-*", "Deny * b/secret/*"
    )
    assert not warning("Allow * b", "Allow * b/a/*", "Allow ListAllMyBuckets *")


def test_another_statement_excuses_only_a_pattern_with_the_same_effect() -> None:
    assert warning("Allow * *", "Deny * b").startswith("statement 2 denies s3:*")
    assert warning("Allow * a/*", "Allow GetObject b").startswith("statement 2 allows s3:GetObject")
    assert warning(*["Allow GetObject b"] * 50).endswith("b/*; and 47 more")
