"""Rounds: send one message to several owners, and wait until enough of them have answered. A round needs a future and
some counters, but no tasks.

A round asks `targets` first, and one of the `spares` when a target fails or refuses. If targets are late, it asks all
spares (a hedge). So a dead or frozen owner delays the round by HEDGE_S, not by a whole deadline.

While the ring changes (a joint epoch), some rows have two sets of owners. A round about such a row asks all owners of
both sets, and needs a majority of each set.

- `Round`: waits for OK from a number of owners. `ask_majority` starts one for the owners of a row.
- `ReadRound`: gets the value from one owner, and only ballots from the others of a majority.
- `AcceptRound`, made by `accept_round`: sends an accept to all owners, and reports the owners that missed the change.
- `Poll`: waits for an answer from every member.
- `ask`: sends a message to one member, and returns its OK reply. `call` passes any answer to a callback.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from functools import partial
from itertools import chain
from typing import Any

from atoll.errors import AtollError, Unavailable
from peer.replication import messages
from peer.replication.ballot import is_ceiling
from peer.replication.env import Cancellable, Done, Env
from peer.replication.messages import ABSTAIN, NO_ROOM, OK, OK_REPLIES, WORDS, R, ReadOk, Refusal, Request
from peer.replication.record import Array, Record

HEDGE_S = 0.12
"""An owner that has not answered after this time is late, and others are asked as well."""

Send = Callable[[str, tuple[Any, ...], float, Done], None]
_new = tuple.__new__  # `Record.of` without its call, for the replies to every put and get
_CONFLICTS = messages.Conflict, messages.Queued


def _knows_newer(tag: int, refusal: Refusal) -> bool:
    if isinstance(refusal, messages.Stale):
        return refusal.tag > tag
    if isinstance(refusal, messages.ShardGateRefusal):
        return refusal.state == "newer"
    return isinstance(refusal, _CONFLICTS)


class Owners:
    """The owners of a row: one set of members, or the old and the new set in a joint epoch. Immutable."""

    __slots__ = ("everyone", "joint", "need", "sets")

    def __init__(self, *sets: tuple[str, ...]) -> None:
        """`sets` are the member ids of the owners: one tuple, or the old owners and then the new ones."""
        self.sets = sets
        self.everyone: tuple[str, ...] = sets[0] if len(sets) == 1 else tuple(dict.fromkeys(chain(*sets)))
        self.joint = len(sets) > 1
        self.need = len(sets[0]) // 2 + 1
        """The number of owners that are a majority, if there is one set."""

    def majority(self, members: Collection[str]) -> bool:
        """Whether these members include a majority of every set."""
        return all(2 * sum(owner in members for owner in owners) > len(owners) for owners in self.sets)

    def is_new(self, member: str) -> bool:
        """Whether this owner is not among the old ones. Until it has cleaned the partition, it refuses every message
        that names it (MSG-3), so listings ask it for such shards separately."""
        return self.joint and member not in self.sets[0]


class Answers:
    """The answers to a round that were not OK. `refusals` has (member, reply) for each reply with another status,
    `silent` has (member, error) for each member that did not reply.
    """

    refusals: list[tuple[str, Refusal]]
    silent: list[tuple[str, AtollError]]
    future: asyncio.Future[bool]
    _hedge: Cancellable | None
    is_outdated = False
    """Whether an owner has refused only because it knows a newer ballot, epoch or gate."""
    gives_up_early = False
    """Whether the other owners then get only HEDGE_S more. To try again is quicker than to wait for a frozen one."""

    def conflict(self) -> bytes | None:
        """The highest ballot that an owner gave as the reason for refusing the round; None if none did."""
        ballots = (reply.ballot for _, reply in self.refusals if isinstance(reply, _CONFLICTS))
        return max(ballots, default=None)

    def refused[F: Refusal](self, kind: type[F]) -> list[F]:
        """The refusals of this kind, in the order of their arrival."""
        return [reply for _, reply in self.refusals if isinstance(reply, kind)]

    def refused_with(self, status: int) -> Refusal | None:
        """The first refusal with this status; None if there is none."""
        return next((reply for _, reply in self.refusals if reply.status == status), None)

    def summary(self) -> str:
        """Which members refused or failed, and why, for an error message; five at most. "no answer in time" if none
        did."""
        parts = [f"{member}: {_words(reply)}" for member, reply in self.refusals]
        parts += [f"{member}: {getattr(error, 'brief', error)}" for member, error in self.silent]
        return "; ".join(parts[:5]) or "no answer in time"

    def _note_refusal(self, member: str, reply: Array, env: Env, message: Request[Any]) -> None:
        refusal = messages.refusal_in(reply)
        self.refusals.append((member, refusal))
        if not self.is_outdated and _knows_newer(message.tag, refusal):
            self.is_outdated = True
            if self.gives_up_early and not self.future.done():
                env.call_later(HEDGE_S, partial(self._finish, False))

    def _finish(self, result: bool) -> None:
        """Set the result of the round, unless it has one, and send no more hedges."""
        if not self.future.done():
            self.future.set_result(result)
        if self._hedge is not None:
            self._hedge.cancel()
            self._hedge = None


class Round[R: Record](Answers):
    """Sends one message to owners until `need` of them have said OK, or too few are left that still can.

    `await round.future` returns whether enough owners said OK. It does not raise for any reply: `oks`, `refusals` and
    `silent` have the answers. `late(member)` is called for each member that has not answered when a hedge is sent. A
    round without spares sends no hedge.
    """

    def __init__(
        self, env: Env, send: Send, message: Request[R], need: int, deadline_s: float,
        late: Callable[[str], None] | None = None,
    ) -> None:  # fmt: skip
        """Set up the round; `start` sends the message. `deadline_s` counts from now."""
        self.env = env
        self.future = env.future()
        self.oks: list[tuple[str, R]] = []
        self.refusals = []
        self.silent = []
        self.sent: set[str] = set()
        self.late = late
        self._send = send
        self._message = message
        self._ok: type[R] = OK_REPLIES[message[0]]
        self._need = need
        self._left = 0
        self._spares: list[str] = []
        self._until_s = env.now() + deadline_s
        self._hedge = None

    def start(self, targets: Sequence[str], spares: Sequence[str] = ()) -> asyncio.Future[bool]:
        """Ask all targets, and return the future. The spares are asked after a failure or as a hedge. `need` must be at
        least 1, or a round without targets never ends."""
        self._spares = list(spares)
        self._left += len(targets)
        if self._spares:
            self._hedge = self.env.call_later(HEDGE_S, self._hedge_now)
        for member in targets:
            self._ask(member)
        if not targets and not self.future.done():
            self._settle()
        return self.future

    def repeat_after(self, refusal: Refusal) -> None:
        """For a round with one member: if this was its last answer, ask it again, with a new `future`."""
        if self.refusals and not (self.sent or self.oks or self.silent):
            member, last = self.refusals[-1]
            if last == refusal:
                self.future = self.env.future()
                self.start([member])

    @property
    def reply(self) -> R:
        """The first OK reply. There must be one."""
        _, reply = self.oks[0]
        return reply

    def _ask(self, member: str) -> None:
        """Send the message to a member, which has until the round's deadline to answer, but at least 10 ms."""
        self.sent.add(member)
        left_s = max(0.01, self._until_s - self.env.now())
        self._send(member, self._message, left_s, partial(self._got, member))

    def _got(self, member: str, reply: Array | AtollError) -> None:
        """Note a member's answer. End the round if it is decided. Otherwise ask a spare, if the member failed or
        refused and one is left."""
        self._left -= 1
        self.sent.discard(member)
        if isinstance(reply, AtollError):
            self.silent.append((member, reply))
        elif reply[0] == OK:
            self.oks.append((member, reply if type(reply) is self._ok else _new(self._ok, reply)))
            if self._enough():
                self._finish(True)
            return
        else:
            self._note_refusal(member, reply, self.env, self._message)
        if not self.future.done():
            if self._spares:
                self._ask_spare()
            else:
                self._settle()

    def _ask_spare(self) -> None:
        """Send the message to the next spare. There must be one."""
        self._left += 1
        self._ask(self._spares.pop(0))

    def _hedge_now(self) -> None:
        """Report the members that have not answered to `late`, and ask all spares. Called after HEDGE_S."""
        self._hedge = None
        if self.late is not None:
            for member in self.sent:
                self.late(member)
        while self._spares and not self.future.done():
            self._ask_spare()

    def _settle(self) -> None:
        """End the round as failed if it can no longer succeed."""
        if self._hopeless():
            self._finish(False)

    def _enough(self) -> bool:
        """Whether enough owners have said OK."""
        return len(self.oks) >= self._need

    def _hopeless(self) -> bool:
        """Whether the OKs and the outstanding requests together are too few. Spares not yet asked do not count."""
        return len(self.oks) + self._left < self._need


