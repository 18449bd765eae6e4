"""The coordinator of registers: keys whose values change only by consensus among their owners (CASPaxos).

All metadata is kept in registers. `Registers.change` prepares at a majority of the owners, applies a function to the
current value, and has a majority accept the result durably before it returns: promises P2 and P3 of
docs/internals/architecture.md. There is no leader; ballots order coordinators that race for a key.

REG-1  A coordinator applies the function only to the accepted value with the highest ballot among the promises of a
    majority.
REG-2  The value that a read returns, or on which a refusal is based, is chosen: a majority holds it under one ballot, or
    has accepted it again (the **identity change**, which is also read repair). In a joint epoch this means a majority of
    the old owners and a majority of the new ones, all with the same ballot.
REG-3  An error that means "nothing changed" is raised only if no accept of this change can ever be chosen.
REG-4  A client that repeats a change through another coordinator gives the same operation id. The later coordinator
    finds the id in the value's history and changes nothing.
REG-5  A value stays chosen when owners of its majority replace it by a higher ballot, and it is the newest chosen one
    while a majority has no higher ballot. Reads rely on this only if the owners cannot store a repair.

Read `Registers.change` first, then `_Change.run`.
"""

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple

from atoll.base.backoff import Backoff
from atoll.errors import AtollError, Full, ReadOnly, Unavailable, UnknownOutcome
from peer.replication import messages
from peer.replication.ballot import NONE, BallotClock, counter_of
from peer.replication.env import Done, Env
from peer.replication.messages import (
    IS_FULL,
    NO_GATE,
    OK,
    QUEUED,
    PrepareOk,
    ReadOk,
)
from peer.replication.quorum import (
    HEDGE_S,
    Answers,
    Owners,
    Poll,
    ReadRound,
    Round,
    Send,
    accept_round,
    agreed_by_most,
    ask_majority,
    call,
    one_ballot,
)
from peer.replication.record import Array
from peer.replication.registers.acceptor import FULL_FOR_S, needs_room
from peer.replication.registers.refusals import (
    Ring,
    SomeFull,
    disks_full,
    error_of,
    wait_for_floor,
    wait_to_retry,
)
from peer.replication.registers.shard_gates import ShardGateRefused
from peer.replication.registers.tickets import Ticket
from peer.replication.registers.turns import Turn, busy_key
from peer.replication.selection import DISK_ANSWER_S, SILENT_S
from peer.replication.tally import Tally
from peer.replication.value import (
    NEVER_WRITTEN,
    names_operation,
    newest_operation,
    payload_of,
    reaches_back_to,
    wrap,
)

BUDGET_S = 4.5
"""The time for a change or read, so that a client has its answer in 5 s. Waiting for the key (WAITING-1), for a congested
link (LINK-6) or for disks to spin up (SPIN-1) may add to it. It is measured on `Env.awake`, as is every `until_s` here."""
ROUND_S = 2.0  # deadline of one round of messages
RETRY = Backoff(0.008, 0.25, jitter=(0.5, 1.0))  # between two attempts at a change
IN_FLIGHT_US = 1_000_000
"""If owners differ on a ballot younger than this, a read asks again before it repairs: a repair would outbid the writer."""
MAX_READS = 5
CHECK_S = 0.5  # deadline of a read that looks for the outcome of an accept


class Forgotten(UnknownOutcome):
    """This request changed nothing, but the history no longer shows whether an earlier try of it did (REG-4)."""


class Current(NamedTuple):
    """The value of a register. `payload` is None when the key is absent or deleted; `side` holds inline bytes, if any.

    `replaced` is the payload that this change has replaced. It is None if nothing was replaced, or if that is not
    certain.

    `done` means that the change is part of the value's history, made by this coordinator or by another that
    completed it. Otherwise the judge chose to keep this value.

    The other fields are set only in what a judge receives. `under` is the ballot of this attempt. `floor` is the
    partition's purge floor: deletions at or below it may have left no tombstone. `value` is the whole value, with the
    ids of its last operations; a result has it, too, if the change's own accept was chosen.
    """

    ballot: bytes
    payload: bytes | None
    side: bytes | None
    replaced: bytes | None = None
    done: bool = False
    under: bytes = NONE
    floor: bytes = NONE
    value: bytes = b""

    @property
    def newest(self) -> bytes:
        """The id of the operation that made the value, b"" if there is none. Valid only in what a judge receives."""
        return newest_operation(self.value)

    def names(self, operation: bytes, since: bytes = b"") -> bool | None:
        """`names_operation` for this value. Valid only in what a judge receives."""
        return names_operation(self.value, operation, since)


