"""Adds references to many chunks that are stored already, with one message to each owner and one commit there.

An owner adds the references to the chunks that it holds. If it lacks a chunk, has no room or does not answer, a hint is
kept for it, as in a put. Chunks that no majority of their owners holds are left to the caller.

The bytes of a part that was just uploaded may still be on their way to a far owner. Such an owner is asked again before it
gets a hint, because a hint would make the cluster degraded.
"""

from collections.abc import Iterable, Sequence
from functools import partial

from peer.replication import messages
from peer.replication.chunks.patience import Patience
from peer.replication.chunks.shared import Shared
from peer.replication.chunks.timings import CALL_S, FALLBACK_S
from peer.replication.messages import Answer, Items
from peer.replication.quorum import call

MAX_NAMES = 256  # per message
RETRY_S, MAX_RETRIES = 2.0, 15
PER_NAME_S = 0.02
"""After the first answer, the other owners get FALLBACK_S and this much for each chunk: two seeks of a hard disk."""


class Refer:
    """Adds references of one attempt to between 1 and MAX_NAMES chunks."""

    def __init__(self, shared: Shared, names: Sequence[bytes], attempt: bytes, back: bytes) -> None:
        self._shared = shared
        self._attempt = attempt
        self._back = back
        self._quorums = {name: shared.quorum(name) for name in names}
        self._added_on: dict[bytes, list[str]] = {name: [] for name in names}
        self._lacking: list[tuple[str, bytes]] = []  # (owner, chunk): references that were not added
        self._pending: dict[str, list[bytes]] = {}  # owner -> the chunks for which its answer is awaited
        self._future = shared.env.future()
        self._patience: Patience | None = None

    async def run(self) -> list[bytes]:
        """Return once a majority of each chunk's owners has the reference, cannot get it, or needs an owner that is late.
        Owners believed dead are not asked. The result lists the chunks that have no such majority."""
        by_owner: dict[str, list[bytes]] = {}
        for name in self._quorums:
            for owner in self._shared.owners_of(name):
                by_owner.setdefault(owner, []).append(name)
        ring = self._shared.ring
        self._pending = by_owner.copy()
        for owner, names in by_owner.items():
            if ring.may_be_alive(owner):
                message = messages.AddRefs(ring.tag, names, self._attempt, self._back)
                call(self._shared.send, owner, message, CALL_S, partial(self._answered, owner, names))
            else:
                self._answered(owner, names, None)
        remaining: list[bytes] = await self._future
        return remaining

    def _answered(self, owner: str, names: Sequence[bytes], reply: Answer[Items[bool]] | None) -> None:
        for name, added in _added(names, reply):
            if added:
                self._added_on[name].append(owner)
            else:
                self._lacking.append((owner, name))
        del self._pending[owner]
        if self._future.done() or not any(map(self._may_get_majority, self._short())):
            self._finish()
        elif self._patience is None and isinstance(reply, Items):
            wait_s = FALLBACK_S + PER_NAME_S * len(self._quorums)
            self._patience = Patience(self._shared.load, wait_s, self._pending.keys, self._give_up)

    def _short(self) -> list[bytes]:
        return [
            name for name, quorum in self._quorums.items() if not quorum.is_possible(self._added_on[name])
        ]

    def _give_up(self) -> None:
        """The caller stores the chunks again, and does not wait for these owners either."""
        for owner in self._pending:
            self._shared.stragglers.late(owner)
        self._finish()

    def _finish(self) -> None:
        """Set the result of `run`, unless it is set, and follow up on what owners lack."""
        if self._patience is not None:
            self._patience.cancel()
        if not self._future.done():
            for name in (short := self._short()):
                del self._quorums[name]
            self._future.set_result(short)
        lacking: dict[str, list[bytes]] = {}
        for member, name in self._lacking:
            if name in self._quorums:
                lacking.setdefault(member, []).append(name)
        self._lacking.clear()
        for member, missing in lacking.items():
            self._follow_up(member, missing, MAX_RETRIES)

    def _may_get_majority(self, name: bytes) -> bool:
        awaited = [owner for owner, names in self._pending.items() if name in names]
        return self._quorums[name].is_possible([*self._added_on[name], *awaited])

    def _follow_up(self, owner: str, names: Sequence[bytes], retries: int) -> None:
        """Retry a far owner that lacks these chunks, or else keep hints for it."""
        ring, store = self._shared.ring, self._shared.store
        if not (names and retries and ring.is_far(owner) and ring.may_be_alive(owner)):
            for name in names:
                store.hints.missed_chunk(owner, store.key_of(name) + self._attempt, self._back)
            return

        def answered(reply: Answer[Items[bool]]) -> None:
            missing = [name for name, added in _added(names, reply) if not added]
            self._follow_up(owner, missing, retries - 1 if isinstance(reply, Items) else 0)

        message = messages.AddRefs(ring.tag, names, self._attempt, self._back)
        self._shared.env.call_later(RETRY_S, partial(call, ring.send, owner, message, CALL_S, answered))


def _added(names: Sequence[bytes], reply: Answer[Items[bool]] | None) -> Iterable[tuple[bytes, bool]]:
    added = reply.items if isinstance(reply, Items) and len(reply.items) == len(names) else None
    return zip(names, added or [False] * len(names), strict=True)
