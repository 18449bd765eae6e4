"""The coordinator of registers: keys whose values change only by consensus among their owners (CASPaxos).

All metadata is kept in registers. `Registers.change` prepares at a majority of the owners, applies a function to the
current value, and has a majority accept the result durably before it returns: promises P2 and P3 of
docs/internals/architecture.md. There is no leader; ballots order coordinators that race for a key.

REG-1  A coordinator applies the function only to the accepted value with the highest ballot among the promises of a
    majority.
REG-2  The value that a read returns, or on which a refusal rests, is chosen: a majority holds it under one ballot, or
    has accepted it anew (the **identity change**, which is also read repair). In a joint epoch this means a majority of
    the old owners and a majority of the new ones, all with the same ballot.
REG-3  An error that means "nothing changed" is raised only if no accept of this change can ever be chosen.
REG-4  A client that repeats a change through another coordinator gives the same operation id. The later coordinator
    finds the id in the value's history and changes nothing.
REG-5  A value stays chosen when owners of its majority replace it by a higher ballot, and it is the newest chosen one
    while a majority has no higher ballot. Reads rely on this only if the owners cannot store a repair.

Read `Registers.change` first, then `_Change.run`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple

from peer.base.backoff import Backoff
from peer.errors import AtollError, Full, ReadOnly, Unavailable, UnknownOutcome
from peer.replication import messages
from peer.replication.ballot import NONE, BallotClock, counter_of
from peer.replication.env import Done, Env
from peer.replication.messages import (
    IS_FULL,
    NO_GATE,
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
from peer.replication.registers.acceptor import FULL_FOR_S, needs_room
from peer.replication.registers.gates import GateRefused
from peer.replication.registers.refusals import Ring as Ring
from peer.replication.registers.refusals import disks_full, error_of, wait_to_retry
from peer.replication.registers.tickets import Ticket
from peer.replication.registers.turns import Turn, busy_key
from peer.replication.selection import SILENT_S
from peer.replication.value import (
    NEVER_WRITTEN,
    names_operation,
    newest_operation,
    payload_of,
    reaches_back_to,
    wrap,
)

BUDGET_S = 4.5
"""A change or read ends within this time, so that a client has its answer in 5 s; but see WAITING-1, LINK-6 and SPIN-1."""
ROUND_S = 2.0  # deadline of one round of messages
RETRY = Backoff(0.008, 0.25, jitter=(0.5, 1.0))  # between two attempts at a change
IN_FLIGHT_US = 1_000_000
"""Owners that differ on a younger ballot are asked again before a read repairs: a repair would outbid the writer."""
MAX_READS = 5
LOOK_S = 0.5  # deadline of a read for the outcome of an accept
DISK_ANSWER_S = 0.5
"""How long to wait for an owner to report whether its disk is full. Longer than a hedge, because the write is refused
if too few owners answer."""


class Forgotten(UnknownOutcome):
    """This request has changed nothing, but the history is too short to tell whether an earlier one has (REG-4)."""


class Current(NamedTuple):
    """The value of a register. `payload` is None when the key is absent or deleted; `side` holds inline bytes, if any.

    `replaced` is the payload that this change has replaced. It is None if nothing was replaced, or if that is not
    certain.

    `done`: the change is part of the value's history, made by this coordinator or by another that completed it.
    Otherwise the judge chose to keep this value.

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
        """Whether an operation is in the value's history; None if the history is full and may have dropped it. `since`
        is an operation chosen before this one was first tried: while the history has it, the result is not None. Valid
        only in what a judge receives."""
        return names_operation(self.value, operation, since)


@dataclass(frozen=True, slots=True)
class Assign:
    """A judge's decision to store a payload, with inline bytes beside it (`side`). A payload of None writes a
    tombstone."""

    payload: bytes | None
    side: bytes | None = None


class Keep:
    """A judge's decision to keep the current value. The value is chosen when `change` returns."""


Judge = Callable[[Current], Assign | type[Keep] | AtollError]
"""Decides what a change does with the current value: store another one, keep it, or refuse with an error. It has no
side effects, because it may run several times."""


