"""`atoll versions` and `atoll restore`: list old versions of objects, and restore them."""

import shlex
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain, groupby, takewhile

import click

from atoll.client.model import Stored, VersionInfo
from atoll.client.sync import Client
from atoll.errors import Conflict, Denied, NotFound, UnknownOutcome
from tools.cli.data.copy import copy_each
from tools.cli.data.describing import of_version
from tools.cli.data.places import Below, below
from tools.clikit.audience import Audience
from tools.clikit.candidates import objects
from tools.clikit.common_options import confirms, connects, lists
from tools.clikit.output import Records, clean, count_text, size_text, time_text
from tools.clikit.parallel import terminable
from tools.clikit.progress import Steps
from tools.clikit.rules import excludes
from tools.clikit.session import confirm, connect, need_key, note

NULL = "null"
"""The id of the version that is stored while a bucket keeps no versions. A key has at most one."""
TRIES = 5
"""Attempts to restore an object if answers are lost."""


@click.command()
@click.argument("target", metavar="BUCKET/KEY", shell_complete=objects)
@click.option(
    "-r", "--recursive", is_flag=True, help="List the versions of everything below KEY/, or in the bucket."
)
@lists
@connects
def versions(target: str, recursive: bool) -> None:
    """List the versions of an object, newest first. `atoll get --version ID` fetches one, `atoll restore` restores it.

    A bucket keeps replaced and deleted objects as versions after `atoll bucket versioning BUCKET --enable`.
    """
    with connect() as client:
        if recursive:
            place = below(target)
            infos: Iterable[VersionInfo] = client.versions(place.bucket, place.prefix)
        else:
            infos = _of_object(client, *need_key(target))
        records = Records()
        for info in infos:
            records.add(info.to_json(), info.version, _line(info, recursive))
        records.end()


def _line(info: VersionInfo, with_key: bool) -> str:
    state = "renamed" if info.moved_to else "deleted" if info.marker else "current" if info.latest else ""
    size = "" if info.marker else size_text(info.size)
    line = f"{time_text(info.modified):20}  {size:>10}  {info.version:32}  {state:7}"
    if with_key:
        line += f"  {clean(info.key)}"
    if info.moved_to:
        return f"{line} to {clean('/'.join(info.moved_to))}"
    return line if with_key else line.rstrip()


def _of_object(client: Client, bucket: str, key: str) -> list[VersionInfo]:
    """All versions and delete markers of one object, newest first."""
    history = list(takewhile(lambda info: info.key == key, client.versions(bucket, key)))
    if not history:
        raise NotFound(
            f"{bucket}/{key}: there is no such object, and there are no versions of it"
            f"{_backup_advice(client, bucket, key)}",
            code="NoSuchKey",
        )
    return history


def _backup_advice(client: Client, bucket: str, key: str) -> str:
    """The end of a message about deleted files without versions: how a backup brings them back. "" if there is none."""
    command = f"atoll backup restore {shlex.quote(f'{bucket}/{key}')} --undelete --from"
    try:
        backups = client.backups()
    except Denied, NotFound:
        return f". If the cluster has a backup, an operator can bring back what was deleted: `{command} KIT`"
    for backup in backups:
        if not backup.raw["buckets"] or bucket in backup.raw["buckets"]:
            command += f" {shlex.quote(backup.to)}"
            needs_kit = backup.raw["recipient"] or "://" in backup.to
            how = (
                f"`{command} --identity KIT`, where KIT is your recovery kit" if needs_kit else f"`{command}`"
            )
            return f". To bring back what was deleted from the backup {backup.name}, run {how}"
    return ""


@click.command()
@excludes("--version", "--recursive")
@click.argument("target", metavar="BUCKET/KEY", shell_complete=objects)
@click.option(
    "-r", "--recursive", is_flag=True, help="All deleted objects below KEY/, or in the whole bucket."
)
@click.option(
    "--jobs", type=click.IntRange(1, 256), default=16, show_default=True, help="Objects in parallel."
)
@of_version("Restore this version")
@confirms
@lists
@connects
def restore(target: str, recursive: bool, jobs: int, version: str | None) -> int:
    """Restore a deleted object or an old version. The current version is kept as an old one, with one exception.

    While versioning is suspended, the restored object replaces the version "null" for good. You are asked first.

    A file's links and shares work again, and a folder's if you restore all of it with -r.

    \b
      atoll restore photos/a.jpg                  # it was deleted
      atoll restore photos/a.jpg --version ID     # as `atoll versions photos/a.jpg` lists them
      atoll restore -r photos/2026                # everything that was deleted there
    """
    with terminable(), connect() as client:
        if recursive:
            return _restore_tree(client, target, jobs)
        bucket, key = need_key(target)
        Audience(client, revives=True).stores(bucket, key)
        if version is None:
            newest, *older = _of_object(client, bucket, key)
            if not newest.marker:
                raise Conflict(
                    f"{target} is not deleted; give the --version to restore: `atoll versions {target}` lists them"
                )
            version = _newest_restorable([newest, *older])
            if version is None and newest.moved_to:
                raise Conflict(
                    f"{target} is not deleted, but was renamed to {'/'.join(newest.moved_to)}; move it back, or give the"
                    " --version of an older one"
                )
            if version is None:
                raise NotFound(
                    f"{target}: no version is left{_backup_advice(client, bucket, key)}", code="NoSuchVersion"
                )
            _guard_null(client, bucket, key, version)
            stored = _bring_back(client, bucket, key, version)
        else:
            _guard_null(client, bucket, key, version)
            stored = client.copy(bucket, key, bucket, key, version=version)
    records = Records()
    records.add(stored.to_json(), stored.key)
    records.end()
    note(clean(f"restored {target}, {size_text(stored.size)}"))
    return 0


