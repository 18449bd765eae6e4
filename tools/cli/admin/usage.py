"""`atoll usage`: how much the user's tenant, the user and the buckets store, compared with their limits."""

from functools import partial

import click

from tools.clikit.common_options import connects, lists
from tools.clikit.output import Column, Row, emit, is_for_people, size_text
from tools.clikit.session import connect, note


@click.command()
@click.option("--all", "everybody", is_flag=True, help="Show all tenants; for operators.")
@lists
@connects
def usage(everybody: bool) -> None:
    """Show how much you, your tenant and its buckets store, and the limits.

    This includes old versions and the parts of unfinished uploads. To count the objects below a prefix, use `atoll du`.
    With an access key that is limited to some buckets, only those buckets are shown. SAVED is what compression
    saves of a bucket's SIZE. In a terminal, OLD and UNFINISHED are the old versions and unfinished uploads in it.
    """
    with connect() as client:
        infos = client.usage(everybody=everybody)
    columns = [
        Column("WHAT", lambda row: row["kind"]),
        Column("NAME", lambda row: row["name"]),
        *([Column("TENANT", lambda row: row["tenant"])] if everybody else []),
        Column("SIZE", lambda row: size_text(row["bytes"]), right=True),
        Column(
            "LIMIT",
            lambda row: "-" if row["max_bytes"] is None else size_text(row["max_bytes"]),
            right=True,
        ),
        Column("OBJECTS", lambda row: f"{row['objects']:,}", right=True),
        Column(
            "LIMIT", lambda row: "-" if row["max_objects"] is None else f"{row['max_objects']:,}", right=True
        ),
        Column("USED", _used, right=True),
    ]
    details = {"OLD": "old_bytes", "UNFINISHED": "part_bytes"} if is_for_people() else {}
    for title, field in {"SAVED": "saved_bytes", **details}.items():
        if any(getattr(info, field) for info in infos):
            columns.append(Column(title, partial(_size, field), right=True))
    added = ("used", "old_bytes", "part_bytes")
    rows = (info.to_json() | {field: getattr(info, field) for field in added} for info in infos)
    emit(rows, columns, lambda row: str(row["name"]))
    if not all(info.complete for info in infos):
        note("some peers are still counting after a start; ask again in a moment")


def _size(field: str, row: Row) -> str:
    return size_text(row[field]) if row.get(field) else "-"


def _used(row: Row) -> str:
    """The percentage used of the limit on bytes or on objects, whichever is higher."""
    return "-" if row["used"] is None else f"{100 * row['used']:.0f} %"
