"""Starts, lists and stops moves, and takes over those of dead peers.

The peer that gets the request runs the move. The owners of the table `running` take over a move whose heartbeat has
stopped. They poll their own copies of the table, so no message is sent while it is empty.
"""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass
from functools import partial
from typing import Final

from atoll.errors import AtollError, Conflict, Denied, Unavailable
from peer.base import requestid
from peer.base.jobs.loops import every
from peer.identity.access.actions import Action
from peer.identity.access.facts import Facts
from peer.identity.access.following import LinkContext
from peer.identity.access.gate import separate_permits
from peer.identity.access.received import gate_with_shares
from peer.identity.accounts.principal import Principal
from peer.identity.accounts.records import ROOT_USER
from peer.identity.accounts.service import Accounts
from peer.objects.conditions import try_again
from peer.objects.store import Objects
from peer.objects.versions.locks import Lock
from peer.replication.env import RowStore, warm_rows
from peer.replication.keys import PREFIX_BYTES
from peer.replication.ownrows import OwnRows
from peer.replication.replica import Replica
from peer.services.moves import links
from peer.services.moves.cutoff import cutoff_now
from peer.services.moves.records import (
    ADMITTED,
    NEW,
    Move,
    Order,
    Problem,
    Progress,
    Records,
    Step,
    is_folder,
    shared_name,
)
from peer.services.moves.runner import LEASE_S, Host, OnFile, Run
from peer.services.moves.sender import Sender

WATCH_S: Final = 2.0
POLL_S: Final = 0.25
WAIT_S: Final = 3.0
"""How long a request waits for the admission of an overlapping move, for the links, or for a count."""
MAX_RUNNING, MAX_RUNNING_OF_USER = 128, 8
MAX_FILES_AT_ONCE: Final = 64
MAX_TAKEOVERS: Final = 1000
CANCELLED: Final = Problem(b"", "Cancelled", "the move was stopped on request")
STUCK: Final = Problem(
    b"", Unavailable.code, "peers were missing for too long; move the rest when they are back"
)


@dataclass(slots=True)
class Survey:
    files: int = 0
    size: int = 0
    complete: bool = False
    locked: bytes | None = None


