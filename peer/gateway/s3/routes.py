"""The table of operations, and the routing of a request to its handler.

A request is an operation of the service, of a bucket or of an object. Its method and the names of its query parameters
say which. An entry of the table has the names that it `needs`, and those that it also `takes`. Of the entries whose needs
are met, the one with the most needs wins.

`harmless` says which other parameters and headers are ignored. Of the rest, what S3 has and Atoll lacks gets 501; what S3
does not have either gets 400 or 405.

A new operation is an entry here and a handler in the module of its subject. Bucket settings come from `settings.FORMS`.
"""

from collections.abc import Awaitable, Callable, Iterator
from typing import Any, NamedTuple
from urllib.parse import unquote_plus

from aiohttp import web

from peer.gateway.http.accounting import OTHER
from peer.gateway.http.urls import parse_query
from peer.gateway.s3 import (
    attributes,
    buckets,
    bulk,
    classes,
    copies,
    customer,
    forms,
    listing,
    multipart,
    objects,
)
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.errors import S3Error
from peer.gateway.s3.harmless import STORES, UNCONDITIONAL, WRITES, is_harmless
from peer.gateway.s3.headers import is_argument
from peer.gateway.s3.subresources import acls, encryption, locks, policies, settings, tagging, unset
from peer.identity.access.actions import Action
from peer.objects.metadata import REDIRECT

type Handler = Callable[[S3Call], Awaitable[web.StreamResponse]]
READS = ("GET", "HEAD")


class Operation(NamedTuple):
    """One operation of S3. `needs` and `takes` are names of query parameters and headers."""

    method: str
    needs: frozenset[str]
    action: Action | None
    """The action to authorize; None if the handler does that, because the keys are in the body."""
    metric_name: str
    """The operation's name in the metrics."""
    handler: Handler
    takes: frozenset[str]
    traits: frozenset[str] = frozenset()
    """`takes`, and the other traits by which `harmless` tells operations apart."""


def _on(
    method: str, needs: str, action: str, metric_name: str, handler: Handler, takes: str = ""
) -> Operation:
    """Make a table entry. `needs` and `takes` are separated by spaces, and `action` is the name of an Action."""
    gate_action = Action[action] if action else None
    traits = taken = frozenset(f"{needs} {takes}".split())
    if method not in READS:
        traits |= {WRITES, STORES} if gate_action is Action.PutObject or handler is forms.post else {WRITES}
        # Clients repeat the condition of an upload in all its requests. Its start and its completion obey it.
        if action not in ("PutObject", "AbortMultipartUpload", "DeleteObject", "CreateBucket"):
            traits |= {UNCONDITIONAL}
    return Operation(method, frozenset(needs.split()), gate_action, metric_name, handler, taken, traits)


def _setting_operations(form: settings.Form[Any]) -> Iterator[Operation]:
    setting, parameter = form.setting, form.parameter
    metric_name = "bucket" if parameter == "versioning" else "settings"
    yield _on("GET", parameter, setting.get.name, metric_name, form.get)
    yield _on("PUT", parameter, setting.put.name, metric_name, form.put, form.takes)
    if setting.delete is not None:
        yield _on("DELETE", parameter, setting.delete.name, metric_name, form.delete)


def _table(*operations: Operation) -> tuple[Operation, ...]:
    """Sort operations so that the most specific one matches first."""
    return tuple(sorted(operations, key=lambda operation: -len(operation.needs)))


BUCKETS = "prefix max-buckets continuation-token bucket-region"
PAGE = "prefix delimiter max-keys encoding-type x-amz-optional-object-attributes"
V2_PAGE = f"{PAGE} continuation-token start-after fetch-owner"
VERSIONS_PAGE = f"{PAGE} key-marker version-id-marker"
KEY = " ".join(customer.HEADERS).lower()
READ = " ".join(("versionId", "partNumber", KEY, encryption.HEADER, *objects.OVERRIDES))
WRITE = (
    f"{KEY} {tagging.HEADER} {acls.HEADER} {classes.HEADER} {encryption.HEADER} {locks.HEADERS} {REDIRECT}"
)
COPY = " ".join((*copies.HEADERS, "x-amz-metadata-directive", "x-amz-tagging-directive", WRITE))
COPY_PART = " ".join((*copies.HEADERS, multipart.RANGE, WRITE))
ATTRIBUTES = f"versionId {KEY} {attributes.HEADER} {attributes.LIMIT} {attributes.MARKER}"
ANNOTATIONS_PAGE = "versionId annotation-prefix max-annotation-results continuation-token"
UPLOADS_PAGE = "prefix delimiter max-uploads encoding-type key-marker upload-id-marker"

SERVICE = _table(_on("GET", "", "ListAllMyBuckets", "list_buckets", buckets.list_buckets, BUCKETS))

