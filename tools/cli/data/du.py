"""`atoll du`: counts the objects and bytes in a bucket or below a prefix, for each folder."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass
from itertools import chain, islice

import click

from atoll.client.model import BucketInfo, ObjectInfo, Prefix, UsageInfo, VersionInfo
from atoll.client.sync import Client
from atoll.errors import AtollError, Denied, NotFound
from tools.cli.data.buckets import STILL_COUNTING
from tools.cli.data.ordering import MAX_SORTED, ordered
from tools.cli.data.other_tenants import note_other_tenants, of_all_tenants
from tools.cli.data.places import Below, below
from tools.cli.data.space import table_lines, upload_lines
from tools.clikit.candidates import objects
from tools.clikit.common_options import connects, lists
from tools.clikit.output import Records, clean, count_text, is_for_people, note, size_text, write
from tools.clikit.parallel import terminable
from tools.clikit.progress import Steps
from tools.clikit.rules import Case, needs
from tools.clikit.session import connect

PAGE = 1000
"""How many objects are counted between two updates of the progress."""
MAX_LISTED = 5000
"""A bucket with more versions is summed up from the peers' running totals, which may lag behind a write for a moment."""


@dataclass(slots=True)
class Sum:
    """The objects and bytes below a name."""

    name: str
    size: int = 0
    objects: int = 0
    old_size: int = 0
    old_versions: int = 0
    """Versions that were replaced or deleted and are still kept."""

    def add(self, other: Sum) -> None:
        self.size += other.size
        self.objects += other.objects
        self.old_size += other.old_size
        self.old_versions += other.old_versions


@click.command()
@needs("--depth", Case("a bucket", lambda given: given["target"] or given["depth"] <= 1))
@click.argument("target", metavar="[BUCKET[/PREFIX]]", required=False, shell_complete=objects)
@click.option(
    "--depth",
    type=click.IntRange(min=0),
    default=1,
    show_default=True,
    help="With BUCKET: levels of folders to show; 0: only the sum.",
)
@click.option(
    "--sort",
    type=click.Choice(["name", "size"]),
    default="name",
    show_default=True,
    help=f"size: the largest first, for at most {MAX_SORTED:,} lines. The total stays last.",
)
@of_all_tenants
@lists
@connects
def du(target: str | None, depth: int, sort: str, everybody: bool) -> None:
    """Count objects and bytes: in each bucket, or below BUCKET/PREFIX for each folder and in total.

    Sizes are those of the objects. On the disks an object takes its size once for each replica; with erasure coding a
    large one takes less, such as 1.5 times its size at 4+2. Old versions are counted separately, if you may see them.
    The total of a bucket is instant; for folders every key is read.

    In a terminal, unfinished uploads follow. Without BUCKET, operators and viewers also get a table that explains what
    `df` shows for all disks.
    """
    place, explains = below(target) if target else None, is_for_people()
    with terminable(), connect() as client:
        with Steps("counted") as steps:
            client.on_trouble(steps.say)
            rows: Iterable[Sum]
            if everybody:  # only totals, because an operator may not list the objects of other tenants
                usage = client.usage(everybody=True)
                rows = [_total(line) for line in usage if line.kind == "bucket"]
            elif place:
                usage = [] if place.prefix and not explains else _usage(client)
                rows = _place(client, place, depth, steps, _totals(usage))
            else:
                usage = _usage(client)
                rows = _buckets(client, steps, _totals(usage))
            _print(_by_size(rows, place) if sort == "size" else rows, steps, usage, everybody)
        client.on_trouble(note)
        if everybody and not all(line.complete for line in usage):
            note(STILL_COUNTING)
        if not (place or everybody):
            note_other_tenants(client)
        if explains:
            for line in chain(upload_lines(usage, place), () if place else table_lines(client)):
                write(line)


def _buckets(client: Client, steps: Steps, totals: dict[Below, Sum]) -> Iterator[Sum]:
    for bucket in client.buckets():
        place = Below(bucket.name, "")
        yield from [totals[place]] if place in totals else _below(client, place, 0, steps, bucket)


def _place(client: Client, place: Below, depth: int, steps: Steps, totals: dict[Below, Sum]) -> Iterable[Sum]:
    total = totals.get(place)
    if total is not None:
        if not depth:
            return [total]
        steps.say(
            f"{place} holds {size_text(total.size)} in {count_text(total.objects, 'object')}. Reading every key to count"
            " its folders; --depth 0 skips that."
        )
    return _below(client, place, depth, steps)


