"""Places that a user opens to others. A bare `site` is refused, because as a prefix it would open `site-backup/`, too."""

from __future__ import annotations

from collections.abc import Iterable

from atoll.client.sync import Client
from atoll.errors import Denied, Invalid, NotFound
from tools.clikit.session import split_target


def is_bare(key: str) -> bool:
    return bool(key) and not key.endswith(("/", "*"))


def check_place(client: Client, bucket: str, key: str) -> None:
    """Refuse a bare word, unless an object has exactly that name."""
    if not is_bare(key):
        return
    try:
        client.stat(bucket, key)
    except NotFound, Denied:
        raise Invalid(
            f"no object {key!r} was found in {bucket}; write '{key}/' for the folder, or '{key}*' for all names that"
            " begin like that"
        ) from None


def check_granted(places: Iterable[str]) -> None:
    """Refuse a bare word in a key's BUCKET/PREFIX even if an object has that name, since a grant is always a prefix."""
    for place in places:
        if is_bare(split_target(place)[1]):
            raise Invalid(
                f"write '{place}/' for the folder, or '{place}*' for all names that begin like that; to limit a key to"
                " one object, give it a policy instead"
            )
