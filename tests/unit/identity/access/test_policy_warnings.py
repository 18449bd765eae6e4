"""The warning about actions that lack a resource of their kind."""

import json

import pytest

from peer.identity.access.identity import check_policy, warning_about
from peer.identity.access.policy import PolicyError
from peer.identity.accounts.builtin import BUILT_IN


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
        (
            "Allow GetObject,PutObject,ListBucket box",
            "allows s3:GetObject, s3:PutObject for no object",
            "box/*",
        ),
        ("Deny DeleteObject* box/", "denies s3:DeleteObject* for no object", "box/*"),
        ("Deny * box", "denies s3:* for no object", "box/*"),
        ("Allow GetObject,ListBucket box/a/*", "allows s3:ListBucket for no bucket", "box"),
        ("Allow GetObject ${aws:username}", "allows s3:GetObject for no object", "${aws:username}/*"),
    ],
)
def test_it_names_the_actions_and_the_missing_resource(statement: str, what: str, resource: str) -> None:
    assert warning(statement) == f"statement 1 {what}: add a resource such as arn:aws:s3:::{resource}"


@pytest.mark.parametrize(
    "fields",
    [
        {"Resource": "arn:aws:s3:::box"},
        {"Resource": "arn:aws:s3:::Box/secret/*"},
        {"Resource": "arn:aws:s3:::box/*", "Condition": {"StringLike": {"s3:prefix": "secret/*"}}},
    ],
)
@pytest.mark.parametrize("session", [False, True])
def test_a_new_deny_without_effect_is_refused(fields: dict[str, object], session: bool) -> None:
    text = json.dumps({"Statement": {"Effect": "Deny", "Action": "s3:GetObject", **fields}})
    with pytest.raises(PolicyError, match="statement 1"):
        check_policy(text, session=session)
    check_policy(text, session=session, new=False)
    check_policy(text.replace("Deny", "Allow"), session=session)


def test_usual_policies_get_none() -> None:
    assert not any(map(warning_about, BUILT_IN.values()))
    assert not warning(
        "Allow GetObject,ListBucket box,box/*", "Allow GetObject,ListBucket logs-*", "Deny * box/secret/*"
    )
    assert not warning("Allow * box", "Allow * box/a/*", "Allow ListAllMyBuckets *")


def test_another_statement_excuses_only_a_pattern_with_the_same_effect() -> None:
    assert warning("Allow * *", "Deny * box").startswith("statement 2 denies s3:*")
    assert warning("Allow * any/*", "Allow GetObject box").startswith("statement 2 allows s3:GetObject")
    assert warning(*["Allow GetObject box"] * 50).endswith("box/*; and 47 more")


@pytest.mark.parametrize(
    "resource",
    [":plain/secret/*", "s3://plain/secret/*", "Plain/secret/*", "Logs-*", "my_box/*", "plain/secret/* "],
)
@pytest.mark.parametrize("field", ["Resource", "NotResource"])
def test_a_mistyped_resource_is_named(resource: str, field: str) -> None:
    statement = {"Effect": "Deny", "Action": "s3:GetObject", field: f"arn:aws:s3:::{resource}"}
    assert f"has the resource 'arn:aws:s3:::{resource}'" in warning_about(
        json.dumps({"Statement": statement})
    )
    assert not warning("Deny GetObject* */Secret,l?gs/A,a*,logs.*,home-${aws:username}/*,${aws:username}/*")


@pytest.mark.parametrize(
    ("action", "resource", "operator", "warned"),
    [
        ("GetObject", "box/*", "StringLike", True),
        ("*", "box/*", "StringLike", True),
        ("*", "box*", "StringLike", False),
        ("ListBucket", "box", "StringLike", False),
        ("GetObject", "box/*", "StringNotLike", False),
    ],
)
def test_a_condition_that_only_listings_meet(action: str, resource: str, operator: str, warned: bool) -> None:
    statement = {"Effect": "Deny", "Action": f"s3:{action}", "Resource": f"arn:aws:s3:::{resource}"}
    text = json.dumps({"Statement": statement | {"Condition": {operator: {"s3:prefix": "secret/*"}}}})
    assert (f"never applies to s3:{action}" in warning_about(text)) == warned


def test_everything_on_the_objects_alone_lists_nothing() -> None:
    assert (
        warning("Allow * box/*") == "statement 1 allows no listing: add a resource such as arn:aws:s3:::box"
    )
    assert not warning("Allow * box/*", "Allow ListBucket box") and not warning("Allow GetObject box/*")


@pytest.mark.parametrize("action", ["admin:*", "iam:*", "sts:Assume*"])
def test_a_pattern_with_actions_that_need_no_allow_is_not_called_unknown(action: str) -> None:
    said = warning_about(json.dumps({"Statement": {"Effect": "Allow", "Action": action, "Resource": "*"}}))
    assert f"adds no right by {action}" in said and "no request" not in said


def test_a_deny_that_versions_escape_gets_one() -> None:
    assert "does not cover s3:GetObjectVersion" in warning(
        "Deny GetObject box/a/*", "Deny GetObject* box/b/*"
    )
    assert "does not cover s3:DeleteObjectVersion" in warning("Deny DeleteObject box/*")
    assert "does not cover s3:ListBucketVersions" in warning("Deny ListBucket box")
    assert not warning("Deny GetObject,DeleteObject* box/*", "Deny getobjectversion box/*")


def test_an_allow_whose_exclusion_is_mistyped_is_refused() -> None:
    statement = {"Effect": "Allow", "Action": "s3:GetObject", "NotResource": "arn:aws:s3:::Plain/secret/*"}
    with pytest.raises(PolicyError, match="no bucket can have such a name"):
        check_policy(json.dumps({"Statement": statement}))
    check_policy(json.dumps({"Statement": statement}).replace("Plain", "plain"))
