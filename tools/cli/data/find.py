"""`atoll find`: selects objects by name, size and age, and sorts them. It reads the whole listing to do so."""

import sys
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from datetime import datetime
from itertools import islice
from operator import attrgetter
from typing import Any

import click
from click.core import ParameterSource

from atoll.client.model import ObjectInfo
from atoll.client.sync import Client
from atoll.errors import NotFound
from tools.cli.data.buckets import print_entries
from tools.cli.data.du import PAGE
from tools.cli.data.ordering import MAX_SORTED, ordered
from tools.cli.data.places import Below, below
from tools.cli.data.sync_patterns import has_name
from tools.clikit.candidates import objects
from tools.clikit.common_options import connects, lists
from tools.clikit.config_file import ONLY_AS_FLAG
from tools.clikit.limits import ObjectSize
from tools.clikit.moments import PastTime
from tools.clikit.parallel import terminable
from tools.clikit.progress import Steps
from tools.clikit.session import connect

_FIELDS = {"name": "key", "size": "size", "time": "modified"}
"""The field of an object for each value of --sort."""


@dataclass(frozen=True, slots=True)
class Selection:
    """The conditions that an object must meet. None and no patterns admit all objects."""

    patterns: tuple[str, ...]
    larger: int | None
    smaller: int | None
    older_than: datetime | None
    newer_than: datetime | None

    def check(self) -> None:
        """Raise UsageError for a condition that no object can meet, as an empty result would hide the mistake."""
        for pattern in self.patterns:
            if not pattern or pattern.endswith("/"):
                raise click.UsageError(
                    f"--name {pattern!r} names no object; for all that is in a folder, write '**/FOLDER/**'"
                )
        if self.smaller == 0:
            raise click.UsageError("no object can match; for empty objects, write --smaller 1")
        if self.larger is not None and self.smaller is not None and self.larger + 1 >= self.smaller:
            raise click.UsageError("no object can match; no size lies between --larger and --smaller")
        if self.older_than and self.newer_than and self.newer_than >= self.older_than:
            raise click.UsageError(
                "no object can match; --newer-than needs an earlier time than --older-than"
            )

    def admits(self, info: ObjectInfo) -> bool:
        return (
            (self.larger is None or info.size > self.larger)
            and (self.smaller is None or info.size < self.smaller)
            and (self.older_than is None or info.modified < self.older_than)
            and (self.newer_than is None or info.modified > self.newer_than)
            and (not self.patterns or has_name(self.patterns, info.key))
        )


class _OnlyAsFlag(click.Option):
    """Ignores the environment and config files, where `name` names a peer and `limit` may be a bandwidth."""

    def process_value(self, ctx: click.Context, value: Any) -> Any:
        if ctx.get_parameter_source(str(self.name)) is ParameterSource.COMMANDLINE:
            return super().process_value(ctx, value)
        return () if self.multiple else None


@click.command(epilog=f"Without --limit, at most {MAX_SORTED:,} matches can be sorted.")
@click.argument("target", metavar="BUCKET[/FOLDER]", shell_complete=objects)
@click.option(
    "--name",
    "patterns",
    metavar="PATTERN",
    multiple=True,
    cls=_OnlyAsFlag,
    help="The object's own name, as in '*.jpg'; with a slash its whole key, as in 'logs/**/*.gz'. Case matters. Repeat it"
    f" for alternatives. {ONLY_AS_FLAG}",
)
@click.option("--larger", type=ObjectSize(), help="Larger than this, as in 100MB.")
@click.option("--smaller", type=ObjectSize(), help="Smaller than this; 1 finds empty objects.")
@click.option("--older-than", type=PastTime(), help="Stored before this: 30d, yesterday, 2026-12-24 (local).")
@click.option("--newer-than", type=PastTime(), help="Stored after this.")
@click.option(
    "--sort",
    type=click.Choice(list(_FIELDS)),
    default="name",
    show_default=True,
    help="size: the largest first; time: the newest first.",
)
@click.option("--reverse", is_flag=True, help="Sort the other way round.")
@click.option(
    "--limit",
    type=click.IntRange(min=1),
    metavar="N",
    cls=_OnlyAsFlag,
    help=f"Show only the first N matches. {ONLY_AS_FLAG}",
)
@lists
@connects
def find(
    target: str, patterns: tuple[str, ...], larger: int | None, smaller: int | None,
    older_than: datetime | None, newer_than: datetime | None, sort: str, reverse: bool, limit: int | None,
) -> None:  # fmt: skip
    """Find the objects in a bucket or folder, at any depth, that meet all the conditions.

    \b
      atoll find demo --sort size --limit 10            # the largest ten
      atoll find demo --name '*.log' --older-than 30d

    An object's time is the one that `atoll ls` shows: when it was stored, not when its file was last changed. Old versions
    are left out. It is no error if nothing matches.
    """
    place, selection = below(target), Selection(patterns, larger, smaller, older_than, newer_than)
    selection.check()
    with terminable(), connect() as client:
        found: Iterable[ObjectInfo]
        if sort == "name" and not reverse:  # the listing has this order, so matches appear as they are found
            listing = _listing(client, place, after_page=sys.stdout.flush)
            found = islice(filter(selection.admits, listing), limit and min(limit, sys.maxsize))
        else:
            with Steps("searched") as steps:
                client.on_trouble(steps.say)
                listing = _listing(client, place, after_page=lambda: steps.advance(PAGE))
                found = _sorted(filter(selection.admits, listing), sort, reverse, limit)
        print_entries(found)


def _listing(client: Client, place: Below, after_page: Callable[[], None]) -> Iterator[ObjectInfo]:
    count = 0
    for count, info in enumerate(client.list(place.bucket, place.prefix), 1):
        yield info
        if count % PAGE == 0:
            after_page()
    if place.prefix and not count:
        raise NotFound(f"there is nothing below {place}")


def _sorted(matches: Iterable[ObjectInfo], sort: str, reverse: bool, limit: int | None) -> list[ObjectInfo]:
    descending = reverse if sort == "name" else not reverse
    advice = f"give a --limit of at most {MAX_SORTED}, or select fewer objects"
    return ordered(matches, attrgetter(_FIELDS[sort]), descending=descending, limit=limit, advice=advice)
