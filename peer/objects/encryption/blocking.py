"""A bucket can refuse new SSE-C objects. Existing ones stay readable."""

from typing import Final

from atoll.errors import Denied
from peer.objects.heads import Bucket

BLOCKED: Final = "sse-c blocked"
"""The optional field of a bucket: a boolean."""


def refuse_if_blocked(bucket: Bucket) -> None:
    if (bucket.more or {}).get(BLOCKED):
        raise Denied(
            f"bucket {bucket.name!r} blocks new objects that are encrypted with SSE-C; store this"
            f" one without SSE-C, or end the block with `atoll bucket setting {bucket.name} sse-c --remove`"
        )
