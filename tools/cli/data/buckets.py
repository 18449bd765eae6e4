"""`atoll mb`, `rb` and `ls`."""

import shlex
import sys
from collections.abc import Iterable, Iterator
from datetime import datetime
from itertools import islice
from typing import Any

import click

from atoll.client.model import BucketInfo, ObjectInfo, Prefix, UsageInfo, name_of, parse_time
from atoll.client.sync import Client
from atoll.errors import AtollError, Conflict
from tools.cli.data.earlier import Earlier, at_time
from tools.cli.data.other_tenants import note_other_tenants, of_all_tenants, who_am_i
from tools.clikit.candidates import buckets, objects
from tools.clikit.common_options import connects, current, lists
from tools.clikit.exits import PARTLY
from tools.clikit.habits import NO_WILDCARDS
from tools.clikit.limits import limits_text
from tools.clikit.output import Column, Prose, Row, clean, emit, emit_one, shown, size_text, time_text, write
from tools.clikit.rules import Case, excludes, needs, output
from tools.clikit.session import BucketName, connect, note, split_target, tenant_of

_A_BUCKET = Case("a bucket", lambda given: given["target"])
STILL_COUNTING = "some peers are still counting after a start; ask again in a moment"


@click.command()
@excludes("--key", output("name"))
@click.argument("bucket", type=BucketName())
@click.option(
    "--key",
    "with_key",
    is_flag=True,
    envvar="ATOLL_MB_KEY",  # scripts use ATOLL_KEY for other things
    help="Also create an access key for this bucket alone, and print what an S3 client needs.",
)
@click.option(
    "--shards",
    type=click.IntRange(1, 1024),
    help="Divide the bucket's index into this many shards; cannot be changed later.  [64]",
)
@lists
@connects
def mb(bucket: str, with_key: bool, shards: int | None) -> None:
    """Create a bucket, and with --key an access key for an application. It is no error if you have that bucket already.

    The key may read and write in this bucket alone, and its secret is shown only now. Each run makes a further key, and
    revokes none. If you are an operator, the key belongs to a new user BUCKET-app, so it outlives your own keys.

    \b
      atoll mb photos
      atoll mb wiki --key
      atoll mb shop --key -o json > shop.json
    """
    if with_key:
        from tools.cli.data.bucket_key import make_with_key  # imported here: `ls` does not need it

        return make_with_key(bucket, shards)
    with connect() as client:
        try:
            new = client.create_bucket(bucket, shards=shards)
        except Conflict as error:
            if error.code == "BucketAlreadyExists" and (tenant := tenant_of(client, bucket)):
                words = f"bucket {bucket!r} belongs to tenant {tenant}; choose another name"
                raise Conflict(words, code=error.code) from None
            raise
    if current().output != "table":
        emit_one({"bucket": bucket, "new": new}, bucket, [])
    note(f"bucket {bucket} made" if new else f"bucket {bucket} is yours already; nothing was changed")


@click.command()
@click.argument("bucket", type=BucketName(), shell_complete=buckets)
@connects
def rb(bucket: str) -> None:
    """Remove an empty bucket. Old versions and delete markers count as content. Unfinished uploads are discarded."""
    with connect() as client:
        client.delete_bucket(bucket)
        note(f"bucket {bucket} removed")
        if keys := _keys_that_name(client, bucket):
            note(
                clean(
                    f"these keys will open a new bucket of that name: {' '.join(keys)}; `atoll key revoke KEY` ends one"
                )
            )


def _keys_that_name(client: Client, bucket: str) -> list[str]:
    """The access keys with a grant for the bucket, as far as the sender may list them."""
    try:
        keys = client.access_keys(everybody=bool(client._run_steps(who_am_i()).get("operator")))
    except AtollError:
        return []
    return [key.access_key for key in keys if any(grant.bucket == bucket for grant in key.grants or ())]


@click.command()
@needs("--recursive", _A_BUCKET)
@needs("--at", _A_BUCKET)
@click.argument("target", metavar="[BUCKET[/PREFIX]]", required=False, shell_complete=objects)
@click.option("-r", "--recursive", is_flag=True, help="List every key, not only one level of folders.")
@click.option("--limit", type=click.IntRange(min=1), help="List at most this many entries.")
@click.option(
    "--after",
    metavar="KEY",
    help="Start after this name as it is listed: a whole key without its bucket (docs/a.txt), or a bucket.",
)
@at_time
@of_all_tenants
@lists
@connects
def ls(
    target: str | None,
    recursive: bool,
    limit: int | None,
    after: str | None,
    at: datetime | None,
    everybody: bool,
) -> int:
    """List buckets, or the objects and folders whose keys begin with PREFIX. Objects inside those folders need -r.

    The OBJECTS and SIZE of a bucket include its old versions. To select or sort objects, use `atoll find`.
    """
    with connect() as client:
        if not target:
            _list_buckets(client, after, limit, everybody)
            return 0
        bucket, prefix = split_target(target)
        return _list_objects(client, bucket, prefix, None if recursive else "/", after, limit, at)