def _usage(client: Client) -> list[UsageInfo]:
    try:
        return client.usage()
    except AtollError:  # a listing gives the answer, or the better error
        return []


def _totals(lines: Sequence[UsageInfo]) -> dict[Below, Sum]:
    """The sums of large buckets, which need no listing. Empty for an access key that may see only part of a bucket."""
    if not any(line.kind == "tenant" for line in lines):
        return {}
    return {
        Below(line.name, ""): _total(line)
        for line in lines
        if None not in (line.old_bytes, line.old_objects, line.part_bytes)
        and line.complete
        and line.objects > MAX_LISTED
    }


def _total(bucket: UsageInfo) -> Sum:
    old_size, old = bucket.old_bytes or 0, bucket.old_objects or 0
    size = bucket.bytes - old_size - (bucket.part_bytes or 0)
    return Sum(f"{bucket.name}/", size, bucket.objects - old, old_size, old)


def _below(
    client: Client, place: Below, depth: int, steps: Steps, bucket: BucketInfo | None = None
) -> Iterator[Sum]:
    listing = _listing(client, place, bucket)
    for total in sums(_with_progress(listing, steps), place, depth):
        if place.prefix and not total.objects and not total.old_versions:
            raise NotFound(f"there is nothing below {place}")
        yield total


def _listing(
    client: Client, place: Below, bucket: BucketInfo | None
) -> Iterable[ObjectInfo | VersionInfo | Prefix]:
    """Old versions are left out for a caller who may not see them, such as the recipient of a share."""
    with suppress(Denied, NotFound):
        if (bucket or client.bucket(place.bucket)).versioning != "off":
            versions = iter(client.versions(place.bucket, place.prefix))
            return chain(list(islice(versions, 1)), versions)
    return client.list(place.bucket, place.prefix)


def sums(objects: Iterable[ObjectInfo | VersionInfo], place: Below, depth: int) -> Iterator[Sum]:
    """Yield the sum of each folder down to `depth`, after those of its subfolders, and the place's own sum last.
    The objects must come in the order of a listing.
    """
    path = [Sum(str(place))]
    for info in objects:
        name = f"{place.bucket}/{info.key}"
        while not name.startswith(path[-1].name):
            yield _pop_folder(path)
        while len(path) <= depth and (end := name.find("/", len(path[-1].name))) >= 0:
            path.append(Sum(name[: end + 1]))
        if isinstance(info, ObjectInfo) or info.latest:
            path[-1].add(Sum("", info.size, 1))
        else:
            path[-1].add(Sum("", 0, 0, info.size, 1))
    while path:
        yield _pop_folder(path)


def _pop_folder(path: list[Sum]) -> Sum:
    closed = path.pop()
    if path:
        path[-1].add(closed)
    return closed


def _with_progress(
    entries: Iterable[ObjectInfo | VersionInfo | Prefix], steps: Steps
) -> Iterator[ObjectInfo | VersionInfo]:
    new = 0
    for entry in entries:
        assert not isinstance(entry, Prefix)  # a listing without a delimiter has no prefixes
        if isinstance(entry, ObjectInfo) or not entry.marker:
            yield entry
        new += 1
        if new == PAGE:
            steps.advance(new)
            new = 0


def _by_size(rows: Iterable[Sum], place: Below | None) -> list[Sum]:
    """The largest first. The sum of `place` itself stays last, as it is without sorting."""
    advice = "give a lower --depth, or a folder"
    return ordered(rows, lambda row: (row.name != str(place), row.size), descending=True, advice=advice)


def _print(results: Iterable[Sum], steps: Steps, usage: Sequence[UsageInfo], with_tenants: bool) -> None:
    """Print each sum as soon as it is complete: there may be more folders than fit into memory."""
    buckets = {f"{line.name}/": line for line in usage if line.kind == "bucket"}
    records = Records(steps.write)
    for total in results:
        record, bucket = asdict(total), buckets.get(total.name)
        line = f"{size_text(total.size):>10}  {count_text(total.objects, 'object'):>15}  {clean(total.name)}"
        if bucket and with_tenants:
            record["tenant"] = bucket.tenant
            line += f"  (tenant {clean(bucket.tenant)})"
        if total.old_versions:
            line += f"  and {count_text(total.old_versions, 'old version')}, {size_text(total.old_size)}"
        if bucket and bucket.part_bytes:
            record["unfinished_size"] = bucket.part_bytes
        records.add(record, total.name, line)
    records.end()
