"""Clients that run during the faults. They record what was acknowledged and how long each operation took, and verify the
objects at the end."""

from __future__ import annotations

import random
import threading
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Protocol

from blake3 import blake3

from peer.client.sync import Client
from peer.errors import AtollError, Corrupt, NotFound
from tools.lab.chaos.machines import Machines

BUCKET = "chaos"
SIZES = (300, 300, 5_000, 40_000, 100_000, 300_000)
"""Bytes: stored inline, as one chunk, and as several (`run.CHUNK_BYTES`)."""
CODED_SIZES = (300, 40_000, 262_145, 300_001, 393_216, 500_000, 1_100_000)
"""For `run.CODED_CHUNK_BYTES`: nine tenths of these bytes become fragments, with and without padding."""
RANGE_BYTES = 200_000
KEPT_EVERY = 4
"""Every fourth key is written only once. The others are replaced within seconds, which would hide a loss."""
PAUSE_S = 0.05
LATE_S = 5.0
"""An operation that takes longer counts as not answered in time."""
DELETED = -1


@dataclass(slots=True)
class Operation:
    """One request of a client. `begun_s` is monotonic time. `failure` is "ErrorClass: message", or "" after success."""

    kind: str
    begun_s: float
    took_s: float
    failure: str


@dataclass(slots=True)
class State:
    """The versions that a key may hold; DELETED stands for no object. There are several while the outcome of a write is
    unknown."""

    may: set[int] = field(default_factory=lambda: {DELETED})

    @contextmanager
    def writing(self, version: int) -> Iterator[None]:
        """Wrap the write of `version`. If the block succeeds, the key holds exactly that version. If it raises, the key
        may hold that version or any that was possible before."""
        self.may.add(version)
        yield
        self.may = {version}

    def allows(self, found: object, expected: Callable[[int], object]) -> bool:
        """Whether `found` equals `expected(version)` for a version that the key may hold. `found` is None for no
        object, which is allowed if the key may be DELETED."""
        return any(found == (None if version == DELETED else expected(version)) for version in self.may)


@contextmanager
def recording(operations: list[Operation], kind: str) -> Iterator[None]:
    """Time the block and append it to `operations`. An AtollError is recorded as its failure and suppressed. Any other
    exception is raised, and nothing is appended."""
    begun_s, failure = time.monotonic(), ""
    try:
        yield
    except AtollError as error:
        failure = f"{type(error).__name__}: {error}"
    operations.append(Operation(kind, begun_s, time.monotonic() - begun_s, failure))


@contextmanager
def reporting_crash(wrong: list[str], who: str = "the load") -> Iterator[None]:
    """Suppress an exception of the block, print its traceback and add it to `wrong`, so that the run fails."""
    try:
        yield
    except Exception as error:  # noqa: BLE001 - reported as a problem of the run
        wrong.append(f"{who} ended early: {type(error).__name__}: {error}")
        traceback.print_exc()


def wrong_content(key: str, found: bytes | None) -> str:
    """The message for a key with unexpected content. `found` is None if there was no object."""
    return f"{key} holds {'nothing' if found is None else f'{len(found)} other bytes'}"


class Bytes(Protocol):
    """An object's content."""

    def read(self) -> bytes:
        """Return the whole content."""


class Reads(Protocol):
    """The part of a client that a check needs."""

    def get(self, bucket: str, key: str, *, span: tuple[int, int] | None = None) -> Bytes:
        """Get an object, or a range of it. Raises NotFound if it does not exist."""


