"""One run of the bench, from finding the peers to deleting its bucket."""

import asyncio
import secrets
import sqlite3
import ssl
import sys
import tempfile
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, nullcontext
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path

from tools.lab.bench import beside
from tools.lab.bench import floor as floor_of_machine
from tools.lab.bench.bodies import Bodies
from tools.lab.bench.report import Report
from tools.lab.bench.stats import summarise
from tools.lab.bench.target import BenchError, Target, find_target
from tools.lab.bench.workloads import BY_NAME, Plan, Progress, Runner

CLEAN_UP_S = 300.0
TMPFS = "tmpfs"


@dataclass(frozen=True, slots=True)
class Access:
    """How to reach a cluster. `pinned`: send load only to these endpoints. `tls`: the context for https; None for http."""

    endpoints: Sequence[str]
    access_key: str
    secret_key: str
    pinned: bool = False
    tls: ssl.SSLContext | None = None


@dataclass(frozen=True, slots=True)
class Options:
    """The options of one run. `start`: the number of peers of a temporary cluster; 0: measure an existing one."""

    workloads: Sequence[str]
    plan: Plan
    scratch: Path
    start: int = 0
    floor: bool = False
    figures: bool = False
    keep: bool = False
    tls: bool = False
    """Whether the temporary cluster uses TLS."""
    beside: bool = False


async def run(options: Options, access: Access | None, progress: Progress) -> Report:
    """Measure a temporary cluster if `options.start` is set, otherwise the cluster of `access`. With neither, no
    workload runs. With `options.floor`, first measure the machine without Atoll. What was stored is deleted if
    possible; `options.keep` leaves the bucket in an existing cluster.

    Raises BenchError, or tools.dev.layout.DevError if the temporary cluster cannot start.
    """
    writes = options.floor or options.start
    temporary = partial(tempfile.TemporaryDirectory, prefix="atoll-bench-", ignore_cleanup_errors=True)
    with temporary(dir=options.scratch) if writes else nullcontext(options.scratch) as name:
        directory = Path(name).absolute()
        floors = await _floor(options, directory, progress) if options.floor else []
        if options.start:
            async with own_cluster(directory, options.start, progress, tls=options.tls) as own:
                report = await _measure(options, own, progress, leave=True)
        elif access is not None:
            report = await _measure(options, access, progress, leave=options.keep)
        else:
            report = Report({}, asdict(options.plan))
    report.floor = floors
    if writes:
        report.notes += _disk_notes(options.scratch)
    return report


async def _measure(options: Options, access: Access, progress: Progress, *, leave: bool) -> Report:
    """Run `options.workloads` in a new bucket. With `options.beside`, compare each on the HTTP API, the S3 port and a
    bare server. Unless `leave` is set, try to delete the bucket at the end.

    If one of several workloads fails, its error becomes a note in the report, except with `options.beside`. Other
    failures raise BenchError.
    """
    bucket = f"bench-{secrets.token_hex(4)}"
    target = await find_target(
        access.endpoints, access.access_key, access.secret_key, bucket, pinned=access.pinned, tls=access.tls
    )
    report = Report(_cluster(target), asdict(options.plan), figures=options.figures)
    if await target.cpu_s() is None:
        report.notes.append("a peer does not report its CPU time, so there are no figures per CPU-second")
    if target.reads() is None and not options.beside:
        report.notes.append("the bytes read are known only if all peers run on this machine as this user")
    await target.make_bucket()
    try:
        if options.beside:
            report.beside = await beside.measure(options.workloads, target, bucket, options.plan, progress)
            return report
        runner = Runner(target, Bodies(bucket, target.chunk_bytes), options.plan, progress)
        for name in options.workloads:
            workload = BY_NAME[name]
            try:
                rounds = await runner.run(workload)
            except BenchError as error:
                if len(options.workloads) == 1:
                    raise
                report.notes.append(str(error))  # report the other workloads
                continue
            report.results.append(summarise(name, runner.clients_of(workload), workload.size, rounds))
    finally:
        if not leave:
            await _clean_up(target, progress)
    return report


async def _clean_up(target: Target, progress: Progress) -> None:
    """Delete the bucket and its objects, also after Ctrl-C; a second Ctrl-C stops that. If it cannot be deleted within
    CLEAN_UP_S, say so through `progress`."""
    progress(f"deleting the bucket {target.heads.bucket} and all in it")
    try:
        async with asyncio.timeout(CLEAN_UP_S):
            await target.remove_bucket(64, 30.0)
    except (BenchError, TimeoutError, asyncio.CancelledError) as error:
        why = "timed out" if isinstance(error, TimeoutError) else str(error) or "interrupted"
        progress(
            f"the bucket {target.heads.bucket} was not deleted ({why}); use `atoll rm -r` and `atoll rb`"
        )
        if isinstance(error, asyncio.CancelledError):
            raise


def _cluster(target: Target) -> dict[str, object]:
    """What the report says about the cluster, for JSON."""
    return {
        "peers": [peer.name for peer in target.peers],
        "endpoints": [endpoint.header for endpoint in target.under_load],
        "version": target.version,
        "chunk_bytes": target.chunk_bytes,
    }


@asynccontextmanager
async def own_cluster(
    directory: Path, peers: int, progress: Progress, *, tls: bool = False
) -> AsyncIterator[Access]:
    """Run a temporary cluster of real peers in `directory`, and yield how to reach it. Its files stay after it has
    stopped. Raises DevError."""
    from tools.dev.cluster import DevCluster
    from tools.dev.layout import Layout, free_port

    layout = Layout(directory / "cluster", peers, free_port(peers), min(peers, 3), "auto" if tls else "")
    cluster = DevCluster(layout)
    progress(f"founding a cluster of {peers} in {layout.data}")
    try:
        await cluster.start()
        access_key, secret_key = layout.credentials()
        yield Access([place.api_url for place in layout.places], access_key, secret_key, tls=layout.trust())
    finally:
        progress("stopping the cluster")
        await cluster.stop()


async def _floor(options: Options, directory: Path, progress: Progress) -> list[floor_of_machine.Floor]:
    """Measure what the machine can do without Atoll. Raises BenchError."""
    progress("floor: the machine without Atoll")
    try:
        return await floor_of_machine.measure(
            directory, options.plan.clients, options.plan.seconds, options.plan.deadline_s
        )
    except (OSError, sqlite3.Error) as error:
        raise BenchError(f"cannot measure the floor in {directory}: {error}") from None


def _disk_notes(scratch: Path) -> list[str]:
    """The report's notes on the disk: a warning if `scratch` is on a tmpfs, where fsync costs nothing; else none."""
    best, kind = "", ""
    for line in Path("/proc/mounts").read_text().splitlines():
        _, mount, name, *_ = line.split()
        if scratch.resolve().is_relative_to(mount) and len(mount) >= len(best):
            best, kind = mount, name
    if kind == TMPFS:
        return [
            f"{scratch} is a tmpfs: syncs cost nothing there, so these figures mean little; use --scratch DIR"
        ]
    return []


def progress_to_stderr(words: str) -> None:
    """Show progress: on a terminal in one line that is overwritten, otherwise a line for each step."""
    if sys.stderr.isatty():
        print(f"\r\x1b[2K{words}", end="", file=sys.stderr, flush=True)
    else:
        print(words, file=sys.stderr, flush=True)
