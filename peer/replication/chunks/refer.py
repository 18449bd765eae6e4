"""Adds references to many chunks that are stored already, with one message to each owner and one commit there.

An owner adds the references to the chunks that it holds. If it lacks a chunk, has no room or does not answer, a hint is
kept for it, as in a put. Chunks that no majority of their owners holds are left to the caller.

The bytes of a part that was just uploaded may still be on their way to a far owner. So that one is asked again before it
gets a hint, which would make the cluster degraded.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial

from peer.replication import messages
from peer.replication.chunks.shared import Shared
from peer.replication.chunks.timings import CALL_S
from peer.replication.messages import Answer, Items
from peer.replication.quorum import call

NAMES_MOST = 256
"""Most chunks in one message."""
AGAIN_S, MAX_REPEATS = 2.0, 15


class Refer:
    """Adds references of one attempt to at least one and at most NAMES_MOST chunks."""

    def __init__(self, shared: Shared, names: Sequence[bytes], attempt: bytes, back: bytes) -> None:
        """`attempt` and `back` are the reference to add to each chunk (`Chunks.put`)."""
        self._shared = shared
        self._attempt = attempt
        self._back = back
        self._quorums = {name: shared.quorum(name) for name in names}
        self._took: dict[bytes, list[str]] = {name: [] for name in names}
        self._lacking: list[tuple[str, bytes]] = []  # (owner, chunk): references that were not added
        self._pending: dict[str, list[bytes]] = {}  # owner -> the chunks for which its answer is awaited
        self._future = shared.env.future()

    async def run(self) -> list[bytes]:
        """Return once a majority of each chunk's owners has the reference, or can no longer get it.
        Owners believed dead are not asked. The result lists the chunks that have no such majority."""
        wanted: dict[str, list[bytes]] = {}
        for name in self._quorums:
            for owner in self._shared.owners_of(name):
                wanted.setdefault(owner, []).append(name)
        ring = self._shared.ring
        self._pending = wanted.copy()
        for owner, names in wanted.items():
            if ring.may_be_alive(owner):
                message = messages.AddRefs(ring.tag, names, self._attempt, self._back)
                call(ring.send, owner, message, CALL_S, partial(self._answered, owner, names))
            else:
                self._answered(owner, names, None)
        left: list[bytes] = await self._future
        return left

    def _answered(self, owner: str, names: Sequence[bytes], reply: Answer[Items[bool]] | None) -> None:
        """Note an owner's answer, which has for each of `names` whether the reference was added. Any other reply means
        none was. Set the result of `run` once it is known, and from then on keep hints for what owners lack."""
        for name, here in _added(names, reply):
            if here:
                self._took[name].append(owner)
            else:
                self._lacking.append((owner, name))
        del self._pending[owner]
        if not self._future.done():
            left = [
                name for name, quorum in self._quorums.items() if not quorum.is_possible(self._took[name])
            ]
            if any(map(self._may_get_majority, left)):
                return
            for name in left:
                del self._quorums[name]
            self._future.set_result(left)
        lacking: dict[str, list[bytes]] = {}
        for member, name in self._lacking:
            if name in self._quorums:
                lacking.setdefault(member, []).append(name)
        self._lacking.clear()
        for member, its in lacking.items():
            self._follow_up(member, its, MAX_REPEATS)

    def _may_get_majority(self, name: bytes) -> bool:
        awaited = [owner for owner, names in self._pending.items() if name in names]
        return self._quorums[name].is_possible([*self._took[name], *awaited])

    def _follow_up(self, owner: str, names: Sequence[bytes], repeats: int) -> None:
        """The owner lacks these chunks, which a majority has. Ask it again if it is far, or else keep hints."""
        ring, store = self._shared.ring, self._shared.store
        if not (names and repeats and ring.is_far(owner) and ring.may_be_alive(owner)):
            for name in names:
                store.hints.missed_chunk(owner, store.key_of(name) + self._attempt, self._back)
            return

        def answered(reply: Answer[Items[bool]]) -> None:
            left = [name for name, here in _added(names, reply) if not here]
            self._follow_up(owner, left, repeats - 1 if isinstance(reply, Items) else 0)

        message = messages.AddRefs(ring.tag, names, self._attempt, self._back)
        self._shared.env.call_later(AGAIN_S, partial(call, ring.send, owner, message, CALL_S, answered))


def _added(names: Sequence[bytes], reply: Answer[Items[bool]] | None) -> Iterable[tuple[bytes, bool]]:
    added = reply.items if isinstance(reply, Items) and len(reply.items) == len(names) else None
    return zip(names, added or [False] * len(names), strict=True)