def _suspension_text(client: Client, bucket: str) -> str:
    """The beginning of a question if versioning is suspended, or if the credentials may not read that; otherwise ""."""
    try:
        return "versioning is suspended, so" if client.bucket(bucket).versioning == "suspended" else ""
    except Denied:
        return "you may not read whether versioning is suspended; if it is,"


def _drops_null(versions: Iterable[VersionInfo], restored: str | None) -> bool:
    """Whether an object with these versions loses data if `restored` is restored while versioning is suspended."""
    stored = {info.version for info in versions if not info.marker}
    return NULL in stored and restored in stored and restored != NULL


def _guard_null(client: Client, bucket: str, key: str, version: str) -> None:
    if (why := _suspension_text(client, bucket)) and _drops_null(_of_object(client, bucket, key), version):
        confirm(clean(_null_question(why, bucket, f"{bucket}/{key}")))


def _guard_nulls(client: Client, place: Below) -> None:
    if why := _suspension_text(client, place.bucket):
        keys = groupby(client.versions(place.bucket, place.prefix), key=lambda info: info.key)
        histories = (list(history) for _, history in keys)
        if count := sum(
            history[0].marker and _drops_null(history, _newest_restorable(history)) for history in histories
        ):
            confirm(_null_question(why, place.bucket, count_text(count, "object")))


def _null_question(why: str, bucket: str, objects: str) -> str:
    return (
        f'{why} restoring drops the version "{NULL}" of {objects} for good; to keep it, first run'
        f" `atoll bucket versioning {bucket} --enable`. Go on?"
    )


def _newest_restorable(versions: Iterable[VersionInfo]) -> str | None:
    """Skip delete markers and files that only passed through, but stop at a rename. `versions` must be newest first."""
    is_passing = False
    for info in versions:
        if info.moved_to and not info.passed:
            break
        if not (info.marker or is_passing):
            return info.version
        is_passing = info.passed and not info.moved
    return None


def _need_versions(client: Client, place: Below) -> None:
    """Raise NotFound if the bucket keeps no versions, or the folder has none."""
    why = ""
    with suppress(Denied):
        if client.bucket(place.bucket).versioning == "off":
            why = f"{place.bucket} keeps no versions"
    if not why and place.prefix and not any(client.versions(place.bucket, place.prefix, page_limit=1)):
        why = f"{place}: there is no such folder, and there are no versions of it"
    if why:
        raise NotFound(why + _backup_advice(client, place.bucket, place.prefix), code="NoSuchVersion")


def _restore_tree(client: Client, target: str, jobs: int) -> int:
    place = below(target)
    _need_versions(client, place)
    _guard_nulls(client, place)

    def bring_back(job: tuple[str, str]) -> Stored:
        return _bring_back(client, place.bucket, *job)

    def deleted() -> Iterator[tuple[str, str]]:
        audience = Audience(client, steps.say, revives=True)
        for key, version in _deleted(client.versions(place.bucket, place.prefix)):
            audience.stores(place.bucket, key)
            yield key, version

    with Steps("restored") as steps:
        return copy_each(client, deleted(), bring_back, lambda job: job[0], steps, jobs)


def _bring_back(client: Client, bucket: str, key: str, version: str) -> Stored:
    """Restore a deleted object by copying `version` to its key. Raises Conflict if the first try finds the key in use.

    The copy requires a free key, so at most one try succeeds. After a lost answer this returns the object that now has
    the key, even if another client stored it.
    """
    for tries_left in reversed(range(TRIES)):
        try:
            return client.copy(bucket, key, bucket, key, version=version, if_none_match="*")
        except UnknownOutcome:
            if not tries_left:
                raise
        except Conflict:
            if tries_left == TRIES - 1:
                raise
        with suppress(NotFound):
            info = client.stat(bucket, key)
            return Stored(bucket, key, info.size, info.etag, info.version)
    raise UnknownOutcome("it may have been restored, but another client has deleted it again")


def _deleted(versions: Iterable[VersionInfo]) -> Iterator[tuple[str, str]]:
    """Yield (key, version to restore) for each deleted key. `versions` must be ordered by key, then newest first."""
    for key, history in groupby(versions, key=lambda info: info.key):
        newest = next(older := iter(history))
        if newest.marker and (version := _newest_restorable(chain([newest], older))) is not None:
            yield key, version