class Registers:
    """Coordinates changes and reads of registers; one per peer."""

    def __init__(
        self, env: Env, me: str, boot: int, ring: Ring, send: Send,
        missed: Callable[[str, bytes, bytes], None] | None = None,
    ) -> None:  # fmt: skip
        """`missed(member, row key, ballot)` is called for owners that did not take a change that a majority has
        accepted (`AcceptRound`)."""
        self._env = env
        self._ring = ring
        self._shared = _Shared(env, me, boot, ring, send, missed)
        self._spin_ups = ring.spin_ups
        self._turns: dict[bytes, Turn] = {}
        self.counts = self._shared.counts
        self.clock = self._shared.clock
        """Issues the ballots of this peer. Other modules use them as unique, rising numbers, such as the ids of
        uploads."""

    def wait_for(self, is_sound_sibling: Callable[[str], bool]) -> None:
        """Name the other peers of this machine that get more time before they count as having missed a change."""
        self._shared.is_sound_sibling = is_sound_sibling

    def turn(self, key: bytes) -> Turn:
        """Use `async with` on this around an operation of several steps, so that other requests cannot starve it. It is
        no lock: the key may still change in between. Inside, do not wait for another task that uses the key."""
        return self._turns.get(key) or Turn(self._env, self._turns, key)

    async def change(
        self, key: bytes, judge: Judge, *, gate: int = NO_GATE, want_side: bool = False,
        budget_s: float = BUDGET_S, operation: bytes = b"", above: bytes = NONE, follows: bytes | None = None,
    ) -> Current:  # fmt: skip
        """Apply `judge` to the register and return its value afterwards.

        If `judge` returns an error, it is raised once the value that was judged is chosen. If `operation` (8 bytes) is
        among the last 16 in the value's history, the change was made before, and `judge` is not called (REG-4). `gate`
        is the configuration generation of the bucket. With `want_side` the judge also gets the inline bytes. All
        ballots used are above `above`. `budget_s` limits the retries, and the wait for other changes that fail (WAITING-1).
        Waking the owners' disks, fetching a newer epoch or lifting a fence may take longer.

        `follows` guards against making a repeated change twice. It is the operation that was the newest (b"": none)
        before `operation` was first tried. If the history is full and has neither of the two, Forgotten is raised.
        With `follows` None, `judge` is called whenever the history lacks `operation`.

        Raises Unavailable, ReadOnly, GateRefused or Full (nothing changed), or UnknownOutcome (503; the change may be
        chosen later).
        """
        if self._spin_ups.idle:
            await self.wake(key)
        async with self.turn(key) as turn:
            one = _Change(self._shared, key, judge, gate, want_side, turn, budget_s, operation)
            one.highest, one.since = above, follows
            return await one.run()

    async def wake(self, key: bytes) -> None:
        """Wait until the disks of the register's owners spin (SPIN-1)."""
        await self._spin_ups.wake(self._ring.owners_of_row(key).everyone)

    async def settle(self, key: bytes, *, gate: int, above: bytes) -> Current:
        """Have the current value accepted once more, under a ballot above `above`; return it. A register without a row
        gets a tombstone. Raises as `change`.

        An owner that missed the value takes it now if it can be reached, unless it has promised a higher ballot. No
        accept that was begun earlier can change the value afterwards.
        """
        await self.wake(key)
        async with self.turn(key) as turn:
            one = _Change(self._shared, key, lambda _: Keep, gate, False, turn, BUDGET_S)
            one.highest, one.anew = above, True
            return await one.run()

    async def read(self, key: bytes, *, gate: int = NO_GATE, want_side: bool = False) -> Current:
        """Return the chosen value. One owner sends it, and the rest of a majority their ballots; with two sets of
        owners, all are asked for the value. If the ballots differ, an identity change runs first, so that no later read
        returns an older value (REG-2).

        Raises Unavailable or GateRefused; Full or ReadOnly if no majority agrees and the owners cannot store the
        repair. May repair replicas, but never changes the value. With `want_side`, the value comes with its inline
        bytes.
        """
        self.counts["reads"] += 1
        if not self._spin_ups.idle:
            return await self._read(key, gate, want_side)
        read = partial(self._read, key, gate, want_side)
        return await self._spin_ups.read(read, self._ring.owners_of_row(key).everyone)

    async def peek(self, key: bytes, *, gate: int) -> ReadOk:
        """Return the value that a change would find now. Nothing is repaired, so it may not be chosen. Raises as `read`."""
        await self.wake(key)
        shared, until_s = self._shared, self._env.now() + BUDGET_S
        while True:
            owners, message = self._ring.owners_of_row(key), messages.Read(self._ring.tag, key, gate, False)
            order, left_s = shared.prefer(owners.everyone), min(ROUND_S, until_s - self._env.now())
            one = ask_majority(self._env, shared.send, message, owners, order, left_s, shared.late)
            if await one.future:
                return max((reply for _, reply in one.oks), key=lambda reply: reply.ballot)
            await shared.after_refusal(one, message.tag, until_s)

    async def _read(self, key: bytes, gate: int, want_side: bool) -> Current:
        until_s = self._env.now() + BUDGET_S
        for _ in range(MAX_READS):
            answer = await self._shared.read_once(key, gate, want_side, until_s)
            if isinstance(answer, ReadOk):
                return _current(answer)
            is_in_flight = counter_of(answer) > self._env.wall_us() - IN_FLIGHT_US
            if not is_in_flight or self._env.now() > until_s - BUDGET_S + ROUND_S / 2:
                break
        self.counts["identities"] += 1
        left_s = max(0.2, until_s - self._env.now())
        try:
            return await self.change(key, lambda _: Keep, gate=gate, want_side=want_side, budget_s=left_s)
        except (Full, ReadOnly):
            agreed = await self._shared.agreed(key, gate, want_side)
            if agreed is None:
                raise
            return agreed


