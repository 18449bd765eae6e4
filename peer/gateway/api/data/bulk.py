"""POST /v1/buckets/{bucket}/delete: many objects in one request."""

from typing import Annotated, Final

from msgspec import UNSET, Meta, Struct, UnsetType

from atoll.errors import AtollError
from peer.base.shapes import about
from peer.gateway.api.context import Call
from peer.gateway.api.data.objects import operation_of
from peer.gateway.api.declare import OPERATION, route
from peer.gateway.api.errors import error_fields, member_names
from peer.gateway.http.conditions import parse_etags
from peer.identity.access.actions import Action
from peer.identity.access.restarts import delete_allowed
from peer.objects.conditions import Conditions
from peer.objects.deletions import Deletion
from peer.objects.names import check_key

MAX_KEYS: Final = 1000
MAX_BODY_BYTES: Final = 8 << 20
"""Enough for MAX_KEYS escaped keys of full length."""
_RESULT_VARIANTS: Final = [
    {"required": names, "properties": {name: {} for name in names}}
    for names in (["key", "existed", "version", "marker"], ["key", "error"])
]
"""The two sets of fields that a result can have. msgspec cannot describe an untagged union of records."""


class UnwantedObject(Struct):
    key: str
    version: str | None = None
    """Remove this version permanently. By default the current object is deleted."""
    if_match: str | None = None
    """Delete the object only if it has this ETag, or one of these, as with If-Match."""


class UnwantedObjects(Struct):
    objects: Annotated[list[UnwantedObject], Meta(min_length=1, max_length=MAX_KEYS)]
    batch: Annotated[str, Meta(pattern=r"^[0-9A-Za-z._-]*$", max_length=32)] = ""
    """A label for the new delete markers. Lists of versions show it, so that you can tell which objects were deleted
    together."""
    spare_current: bool = False
    """Do not remove a version that is the current object. Its result is then PreconditionFailed."""


class DeletionError(Struct):
    code: str
    message: str
    retry: bool


class DeletionResult(Struct):
    key: str
    existed: bool | UnsetType = UNSET
    """Whether there was such an object."""
    version: str | UnsetType | None = UNSET
    """The delete marker that now hides the object, or the version that was removed."""
    marker: bool | UnsetType = UNSET
    """Whether `version` is a delete marker."""
    error: DeletionError | UnsetType = UNSET


class DeletionResults(Struct):
    """The result for each object."""

    results: Annotated[list[DeletionResult], about(allOf=[{"items": {"anyOf": _RESULT_VARIANTS}}])]


@route(
    "POST /v1/buckets/{bucket}/delete", "delete_objects", Action.DeleteObject, by_handler=True,
    max_body_bytes=MAX_BODY_BYTES, headers=[OPERATION],
)  # fmt: skip
async def delete_objects(call: Call, bucket: str, body: UnwantedObjects) -> DeletionResults:
    """Delete up to 1,000 objects.

    The answer has a result for each object, in the order of the request. The status is 200 even if some objects could not
    be deleted, or a policy denies it. An object that does not exist counts as deleted. While no majority answers, the
    remaining objects are not tried. A malformed entry, or one outside the grants of the access key, fails the whole
    request.
    """
    call.subject = bucket, b"", None
    call.to_delete = [(bucket, entry.key.encode(), entry.version) for entry in body.objects]
    operation = operation_of(call.request.headers)
    deletions = [_deletion(entry, body) for entry in body.objects]
    gate, sender, action = call.context.gate, call.principal, Action.DeleteObject
    for item in deletions:
        gate.check(sender, action, bucket, item.key)
    await gate.reach(sender, bucket, call)
    outcomes = await delete_allowed(gate, sender, bucket, deletions, call, operation)
    names, results = member_names(call.context.replica), []
    call.deleted = outcomes
    for item, result in zip(deletions, outcomes, strict=True):
        if isinstance(result, AtollError):
            results.append(
                DeletionResult(item.key.decode(), error=DeletionError(**error_fields(result, names)))
            )
        else:
            results.append(DeletionResult(item.key.decode(), result.existed, result.version, result.marker))
    return DeletionResults(results)


def _deletion(entry: UnwantedObject, body: UnwantedObjects) -> Deletion:
    key = check_key(entry.key.encode())
    etags = frozenset() if entry.if_match is None else parse_etags(entry.if_match, "if_match")
    spare = body.spare_current and entry.version is not None
    conditions = Conditions(etags, spare=spare) if entry.if_match is not None or spare else None
    return Deletion(key, entry.version, conditions, batch=body.batch)