BUCKET = _table(
    _on(
        "PUT",
        "",
        "CreateBucket",
        "bucket",
        buckets.create,
        f"{acls.HEADER} {acls.OWNERSHIP_HEADER} {locks.ENABLED}",
    ),
    _on("HEAD", "", "HeadBucket", "bucket", buckets.head),
    _on("GET", "location", "GetBucketLocation", "bucket", buckets.location),
    _on("DELETE", "", "DeleteBucket", "bucket", buckets.delete),
    _on("GET", "", "ListBucket", "list_objects", listing.list_v1, f"{PAGE} marker"),
    _on("GET", "list-type", "ListBucket", "list_objects", listing.list_v2, V2_PAGE),
    _on("GET", "versions", "ListBucketVersions", "list_objects", listing.list_versions, VERSIONS_PAGE),
    _on("GET", "uploads", "ListBucketMultipartUploads", "multipart", multipart.list_uploads, UPLOADS_PAGE),
    _on("POST", "", "", "put_object", forms.post),
    _on("POST", "delete", "", "delete_objects", bulk.delete_objects),
    *(operation for form in settings.FORMS for operation in _setting_operations(form)),
    _on("GET", "acl", "GetBucketAcl", "settings", acls.get),
    _on("PUT", "acl", "PutBucketAcl", "settings", acls.put, acls.HEADER),
    _on("GET", "policyStatus", "GetBucketPolicyStatus", "settings", policies.status),
    _on("GET", "encryption", "GetEncryptionConfiguration", "settings", encryption.get),
    _on("PUT", "encryption", "PutEncryptionConfiguration", "settings", encryption.put),
    _on("DELETE", "encryption", "PutEncryptionConfiguration", "settings", encryption.delete),
    *(
        _on("GET", name, f"Get{setting.action}", "settings", setting.get, "id")
        for name, setting in unset.OF_BUCKET.items()
    ),
    *(
        _on("DELETE", name, f"Put{setting.action}", "settings", unset.remove, "id")
        for name, setting in unset.REMOVABLE.items()
    ),
    *(
        _on("PUT", name, f"Put{entry.action}", "settings", entry.put)
        for name, entry in unset.SETTABLE.items()
    ),
)

OBJECT = _table(
    _on("PUT", "", "PutObject", "put_object", objects.put, WRITE),
    _on("PUT", "x-amz-copy-source", "PutObject", "copy_object", copies.copy, COPY),
    _on("GET", "", "GetObject", "get_object", objects.get, READ),
    _on("HEAD", "", "GetObject", "head_object", objects.get, READ),
    _on("POST", "uploads", "PutObject", "multipart", multipart.begin, WRITE),
    _on("PUT", "partNumber uploadId", "PutObject", "put_part", multipart.put_part, WRITE),
    _on(
        "PUT",
        "partNumber uploadId x-amz-copy-source",
        "PutObject",
        "put_part",
        multipart.copy_part,
        COPY_PART,
    ),
    _on(
        "GET",
        "uploadId",
        "ListMultipartUploadParts",
        "multipart",
        multipart.list_parts,
        f"max-parts part-number-marker {KEY}",
    ),
    _on("POST", "uploadId", "PutObject", "multipart", multipart.complete, f"{multipart.SIZE} {WRITE}"),
    _on("DELETE", "uploadId", "AbortMultipartUpload", "multipart", multipart.abort),
    _on("GET", "attributes", "GetObjectAttributes", "head_object", attributes.get, ATTRIBUTES),
    _on("DELETE", "", "DeleteObject", "delete_object", objects.delete, "versionId"),
    _on("GET", "tagging", "GetObjectTagging", "settings", tagging.get, "versionId"),
    _on("PUT", "tagging", "PutObjectTagging", "settings", tagging.put, "versionId"),
    _on("DELETE", "tagging", "DeleteObjectTagging", "settings", tagging.delete, "versionId"),
    _on("GET", "acl", "GetObjectAcl", "settings", acls.get_of_object, "versionId"),
    _on("PUT", "acl", "PutObjectAcl", "settings", acls.put_of_object, f"versionId {acls.HEADER}"),
    _on("GET", "retention", "GetObjectRetention", "settings", locks.get_retention, "versionId"),
    _on("PUT", "retention", "PutObjectRetention", "settings", locks.put_retention, "versionId"),
    _on("GET", "legal-hold", "GetObjectLegalHold", "settings", locks.get_hold, "versionId"),
    _on("PUT", "legal-hold", "PutObjectLegalHold", "settings", locks.put_hold, "versionId"),
    # These reveal no more than HeadObject, and need the same permission.
    _on("GET", "annotation", "GetObject", "settings", unset.list_annotations, ANNOTATIONS_PAGE),
    _on("GET", "annotation annotationName", "GetObject", "settings", unset.get_annotation, "versionId"),
)

PLAIN = {operation.method: operation for operation in OBJECT if not operation.needs}
"""The operations of objects that need no parameter, by method. Most requests ask for one of them."""

