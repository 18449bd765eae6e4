"""Bulk transfers between simulated peers: what the bulk client and the bulk service do with threads, on virtual time."""

from collections.abc import Callable
from functools import partial
from typing import Annotated, Any, NamedTuple

from atoll.base.etag import DEFAULT_CHUNK_BYTES
from atoll.errors import AtollError, NotFound, ProtocolError, Unavailable
from peer.base.buffers import Buffer, BufferPool, Lease
from peer.network.rpc.link import Reply
from peer.replication import fields
from peer.replication.chunks.headers import UNCONFIRMED, GetFragment, GetRange, PutChunk, PutFragment, decode
from peer.replication.chunks.ranges import answer_range
from peer.replication.chunks.store import ChunkStore, answer_to
from peer.replication.fragments import holder
from peer.replication.messages import DECODERS, FAILED, MISSING, OK
from peer.replication.replica import Replica
from tools.lab.sim.machine.env import SimEnv
from tools.lab.sim.machine.network import SimNetwork

BULK, BULK_PUT, BULK_FRAGMENT, BULK_RANGE = 90, 96, 97, 89  # the simulator's own operations
_NO_BUFFER = (FAILED, "ServiceUnavailable", "no buffer is free")


class Bulk(NamedTuple):
    """Asks for the bytes of a chunk."""

    tag: fields.Tag
    name: fields.ChunkName


class BulkPut(NamedTuple):
    """The header of a real put, and its payload."""

    tag: fields.Tag
    header: Annotated[tuple[Any, ...], tuple]
    payload: fields.Value


assert not DECODERS.keys() & {BULK, BULK_PUT, BULK_FRAGMENT, BULK_RANGE}, "a real operation has this number"
DECODERS[BULK] = fields.Decoder("BULK", Bulk, grows=False)
DECODERS[BULK_PUT] = fields.Decoder("BULK_PUT", BulkPut, grows=False)
DECODERS[BULK_FRAGMENT] = fields.Decoder("BULK_FRAGMENT", GetFragment, grows=False)
DECODERS[BULK_RANGE] = fields.Decoder("BULK_RANGE", GetRange, grows=False)


class Transfer:
    """A bulk call that is running. `cancel` ends it early."""

    def __init__(self, done: Callable[[Any], None]) -> None:
        """`done` gets the result of the transfer, at most once."""
        self._done: Callable[[Any], None] | None = done

    @property
    def ended(self) -> bool:
        """Whether `done` has been called, with a result or after `cancel`."""
        return self._done is None

    def end(self, result: Any) -> None:
        """End the transfer with a result, unless it has ended already."""
        done, self._done = self._done, None
        if done is not None:
            done(result)

    def cancel(self) -> None:
        """End the transfer with Unavailable, unless it has ended already. The request is not withdrawn."""
        self.end(Unavailable("the transfer was cut off"))


class Crossing:
    """The bytes of a transfer on a slow line (`lines.Flow`). They stand still while an end is paused or cut off."""

    def __init__(
        self, network: SimNetwork, pair: tuple[str, str], chunks: float, silence_s: float, transfer: Transfer,
        moved: Callable[[], None], crossed: Callable[[], None],
    ) -> None:  # fmt: skip
        """`pair` is (caller, called); both must run. The bytes fill so many `chunks`, of which each weighs as a real one."""
        self._network, self._pair = network, pair
        self._env, self._other = (network.nodes[one][0] for one in pair)
        self._left_bytes = DEFAULT_CHUNK_BYTES * min(1.0, chunks)
        self._silence_s, self._moved_s = silence_s, self._env.now()
        self._transfer, self._moved, self._crossed = transfer, moved, crossed

    def is_moving(self) -> bool:
        is_halted = any(env.dead or env.paused for env in (self._env, self._other))
        return not (self._transfer.ended or is_halted) and self._network.connects(*self._pair, ())

    def advance(self, share_bytes: float) -> bool:
        if share_bytes:
            self._left_bytes -= share_bytes
            self._moved_s = self._env.now()
            self._env.post(self._moved)
        if self._left_bytes <= 0:
            self._env.post(self._crossed)
        elif self._other.dead or self._env.now() - self._moved_s > self._silence_s:  # BULK-4
            self._env.post(partial(self._transfer.end, Unavailable("the transfer broke")))
        else:
            return not (self._transfer.ended or self._env.dead)
        return False