@dataclass(frozen=True, slots=True)
class Assign:
    """A judge's decision to store a payload, with optional inline bytes (`side`). A payload of None is a tombstone."""

    payload: bytes | None
    side: bytes | None = None


class Keep:
    """A judge's decision to keep the current value. The value is chosen when `change` returns."""


Judge = Callable[[Current], Assign | type[Keep] | AtollError]
"""Decides what a change does with the current value: store another one, keep it, or refuse with an error. It has no
side effects, because it may run several times."""


def _read_repair(_: Current) -> type[Keep]:
    """The judge of a read that found the owners to differ. Only its changes count as read repairs."""
    return Keep


class Registers:
    """Coordinates changes and reads of registers; one per peer."""

    def __init__(
        self, env: Env, me: str, boot: int, ring: Ring, send: Send,
        missed: Callable[[str, bytes, bytes], None], is_healthy_sibling: Callable[[str], bool],
    ) -> None:  # fmt: skip
        """`missed(member, row key, ballot)` is called for owners that did not take a change that a majority has
        accepted (`AcceptRound`). A healthy sibling gets more time before it counts as having missed one."""
        self._env = env
        self._ring = ring
        self._shared = _Shared(env, me, boot, ring, send, missed, is_healthy_sibling)
        self._spin_ups = ring.spin_ups
        self._turns: dict[bytes, Turn] = {}
        self.counts = self._shared.counts
        self.repairs = self._shared.repairs
        """The stale rows that reads have repaired."""
        self.clock = self._shared.clock
        """Issues this peer's ballots. Other modules use them as unique, increasing numbers, such as upload ids."""

    def turn(self, key: bytes) -> Turn:
        """Use `async with` on this around an operation of several steps, so that other requests cannot starve it. Other
        peers may still change the key in between. Inside, do not wait for another task that uses the key."""
        return self._turns.get(key) or Turn(self._env, self._turns, key)

    async def change(
        self, key: bytes, judge: Judge, *, gate: int = NO_GATE, want_side: bool = False,
        budget_s: float = BUDGET_S, operation: bytes = b"", above: bytes = NONE, follows: bytes | None = None,
    ) -> Current:  # fmt: skip
        """Apply `judge` to the register and return its value afterwards.

        If `judge` returns an error, it is raised once the value that was judged is chosen. If `operation` (8 bytes) is
        among the last 16 in the value's history, the change was made before, and `judge` is not called (REG-4). `gate`
        is the configuration generation of the bucket. With `want_side` the judge also gets the inline bytes. All
        ballots used are above `above`. `budget_s` limits the retries, and the wait behind changes that fail (WAITING-1).
        Waking the owners' disks, fetching a newer epoch or lifting a fence may take longer.

        `follows` guards against making a repeated change twice. It is a value that was chosen before `operation` was first
        tried (see `names_operation`). If the history may have dropped `operation` since, Forgotten is raised.
        With `follows` None, `judge` is called whenever the history lacks `operation`.

        Raises Unavailable, ReadOnly, ShardGateRefused or Full (nothing changed), or UnknownOutcome (503; the change may be
        chosen later).
        """
        if self._spin_ups.idle:
            await self.wake(key)
        async with self.turn(key) as turn:
            change = _Change(self._shared, key, judge, gate, want_side, turn, budget_s, operation)
            change.highest, change.follows = above, follows
            return await change.run()

    async def wake(self, key: bytes) -> None:
        """Wait until the disks of the register's owners spin, so that the accept that follows is prompt (SPIN-1)."""
        await self._spin_ups.wake(self._ring.owners_of_row(key).everyone)

    async def settle(self, key: bytes, *, gate: int, above: bytes) -> Current:
        """Have the current value accepted again under a ballot above `above`, and return it. A register without a row
        gets a tombstone. Raises like `change`.

        An owner that missed the value takes it now if it can be reached, unless it has promised a higher ballot. No
        accept that was begun earlier can change the value afterwards.
        """
        await self.wake(key)
        async with self.turn(key) as turn:
            change = _Change(self._shared, key, lambda _: Keep, gate, False, turn, BUDGET_S)
            change.highest, change.must_accept = above, True
            return await change.run()

    async def read(self, key: bytes, *, gate: int = NO_GATE, want_side: bool = False) -> Current:
        """Return the chosen value, with its inline bytes if `want_side`. May repair replicas, but never changes the value.

        One owner sends the value, and the rest of a majority send their ballots; in a joint epoch all are asked for the
        value. If the ballots differ, an identity change runs first, so that no later read returns an older value (REG-2).

        Raises Unavailable or ShardGateRefused; Full or ReadOnly if no majority agrees and the owners cannot store the
        repair.
        """
        self.counts["reads"] += 1
        if not self._spin_ups.idle:
            return await self._read(key, gate, want_side)
        read = partial(self._read, key, gate, want_side)
        return await self._spin_ups.read(read, self._ring.owners_of_row(key).everyone)

    async def peek(self, key: bytes, *, gate: int) -> ReadOk:
        """Return the value that a change would find now, without a repair. It need not be chosen. Raises like `read`."""
        await self.wake(key)
        shared, until_s = self._shared, self._env.awake.now() + BUDGET_S
        while True:
            owners, message = self._ring.owners_of_row(key), messages.Read(self._ring.tag, key, gate, False)
            order, left_s = shared.prefer(owners.everyone), min(ROUND_S, until_s - self._env.awake.now())
            round_ = ask_majority(self._env, shared.send, message, owners, order, left_s, shared.late)
            if await round_.future:
                return max((reply for _, reply in round_.oks), key=lambda reply: reply.ballot)
            await shared.after_refusal(round_, message.tag, until_s)

    async def _read(self, key: bytes, gate: int, want_side: bool) -> Current:
        until_s = self._env.awake.now() + BUDGET_S
        for _ in range(MAX_READS):
            answer = await self._shared.read_once(key, gate, want_side, until_s)
            if isinstance(answer, ReadOk):
                return _current(answer)
            if (
                not self._shared.may_be_in_flight(answer)
                or self._env.awake.now() > until_s - BUDGET_S + ROUND_S / 2
            ):
                break
        self.counts["identities"] += 1
        left_s = max(0.2, until_s - self._env.awake.now())
        try:
            return await self.change(key, _read_repair, gate=gate, want_side=want_side, budget_s=left_s)
        except Full, SomeFull, ReadOnly:
            agreed = await self._shared.agreed(key, gate, want_side)
            if agreed is None:
                raise
            return agreed