class _Shared:
    """What all changes and reads of one coordinator share: how to reach the owners, and what their answers showed. The
    arguments are those of `Registers`."""

    def __init__(
        self, env: Env, me: str, boot: int, ring: Ring, send: Send,
        missed: Callable[[str, bytes, bytes], None] | None,
    ) -> None:  # fmt: skip
        """Create the coordinator's ballot clock, its record of full disks, and its counters."""
        self.env = env
        self.ring = ring
        self.send = send
        self.prefer = ring.prefer
        self.late = ring.was_late
        self.missed = missed
        self.is_sound_sibling: Callable[[str], bool] = lambda member: False
        self.clock = BallotClock(env, me, boot)
        self.full_disks = FullDisks(env)
        self.ticket_keepers: set[str] = set()
        """Owners that answered QUEUED, and so support tickets. Gossip may not have brought their versions yet."""
        self.counts = {
            "changes": 0, "reads": 0, "conflicts": 0, "identities": 0, "unknown": 0, "hedges": 0, "joint": 0, "turns": 0,
        }  # fmt: skip

    async def read_once(self, key: bytes, gate: int, want_side: bool, until_s: float) -> ReadOk | bytes:
        """Read without repair. Return the value if the first majority to answer holds it under one ballot, and otherwise
        the highest ballot. If no majority answers, retry or raise as `after_refusal` decides."""
        env, ring = self.env, self.ring
        while True:
            owners = ring.owners_of_row(key)
            left_s = min(ROUND_S, until_s - env.now())
            value = messages.Read(ring.tag, key, gate, want_side)
            if owners.joint:
                both = ask_majority(env, self.send, value, owners, owners.everyone, left_s)
                if await both.future:
                    agreed = one_ballot(both, owners)
                    return max(reply.ballot for _, reply in both.oks) if agreed is None else agreed
                await self.after_refusal(both, value.tag, until_s)
                continue
            ballot = messages.Ballot(ring.tag, key, gate)
            one = ReadRound(env, self.send, value, ballot, owners.need, left_s, self.late)
            if await one.start(self.prefer(owners.everyone)):
                assert one.value is not None
                return one.value
            if one.disagree:
                return max(one.ballots.values())
            await self.after_refusal(one, value.tag, until_s)

    async def agreed(self, key: bytes, gate: int, want_side: bool) -> Current | None:
        """Ask all owners, and return the newest chosen value without a repair; None if the answers prove none."""
        owners, message = self.ring.owners_of_row(key), messages.Read(self.ring.tag, key, gate, want_side)
        most = await agreed_by_most(self.env, self.send, owners, message, ROUND_S)
        return None if most is None else _current(most)

    async def after_refusal(self, one: Answers, tag: int, until_s: float) -> None:
        """Handle a round that found no majority, and changed nothing. Return if the caller shall try again."""
        if self.env.now() >= until_s or not await wait_to_retry(self.env, self.ring, tag, [one]):
            raise error_of([one])

    def send_ticket(self, member: str, message: tuple[Any, ...], deadline_s: float, done: Done) -> None:
        """An owner of an earlier version keeps no tickets, so it counts as having no lower one."""
        if member in self.ticket_keepers or self.ring.knows_tickets(member):
            self.send(member, message, deadline_s, done)
        else:
            done(messages.ACK)


