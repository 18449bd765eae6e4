"""The workloads that can be measured, and how each is prepared and run.

Each workload is first prepared, which stores the objects to read, then warmed up, then run in rounds. The peers' CPU time
and reads are taken before and after each round, while no request is in progress.
"""

import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import chain, count, islice

from tools.lab.bench.blocking import run_on_threads
from tools.lab.bench.bodies import Bodies
from tools.lab.bench.load import Load
from tools.lab.bench.sources import (
    Get,
    Head,
    Heads,
    List,
    Put,
    S3Delete,
    S3Folders,
    S3List,
    S3Parts,
    S3Range,
    Source,
)
from tools.lab.bench.stats import Round
from tools.lab.bench.target import BenchError, Target

KIB, MIB = 1 << 10, 1 << 20
INLINE_MAX = 24 * KIB  # the largest body that peers store in the object's row
LARGE = 64 * MIB
LARGE_CLIENTS = 4
LIST_PAGE = 1000
LIST_CLIENTS = 8
MAX_PREPARED = 1 << 29  # bytes of objects stored for reading
PARTS = 4
BATCH = 1000  # the most keys in one DeleteObjects
TINY = 200  # bytes of an object that is only listed or deleted
FOLDERS = 1000
RANGED = "ranged"  # the object of which ranges are read


