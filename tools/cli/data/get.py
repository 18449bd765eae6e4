"""`atoll get`: fetches objects into files and folders."""

import os
import sys
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, closing, contextmanager
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import BinaryIO

import click

from atoll.client.content.filenames import is_reserved
from atoll.client.content.files import open_stream, through_links, write_all
from atoll.client.model import ObjectInfo, Prefix, name_of
from atoll.client.sync import Client
from atoll.client.transfers.batches import Batches, SmallObject
from atoll.client.transfers.download import Download
from atoll.errors import AtollError, NotFound
from peer.base.system import is_dir
from tools.cli.data.describing import keeping_links, of_version
from tools.cli.data.earlier import Earlier, at_time
from tools.cli.data.measure import COUNT_S, measure
from tools.cli.data.places import below
from tools.clikit.candidates import objects
from tools.clikit.common_options import connects, lists
from tools.clikit.exits import PARTLY
from tools.clikit.folders import Spellings
from tools.clikit.limits import paced
from tools.clikit.localtree import Shadows, Unmappable, clash
from tools.clikit.output import Records
from tools.clikit.parallel import JobResult, Tally, run_batched, terminable
from tools.clikit.progress import Transfers, has_terminal
from tools.clikit.rules import excludes, needs
from tools.clikit.session import connect, explain_folder, need_key
from tools.clikit.tree_writer import Destination, Kind, TreeWriter, links_last, name_in, top_first


@dataclass(frozen=True, slots=True)
class Fetch:
    """One object to fetch. `size` and `metadata` are known only from a listing."""

    key: str
    place: Destination
    size: int | None
    metadata: Mapping[str, str] = field(default_factory=dict)
    version: str | None = None
    now: tuple[str, str] | None = None
    """The bucket and key under which the object is stored now; they differ from the requested ones after a rename."""


@click.command()
@needs("--links", "--recursive")
@excludes("--version", "--recursive", "--at")
@click.argument("source", metavar="BUCKET/KEY", shell_complete=objects)
@click.argument("target", metavar="[PATH]", required=False)
@click.option("-r", "--recursive", is_flag=True, help="Download everything below KEY/ into the folder PATH.")
@click.option(
    "--jobs", type=click.IntRange(1, 256), default=8, show_default=True, help="Transfers in parallel."
)
@keeping_links
@of_version("This version of a single object")
@at_time
@paced
@lists
@connects
def get(
    source: str, target: str | None, recursive: bool, jobs: int, links: str | None, version: str | None,
    at: datetime | None,
) -> int:  # fmt: skip
    """Download an object to PATH. By default the file has the object's name; `-` is stdout.

    The data is verified in a temporary file, which is then renamed to PATH. Objects that were uploaded in parts through
    S3 may not be verifiable, and are fetched anyway. The file gets the modification time that `put` stored, or else the
    time when the object was stored. A new file gets the stored permissions, within the umask. A file that is replaced
    keeps its own, except for rights of others that the stored ones lack. Without -r, links are followed, and devices and
    pipes are written to. Like stdout, they get the data before it is verified.

    With -r, folders get their stored permissions, too. Nothing is ever written outside PATH: keys that cannot be files below
    it are listed, and the exit code is 7.
    """
    with terminable():
        if recursive:
            return _get_tree(source, target, jobs, at, keeps_links=bool(links))
        return _get_object(source, target, version, at)


