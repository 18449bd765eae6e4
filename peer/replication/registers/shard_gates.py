"""Shard gates: one row for each shard of a bucket, which says whether the shard takes requests.

A gate is a register like any other. Its value is (state, configuration generation). An owner checks the gate in the
same turn of the event loop in which it queues a write to the shard, and writes commit in queue order. So once a
majority of the owners has closed the gate, no later write to the shard can succeed.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterable
from contextlib import suppress

import msgpack

from atoll.errors import Corrupt, Refused
from peer.replication.env import RowStore
from peer.replication.keys import OBJECT, gate_key_of
from peer.replication.messages import NO_GATE, Abstain, Refusal, ShardGateRefusal
from peer.replication.value import decode_row, payload_of

OPEN, CLOSED = 1, 2
BEHIND = -2
"""A request with generation BEHIND - g passes only gates that are closed at generation g. The deletion of a bucket uses
it."""
GATES_KEPT = 65_536
MAX_ADMITTED = 128
_DAMAGED = (-1, -1)


class ShardGateRefused(Refused):
    """The bucket's gate refused the request, and nothing changed. `state` is "absent", "closed", "open" or "newer"."""

    def __init__(self, state: str, generation: int) -> None:
        """`generation` is the configuration generation of the gate, not of the request; 0 if the gate is absent."""
        super().__init__(f"the bucket's gate is {state} (generation {generation})", code="BucketChanged")
        self.state = state
        self.generation = generation


def gate_payload(state: int, generation: int) -> bytes:
    return bytes(msgpack.packb([state, generation]))


def gate_passed(payload: bytes) -> int:
    """The generation with which a request passes this gate: its own generation g if it is open, else BEHIND - g."""
    state, generation = msgpack.unpackb(payload)
    return int(generation if state == OPEN else BEHIND - generation)


def is_gate(value: bytes) -> bool:
    """Whether this register value is valid for a gate: (state, generation), a tombstone, or empty."""
    return _decode(value) is not _DAMAGED


class ShardGates:
    """The gates of the shards that this peer owns, with a cache."""

    def __init__(
        self, rows: RowStore, pending: Callable[[bytes], bytes | None], may_lack: Callable[[bytes], bool]
    ) -> None:
        """`pending` returns the value of a row whose commit is queued, else None. A queued gate already applies.

        `may_lack(gate key)` says whether this owner may lack a gate that exists: a new owner in a joint epoch may not
        have merged it yet. A request then passes. The old owners have the gate, and every request needs a majority of
        them.
        """
        self._may_lack = may_lack
        self._rows = rows
        self._pending = pending
        self._cache: OrderedDict[bytes, tuple[int, int] | None] = OrderedDict()
        self.admitted: set[tuple[tuple[bytes, ...], int]] = set()
        """(shards, generation) of listings that were admitted since a gate last changed."""

    def refusal(self, row_key: bytes, generation: int) -> Refusal | None:
        """Like `shard_refusal`, for a row. Gates and rows of the table SYSTEM have no gate, and always pass."""
        if row_key[0] < OBJECT:
            return None
        return self.shard_refusal(gate_key_of(row_key), generation)

    def shard_refusal(self, gate_key: bytes, generation: int) -> Refusal | None:
        """The reply that refuses a request with this configuration generation, or None if the gate admits it.

        An open gate at generation g admits g and newer generations, a closed one only BEHIND - g. An absent gate refuses,
        unless this owner may not have merged it yet. For a damaged gate the owner abstains.
        """
        try:
            gate = self._cache[gate_key]
        except KeyError:
            gate = self._load(gate_key)
        if gate is None:
            return None if self._may_lack(gate_key) else ShardGateRefusal("absent", 0)
        if gate is _DAMAGED:
            return Abstain("the gate's row does not match its checksum")
        state, current = gate
        if generation <= BEHIND:
            return (
                None
                if state != OPEN and current == BEHIND - generation
                else ShardGateRefusal("open", current)
            )
        if state != OPEN:
            return ShardGateRefusal("closed", current)
        if current > generation:
            return ShardGateRefusal("newer", current)
        return None

    def generation_for(self, row_key: bytes) -> int:
        """The generation that passes the row's gate now, be it open or closed. NO_GATE if there is no intact gate here."""
        if row_key[0] < OBJECT:
            return NO_GATE
        gate_key = gate_key_of(row_key)
        gate = self._cache[gate_key] if gate_key in self._cache else self._load(gate_key)
        if gate is None or gate is _DAMAGED:
            return NO_GATE
        state, generation = gate
        return generation if state == OPEN else BEHIND - generation

    def remember_admitted(self, prefixes: tuple[bytes, ...], generation: int) -> None:
        """Cache that these shards admit a listing, unless a gate is absent. No commit of their gates may be pending."""
        if len(self.admitted) >= MAX_ADMITTED:
            self.admitted.clear()
        if all(self._cache.get(gate_key_of(prefix)) for prefix in prefixes):
            self.admitted.add((prefixes, generation))

    def touch(self, row_keys: Iterable[bytes]) -> None:
        """Prefetch the uncached gates of these rows or shards. It may run in a thread, so it changes nothing (COLD-2)."""
        for row_key in row_keys:
            if row_key[0] >= OBJECT and (gate_key := gate_key_of(row_key)) not in self._cache:
                with suppress(Corrupt):
                    self._rows.get("rows", gate_key)

    def queued(self, gate_key: bytes, value: bytes) -> None:
        """Note that a gate's new value is queued for commit. It applies to all writes queued after it."""
        self.admitted.clear()
        self._remember(gate_key, _decode(value))

    def forget(self, gate_key: bytes) -> None:
        """Drop the gate from the cache, because its commit failed or its row was changed in another way."""
        self.admitted.clear()
        self._cache.pop(gate_key, None)

    def _load(self, gate_key: bytes) -> tuple[int, int] | None:
        """Read a gate into the cache, from its queued commit or its row. Damage is reported as _DAMAGED, and not cached."""
        pending = self._pending(gate_key)
        if pending is not None:
            return self._remember(gate_key, _decode(pending))
        try:
            accepted = decode_row(gate_key, self._rows.get("rows", gate_key))
        except Corrupt:
            return _DAMAGED
        return self._remember(gate_key, _decode(accepted.value))

    def _remember(self, gate_key: bytes, gate: tuple[int, int] | None) -> tuple[int, int] | None:
        if len(self._cache) >= GATES_KEPT:
            self._cache.popitem(last=False)
        self._cache[gate_key] = gate
        return gate


def _decode(value: bytes) -> tuple[int, int] | None:
    """(state, generation); None for a tombstone or no value; _DAMAGED for anything else."""
    payload = payload_of(value)
    if payload is None:
        return None
    try:
        state, generation = msgpack.unpackb(payload)
    except TypeError, ValueError:
        return _DAMAGED
    return (state, generation) if type(state) is type(generation) is int else _DAMAGED
