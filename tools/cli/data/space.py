"""What `atoll du` adds in a terminal: unfinished uploads, and the table of where the cluster's space went."""

import shutil
import textwrap
from collections.abc import Iterator, Sequence

from atoll.client.model import UsageInfo
from atoll.client.sync import Client
from atoll.errors import AtollError, Denied
from tools.cli.data.places import Below
from tools.clikit.output import clean, size_text

MIN_HINT_WIDTH = 40


def upload_lines(usage: Sequence[UsageInfo], place: Below | None) -> Iterator[str]:
    """A line for each bucket with unfinished uploads; with `place`, only for its bucket."""
    for bucket in usage:
        if bucket.part_bytes and (place is None or place.bucket == bucket.name):
            size = f"{'' if bucket.complete else 'at least '}{size_text(bucket.part_bytes)}"
            yield clean(
                f"{size:>10}  in unfinished uploads; see `atoll uploads {bucket.name}`, which has --abort"
            )


def table_lines(client: Client) -> Iterator[str]:
    """The table of the cluster's space. Empty if the caller may not see the cluster."""
    try:
        space = client.cluster().raw["space"]
    except Denied:
        return
    except AtollError as error:
        space = {"rows": [], "caveat": f"Not known: {error}"}
    yield ""
    yield "Where the space went, for all tenants and disks"
    if space["caveat"]:
        yield clean(space["caveat"])
    if rows := space["rows"]:
        title_width = max(len(row["title"]) for row in rows)
        for row in [*rows, {"bytes": space["total_bytes"], "title": "Total", "hint": "Size in df."}]:
            size = ("-" if row["bytes"] < 0 else "") + size_text(abs(row["bytes"]))
            yield from _with_hint(f"{size:>11}  {clean(row['title']):<{title_width}}  ", clean(row["hint"]))


def _with_hint(start: str, hint: str) -> Iterator[str]:
    """Wraps the hint beside `start`, but never within a command, so that it can be copied."""
    parts = [part.replace(" ", "\0") if at % 2 else part for at, part in enumerate(hint.split("`"))]
    width = max(MIN_HINT_WIDTH, shutil.get_terminal_size().columns - len(start))
    for line in textwrap.wrap("`".join(parts), width, break_long_words=False, break_on_hyphens=False):
        yield start + line.replace("\0", " ")
        start = " " * len(start)
