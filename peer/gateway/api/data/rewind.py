"""POST /v1/buckets/{bucket}/rewind: restores the state that objects had at an earlier time (`peer.services.rewind`)."""

import base64
from functools import partial
from typing import Annotated, Final

from msgspec import UNSET, Struct, UnsetType, msgpack

from atoll.errors import Conflict, Corrupt, Denied, invalid_argument
from peer.base.shapes import Count, Time, about
from peer.base.times import SECOND_US, iso_time
from peer.gateway.api.arguments import time_us
from peer.gateway.api.context import Call
from peer.gateway.api.data.objects import text_of
from peer.gateway.api.declare import route
from peer.gateway.api.errors import KeyProblem, error_fields, member_names
from peer.gateway.http.accesslog import ACCESS_LOG
from peer.identity.access.actions import Action
from peer.identity.access.facts import Params
from peer.identity.accounts.quotas.usage import NOTHING
from peer.identity.accounts.sealing import url_text
from peer.objects.callers import payer
from peer.objects.heads import ENABLED
from peer.objects.names import check_key
from peer.objects.versions.past import Name, Timeline
from peer.services.rewind.past import Past
from peer.services.rewind.progress import Kind, Progress
from peer.services.rewind.rewinder import Change, Rewinder

AS_OF_SKEW_S: Final = 60
_TOKEN_SEPARATOR: Final = "\0rewind:"
"""Separates a key from the sealed `Progress` in `next`."""
_NO_UNDO: Final = (
    "Undoing this would need more than twice a quota, so an operator would have to raise it first."
)


class Rewind(Struct):
    to: Time
    """The time to go back to."""
    prefix: str | None = None
    """Rewind the objects whose names begin with this text; an empty string means the whole bucket. Give either `prefix` or
    `key`."""
    key: str | None = None
    after: str = ""
    """The `next` of the previous page."""
    as_of: Annotated[
        str | None,
        about(
            "Without this field, the request is a preview and changes nothing. To rewind, send the `as_of` of the"
            " preview's first page."
        ),
    ] = None


class RewoundName(Struct):
    bucket: str
    key: str


class RewoundKey(Struct):
    bucket: str
    key: str
    change: Kind
    size: Count
    """The size of the version that comes back, or of the one that is deleted; 0 if it is not known."""
    renamed: RewoundName | UnsetType = UNSET
    """The object's other name, if this change undoes a rename."""
    error: KeyProblem | UnsetType = UNSET
    """Why the object is left as it is."""


class Rewound(Struct):
    """A page of what a rewind would do, or has done."""

    as_of: Time
    """To undo this rewind, rewind to the `as_of` of its first page."""
    changes: list[RewoundKey]
    looked: Count
    """How many object names of the range this page has dealt with."""
    warnings: list[str]
    next: str | None
    """The `after` of the next page; null on the last page."""
    refusal: KeyProblem | None = None
    """Why the rewind would be refused; set on one page of a preview."""


@route(
    "POST /v1/buckets/{bucket}/rewind", "copy_object", Action.ListBucketVersions, by_handler=True, errors=[409]
)  # fmt: skip
async def rewind_objects(call: Call, bucket: str, body: Rewind) -> Rewound:
    """Rewind objects to an earlier time, or preview what that would change, a page at a time.

    A rewind only adds versions and delete markers. A version comes back without its ACL and lock, as a copy does. A rename
    is undone if either of its names is in the range.

    The new versions count towards quotas, and may reach twice a quota. Beyond that the answer is 403 QuotaExceeded, before
    anything changes.

    Deletions come last, so the range is read several times, and pages may be empty. If an addition has failed, the objects
    that were to be deleted stay, with the error AdditionFailed. An object that was written after `as_of` is left alone,
    with the error ChangedMeanwhile. The status is 200 even if objects have errors.

    An object that already equals its earlier state is not changed, so a request can be repeated.
    """
    if (body.prefix is None) == (body.key is None):
        raise invalid_argument('give either key or prefix; the prefix "" is the whole bucket')
    start = (body.prefix or "").encode() if body.key is None else check_key(body.key.encode())
    past = Past(call, call.context.gate, call.context.replica, time_us(body.to, "to"), body.to)
    as_of_us = None if body.as_of is None else time_us(body.as_of, "as_of")
    if as_of_us is not None and as_of_us > past.now_us + AS_OF_SKEW_S * SECOND_US:
        raise invalid_argument("as_of is in the future; take it from the preview")
    _, record = await past.open(bucket, Params(prefix=start))
    if as_of_us is not None and record.versioning != ENABLED:
        raise Conflict(
            f"versioning of bucket {bucket!r} is suspended; run `atoll bucket versioning {bucket} --enable` first",
            code="InvalidBucketState", status=409,
        )  # fmt: skip
    acts = as_of_us is not None
    purpose = f"{'rewind' if acts else 'preview'} {bucket}/".encode() + start
    progress = _parse_progress(call, body.after, purpose)
    answer = await _advance(call, past, Name(bucket, start), body.key is None, as_of_us, progress)
    if acts:
        await call.context.accounts.quotas.release_blocks(
            {(change.bucket, payer()): NOTHING for change in answer.changes}
        )
    if progress.measuring or progress.kinds:
        sealed = call.context.accounts.sealer.seal(msgpack.encode(progress), purpose)
        answer.next = text_of(progress.start) + _TOKEN_SEPARATOR + url_text(sealed)
    return answer


