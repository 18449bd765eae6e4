"""/v1/moves: moves of files and folders, which the cluster finishes (`peer.moves`)."""

from __future__ import annotations

import re
from typing import Annotated, Final, Literal

from msgspec import Meta, Struct

from peer.access.actions import Action
from peer.api.context import Call
from peer.api.data.objects import text_of
from peer.api.declare import route
from peer.base.shapes import Count, Time, about
from peer.base.times import iso_time
from peer.errors import AtollError, invalid_argument
from peer.http.accesslog import ACCESS_LOG
from peer.moves.records import Move, Order, Step
from peer.moves.sender import Sender

MAX_STEPS: Final = 1000
WAIT_S: Final = 1.0


class MoveStep(Struct):
    key: str
    """An object; or a folder, which ends with a slash, or is empty for the whole bucket."""
    to_key: str
    replace: bool = False
    """Replace objects from before the start. Otherwise a file whose new name is taken stays."""


class MoveToStart(Struct):
    bucket: str
    steps: Annotated[list[MoveStep], Meta(min_length=1, max_length=MAX_STEPS)]
    """No old or new name may equal another, or lie in it."""
    to_bucket: str | None = None
    """The same bucket if it is missing."""
    id: str = ""
    """16 random hex digits; a preview needs none. The same request again returns the move that has this id."""
    reversible: bool = False
    """Set it if the new names hold no other files. The page then offers to move everything back after a failure."""


class MovePreview(Struct):
    files: Count
    bytes: Count
    complete: bool
    """False if there are more than could be counted in a few seconds."""
    backup_bytes: Count
    """What a backup will send, because it leaves out the old bucket, or the files leave or enter a share."""
    locked: str | None
    """The first locked file. Such files cannot be renamed."""


class MoveReason(Struct):
    code: str
    message: str


class MoveProblem(MoveReason):
    key: str


class MoveStatus(Struct):
    id: str
    bucket: str
    to_bucket: str
    steps: list[MoveStep]
    reversible: bool
    started: Time
    state: Literal["running", "done", "stopped"]
    total: Count | None
    """Null until the files are counted."""
    moved: Count
    left: Count
    """How many files could not be moved."""
    problems: list[MoveProblem]
    """The first of those: NameTaken, ChangedMeanwhile, or an error of a single move."""
    was_public: Count
    """How many files have lost a public ACL."""
    reason: MoveReason | None
    """Why it has stopped."""


class MoveList(Struct):
    moves: list[MoveStatus]


@route(
    "POST /v1/moves",
    "copy_object",
    Action.PutObject,
    by_handler=True,
    errors=[404, (409, "MoveInProgress, TooManyMoves, MoveIdTaken.")],
)
async def start_move(call: Call, body: MoveToStart) -> MoveStatus:
    """Rename or move files and folders. The cluster finishes the move, also if this peer dies.

    Links and shares follow. What is stored after the start is neither moved nor replaced. The move stops when your
    session or key ends, or loses its rights."""
    return _status(await call.context.mover.start(_id(body.id), await _order(call, body), call))


@route(
    "POST /v1/moves/preview",
    "list_objects",
    Action.PutObject,
    by_handler=True,
    errors=[404, (409, "MoveInProgress.")],
)
async def preview_move(call: Call, body: MoveToStart) -> MovePreview:
    """Count what a move would take. Nothing changes."""
    order = await _order(call, body)
    survey = await call.context.mover.survey(order)
    target, _ = await call.context.gate.look(order.to_bucket, fresh=False)
    source, _ = await call.context.gate.look(order.bucket, fresh=False)
    is_rename = source.id == target.id or source.tenant == target.tenant == call.principal.caller.tenant
    again = survey.size if call.context.backups.covers(target, source if is_rename else None) else 0
    locked = None if survey.locked is None else text_of(survey.locked)
    return MovePreview(survey.files, survey.size, survey.complete, again, locked)


@route("GET /v1/moves", "view_account", Action.Authenticated)
async def list_moves(
    call: Call, *, id: Annotated[str, about("Only this move. The answer waits a second for its end.")] = ""
) -> MoveList:
    """Your running moves, and up to 20 that have ended within a week. A limited key sees only its own.

    Those that have left files behind are kept longest."""
    mover = call.context.mover
    moves = (
        [await mover.status_of(call.principal, _id(id), WAIT_S)] if id else await mover.all(call.principal)
    )
    return MoveList([_status(move) for move in moves if move is not None])


@route("DELETE /v1/moves/{move}", "change_account", Action.Authenticated)
async def stop_move(
    call: Call,
    id: Annotated[str, about("The move's id.")],
    *,
    forget: Annotated[bool, about("Do not stop it, but take it off the list if it has ended.")] = False,
) -> None:
    """Stop a move. It runs until the files under way have arrived. What has moved stays at its new name."""
    mover = call.context.mover
    if (move := await mover.status_of(call.principal, _id(id))) is not None:
        await (mover.records.ended.delete(move.row) if forget else mover.stop(move))


def log_file(sender: Sender, key: bytes, to_key: bytes, error: AtollError | None) -> None:
    order = sender.order
    source, target = (order.bucket, key, None), (order.to_bucket, to_key, None)
    ACCESS_LOG.moved(order.request_id, sender.principal, source, target, error)


def _id(text: str) -> bytes:
    if not re.fullmatch("[0-9a-f]{16}", text):
        raise invalid_argument(f"the id of a move is 16 hex digits in lower case, not {text[:80]!r}")
    return bytes.fromhex(text)


async def _order(call: Call, body: MoveToStart) -> Order:
    buckets = body.bucket, body.to_bucket or body.bucket
    steps = [Step(step.key.encode(), step.to_key.encode(), step.replace) for step in body.steps]
    call.source, call.subject = (buckets[0], steps[0].key, None), (buckets[1], steps[0].to_key, None)
    order = await call.context.mover.order(call.principal, call, call.facts(), buckets, steps)
    return order._replace(reversible=body.reversible)


def _status(move: Move) -> MoveStatus:
    order, progress = move.order, move.progress
    reason = move.reason if move.until_us and not progress.is_done else None
    counted = progress.moved + progress.left
    return MoveStatus(
        id=move.id.hex(),
        bucket=order.bucket,
        to_bucket=order.to_bucket,
        steps=[MoveStep(text_of(step.key), text_of(step.to_key), step.replace) for step in order.steps],
        reversible=order.reversible,
        started=iso_time(move.cutoff.time_us),
        state="running" if not move.until_us else "done" if progress.is_done else "stopped",
        total=counted if progress.is_done else progress.total and max(progress.total, counted),
        moved=progress.moved,
        left=progress.left,
        problems=[MoveProblem(one.code, one.message, text_of(one.key)) for one in progress.problems],
        was_public=progress.was_public,
        reason=reason and MoveReason(reason.code, reason.message),
    )
