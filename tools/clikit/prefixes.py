"""Checks of typed prefixes.

Where a place is opened to others, a bare `site` is refused, because as a prefix it would open `site-backup/`, too.
A prefix that looks like a path, a pattern or a list only gets a warning, because keys can begin so. The web UI has the same
rule, in `buckets/prefixes.js`.
"""

import re
from collections.abc import Iterable

from atoll.client.sync import Client
from atoll.errors import Denied, Invalid, NotFound
from tools.clikit.session import split_target

_PREFIX_MISTAKE = re.compile(r"^\.*/|^\w+://|[\\*]|^\s|\s$|/[,;\s]|[,;][^/]*$")
_SUFFIX_MISTAKE = re.compile(r"\*|^\s|\s$|[,;\s]\.")


def is_unlikely(prefix: str) -> bool:
    return _PREFIX_MISTAKE.search(prefix) is not None


def filter_warnings(prefix: str, suffix: str = "") -> list[str]:
    """Warnings for the filter of a lifecycle or notification rule."""
    warnings = []
    if is_unlikely(prefix):
        warnings.append(
            f"only keys that begin with exactly {prefix!r} match; a prefix usually looks like logs/"
        )
    if _SUFFIX_MISTAKE.search(suffix):
        warnings.append(f"only keys that end with exactly {suffix!r} match; a suffix usually looks like .jpg")
    return warnings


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