class _Shared:
    """State that all changes and reads of one coordinator share. The arguments are those of `Registers`."""

    def __init__(
        self, env: Env, me: str, boot: int, ring: Ring, send: Send,
        missed: Callable[[str, bytes, bytes], None], is_healthy_sibling: Callable[[str], bool],
    ) -> None:  # fmt: skip
        self.env = env
        self.ring = ring
        self.send = send
        self.prefer = ring.prefer
        self.late = ring.was_late
        self.missed = missed
        self.is_healthy_sibling = is_healthy_sibling
        self.clock = BallotClock(env, me, boot)
        self.full_disks = FullDisks(env)
        self.counts = {
            "changes": 0, "reads": 0, "conflicts": 0, "identities": 0, "unknown": 0, "hedges": 0, "joint": 0, "turns": 0,
        }  # fmt: skip
        self.repairs = Tally(env)
        self.started_us = env.wall_us()

    def may_be_in_flight(self, ballot: bytes) -> bool:
        return counter_of(ballot) > self.env.wall_us() - IN_FLIGHT_US

    def send_repair(
        self, stale: Collection[str], member: str, message: tuple[Any, ...], deadline_s: float, done: Done
    ) -> None:
        """Send an accept, and count a read repair once one of the `stale` owners has stored it."""

        def answered(answer: Array | AtollError) -> None:
            if member in stale and not isinstance(answer, AtollError) and answer[0] == OK:
                self.repairs.add(1)
            done(answer)

        self.send(member, message, deadline_s, answered)

    async def read_once(self, key: bytes, gate: int, want_side: bool, until_s: float) -> ReadOk | bytes:
        """Read without repair. Return the value if the first majority to answer holds it under one ballot, and otherwise
        the highest ballot. If no majority answers, retry or raise as `after_refusal` decides."""
        env, ring = self.env, self.ring
        while True:
            owners = ring.owners_of_row(key)
            left_s = min(ROUND_S, until_s - env.awake.now())
            read_value = messages.Read(ring.tag, key, gate, want_side)
            if owners.joint:
                joint_read = ask_majority(env, self.send, read_value, owners, owners.everyone, left_s)
                if await joint_read.future:
                    agreed = one_ballot(joint_read, owners)
                    return max(reply.ballot for _, reply in joint_read.oks) if agreed is None else agreed
                await self.after_refusal(joint_read, read_value.tag, until_s)
                continue
            read_ballot = messages.Ballot(ring.tag, key, gate)
            read = ReadRound(env, self.send, read_value, read_ballot, owners.need, left_s, self.late)
            if await read.start(self.prefer(owners.everyone)):
                assert read.value is not None
                return read.value
            if read.disagree:
                return max(read.ballots.values())
            await self.after_refusal(read, read_value.tag, until_s)

    async def agreed(self, key: bytes, gate: int, want_side: bool) -> Current | None:
        """Ask all owners, and return the newest chosen value without a repair; None if the answers prove none."""
        owners, message = self.ring.owners_of_row(key), messages.Read(self.ring.tag, key, gate, want_side)
        reply = await agreed_by_most(self.env, self.send, owners, message, ROUND_S)
        return None if reply is None else _current(reply)

    async def after_refusal(self, answers: Answers, tag: int, until_s: float) -> None:
        """Handle a round that found no majority and changed nothing. Return if the caller should retry, else raise."""
        if self.env.awake.now() >= until_s or not await wait_to_retry(self.env, self.ring, tag, [answers]):
            raise error_of([answers])