def _get_object(source: str, target: str | None, version: str | None, at: datetime | None) -> int:
    bucket, key = need_key(source)

    def locate(client: Client) -> tuple[tuple[str, str], str | None]:
        """The object's current bucket and key, and the version to fetch."""
        if at is None:
            return (bucket, key), version
        past = Earlier(client, bucket, at).find(key)
        return past.now or (bucket, key), past.version

    if target == "-":
        with connect() as client, explain_folder(client, bucket, key), explain_broken_pipe(source):
            name, wanted = locate(client)
            client.get(*name, prefer_owner=True, version=wanted).write_to(sys.stdout.buffer)
            sys.stdout.buffer.flush()
        return 0
    path = path_for(key, target)
    stream = open_stream(path)
    path = through_links(path)
    with (
        connect() as client,
        explain_folder(client, bucket, key),
        Transfers("fetched") as transfers,
        TreeWriter(path.parent, transfers.say, is_one_file=True) as writer,
    ):
        client.on_trouble(transfers.say)
        name, wanted = locate(client)
        if stream is None:
            job = Fetch(key, Destination(Kind.FILE, [path.name]), None, version=wanted, now=name)
            fetch(client, bucket, job, writer, transfers)
        else:
            download = client.get(*name, prefer_owner=True, version=wanted)
            with explain_broken_pipe(source), stream, download, _progress(download, key, transfers):
                download.write_to(stream)
    if stream is not None:  # which may be stdout, so no record is printed
        transfers.summary()
        return 0
    with Records() as records:
        _record(records, bucket, key, path)
    transfers.summary(more=f" to the local file {path.absolute()}")
    return 0


def _record(records: Records, bucket: str, key: str, path: Path) -> None:
    records.add({"bucket": bucket, "key": key, "path": str(path.absolute())}, str(path))


@contextmanager
def explain_broken_pipe(source: str) -> Iterator[None]:
    try:
        yield
    except BrokenPipeError:
        raise AtollError(f"{source}: the reader closed the pipe before the end of the object") from None


def path_for(key: str, target: str | None) -> Path:
    """The file for a single object: `target`, or the last part of the key if `target` is a folder or None."""
    if target is not None and not target.endswith(("/", os.sep)) and not is_dir(Path(target)):
        return Path(target)
    name = key.rpartition("/")[2]
    if name in ("", ".", "..") or "\0" in name or is_reserved(name):
        what = "give a PATH, or -r for everything below it" if key.endswith("/") else "give a PATH"
        raise click.UsageError(f"the end of {key!r} cannot be a file name; {what}")
    folder = Path(target or ".")
    # `clash` lists the folder. The first condition avoids that on most case-sensitive disks.
    if (not name.isascii() or os.path.lexists(folder / name.swapcase())) and (
        why := clash(folder, name, Spellings())
    ):
        raise click.UsageError(f"{why}; give a PATH")
    return folder / name


def _get_tree(source: str, target: str | None, jobs: int, at: datetime | None, *, keeps_links: bool) -> int:
    if target is None or target == "-":
        raise click.UsageError("give the folder to write to: get -r BUCKET/KEY DIR")
    folder, unmappable = below(source), 0
    bucket, prefix = folder.bucket, folder.prefix
    with (
        connect() as client,
        Transfers("fetched") as transfers,
        TreeWriter(Path(target), transfers.say, keeps_links=keeps_links) as writer,
    ):
        client.on_trouble(transfers.say)
        earlier = None if at is None else Earlier(client, bucket, at, transfers.say)
        listing = partial(partial(client.list, bucket) if earlier is None else earlier.entries, metadata=True)
        extent = measure(listing(prefix), COUNT_S if has_terminal() else 0.0)
        if prefix and not extent.objects and not (earlier and earlier.missing):
            raise NotFound(
                f"there was nothing below {folder} then" if at else f"there is nothing below {folder}"
            )
        if extent.whole:
            transfers.expect(extent.objects, extent.size)
        writer.tree.make()
        tally = Tally(jobs, transfers.say)

        def refuse(key: str, why: Unmappable) -> None:
            nonlocal unmappable
            unmappable += 1
            tally.fail(f"{key}: not written", why)

        entries = top_first(prefix, listing, name_of)
        fetches = _plan(entries, prefix, writer, None if extent.whole else transfers, refuse)

        outcomes = _fetch_all(client, bucket, fetches, writer, transfers, jobs)
        with closing(outcomes), Records(transfers.write) as records:
            for outcome in outcomes:
                job = outcome.job
                if outcome.error is None:
                    _record(records, bucket, job.key, Path(target, *job.place.parts))
                if isinstance(outcome.error, Unmappable):
                    if not writer.note_if_shadowed(outcome.error, name_in(prefix, job.key), job.size):
                        refuse(job.key, outcome.error)
                elif not tally.count(job.key, outcome.error):
                    break
    missing = earlier.missing if earlier else 0
    transfers.summary(tally.failed + missing, f" to the local folder {Path(target).absolute()}")
    return PARTLY if unmappable or missing else tally.exit_code()


