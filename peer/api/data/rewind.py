"""POST /v1/buckets/{bucket}/rewind: make objects what they were at an earlier time (`peer.rewind`)."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import UNSET, Struct, UnsetType

from peer.access.actions import Action
from peer.access.facts import Does
from peer.api.arguments import time_us
from peer.api.context import Call
from peer.api.data.objects import text_of
from peer.api.declare import route
from peer.api.errors import KeyProblem, error_fields, member_names
from peer.base.shapes import Count, Time, about
from peer.base.times import SECOND_US, iso_time
from peer.errors import Conflict, invalid_argument
from peer.objects.heads import ENABLED
from peer.objects.names import check_key
from peer.objects.versions.past import Name
from peer.rewind.past import Past
from peer.rewind.rewinder import Change, Kind, Rewinder

AS_OF_SKEW_S: Final = 60


class Rewind(Struct):
    to: Time
    """The time to go back to."""
    prefix: str | None = None
    """The keys that begin with this; "" for the whole bucket. Give this or key."""
    key: str | None = None
    after: str = ""
    """next of the page before."""
    as_of: Annotated[
        str | None, about("Without it nothing changes. To act, send as_of of the preview's first page.")
    ] = None


class RewoundName(Struct):
    bucket: str
    key: str


class RewoundKey(Struct):
    bucket: str
    key: str
    change: Kind
    size: Count
    """Of the version that comes back, or that goes; 0 if that is not known."""
    renamed: RewoundName | UnsetType = UNSET
    """The other name, if this undoes a rename."""
    error: KeyProblem | UnsetType = UNSET
    """Why the key is left as it is."""


class Rewound(Struct):
    """A page of what a rewind would do, or has done."""

    as_of: Time
    """A rewind to the as_of of the first page takes this one back."""
    changes: list[RewoundKey]
    looked: Count
    """How many keys of the range this page covers."""
    warnings: list[str]
    next: str | None
    """Send it as after to go on; null at the end."""


@route(
    "POST /v1/buckets/{bucket}/rewind", "copy_object", Action.ListBucketVersions, by_handler=True, errors=[409]
)  # fmt: skip
async def rewind_objects(call: Call, bucket: str, body: Rewind) -> Rewound:
    """Make objects what they were at an earlier time, or show what that would change; a page at a time.

    It only adds versions, which count towards quotas, and delete markers. A version comes back without its ACL and lock,
    as copies do. A rename is undone if either of its names is in the range. A key that was written after as_of is left
    alone, with the error ChangedMeanwhile. One that equals its past is no change, so a request can be repeated. The status
    is 200 also if keys have errors."""
    if (body.prefix is None) == (body.key is None):
        raise invalid_argument('give either key or prefix; the prefix "" is the whole bucket')
    start = (body.prefix or "").encode() if body.key is None else check_key(body.key.encode())
    past = Past(call, call.context.replica, time_us(body.to, "to"), body.to)
    as_of_us = None if body.as_of is None else time_us(body.as_of, "as_of")
    if as_of_us is not None and as_of_us > past.now_us + AS_OF_SKEW_S * SECOND_US:
        raise invalid_argument("as_of is in the future; take it from the preview")
    permit, known = await past.open(bucket, Does(prefix=start))
    if as_of_us is not None and known.versioning != ENABLED:
        raise Conflict(
            f"versioning of bucket {bucket!r} is suspended; run `atoll bucket versioning {bucket} --enable` first",
            code="InvalidBucketState", status=409,
        )  # fmt: skip
    if body.key is None:
        lines, goes_on = await past.timelines(permit, start, body.after.encode())
    else:
        lines, goes_on = [await past.timeline(Name(bucket, start))], None
        lines = [line for line in lines if line.newest is not None and start > body.after.encode()]
    page = Rewinder(past, Name(bucket, start), body.key is None, as_of_us, lines)
    if (looked := await past.each(lines, page.rewind)) < len(lines):
        goes_on = lines[looked - 1].name.key
    return Rewound(
        iso_time(as_of_us or past.now_us), [_shown(call, page.changes[name]) for name in sorted(page.changes)], looked,
        past.warnings, None if goes_on is None else text_of(goes_on),
    )  # fmt: skip


def _shown(call: Call, change: Change) -> RewoundKey:
    shown = RewoundKey(change.name.bucket, text_of(change.name.key), change.kind, change.size)
    if change.renamed:
        shown.renamed = RewoundName(change.renamed.bucket, text_of(change.renamed.key))
    if change.error:
        shown.error = KeyProblem(**error_fields(change.error, member_names(call.context.replica)))
    return shown
