"""Carries out an admitted move, resuming from the progress in its record."""

import asyncio
import hashlib
import logging
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final, Literal, NamedTuple

from atoll.errors import AtollError, Conflict, Denied, Full, NotFound, Unavailable
from peer.base import requestid
from peer.base.jobs.loops import every
from peer.identity.access.following import Follower, map_links
from peer.identity.access.gate import separate_permits
from peer.identity.access.public import is_public_object
from peer.objects.callers import ADDRESS
from peer.objects.encryption.customer import STORED
from peer.objects.renames import Renames
from peer.services.moves import links
from peer.services.moves.cutoff import Vacant
from peer.services.moves.files import FileMove
from peer.services.moves.records import (
    ANNOUNCED,
    KEEPS_VERSIONS,
    LISTED,
    File,
    Move,
    Problem,
    Progress,
    Records,
)
from peer.services.moves.sender import Sender

log = logging.getLogger("peer.moves.runner")

BEAT_S: Final = 1.0
LEASE_S: Final = 4.0
"""A move without a heartbeat for this long is taken over, so its runner must not start another file."""
FILES_PER_BATCH: Final = 48
"""The files of a batch move concurrently, so that they share frames and commits."""
MAX_REENCRYPTING: Final = 4
RETRY_FILE_S: Final = 600.0
MAX_PAUSE_S: Final = 4.0
MAX_PROBLEMS: Final = 20

Outcome = Literal["moved", "was public", "gone", "stopped"] | Problem
type OnFile = Callable[[Sender, bytes, bytes, AtollError | None], None]
"""Called with the old and the new key of each file, and the error if it was not moved."""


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
        self._slots = asyncio.Semaphore(FILES_PER_BATCH)
        self.announced, self.over = asyncio.Event(), asyncio.Event()

    async def run(self) -> None:
        """Returns early while peers are missing. The move is then taken over like that of a dead peer."""
        # Events report the address and the request id.
        ADDRESS.set(self._move.order.facts.get("aws:sourceip", b"").decode())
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
        """Store a heartbeat, and learn whether the move is to stop."""

        def change(record: Move | None) -> Move | AtollError:
            if record is None or record.runner != self._move.runner:
                return Superseded("another peer has taken the move over")
            record = record._replace(beat=record.beat + 1, reason=record.reason or reason)
            return record if progress is None else record._replace(progress=progress, takeovers=0)

        async with self._saving:
            began_s = self._env.now()
            stored = await self._host.records.running.change(self._move.row, change)
            if stored is None or stored.runner != self._move.runner:
                raise Superseded("another peer has taken the move over")
            self._move, self._leased_until_s = stored, began_s + LEASE_S

    async def _stop(self, error: Exception) -> None:
        """Stop the move because of this error, or raise it if it may be temporary."""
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
            self._slots = asyncio.Semaphore(MAX_REENCRYPTING)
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
                progress = await self._move_batch(progress)
                while (
                    not self._is_stopping()
                    and progress.stage < LISTED
                    and len(progress.batch) < FILES_PER_BATCH
                ):
                    if (listed := await anext(files, None)) is None:
                        progress = progress._replace(stage=LISTED)
                    else:
                        progress = progress._replace(last=listed[0], batch=(*progress.batch, listed[0]))
            except AtollError as error:
                await self._stop(error)
            await self._save(progress)  # before the batch moves, so that a takeover can repeat it (MOVE-1)

    async def _move_batch(self, progress: Progress) -> Progress:
        """Move the files of the batch, and count them as moved or left behind (MOVE-6)."""
        outcomes = await asyncio.gather(*map(self._move_with_retries, progress.batch), return_exceptions=True)
        for outcome in outcomes:  # raised only now, so that no file is under way afterwards
            if isinstance(outcome, BaseException):
                raise outcome
        problems = [out for out in outcomes if isinstance(out, Problem)]
        return progress._replace(
            batch=tuple(file for file, out in zip(progress.batch, outcomes, strict=True) if out == "stopped"),
            moved=progress.moved + outcomes.count("moved") + outcomes.count("was public"),
            left=progress.left + len(problems),
            was_public=progress.was_public + outcomes.count("was public"),
            problems=(*progress.problems, *problems)[:MAX_PROBLEMS],
        )

    async def _move_with_retries(self, file: File) -> Outcome:
        step = self._move.order.steps[file.step]
        to_key = step.to_key + file.key[len(step.key) :]
        failed_s: float | None = None
        while True:
            async with self._slots, self._host.turns:
                if self._env.now() >= self._leased_until_s:
                    await self._save()
                if self._is_stopping():
                    return "stopped"
                try:
                    with separate_permits():
                        if failed_s is not None or file in self._inherited:
                            await self._host.renames.resume(file.attempt)
                        return await self._move_file(file, to_key)
                except AtollError as error:
                    failed_s = self._env.now() if failed_s is None else failed_s
                    if not error.retry or self._env.now() > failed_s + RETRY_FILE_S:
                        self._host.on_file(self._sender, file.key, to_key, error)
                        return await self._refused(file, error)
            await self._env.sleep(min(MAX_PAUSE_S, self._env.now() - failed_s) + self._env.rng.random() / 4)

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
        """Finish the renames and link changes that are authorized already, without a credential (RENAME-5, GUEST-6)."""
        ctx, order = self._sender.ctx, self._move.order
        for file in self._move.progress.batch:
            with suppress(AtollError):  # upkeep finds it
                await self._host.renames.resume(file.attempt)
        with suppress(NotFound, Conflict):  # a link also settles when it is used
            source, _ = await ctx.gate.look(order.bucket, cached=True)
            if source.id == order.bucket_id:
                staying = await links.concerned(ctx, source, {step.key for step in order.steps})
                await map_links(partial(Follower.settle, over=True), list(staying))
        async with self._saving:
            await self._host.records.end(self._move)