def _fetch_all(
    client: Client,
    bucket: str,
    fetches: Iterable[Fetch],
    writer: TreeWriter,
    transfers: Transfers,
    workers: int,
) -> Generator[JobResult[Fetch, None]]:
    batches = Batches(client)

    def work(job: Fetch, batched: SmallObject | None) -> None:
        fetch(client, bucket, job, writer, transfers, batched)

    def send(batch: Sequence[Fetch]) -> Sequence[SmallObject | None]:
        return batches.get(bucket, [(job.key, job.version) for job in batch])

    def size_of(job: Fetch) -> int | None:
        return None if job.place.kind is Kind.FOLDER or job.now else job.size

    def run(some: Iterable[Fetch]) -> Generator[JobResult[Fetch, None]]:
        return run_batched(some, work, size_of, send, workers=workers, stop=client.close)

    return links_last(fetches, lambda job: job.place.kind is Kind.LINK, run)


def _plan(
    entries: Iterable[ObjectInfo | Prefix],
    prefix: str,
    writer: TreeWriter,
    growing: Transfers | None,
    refuse: Callable[[str, Unmappable], None],
) -> Iterator[Fetch]:
    """Yield a `Fetch` for each entry, with its path relative to `prefix`. A key that cannot be a path goes to `refuse`.
    Each fetch is added to the expected totals of `growing`; pass None if the totals are already known."""
    shadows = Shadows()
    for entry in entries:
        assert isinstance(entry, ObjectInfo)  # without a delimiter there are no prefixes
        try:
            place = writer.place_of(name_in(prefix, entry.key), entry.size)
            shadows.check(entry.key, is_empty=not entry.size)
        except Unmappable as why:
            refuse(entry.key, why)
            continue
        if place.kind is Kind.FOLDER:
            writer.prepare_folder(place.parts, entry.metadata)
        if growing is not None:
            growing.expect(1, entry.size)
        yield Fetch(entry.key, place, entry.size, entry.metadata, entry.version, entry.now)


def fetch(
    client: Client, bucket: str, job: Fetch, writer: TreeWriter, transfers: Transfers,
    batched: SmallObject | None = None,
) -> None:  # fmt: skip
    """Fetch one object into a temporary file, verify it if its ETag allows that, and rename it into place.

    Raises Unmappable if something in the tree is in the way. If `job.size` is known, the totals of `transfers` must
    already include it. `batched` is the object, if a batch has fetched it.
    """

    def writing(info: ObjectInfo) -> AbstractContextManager[BinaryIO]:
        return writer.writing(job.place, info.metadata, int(info.modified.timestamp()))

    if job.place.kind is Kind.FOLDER:
        writer.write_folder(job.place.parts, job.metadata)
        transfers.begin(job.key, 0).end(worked=True)
        return
    if batched is not None:
        info, data = batched.result()
        with transfers.begin(job.key, len(data)) as item, writing(info) as file:
            write_all(file, memoryview(data))
            item.moved(len(data))
        return
    single = job.size is None
    prefer_owner = True if single else None
    location = job.now or (bucket, job.key)
    response = client.get(*location, size_hint=job.size, prefer_owner=prefer_owner, version=job.version)
    with (
        response as download,
        _progress(download, job.key, transfers, expected=not single),
        writing(download.info) as file,
    ):
        download.write_to(file)


@contextmanager
def _progress(
    download: Download, key: str, transfers: Transfers, *, expected: bool = False
) -> Iterator[None]:
    """Count the download as fetched unless the block raises. `expected` means that the totals already include it."""
    if not expected:
        transfers.expect(1, download.length)
    with transfers.begin(key, download.length) as item:
        download.on_progress(item.moved)
        yield
