"""Judges that peers never have less redundancy than they promise (FRAG-1, FRAG-2, FRAG-4, FRAG-7, SPREAD-1, SPREAD-2).

Waiting until a read fails would need a fault at just the wrong moment. So the disks are examined whenever a reference is
acknowledged, bytes with references are deleted, or a member leaves. What faults have destroyed still counts here: it is
the loss that was promised to be survived.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from typing import Any

from peer.base.buffers import Lease
from peer.health.status.tolerance.seatmap import SeatMap
from peer.replication.chunks.coordinator import Chunks
from peer.replication.chunks.rows import BOTH, FRAGMENTS, KEYS_END, chunk_key, chunk_partition
from peer.replication.chunks.store import ChunkStore
from peer.replication.chunks.window import Window
from peer.replication.fragments.names import COPY
from peer.replication.garbage.attempt_state import AttemptStates
from peer.replication.garbage.attempts import ATTEMPT_BYTES
from ring.code import Code, tolerated_losses
from ring.epoch import Epoch
from tools.lab.sim.cluster.first_ring import PARTITION_POWER, REPLICAS
from tools.lab.sim.cluster.holdings import Form, split_key, survives
from tools.lab.sim.cluster.peers import Cluster, SimPeer
from tools.lab.sim.machine.disk import SimDisk

Reference = tuple[bytes, bytes]
"""(chunk name, attempt)"""


class Margins:
    """Watches the chunks of every process of a cluster, and adds what it finds to the cluster's `failures`."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._disks: dict[int, tuple[SimPeer, SimDisk]] = {}  # all that ever ran, by their identity
        self._left: set[SimPeer] = set()  # those that left the ring of their own accord
        self._dead: set[bytes] = set()  # attempts of which a reference was dropped
        self._found_dead: set[bytes] = set()  # attempts that a peer has found dead
        self._is_delivering = False
        self._promised: dict[tuple[int, int], int] = {}  # by the order of an epoch
        self._codes: dict[tuple[int, int], Code | None] = {}  # of the same epochs
        self.acknowledged: dict[Reference, tuple[SimPeer, int, float]] = {}
        """By whom, in which of its starts, and when."""

    def watch(self, peer: SimPeer, chunks: Chunks) -> None:
        """Wrap the methods of a new process that acknowledge, drop and delete."""
        self._disks[id(peer.disk)] = peer, peer.disk
        if not peer.removed:  # after an aborted join it may be admitted again
            self._left.discard(peer)
        wrapped: Any = chunks
        for method in ("put", "refer", "refer_all"):
            setattr(wrapped, method, partial(self._acknowledge, peer, getattr(chunks, method)))
        wrapped.window = partial(self._window, peer, chunks.window)
        for store in (chunks.store, chunks.store.fragments):
            wrapped = store
            wrapped.drop = partial(self._drop, peer, store.drop)
            wrapped.drop_delivered = partial(self._deliver, store.drop_delivered)
            wrapped._remove = partial(self._delete, peer, store, wrapped._remove)
            wrapped.remove = partial(self._remove, peer, store, store.remove)

    def watch_attempts(self, states: AttemptStates) -> None:
        learn = states.learn

        def note(attempt: bytes) -> None:
            self._found_dead.add(attempt)
            learn(attempt)

        vars(states).update(learn=note)

    def leaves(self, peer: SimPeer) -> None:
        """The ring has let a living peer go, because it was leaving or its join was aborted."""
        self._left.add(peer)
        end = FRAGMENTS.name_end
        for one in self._living(
            (split_key(key[:end])[0], key[end:]) for key in peer.disk.tables[FRAGMENTS.refs]
        ):
            rest = [(other.name, form) for other, form in self.beside(one) if other not in self._left]
            if not survives(rest, tolerated_losses(REPLICAS)):
                return self.broken(f"{peer.name} left the ring with a fragment that is needed", one)
        return None

    def beside(self, reference: Reference) -> list[tuple[SimPeer, Form]]:
        """The copies and fragments that have this reference beside them, or had until a fault destroyed it."""
        name, attempt = reference
        start, found = chunk_key(name, PARTITION_POWER)[:2], []
        for peer, disk in self._disks.values():
            keys = [
                key for one in BOTH for key, _ in disk.tables[one.refs].scan(start, start + KEYS_END, 1 << 30)
            ]
            found += [
                (peer, split_key(key[:-ATTEMPT_BYTES])[1])
                for key in (*keys, *peer.destroyed)
                if key.endswith(name + attempt)
            ]
        return found

    def survives_machines(self, reference: Reference, losses: int) -> bool:
        held = self.beside(reference)
        return survives([(peer.member.zone, form) for peer, form in held if peer not in self._left], losses)

    def _promised_by(self, peer: SimPeer) -> int:
        """How many machines may fail according to status, in the peer's epoch and while no member lacks anything."""
        epoch = peer.live_replica.epoch
        if epoch.order not in self._promised:
            self._codes[epoch.order] = epoch.code
            seatmap = SeatMap(epoch, peer.live_replica.owners_of)
            spreads = [seatmap.heads, seatmap.spread] if epoch.seats else [seatmap.heads]
            self._promised[epoch.order] = max(0, min(spread.margin().machines for spread in spreads))
        return self._promised[epoch.order]

    def _promised_since(self, epoch: Epoch) -> list[int]:
        """What the later epochs with another code promise, under which peers may have recoded chunks."""
        later = (order for order, code in self._codes.items() if order > epoch.order and code != epoch.code)
        return [self._promised[order] for order in later]

    def is_dead(self, attempt: bytes) -> bool:
        return attempt in self._dead

    def _living(self, references: Iterable[Reference]) -> list[Reference]:
        return [one for one in references if one in self.acknowledged and one[1] not in self._dead]

    async def _acknowledge(
        self, peer: SimPeer, store: Callable[..., Awaitable[bytes | None]], what: Any, attempt: bytes, back: bytes
    ) -> bytes | None:  # fmt: skip
        epoch = peer.live_replica.epoch
        stored = await store(what, attempt, back)
        self._note(peer, [stored] if stored else [what] if isinstance(what, bytes) else what, attempt, epoch)
        return stored

    def _window(
        self, peer: SimPeer, begin: Callable[[bytes, bytes], Window], attempt: bytes, back: bytes
    ) -> Window:
        """A window whose chunks count as acknowledged when it is confirmed (CONFIRM-3)."""
        window, names, epoch = begin(attempt, back), list[bytes](), peer.live_replica.epoch
        put, confirm = window.put, window.confirm

        async def noted_put(lease: Lease) -> bytes:
            names.append(await put(lease))
            return names[-1]

        async def judged_confirm() -> None:
            await confirm()
            self._note(peer, names, attempt, epoch)

        vars(window).update(put=noted_put, confirm=judged_confirm)
        return window

    def _note(self, peer: SimPeer, names: Iterable[bytes], attempt: bytes, epoch: Epoch) -> None:
        """`epoch` was in force when the peer began to store these chunks. While it was paused, others may have
        recoded them to a code that promises less."""
        is_same = peer.replica is not None and peer.replica.epoch is epoch
        recoded = self._promised_since(epoch)
        for name in names:
            self.acknowledged[name, attempt] = peer, peer.starts, self._cluster.loop.time()
            if attempt not in self._dead:
                self._judge_acknowledged((name, attempt), epoch if is_same and all(recoded) else None)
                losses = min([self._promised_by(peer), *recoded]) if is_same else 0
                if is_same and not self.survives_machines((name, attempt), losses):
                    self.broken(f"{losses} machines may fail, but not for a new chunk", (name, attempt))

    def _judge_acknowledged(self, reference: Reference, epoch: Epoch | None) -> None:
        """`epoch` is None if its promise about zones does not hold any more."""
        held = self.beside(reference)
        if not survives([(peer.name, form) for peer, form in held], tolerated_losses(REPLICAS)):
            return self.broken(
                "a chunk was acknowledged that would not survive the loss of a peer", reference
            )
        if epoch is None or epoch.seats is None or any(form == COPY for _, form in held):
            return None
        zones = {one.id: one.member.zone for one, _ in self._disks.values()}
        row = epoch.seats.holders(chunk_partition(chunk_key(reference[0], PARTITION_POWER)))
        seated = [(zones.get(one or "", ""), (epoch.seats.code.k, at)) for at, one in enumerate(row)]
        if None not in row and survives(seated, 1) and not survives([(p.member.zone, f) for p, f in held], 1):
            return self.broken(
                "a chunk was acknowledged that would not survive the loss of a zone", reference
            )
        return None

    def _deliver(self, drop_delivered: Callable[[bytes], None], key: bytes) -> None:
        """A fallback drops a reference that lives on, unless its owner has declined it as dead."""
        if (attempt := key[-ATTEMPT_BYTES:]) in self._found_dead:
            self._dead.add(attempt)
        self._is_delivering = True
        drop_delivered(key)
        self._is_delivering = False

    def _drop(
        self, peer: SimPeer, drop: Callable[..., None], keys: Sequence[bytes], done: Callable[..., None]
    ) -> None:
        if not self._is_delivering:
            self._dead.update(key[-ATTEMPT_BYTES:] for key in keys)
        drop(keys, self._judging(peer, keys, done))

    def _delete(self, peer: SimPeer, store: ChunkStore, delete: Callable[..., None], *arguments: Any) -> None:
        *others, writes, done = arguments
        keys = [key for table, key, _ in writes if table == store.tables.refs]
        delete(*others, writes, self._judging(peer, keys, done))

    def _judging(
        self, peer: SimPeer, keys: Sequence[bytes], done: Callable[..., None]
    ) -> Callable[..., None]:
        """Wrap the `done` of a deletion of these references. It must not cost a chunk a machine that may fail."""
        living = self._living((split_key(key[:-ATTEMPT_BYTES])[0], key[-ATTEMPT_BYTES:]) for key in keys)
        losses = self._promised_by(peer) if keys else 0
        safe = [one for one in living if self.survives_machines(one, losses)]

        def judge(result: object) -> None:
            for one in self._living(safe):
                if not self.survives_machines(one, losses):
                    self.broken(
                        f"{losses} machines may fail, but not since {peer.name} deleted its copy", one
                    )
            done(result)

        return judge

    def _remove(
        self, peer: SimPeer, store: ChunkStore, remove: Callable[..., None], chunk: bytes,
        done: Callable[[int | None], None], *more: Any, **named: Any,
    ) -> None:  # fmt: skip
        name = split_key(chunk)[0]
        references = [(name, attempt) for attempt, _ in store.references_of(chunk, 1 << 30)]

        def removed(size: int | None) -> None:
            for one in self._living(references) if size is not None else ():
                if not survives(
                    [(other.name, form) for other, form in self.beside(one)], self._cluster.least_parity
                ):
                    self.broken(f"{peer.name} deleted bytes before a complete set had their reference", one)
            done(size)

        remove(chunk, removed, *more, **named)

    def broken(self, what: str, reference: Reference) -> None:
        held = self.beside(reference)
        left = ", ".join(
            f"{peer.name} ({peer.member.zone}) {'a copy' if form == COPY else form}" for peer, form in held
        )
        self._cluster.failures.append(
            f"P2 broken at {self._cluster.loop.time():.3f}: {what}; chunk {reference[0].hex()[:8]} is on {left or 'none'}"
        )
