"""`atoll cat`, `stat` and `rm`."""

import sys
from dataclasses import replace

import click

from atoll.client.model import ObjectInfo
from atoll.client.sync import Client
from atoll.errors import AtollError, NotFound
from tools.cli.data.buckets import describe_bucket
from tools.cli.data.describing import of_version
from tools.cli.data.removals import Removals
from tools.cli.root import tell
from tools.clikit.candidates import objects
from tools.clikit.common_options import confirms, connects, lists
from tools.clikit.exits import PARTLY, OfOtherTenant
from tools.clikit.habits import NO_WILDCARDS
from tools.clikit.output import emit_one, size_text, time_text
from tools.clikit.rules import Case, excludes, needs
from tools.clikit.session import connect, explain_folder, need_key, note, split_target

_AN_OBJECT = Case("a key", lambda given: split_target(given["target"])[1])
_SEVERAL = Case("several objects", lambda given: len(given["targets"]) > 1)


@click.command()
@excludes("--version", _SEVERAL)
@click.argument("targets", metavar="BUCKET/KEY...", nargs=-1, required=True, shell_complete=objects)
@of_version("This version")
@connects
def cat(targets: tuple[str, ...], version: str | None) -> None:
    """Write objects to stdout, one after the other. Each is verified only at its end, so check the exit code.

    The command stops at the first error. Objects that were uploaded in parts through S3 may not be verifiable, and are
    written anyway.
    """
    names = [need_key(target) for target in targets]
    with connect() as client:
        for bucket, key in names:
            sys.stdout.flush()
            client.get(bucket, key, prefer_owner=True, version=version).write_to(sys.stdout.buffer)
            sys.stdout.buffer.flush()


@click.command()
@needs("--version", _AN_OBJECT)
@click.argument("target", metavar="BUCKET[/KEY]", shell_complete=objects)
@of_version("This version")
@lists
@connects
def stat(target: str, version: str | None) -> None:
    """Show the size, type, metadata and tags of an object, or the details of a bucket."""
    bucket, key = split_target(target)
    with connect() as client:
        if not key:
            row, lines = describe_bucket(client, bucket)
            emit_one(row, bucket, lines)
            return
        info = _stat(client, bucket, key, version)
    emit_one({"bucket": bucket} | info.to_json(), key, _lines(info))


def _stat(client: Client, bucket: str, key: str, version: str | None = None) -> ObjectInfo:
    """The answer to a HEAD does not say whether the bucket, the key or the version is missing, so this finds out."""
    try:
        return client.stat(bucket, key, version=version)
    except NotFound:
        if tenant := client.bucket(bucket).tenant:  # an operator can describe the buckets of all tenants
            try:
                client.tags(bucket, key, version=version)
            except AtollError as error:
                if error.code == "NoSuchBucket":
                    raise OfOtherTenant(bucket, tenant) from None
        if version is not None:
            raise NotFound(f"{bucket}/{key} has no version {version!r}", code="NoSuchVersion") from None
        raise NotFound(f"bucket {bucket!r} has no object {key!r}", code="NoSuchKey") from None


def _require(client: Client, bucket: str, key: str, version: str | None) -> None:
    """Raise NotFound unless the object or version exists. A delete marker exists, although a HEAD of it fails."""
    try:
        with explain_folder(client, bucket, key):
            _stat(client, bucket, key, version)
    except AtollError as error:
        if version is None or error.code != "MethodNotAllowed":
            raise


def _lines(info: ObjectInfo) -> list[tuple[str, str]]:
    return [
        ("bucket", info.bucket),
        ("key", info.key),
        ("size", f"{info.size} ({size_text(info.size)})" if info.size >= 1024 else f"{info.size} B"),
        ("etag", info.etag),
        ("modified", time_text(info.modified)),
        ("type", info.content_type),
        *([("storage class", info.storage_class)] if info.storage_class else []),
        *([("encrypted", "SSE-C: only S3 clients with its key can read it")] if info.needs_key else []),
        *([("version", info.version)] if info.version else []),
        *((name.replace("_", "-"), value) for name, value in info.described.items()),
        *((f"meta {name}", value) for name, value in sorted(info.metadata.items())),
        *((f"tag {name}", value) for name, value in info.tags.items()),
    ]


@click.command()
@excludes("--version", "--recursive", _SEVERAL)
@needs("--versions", "--recursive")
@click.argument("targets", metavar="BUCKET/KEY...", nargs=-1, required=True, shell_complete=objects)
@click.option("-r", "--recursive", is_flag=True, help="Everything below KEY/, or the whole bucket's content.")
@click.option(
    "--versions",
    is_flag=True,
    help="With -r: also old versions and delete markers, including those under a renamed object's former names outside "
    "KEY/. They cannot be restored.",
)
@click.option("-f", "--force", is_flag=True, help="Do not fail if a key does not exist.")
@click.option(
    "--jobs", type=click.IntRange(1, 256), default=8, show_default=True, help="Requests in parallel."
)
@of_version("Permanently remove this version")
@confirms
@lists
@connects
def rm(
    targets: tuple[str, ...], recursive: bool, versions: bool, force: bool, jobs: int, version: str | None
) -> int:
    """Remove objects. If the bucket's versioning is enabled they can be restored, unless you give --version or
    --versions.

    The links and shares of an object end with it.
    """
    with Removals() as removals:
        if recursive:
            from tools.cli.data.remove_tree import remove_tree

            removals.exit_code = remove_tree(targets, jobs, force, versions, removals)
        else:
            removals.exit_code = _remove_each(targets, force, version, removals)
    return removals.exit_code


def _remove_each(targets: tuple[str, ...], force: bool, version: str | None, removals: Removals) -> int:
    names = [need_key(target) for target in targets]
    done, code = 0, 0
    with connect() as client:
        for bucket, key in names:
            try:
                if not force:
                    # Deleting a missing object succeeds, so check first whether it exists.
                    _require(client, bucket, key, version)
                elif "*" in key:
                    note(NO_WILDCARDS)
                deleted = client.delete(bucket, key, version=version)
                removals.add(deleted if force else replace(deleted, existed=True))
                done += 1
            except AtollError as problem:
                code = tell(problem)
    return code and (PARTLY if done else code)
