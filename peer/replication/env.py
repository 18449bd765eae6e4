"""What replication uses of its surroundings: network and rows, beside the clock, randomness and tasks of
`peer.base.jobs.env`.

A real peer (`peer.runtime.realenv`) and the simulator each implement these protocols. No other module here uses clocks,
sockets, threads or randomness, so the simulator runs the same code as a peer.
"""

from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, suppress
from functools import partial
from typing import Any, Protocol

from atoll.errors import AtollError
from peer.base.jobs.env import Awaited as Awaited
from peer.base.jobs.env import Cancellable as Cancellable
from peer.base.jobs.env import Chance as Chance
from peer.base.jobs.env import Env as Env
from peer.base.jobs.env import Signal as Signal
from peer.base.lanes import Cold, Lane, RowCache
from peer.replication.messages import Reply as Reply
from ring.epoch import Epoch

Done = Callable[[Any], None]
"""Called with a result or an AtollError."""
Write = tuple[str, Any, bytes | None]
"""(table, key, row); None deletes the row."""


class Ring(Protocol):
    """The ring in force on this peer."""

    @property
    def tag(self) -> int:
        """Generation and number of the epoch in force in one integer (`tag_of`); -1 before this peer has joined."""

    @property
    def epoch(self) -> Epoch:
        """The epoch in force. Raises Unavailable before this peer has joined."""


class Cluster(Ring, Protocol):
    """The ring, and calls to its members (`peer.replication.replica.Replica`)."""

    @property
    def me(self) -> str:
        """The member id of this peer."""

    def may_be_alive(self, member: str) -> bool:
        """False if gossip believes the member dead. True also for this peer itself, and for an unknown member."""

    def prefer(self, owners: Iterable[str]) -> list[str]:
        """These members in the order in which to ask them: those expected to answer soonest come first."""

    def send(self, member: str, message: tuple[Any, ...], deadline_s: float, done: Done) -> None:
        """Send a message to a member, or to this peer itself. `done` is called once, with the reply or an AtollError;
        for this peer itself perhaps before this returns, and without a deadline. Never raises."""

    def was_late(self, member: str) -> None:
        """Note that a hedge was sent because this member had not answered. For a while others are asked first."""

    async def catch_up(self, tag: int, first: str = "") -> None:
        """Fetch and install the epoch `tag` or a newer one, asking `first` first. Returns also if no member has sent one."""


class Work(Protocol):
    """Runs a computation on `size` bytes, a long one in a thread. The computation has ended when the call ends, even if the
    call is cancelled."""

    async def __call__[T](self, size: int, work: Callable[[], T]) -> T:
        """Return the result of `work`. `size`: how many bytes it processes, which decides whether it gets a thread."""


async def here[T](size: int, work: Callable[[], T]) -> T:
    """The `Work` that uses no thread: call `work` on the event loop, whatever `size` is, and return its result."""
    return work()


class Network(Protocol):
    """Calls between peers. `done` runs exactly once with the reply list or an AtollError."""

    def call(self, member_id: str, message: tuple[Any, ...], deadline_s: float, done: Done) -> None:
        """Send a message. `done` runs after this has returned, within about `deadline_s` from now. After Unavailable the
        member may or may not have acted on the message."""

    def is_linked(self, member_id: str) -> bool:
        """Whether a connection with another member is open."""

    def round_trip_s(self, member_id: str) -> float:
        """The last known round trip to a member on an idle link; 0 if there is none. It is called for every request."""

    def readable_level(self, member_id: str) -> int:
        """The highest format level that another member has announced in gossip, even if it is dead; 0 if unknown."""

    def may_be_alive(self, member_id: str) -> bool:
        """False if gossip believes the member dead; True for an unknown member. It only decides which members are
        asked, and in which order; a quorum is needed in any case."""


