"""A boto3 client that collects evidence of which members of S3's model a live peer serves.

A member of an answer is served if an answer has it. It is not enough that a member of a request is accepted. It is
served if
- its value, which no answer had before, comes back under the same name, or
- a request that differs in this member alone is refused, or is a read and gets another answer.
"""

import base64
import copy
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from typing import Any

from botocore import xform_name
from botocore.exceptions import ClientError

from tests.support.s3.members import (
    ANSWER,
    HARMLESS,
    MODEL,
    REFUSED,
    REQUEST,
    Member,
    inner,
    members,
    shape_of,
    treatments,
)

Arguments = dict[str, Any]
LONG_AGO, FAR_AHEAD = datetime(2001, 1, 1, tzinfo=UTC), datetime(2101, 1, 1, tzinfo=UTC)
WRONG: Arguments = {
    "Bucket": "No_Bucket",
    "Key": "k" * 1025,
    "CopySource": "no-bucket/key",
    **dict.fromkeys(("ACL", "MetadataDirective", "TaggingDirective", "UploadId", "VersionId"), "wrong"),
    **dict.fromkeys(("ChecksumMode", "EncodingType"), "wrong"),  # boto3 adds them if they are missing
}
"""Values that are tried in place of a request's own."""
CHECKS: dict[str, tuple[Any, tuple[str, ...]]] = {
    "ExpectedBucketOwner": ("other", ("AccessDenied", "403")),
    "ExpectedSourceBucketOwner": ("other", ("AccessDenied",)),
    "ContentMD5": (base64.b64encode(bytes(16)).decode(), ("BadDigest",)),
    "IfMatch": ('"other"', ("PreconditionFailed", "412", "NoSuchKey")),
    "IfModifiedSince": (FAR_AHEAD, ("304",)),
    "IfUnmodifiedSince": (LONG_AGO, ("PreconditionFailed", "412")),
    "CopySourceIfMatch": ('"other"', ("PreconditionFailed",)),
    "CopySourceIfNoneMatch": ("*", ("PreconditionFailed",)),
    "CopySourceIfModifiedSince": (FAR_AHEAD, ("PreconditionFailed",)),
    "CopySourceIfUnmodifiedSince": (LONG_AGO, ("PreconditionFailed",)),
}
"""Conditions that are added to a request: a value that does not hold, and the codes with which it must then fail."""
SAMPLES: Arguments = {
    "BucketNamespace": "account-regional",
    "ChecksumAlgorithm": "SHA1",
}
"""Values for members that are not served, where any value of their type would not do."""
ECHOES = {("ObjectLockEnabledForBucket", "True"): ("ObjectLockEnabled", "'Enabled'")}
"""Members that come back under another name."""