def _list_buckets(client: Client, after: str | None, limit: int | None, everybody: bool) -> None:
    infos = [bucket for bucket in client.buckets(everybody=everybody) if after is None or bucket.name > after]
    usage = _usage_by_bucket(client, everybody) if infos and current().output != "name" else {}

    def record(info: BucketInfo) -> Row:
        row = info.to_json() | {"objects": None, "size": None}
        if held := usage.get(info.name):
            row.update(objects=held.objects, size=held.bytes)
        if everybody:
            row["tenant"] = info.tenant
        return row

    columns = [
        Column("CREATED", lambda row: time_text(parse_time(row["created"]))),
        Column("OBJECTS", lambda row: "-" if row["objects"] is None else f"{row['objects']:,}", right=True),
        Column("SIZE", lambda row: "-" if row["size"] is None else size_text(row["size"]), right=True),
        Column("VERSIONING", lambda row: row["versioning"]),
        *([Column("TENANT", lambda row: row["tenant"] or "-")] if everybody else []),
        Column("NAME", lambda row: row["name"]),
    ]
    emit(map(record, infos[:limit]), columns, lambda row: str(row["name"]))
    if limit is not None and len(infos) > limit:
        _note_more(infos[limit - 1].name)
    if not all(held.complete for held in usage.values()):
        note(STILL_COUNTING)
    if not everybody:
        note_other_tenants(client)


def _usage_by_bucket(client: Client, everybody: bool) -> dict[str, UsageInfo]:
    try:
        return {held.name: held for held in client.usage(everybody=everybody) if held.kind == "bucket"}
    except AtollError:  # the names are worth listing without it
        return {}


def _list_objects(
    client: Client,
    bucket: str,
    prefix: str,
    delimiter: str | None,
    after: str | None,
    limit: int | None,
    at: datetime | None,
) -> int:
    """Print a listing and return the exit code. One more than `limit` is requested, to learn whether more follow."""
    page_limit = limit + 1 if limit is not None and limit < 1000 else None
    earlier = None if at is None else Earlier(client, bucket, at)
    if earlier is None:
        entries = client.list(bucket, prefix, delimiter=delimiter, after=after, page_limit=page_limit)
    else:
        entries = earlier.entries(prefix, delimiter, after, page_limit)
    last = ""

    def wanted() -> Iterator[ObjectInfo | Prefix]:
        nonlocal last
        for entry in islice(entries, limit and min(limit, sys.maxsize)):
            last = name_of(entry)
            yield entry

    print_entries(wanted())
    if "*" in prefix and not last:
        note(NO_WILDCARDS)
    if next(entries, None) is not None:
        _note_more(last)
    return PARTLY if earlier and earlier.missing else 0


def _note_more(last: str) -> None:
    sys.stdout.flush()
    note(clean(f"more follow; go on with --after {shlex.quote(last)}"))


def print_entries(entries: Iterable[ObjectInfo | Prefix]) -> None:
    """Print each entry as it arrives: a listing may be larger than memory."""
    form = current().output
    if form in ("json", "jsonl"):
        emit((entry.to_json() for entry in entries), [], str)
    else:
        for entry in entries:
            write(shown(name_of(entry)) if form == "name" else _line(entry))


def _line(entry: ObjectInfo | Prefix) -> str:
    if isinstance(entry, Prefix):
        return f"{'':20}  {'':>10}  {clean(entry.prefix)}"
    return f"{time_text(entry.modified):20}  {size_text(entry.size):>10}  {clean(entry.key)}"


def describe_bucket(client: Client, name: str) -> tuple[dict[str, Any], list[tuple[str, str]]]:
    """A bucket's JSON record, and (title, text) pairs for people, which omit versioning and object lock."""
    info = client.bucket(name)
    lines = [("bucket", info.name), ("created", time_text(info.created)), ("shards", str(info.shards))]
    if info.title:
        lines.insert(1, ("title", Prose(info.title)))
    if info.tenant:
        lines.append(("tenant", info.tenant))
    if info.max_bytes or info.max_objects:
        lines.append(("limits", limits_text(info.max_bytes, info.max_objects)))
    lines.append(("encrypted", "yes" if info.encrypted else "no"))
    if info.compressed:
        lines.append(("compressed", "yes"))
    return info.to_json(), lines
