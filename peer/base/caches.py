"""Dicts as caches with a limit."""

from collections import OrderedDict


def remember[K, V](cache: OrderedDict[K, V], key: K, value: V, most: int) -> V:
    """Put a value into a cache of at most `most` entries, and return the value. If the cache is full, a new key evicts
    the entry that was added first."""
    if len(cache) >= most and key not in cache:
        cache.popitem(last=False)  # a plain dict would scan all slots that earlier evictions have emptied
    cache[key] = value
    return value
