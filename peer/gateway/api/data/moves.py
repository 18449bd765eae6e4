"""/v1/moves: moves of files and folders, which the cluster finishes (`peer.services.moves`)."""

import re
from typing import Annotated, Final, Literal

from msgspec import Meta, Struct

from atoll.errors import AtollError, invalid_argument
from peer.base.shapes import Count, Time, about
from peer.base.times import iso_time
from peer.gateway.api.context import Call
from peer.gateway.api.data.objects import text_of
from peer.gateway.api.declare import route
from peer.gateway.http.accesslog import ACCESS_LOG
from peer.identity.access.actions import Action
from peer.services.moves.records import Move, Order, Step
from peer.services.moves.sender import Sender

MAX_STEPS: Final = 1000
WAIT_S: Final = 1.0


class MoveStep(Struct):
    key: str
    """The name of an object or a folder. A folder ends with a slash, and an empty name stands for the whole bucket."""
    to_key: str
    replace: bool = False
    """Replace objects that existed before the move began. Otherwise a file whose new name is taken stays where it is."""


class MoveToStart(Struct):
    bucket: str
    steps: Annotated[list[MoveStep], Meta(min_length=1, max_length=MAX_STEPS)]
    """What to move. No old or new name may equal another, or lie inside it."""
    to_bucket: str | None = None
    """The destination bucket; by default the same bucket."""
    id: str = ""
    """16 random hex digits, which a preview does not need. Repeating the request returns the move that has this id."""
    reversible: bool = False
    """Set this if the new names hold no other files. The web UI then offers to move everything back after a failure."""


class MovePreview(Struct):
    files: Count
    bytes: Count
    complete: bool
    """False if there are more files than could be counted in a few seconds."""
    backup_bytes: Count
    """The bytes that a backup will send, because it leaves out the old bucket, or because the files leave or enter a
    share."""
    locked: str | None
    """The first locked file. Locked files cannot be renamed."""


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
    """The number of files to move; null until they are counted."""
    moved: Count
    left: Count
    """How many files could not be moved."""
    problems: list[MoveProblem]
    """The first files that could not be moved, with the reason: NameTaken, ChangedMeanwhile, or an error of a single
    move."""
    was_public: Count
    """How many files have lost a public ACL."""
    reason: MoveReason | None
    """Why the move has stopped."""


class MoveList(Struct):
    moves: list[MoveStatus]


@route(
    "POST /v1/moves",
    "copy_object",
    Action.PutObject,
    by_handler=True,
    errors=[
        404,
        (
            409,
            "MoveInProgress: the names overlap a running move. TooManyMoves: too many moves are running. MoveIdTaken: a"
            " different move has this id.",
        ),
    ],
)
async def start_move(call: Call, body: MoveToStart) -> MoveStatus:
    """Start to rename or move files and folders. The cluster finishes the move, even if this peer dies.

    Links and shares follow their files. Objects that are stored after the start are neither moved nor replaced. The move
    stops when your session or access key ends, or loses its rights.
    """
    return _status(await call.context.mover.start(_id(body.id), await _order(call, body), call))


@route(
    "POST /v1/moves/preview",
    "list_objects",
    Action.PutObject,
    by_handler=True,
    errors=[404, (409, "MoveInProgress: the names overlap a running move.")],
)
async def preview_move(call: Call, body: MoveToStart) -> MovePreview:
    """Count the files that a move would take along. Nothing changes."""
    order = await _order(call, body)
    survey = await call.context.mover.survey(order)
    target, _ = await call.context.gate.look(order.to_bucket, cached=True)
    source, _ = await call.context.gate.look(order.bucket, cached=True)
    is_rename = source.id == target.id or source.tenant == target.tenant == call.principal.caller.tenant
    backup_bytes = survey.size if call.context.backups.covers(target, source if is_rename else None) else 0
    locked = None if survey.locked is None else text_of(survey.locked)
    return MovePreview(survey.files, survey.size, survey.complete, backup_bytes, locked)


@route("GET /v1/moves", "view_account", Action.Authenticated)
async def list_moves(
    call: Call,
    *,
    id: Annotated[
        str, about("Show only this move. The answer waits up to a second for the move to end.")
    ] = "",
) -> MoveList:
    """List your running moves, and up to 20 that have ended within the last week.

    A restricted access key sees only its own moves. Moves that have left files behind stay in the list longest.
    """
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
    forget: Annotated[bool, about("Do not stop the move, but take it off the list if it has ended.")] = False,
) -> None:
    """Stop a move.

    The files that are under way still arrive. What has moved stays at its new name.
    """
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
        problems=[MoveProblem(p.code, p.message, text_of(p.key)) for p in progress.problems],
        was_public=progress.was_public,
        reason=reason and MoveReason(reason.code, reason.message),
    )