class JointRound[R: Record](Round[R]):
    """A round that needs a majority of each of two sets of owners."""

    def __init__(
        self, env: Env, send: Send, message: Request[R], owners: Owners, deadline_s: float,
        late: Callable[[str], None] | None = None,
    ) -> None:  # fmt: skip
        super().__init__(env, send, message, 0, deadline_s, late)
        self._owners = owners

    def _enough(self) -> bool:
        """Whether a majority of each set of owners, old and new, has said OK."""
        return self._owners.majority({member for member, _ in self.oks})

    def _hopeless(self) -> bool:
        """Whether refusals and failures leave some set of owners without a majority."""
        failed = {member for member, _ in (*self.refusals, *self.silent)}
        return not self._owners.majority(set(self._owners.everyone) - failed)


def ask_majority(
    env: Env, send: Send, message: Request[R], owners: Owners, order: Sequence[str], deadline_s: float,
    late: Callable[[str], None] | None = None,
) -> Round[R]:  # fmt: skip
    """Start a round that succeeds when a majority of the owners, of each set, have said OK. `order` has all owners, in
    the order in which to ask them. With one set only a majority is asked at first, and the others are spares; with two
    sets all are asked at once. `late(member)` is called for each member that has not answered when a hedge is sent."""
    if owners.joint:
        joint = JointRound(env, send, message, owners, deadline_s, late)
        joint.gives_up_early = True
        joint.start(order)
        return joint
    one = Round(env, send, message, owners.need, deadline_s, late)
    one.gives_up_early = True
    one.start(order[: owners.need], order[owners.need :])
    return one


