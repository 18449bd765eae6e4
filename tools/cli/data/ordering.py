"""Sorts a listing that may be larger than memory."""

import heapq
from collections.abc import Callable, Iterable
from itertools import islice
from typing import Any

from atoll.errors import Invalid

MAX_SORTED = 100_000
"""The most entries that a command keeps in order to sort them. That many objects take about 60 MB."""


def ordered[T](
    entries: Iterable[T], key: Callable[[T], Any], *, descending: bool, limit: int | None = None, advice: str
) -> list[T]:
    """The first `limit` entries in the order of `key`; equal ones stay in the order of the listing.

    Raises Invalid with the `advice` as soon as the result would have more than MAX_SORTED entries.
    """
    if limit is not None and limit <= MAX_SORTED:
        return (heapq.nlargest if descending else heapq.nsmallest)(limit, entries, key)
    kept = list(islice(entries, MAX_SORTED + 1))
    if len(kept) > MAX_SORTED:
        raise Invalid(f"cannot sort more than {MAX_SORTED:,} entries; {advice}")
    return sorted(kept, key=key, reverse=descending)