def _parse_progress(call: Call, after: str, purpose: bytes) -> Progress:
    _, has_token, token = after.rpartition(_TOKEN_SEPARATOR)
    if not has_token:
        return Progress(after.encode(), after.encode())
    try:
        sealed = base64.urlsafe_b64decode(token + "==")
        return msgpack.decode(call.context.accounts.sealer.open_token(sealed, purpose), type=Progress)
    except ValueError, Corrupt:
        raise invalid_argument("after is from another rewind, preview or cluster key; begin again") from None


async def _advance(
    call: Call, past: Past, start: Name, is_prefix: bool, as_of_us: int | None, progress: Progress
) -> Rewound:
    """Process one page of the current pass, or all passes if the range has only one page."""
    answer, acts = (
        Rewound(iso_time(as_of_us or past.now_us), [], 0, past.warnings, None),
        as_of_us is not None,
    )
    changes: dict[Name, Change] = {}
    is_first_page = progress.after == progress.start
    while progress.measuring or progress.kinds:
        lines, next_key = await _read_timelines(past, start, is_prefix, progress.after)
        page = Rewinder(past, start, is_prefix, as_of_us, lines, progress, partial(ACCESS_LOG.item, call))
        if (looked := await past.each(lines, page.rewind)) < len(lines):
            next_key = lines[looked - 1].name.key
        differing = sum(line.name in page.changes for line in lines)
        answer.looked += looked - differing if progress.measuring else differing
        if not progress.measuring:
            # Keep the success of an earlier pass, even if a client has written the name since.
            changes |= page.changes | {name: change for name, change in changes.items() if not change.error}
        if next_key is not None:
            progress.after = next_key
            break
        if progress.measuring and (refusal := await _quota_error(call, past, progress)):
            if acts:
                raise refusal
            answer.refusal = KeyProblem(**error_fields(refusal, member_names(call.context.replica)))
        progress.end_pass(acts=acts)
        if not is_first_page:
            break
    answer.changes = [_change_entry(call, changes[name]) for name in sorted(changes)]
    return answer


async def _read_timelines(
    past: Past, start: Name, is_prefix: bool, after: bytes
) -> tuple[list[Timeline], bytes | None]:
    if is_prefix:
        permit = await past.call.need(
            Action.ListBucketVersions, start.bucket, params=Params(prefix=start.key)
        )
        return await past.timelines(permit, start.key, after)
    line = await past.timeline(start)
    return [line] if line.newest is not None and start.key > after else [], None


async def _quota_error(call: Call, past: Past, progress: Progress) -> Denied | None:
    """Return the error if the rewind exceeds a quota. If only its undo would, add a warning."""
    quotas = call.context.accounts.quotas
    if not await quotas.rewind_refusal(progress.with_undo):
        return None
    if not (refusal := await quotas.rewind_refusal(progress.added)):
        past.warn(_NO_UNDO)
    return refusal


def _change_entry(call: Call, change: Change) -> RewoundKey:
    entry = RewoundKey(change.name.bucket, text_of(change.name.key), change.kind, change.size)
    if change.renamed:
        entry.renamed = RewoundName(change.renamed.bucket, text_of(change.renamed.key))
    if change.error:
        entry.error = KeyProblem(**error_fields(change.error, member_names(call.context.replica)))
    return entry
