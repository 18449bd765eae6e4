"""Tickets let the coordinators of a busy key take turns.

Coordinators that race for a key outbid each other, and a slow or distant one may never win. So a coordinator that meets
contention draws a **ticket**, which is a ballot, and sends it to the key's owners. It goes ahead once a majority knows no
lower ticket. While an owner knows tickets for a key, it refuses the prepares of coordinators without one, which then draw
one, too. A key without contention costs no message.

TICKET-1  Tickets affect only the order of service. Ballots keep a register correct, even if two coordinators both proceed.
TICKET-2  Owners keep tickets in memory, and drop those that are not repeated. So a dead or frozen coordinator delays the
    others by LEASE_S at most.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from peer.base.jobs.env import Signal
from peer.base.roundtrips import QUEUE_S
from peer.replication import messages
from peer.replication.env import Cancellable, Env, Reply
from peer.replication.messages import ACK, Ack, Answer, Queued
from peer.replication.quorum import Owners, Send, call

REPEAT_S = 0.25
LEASE_S = 1.0
ANSWER_S = 2.0
MAX_KEYS = 4096
"""How many keys an owner keeps tickets for. The coordinators of further keys race."""


def _issuer(ballot: bytes) -> str:
    return ballot[8:16].hex()


@dataclass(slots=True)
class _Entry:
    ticket: bytes
    expiry: Cancellable
    reply: Reply[Ack] | None


class TicketQueues:
    """The owner's side: the tickets of each busy key, at most one for each member."""

    def __init__(self, env: Env, is_far: Callable[[str], bool]) -> None:
        self._env, self._is_far = env, is_far
        self.by_key: dict[bytes, dict[str, _Entry]] = {}

    def refusal(self, prepare: messages.Prepare) -> Queued | None:
        """Refuse a coordinator that would overtake those with tickets."""
        queue, member = self.by_key.get(prepare.key), _issuer(prepare.ballot)
        return _queued_reply(queue) if queue and member not in queue else None

    def on_ticket(self, message: messages.Ticket, reply: Reply[Ack]) -> None:
        """Answer OK as soon as the ticket is the lowest, or QUEUED if it is repeated or dropped before that."""
        key, ticket, member = message.key, message.ticket, _issuer(message.ticket)
        if message.done or (key not in self.by_key and len(self.by_key) >= MAX_KEYS):
            self._drop(key, ticket)
            return reply(ACK)
        queue = self.by_key.setdefault(key, {})
        if member in queue:
            _remove(queue, member)
        lease_s = LEASE_S + QUEUE_S * self._is_far(member)
        queue[member] = _Entry(ticket, self._env.call_later(lease_s, partial(self._drop, key, ticket)), reply)
        return _answer_first(queue)

    def _drop(self, key: bytes, ticket: bytes) -> None:
        queue, member = self.by_key.get(key, {}), _issuer(ticket)
        if member not in queue or queue[member].ticket != ticket:
            return
        _remove(queue, member)
        if queue:
            _answer_first(queue)
        else:
            del self.by_key[key]


def _queued_reply(queue: dict[str, _Entry]) -> Queued:
    return Queued(max(entry.ticket for entry in queue.values()))


def _remove(queue: dict[str, _Entry], member: str) -> None:
    refusal, entry = _queued_reply(queue), queue.pop(member)
    entry.expiry.cancel()
    if entry.reply is not None:
        entry.reply(refusal)


def _answer_first(queue: dict[str, _Entry]) -> None:
    first = min(queue.values(), key=lambda entry: entry.ticket)
    reply, first.reply = first.reply, None
    if reply is not None:
        reply(ACK)


class Ticket:
    """The coordinator's side. From the first `ask` until `close`, the ticket is sent to the owners every REPEAT_S."""

    def __init__(self, env: Env, send: Send, owners: Callable[[], Owners], key: bytes, ticket: bytes) -> None:
        self._env, self._send, self._owners = env, send, owners
        self._message = messages.Ticket(0, key, ticket, False)
        self._timer: Cancellable | None = None
        self.changed = Signal(env)
        self._granted: set[str] = set()
        self._answered: set[str] = set()  # since `heard_s`
        self.heard_s = 0.0
        """When a majority last answered, on `Env.awake`."""

    @property
    def silent_s(self) -> float:
        return self._env.awake.now() - self.heard_s

    @property
    def is_granted(self) -> bool:
        """Whether a majority has reported since the last `ask` that it knows no lower ticket."""
        return self._owners().majority(self._granted)

    def ask(self) -> None:
        self.heard_s = self._env.awake.now()
        self._granted.clear()
        self._repeat()

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._send_to_all(self._message._replace(done=True))

    def _repeat(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._env.call_later(REPEAT_S, self._repeat)
        self._send_to_all(self._message)
        self.changed.set()

    def _send_to_all(self, message: messages.Ticket) -> None:
        for owner in self._owners().everyone:
            call(self._send, owner, message, ANSWER_S, partial(self._on_answer, owner))

    def _on_answer(self, owner: str, answer: Answer[Ack]) -> None:
        if isinstance(answer, Ack):
            self._granted.add(owner)
            self.changed.set()
        elif not isinstance(answer, Queued):
            return
        self._answered.add(owner)
        if self._owners().majority(self._answered):
            self._answered.clear()
            self.heard_s = self._env.awake.now()