class _Change:
    """One change in progress, over all its attempts."""

    def __init__(
        self, shared: _Shared, key: bytes, judge: Judge, gate: int, want_side: bool, turn: Turn, budget_s: float,
        operation: bytes = b"",
    ) -> None:  # fmt: skip
        self.shared = shared
        self.key = key
        self.judge = judge
        self.gate = gate
        self.want_side = want_side
        self.op_id = operation or shared.env.rng.getrandbits(64).to_bytes(8, "big")
        self.repeatable = bool(operation)  # another coordinator may do the same change
        self.in_doubt = NONE  # the ballot of this change's first accept, while any of them may be chosen
        self.last_sent = NONE
        self.bases: tuple[bytes, ...] = ()  # the values that these accepts would replace, until they lose
        self.follows: bytes | None = None  # see `Registers.change`
        self.highest = NONE  # the next ballot must exceed it
        self.must_accept = False  # accept the judged value again, even if it is chosen
        self.tries = 0
        self.prepared: Round[PrepareOk]  # the round that prepared the current ballot
        self.turn = turn
        self.until_s = shared.env.awake.now() + budget_s - turn.lost_s  # when retries end
        self.conflicts = self.pauses = 0
        self.outcome: Current | None = None  # set if a read has shown that the change was made
        self.tag = -1  # the epoch that both rounds of this attempt use
        self.owners = Owners(())

    async def run(self) -> Current:
        self.shared.counts["changes"] += 1
        while (result := await self._attempt() or self.outcome) is None:
            self.tries += 1
        self.turn.ballot = result.ballot
        return result

    async def _attempt(self) -> Current | None:
        """Prepare, then accept if necessary. Return the register's value, or None to retry with a higher ballot."""
        shared = self.shared
        ring = shared.ring
        if not ring.is_member:  # only members may coordinate (ATTEMPT-2)
            error = UnknownOutcome if self.in_doubt else Unavailable
            raise error("this peer is not in the ring any more; ask another one")
        self.owners, self.tag = ring.owners_of_row(self.key), ring.tag
        shared.counts["joint"] += self.owners.joint
        ballot = shared.clock.next(self.highest)
        self.highest = ballot
        message = messages.Prepare(self.tag, self.key, ballot, self.gate, self.want_side)
        order = shared.prefer(self.owners.everyone)
        prepare = ask_majority(
            shared.env, shared.send, message, self.owners, order, self._round_s(), shared.late
        )
        if not await prepare.future:
            await self._handle_failure(prepare)
            return None
        for owner, reply in prepare.oks:
            shared.full_disks.note(owner, reply.disk_full)
        self.prepared = prepare
        member, best = max(prepare.oks, key=lambda ok: ok[1].ballot)
        chosen = all(reply.ballot == best.ballot for _, reply in prepare.oks)
        if self.turn.ballot not in (None, best.ballot) and self.turn.ticket is None and not self.in_doubt:
            # Another coordinator changed the key between two steps of this turn, and could keep doing so.
            await self._wait_for_ticket()
            return None
        if self.in_doubt and max(reply.purge_floor for _, reply in prepare.oks) >= self.in_doubt:
            raise UnknownOutcome(  # the history that shows the outcome may be purged (FLOOR-4)
                "the key was deleted before the outcome of this write was known; read the key"
            )
        if not self.bases:
            self.in_doubt = NONE
        if self.in_doubt:
            is_applied = self._includes_change(best)
            if is_applied is None:
                raise UnknownOutcome(
                    "many other writes followed before the outcome of this one was known; read the key"
                )
            if is_applied:
                return _as_done(await self._identity(ballot, member, best, chosen))
            if chosen and best.ballot > self.last_sent:
                # A value without this change is chosen above all accepts sent, so none of them can be chosen now.
                self.in_doubt, self.bases = NONE, ()
            else:
                chosen = False  # a minority may hold this change until a higher accept replaces it (REG-3)
        if self.repeatable:  # also while in doubt: `best` may be an older accept of another coordinator
            done = names_operation(best.value, self.op_id, self.follows or b"")
            if done:  # an earlier coordinator made this change (REG-4)
                return _as_done(await self._identity(ballot, member, best, chosen))
            if done is None and self.follows is not None:
                forgotten = Forgotten(
                    "another peer may have made this change already, before many others; read the key"
                )
                if not self.in_doubt:
                    raise forgotten
                self.judge = lambda _: forgotten  # a refusal first supersedes the accept in doubt (REG-3)
        return await self._decide(ballot, member, best, chosen)

    async def _decide(self, ballot: bytes, member: str, best: PrepareOk, chosen: bool) -> Current | None:
        """Call the judge and carry out its decision. Return None if another attempt is needed.

        `best` is the PREPARE reply with the highest accepted ballot, and `member` its sender. `chosen` says whether its
        value is known to be chosen. If the judge's error or a lack of room is raised, nothing has changed.
        """
        floor = max(reply.purge_floor for _, reply in self.prepared.oks)
        current = Current(
            best.ballot, payload_of(best.value), best.side, under=ballot, floor=floor, value=best.value
        )
        action = self.judge(current)
        if isinstance(action, Assign):
            if self.shared.ring.is_below_floor:  # RAISE-1
                await wait_for_floor(self.shared.env, self.shared.ring, self.until_s)
                return None
            if not self.in_doubt and (refusal := await self._full_disk_error(action.payload, ballot)):
                raise refusal  # nothing changed: no accept of this change is in doubt (REG-3)
            value = wrap(action.payload, best.value, self.op_id, with_digest=True)
            if await self._accept(ballot, value, action.side, base=best.value):
                return Current(ballot, action.payload, action.side, current.payload, done=True, value=value)
            return None
        result = await self._identity(ballot, member, best, chosen and not self.must_accept)
        if result is not None and self.in_doubt and result.ballot <= self.last_sent:
            # `_identity` skipped its accept, so a minority may still hold this change under a higher ballot (REG-3).
            self.shared.counts["unknown"] += 1
            raise UnknownOutcome(
                "the write may or may not have happened (owners of this key have a full disk);"
                " read before you repeat it"
            )
        if result is not None and isinstance(action, AtollError):
            raise action
        return result

    async def _full_disk_error(self, payload: bytes | None, ballot: bytes) -> AtollError | None:
        """The error to raise if too many disks are full for a majority to accept this payload, else None. This is a
        prediction; a wrong one refuses writes needlessly for a few seconds."""
        if not needs_room(self.key, payload):
            return None
        message = messages.Prepare(self.tag, self.key, ballot, self.gate, False)
        return await self.shared.full_disks.refusal(self.shared.send, message, self.owners, self.prepared)

    async def _identity(self, ballot: bytes, member: str, best: PrepareOk, chosen: bool) -> Current | None:
        """Return the value in `best`, or None if another attempt is needed. Unless it is `chosen`, first have it accepted
        again under `ballot` (REG-2); a register without a row then gets a tombstone.

        The accept is skipped if owners lack room and a majority holds the value already. `Registers.settle` needs the
        accept, so it gets Full or Unavailable in that case.
        """
        if chosen:
            return _current(best)
        if refusal := await self._full_disk_error(payload_of(best.value), ballot):
            agreed = await self.shared.agreed(self.key, self.gate, self.want_side)
            if agreed is not None and agreed.ballot == best.ballot:
                if self.must_accept:
                    raise refusal
                return agreed
        side = best.side
        if best.ballot == NONE:
            result = Current(ballot, None, None)
            return result if await self._accept(ballot, NEVER_WRITTEN, None) else None
        if side is None and not self.want_side:
            fetched = await self._fetch_side(member, best.ballot)
            if fetched is None:
                # an owner that has lost the inline bytes abstains from the next prepare
                self.want_side = True
                return None
            side = fetched.side
        if await self._accept(ballot, best.value, side, stale=self._found_stale(best.ballot)):
            return Current(ballot, payload_of(best.value), side)
        return None

    def _found_stale(self, newest: bytes) -> list[str]:
        """The owners on which an identity change counts as a read repair. Owners also differ without any fault: while
        a write is in flight, and while new owners have yet to merge the partition."""
        if self.judge is not _read_repair or self.owners.joint:
            return []
        # A peer that restarts within a second has really missed the writes from before its start.
        is_since_start = counter_of(newest) > self.shared.started_us
        may_still_arrive = is_since_start and self.shared.may_be_in_flight(newest)
        if may_still_arrive:
            return []
        return [owner for owner, reply in self.prepared.oks if reply.ballot < newest]

    async def _fetch_side(self, member: str, ballot: bytes) -> ReadOk | None:
        """Fetch the value with its inline bytes. Return None if `member` fails, refuses, or has another ballot by now."""
        shared = self.shared
        message = messages.Read(self.tag, self.key, self.gate, True)
        fetch = Round(shared.env, shared.send, message, 1, self._round_s())
        if await fetch.start([member]) and fetch.reply.ballot == ballot:
            return fetch.reply
        return None

    async def _accept(
        self,
        ballot: bytes,
        value: bytes,
        side: bytes | None,
        *,
        base: bytes | None = None,
        stale: Collection[str] = (),
    ) -> bool:
        """Send accepts to all owners. Return True if a majority took them, False if a retry may succeed, or raise.

        `base` is the value from which this change made a new one. If no majority takes that, the outcome is in doubt
        (REG-3), unless every owner refused it for lack of room: each then has promised a higher ballot, and will never take
        it (ACC-5). One owner that took it, was silent or may forget its refusal leaves doubt, even if most disks are full.

        Each of the `stale` owners that takes the accept counts as a read repair.
        """
        shared = self.shared
        before = self.in_doubt, self.last_sent, self.bases
        if base is not None:
            self.in_doubt, self.last_sent, self.bases = self.in_doubt or ballot, ballot, (*self.bases, base)
        message = messages.Accept(self.tag, self.key, ballot, value, side, self.gate)
        send = partial(shared.send_repair, stale) if stale else shared.send
        accept = accept_round(
            shared.env, send, message, self.owners, self._round_s(), shared.late, self._missed
        )
        if await accept.start(self.owners.everyone):
            return True
        if accept.shut_out():
            self.in_doubt, self.last_sent, self.bases = before
        for member, reply in accept.refusals:
            if reply.status == IS_FULL:
                shared.full_disks.note(member, True)
        await self._handle_failure(accept)
        return False

    def _missed(self, member: str, key: bytes, ballot: bytes) -> None:
        """Report an owner that did not take the accept. A sibling is asked first: if its commit only waited behind large
        writes, it lacks nothing, and a hint would make the cluster degraded."""
        shared = self.shared

        def report(answer: messages.Answer[messages.BallotOk] | None = None) -> None:
            has_it = isinstance(answer, messages.BallotOk) and answer.ballot == ballot
            if not has_it:
                shared.missed(member, key, ballot)

        if shared.is_healthy_sibling(member):
            call(shared.send, member, messages.Ballot(self.tag, key, self.gate), SILENT_S, report)
        else:
            report()

    async def _handle_failure(self, round_: Round[Any]) -> None:
        """Handle a round without a majority. Return when another attempt may succeed. Otherwise raise UnknownOutcome if
        an accept is in doubt, SlowDown if conflicts used up the time, Full if too few owners may have room, or
        `error_of` the round."""
        if self.shared.env.awake.now() < self.until_s and await self._recover_from(round_):
            return
        if self.in_doubt:
            self.shared.counts["unknown"] += 1
            raise UnknownOutcome(
                f"the write may or may not have happened ({round_.summary()}); read before you repeat it"
            )
        has_majority = self.owners.majority({member for member, _ in (*round_.oks, *round_.refusals)})
        error = busy_key() if has_majority and round_.conflict() else error_of([round_])
        if not isinstance(error, SomeFull):
            raise error
        if round_.sent and self._may_have_room(round_):
            await self.shared.env.sleep(DISK_ANSWER_S)  # those that have not answered yet may be full, too
        raise error if self._may_have_room(round_) else disks_full(round_.summary())

    def _may_have_room(self, answers: Answers) -> bool:
        full = {member for member, reply in answers.refusals if reply.status == IS_FULL}
        return self.owners.majority(set(self.owners.everyone) - full)

    async def _recover_from(self, answers: Answers) -> bool:
        """Remove or wait out the cause of a failed round. Return False if a retry would not help."""
        shared = self.shared
        newer = [
            gate.generation for gate in answers.refused(messages.ShardGateRefusal) if gate.state == "newer"
        ]
        if newer and self.in_doubt:
            self._adopt_generation(max(newer))
            return True
        if (ballot := answers.conflict()) is not None:
            shared.counts["conflicts"] += 1
            self.conflicts += 1
            self.highest = max(self.highest, ballot)
            if self.turn.ticket is not None:  # another coordinator has a grant, too
                await self._back_off()
            # A single conflict of a prepare usually comes from a restart or from another clock.
            if self.conflicts > 1 or self.in_doubt or answers.refused_with(QUEUED):
                await self._wait_for_ticket()
            return True
        if await wait_to_retry(shared.env, shared.ring, self.tag, [answers]):
            return True
        if (
            self.in_doubt
            and shared.env.awake.now() + HEDGE_S < self.until_s
            and self.tries - self.conflicts < 3
        ):
            await self._back_off()
            return True  # the next prepare may show the outcome
        return False

    async def _wait_for_ticket(self) -> None:
        """Wait until the owners grant this peer's ticket. The deadline is put off while a majority answers (WAITING-1)."""
        shared, turn, env = self.shared, self.turn, self.shared.env
        if turn.ticket is None:
            shared.counts["turns"] += 1
            owners = partial(shared.ring.owners_of_row, self.key)
            turn.ticket = Ticket(env, shared.send, owners, self.key, shared.clock.next(self.highest))
        ticket, left_s = turn.ticket, self.until_s - env.awake.now()
        ticket.ask()
        while not (ticket.is_granted or self.outcome):
            if env.awake.now() >= turn.until_s or ticket.silent_s >= min(left_s, ROUND_S):
                break
            await (self._look_for_outcome() if self.bases else ticket.changed.wait())
        self.until_s = env.awake.now() + left_s - (0.0 if ticket.is_granted else ticket.silent_s)

    async def _look_for_outcome(self) -> None:
        """Read whether an accept in doubt was chosen, before other changes push its id out of the history. Unlike a
        prepare, a read outbids nobody."""
        env = self.shared.env
        try:
            chosen = await self.shared.read_once(
                self.key, self.gate, self.want_side, env.awake.now() + CHECK_S
            )
        except AtollError as error:
            if isinstance(error, ShardGateRefused) and error.state == "newer":
                self._adopt_generation(error.generation)
            chosen = NONE
        if (
            isinstance(chosen, bytes)
            or (is_applied := self._includes_change(chosen)) is None
            or chosen.ballot < self.last_sent
        ):
            await env.sleep(RETRY.first_s)
        elif is_applied:
            self.outcome = _as_done(_current(chosen))
        else:
            self.bases = ()  # `in_doubt` stays until a prepare has shown the purge floor (FLOOR-4)

    def _includes_change(self, reply: ReadOk | PrepareOk) -> bool | None:
        """Whether a value includes this change's accept in doubt; None if its history is too short to tell."""
        is_named = reply.ballot >= self.in_doubt and names_operation(reply.value, self.op_id)
        if is_named is None and all(reaches_back_to(reply.value, base) for base in self.bases):
            return False
        return is_named

    def _adopt_generation(self, generation: int) -> None:
        """Adopt the bucket's newer generation, but only to resolve an accept in doubt (REG-3). The change itself is now
        refused, because the caller must apply the new settings."""
        self.gate = generation
        self.judge = lambda _: ShardGateRefused("newer", generation)

    async def _back_off(self) -> None:
        env = self.shared.env
        await env.sleep(RETRY.spread(RETRY.pause_s(self.pauses), env.rng.random))
        self.pauses += 1

    def _round_s(self) -> float:
        return max(0.05, min(ROUND_S, self.until_s - self.shared.env.awake.now()))


