"""Finds out whether an attempt is dead, which makes its references garbage.

An attempt is **dead** when no head names it and no head ever will. There are two ways to prove that:

STATE-1  A coordinator replaced a payload, and its accept was chosen. Then the attempt that the old payload names is
    dead. The coordinator of that attempt does not write it again: it finds its operation in the history of the newer
    values, or, if that is too short, reports the outcome as unknown (REG-3).
STATE-2  The attempt's coordinator says that the attempt is over. After that, an identity change of the head's register
    finds another attempt or none (ATTEMPT-3), and no old version in the history names the attempt. A plain read of the
    head is no proof, because an accept in flight can still be chosen.

In every other case the data stays, for example if an owner is unreachable, a gate is changing or the format of a head
is unknown. If a single owner says that a head names an attempt, that is believed: a mistake only keeps too much.
"""

import asyncio
import contextlib
from collections import OrderedDict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from atoll.errors import AtollError, Corrupt, Unavailable
from peer.replication import messages
from peer.replication.env import Cluster, Env, Reply
from peer.replication.garbage.attempts import MAX_ASKED, OVER, coordinator_of
from peer.replication.garbage.batches import Batches
from peer.replication.keys import OBJECT, gate_key_of, partition_in
from peer.replication.messages import NO_GATE, Items, Request, T
from peer.replication.quorum import Send, ask
from peer.replication.registers.coordinator import Current, Registers
from peer.replication.registers.shard_gates import gate_passed
from peer.replication.value import Accepted, payload_of

ASK_S = 3.0
MAX_PAIRS = 512
CONCURRENCY = 16
MAX_KNOWN_DEAD = 16_384
MAX_GUESSED = 10_000

Pair = tuple[bytes, bytes]
"""(back pointer of a reference, which is the row key of a head; attempt)."""


@dataclass(frozen=True, slots=True)
class Naming:
    """Functions that find chunks and attempts in records. `peer.objects` provides them, because it defines the records."""

    attempt_in: Callable[[bytes, bytes], bytes]
    """(row key, payload) -> the attempt that the record in this row names. Raises Corrupt if it cannot be read."""
    elsewhere: Callable[[bytes, bytes], Sequence[bytes]]
    """(back pointer, attempt) -> the other rows, in the same shard, that may name the attempt. A record that moves is
    written there before it is removed from the row at the back pointer."""
    names_in: Callable[[int, bytes], bytes]
    """(kind of a head, one of its manifests) -> the names of the chunks listed there, 32 bytes each. Raises Corrupt."""
    first_row: Callable[[bytes], bytes]
    """Back pointer -> the row to ask first, in the same shard. If that is another row, `elsewhere` includes the back
    pointer itself."""
    first_chunk: Callable[[bytes, bytes], tuple[bytes, bytes] | None]
    """(key of any row, payload) -> the name of the first chunk that the record names, and its attempt. Raises Corrupt."""


