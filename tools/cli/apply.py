"""Makes a cluster have the buckets that a file or ATOLL_BUCKETS names."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

from peer.client.sync import Client
from peer.errors import Invalid
from peer.objects.names import check_bucket_name


class Wishes(NamedTuple):
    """What a cluster is to have."""

    buckets: tuple[str, ...]


def wishes(file: Path | None, buckets: str) -> Wishes | None:
    """Read and check the file of `serve --apply` and the names in ATOLL_BUCKETS; None if there is neither."""
    if file is not None:
        raise Invalid(f"{file} cannot be applied by this version; name the buckets in ATOLL_BUCKETS")
    names = tuple(buckets.replace(",", " ").split())
    for name in names:
        try:
            check_bucket_name(name)
        except Invalid as problem:
            raise Invalid(f"ATOLL_BUCKETS: {problem}") from None
    return Wishes(names) if names else None


def apply_at_start(wishes: Wishes, client: Client) -> None:
    """Create what is missing."""
    for name in wishes.buckets:
        client.create_bucket(name)