@dataclass(frozen=True, slots=True)
class Workload:
    """One row of the table of workloads. `clients` None: the number given by --clients."""

    name: str
    kind: str
    """put, get, head or list; cold: a get after the page cache has dropped the files. Only for S3: range, parts, delete,
    and those of `listings`."""
    size: int = 0
    clients: int | None = None
    s3: bool = False  # through the S3 port

    @property
    def large(self) -> bool:
        """Whether the bodies exceed 1 MiB, so that blocking clients on threads transfer them."""
        return self.size > MIB

    @property
    def objects(self) -> int:
        """How many objects are stored beforehand for a get, head or cold workload. Meaningless for put and list."""
        return max(min(2000, MAX_PREPARED // max(self.size, 1)), 2 * LARGE_CLIENTS if self.large else 16)


WORKLOADS: tuple[Workload, ...] = (
    Workload("put-4k", "put", 4 * KIB),
    Workload("get-4k", "get", 4 * KIB),
    Workload("head", "head", 4 * KIB),
    Workload("put-inline", "put", INLINE_MAX),
    Workload("put-above", "put", INLINE_MAX + 1),
    Workload("get-inline", "get", INLINE_MAX),
    Workload("get-above", "get", INLINE_MAX + 1),
    Workload("put-128k", "put", 128 * KIB),
    Workload("get-128k", "get", 128 * KIB),
    Workload("put-64m", "put", LARGE, LARGE_CLIENTS),
    Workload("get-64m", "get", LARGE, LARGE_CLIENTS),
    Workload("get-64m-cold", "cold", LARGE, LARGE_CLIENTS),
    Workload("list", "list", 0, LIST_CLIENTS),
    Workload("put-one", "put", 4 * KIB, 1),
    Workload("s3-put-4k", "put", 4 * KIB, s3=True),
    Workload("s3-get-4k", "get", 4 * KIB, s3=True),
    Workload("s3-head", "head", 4 * KIB, s3=True),
    Workload("s3-list", "list", 0, LIST_CLIENTS, s3=True),
    Workload("s3-put-128k", "put", 128 * KIB, s3=True),
    Workload("s3-get-128k", "get", 128 * KIB, s3=True),
    Workload("s3-put-64m", "put", LARGE, LARGE_CLIENTS, s3=True),
    Workload("s3-get-64m", "get", LARGE, LARGE_CLIENTS, s3=True),
    Workload("s3-list-folder", "folder", 0, 1, s3=True),
    Workload("s3-probe", "probe", 0, 1, s3=True),
    Workload("s3-list-top", "top", 0, 1, s3=True),
    Workload("s3-list-folders", "folders", 0, 1, s3=True),
    Workload("s3-list-deleted", "deleted", 0, 1, s3=True),
    Workload("s3-range-4k", "range", 4 * KIB, 1, s3=True),
    Workload("s3-range-128k", "range", 128 * KIB, 1, s3=True),
    Workload("s3-put-parts", "parts", 32 * MIB, 1, s3=True),
    Workload("s3-delete-1000", "delete", 0, 1, s3=True),
)
BY_NAME = {workload.name: workload for workload in WORKLOADS}
COMPARED = ("put-4k", "get-4k", "head", "list", "put-64m", "get-64m")
"""The workloads that `--beside` can compare. Each also exists for the S3 port."""
USUAL = ("put-4k", "get-4k", "head", "put-128k", "get-128k", "put-one")


def tree(top: str) -> dict[str, list[str]]:
    """FOLDERS folders below `top`, each with its three keys."""
    folders = (f"{top}{number:04d}/" for number in range(FOLDERS))
    return {folder: [f"{folder}{key}" for key in "abc"] for folder in folders}


def listings() -> dict[str, dict[str, list[str]]]:
    """For each kind of workload that lists folders: its prefixes, and the entries of each."""
    folders = tree("tree/a/")
    return {
        "folder": folders,
        "probe": folders,
        "top": {"tree/": ["tree/a/", "tree/b/", "tree/c/"]},
        "folders": {"tree/a/": list(folders)},
        "deleted": {"deleted/": []},
    }


@dataclass(frozen=True, slots=True)
class Plan:
    """The options of the measurement. Times are in seconds."""

    clients: int = 32
    rounds: int = 5
    seconds: float = 3.0
    warm_up_s: float = 1.0
    deadline_s: float = 30.0
    keys: int = 100_000
    verify: bool = False


Progress = Callable[[str], None]


class Runner:
    """Runs workloads against one cluster. A second runner with the same bucket would use the same object names."""

    def __init__(self, target: Target, bodies: Bodies, plan: Plan, progress: Progress) -> None:
        """`bodies` makes and checks the objects' content. `progress` gets a line of text for each step."""
        self.target = target
        self.bodies = bodies
        self.plan = plan
        self._progress = progress
        self._prepared: dict[int, list[str]] = {}
        self._stored: set[str] = set()  # the prefixes of other prepared objects
        self._listings = listings()
        self._serial = count()

    async def run(self, workload: Workload) -> list[Round]:
        """Prepare and run a workload, and return its measured rounds. Raises BenchError if it cannot be prepared, no
        request succeeded, an S3 workload finds no S3 port, or a cold one cannot drop the page cache."""
        await self._prepare(workload)
        self._progress(f"{workload.name}: warming up")
        first = await self._round(workload, self.plan.warm_up_s)
        # So many large objects for each client make a round last about as long as planned.
        each = round(self.plan.seconds * first.ops / self.clients_of(workload) / max(first.elapsed_s, 1e-9))
        rounds = []
        for number in range(self.plan.rounds):
            self._progress(f"{workload.name}: round {number + 1} of {self.plan.rounds}")
            rounds.append(await self._round(workload, self.plan.seconds, max(each, 1)))
        if not any(one.ops for one in rounds):
            errors = sorted({error for one in rounds for error in one.errors})
            raise BenchError(
                f"{workload.name}: no request succeeded: {', '.join(errors) or 'none was answered'}"
            )
        return rounds

    async def turn(self, workload: Workload) -> Round:
        """Run a single round, without a warm-up, for workloads that are measured in turns. Prepares the workload first
        if needed. With large objects, each client transfers one, however long that takes; a cold round reads all stored
        objects. Raises as `run`, but not for a round without a successful request."""
        await self._prepare(workload)
        return await self._round(workload, self.plan.seconds)

    def clients_of(self, workload: Workload) -> int:
        """The workload's own number of clients if it has one, else the plan's."""
        return workload.clients if workload.clients is not None else self.plan.clients

    async def _round(self, workload: Workload, seconds: float, each: int = 1) -> Round:
        """Run one round for `seconds`, but for these kinds:

        - Of large objects every client transfers `each`, so all end at about the same time.
        - A cold round drops the peers' files from the page cache, then reads each stored object once.
        - A round of deletions is one request, whose keys are stored before it.
        """
        if workload.kind == "delete":
            names = list(islice(self._fresh(workload.name), BATCH))
            await self._store(names, TINY)
            return await self._delete(names)
        clients, target = self.clients_of(workload), self.target.s3 if workload.s3 else self.target
        sources = [self._source(workload, target.heads, number, clients) for number in range(clients)]
        spread, deadline_s = target.spread(clients), self.plan.deadline_s
        if workload.kind == "cold":
            forget_files(peer.pid for peer in self.target.peers)
            each = workload.objects // clients
        if workload.large:
            return await self.target.measure(partial(run_on_threads, sources, spread, each, deadline_s))
        return await self.target.measure(partial(Load(deadline_s).run, sources, spread, seconds))

    def _source(self, workload: Workload, heads: Heads, client: int, clients: int) -> Source:
        """The requests of one of the workload's clients."""
        bodies, kind, size, verify = self.bodies, workload.kind, workload.size, self.plan.verify
        if kind == "put":
            return Put(heads, bodies, self._fresh(workload.name), size)
        if kind == "parts":
            return S3Parts(heads, bodies, self._fresh(workload.name), size, PARTS)
        if kind in self._listings:
            most = 1 if kind == "probe" else LIST_PAGE
            return S3Folders(heads, self._listings[kind], flat=kind in ("probe", "deleted"), most=most)
        if kind == "range":
            return S3Range(heads, bodies, RANGED, LARGE, size, verify=verify)
        if kind == "list":
            return (S3List if workload.s3 else List)(heads, "list/", LIST_PAGE, self.plan.keys, verify=verify)
        names = self._prepared[size]
        # Each client starts at another object, so they do not all read the same one at once.
        first = client * len(names) // clients
        mine = names[first:] + names[:first]
        return (
            Head(heads, bodies, mine, size)
            if kind == "head"
            else Get(heads, bodies, mine, size, verify=verify)
        )

    def _fresh(self, name: str) -> Iterator[str]:
        """An endless series of unused object names below `name/`, for one client."""
        mine = next(self._serial)
        return (f"{name}/{mine}/{number}" for number in count())

    async def _delete(self, names: Sequence[str]) -> Round:
        """Delete the objects through the S3 port, BATCH with each request."""
        s3 = self.target.s3
        sources = [S3Delete(s3.heads, names, BATCH)]
        return await s3.measure(
            partial(run_on_threads, sources, s3.spread(1), len(names), self.plan.deadline_s)
        )

    # --- preparing objects to read

    async def _prepare(self, workload: Workload) -> None:
        """Store the objects that the workload reads or lists, unless this runner has stored them already. Raises
        BenchError if one could not be stored."""
        if workload.kind == "list":
            await self._once("list/", (f"list/{number:09d}" for number in range(self.plan.keys)), 16)
        elif workload.kind == "range":
            await self._once(RANGED, [RANGED], LARGE)
        elif workload.kind == "deleted":
            names = list(chain(*tree("deleted/").values()))
            if await self._once("deleted/", names, TINY) and (errors := (await self._delete(names)).errors):
                raise BenchError(f"{workload.name}: the keys could not be deleted: {dict(errors)}")
        elif workload.kind in self._listings:
            await self._once(
                "tree/", chain(*self._listings["folder"].values(), ["tree/b/a", "tree/c/a"]), TINY
            )
        elif workload.kind in ("get", "head", "cold") and workload.size not in self._prepared:
            self._progress(f"{workload.name}: storing {workload.objects} objects to read")
            names = [f"read/{workload.size}/{number}" for number in range(workload.objects)]
            await self._store(names, workload.size)
            self._prepared[workload.size] = names

    async def _once(self, prefix: str, names: Iterable[str], size: int) -> bool:
        """Store the objects unless this runner has stored those of `prefix`. Returns whether it did so now."""
        if prefix in self._stored:
            return False
        listed = list(names)
        self._progress(f"{prefix}: storing {len(listed):,} objects")
        await self._store(listed, size)
        self._stored.add(prefix)
        return True

    async def _store(self, names: list[str], size: int) -> None:
        """Store objects under all names. Raises BenchError if one could not be stored."""
        shared, clients = iter(names), LARGE_CLIENTS if size > MIB else max(self.plan.clients, 32)
        sources = [Put(self.target.heads, self.bodies, shared, size) for _ in range(clients)]
        spread, deadline_s = self.target.spread(clients), self.plan.deadline_s
        if size > MIB:
            one = await run_on_threads(sources, spread, len(names), deadline_s)
        else:
            one = await Load(deadline_s).run(sources, spread, None)
        if one.ops < len(names):
            raise BenchError(f"only {one.ops} of {len(names)} objects could be stored: {dict(one.errors)}")


def forget_files(pids: Iterable[int | None]) -> int:
    """Make the kernel drop these processes' open files and segments (`_open_files`) from the page cache. Returns the
    number of files.

    Only clean pages are dropped, and only files of processes of this user on this machine. Raises BenchError if no file
    is found: the "cold" figure would be one of a warm cache.
    """
    files = 0
    for pid in pids:
        for name in _open_files(pid):
            try:
                handle = os.open(name, os.O_RDONLY)
            except OSError:
                continue
            try:
                os.posix_fadvise(handle, 0, 0, os.POSIX_FADV_DONTNEED)
                files += 1
            finally:
                os.close(handle)
    if not files:
        raise BenchError(
            "get-64m-cold: the peers do not run on this machine as this user, their cache stays warm"
        )
    return files


def _open_files(pid: int | None) -> list[str]:
    """The regular files that a process has open. If one is in a `segments` directory, also all other files there, as
    the peer may open those only while it reads. [] if `pid` is None or the process cannot be inspected."""
    if pid is None:
        return []
    found: set[str] = set()
    try:
        for entry in os.scandir(f"/proc/{pid}/fd"):
            try:
                path = os.readlink(entry.path)
            except OSError:
                continue
            if path.startswith("/") and os.path.isfile(path):
                found.add(path)
                if os.path.basename(os.path.dirname(path)) == "segments":
                    found.update(one.path for one in os.scandir(os.path.dirname(path)) if one.is_file())
    except OSError:
        return []
    return sorted(found)