class Mover:
    """Each peer has one instance. Run `watch` once the peer's identity is confirmed."""

    def __init__(
        self,
        replica: Replica,
        rows: RowStore,
        objects: Objects,
        accounts: Accounts,
        on_file: OnFile,
    ) -> None:
        self._replica, self._env = replica, replica.env
        self._own = OwnRows(replica, rows)
        self._credentials = accounts.credentials
        self._parts = gate_with_shares(objects, replica, accounts), accounts, replica
        self.records = Records(replica)
        self._host = Host(self.records, objects.renames, asyncio.Semaphore(MAX_FILES_AT_ONCE), on_file)
        self._runs: dict[bytes, Run] = {}
        self._beats: dict[bytes, tuple[int, float]] = {}
        """The last beat of each running move, and when this peer first saw it."""
        self._idle_sequence = -1  # the commit as of which no move was running

    # --- starting

    async def order(
        self,
        principal: Principal,
        request: Facts,
        facts: Mapping[str, str],
        buckets: tuple[str, str],
        steps: Sequence[Step],
    ) -> Order:
        """Bind a request to its credential, and to the ids of source and target. `facts` are all facts of `request`."""
        source, target = [
            await links.reached(LinkContext(*self._parts, request), principal, name) for name in buckets
        ]
        credential = await self._credentials.reference_to(principal)
        stored = {key: value.encode(errors="surrogateescape") for key, value in facts.items()}
        places = source.name, source.id, target.name, target.id
        order = Order(*places, tuple(steps), credential, stored, requestid.CURRENT.get())
        order.check()
        return order

    async def _authorize(self, order: Order) -> list[links.Planned]:
        sender = Sender(*self._parts, order)
        for step in order.steps:
            await sender.check(step)
        return await sender.announce("plan")

    async def survey(self, order: Order) -> Survey:
        """Count what a move would find, for at most WAIT_S. Raises the error that would prevent its start."""
        await self._authorize(order)
        await self.refuse_if_moving(order.names)
        return await self._count(order)

    async def _count(self, order: Order) -> Survey:
        sender, survey, now_us = Sender(*self._parts, order), Survey(), self._env.clocks.cautious_us()
        with suppress(TimeoutError):
            async with asyncio.timeout(WAIT_S):
                async for file, head in sender.files():
                    order.check_new_key(file)
                    survey.files += 1
                    survey.size += head.size
                    if survey.locked is None and Lock.of(head.more).refusal(now_us):
                        with separate_permits(), suppress(Denied):
                            await sender.need(Action.GetObject, order.bucket, file.key)
                            survey.locked = file.key
                survey.complete = True
        return survey

    async def start(self, id: bytes, order: Order, request: Facts) -> Move:
        """Start a move, or return the one that this credential has started with this id."""
        user, runner = order.credential.user or ROOT_USER, self._env.rng.getrandbits(63)
        if (move := await self.records.get(user + id)) is None:
            planned = await self._authorize(order)
            if any(is_folder(step.key) and len(step.to_key) > len(step.key) for step in order.steps):
                await self._count(order)  # the run checks the rest before it moves a file
            if planned:
                links.audit(LinkContext(*self._parts, request), planned[0][0].link)
            new = Move(user, id, order, await cutoff_now(self._replica), runner)
            move = await self.records.running.change(new.row, lambda now: now or new) or new
        if move.order._replace(facts=order.facts, request_id=order.request_id) != order:
            raise Conflict("another move has this id; choose a new one", code="MoveIdTaken", status=409)
        move = await self._admit(move)
        if move.runner == runner:
            with suppress(TimeoutError):
                await asyncio.wait_for(self._run(move).announced.wait(), WAIT_S)
        return move

    async def _admit(self, move: Move) -> Move:
        """Admit a new move if it overlaps no other (MOVE-5), or else delete it and raise. Several peers may try at once."""
        if move.progress.stage != NEW:
            return move
        ended = await self.records.ended.get(move.row)  # a repeated request may have overtaken this one
        refusal = None if ended else await self._refusal(move)

        def decide(record: Move | None) -> Move | None:
            if record is None or record.cutoff != move.cutoff or record.progress.stage != NEW:
                return record
            return None if ended or refusal else record._replace(progress=Progress(ADMITTED))

        stored = await self.records.running.change(move.row, decide) or ended
        if stored is None or stored.progress.stage == NEW:
            raise refusal or try_again("another request was starting this move; try again")
        return stored

    async def _refusal(self, move: Move) -> Conflict | None:
        """Of two new moves that overlap, the one with the lower row waits for the other to give way."""
        names, until_s = move.order.names, self._env.now() + WAIT_S
        while True:
            others = [m for m in await self.records.running.all(b"", MAX_RUNNING + 1) if m.row != move.row]
            if len(others) >= MAX_RUNNING or sum(m.user == move.user for m in others) >= MAX_RUNNING_OF_USER:
                return Conflict(
                    "too many moves are running; wait until one has ended", code="TooManyMoves", status=409
                )
            overlaps = [m for m in others if shared_name(names + m.order.names) is not None]
            if not overlaps:
                return None
            if self._env.now() > until_s or any(
                m.progress.stage != NEW or m.row < move.row for m in overlaps
            ):
                return _in_progress()
            await self._env.sleep(POLL_S)

    async def refuse_if_moving(self, names: Sequence[tuple[bytes, bytes]]) -> None:
        """Raise Conflict if a running move has one of these names, each a bucket's id and a key."""
        tops: list[tuple[bytes, bytes]] = []
        for name in sorted(names):
            if shared_name([*tops[-1:], name]) is None:
                tops.append(name)
        if tops:
            for move in await self.records.running.all(b"", 2 * MAX_RUNNING):
                if shared_name(tops + move.order.names) is not None:
                    raise _in_progress()

    def _run(self, move: Move) -> Run:
        run = self._runs[move.row] = Run(self._host, Sender(*self._parts, move.order), move)
        task = Context().run(self._env.spawn, run.run(), "a move")  # without the request's permits (GATE-1)
        task.add_done_callback(lambda _: self._runs.pop(move.row, None))
        return run

    # --- following and stopping

    async def all(self, principal: Principal) -> list[Move]:
        return [move for move in await self.records.of(_user(principal)) if _may_see(principal, move)]

    async def status_of(self, principal: Principal, id: bytes, wait_s: float = 0.0) -> Move | None:
        """One of the sender's moves, as soon as it has ended, or after `wait_s`."""
        row, until_s = _user(principal) + id, self._env.now() + wait_s
        while (move := await self.records.get(row)) is not None and _may_see(principal, move):
            if move.until_us or (left_s := until_s - self._env.now()) <= 0:
                return move
            if (run := self._runs.get(row)) is None:
                await self._env.sleep(POLL_S)
            else:
                with suppress(TimeoutError):
                    await asyncio.wait_for(run.over.wait(), max(left_s, POLL_S))
        return None

    async def stop(self, move: Move) -> None:
        """Request a stop. The move ends once the files in flight have been moved."""
        await self.records.running.change(
            move.row, lambda now: now and now._replace(reason=now.reason or CANCELLED)
        )

    # --- taking over

    async def watch(self) -> None:
        await every(self._env, WATCH_S, self._check_heartbeats, "a look at the moves", at_once=False)

    async def _check_heartbeats(self) -> None:
        if (sequence := self._replica.rows.sequence) == self._idle_sequence:
            return
        prefix = self.records.running.row(b"")
        is_owner = self._replica.me in self._replica.owners_of_row(prefix).everyone
        if is_owner:
            await warm_rows(self._env, self._replica.rows, lambda: list(self._own.live(prefix)))
        rows = [row[PREFIX_BYTES:] for row, _ in self._own.live(prefix)] if is_owner else []
        self._idle_sequence = sequence if is_owner and not rows else -1
        self._beats = {row: self._beats[row] for row in rows if row in self._beats}
        for row in rows:
            with suppress(AtollError):
                if row not in self._runs and (move := await self.records.running.get(row)) is not None:
                    await self._take_if_orphaned(move)

    async def _take_if_orphaned(self, move: Move) -> None:
        beat, since_s = self._beats.get(move.row, (-1, 0.0))
        if beat != move.beat:
            self._beats[move.row] = move.beat, self._env.now()
        elif self._env.now() >= since_s + LEASE_S:
            runner = self._env.rng.getrandbits(63)
            taken = await self.records.running.change(
                move.row, partial(_taken, await self._admit(move), runner)
            )
            if taken is not None and taken.runner == runner:
                self._run(taken)


def _taken(orphan: Move, runner: int, record: Move | None) -> Move | None:
    if record is None or record != orphan:
        return record
    reason = record.reason or (STUCK if record.takeovers >= MAX_TAKEOVERS else None)
    return record._replace(runner=runner, beat=record.beat + 1, takeovers=record.takeovers + 1, reason=reason)


def _user(principal: Principal) -> bytes:
    return principal.caller.user or ROOT_USER


def _may_see(principal: Principal, move: Move) -> bool:
    """A key that may do less than its user must not learn the names in the user's other moves."""
    has_full_rights = principal.grants is None and not principal.narrowed
    return has_full_rights or principal.access_key == move.order.credential.access_key


def _in_progress() -> Conflict:
    """The error does not name the other move, which may be outside of what the sender may list."""
    return Conflict(
        "files are being moved into or out of this place; wait until that move has ended",
        code="MoveInProgress",
        status=409,
    )