class SimBulk:
    """Both ends of a peer's bulk transfers. A transfer is one message, so its bytes arrive all at once or not at all. On
    a slow line, a `Crossing` precedes the message that sends bytes, or follows the answer that brings some."""

    def __init__(self, network: SimNetwork, me: str, env: SimEnv, pool: BufferPool) -> None:
        """`pool` has the buffers for serving. Call `listen` before any other method."""
        self._network, self._me, self._env = network, me, env
        self._pool = pool
        self._link = network.link(me, env)
        self.on_progress: list[Callable[[str], None]] = []

    def _moved(self, member_id: str) -> None:
        for listener in self.on_progress:
            listener(member_id)

    def listen(self, replica: Replica, store: ChunkStore) -> None:
        """Serve the transfers of other peers."""
        self._replica = replica
        serve: Callable[..., None] = replica.serve  # these are no messages of real peers
        serve(Bulk, partial(self.serve, store), votes=False)
        serve(BulkPut, partial(self._put, store))
        serve(GetFragment, partial(self._get_fragment, store), votes=False)
        serve(GetRange, partial(self._get_range, store), votes=False)

    def call(
        self, member_id: str, header: tuple[Any, ...], payload: memoryview | None, into: Buffer | memoryview | None,
        silence_s: float, done: Callable[[Any], None],
    ) -> Transfer:  # fmt: skip
        """Send `header` and `payload`, and receive into `into`; with None the bytes are dropped. `silence_s` is the
        deadline of the message. `done` gets (reply, bytes received) or an AtollError."""
        transfer = Transfer(done)

        def cross(sender: str, size: int, crossed: Callable[[], None]) -> None:
            me, network = self._me, self._network
            if not (
                size
                and network.lines
                and network.lines.separate(me, member_id)
                and member_id in network.nodes
            ):
                return crossed()
            moved, chunks = partial(self._moved, member_id), size / self._replica.epoch.chunk_bytes
            return network.lines.begin(
                sender, Crossing(network, (me, member_id), chunks, silence_s, transfer, moved, crossed)
            )

        def send() -> None:
            if isinstance(header, GetRange):
                message = (BULK_RANGE, *header[1:])
            elif payload is None:
                message = (BULK if len(header) == 3 else BULK_FRAGMENT, *header[1:])
            elif transfer.ended:
                return  # the payload's buffer may be another's by now
            else:
                message = (BULK_PUT, header[1], header, bytes(payload))
            self._link.call(member_id, message, silence_s, answered)

        def answered(reply: Any) -> None:
            has_bytes = payload is None and not isinstance(reply, AtollError) and reply[0] == OK
            cross(member_id, len(reply[-1]) if has_bytes else 0, partial(arrived, reply))

        def arrived(reply: Any) -> None:
            """End the transfer with the reply. The bytes are copied into `into` only if the transfer was not cancelled."""
            if transfer.ended or isinstance(reply, AtollError):
                return transfer.end(reply)
            if reply[0] != OK or into is None:
                return transfer.end((reply, 0))
            data, room = reply[-1], into.payload() if isinstance(into, Buffer) else into
            if len(data) > len(room):
                return transfer.end(ProtocolError(f"a payload of {len(data)} bytes, where {len(room)} fit"))
            room[: len(data)] = data
            return transfer.end((tuple(reply[:-1]), len(data)))

        self._env.call_later(0.0002, partial(cross, self._me, len(payload or b""), send))
        return transfer

    def serve(
        self,
        store: ChunkStore,
        message: Bulk,
        reply: Reply,
        *,
        verify: bool = True,
        wanted: range | None = None,
    ) -> None:
        """Reply with (OK, the chunk's bytes), with MISSING, or with FAILED if no buffer is free or the read fails."""
        name = message.name
        if store.find(name) is None:
            return reply((MISSING,))
        lease = self._pool.try_take()
        if lease is None:
            return reply(_NO_BUFFER)

        def read(lease: Lease, result: int | AtollError) -> None:
            if isinstance(result, int):
                lease.select(result)
                if wanted is not None:
                    answer: tuple[object, ...] = answer_range(lease, name, result, wanted)
                else:
                    answer = holder.strip(lease, result) if store is store.fragments else (OK,)
                return reply((*answer, bytes(lease.data)))
            return reply((MISSING,) if isinstance(result, NotFound) else (FAILED, "Corrupt", "damaged here"))

        with lease:
            return store.read(name, lease, read, verify=verify, wanted=wanted)

    def _get_range(self, store: ChunkStore, message: GetRange, reply: Reply) -> None:
        name, wanted = message.name, range(message.start, message.stop)
        self.serve(store.of(name), Bulk(message.tag, name), reply, wanted=wanted)

    def _get_fragment(self, store: ChunkStore, message: GetFragment, reply: Reply) -> None:
        wanted = Bulk(message.tag, message.record)
        self.serve(store.fragments, wanted, reply, verify=not message.unverified)

    def _put(self, store: ChunkStore, message: BulkPut, reply: Reply) -> None:
        lease = self._pool.try_take()
        if lease is None:
            return reply(_NO_BUFFER)
        with lease:
            lease.fill(message.payload)
            put = decode(message.header)
            more: dict[str, Any]
            if isinstance(put, PutFragment):
                name, more = holder.complete(put, lease, self._replica.epoch), {"sum": put.sum}
            else:
                assert isinstance(put, PutChunk)
                name, more = put.name, {"instead_of": put.instead_of}
            keep = store.of(name).write if isinstance(put, UNCONFIRMED) else store.of(name).put
            return keep(
                lease, name, put.attempt, put.back, lambda error: reply(answer_to(error)), tag=put.tag,
                by_coder=put.by_coder, **more,
            )  # fmt: skip