class _Change:
    """One change in progress, over all its attempts."""

    def __init__(
        self, shared: _Shared, key: bytes, judge: Judge, gate: int, want_side: bool, turn: Turn, budget_s: float,
        operation: bytes = b"",
    ) -> None:  # fmt: skip
        """Without an `operation`, the change gets a random id."""
        self.shared = shared
        self.key = key
        self.judge = judge
        self.gate = gate
        self.want_side = want_side
        self.op_id = operation or shared.env.rng.getrandbits(64).to_bytes(8, "big")
        self.repeatable = bool(operation)  # another coordinator may do the same change
        self.sent = NONE  # the first ballot of this change's accepts, while one of them may still be chosen
        self.last_sent = NONE
        self.bases: tuple[bytes, ...] = ()  # what these accepts were to replace, until they have lost
        self.since: bytes | None = None  # `follows` of `Registers.change`
        self.highest = NONE
        self.anew = False  # accept the judged value once more, even if it is chosen
        self.tries = 0
        self.prepared: Round[PrepareOk]  # the round that prepared the present ballot
        self.turn = turn
        self.until_s = shared.env.now() + budget_s - turn.lost_s  # when retries end
        self.conflicts = self.pauses = 0
        self.outcome: Current | None = None  # set if a read has shown that the change was made
        self.tag = -1  # of the epoch that this attempt uses, in both of its rounds
        self.owners = Owners(())

    async def run(self) -> Current:
        """Make attempts until one succeeds. Return the register's value. Raises as `Registers.change`."""
        self.shared.counts["changes"] += 1
        while (result := await self._attempt() or self.outcome) is None:
            self.tries += 1
        self.turn.ballot = result.ballot
        return result

    async def _attempt(self) -> Current | None:
        """Make one attempt: prepare, then accept if necessary. Return the register's value; None if another attempt is
        needed, with a higher ballot.

        Raises Unavailable if this peer has left the ring, UnknownOutcome if the outcome of an earlier attempt, here or
        through another peer, cannot be learned, and what `_failed` and `_decide` raise.
        """
        shared = self.shared
        ring = shared.ring
        if not ring.is_member:  # ATTEMPT-2
            gone = UnknownOutcome if self.sent else Unavailable
            raise gone("this peer is not in the ring any more; ask another one")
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
            await self._failed(prepare)
            return None
        for owner, reply in prepare.oks:
            shared.full_disks.note(owner, reply.disk_full)
        self.prepared = prepare
        member, best = max(prepare.oks, key=lambda ok: ok[1].ballot)
        chosen = all(reply.ballot == best.ballot for _, reply in prepare.oks)
        if self.turn.ballot not in (None, best.ballot) and self.turn.ticket is None and not self.sent:
            # Another coordinator came between two steps, and could do so for ever.
            await self._wait_for_turn()
            return None
        if self.sent and max(reply.purge_floor for _, reply in prepare.oks) >= self.sent:
            raise UnknownOutcome(  # FLOOR-4: the history that shows the outcome may be purged
                "the key was deleted before the outcome of this write was known; read the key"
            )
        if not self.bases:
            self.sent = NONE
        if self.sent:
            mine = self._is_in(best)
            if mine is None:
                raise UnknownOutcome(
                    "many other writes followed before the outcome of this one was known; read the key"
                )
            if mine:
                return _as_done(await self._identity(ballot, member, best, chosen))
            if chosen and best.ballot > self.last_sent:
                # a value without this change is chosen above all accepts sent: none of them can be chosen now
                self.sent, self.bases = NONE, ()
            else:
                chosen = False  # a minority may hold this change until a higher accept replaces it (REG-3)
        elif self.repeatable:
            done = names_operation(best.value, self.op_id, self.since or b"")
            if done:
                return _as_done(await self._identity(ballot, member, best, chosen))  # REG-4
            if done is None and self.since is not None:
                raise Forgotten(
                    "another peer may have made this change already, before many others; read the key"
                )
        return await self._decide(ballot, member, best, chosen)

    async def _decide(self, ballot: bytes, member: str, best: PrepareOk, chosen: bool) -> Current | None:
        """Call the judge with the value of the highest ballot, and carry out its decision. None means that another
        attempt is needed. Raises the judge's error, and the refusal of owners without room; then nothing has changed. A
        failed accept raises as `_failed`. Raises UnknownOutcome if the judge changes nothing, but owners lack the room to
        replace an earlier accept of this change.

        `best` is the PREPARE reply with the highest accepted ballot, and `member` its sender. `chosen`: whether its
        value is known to be chosen.
        """
        floor = max(reply.purge_floor for _, reply in self.prepared.oks)
        current = Current(
            best.ballot, payload_of(best.value), best.side, under=ballot, floor=floor, value=best.value
        )
        wanted = self.judge(current)
        if isinstance(wanted, Assign):
            if not self.sent and (refusal := await self._lack_of_room(wanted.payload, ballot)):
                raise refusal  # REG-3: certain, as no accept of this change is in doubt
            value = wrap(wanted.payload, best.value, self.op_id)
            if await self._accept(ballot, value, wanted.side, base=best.value):
                return Current(ballot, wanted.payload, wanted.side, current.payload, done=True, value=value)
            return None
        stands = await self._identity(ballot, member, best, chosen and not self.anew)
        if stands is not None and self.sent and stands.ballot <= self.last_sent:
            # REG-3: `_identity` skipped its accept, so a minority may still hold this change under a higher ballot
            self.shared.counts["unknown"] += 1
            raise UnknownOutcome(
                "the write may or may not have happened (owners of this key have a full disk);"
                " read before you repeat it"
            )
        if stands is not None and isinstance(wanted, AtollError):
            raise wanted
        return stands

    async def _lack_of_room(self, payload: bytes | None, ballot: bytes) -> AtollError | None:
        """The error to raise if too many disks are full for a majority to accept this payload: Full or Unavailable.
        Else None, as always for a payload that may use the reserve (`needs_room`). May send the PREPARE for `ballot` to
        further owners.

        This is a prediction from what owners reported. If it is wrong, writes are refused for a few seconds without
        need.
        """
        if not needs_room(self.key, payload):
            return None
        message = messages.Prepare(self.tag, self.key, ballot, self.gate, False)
        return await self.shared.full_disks.refusal(self.shared.send, message, self.owners, self.prepared)

    async def _identity(self, ballot: bytes, member: str, best: PrepareOk, chosen: bool) -> Current | None:
        """Return the value in `best`, the PREPARE reply of `member`. Unless `chosen`, first have it accepted anew under
        `ballot` (REG-2); a register without a row then gets a tombstone. None means that another attempt is needed.
        Raises as `_failed`.

        The accept is skipped if owners lack room and a majority proves to hold the value already. But
        `Registers.settle` needs the accept (`self.anew`), so it gets Full or Unavailable in that case.
        """
        if chosen:
            return _current(best)
        if refusal := await self._lack_of_room(payload_of(best.value), ballot):
            agreed = await self.shared.agreed(self.key, self.gate, self.want_side)
            if agreed is not None and agreed.ballot == best.ballot:
                if self.anew:
                    raise refusal
                return agreed
        side = best.side
        if best.ballot == NONE:
            stands = Current(ballot, None, None)
            return stands if await self._accept(ballot, NEVER_WRITTEN, None) else None
        if side is None and not self.want_side:
            held = await self._side_of(member, best.ballot)
            if held is None:
                # an owner that has lost the inline bytes abstains from the next prepare
                self.want_side = True
                return None
            side = held.side
        if await self._accept(ballot, best.value, side):
            return Current(ballot, payload_of(best.value), side)
        return None

    async def _side_of(self, member: str, ballot: bytes) -> ReadOk | None:
        """Fetch the value with its inline bytes from the owner that reported this ballot, and return the READ reply.
        None if the owner fails, refuses, or holds another ballot by now."""
        shared = self.shared
        message = messages.Read(self.tag, self.key, self.gate, True)
        fetch = Round(shared.env, shared.send, message, 1, self._round_s())
        if await fetch.start([member]) and fetch.reply.ballot == ballot:
            return fetch.reply
        return None

    async def _accept(
        self, ballot: bytes, value: bytes, side: bytes | None, *, base: bytes | None = None
    ) -> bool:
        """Send accepts to all owners and return True if a majority took them. Otherwise return False if another attempt
        may succeed, or raise (`_failed`). With `base`, this change made the value from that one: unless a majority
        took it, the outcome is in doubt.

        REG-3: there is no doubt if every owner refused it for lack of room. None holds the value then, and none will
        take it later, as each has promised a higher ballot first (ACC-5). One owner that took it, was silent or may
        forget its refusal is enough for doubt. So a majority of full disks does not settle it.
        """
        shared = self.shared
        doubts = self.sent, self.last_sent, self.bases
        if base is not None:
            self.sent, self.last_sent, self.bases = self.sent or ballot, ballot, (*self.bases, base)
        message = messages.Accept(self.tag, self.key, ballot, value, side, self.gate)
        accept = accept_round(
            shared.env, shared.send, message, self.owners, self._round_s(), shared.late, self._missed
        )
        if await accept.start(self.owners.everyone):
            return True
        if accept.shut_out():
            self.sent, self.last_sent, self.bases = doubts
        for member, reply in accept.refusals:
            if reply.status == IS_FULL:
                shared.full_disks.note(member, True)
        await self._failed(accept)
        return False

    def _missed(self, member: str, key: bytes, ballot: bytes) -> None:
        """Report an owner that did not take the accept. A sibling is asked first: if its commit has only waited behind
        large writes, it lacks nothing, and a hint would make the cluster degraded."""
        shared = self.shared

        def report(answer: messages.Answer[messages.BallotOk] | None = None) -> None:
            has_it = isinstance(answer, messages.BallotOk) and answer.ballot == ballot
            if shared.missed is not None and not has_it:
                shared.missed(member, key, ballot)

        if shared.is_sound_sibling(member):
            call(shared.send, member, messages.Ballot(self.tag, key, self.gate), SILENT_S, report)
        else:
            report()

    async def _failed(self, one: Round[Any]) -> None:
        """Handle a round without a majority. Return when another attempt may succeed. Otherwise raise UnknownOutcome if
        an accept is in doubt, SlowDown if conflicts used up the time, or `error_of` the round."""
        if self.shared.env.now() < self.until_s and await self._prepare_retry(one):
            return
        if self.sent:
            self.shared.counts["unknown"] += 1
            raise UnknownOutcome(
                f"the write may or may not have happened ({one.summary()}); read before you repeat it"
            )
        has_majority = self.owners.majority({member for member, _ in (*one.oks, *one.refusals)})
        raise busy_key() if has_majority and one.conflict() else error_of([one])

    async def _prepare_retry(self, one: Answers) -> bool:
        """Remove or wait out the reason why a round failed. Return False if there is no way."""
        shared = self.shared
        newer = [gate.generation for gate in one.refused(messages.GateRefusal) if gate.state == "newer"]
        if newer and self.sent:
            self._pass_gate(max(newer))
            return True
        if (ballot := one.conflict()) is not None:
            shared.counts["conflicts"] += 1
            self.conflicts += 1
            self.highest = max(self.highest, ballot)
            shared.ticket_keepers.update(member for member, reply in one.refusals if reply.status == QUEUED)
            if self.turn.ticket is not None:  # somebody ignores tickets, or went ahead, too
                await self._back_off()
            # A single conflict of a prepare usually comes from a restart or from another clock.
            if self.conflicts > 1 or self.sent or one.refused_with(QUEUED):
                await self._wait_for_turn()
            return True
        if await wait_to_retry(shared.env, shared.ring, self.tag, [one]):
            return True
        if self.sent and shared.env.now() + HEDGE_S < self.until_s and self.tries - self.conflicts < 3:
            await self._back_off()
            return True  # the next prepare may show the outcome
        return False

    async def _wait_for_turn(self) -> None:
        """Wait until the owners grant this peer's ticket. That time counts towards the deadline only while no majority
        answers (WAITING-1)."""
        shared, turn, env = self.shared, self.turn, self.shared.env
        if turn.ticket is None:
            shared.counts["turns"] += 1
            owners = partial(shared.ring.owners_of_row, self.key)
            turn.ticket = Ticket(env, shared.send_ticket, owners, self.key, shared.clock.next(self.highest))
        ticket, left_s = turn.ticket, self.until_s - env.now()
        ticket.ask()
        while not (ticket.is_granted or self.outcome):
            if env.now() >= min(turn.until_s, ticket.heard_s + min(left_s, ROUND_S)):
                break
            await (self._look_for_outcome() if self.bases else ticket.changed.wait())
        self.until_s = (env.now() if ticket.is_granted else ticket.heard_s) + left_s

    async def _look_for_outcome(self) -> None:
        """Read whether an accept in doubt was chosen, before the changes ahead push its id out of the history. Unlike a
        prepare, that outbids nobody."""
        env = self.shared.env
        try:
            chosen = await self.shared.read_once(self.key, self.gate, self.want_side, env.now() + LOOK_S)
        except AtollError as error:
            if isinstance(error, GateRefused) and error.state == "newer":
                self._pass_gate(error.generation)
            chosen = NONE
        if (
            isinstance(chosen, bytes)
            or (is_made := self._is_in(chosen)) is None
            or chosen.ballot < self.last_sent
        ):
            await env.sleep(RETRY.first_s)
        elif is_made:
            self.outcome = _as_done(_current(chosen))
        else:
            self.bases = ()  # `sent` stays until a prepare has shown the purge floor (FLOOR-4)

    def _is_in(self, reply: ReadOk | PrepareOk) -> bool | None:
        """Whether a value includes an accept in doubt; None if its history is too short to tell."""
        is_named = reply.ballot >= self.sent and names_operation(reply.value, self.op_id)
        if is_named is None and all(reaches_back_to(reply.value, base) for base in self.bases):
            return False
        return is_named

    def _pass_gate(self, generation: int) -> None:
        """The bucket has new settings, which the caller must apply. Go on only to resolve an accept in doubt (REG-3)."""
        self.gate = generation
        self.judge = lambda _: GateRefused("newer", generation)

    async def _back_off(self) -> None:
        env = self.shared.env
        await env.sleep(RETRY.spread(RETRY.pause_s(self.pauses), env.rng.random))
        self.pauses += 1

    def _round_s(self) -> float:
        """Seconds for the next round: the time that is left for the change, at least 0.05 and at most ROUND_S."""
        return max(0.05, min(ROUND_S, self.until_s - self.shared.env.now()))


