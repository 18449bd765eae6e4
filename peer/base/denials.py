"""Warnings about the Deny statements of a valid policy, of a user or a bucket. No request is judged by them."""

import json
from collections.abc import Iterator, Mapping
from fnmatch import fnmatchcase
from typing import Any, Final

from atoll.base.documents import as_list

_OF_VERSIONS: Final = {
    "s3:GetObject": "s3:GetObjectVersion",
    "s3:DeleteObject": "s3:DeleteObjectVersion",
    "s3:ListBucket": "s3:ListBucketVersions",
}


def policy_warnings(former: Mapping[str, str] | None, new: Mapping[str, str]) -> Iterator[str]:
    """What a bucket's policy leaves open in place of the former one. Both are settings: {"policy": TEXT}."""
    yield from undenied_versions(new["policy"])
    if former and (lifted := _denials(former["policy"])) and not _denials(new["policy"]):
        yield f"the new policy replaces the former one, and so lifts {json.dumps(lifted)}"


def undenied_versions(text: str) -> Iterator[str]:
    """A warning for each Deny that does not stop the same request for a version."""
    denials = _denials(text)
    for action, of_version in _OF_VERSIONS.items():
        if _resources(denials, action) - _resources(denials, of_version):
            yield f"a Deny of {action} does not cover {of_version}: add that action"


def _denials(text: str) -> list[dict[str, Any]]:
    statements = as_list(json.loads(text.removeprefix("\ufeff")).get("Statement", []))
    return [statement for statement in statements if statement["Effect"] == "Deny"]


def _resources(statements: list[dict[str, Any]], action: str) -> set[str]:
    return {
        resource
        for statement in statements
        if any(fnmatchcase(action.lower(), name.lower()) for name in as_list(statement.get("Action", [])))
        for resource in as_list(statement.get("Resource", "*"))
    }
