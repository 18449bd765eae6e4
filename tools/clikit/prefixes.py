"""Places that a user opens to others. A bare `site` is refused, because as a prefix it would open `site-backup/`, too."""

from __future__ import annotations

from peer.client.sync import Client
from peer.errors import Denied, Invalid, NotFound


def is_bare(key: str) -> bool:
    return bool(key) and not key.endswith(("/", "*"))


def check_place(client: Client, bucket: str, key: str, *, with_bucket: bool = False) -> None:
    """Refuse a bare word, unless an object has exactly that name. `with_bucket`: the user has typed BUCKET/KEY."""
    if not is_bare(key):
        return
    try:
        client.stat(bucket, key)
    except (NotFound, Denied):
        typed = f"{bucket}/{key}" if with_bucket else key
        raise Invalid(
            f"no object {key!r} was found in {bucket}; write '{typed}/' for the folder, or '{typed}*' for all names that"
            " begin like that"
        ) from None