def call(send: Send, member: str, message: Request[R], deadline_s: float, done: messages.Reply[R]) -> None:
    """Send one member a message. `done` gets its reply, or the error."""

    def got(answer: Array | AtollError) -> None:
        done(answer if isinstance(answer, AtollError) else message.reply_in(answer))

    send(member, message, deadline_s, got)


def answer_of(
    env: Env, send: Send, member: str, message: Request[R], deadline_s: float
) -> Awaitable[messages.Answer[R]]:
    """As `call`, with a future for the answer."""
    answer = env.future()
    call(send, member, message, deadline_s, answer.set_result)
    return answer


async def ask(env: Env, send: Send, member: str, message: Request[R], deadline_s: float) -> R:
    """Send one member a message, and return its reply, which is OK. Raises Unavailable if the member refuses or fails."""
    one = Round(env, send, message, 1, deadline_s)
    if await one.start([member]):
        return one.reply
    raise Unavailable(one.summary())


async def agreed_by_most(
    env: Env, send: Send, owners: Owners, message: messages.Read, deadline_s: float
) -> ReadOk | None:
    """Send a READ to every owner, and wait for all answers. Return one with the newest chosen value (REG-2, REG-5); None
    if they prove none."""
    everyone = Poll(env, send, message, owners.everyone, deadline_s)
    await everyone.run()
    if (agreed := one_ballot(everyone, owners)) is not None:
        return agreed
    for holder, reply in everyone.oks:
        ballot = reply.ballot
        accepted = {member for member, other in everyone.oks if ballot in (other.ballot, other.replaced)}
        not_above = {member for member, other in everyone.oks if other.ballot <= ballot}
        if owners.majority(accepted) and owners.majority(not_above):
            # An owner without the row may have purged a newer tombstone, but not while the holder lacks it (FLOOR-2).
            again = Round(env, send, message, 1, deadline_s)
            return reply if await again.start([holder]) and again.reply.ballot == ballot else None
    return None


def one_ballot(one: Round[ReadOk], owners: Owners) -> ReadOk | None:
    """An answer whose ballot a majority of each set gave; None if there is none."""
    for _, reply in one.oks:
        if owners.majority({member for member, other in one.oks if other.ballot == reply.ballot}):
            return reply
    return None


