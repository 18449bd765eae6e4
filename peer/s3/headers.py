"""The headers of S3 requests and answers: which ones an operation accepts, and those that describe an object."""

from __future__ import annotations

import re
from collections.abc import Container, Iterable, Mapping
from typing import Any

from peer.base.etag import shown_etag
from peer.http.conditions import read_status
from peer.http.conditions import write_conditions as plain_conditions
from peer.http.headers import content_type_of, metadata_of
from peer.objects import fields
from peer.objects.conditions import Conditions
from peer.objects.heads import Head
from peer.objects.multipart.parts import Part
from peer.s3.auth.signature import HEADERS_IN_QUERY, USUAL_HEADERS, Headers
from peer.s3.checksums import COMPOSITE, FULL_OBJECT, HEADER_PREFIX
from peer.s3.errors import S3Error
from peer.s3.xml import Xml, element

METADATA = "x-amz-meta-"
DEFAULT_TYPE = "binary/octet-stream"
ANYWHERE = frozenset(
    (
        *("x-amz-date", "x-amz-content-sha256", "x-amz-decoded-content-length", "x-amz-trailer"),
        *("x-amz-sdk-checksum-algorithm", "x-amz-security-token", "x-amz-expected-bucket-owner"),
        *("x-amz-te", "x-amz-api-version", "x-amz-user-agent", "x-amz-request-payer"),
        *("x-amz-object-annotation-directive", "x-amz-bypass-governance-retention"),
        "x-amz-bucket-object-lock-token",
    )
)
"""Headers that every request may have: those of signatures and bodies, which `peer.s3.auth.signature` and `peer.s3.payload`
read, and those that have no effect here."""
HARMLESS = {
    "x-amz-acl": ("private", "bucket-owner-full-control", "bucket-owner-read"),
    "x-amz-storage-class": ("STANDARD",),
    "x-amz-object-ownership": ("BucketOwnerEnforced",),
    "x-amz-metadata-directive": ("REPLACE",),
    "x-amz-tagging-directive": ("REPLACE",),
    "x-amz-bucket-namespace": ("global",),
    "x-amz-server-side-encryption-bucket-key-enabled": ("false",),
}
"""Headers that are accepted with these values only, because these change nothing."""
PREFIXES = (METADATA, "x-amz-checksum-")
"""Headers that are ignored where they have no meaning: metadata, and the checksum of an empty body."""
OF_READS = ("x-amz-server-side-encryption", "x-amz-copy-source")
"""The beginnings of headers that not even a read ignores: they promise a key, or ask for another object."""
_FREQUENT = ANYWHERE | USUAL_HEADERS | {"host", "x-amz-checksum-mode", "x-amz-checksum-crc32"}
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


def check_headers(
    headers: Headers, taken: Iterable[str], known: Container[str] = (), *, reads: bool = False
) -> None:
    """Raise S3Error for an `x-amz-` header that is not in `taken`, the lower-case names that the operation accepts: 400
    if it is `known` to belong to other operations, else 501. The headers in ANYWHERE and PREFIXES are accepted, too;
    those in HARMLESS only with the values listed there. A request that `reads` may have any but OF_READS."""
    if _FREQUENT.issuperset(map(str.lower, headers)):
        return
    for name, value in headers.items():
        lower = name.lower()
        if lower[:6] != "x-amz-" or lower in ANYWHERE or lower in taken or lower.startswith(PREFIXES):
            continue
        if value in HARMLESS.get(lower, ()) or (reads and not lower.startswith(OF_READS)):
            continue
        if (
            lower in known
            or "-customer-" in lower
            or ("-kms-" in lower and f"{OF_READS[0]}-customer-key" in headers)
        ):
            raise S3Error("InvalidArgument", f"This operation does not accept {lower}.", ArgumentName=lower)
        but = f", except as {' or '.join(HARMLESS[lower])}" if lower in HARMLESS else ""
        message = f"Atoll does not implement the header {lower[:80]}{but}."
        raise S3Error("NotImplemented", message, Header=lower, Value=value[:80])


# --- ETags and conditions


def as_stored(etags: Iterable[str]) -> frozenset[str]:
    """Return these ETags from a client, plus the form `HASH-0N` of each `HASH-N`. An object may be stored with either,
    because `shown_etag` removes that zero."""
    return frozenset(etags) | {re.sub("-([1-9][0-9]*)$", r"-0\1", etag) for etag in etags}


def write_conditions(headers: Any) -> Conditions | None:
    """The conditions If-Match and If-None-Match of a write; None if there are none. Raises Invalid if one is malformed,
    and for If-Unmodified-Since without If-Match (501)."""
    found = plain_conditions(headers)
    if found is None:
        return None
    return Conditions(as_stored(found.if_match), as_stored(found.if_none_match))


def read_conditions(headers: Any, head: Head) -> int:
    """The status of a GET or HEAD by its conditions: 200, 304 or 412. Raises Invalid."""
    return read_status(headers, shown_etag(head.etag), head.modified_us)


# --- what describes an object


def described(headers: Any) -> tuple[str, dict[str, str] | None]:
    """Return the content type (by default DEFAULT_TYPE) and the metadata (None if there is none) in the headers of a
    write. `aws-chunked` is removed from Content-Encoding. Raises Invalid."""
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
    """The type of a stored checksum: FULL_OBJECT if it covers the object's bytes, COMPOSITE if it covers the checksums of
    the parts. A composite one ends with `-` and the number of parts."""
    return COMPOSITE if "-" in value else FULL_OBJECT


def sum_elements(head: Head) -> list[Xml]:
    """The XML elements with an object's checksums and their type; [] if it has none."""
    found = [element(f"Checksum{name.upper()}", value) for name, value in sums_of(head).items()]
    kinds = [element("ChecksumType", sum_type(value)) for value in sums_of(head).values()]
    return found + kinds[:1]


def part_sums(part: Part) -> list[Xml]:
    """The checksums of a part as elements of an answer."""
    return [element(f"Checksum{name.upper()}", value) for name, value in (part.sums or {}).items()]


def sum_headers(sums: Mapping[str, str] | None) -> dict[str, str]:
    """The headers with these checksums, without their type."""
    return {HEADER_PREFIX + name: value for name, value in (sums or {}).items()}


def checksums(head: Head) -> dict[str, str]:
    """The headers with the checksums of an object, and their type."""
    found: dict[str, str] = {}
    for name, value in sums_of(head).items():
        found[HEADER_PREFIX + name] = value
        found.setdefault(f"{HEADER_PREFIX}type", sum_type(value))
    return found
