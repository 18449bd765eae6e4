"""The rows that `atoll backup ls` lists, and how they are printed."""

from collections.abc import Generator, Iterable
from typing import Literal, NamedTuple

from atoll.client.model import parse_time
from tools.clikit import common_options
from tools.clikit.output import Records, clean, size_text, time_text
from tools.restoring.formatting import exact_time

RowState = Literal["current", "damaged", "deleted", "old", "unknown"]
Rows = Generator["Row"]


class Row(NamedTuple):
    """One line of a listing: a bucket, a folder (with a final slash), an object or a version."""

    key: str
    state: RowState
    time_us: int = 0
    """When it was stored or deleted."""
    version: str = ""
    size: int | None = None
    needs_key: bool = False
    """Whether it is encrypted with a key that only its client has (SSE-C)."""

    def line(self, *, by_version: bool) -> str:
        time = time_text(parse_time(exact_time(self.time_us))) if self.time_us else ""
        size = "" if self.size is None else size_text(self.size)
        state = "" if self.state == "current" and not by_version else self.state
        name = (self.version if by_version else self.key) + ("  (SSE-C)" if self.needs_key else "")
        return clean(f"{time:20}  {size:>10}  {state:7}  {name}")


def print_rows(bucket: str, rows: Iterable[Row], *, by_version: bool = False) -> None:
    """Print the rows as text, JSON or bare names, as the user has chosen with -o.

    `bucket` is empty if the rows are buckets. With `by_version`, they are the versions of one key, named by their ids."""
    with Records() as output:
        for row in rows:
            fields: dict[str, object] = {"bucket": bucket or row.key, "state": row.state}
            fields["time"] = exact_time(row.time_us) if row.time_us else None
            if row.version or by_version:
                fields |= {
                    "key": row.key,
                    "version": row.version or None,
                    "size": row.size,
                    "needs_key": row.needs_key,
                }
            elif bucket:
                fields["prefix"] = row.key
            name = row.version if by_version else row.key  # a deletion without a marker has no version id
            prints_only_names = common_options.current().output == "name"
            if name or not prints_only_names:
                output.add(fields, name, row.line(by_version=by_version))