class AcceptRound(Round[messages.Ack]):
    """Sends an accept to all owners.

    If all answers so far are refusals for lack of room, on the disk or in the queue, the round waits for the remaining
    owners, too. If all owners refuse for this reason, it is certain that none holds the value. After two refusals of
    three, the third owner might still accept it.

    `missed(member, row key, ballot)` is called for each owner that did not accept a value which a majority accepted,
    also after the round has ended. It is not called for an owner that promised a higher ballot to another coordinator,
    because that coordinator sends it the value.
    """

    _message: messages.Accept
    gives_up_early = True

    def __init__(
        self, env: Env, send: Send, message: messages.Accept, need: int, deadline_s: float,
        late: Callable[[str], None] | None = None, missed: Callable[[str, bytes, bytes], None] | None = None,
    ) -> None:  # fmt: skip
        super().__init__(env, send, message, need, deadline_s, late)
        self._missed = missed
        self._told: set[str] | None = None

    def _got(self, member: str, reply: Array | AtollError) -> None:
        """Note an owner's answer, and end the round if it is decided. Once a majority has accepted, report the owners
        that did not (`_tell`)."""
        super()._got(member, reply)
        self._settle()
        if (self.silent or self.refusals) and self._missed is not None and self._enough():
            self._tell(self._missed)

    def _tell(self, missed: Callable[[str, bytes, bytes], None]) -> None:
        """Call `missed` once for each owner that failed or refused, unless it promised a higher ballot to another
        coordinator."""
        self._told = self._told or set()
        lacking = [member for member, _ in self.silent]
        lacking += [
            member
            for member, reply in self.refusals
            if not isinstance(reply, messages.Conflict) or is_ceiling(reply.ballot)
        ]
        for member in lacking:
            if member not in self._told:
                self._told.add(member)
                missed(member, self._message.key, self._message.ballot)

    def _settle(self) -> None:
        """End the round as failed if it can no longer succeed. But wait for the remaining owners while all answers are
        refusals for lack of room."""
        no_room = self.refusals and all(reply.status in NO_ROOM for _, reply in self.refusals)
        if self._left and no_room and not self.oks and not self.silent:
            return
        super()._settle()

    def shut_out(self) -> bool:
        """Whether every owner refused for lack of room and will never accept this ballot, even after a restart (ACC-5)."""
        asked = len(self.oks) + len(self.silent) + len(self.refusals) + self._left
        return asked == sum(1 for refusal in self.refused(messages.NoRoom) if refusal.for_good)


class JointAcceptRound(JointRound[messages.Ack], AcceptRound):
    """An `AcceptRound` in a joint epoch: sends an accept to the old and the new owners, and needs a majority of each
    set."""

    def __init__(
        self, env: Env, send: Send, message: messages.Accept, owners: Owners, deadline_s: float,
        late: Callable[[str], None] | None = None, missed: Callable[[str, bytes, bytes], None] | None = None,
    ) -> None:  # fmt: skip
        super().__init__(env, send, message, owners, deadline_s, late)
        self._missed = missed


def accept_round(
    env: Env, send: Send, message: messages.Accept, owners: Owners, deadline_s: float,
    late: Callable[[str], None] | None = None, missed: Callable[[str, bytes, bytes], None] | None = None,
) -> AcceptRound:  # fmt: skip
    """Make the round of accepts for these owners. Call its `start` with all of them. `AcceptRound` explains `missed`."""
    if owners.joint:
        return JointAcceptRound(env, send, message, owners, deadline_s, late, missed)
    return AcceptRound(env, send, message, owners.need, deadline_s, late, missed)


class Poll[R: Record](Round[R]):
    """Asks all members and waits for all answers. They are in `oks`, `refusals` and `silent`."""

    def __init__(
        self, env: Env, send: Send, message: Request[R], members: Sequence[str], deadline_s: float
    ) -> None:
        super().__init__(env, send, message, max(1, len(members)), deadline_s)
        self._members = members

    def run(self) -> asyncio.Future[bool]:
        """Ask all members. The future ends when each has answered or failed, with True if all said OK."""
        return self.start(self._members)

    def _got(self, member: str, reply: Array | AtollError) -> None:
        """Note a member's answer, and end the round once every member has answered or failed."""
        super()._got(member, reply)
        self._settle()

    def _settle(self) -> None:
        """End the round once every member has answered or failed."""
        if self._left == 0:
            self._finish(len(self.oks) == len(self._members))


