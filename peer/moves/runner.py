"""Carries out an admitted move, from where its record stands."""

from __future__ import annotations

import asyncio
import hashlib
import logging
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final, Literal, NamedTuple, TypeAlias

from peer.access.following import Follower, map_links
from peer.access.gate import separate_permits
from peer.access.public import is_public_object
from peer.base import requestid
from peer.errors import AtollError, Conflict, Denied, Full, NotFound, Unavailable
from peer.jobs.loops import every
from peer.moves import links
from peer.moves.cutoff import Vacant
from peer.moves.files import FileMove
from peer.moves.records import ANNOUNCED, KEEPS_VERSIONS, LISTED, File, Move, Problem, Progress, Records
from peer.moves.sender import Sender
from peer.objects.callers import ADDRESS
from peer.objects.encryption.customer import STORED
from peer.objects.renames import Renames

log = logging.getLogger(__name__)

BEAT_S: Final = 1.0
LEASE_S: Final = 4.0
"""A move without a beat for so long is taken over, so its runner begins no further file."""
FILES_A_BATCH: Final = 48
"""They move at once, so that they share frames and commits."""
REKEYED_AT_ONCE: Final = 4
FILE_PATIENCE_S: Final = 600.0
MAX_PAUSE_S: Final = 4.0
MAX_PROBLEMS: Final = 20

Outcome: TypeAlias = Literal["moved", "was public", "gone", "stopped"] | Problem
OnFile: TypeAlias = Callable[[Sender, bytes, bytes, AtollError | None], None]
"""Is told the old and the new key of each file, and why it has not moved."""


class Host(NamedTuple):
    """What the runs on one peer share."""

    records: Records
    renames: Renames
    turns: asyncio.Semaphore
    on_file: OnFile


class Superseded(Unavailable):
    """Another run has taken the move over."""


