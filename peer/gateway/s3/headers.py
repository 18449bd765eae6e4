"""The headers of S3 requests and answers: which ones an operation accepts, and those that describe an object."""

import re
from collections.abc import Container, Iterable, Mapping, Set
from typing import Any

from multidict import CIMultiDict

from atoll.base.etag import shown_etag
from peer.gateway.http.conditions import read_status
from peer.gateway.http.conditions import write_conditions as plain_conditions
from peer.gateway.http.headers import content_type_of, metadata_of
from peer.gateway.s3.auth.signature import HEADERS_IN_QUERY, USUAL_HEADERS, Headers, Signed
from peer.gateway.s3.checksums import COMPOSITE, FULL_OBJECT, HEADER_PREFIX
from peer.gateway.s3.errors import S3Error
from peer.gateway.s3.harmless import UNCONDITIONAL, WRITES, is_harmless
from peer.gateway.s3.xml import Xml, element
from peer.objects import fields
from peer.objects.conditions import Conditions
from peer.objects.heads import Head
from peer.objects.multipart.parts import Part

METADATA = "x-amz-meta-"
DEFAULT_TYPE = "binary/octet-stream"
ALWAYS_ALLOWED = frozenset(
    (
        *("x-amz-date", "x-amz-content-sha256", "x-amz-decoded-content-length", "x-amz-trailer"),
        *("x-amz-sdk-checksum-algorithm", "x-amz-security-token", "x-amz-expected-bucket-owner"),
        "x-amz-bypass-governance-retention",
    )
)
"""Headers that every request may have. They are read where they have a meaning, as are those with PREFIXES."""
PREFIXES = (METADATA, "x-amz-checksum-")
_CONDITIONS = frozenset(("if-match", "if-none-match", "if-unmodified-since"))
_FREQUENT = (
    (ALWAYS_ALLOWED - {"x-amz-expected-bucket-owner"})
    | (USUAL_HEADERS - _CONDITIONS)
    | {"host", "x-amz-checksum-mode", "x-amz-checksum-crc32"}
)
"""Headers that every operation accepts. Most requests have no others."""


def is_argument(parameter: str, presigned: bool) -> bool:
    """Whether a query parameter selects the operation or is an argument of it. False for the parts of a
    signature, for those that stand for headers in a presigned URL, and for a client's own, such as the SDKs' `x-id`."""
    lower = parameter.lower()
    if lower[:2] == "x-":
        return lower[:6] == "x-amz-" and not presigned
    if presigned and lower in HEADERS_IN_QUERY:
        return False
    return parameter not in ("AWSAccessKeyId", "Signature", "Expires")


def sift_headers(signed: Signed, traits: Set[str], known: Container[str] = ()) -> S3Error | None:
    """Remove ignored headers from `signed`, so that no policy sees them (HARMLESS-1). Return the error for a header that
    must be obeyed but cannot be (HARMLESS-2): 400 if it is `known` from other operations, else 501."""
    headers = signed.headers
    if _FREQUENT.issuperset(map(str.lower, headers)):
        return None
    kept, refusal = [], None
    for name, value in headers.items():
        lower = name.lower()
        if is_harmless(lower, value, traits):
            continue
        if _is_unsupported(lower, traits):
            if WRITES not in traits and lower != "x-amz-copy-source":
                continue
            refusal = refusal or _refusal(lower, headers, known)
        kept.append((name, value))
    if len(kept) < len(headers):
        signed.headers = CIMultiDict(kept)
    return refusal


def _is_unsupported(name: str, traits: Set[str]) -> bool:
    if name[:6] != "x-amz-":
        return name in _CONDITIONS and UNCONDITIONAL in traits
    return not (name in ALWAYS_ALLOWED or name in traits or name.startswith(PREFIXES))


def _refusal(name: str, headers: Headers, known: Container[str]) -> S3Error:
    has_two_keys = "-kms-" in name and "x-amz-server-side-encryption-customer-key" in headers
    if name in known or name in _CONDITIONS or "-customer-" in name or has_two_keys:
        return S3Error("InvalidArgument", f"This operation does not accept {name}.", ArgumentName=name)
    message = f"Atoll does not implement the header {name[:80]}."
    return S3Error("NotImplemented", message, Header=name, Value=headers[name][:80])


# --- ETags and conditions


def as_stored(etags: Iterable[str]) -> frozenset[str]:
    """Return these ETags from a client, plus the form `HASH-0N` of each `HASH-N`. An object may be stored with either,
    because `shown_etag` removes that zero."""
    return frozenset(etags) | {re.sub("-([1-9][0-9]*)$", r"-0\1", etag) for etag in etags}


def write_conditions(headers: Any, *, deletes: bool = False) -> Conditions | None:
    """Like `peer.gateway.http.conditions.write_conditions`, but matches both stored forms of a multipart ETag."""
    conditions = plain_conditions(headers)
    if conditions is None:
        return None
    return Conditions(
        as_stored(conditions.if_match), as_stored(conditions.if_none_match), sees_markers=deletes
    )


def read_conditions(headers: Any, head: Head) -> int:
    """The status of a GET or HEAD by its conditions: 200, 304 or 412. Raises Invalid."""
    return read_status(headers, shown_etag(head.etag), head.modified_us)


# --- what describes an object


def type_and_metadata(headers: Any) -> tuple[str, dict[str, str] | None]:
    """Return a write's content type and metadata, without `aws-chunked` in Content-Encoding. Raises Invalid."""
    metadata = metadata_of(headers, METADATA)
    if metadata and (encoding := metadata.pop("atoll-http-content-encoding", "")):
        kept = ", ".join(
            word for part in encoding.split(",") if (word := part.strip()) and word != "aws-chunked"
        )
        if kept:
            metadata["atoll-http-content-encoding"] = kept
    return content_type_of(headers, DEFAULT_TYPE), metadata or None


def sums_of(head: Head) -> dict[str, str]:
    """The stored checksums of an object: name of the algorithm -> value."""
    return fields.SUMS.of(head.more) or {}


def sum_type(value: str) -> str:
    """Return a stored checksum's type. A COMPOSITE one, which covers the parts' checksums, ends in `-` and their count."""
    return COMPOSITE if "-" in value else FULL_OBJECT


def sum_elements(head: Head) -> list[Xml]:
    """The XML elements with an object's checksums and their type; [] if it has none."""
    elements = [element(f"Checksum{name.upper()}", value) for name, value in sums_of(head).items()]
    kinds = [element("ChecksumType", sum_type(value)) for value in sums_of(head).values()]
    return elements + kinds[:1]


def part_sums(part: Part) -> list[Xml]:
    return [element(f"Checksum{name.upper()}", value) for name, value in (part.sums or {}).items()]


def sum_headers(sums: Mapping[str, str] | None) -> dict[str, str]:
    """The headers with these checksums, without their type."""
    return {HEADER_PREFIX + name: value for name, value in (sums or {}).items()}


def checksums(head: Head) -> dict[str, str]:
    """The headers with the checksums of an object, and their type."""
    headers: dict[str, str] = {}
    for name, value in sums_of(head).items():
        headers[HEADER_PREFIX + name] = value
        headers.setdefault(f"{HEADER_PREFIX}type", sum_type(value))
    return headers
