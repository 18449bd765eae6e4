"""What all clients of whole peers share: the values that they write, and what the answers to their requests mean."""

from collections import Counter
from collections.abc import Awaitable, Callable
from functools import partial

from atoll.errors import AtollError, Conflict, Corrupt, NotFound, UnknownOutcome
from peer.objects.heads import Found
from tools.lab.sim.cluster.peers import Cluster, Gone, NotServing, SimPeer, outcome_of
from tools.lab.sim.judges import linear
from tools.lab.sim.machine.loop import VirtualLoop
from tools.lab.sim.machine.run import Run
from tools.lab.sim.objects.expiry import Expiry
from tools.lab.sim.objects.uploads import NamedParts
from tools.lab.sim.objects.whole_peer import Body, Store, StoreOptions

CHUNK_BYTES = 256
CONTENTS = 8


class ObjectRun(Run):
    """The base of `ObjectWorld`, which sets `cluster` and `options`, and fills `stores`."""

    cluster: Cluster
    options: StoreOptions
    may_be_absent: tuple[str, ...] = ()
    """The buckets that clients use although they may not exist. All others exist throughout each request."""

    def __init__(self, seed: int, loop: VirtualLoop, story: bool) -> None:
        super().__init__(seed, loop, story)
        self.rng = self.stream("objects")
        self.stores: dict[str, Store] = {}
        self.expiry = Expiry(self.loop.time)
        self.contents = [self.rng.randbytes(CHUNK_BYTES) for _ in range(CONTENTS)]
        self.values: dict[str, bytes] = {}  # name of a value -> the object's bytes
        self.named = NamedParts(self.problems)
        self.outcomes: Counter[str] = Counter()
        self.history: list[linear.Op] = []
        self.version_changes: list[tuple[str, float]] = []
        """The key and the end of each operation that may have destroyed a version."""
        self.stall_s = 0.0
        """Each body pauses for this long before its last bytes."""

    def new_value(self, count: int | None = None) -> str:
        """Add a value that was never written before to `values`, and return its name. It has `count` chunks drawn from
        `contents`, which all values share, followed by bytes of its own. By default `count` is random, and now and then
        so high that manifests list the chunks."""
        value = f"v{len(self.values) + 1}"
        if count is None:
            count = self.rng.choice([0, 0, 1, 2, 3, 5]) if self.rng.random() < 0.97 else 65
        chunks = [self.contents[self.rng.randrange(CONTENTS)] for _ in range(count)]
        own = value.encode() * (1 if self.rng.random() < 0.3 else 20)
        self.values[value] = b"".join(chunks) + own
        return value

    def body(self, value: str) -> Body:
        """The bytes of a value as a request body, which pauses for `stall_s` shortly before its end."""
        return Body(self.values[value], self.rng, self.stall_s)

    async def read_whole(self, store: Store, found: Found) -> None:
        """Read an object's bytes and add a problem if they are not those that were written. Some clients read
        slowly. With a code the others read a range, too."""
        slow_s = 3.0 * self.rng.random() if self.rng.random() < 0.1 else 0.0
        data, slow = bytearray(), bool(slow_s)
        async for piece in store.objects.read(found, 0, found.head.size):
            data += piece.data
            piece.release()
            if slow_s:
                await store.peer.env.sleep(min(slow_s, 1.0))  # type: ignore[union-attr]
                slow_s = max(0.0, slow_s - 1.0)
        value = found.head.content_type
        expected = self.named.bytes_of(found.head) or self.values[value]
        if self.cluster.coding and not slow:
            start, stop = sorted(self.rng.randrange(len(expected) + 1) for _ in range(2))
            expected += expected[start:stop]
            async for piece in store.objects.read(found, start, stop):
                data += piece.data
        if bytes(data) != expected:
            self.problems.append(f"P5 broken at {found.key.decode()}: {value} was read as other bytes")

    async def ask[T](
        self, client: str, peer: SimPeer, where: str, work: Callable[[Store], Awaitable[T]]
    ) -> tuple[str, T | None, AtollError | None]:
        """Run a request on a peer and count its outcome. Returns (outcome of `linear`, result or None, AtollError or
        None). Errors that must not happen are added to `problems`; `where` names the key or bucket there."""

        async def request() -> T:
            """Run `work` on the peer's store. Raises NotServing if the peer does not serve, Gone after a crash or 60 s."""
            store = self.stores.get(peer.name)
            if store is None:
                raise NotServing(f"{peer.name} is down")
            answer: T = await peer.request(partial(work, store), 60.0)
            return answer

        return await self.outcome(client, peer.name, where, request)

    async def outcome[T](
        self, client: str, through: str, where: str, request: Callable[[], Awaitable[T]]
    ) -> tuple[str, T | None, AtollError | None]:
        """Await `request()` and count its outcome. Returns (outcome of `linear`, result or None, AtollError or None).
        Errors that must not happen are added to `problems`, where `through` names the peers and `where` the key or
        bucket."""
        outcome, result, error = linear.OK, None, None
        begun_s = self.loop.time()
        try:
            result = await request()
        except AtollError as caught:
            outcome, error = self._meaning(client, through, where, caught, begun_s), caught
        self.outcomes[outcome] += 1
        return outcome, result, error

    def _meaning(self, client: str, through: str, where: str, error: AtollError, begun_s: float) -> str:
        """The outcome that an error stands for. Adds a problem for Corrupt, NoSuchBucket, ObjectReplaced within the
        grace period, and a FAILED request of the client "final", unless it is a Conflict or outlasted that period."""
        what = f"at {where}, through {through}, {self.loop.time():.3f}: {error}"
        if error.code == "NoSuchBucket" and where not in self.may_be_absent:
            self.problems.append(f"untrue NoSuchBucket {what}")
            return linear.FAILED
        if isinstance(error, UnknownOutcome | Gone | NotFound | Conflict):
            return outcome_of(error)
        if isinstance(error, Corrupt):
            self.problems.append(f"P2 broken {what}")
        elif error.code == "ObjectReplaced":
            if self._outlasted_grace(where, begun_s):
                return linear.FAILED
            self.problems.append(f"P5 broken: a read was cut short {what}")
        if client == "final":
            self.problems.append(f"not readable in a healed cluster {what}")
        return linear.FAILED

    def _outlasted_grace(self, key: str, begun_s: float) -> bool:
        """Whether a write or an expiry of the key succeeded after `begun_s`, and a whole grace period ago."""
        writes = (
            op for op in (*self.history, *self.expiry.operations) if op.key == key and op.kind != linear.GET
        )
        latest_s = self.loop.time() - self.options.grace_s
        ends = [op.end for op in writes if op.outcome == linear.OK]
        ends += [end_s for changed, end_s in self.version_changes if changed == key]
        return any(begun_s < end_s <= latest_s for end_s in ends)