def _current(reply: ReadOk | PrepareOk) -> Current:
    return Current(reply.ballot, payload_of(reply.value), reply.side)


def _as_done(result: Current | None) -> Current | None:
    return None if result is None else result._replace(done=True)


class FullDisks:
    """The owners that reported a full disk within the last FULL_FOR_S seconds, which predicts that a commit would fail.
    Reports outlast their round, because the majority of a later round may not include the full owner."""

    def __init__(self, env: Env) -> None:
        self._env = env
        self._until_s: dict[str, float] = {}

    def note(self, member: str, full: bool) -> None:
        if full:
            self._until_s[member] = self._env.now() + FULL_FOR_S
        else:
            self._until_s.pop(member, None)

    def among(self, owners: Iterable[str]) -> list[str]:
        """Those of the owners whose latest report says that the disk is full, and has not expired."""
        now = self._env.now()
        self._until_s = {member: until_s for member, until_s in self._until_s.items() if until_s > now}
        return [owner for owner in owners if owner in self._until_s]

    async def refusal(
        self, send: Send, message: messages.Prepare, owners: Owners, prepared: Round[PrepareOk]
    ) -> AtollError | None:
        """The error to raise instead of sending an accept that needs disk space; None if a majority should take it.

        An accept that reaches only a minority leaves the value undecided until there is space again. So it is sent only
        if a majority promised and has room. `prepared` is the round in which `message`, a PREPARE, found its majority.
        If full disks leave too few of these owners, the other owners are asked as well. The error is Full, or
        Unavailable if owners that did not answer may have room.
        """
        noted = len(prepared.oks)
        promised = {owner for owner, _ in prepared.oks}
        full = self.among(owners.everyone)
        if not full or owners.majority(promised.difference(full)):
            return None
        rest = [owner for owner in owners.everyone if owner not in promised]
        poll = Poll(self._env, send, message, rest, DISK_ANSWER_S)
        await poll.run()
        for owner, reply in prepared.oks[noted:] + poll.oks:  # an owner asked twice promised the first time
            self.note(owner, reply.disk_full)
            promised.add(owner)
        full = self.among(owners.everyone)
        if not full or owners.majority(promised.difference(full)):
            return None
        reports = "; ".join(f"{owner}: the disk of its database is full" for owner in full)
        if not owners.majority(set(owners.everyone).difference(full)):
            return disks_full(reports)
        return Unavailable(
            f"some owners of this key have a full disk ({reports}), and too few others answered"
            f" ({poll.summary()}); try again"
        )