class Run:
    def __init__(self, host: Host, sender: Sender, move: Move) -> None:
        self._host, self._sender, self._move = host, sender, move
        self._env = sender.ctx.replica.env
        self._inherited = move.progress.batch
        self._saving = asyncio.Lock()
        self._leased_until_s = 0.0
        self._turns = asyncio.Semaphore(FILES_A_BATCH)
        self.announced, self.over = asyncio.Event(), asyncio.Event()

    async def run(self) -> None:
        """Returns early while peers are missing. The move is then taken over like that of a dead peer."""
        ADDRESS.set(self._sender.fact("aws:sourceip") or "")  # events name both
        requestid.CURRENT.set(self._move.order.request_id)
        beats = partial(every, self._env, BEAT_S, self._save, "the beat of a move", at_once=False)
        beating = self._env.spawn(beats(), "beats of a move")
        try:
            try:
                await self._work()
            except Exception as error:  # noqa: BLE001 - the move stops, and shows it
                await self._stop(error)
            await self._end()
        except AtollError as error:
            log.info("move %s is interrupted, and continues later: %s", self._move.id.hex(), error)
        finally:
            beating.cancel()
            self.announced.set()
            self.over.set()

    async def _save(self, progress: Progress | None = None, reason: Problem | None = None) -> None:
        """Store a beat, and learn whether the move is to stop."""

        def change(now: Move | None) -> Move | AtollError:
            if now is None or now.runner != self._move.runner:
                return Superseded("another peer has taken the move over")
            now = now._replace(beat=now.beat + 1, reason=now.reason or reason)
            return now if progress is None else now._replace(progress=progress, takeovers=0)

        async with self._saving:
            began_s = self._env.now()
            stored = await self._host.records.running.change(self._move.row, change)
            if stored is None or stored.runner != self._move.runner:
                raise Superseded("another peer has taken the move over")
            self._move, self._leased_until_s = stored, began_s + LEASE_S

    async def _stop(self, error: Exception) -> None:
        """Stop the move because of this error, or raise it if it may pass."""
        if not isinstance(error, AtollError):
            error = self._env.failed("a move", error)
        elif error.retry or error.code == "LinkChanged":
            raise error
        elif error.code == "NoSuchBucket":
            error = NotFound(
                "the old or the new place was deleted, or is no longer shared with you", code=error.code
            )
        await self._save(reason=Problem.of(error))

    def _is_stopping(self) -> bool:
        return self._move.reason is not None

    async def _work(self) -> None:
        sender, progress = self._sender, self._move.progress
        if self._is_stopping() or progress.is_done:
            return
        source, target = await sender.buckets()
        if source.id != target.id and (source.key_number or target.key_number):
            self._turns = asyncio.Semaphore(REKEYED_AT_ONCE)
        if progress.stage < ANNOUNCED:
            await sender.announce("begin")
            await self._save(progress := progress._replace(stage=ANNOUNCED))
        self.announced.set()
        if progress.total is None:
            total = 0
            async for file, _ in sender.files():
                sender.order.check_new_key(file)
                total += 1
                if self._is_stopping():
                    return
            progress = progress._replace(total=total)
        files = sender.files(progress.last)
        while not (progress.is_done or self._is_stopping()):
            try:
                progress = await self._carry(progress)
                while (
                    not self._is_stopping()
                    and progress.stage < LISTED
                    and len(progress.batch) < FILES_A_BATCH
                ):
                    if (listed := await anext(files, None)) is None:
                        progress = progress._replace(stage=LISTED)
                    else:
                        progress = progress._replace(last=listed[0], batch=(*progress.batch, listed[0]))
            except AtollError as error:
                await self._stop(error)
            await self._save(progress)  # MOVE-1

    async def _carry(self, progress: Progress) -> Progress:
        """Move the files of the batch, and count them (MOVE-6)."""
        outcomes = await asyncio.gather(*map(self._settle, progress.batch), return_exceptions=True)
        for outcome in outcomes:  # raised only now, so that no file is under way afterwards
            if isinstance(outcome, BaseException):
                raise outcome
        problems = [one for one in outcomes if isinstance(one, Problem)]
        return progress._replace(
            batch=tuple(file for file, one in zip(progress.batch, outcomes, strict=True) if one == "stopped"),
            moved=progress.moved + outcomes.count("moved") + outcomes.count("was public"),
            left=progress.left + len(problems),
            was_public=progress.was_public + outcomes.count("was public"),
            problems=(*progress.problems, *problems)[:MAX_PROBLEMS],
        )

    async def _settle(self, file: File) -> Outcome:
        """Try a file until it has moved or is refused."""
        step = self._move.order.steps[file.step]
        to_key = step.to_key + file.key[len(step.key) :]
        failing_s: float | None = None
        while True:
            async with self._turns, self._host.turns:
                if self._env.now() >= self._leased_until_s:
                    await self._save()
                if self._is_stopping():
                    return "stopped"
                try:
                    with separate_permits():
                        if failing_s is not None or file in self._inherited:
                            await self._host.renames.resume(file.attempt)
                        return await self._move_file(file, to_key)
                except AtollError as error:
                    failing_s = self._env.now() if failing_s is None else failing_s
                    if not error.retry or self._env.now() > failing_s + FILE_PATIENCE_S:
                        self._host.on_file(self._sender, file.key, to_key, error)
                        return await self._refused(file, error)
            await self._env.sleep(min(MAX_PAUSE_S, self._env.now() - failing_s) + self._env.rng.random() / 4)

    async def _refused(self, file: File, error: AtollError) -> Outcome:
        """Stop the move if the other files would fail, too (MOVE-2)."""
        try:
            if isinstance(error, Full) or error.code == "NoSuchBucket":
                raise error
            if isinstance(error, Denied):
                await self._sender.check(self._move.order.steps[file.step])
        except AtollError as cause:
            await self._stop(cause)
            return "stopped"
        return Problem.of(error, file.key)

    async def _move_file(self, file: File, to_key: bytes) -> Outcome:
        order, cutoff = self._move.order, self._move.cutoff
        operation = hashlib.sha256(b"%b %d %b" % (self._move.row, cutoff.time_us, file.key)).digest()[:8]
        allowed = await FileMove.open(self._sender, order.bucket, file.key, order.to_bucket, to_key)
        objects, was_public = allowed.source.objects, False
        try:
            found = await objects.find(order.bucket, file.key, customer=STORED)
            vacant = Vacant(before=cutoff if order.steps[file.step].replace else None)
            was_public = is_public_object(allowed.source.rights, order.bucket, found.head)
            moved = cutoff.is_after(found.head) and await allowed.run(
                found, vacant, operation, rename=True, keeps_versions=KEEPS_VERSIONS in order.facts
            )
            if not moved or not moved.removed:
                raise Conflict(
                    "it was stored or changed after the move began, and is still under its old name",
                    code="ChangedMeanwhile",
                )
        except NotFound as error:
            if error.code != "NoSuchKey":
                raise
            await objects.renames.resume(file.attempt)
            if await objects.copies.made_by(order.to_bucket, to_key, operation) is None:
                return "gone"
        self._host.on_file(self._sender, file.key, to_key, None)
        return "was public" if was_public else "moved"

    async def _end(self) -> None:
        """Finish what was allowed earlier, which needs no credential (RENAME-5, GUEST-6)."""
        ctx, order = self._sender.ctx, self._move.order
        for file in self._move.progress.batch:
            with suppress(AtollError):  # upkeep finds it
                await self._host.renames.resume(file.attempt)
        with suppress(NotFound, Conflict):  # a link also settles when it is used
            source, _ = await ctx.gate.look(order.bucket, fresh=False)
            if source.id == order.bucket_id:
                staying = await links.concerned(
                    ctx, self._move.user, source, {step.key for step in order.steps}
                )
                await map_links(partial(Follower.settle, over=True), list(staying))
        async with self._saving:
            await self._host.records.end(self._move)