class RowStore(Protocol):
    """The ordered key-value store of one peer. ROW-1 to ROW-9 of `peer.storage.rows` hold for it."""

    @property
    def format(self) -> int:
        """The format version of the database (ROW-9)."""

    @property
    def sequence(self) -> int:
        """The number of the newest durable transaction whose `done` callbacks have been called, or are about to be; 0 in a
        new store. Several batches may share a transaction. It survives a restart (ROW-6)."""

    @property
    def roomy(self) -> bool:
        """Whether the disk has room for the peer to hold more data. `commit` does not enforce it, because only callers
        know which writes make the peer hold more."""

    @property
    def read_only(self) -> bool:
        """True while the disk refuses writes: commits fail with ReadOnly."""

    @property
    def congested(self) -> bool:
        """True while so many commits are queued that new requests should be turned away."""

    @property
    def saturated(self) -> bool:
        """True while the queue of commits is full: another batch would fail with Unavailable (ROW-8)."""

    @property
    def cache(self) -> RowCache:
        """Keeps reads that wait for the disk off the event loop."""

    def get(self, table: str, key: Any) -> bytes | None:
        """The committed value of a row; None if there is none. Raises Corrupt or Unavailable."""

    def scan(self, table: str, start: Any, end: Any, limit: int) -> list[tuple[Any, bytes]]:
        """At most `limit` rows (key, value) with start <= key < end, in key order, from one snapshot. Raises as `get`."""

    def heads(
        self, table: str, start: Any, end: Any, limit: int, head_bytes: int
    ) -> list[tuple[Any, bytes, int]]:
        """As `scan`, but each row is (key, first `head_bytes` of the value, length of the whole value)."""

    def around(self, table: str, key: Any) -> list[tuple[Any, bytes]]:
        """The rows between which a search for `key` ends, as far as they exist. Raises as `scan`."""

    def last(self, table: str) -> Any | None:
        """The greatest committed key of the table; None if it is empty. Raises as `scan`."""

    def commit(
        self, writes: Sequence[Write], done: Callable[[AtollError | None], None], least_format: int = 0
    ) -> None:
        """Queue an atomic batch, which also raises the database's format to at least `least_format`; from any thread. If it
        writes a key several times, the last write counts.

        `done` is called on the loop, never from within this call: with None once the batch is durable, or with Full,
        ReadOnly or Unavailable, and then nothing has changed. A store that is closed or has failed for good raises
        instead. Batches that wait during such a failure get no call of `done`.
        """

    def together(self) -> AbstractContextManager[object]:
        """The batches that are queued in this context share a transaction. It must end in the same turn of the loop."""


async def durable(env: Env, commit: Callable[[Callable[[AtollError | None], None]], None]) -> None:
    """Start a commit by calling `commit(done)`, and return once it is durable. Raises the error that `done` gets; then
    nothing was stored."""
    ended = env.future()
    commit(ended.set_result)
    if error := await ended:
        raise error


async def read_rows[T](
    env: Env, rows: RowStore, read: Callable[[], T], *, touch: Callable[[], object] | None = None
) -> T:
    """The result of `read`, which reads rows and changes nothing (COLD-2), without making the loop wait for the disk. The
    result is of the turn in which this returns. Raises what `read` raises, or Unavailable.

    With `touch`, the thread runs that instead. `read` may then change things after its last read."""
    if not rows.cache.cold:
        with suppress(Cold):
            return rows.cache.impatiently(read)
    await durable(env, partial(rows.cache.fetch, touch or read, Lane.BACKGROUND))
    return read()


async def warm_rows(
    env: Env, rows: RowStore, read: Callable[[], object], lane: Lane = Lane.BACKGROUND
) -> None:
    """If the rows are cold, fetch those that `read` reads (COLD-2). For code that reads a few rows while it changes
    something. Raises Unavailable."""
    if rows.cache.cold:
        await durable(env, partial(rows.cache.fetch, read, lane))


def all_rows(
    rows: RowStore, table: str, start: bytes, end: bytes, limit: int
) -> Iterator[tuple[bytes, bytes]]:
    """The rows with start <= key < end, read in pages of `limit` as they are needed."""
    while True:
        page = rows.scan(table, start, end, limit)
        yield from page
        if len(page) < limit:
            return
        start = page[-1][0] + b"\0"


def once[T](reply: Callable[[T], None]) -> Callable[[T], None]:
    """Wrap a reply so that only its first call counts."""
    waits = True

    def first(answer: T) -> None:
        nonlocal waits
        if waits:
            waits = False
            reply(answer)

    return first


def answer_later[T](
    env: Env, work: Callable[[Reply[T]], Coroutine[Any, Any, None]], reply: Reply[T], name: str
) -> None:
    """Run `work(reply)` in a new task called `name`; `work` must answer the message. If it raises before it has
    answered, its AtollError is the answer. Any other exception is first turned into one by `Env.failed`."""
    answer = once(reply)

    async def run() -> None:
        """Run `work`, and answer with its error if it fails before it has answered."""
        try:
            await work(answer)
        except AtollError as error:
            answer(error)
        except Exception as error:  # noqa: BLE001 - the caller waits for an answer whatever happens
            answer(env.failed(name, error))

    env.spawn(run(), name)
