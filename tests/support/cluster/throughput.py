"""Measures several S3 clusters in turns, per CPU-second of their servers, so that a busy machine slows all alike."""

import asyncio
import ctypes
import os
import re
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import count, cycle, islice
from pathlib import Path
from statistics import median

import pytest
import uvloop

from tests.support.backup.drills import claim_of
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import few
from tests.support.s3.comparison import Account
from tests.support.waiting import wait_until
from tools.lab.bench.blocking import run_on_threads
from tools.lab.bench.bodies import Bodies
from tools.lab.bench.load import Load
from tools.lab.bench.sources import Get, Put, S3Heads, Source
from tools.lab.bench.stats import Round
from tools.lab.bench.target import Peer, Target
from tools.lab.bench.wire import Endpoint
from tools.lab.bench.workloads import LARGE, LARGE_CLIENTS, Plan, Runner

BUCKET = "bench"
ROUNDS = few(1, 5)
LINGER_S = 0.3
"""A put is answered before its last copy is stored. That work counts, too."""
POLL_S = 0.5
"""Asking more often would show in the peers' CPU time."""
_NEW_NETWORK = 0x40000000


def proc_sum(pids: Sequence[int], file: str, name: str) -> int:
    texts = (Path(f"/proc/{pid}/{file}").read_text() for pid in pids)
    return sum(int(number) for text in texts for number in re.findall(rf"(?m)^{name}:\s+(\d+)", text))


def exact_cpu_s(pids: Iterable[int]) -> float:
    """By the CPU clocks of these processes, as /proc counts only hundredths of a second. An ended one counts 0."""
    used_s = 0.0
    for pid in pids:
        with suppress(OSError):
            used_s += time.clock_gettime(~pid << 3 | 2)  # what clock_getcpuclockid returns
    return used_s


class _Local(Target):
    async def cpu_s(self) -> float:
        return exact_cpu_s(peer.pid for peer in self.peers if peer.pid)


def store_small(world: ClusterWorld, bucket: str, keys: Iterable[str], size: int = 4096) -> Round:
    accounts = [Account(world.place(peer).s3_url, *world.credentials) for peer in range(world.layout.peers)]
    return store_through(accounts, bucket, keys, size)


def store_through(accounts: Sequence[Account], bucket: str, keys: Iterable[str], size: int) -> Round:
    """Store the keys through S3, by 32 clients."""
    heads, bodies, shared = (
        S3Heads(bucket, accounts[0].access, accounts[0].secret),
        Bodies(bucket),
        iter(keys),
    )
    ends = [[Endpoint.of(account.url, account.tls)] for account in islice(cycle(accounts), 32)]
    done = uvloop.run(Load(120.0).run([Put(heads, bodies, shared, size) for _ in ends], ends, None))
    assert not done.errors, done.errors
    return done


@dataclass
class Servers:
    """A cluster with a bucket, in which four clients store and read objects of 64 MiB."""

    accounts: list[Account]
    pids: list[int]
    names: list[str] = field(default_factory=list)
    _serial: Iterator[int] = field(default_factory=count)

    def __post_init__(self) -> None:
        assert self.accounts[0].send("PUT", BUCKET).status == 200

    @classmethod
    def of(cls, world: ClusterWorld) -> Servers:
        peers = list(filter(world.running, range(world.layout.peers)))
        accounts = [Account(world.place(one).s3_url, *world.credentials, tls=world.trust()) for one in peers]
        return cls(accounts, [world.pid(one) for one in peers])

    @property
    def data_bytes(self) -> int:
        return len(self.names) * LARGE

    def cpu_s(self) -> float:
        return exact_cpu_s(self.pids)

    def runner(self, plan: Plan) -> Runner:
        """Runs the S3 workloads of `atoll bench` on these servers, which need not be Atoll's."""
        ends = [Endpoint.of(one.url, one.tls) for one in self.accounts]
        peers = [Peer(str(pid), end, pid, end) for pid, end in zip(self.pids, cycle(ends))]
        return Runner(_Local(peers, ends, self._heads, 4 << 20, ""), Bodies(BUCKET), plan, lambda _: None)

    def put(self) -> float:
        """Store one new object by each client. Returns MB per CPU-second."""
        names = [str(next(self._serial)) for _ in range(LARGE_CLIENTS)]
        self.names += names
        return self._run([Put(self._heads, Bodies(BUCKET), [name], LARGE) for name in names], 1)

    def get(self, each: int = 4, *, verify: bool = False) -> float:
        """Read the first objects, `each` by every client. Returns MB per CPU-second."""
        first = self.names[: 2 * LARGE_CLIENTS]
        names = [
            [first[(one + turn * LARGE_CLIENTS) % len(first)] for turn in range(each)]
            for one in range(LARGE_CLIENTS)
        ]
        return self._run([Get(self._heads, Bodies(BUCKET), own, LARGE, verify=verify) for own in names], each)

    @property
    def _heads(self) -> S3Heads:
        return S3Heads(BUCKET, self.accounts[0].access, self.accounts[0].secret)

    def _run(self, sources: list[Source], each: int) -> float:
        spread = [[Endpoint.of(one.url)] for one, _ in zip(cycle(self.accounts), sources)]
        before_s = self.cpu_s()
        done = asyncio.run(run_on_threads(sources, spread, each, 120.0))
        time.sleep(LINGER_S)
        assert not done.errors, done.errors
        return done.moved_bytes / 1e6 / (self.cpu_s() - before_s)


def wait_for(holds: Callable[[], object], what: str) -> None:
    wait_until(lambda: holds() or time.sleep(POLL_S), what, 1200)


def flush(directory: Path) -> None:
    """Write dirty pages to disk. Otherwise a store that syncs would wait for the data of one that does not."""
    subprocess.run(["sync", "--file-system", directory], check=True)


def catch_up(world: ClusterWorld) -> None:
    now = datetime.now(UTC)
    wait_for(lambda: (claim_of(world) or now) > now, "the backup is complete")


def in_turns(*measures: Callable[[], float], rounds: int = ROUNDS) -> list[float]:
    """The median of each measure, after a turn to warm up."""
    turns = [[measure() for measure in measures] for _ in range(1 + rounds)]
    return [median(rates) for rates in zip(*turns[1:], strict=True)]


@contextmanager
def own_network(*addresses: str) -> Iterator[None]:
    """Move this thread, and all that it starts, into a network with only loopback and these addresses."""
    libc, home = ctypes.CDLL(None), os.open("/proc/thread-self/ns/net", os.O_RDONLY)
    try:
        if libc.unshare(_NEW_NETWORK):
            pytest.skip("a network namespace needs root")
        try:
            for command in ("link set lo up", *(f"address add {one}/32 dev lo" for one in addresses)):
                subprocess.run(["ip", *command.split()], check=True)
            yield
        finally:
            assert not libc.setns(home, _NEW_NETWORK)
    finally:
        os.close(home)