class ReadRound(Answers):
    """Asks one owner for a value and others for their ballots, until a majority has the same ballot or one differs.
    `await start(...)` returns True if `need` owners have the same ballot, including the one that sent the value. If it
    returns False, `disagree` is True if ballots differ, and False if answers are missing. After a failure, or as a
    hedge, spares are asked for the value. An owner that abstains is asked for its ballot: perhaps only its inline bytes
    are damaged, and another owner can send the value.
    """

    gives_up_early = True

    def __init__(
        self, env: Env, send: Send, value: messages.Read, ballot: messages.Ballot, need: int, deadline_s: float,
        late: Callable[[str], None] | None = None,
    ) -> None:  # fmt: skip
        """`value` is the READ message and `ballot` the BALLOT message. The attribute `value` gets the first OK reply to
        the READ. `late(member)` is called for each member that has not answered when a hedge is sent."""
        self.future = env.future()
        self.refusals = []
        self.silent = []
        self.value: ReadOk | None = None
        self.disagree = False
        self._env = env
        self._send = send
        self._messages = (value, ballot)
        self._need = need
        self._until_s = env.now() + deadline_s
        self.ballots: dict[str, bytes] = {}
        self._outstanding: set[str] = set()
        self._left = 0
        self._spares: list[str] = []
        self._late = late
        self._hedge = None

    def start(self, order: Sequence[str]) -> asyncio.Future[bool]:
        """Ask the first owner for the value and the next `need` - 1 for their ballots, and return the future. `order`
        has all owners; the rest are spares."""
        self._spares = list(order[self._need :])
        self._hedge = self._env.call_later(HEDGE_S, self._hedge_now)
        first = order[: self._need]
        self._left = len(first)
        for member in first[1:]:
            self._ask(member, 1)
        self._ask(first[0], 0)
        return self.future

    def _ask(self, member: str, kind: int) -> None:
        """Ask a member for the value (`kind` 0) or its ballot (1). It has until the round's deadline to answer, but at
        least 10 ms."""
        self._outstanding.add(member)
        left_s = max(0.01, self._until_s - self._env.now())
        self._send(member, self._messages[kind], left_s, partial(self._got, member, kind))

    def _got(self, member: str, kind: int, reply: Array | AtollError) -> None:
        """Note a member's answer, then end the round or ask further owners if needed. `kind` is 0 if it was asked for
        the value, 1 if for its ballot. An answer after the end of the round is ignored."""
        self._left -= 1
        self._outstanding.discard(member)
        if self.future.done():
            return
        if isinstance(reply, AtollError):
            self.silent.append((member, reply))
        elif reply[0] != OK:
            self._note_refusal(member, reply, self._env, self._messages[kind])
            if kind == 0 and reply[0] == ABSTAIN:
                self._left += 1
                self._ask(member, 1)
        elif kind == 1:
            self.ballots[member] = _new(messages.BallotOk, reply).ballot
            return self._judge()
        else:
            value = reply if type(reply) is ReadOk else _new(ReadOk, reply)
            self.ballots[member] = value.ballot
            if self.value is None:
                self.value = value
            return self._judge()
        self._replace()

    def _judge(self) -> None:
        """End the round if the ballots differ, or if enough are equal and the value is there. If only the value is
        missing, or no answer is outstanding, ask further owners (`_replace`)."""
        ballots = self.ballots.values()
        if len(ballots) > 1 and len(set(ballots)) > 1:
            self.disagree = True
            self._finish(False)
        elif len(ballots) >= self._need and self.value is not None:
            self._finish(True)
        elif len(ballots) >= self._need or self._left == 0:
            self._replace()

    def _replace(self) -> None:
        """Ask a spare for the value. If there is no spare and only the value is missing, ask the owners whose ballots
        are known. If no request is outstanding then, end the round as failed."""
        if self._spares:
            self._left += 1
            self._ask(self._spares.pop(0), 0)
            return
        failed = {member for member, _ in (*self.silent, *self.refusals)}
        for member in [m for m in self.ballots if m not in failed | self._outstanding]:
            if self.value is None and len(self.ballots) >= self._need and not self.future.done():
                self._left += 1
                self._ask(member, 0)
        if self._left == 0 and not self.future.done():
            self._finish(False)

    def _hedge_now(self) -> None:
        """Report the members that have not answered to `late`, and ask all spares for the value. Called after
        HEDGE_S."""
        self._hedge = None
        if self._late is not None:
            for member in self._outstanding:
                self._late(member)
        while self._spares and not self.future.done():
            self._left += 1
            self._ask(self._spares.pop(0), 0)


def _words(reply: Refusal) -> str:
    """What a refusal means, for an error message."""
    if isinstance(reply, messages.Failed):
        return str(reply.text)
    if isinstance(reply, messages.Abstain):
        return f"it abstains ({reply.reason})"
    return WORDS.get(reply.status, f"status {reply.status}")
