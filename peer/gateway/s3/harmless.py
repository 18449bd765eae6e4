"""The table of headers, query parameters and XML members that are harmless: they are empty, state the default, or belong to
another operation and can change nothing in this one.

HARMLESS-1  What is harmless is removed before the gate or a handler sees it. So the request is authorized, executed and
            answered as it would be without it, and nothing that is ignored can satisfy a policy (ACCESS-3).
HARMLESS-2  A write or deletion refuses each `x-amz-` header, parameter and member that it does not obey and that the table
            does not list. No row lets it ignore a selector, filter, condition, version, upload or source, even if empty.

A read also ignores what the table does not list, unless that selects something else to read. The table is applied by
`headers.sift_headers`, `routes.operation_of` and `xml`.
"""

from collections.abc import Set
from typing import Final, NamedTuple


class Row(NamedTuple):
    """Names that are harmless for the same reason. `names` and `unless` are separated by spaces."""

    names: str
    """Each is a `header` in lower case, a `?parameter`, or a `Parent/Member` of XML."""
    values: tuple[str, ...] | None = None
    """The harmless values; None for all. For an operation that takes the name, only an EMPTY row applies."""
    unless: str = ""
    """The row does not apply to operations with one of these traits, where the sender would expect an effect."""


EMPTY: Final = ("",)
WRITES: Final = "writes"
"""The trait of all operations but reads."""
STORES: Final = "stores"
"""The trait of the operations that store content."""
UNCONDITIONAL: Final = "unconditional"
"""The trait of writes that cannot honour If-Match and the like, and therefore refuse them."""


def _prefixed(prefix: str, suffixes: str) -> str:
    return " ".join(prefix + suffix for suffix in suffixes.split())


_SSE = "x-amz-server-side-encryption"
_KMS = _prefixed(_SSE, "-aws-kms-key-id -context")
_GRANTS = _prefixed("x-amz-grant-", "full-control read read-acp write write-acp")
_LOCK = _prefixed("x-amz-object-lock-", "mode retain-until-date legal-hold")
_EVENT_HOLD = "x-amz-object-lock-event-hold"
_EVENT_HOLDS = f"{_EVENT_HOLD} {_EVENT_HOLD}-duration-days {_EVENT_HOLD}-duration-years"
_LABELS = "x-amz-acl x-amz-storage-class x-amz-website-redirect-location"
_DIRECTIVES = "x-amz-metadata-directive x-amz-tagging-directive"
_LOCK_ENABLED = "x-amz-bucket-object-lock-enabled"
_TRANSITION_SIZE = "x-amz-transition-default-minimum-object-size"
_RESPONSE_PARAMETERS = "?encoding-type ?fetch-owner " + _prefixed(
    "?response-", "cache-control content-disposition content-encoding content-language content-type expires"
)

TABLE: Final = (
    # Empty: a program sends an option that its user has not set.
    Row(f"{_LABELS} {_GRANTS} {_LOCK} {_SSE} {_KMS} {_DIRECTIVES} x-amz-tagging x-amz-mfa", EMPTY),
    Row(f"{_LOCK_ENABLED} {_TRANSITION_SIZE} x-amz-object-ownership x-amz-bucket-namespace", EMPTY),
    Row(f"{_RESPONSE_PARAMETERS} {_EVENT_HOLDS}", EMPTY),
    Row("if-match if-none-match x-amz-expected-bucket-owner ?bucket-region ?max-keys", EMPTY, unless=WRITES),
    Row(_prefixed("CreateBucketConfiguration/", "Location Bucket"), EMPTY),
    Row("Rule/Transition Rule/NoncurrentVersionTransition Rule/AbortIncompleteMultipartUpload", EMPTY),
    Row("Retention/EventHold Retention/EventHoldDuration DefaultRetention/DefaultEventHold", EMPTY),
    Row("Grantee/EmailAddress", EMPTY),
    # The default.
    Row("x-amz-acl", ("private", "bucket-owner-full-control", "bucket-owner-read")),
    Row("x-amz-storage-class", ("STANDARD",)),
    Row("x-amz-object-ownership", ("BucketOwnerEnforced",)),
    Row("x-amz-object-lock-legal-hold", ("OFF",), unless="legal-hold retention"),
    Row("x-amz-bucket-namespace", ("global",)),
    Row(_EVENT_HOLD, ("OFF",)),
    Row(_LOCK_ENABLED, ("false",)),
    Row("VersioningConfiguration/MFADelete", ("", "Disabled")),
    # Without an effect in Atoll.
    Row(_prefixed("x-amz-", "te api-version user-agent request-payer")),
    Row(f"x-amz-object-annotation-directive x-amz-bucket-object-lock-token {_SSE}-bucket-key-enabled"),
    # Meant for another operation: a program sends the same options with every request.
    Row(_LABELS, unless=STORES),
    Row(_GRANTS, unless=f"{STORES} x-amz-acl"),
    Row("x-amz-tagging", unless=f"{STORES} tagging"),
    Row("x-amz-bucket-namespace", unless=_LOCK_ENABLED),
    Row(f"{_LOCK} {_EVENT_HOLDS}", unless=f"{STORES} {_LOCK_ENABLED} object-lock retention legal-hold"),
    Row(f"{_SSE} {_KMS}", unless=f"{STORES} encryption"),
    Row(_prefixed(f"{_SSE}-customer-", "algorithm key key-md5"), unless=STORES),
    Row(_prefixed("x-amz-copy-source-server-side-encryption-customer-", "algorithm key key-md5")),
    Row(_LOCK_ENABLED, unless=f"{STORES} object-lock versioning"),
    Row("x-amz-object-ownership", unless="ownershipControls"),
    Row(f"{_DIRECTIVES} {_TRANSITION_SIZE} {_RESPONSE_PARAMETERS}"),
    Row(_prefixed("x-amz-", "confirm-remove-self-bucket-access skip-destination-validation")),
    Row(_prefixed("x-amz-", "object-attributes optional-object-attributes max-parts part-number-marker")),
    # Copied from a response: a program sends back the entries of a listing or an ACL.
    Row("Part/Size Part/LastModified Grantee/DisplayName Grantee/Type"),
    Row(
        _prefixed(
            "Object/", "LastModified StorageClass Owner IsLatest ChecksumAlgorithm ChecksumType RestoreStatus"
        )
    ),
)
ROOTS: Final = {"CompletedMultipartUpload": "CompleteMultipartUpload"}
"""The name that some SDKs give the root of a document -> its name in S3."""

_ROWS: dict[str, list[Row]] = {}
for _row in TABLE:
    for _name in _row.names.split():
        _ROWS.setdefault(_name, []).append(_row)


def is_harmless(name: str, value: str | None, traits: Set[str] = frozenset()) -> bool:
    """Whether an operation with these traits ignores this name and value. An element with children has the value None."""
    if name not in _ROWS:
        return False
    taken = name.removeprefix("?") in traits
    return any(
        (row.values is None or value in row.values)
        and (row.values == EMPTY or not taken)
        and traits.isdisjoint(row.unless.split())
        for row in _ROWS[name]
    )