MISSING = {
    ("GET", "SERVICE"): ["events"],  # MinIO only: `mc watch` would mistake a listing for an event stream
    ("GET", "BUCKET"): [
        "abac",
        "default-storage-class",
        "events",
        "metadataConfiguration",
        "metadataTable",
        "session",
    ],
    ("PUT", "BUCKET"): [
        *("abac", "default-storage-class", *unset.REMOVABLE),
        *("metadataAnnotationTable", "metadataInventoryTable", "metadataJournalTable"),
    ],
    ("POST", "BUCKET"): ["metadataConfiguration", "metadataTable"],
    ("DELETE", "BUCKET"): ["metadataConfiguration", "metadataTable"],
    ("GET", "OBJECT"): ["part", "torrent"],
    ("PUT", "OBJECT"): ["annotation", "encryption", "renameObject"],
    ("POST", "OBJECT"): ["restore", "select"],
    ("DELETE", "OBJECT"): ["annotation"],
}
"""Method and kind of resource -> the sub-resources that select an operation that Atoll does not have."""
SELECTORS = frozenset(("versionId",)).union(*MISSING.values(), *(op.needs for op in (*BUCKET, *OBJECT)))
"""The sub-resources of S3: parameters that say what a request is about. None is ever ignored."""
TAKEN = frozenset[str]().union(*(op.takes for op in (*SERVICE, *BUCKET, *OBJECT)))
"""The parameters and headers that any operation takes."""

KINDS = {
    "put_object": "PUT",
    "copy_object": "PUT",
    "put_part": "PUT",
    "multipart": "PUT",
    "get_object": "GET",
    "head_object": "HEAD",
    "delete_object": "DELETE",
    "delete_objects": "DELETE",
    "list_objects": "list",
    "list_buckets": "views",
    "bucket": "bucket",
    "settings": "bucket",
    "health": "",
    OTHER: "",
}
"""Name under which requests are counted -> the kind under which `atoll status` and the events add them up."""


def query_of(method: str, raw: str) -> dict[str, str]:
    """Parse a query. Reads drop parameters that no operation knows, which may thus be repeated or badly encoded."""
    if method in READS:
        named = ((unquote_plus(part.partition("=")[0]), part) for part in raw.split("&"))
        raw = "&".join([part for name, part in named if name in TAKEN or _is_binding(name)])
    return parse_query(raw)


def refuse_listening(method: str, raw_query: str) -> None:
    """Raise S3Error for MinIO's request for a stream of events. This comes before the check of the signature, because
    `mc watch` repeats `events` and signs the values unsorted. Its user would be told to check the keys."""
    if method == "GET" and any(part.startswith("events=") for part in raw_query.split("&")):
        raise S3Error(
            "NotImplemented",
            "Atoll does not support `mc watch`. To send a bucket's changes to a webhook, use `atoll bucket notify`.",
        )


def _is_binding(parameter: str) -> bool:
    """Whether even a read must obey or refuse this parameter."""
    return parameter in SELECTORS or parameter[:6].lower() == "x-amz-"


def operation_of(call: S3Call) -> Operation:
    """Return the operation that a request asks for. Raises S3Error if there is none, or if it refuses a parameter of the
    request. The parameters that it ignores are removed from `call.query`, so that none can satisfy a policy condition."""
    if call.key and not call.query and "x-amz-copy-source" not in call.headers and call.method in PLAIN:
        return PLAIN[call.method]
    table = OBJECT if call.key else BUCKET if call.bucket else SERVICE
    given = {name for name in call.query if is_argument(name, call.signed.presigned)}
    names = given | {"x-amz-copy-source"} if "x-amz-copy-source" in call.headers else given
    operation = next((op for op in table if op.method == call.method and op.needs <= names), None)
    if operation is None:
        raise _refusal(call, given, None)
    # An `x-amz-` parameter counts as its header, but is obeyed only in a presigned URL, where it is not among `given`.
    as_headers = {name for name in given if name.startswith("x-amz-")}
    harmless = {
        name
        for name in given
        if is_harmless(name if name in as_headers else f"?{name}", call.query[name], operation.traits)
    }
    writes = call.method not in READS
    unexpected = given - harmless - (operation.takes - as_headers if writes else operation.takes)
    if unexpected and (writes or any(map(_is_binding, unexpected))):
        raise _refusal(call, unexpected, operation)
    for name in harmless | unexpected:
        del call.query[name]
    return operation


def _refusal(call: S3Call, unexpected: set[str], nearest: Operation | None) -> S3Error:
    """Return the error for parameters that the `nearest` operation does not take. That is None if no operation matched."""
    kind = "OBJECT" if call.key else "BUCKET" if call.bucket else "SERVICE"
    if missing := unexpected.intersection(MISSING.get((call.method, kind), ())):
        return not_implemented(min(missing))
    if nearest is None or unexpected & SELECTORS - {"versionId", "partNumber", "uploadId"}:
        return S3Error("MethodNotAllowed", Method=call.method, ResourceType=kind)
    if misplaced := unexpected & (SELECTORS if call.method in READS else TAKEN):
        name = min(misplaced)
        message = f"This operation does not accept {name} in its query."
        return S3Error("InvalidArgument", message, ArgumentName=name)
    return not_implemented(min(unexpected, key=lambda name: (not _is_binding(name), name)))


def not_implemented(what: str) -> S3Error:
    """The error (501) for a query parameter that Atoll does not implement in this request."""
    return S3Error("NotImplemented", f"Atoll does not implement {what[:80]} here.")
