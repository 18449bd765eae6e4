"""`atoll backup ls` and `get`: read a backup without a cluster."""

import sys
from contextlib import nullcontext
from datetime import datetime
from pathlib import Path
from typing import Any

import click

from atoll.client.content.files import open_stream, through_links
from tools.cli.backup.restore import from_options, opened, reads_target, utf8_name
from tools.cli.data.describing import keeping_links
from tools.cli.data.get import explain_broken_pipe, path_for
from tools.clikit.common_options import lists
from tools.clikit.moments import PastTime
from tools.clikit.rules import Case, excludes, needs
from tools.clikit.session import split_target

_AT = click.option("--at", type=PastTime(), help="The state of this time, not the newest.")


@click.command()
@needs("--recursive", Case("BUCKET", lambda given: given["wanted"]))
@click.argument("wanted", metavar="[BUCKET[/FOLDER or KEY]]", required=False)
@reads_target(required=True)
@_AT
@click.option("-r", "--recursive", is_flag=True, help="List every key below FOLDER, unsorted.")
@lists
def ls(wanted: str | None, at: datetime | None, recursive: bool, **target: Any) -> int:
    """List what a backup holds: its buckets, a folder, or the versions of a file. You need no cluster.

    What was deleted is listed, too, with the time of its deletion. The exit code is 7 if the listing may be incomplete.
    To see which backups a cluster has, use `atoll backup list`.

    \b
      atoll backup ls photos/2026/ --from /mnt/usb/atoll --identity backup.key
    """
    from tools.restoring.offline.browsing import ListCommand

    named = _split(wanted, recursive) if wanted else None
    with opened(**target, named=named, at=at, files=recursive) as (source, identities):
        work = ListCommand(source, identities, at)
        return work.list_objects(*named, recursive=recursive) if named else work.list_buckets()


@click.command()
@excludes("--version", "--recursive", "--at")
@click.argument("wanted", metavar="BUCKET[/FOLDER or KEY]")
@click.argument("path", required=False)
@reads_target(required=True)
@_AT
@click.option(
    "-r", "--recursive", is_flag=True, help="Take the name for a folder, even if a file has it, too."
)
@click.option("--version", metavar="ID", help="This version of a file, as `atoll backup ls` shows it.")
@keeping_links
@lists
def get(
    wanted: str, path: str | None, at: datetime | None, recursive: bool, version: str | None, links: str | None,
    **target: Any,
) -> int:  # fmt: skip
    """Write a file or folder from a backup to PATH; `-` is stdout. You need no cluster.

    As with `atoll get`, each file is verified before it replaces one, and gets its modification time. Nothing is written
    outside PATH. The exit code is 7 if a file was left out, or may be missing from the backup. Run it again to continue a
    folder: files that have the right contents already are not fetched.

    \b
      atoll backup get photos/2026/ ./2026 --from /mnt/usb/atoll --identity backup.key
    """
    from tools.restoring.offline.fetching import GetCommand

    with opened(**target, named=_split(wanted, recursive), at=at) as (source, identities):
        work = GetCommand(source, identities, at)
        scope = work.resolve(*_split(wanted, recursive), version)
        if scope.folder:
            if not path or path == "-":
                raise click.UsageError("this is a folder; give the local folder to write to as PATH")
            return work.get_folder(scope, Path(path), from_options(source, **target), keeps_links=bool(links))
        with explain_broken_pipe(wanted):
            if path == "-":
                return work.get_file(scope, sys.stdout.buffer)
            file = path_for(scope.name, path)
            with open_stream(file) or nullcontext() as stream:
                return work.get_file(scope, stream or through_links(file))


def _split(wanted: str, is_folder: bool) -> tuple[str, str]:
    bucket, name = split_target(utf8_name(wanted))
    return bucket, name.removesuffix("/") + "/" if name and is_folder else name
