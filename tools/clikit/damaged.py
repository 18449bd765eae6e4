"""Reads a cluster's list of damaged objects."""

from collections.abc import Iterator
from typing import Any

from atoll.client.sync import Client


def each_damaged(client: Client) -> Iterator[dict[str, Any]]:
    """Pages are fetched as they are needed."""
    after: str | None = ""
    while after is not None:
        rows, after = client.damaged(after=after or None)
        yield from rows


def damaged_name(row: dict[str, Any]) -> str:
    return f"{row['bucket']}/{row['key']}" + (
        "" if row["version"] == "null" else f" (version {row['version']})"
    )
