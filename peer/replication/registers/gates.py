"""Gates: one row for each shard of a bucket, which says whether the shard takes requests.

A gate is a register like any other. Its value is (state, configuration generation). An owner checks the gate in the
same turn of the event loop in which it queues a write to the shard, and writes commit in queue order. So once a
majority of the owners has closed the gate, no later write to the shard can succeed.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterable
from contextlib import suppress

import msgpack

from peer.errors import Corrupt, Refused
from peer.replication.env import RowStore
from peer.replication.keys import OBJECT, gate_key_of
from peer.replication.messages import NO_GATE, Abstain, GateRefusal, Refusal
from peer.replication.value import decode_row, payload_of

OPEN, CLOSED = 1, 2
BEHIND = -2
"""A request with generation BEHIND - g passes only gates that are closed at generation g. The deletion of a bucket uses
it."""
GATES_KEPT = 65_536
ADMITTED_KEPT = 128
_DAMAGED = (-1, -1)


class GateRefused(Refused):
    """The bucket's gate refused the request, because it is absent, closed, open or of a newer configuration (`state`).
    Nothing changed."""

    def __init__(self, state: str, generation: int) -> None:
        """`generation` is the configuration generation of the gate, not of the request; 0 if the gate is absent."""
        super().__init__(f"the bucket's gate is {state} (generation {generation})", code="BucketChanged")
        self.state = state
        self.generation = generation


def gate_payload(state: int, generation: int) -> bytes:
    """The payload of a gate with this state (OPEN or CLOSED) and configuration generation."""
    return bytes(msgpack.packb([state, generation]))


def gate_passed(payload: bytes) -> int:
    """The generation with which a request passes the gate that has this payload: the gate's generation g if it is open,
    BEHIND - g if it is closed."""
    state, generation = msgpack.unpackb(payload)
    return int(generation if state == OPEN else BEHIND - generation)


def is_gate(value: bytes) -> bool:
    """Whether a gate may have this register value: (state, generation), a tombstone, or empty."""
    return _decode(value) is not _DAMAGED


class Gates:
    """The gates of the shards that this peer owns, with a cache of at most GATES_KEPT."""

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
        self._known: OrderedDict[bytes, tuple[int, int] | None] = OrderedDict()
        self.admitted: set[tuple[tuple[bytes, ...], int]] = set()
        """(shards, generation) of listings that were admitted since a gate last changed."""

    def refusal(self, row_key: bytes, generation: int) -> Refusal | None:
        """None if a request with this configuration generation may read or change the row, else the reply that refuses
        it. Gates and rows of the table SYSTEM have no gate, and always pass."""
        if row_key[0] < OBJECT:
            return None
        return self.shard_refusal(gate_key_of(row_key), generation)

    def shard_refusal(self, gate_key: bytes, generation: int) -> Refusal | None:
        """None if a request with this configuration generation may read or change the rows that the gate guards, else
        the reply that refuses it. An open gate at generation g admits g and all newer generations, a closed one only
        BEHIND - g. An absent gate refuses, unless this owner may not have merged it yet (`may_lack`). For a damaged
        gate the reply is ABSTAIN."""
        try:
            gate = self._known[gate_key]
        except KeyError:
            gate = self._load(gate_key)
        if gate is None:
            return None if self._may_lack(gate_key) else GateRefusal("absent", 0)
        if gate is _DAMAGED:
            return Abstain("the gate's row does not match its checksum")
        state, stands_at = gate
        if generation <= BEHIND:
            return (
                None if state != OPEN and stands_at == BEHIND - generation else GateRefusal("open", stands_at)
            )
        if state != OPEN:
            return GateRefusal("closed", stands_at)
        if stands_at > generation:
            return GateRefusal("newer", stands_at)
        return None

    def generation_for(self, row_key: bytes) -> int:
        """The generation with which an identity change of the row passes this owner's gate now, whether it is open or
        closed. NO_GATE if the row has no gate, or if the gate is absent or damaged here."""
        if row_key[0] < OBJECT:
            return NO_GATE
        gate_key = gate_key_of(row_key)
        gate = self._known[gate_key] if gate_key in self._known else self._load(gate_key)
        if gate is None or gate is _DAMAGED:
            return NO_GATE
        state, generation = gate
        return generation if state == OPEN else BEHIND - generation

    def remember_admitted(self, prefixes: tuple[bytes, ...], generation: int) -> None:
        """Note that these shards' gates admit a listing, and that none waits for its commit; unless one is absent."""
        if len(self.admitted) >= ADMITTED_KEPT:
            self.admitted.clear()
        if all(self._known.get(gate_key_of(prefix)) for prefix in prefixes):
            self.admitted.add((prefixes, generation))

    def touch(self, row_keys: Iterable[bytes]) -> None:
        """Read the gates of these rows or shards, unless they are known (COLD-2)."""
        for row_key in row_keys:
            if row_key[0] >= OBJECT and (gate_key := gate_key_of(row_key)) not in self._known:
                with suppress(Corrupt):
                    self._rows.get("rows", gate_key)

    def queued(self, gate_key: bytes, value: bytes) -> None:
        """Note that a gate's new value is queued for commit. It applies to all writes queued after it."""
        self.admitted.clear()
        self._keep(gate_key, _decode(value))

    def forget(self, gate_key: bytes) -> None:
        """Drop the gate from the cache, because its commit failed or its row was changed in another way."""
        self.admitted.clear()
        self._known.pop(gate_key, None)

    def _load(self, gate_key: bytes) -> tuple[int, int] | None:
        """Read a gate from its queued commit or its row into the cache, and return (state, generation). None if there
        is no gate. _DAMAGED if the row fails its checksum; that is not cached."""
        pending = self._pending(gate_key)
        if pending is not None:
            return self._keep(gate_key, _decode(pending))
        try:
            accepted = decode_row(gate_key, self._rows.get("rows", gate_key))
        except Corrupt:
            return _DAMAGED
        return self._keep(gate_key, _decode(accepted.value))

    def _keep(self, gate_key: bytes, gate: tuple[int, int] | None) -> tuple[int, int] | None:
        """Put a gate into the cache, and return it unchanged. If the cache is full, remove its oldest entry."""
        if len(self._known) >= GATES_KEPT:
            self._known.popitem(last=False)
        self._known[gate_key] = gate
        return gate


def _decode(value: bytes) -> tuple[int, int] | None:
    """(state, generation); None for a tombstone or no value; _DAMAGED for anything else."""
    payload = payload_of(value)
    if payload is None:
        return None
    try:
        state, generation = msgpack.unpackb(payload)
    except (TypeError, ValueError):
        return _DAMAGED
    return (state, generation) if type(state) is type(generation) is int else _DAMAGED
