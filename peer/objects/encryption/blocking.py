"""A bucket can refuse new objects under keys of clients (SSE-C). Those that it holds stay readable."""

from __future__ import annotations

from typing import Final

from peer.errors import Denied
from peer.objects.heads import Bucket

BLOCKED: Final = "sse-c blocked"
"""The optional field of a bucket: a boolean."""


def refuse_if_blocked(bucket: Bucket) -> None:
    """Raise Denied if the bucket takes no new objects under keys of clients."""
    if (bucket.more or {}).get(BLOCKED):
        raise Denied(
            f"bucket {bucket.name!r} blocks new objects that are encrypted with a key of the client (SSE-C); store this"
            f" one without such a key, or end the block with `atoll bucket setting {bucket.name} sse-c --remove`"
        )
