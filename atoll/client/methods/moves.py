"""Moves of folders that the cluster carries out by itself. No I/O."""

import secrets
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal
from urllib.parse import quote

from atoll.client.methods.operations import Operation
from atoll.client.protocol import wire
from atoll.client.protocol.calls import Call, read, revoke, send
from atoll.client.protocol.wire import Repeat


@dataclass(frozen=True, slots=True)
class MoveStep:
    """One object or folder of a move, with its old name and its new name."""

    key: str
    to_key: str
    replace: bool = False


@dataclass(frozen=True, slots=True)
class MoveProblem:
    """The reason why the object `key` was not moved. If `key` is empty, this is the reason why the whole move has
    stopped."""

    code: str
    message: str
    key: str = ""


@dataclass(frozen=True, slots=True)
class MoveInfo:
    """A move of objects and folders. The move has succeeded if `state` is "done" and `left` is 0."""

    id: str
    bucket: str
    to_bucket: str
    steps: tuple[MoveStep, ...]
    state: Literal["running", "done", "stopped"]
    total: int | None
    """The number of objects to move; None while the cluster is counting them."""
    moved: int
    left: int
    """How many objects could not be moved. `problems` has the first ones."""
    problems: tuple[MoveProblem, ...]
    was_public: int
    """How many objects have lost a public ACL."""
    reason: MoveProblem | None


@dataclass(frozen=True, slots=True)
class MovePreview:
    """What a move would take along. Unless it is `complete`, the numbers are lower bounds."""

    files: int
    bytes: int
    complete: bool
    backup_bytes: int
    """The bytes that a backup would send again."""
    locked: str | None
    """The first object whose lock keeps it from moving."""


class MoveOperations:
    @Operation
    def start_move(
        self, bucket: str, steps: Mapping[str, str], *, to_bucket: str | None = None, replace: bool = False
    ) -> Call[MoveInfo]:
        """Have the cluster rename objects and folders, with their share links. Returns at once; `moves` shows the progress.

        `steps` pairs each old name with its new name. The name of a folder ends with a slash. Raises Conflict if the names
        overlap a running move.
        """
        body = _body(bucket, steps, to_bucket, replace) | {"id": secrets.token_hex(8)}
        what = f"move in {bucket}"
        return send("POST", "/v1/moves", what, body, lambda move: _as(MoveInfo, move), Repeat.SAME_RESULT)

    @Operation
    def preview_move(
        self, bucket: str, steps: Mapping[str, str], *, to_bucket: str | None = None
    ) -> Call[MovePreview]:
        """Count what `start_move` would move, or raise the error that it would raise. Changes nothing."""
        return send(
            "POST",
            "/v1/moves/preview",
            f"move in {bucket}",
            _body(bucket, steps, to_bucket, False),
            lambda preview: _as(MovePreview, preview),
            Repeat.FREELY,
            silence_s=wire.UPLOAD_SILENCE_S,
        )

    @Operation
    def moves(self, id: str | None = None) -> Call[list[MoveInfo]]:
        """List your running and recent moves, oldest first. With `id`, return only that move, after waiting up to 1 s for
        its end."""
        path = "/v1/moves" + wire.query({"id": id})
        return read(path, "list moves", lambda answer: _as(list[MoveInfo], answer["moves"]))

    @Operation
    def stop_move(self, id: str) -> Call[None]:
        """Ask a move to stop. What has moved by then stays in the new place."""
        return revoke(f"/v1/moves/{quote(id, safe='')}", f"stop the move {id}")


def _body(bucket: str, steps: Mapping[str, str], to_bucket: str | None, replace: bool) -> dict[str, object]:
    listed = [{"key": key, "to_key": to_key, "replace": replace} for key, to_key in steps.items()]
    return {"bucket": bucket, "to_bucket": to_bucket or bucket, "steps": listed}


def _as[T](kind: type[T], answer: object) -> T:
    import msgspec  # most commands start without it

    return msgspec.convert(answer, kind)
