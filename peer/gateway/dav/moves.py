"""Moves of folders, which the cluster carries out (`peer.services.moves`) while the request waits.

DAVTREE-3  A folder that is moved or copied onto another merges with it, as on the page. RFC 4918 would delete the target
    first, but after an interrupted move that holds the only copy of some files, and clients repeat with `Overwrite: T`.
"""

from collections import defaultdict
from contextlib import suppress
from typing import Final

from atoll.errors import AtollError, Conflict, Denied, Full, NotFound, Unavailable
from peer.base.times import SECOND_US
from peer.gateway.api.context import Call
from peer.gateway.dav import folders, visible
from peer.gateway.dav.guard import Guard
from peer.gateway.dav.places import Place
from peer.gateway.http.protocol import may_have_left
from peer.identity.access.actions import Action
from peer.objects.heads import Head
from peer.objects.versions.locks import LOCKED, Lock
from peer.services.moves.records import KEEPS_VERSIONS, KEPT_S, Move, Step, is_folder, shared_name

REPEAT_S: Final = 600
"""How long after its end a move that nobody was told of answers a repeated request."""
_STATUSES: Final = {Denied.code: 403, LOCKED: 403, Full.code: 507, Unavailable.code: 503}


class FolderMove:
    """The sender's moves of one folder to one name."""

    def __init__(self, call: Call, source: Place, target: Place) -> None:
        self._call, self._source, self._target = call, source, target
        self._mover, self._env = call.context.mover, call.context.replica.env
        self._until_s = self._env.now() + folders.DEADLINE_S

    async def join(self) -> bool:
        """Wait for the move of a request that got no answer. Return whether there is one, and it has succeeded."""
        moves = await self._all()
        if not moves or moves[-1].order.credential.access_key != self._call.principal.access_key:
            return False
        move = moves[-1] if moves[-1].until_us else await self._wait(moves[-1])
        return _has_succeeded(move) and self._env.wall_us() < move.until_us - (KEPT_S - REPEAT_S) * SECOND_US

    async def run(self, guard: Guard, *, replace: bool) -> None:
        """Raises unless every file has moved (DAVTREE-1)."""
        call, source, target = self._call, self._source, self._target
        folder, step = folders.Folder(call, guard, source), Step(source.prefix, target.prefix, replace)

        async def judge(key: bytes, head: Head) -> None:
            permit = await call.need(Action.GetObject, source.bucket, key)
            await call.need(Action.DeleteObject, source.bucket, key)
            await folders.permit_copy(call, permit, head, target.bucket, folder.key_in(target, key))
            if Lock.of(head.more).refusal(self._env.clocks.cautious_us()):
                raise Denied(
                    f"{key.decode()[-80:]!r} is locked, so nothing was moved; copy the folder", code=LOCKED
                )

        order = await self._mover.order(
            call.principal, call, {**call.facts(), KEEPS_VERSIONS: ""}, (source.bucket, target.bucket), [step]
        )
        await folder.check(judge)
        await guard.recheck_locks()
        await self._wait(await self._mover.start(self._env.rng.getrandbits(64).to_bytes(8), order, call))

    async def forget(self) -> None:
        """After a success, drop the records, unless the client has left and may ask again."""
        if not may_have_left(self._call.request):
            with suppress(AtollError):
                for move in await self._all():
                    await self._mover.records.ended.delete(move.row)

    async def _all(self) -> list[Move]:
        route = self._source.bucket, self._target.bucket, ((self._source.prefix, self._target.prefix),)
        return [move for move in await self._mover.all(self._call.principal) if _route(move) == route]

    async def _wait(self, move: Move) -> Move:
        """The move when it has succeeded."""
        now = await self._mover.status_of(self._call.principal, move.id, self._until_s - self._env.now())
        if now is None:
            raise Unavailable("the move has ended, but another request got its result; look at both folders")
        if not now.until_us:
            raise Unavailable("the folder is still being moved; wait, or repeat the request")
        if not _has_succeeded(now):
            key, code, message = now.reason or now.progress.problems[0]
            raise Conflict(
                f"{(key or self._source.prefix).decode()[-80:]!r} has not moved: {message}. Files moved so far:"
                f" {now.progress.moved}; move the folder again, or review the move on the web page",
                code=code,
                status=_STATUSES.get(code, 409),
            )
        return now


async def refuse_if_half_moved(call: Call, folder: Place) -> None:
    """Raise Conflict if a folder overlaps a running move, or one of the sender's that has left files on both sides."""
    name = (await visible.drive(call, folder.bucket)).id, folder.prefix
    await call.context.mover.refuse_if_moving([name])
    tries = defaultdict[object, list[Move]](list)
    for move in await call.context.mover.all(call.principal):
        if shared_name([name, *move.order.names]) is not None:
            tries[_route(move)].append(move)
    for moves in tries.values():
        has_begun = any(move.progress.moved or move.progress.batch for move in moves)
        if has_begun and not _has_succeeded(moves[-1]) and await _has_files_left(call, moves[-1]):
            raise Conflict(
                "the folder is partly moved; finish the move, or review it on the web page",
                code="MoveInProgress",
                status=409,
            )


async def _has_files_left(call: Call, move: Move) -> bool:
    """A client may have moved the rest file by file."""
    for prefix in filter(is_folder, (step.key for step in move.order.steps)):
        with suppress(Denied, NotFound):
            source = Place(move.order.bucket, prefix[:-1], prefix)
            page = await folders.page_of(call, source, b"", folders.KEYS_A_PAGE)
            if page.next or not all(is_folder(key) for key, _ in page.objects):
                return True
    return False


def _route(move: Move) -> tuple[str, str, tuple[tuple[bytes, bytes], ...]]:
    return move.order.bucket, move.order.to_bucket, tuple(step[:2] for step in move.order.steps)


def _has_succeeded(move: Move) -> bool:
    return move.progress.is_done and not move.progress.left
