"""Times a piece of work with Atoll and with another program, in alternating turns (docs/internals/benchmarks.md)."""

import os
import resource
import shutil
import sysconfig
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cache
from itertools import count, islice
from pathlib import Path
from statistics import median
from typing import NamedTuple

from tests.support.cluster import home_server
from tests.support.cluster.home_server import Store, content, measure_rest
from tests.support.cluster.throughput import flush
from tests.support.effort import few

TURNS = few(1, 3)
MAX_SMALL_BYTES = 64 << 10
HEAD = (
    "| work | beside | Atoll, CPU s | other, CPU s | ratio | ratio of the servers | Atoll, wall s | other, wall s |\n"
    "|---|---|---|---|---|---|---|---|"
)


class Setup(NamedTuple):
    title: str
    disks: int
    secure: bool


class Input(NamedTuple):
    """A folder with so many small files of a real tree; or, given `size`, with the one file `file`."""

    name: str
    label: str
    files: int = 1
    size: int = 0


class Cost(NamedTuple):
    cpu_s: float
    """Of the client and the servers."""
    servers_s: float
    wall_s: float


@dataclass
class Turn:
    """One run of one side. Only its `timed` block counts."""

    number: int
    directory: Path
    cost: Cost | None = None

    @contextmanager
    def timed(self, *servers: Store) -> Iterator[None]:
        """The client is this process, and the programs that it runs in the block. The servers' work after it counts."""
        flush(self.directory)
        servers_s, client_s, began_s = sum(one.cpu_s() for one in servers), _client_s(), time.monotonic()
        yield
        client_s, wall_s = _client_s() - client_s, time.monotonic() - began_s
        for one in servers:
            one.settle()
        servers_s = sum(one.cpu_s() for one in servers) - servers_s
        self.cost = Cost(client_s + servers_s, servers_s, wall_s)


type Side = Callable[[Turn], object]


def _client_s() -> float:
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.process_time() + children.ru_utime + children.ru_stime


@cache
def real_files(wanted: int) -> dict[str, bytes]:
    """The first small files of Python's standard library, and then of the installed packages."""

    def small_files() -> Iterator[tuple[str, bytes]]:
        for part in ("stdlib", "purelib"):
            root = Path(sysconfig.get_path(part))
            for folder, folders, names in root.walk():
                folders[:] = sorted(set(folders) - {"__pycache__", "site-packages"})
                for path in (folder / name for name in sorted(names)):
                    if path.is_file() and path.stat().st_size <= MAX_SMALL_BYTES:
                        yield f"{part}/{path.relative_to(root)}", path.read_bytes()

    files = dict(islice(small_files(), wanted))
    assert len(files) == wanted
    return files


@dataclass
class Bench:
    """Atoll and MinIO in one setup, and the rows that were measured there."""

    setup: Setup
    home: Path
    atoll: Store
    minio: Store
    rows: list[str] = field(default_factory=list)
    _serial: Iterator[int] = field(default_factory=count)

    def new_name(self) -> str:
        return f"new-{next(self._serial)}"

    @contextmanager
    def scratch(self) -> Iterator[Path]:
        (folder := self.home / self.new_name()).mkdir()
        yield folder
        shutil.rmtree(folder)

    def folder(self, given: Input, turn: Turn) -> Path:
        """The input of a turn, whose name suits a bucket. Its bytes differ from those of other turns, as Atoll stores
        equal chunks once."""
        root = self.home / f"{given.name}-{turn.number}"
        if not root.exists():
            files = {"file": content(root.name, given.size)} if given.size else real_files(given.files)
            for name, body in files.items():
                (root / name).parent.mkdir(parents=True, exist_ok=True)
                (root / name).write_bytes((root.name.encode() + body)[: len(body)])
        return root

    @contextmanager
    def empty_atoll(self) -> Iterator[Store]:
        """Another server, which has no chunk of any input."""
        with home_server.atoll(
            self.home / self.new_name(), secure=self.setup.secure, disks=self.setup.disks
        ) as store:
            store.idle_cores = self.atoll.idle_cores
            store.settle()
            yield store

    def compare(self, work: str, beside: str, ours: Side, theirs: Side) -> None:
        """Add a row with the medians. The sides take turns at going first."""
        costs: list[list[Cost]] = [[], []]
        for number in range(TURNS):
            for at in (1, 0) if number % 2 else (0, 1):
                (ours, theirs)[at](turn := Turn(number, self.home))
                assert turn.cost, "nothing was timed"
                costs[at].append(turn.cost)
        atoll, other = (Cost(*map(median, zip(*its, strict=True))) for its in costs)
        # The clock of a server that has hardly worked shows only noise.
        servers = f"{atoll.servers_s / other.servers_s:.2f}" if other.servers_s > 0.02 else ""
        self.rows.append(
            f"| {work} | {beside} | {atoll.cpu_s:.3f} | {other.cpu_s:.3f} | {atoll.cpu_s / other.cpu_s:.2f} | {servers} "
            f"| {atoll.wall_s:.2f} | {other.wall_s:.2f} |"
        )

    def table(self) -> str:
        load = f"Turns: {TURNS}. Load of the machine: {os.getloadavg()[1]:.1f}."
        return "\n".join(["", "", f"### {self.setup.title}", "", HEAD, *self.rows, "", load, ""])


@contextmanager
def bench_in(home: Path, setup: Setup) -> Iterator[Bench]:
    with (
        home_server.atoll(home / "atoll", secure=setup.secure, disks=setup.disks) as atoll,
        # At its usual speed, MinIO's scan of new objects would count for whichever row comes next.
        home_server.minio(
            home / "minio", secure=setup.secure, disks=setup.disks, MINIO_SCANNER_SPEED="slowest"
        ) as minio,
    ):
        atoll.atoll("ls")  # compiles the command's modules
        measure_rest([atoll, minio], few(3, 6))
        yield Bench(setup, home, atoll, minio)