class Worker:
    """One client. No other client writes to its keys."""

    def __init__(
        self, number: int, connect: Callable[[], Client], keys: int, sizes: Sequence[int] = SIZES
    ) -> None:
        """`number` names the client's keys and seeds its choices. `connect` opens a client. `keys`: how many it uses."""
        self._chance = random.Random(f"chaos client {number}")
        self._connect = connect
        self.keys = {f"client-{number}/{key:05d}": State() for key in range(keys)}
        self._kept = set(list(self.keys)[KEPT_EVERY - 1 :: KEPT_EVERY])
        self._sizes = sizes
        self.operations: list[Operation] = []
        self.wrong: list[str] = []
        self._version = 0
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name=f"chaos client {number}", daemon=True)

    def start(self) -> None:
        """Start the thread that runs random operations until `stop`."""
        self._thread.start()

    def stop(self) -> None:
        """Tell the thread to stop, and wait for its end."""
        self._stop.set()
        self._thread.join()

    def _run(self) -> None:
        """Run random operations with short pauses, until `stop`. An AtollError of an operation is recorded; any other
        exception ends the thread and is added to `wrong`."""
        steps = {"put": self._put, "delete": self._delete, "get": self.check, "range": self.check_range}
        with reporting_crash(self.wrong), self._connect() as client:
            while not self._stop.is_set():
                key = self._chance.choice(list(self.keys))
                self._stop.wait(PAUSE_S * 2 * self._chance.random())
                draw = self._chance.random()
                kind = "put" if draw < 0.5 else "delete" if draw < 0.55 else "get" if draw < 0.8 else "range"
                if draw < 0.55 and key in self._kept and DELETED not in self.keys[key].may:
                    kind = "range"
                with recording(self.operations, kind):
                    steps[kind](client, key)

    def _put(self, client: Client, key: str) -> None:
        """Write a new version of the key, and record which versions it may hold now."""
        self._version += 1
        with self.keys[key].writing(self._version):
            client.put(BUCKET, key, body(key, self._version, self._sizes))

    def _delete(self, client: Client, key: str) -> None:
        """Delete the key, and record that it is deleted or, after an error, may be."""
        with self.keys[key].writing(DELETED):
            client.delete(BUCKET, key)

    def check(self, client: Reads, key: str, span: tuple[int, int] | None = None) -> None:
        """Read the key and add to `wrong` if it holds none of the versions it may have, or is said to be damaged, which no
        single fault excuses. Raises the client's errors, except NotFound."""
        try:
            found = read(client, key, span)
        except Corrupt as error:
            self.wrong.append(f"{key} is damaged: {error}")
            raise
        part = slice(*span) if span else slice(None)
        if not self.keys[key].allows(found, lambda version: body(key, version, self._sizes)[part]):
            self.wrong.append(wrong_content(key, found) + (f" from {span[0]} on" if span else ""))

    def check_range(self, client: Reads, key: str) -> None:
        """`check` a random range that begins within every version that the key may have."""
        sizes = (len(body(key, one, self._sizes)) for one in self.keys[key].may - {DELETED})
        start = self._chance.randrange(min(sizes, default=1))
        self.check(client, key, (start, start + self._chance.randint(1, RANGE_BYTES)))


def read(client: Reads, key: str, span: tuple[int, int] | None = None) -> bytes | None:
    """The object's content; None if it does not exist."""
    try:
        return client.get(BUCKET, key, span=span).read()
    except NotFound:
        return None


def body(key: str, version: int, sizes: Sequence[int] = SIZES) -> bytes:
    """The content of a version. No two versions are equal."""
    seed = blake3(f"{key} {version}".encode())
    return seed.digest(sizes[seed.digest(1)[0] % len(sizes)])


class Load:
    """All clients of a run."""

    def __init__(self, machines: Machines, clients: int, keys: int, sizes: Sequence[int] = SIZES) -> None:
        """Prepare `clients` clients with `keys` keys each. Nothing runs before `start`."""
        self._machines = machines
        self.workers = [Worker(number, machines.client, keys, sizes) for number in range(clients)]

    def start(self) -> None:
        """Create the bucket and start the clients' threads."""
        with self._machines.client() as client:
            client.create_bucket(BUCKET)
        for worker in self.workers:
            worker.start()

    def stop(self) -> None:
        """Stop the clients one after the other, and wait for their last operations."""
        for worker in self.workers:
            worker.stop()

    @property
    def operations(self) -> list[Operation]:
        """The operations of all clients, in the order of their beginning."""
        return sorted(
            (one for worker in self.workers for one in worker.operations), key=lambda one: one.begun_s
        )

    @property
    def wrong(self) -> list[str]:
        """A message for each read that returned unexpected content, and for each client that ended early."""
        return [text for worker in self.workers for text in worker.wrong]

    def verify(self, *peers: int) -> int:
        """Read every key once, with a client for `peers` (see `Machines.client`). Unexpected content is added to
        `wrong`. Returns the number of keys read. Raises the client's errors."""
        count = 0
        with self._machines.client(*peers, patience_s=30.0) as client:
            for worker in self.workers:
                for key in worker.keys:
                    worker.check(client, key)
                    count += 1
        return count


def availability(operations: list[Operation]) -> float:
    """The share of operations that succeeded within LATE_S; 0 if there are no operations."""
    good = sum(not one.failure and one.took_s <= LATE_S for one in operations)
    return good / len(operations) if operations else 0.0


def longest_outage_s(operations: list[Operation]) -> float:
    """The longest gap between the ends of successful operations; 0 if fewer than two succeeded."""
    ends = sorted(one.begun_s + one.took_s for one in operations if not one.failure)
    return max((later - earlier for earlier, later in pairwise(ends)), default=0.0)
