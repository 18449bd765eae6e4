"""Reads a cluster's list of damaged objects."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from peer.client.sync import Client
from peer.errors import AtollError, Invalid


def each_damaged(client: Client) -> Iterator[dict[str, Any]]:
    """Pages are fetched as they are needed."""
    after: str | None = ""
    while after is not None:
        try:
            rows, after = client.damaged(after=after or None)
        except Invalid as error:
            if error.code == "NoSuchPath":
                raise AtollError(
                    "this peer's version keeps no list of damaged objects; upgrade all peers"
                ) from None
            raise
        yield from rows


def damaged_name(row: dict[str, Any]) -> str:
    return f"{row['bucket']}/{row['key']}" + (
        "" if row["version"] == "null" else f" (version {row['version']})"
    )