def _current(reply: ReadOk | PrepareOk) -> Current:
    return Current(reply.ballot, payload_of(reply.value), reply.side)


def _as_done(stands: Current | None) -> Current | None:
    """This result, marked as made by the change; None stays None."""
    return None if stands is None else stands._replace(done=True)


class FullDisks:
    """The owners that reported a full disk within the last FULL_FOR_S seconds.

    A report is kept beyond the round that brought it, because the majority of a later round may not include the full
    owner. A report is only a prediction that a commit there would fail.
    """

    def __init__(self, env: Env) -> None:
        self._env = env
        self._until_s: dict[str, float] = {}

    def note(self, member: str, full: bool) -> None:
        """Record a member's report whether its disk is full."""
        if full:
            self._until_s[member] = self._env.now() + FULL_FOR_S
        else:
            self._until_s.pop(member, None)

    def among(self, owners: Iterable[str]) -> list[str]:
        """Those of the owners whose latest report, within FULL_FOR_S, says that the disk is full. Older reports are
        forgotten."""
        now = self._env.now()
        self._until_s = {member: until_s for member, until_s in self._until_s.items() if until_s > now}
        return [owner for owner in owners if owner in self._until_s]

    async def refusal(
        self, send: Send, message: messages.Prepare, owners: Owners, prepared: Round[PrepareOk]
    ) -> AtollError | None:
        """The error to raise instead of sending an accept that needs disk space; None if a majority is expected to take
        it.

        An accept that reaches only a minority leaves the value undecided until there is space again. So it is sent only
        if a majority promised and has room. `prepared` is the round in which `message`, a PREPARE, found its majority.
        If full disks leave too few of these owners, the other owners are asked as well. The error is Full, or
        Unavailable if owners that did not answer may have room.
        """
        heard = len(prepared.oks)
        promised = {owner for owner, _ in prepared.oks}
        full = self.among(owners.everyone)
        if not full or owners.majority(promised.difference(full)):
            return None
        rest = [owner for owner in owners.everyone if owner not in promised]
        more = Poll(self._env, send, message, rest, DISK_ANSWER_S)
        await more.run()
        for owner, reply in prepared.oks[heard:] + more.oks:  # an owner asked twice promised the first time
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
            f" ({more.summary()}); try again"
        )