class Witness:
    """`served`: the members that were shown to be served. `treated`: the exceptions of requests that were sent, and what
    happened: REFUSED or HARMLESS."""

    def __init__(self, client: Any) -> None:
        self.client = client
        self.served: set[Member] = set()
        self.treated: dict[Member, str] = {}
        self._sent: dict[tuple[str, str], list[Member]] = {}
        self._heard: set[tuple[str, str]] = set()
        self._spoils = False
        self._unserved: dict[str, dict[Member, str]] = {}
        client.meta.events.register("before-sign.s3", self._spoil)

    def forget(self) -> None:
        """Count all values as new again. For the move to a bucket that has none of them."""
        self._sent.clear()
        self._heard.clear()

    def __call__(
        self, operation: str, unless: Mapping[str, Any] | None = None, **arguments: Any
    ) -> Arguments:
        """Send a request that must succeed, and return its answer. Before it, send its variants for the members that lack
        evidence. `unless`: path of a member -> a value with which the request must end differently."""
        shown = self._try_checks(operation, arguments)
        arguments = self._try_exceptions(operation, arguments)
        variants = [
            (member, self._outcome(operation, variant))
            for member, variant in self._variants(operation, arguments, unless or {})
        ]
        status, answer = self._outcome(operation, arguments)
        assert status < 300, (operation, arguments, answer)
        repeatable = _reads(operation) or operation == "DeleteObjects"
        for member, (other_status, other) in variants:
            if 300 <= other_status < 500 or (other_status < 300 and repeatable and other != answer):
                shown.append(member)
        self.served.update(shown)
        if not _reads(operation):
            self._note_sent(operation, arguments)
        for member, value in _values(operation, ANSWER, answer):
            self.served.update([member], self._sent.pop((member.name, value), ()))
            self._heard.add((member.name, value))
        return answer

    def fails(self, operation: str, **arguments: Any) -> None:
        """Send a request that must fail, and note the members among the `x-amz-` headers of its answer."""
        status, answer = self._outcome(operation, arguments)
        assert 400 <= status < 500, (operation, answer)
        for name, member in inner(shape_of(MODEL["operations"][operation][ANSWER])).items():
            header = member.get("locationName", "")
            if header.startswith("x-amz-") and header in answer["ResponseMetadata"]["HTTPHeaders"]:
                self.served.add(Member(operation, ANSWER, name))

    def _outcome(self, operation: str, arguments: Arguments) -> tuple[int, Arguments]:
        try:
            answer = getattr(self.client, xform_name(operation))(**copy.deepcopy(arguments))
        except ClientError as error:
            return error.response["ResponseMetadata"]["HTTPStatusCode"], error.response
        if "Body" in answer:
            answer["Body"] = answer["Body"].read()
        return answer.pop("ResponseMetadata")["HTTPStatusCode"], answer

    def _note_sent(self, operation: str, arguments: Arguments) -> None:
        """Remember the new values of a write. If an earlier write had one of them, its echo would prove nothing there."""
        sent: dict[tuple[str, str], list[Member]] = {}
        for member, value in _values(operation, REQUEST, arguments):
            echo = ECHOES.get((member.name, value), (member.name, value))
            if echo not in self._heard:
                sent.setdefault(echo, []).append(member)
        self._sent |= sent

    def _variants(
        self, operation: str, arguments: Arguments, unless: Mapping[str, Any]
    ) -> Iterator[tuple[Member, Arguments]]:
        """Requests that differ in one member: as `unless` says, by a WRONG value, or, for reads, by its absence."""
        for path, value in unless.items():
            if Member(operation, REQUEST, path) not in self.served:
                yield Member(operation, REQUEST, path), _with(arguments, path, value)
        required = _request(operation).get("required", ())
        for name in arguments:
            member = Member(operation, REQUEST, name)
            if member in self.served:
                continue
            if name in WRONG:
                yield member, arguments | {name: WRONG[name]}
            elif _reads(operation) and name not in required:
                yield member, {other: value for other, value in arguments.items() if other != name}

    def _try_checks(self, operation: str, arguments: Arguments) -> list[Member]:
        """Send the request with each of its CHECKS, and with a wrong checksum of the algorithm that it names. Return the
        members that made it fail as they should."""
        found = []
        for name, told in inner(_request(operation)).items():
            member = Member(operation, REQUEST, name)
            self._spoils = told.get("locationName") == "x-amz-sdk-checksum-algorithm"
            check = ("SHA1", ("BadDigest",)) if self._spoils else CHECKS.get(name)
            if check is not None and member not in self.served:
                _, answer = self._outcome(operation, arguments | {name: check[0]})
                if answer.get("Error", {}).get("Code") in check[1]:
                    found.append(member)
        self._spoils = False
        return found

    def _spoil(self, request: Any, **_: Any) -> None:
        if self._spoils:
            request.headers.replace_header("x-amz-checksum-sha1", base64.b64encode(bytes(20)).decode())

    def _try_exceptions(self, operation: str, arguments: Arguments) -> Arguments:
        """Send the request with each member that should be refused. Return it with those that should be harmless."""
        if operation not in self._unserved:
            self._unserved[operation] = treatments(members([operation]))
        harmless = arguments
        for member, how in self._unserved[operation].items():
            if member.side == ANSWER or member in self.treated:
                continue
            shape, path = _request(operation), member.path.split(".")
            if len(path) > 1 and path[0] not in arguments:
                continue
            if how == HARMLESS:
                harmless = _with_sample(shape, harmless, path)
                self.treated[member] = HARMLESS
            else:
                status, _ = self._outcome(operation, _with_sample(shape, arguments, path))
                # For a header, 400 would mean that it is served, and the sample is no valid value.
                refused = status == 501 or (status == 400 and len(path) > 1)
                self.treated[member] = REFUSED if refused else f"answered with {status}"
        return harmless


def _reads(operation: str) -> bool:
    return MODEL["operations"][operation]["http"]["method"] in ("GET", "HEAD")


def _request(operation: str) -> dict[str, Any]:
    return shape_of(MODEL["operations"][operation][REQUEST])


def _values(operation: str, side: str, told: Arguments) -> Iterator[tuple[Member, str]]:
    """The members in a request or answer, each with its value as text."""

    def walk(shape: dict[str, Any], value: Any, path: tuple[str, ...]) -> Iterator[tuple[Member, str]]:
        if not inner(shape):
            if shape["type"] != "map" or value:  # boto3 makes up empty maps
                text = str(value.timestamp()) if isinstance(value, datetime) else repr(value)
                yield Member(operation, side, ".".join(path)), text
            return
        for one in value if isinstance(value, list) else [value]:
            for name, member in inner(shape).items():
                if name in one:
                    yield from walk(shape_of(member), one[name], (*path, name))

    if side in MODEL["operations"][operation]:
        yield from walk(shape_of(MODEL["operations"][operation][side]), told, ())


def _with(told: Any, path: str, value: Any) -> Any:
    """A copy of arguments with another value at a path. Of a list, the first entry is changed."""
    if isinstance(told, list):
        return [_with(told[0], path, value), *told[1:]]
    name, _, rest = path.partition(".")
    return told | {name: _with(told[name], rest, value) if rest else value}


def _with_sample(shape: dict[str, Any], told: Any, path: list[str], name: str = "") -> Any:
    """A copy of arguments with some value at a path. Missing structures are added, with what they require."""
    if shape["type"] == "list":
        first, *others = told or [None]
        return [_with_sample(shape_of(shape["member"]), first, path, name), *others]
    if shape["type"] != "structure":
        simple = {"boolean": True, "integer": 7, "long": 7, "timestamp": FAR_AHEAD}
        return SAMPLES.get(name) or shape.get("enum", [simple.get(shape["type"], "sample")])[0]
    filled = dict(told or {})
    for one in (*path[:1], *(one for one in shape.get("required", ()) if one not in filled)):
        rest = path[1:] if [one] == path[:1] else []
        filled[one] = _with_sample(shape_of(shape["members"][one]), filled.get(one), rest, one)
    return filled