class AttemptStates:
    """Determines and caches the states of attempts. `stored(row key)` returns this peer's own copy of a register, and
    raises Corrupt if the row is damaged."""

    def __init__(
        self, env: Env, cluster: Cluster, registers: Registers,
        stored: Callable[[bytes], tuple[Accepted, bytes | None]], naming: Naming,
    ) -> None:  # fmt: skip
        self._env = env
        self._cluster = cluster
        self._registers = registers
        self._stored = stored
        self._batches = Batches(env, MAX_PAIRS, ASK_S)
        self._attempt_in = naming.attempt_in
        self._elsewhere = naming.elsewhere
        self._first_row = naming.first_row
        self.names_in = naming.names_in
        self.first_chunk = naming.first_chunk
        self.guessed: set[bytes] = set()
        """Rows that were assumed to name an attempt because they cannot be decoded, until they are replaced."""
        self._dead: OrderedDict[bytes, None] = OrderedDict()
        self.silent: tuple[str, ...] = ()
        """Names of the coordinators that were believed dead or did not answer in the last `are_dead`. The chunks that they
        stored are kept until they answer."""
        self.counts = {"named": 0, "open": 0, "dead": 0, "undecided": 0}

    def learn(self, attempt: bytes) -> None:
        """Remember that this attempt is dead, which never changes."""
        self._dead[attempt] = None
        if len(self._dead) > MAX_KNOWN_DEAD:
            self._dead.popitem(last=False)

    def known_dead(self, attempt: bytes) -> bool:
        """True if the attempt is known to be dead; False proves nothing."""
        return attempt in self._dead

    def was_guessed(self, row: bytes) -> bool:
        """Remove a replaced row from `guessed`, and return whether it may have been there."""
        guessed = row in self.guessed or len(self.guessed) >= MAX_GUESSED
        self.guessed.discard(row)
        return guessed

    # --- answering as an owner of heads

    def on_named(self, message: messages.Named, reply: Reply[Items[bool | None]]) -> None:
        reply(Items([self.names(back, attempt) for back, attempt in message.pairs[:MAX_PAIRS]]))

    def names(self, back: bytes, attempt: bytes) -> bool:
        """Whether this peer's copy of the head, or of a row to which its record may have moved (`Naming.elsewhere`),
        names the attempt. A damaged row does not count; an intact one whose payload cannot be decoded does."""
        for row in (self._first_row(back), *self._elsewhere(back, attempt)):
            with contextlib.suppress(Corrupt):
                if self._named_in(row, payload_of(self._stored(row)[0].value), attempt, own=True):
                    return True
        return False

    def _named_in(self, row: bytes, payload: bytes | None, attempt: bytes, own: bool = False) -> bool:
        """Whether this payload names the attempt. `own` means that it is this peer's copy of the row."""
        if payload is None:
            return False
        try:
            return self._attempt_in(row, payload) == attempt
        except Corrupt:
            if own and len(self.guessed) < MAX_GUESSED:
                self.guessed.add(row)
            return True  # perhaps of a newer format, so assume that it does

    # --- asking as an owner of chunks

    async def named(self, pairs: Sequence[Pair]) -> list[bool | None]:
        """For each pair (head's row key, attempt), ask one owner of the head whether its own rows name the attempt
        (`names`). None if that owner failed or refused."""
        answers: dict[Pair, bool | None] = dict.fromkeys(pairs)
        batches: dict[str, list[Pair]] = {}
        asked: dict[int, str] = {}  # by partition
        for pair in answers:
            if (partition := partition_in(pair[0])) not in asked:
                asked[partition] = self._cluster.prefer(self._settled_owners(partition))[0]
            batches.setdefault(asked[partition], []).append(pair)

        async def request(member: str, page: Sequence[Pair]) -> bool:
            message = messages.Named(self._cluster.tag, page)
            reply = await ask_for_each(self._env, self._cluster.send, member, message, ASK_S)
            answers.update(zip(page, reply or (), strict=reply is not None))
            return reply is not None

        for member, batch in batches.items():
            await self._batches.send(member, batch, partial(request, member))
        return [answers[pair] for pair in pairs]

    def _settled_owners(self, partition: int) -> Sequence[str]:
        """Prefer owners that are not new. A new owner's answers cost quorum reads until it has merged the rows."""
        epoch = self._cluster.epoch
        owners = epoch.table.owners(partition)
        old = () if epoch.previous is None else epoch.previous.owners(partition)
        return [owner for owner in owners if owner in old and self._cluster.may_be_alive(owner)] or owners

    async def wanted(self, pairs: Sequence[Pair]) -> list[bool | None]:
        """For each pair (head's row key, attempt), whether the attempt is named now: by the head, or by a row to which
        its record may have moved. None if a row cannot be read at the moment. False does not prove that the attempt is
        dead.

        One owner's yes is believed. Otherwise quorum reads decide, which may make identity changes (`_read`).
        """
        answers = await self.named(pairs)
        doubtful = [start for start, answer in enumerate(answers) if not answer]
        for start in range(0, len(doubtful), CONCURRENCY):
            batch = doubtful[start : start + CONCURRENCY]
            read = await self._gather(self._read, [pairs[index] for index in batch])
            for index, answer in zip(batch, read, strict=True):
                answers[index] = answer
        return answers

    async def may_be_named_later(self, pairs: Sequence[Pair], *, of_dead: bool) -> set[Pair]:
        """Given pairs that were not `wanted` a moment ago, return those whose attempt may be open or has committed a head
        since. Pairs whose coordinator is believed dead are included only with `of_dead`."""
        pairs = [
            pair
            for pair in pairs
            if not self.known_dead(pair[1])
            and (of_dead or self._cluster.may_be_alive(coordinator_of(pair[1])))
        ]
        over, _ = await self._over({attempt for _, attempt in pairs})
        ended = [pair for pair in pairs if over.get(pair[1])]
        answers = zip(ended, await self.wanted(ended), strict=True)
        return set(pairs).difference(pair for pair, named in answers if named is False)

    async def are_dead(self, pairs: Sequence[Pair]) -> list[bool | None]:
        """For each pair (head's row key, attempt), whether the attempt is dead: no head names it or ever will
        (STATE-2). True is final. False: a head names it, or may still come to name it. None: this cannot be decided at
        the moment.

        This writes: the head of an attempt that is over, and not yet known to be dead, gets an identity change. Sets
        `silent`.
        """
        over, self.silent = await self._over({attempt for _, attempt in pairs})
        return await self._verdicts(pairs, over)

    async def dead_among(self, pairs: Sequence[Pair]) -> set[Pair]:
        """The pairs that `are_dead` proves dead. It leaves `silent` to the garbage collector."""
        over, _ = await self._over({attempt for _, attempt in pairs})
        verdicts = await self._verdicts(pairs, over)
        return {pair for pair, is_dead in zip(pairs, verdicts, strict=True) if is_dead}

    async def _verdicts(self, pairs: Sequence[Pair], over: dict[bytes, bool]) -> list[bool | None]:
        verdicts: dict[Pair, bool | None] = dict.fromkeys(pairs)
        asked: list[Pair] = []
        for pair in verdicts:
            if self.known_dead(pair[1]):
                verdicts[pair] = True
            elif over.get(pair[1]):
                asked.append(pair)
            elif pair[1] in over:
                self.counts["open"] += 1
                verdicts[pair] = False
        # All these attempts are over, so one identity change serves all of a key. More would hold up its clients.
        decide = partial(self._decide, settling={})
        for start in range(0, len(asked), CONCURRENCY):
            batch = asked[start : start + CONCURRENCY]
            verdicts.update(zip(batch, await self._gather(decide, batch), strict=True))
        self.counts["undecided"] += sum(1 for verdict in verdicts.values() if verdict is None)
        return [verdicts[pair] for pair in pairs]

    async def _gather(self, find: Callable[[Pair], Any], pairs: Sequence[Pair]) -> list[bool | None]:
        tasks = [self._env.spawn(find(pair), "verdict") for pair in pairs]
        return list(await asyncio.gather(*tasks))

    async def _over(self, attempts: set[bytes]) -> tuple[dict[bytes, bool], tuple[str, ...]]:
        """Ask the coordinators, which alone know (ATTEMPT-1). Return attempt -> whether it is over, and the names of the
        silent coordinators. An attempt is left out if it is malformed, unknown to its coordinator, or unanswered."""
        names = {member.id: member.name for member in self._cluster.epoch.everybody}
        over: dict[bytes, bool] = {}
        asked: dict[str, list[bytes]] = {}
        for attempt in sorted(attempts):
            coordinator = coordinator_of(attempt)
            if coordinator and coordinator not in names:
                over[attempt] = True  # only members may coordinate (ATTEMPT-2)
            elif coordinator:
                asked.setdefault(coordinator, []).append(attempt)
        silent = set()
        for coordinator, batch in asked.items():
            if not self._cluster.may_be_alive(coordinator):
                silent.add(coordinator)
                continue
            for start in range(0, len(batch), MAX_ASKED):
                page = batch[start : start + MAX_ASKED]
                message = messages.Attempts(self._cluster.tag, page)
                states = await ask_for_each(self._env, self._cluster.send, coordinator, message, ASK_S)
                if states is None:
                    silent.add(coordinator)
                for attempt, state in zip(page, states or (), strict=states is not None):
                    if state:
                        over[attempt] = state == OVER
        return over, tuple(sorted(names[peer] or peer for peer in silent))

    async def _decide(self, pair: Pair, settling: dict[bytes, asyncio.Task[Current]]) -> bool | None:
        """Whether an attempt that is over is dead: no row names it after an identity change of the head (STATE-2). None if
        a row cannot be read or settled now, or the shard has no gate."""
        back, attempt = pair
        first = self._first_row(back)
        try:
            gate = await self._gate(back)
            if gate is None:
                return None
            if first not in settling:
                settling[first] = self._env.spawn(self._settle(first, gate), "identity change")
            current = await settling[first]
            named = self._named_in(first, current.payload, attempt) or await self._named_elsewhere(pair, gate)
        except AtollError:
            return None
        if named:
            self.counts["named"] += 1
            return False
        self.counts["dead"] += 1
        self.learn(attempt)
        return True

    async def _read(self, pair: Pair) -> bool | None:
        """Whether a row names the attempt now, by quorum reads. None if a row cannot be read."""
        back, attempt = pair
        try:
            gate = await self._gate(back)
            if gate is None:
                return False
            first = self._first_row(back)
            head = await self._registers.read(first, gate=gate)
            return self._named_in(first, head.payload, attempt) or await self._named_elsewhere(pair, gate)
        except AtollError:
            return None

    async def _named_elsewhere(self, pair: Pair, gate: int) -> bool:
        """Whether a row to which the record may have moved names the attempt, by quorum reads.

        The caller must read the head first, or a record that moves meanwhile is missed (VERSION-8). The back pointer's
        row gets an identity change instead, because an accept in flight may still write the attempt there (STATE-2).
        """
        for row in self._elsewhere(*pair):
            if row == pair[0]:
                current = await self._settle(row, gate)
            else:
                current = await self._registers.read(row, gate=gate)
            if self._named_in(row, current.payload, pair[1]):
                return True
        return False

    async def _settle(self, row: bytes, gate: int) -> Current:
        """The row's value after an identity change, which finds an accept in flight or shuts it out (STATE-2)."""
        return await self._registers.settle(row, gate=gate, above=b"")

    async def _gate(self, back: bytes) -> int | None:
        """The gate generation that the head's owners accept, also while the bucket is being deleted. None if there is no
        gate, and so no head: all its owners were lost, and an operator decided to go on without them."""
        if back[0] < OBJECT:
            return NO_GATE
        gate = await self._registers.read(gate_key_of(back))
        return None if gate.payload is None else gate_passed(gate.payload)


async def ask_for_each(
    env: Env, send: Send, member: str, message: Request[Items[T]], deadline_s: float
) -> Sequence[T] | None:
    """Send a message whose last field is a list, and return the member's answer for each item. None if the member fails,
    refuses, or sends a list of another length."""
    try:
        answers = (await ask(env, send, member, message, deadline_s)).items
    except Unavailable:
        return None
    asked = message[-1]
    assert isinstance(asked, Sequence)
    return answers if len(answers) == len(asked) else None
