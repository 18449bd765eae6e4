"""Lists a folder or a place in a bucket for `atoll sync`. Both have an entry for each folder, before its contents."""

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import batched, islice
from operator import attrgetter
from pathlib import Path

from atoll.client.model import ObjectInfo
from atoll.client.sync import Client
from peer.base.filetimes import modified_ns, permissions_of, precision_ns
from tools.cli.data.places import Below
from tools.clikit.differences import Entry
from tools.clikit.localtree import LINK_SUFFIX, Unmappable, walk
from tools.clikit.tree_writer import is_marker, name_in, top_first

LOOK_AHEAD = 1000
_KEY = attrgetter("key")


def files_below(folder: Path, links: str) -> Iterator[Entry | Unmappable]:
    for file in walk(folder, links):
        if isinstance(file, Unmappable):
            yield file
        else:
            yield Entry(
                file.relative, file.size, file.modified_ns, file, file.permissions, is_link=bool(file.target)
            )


def objects_below(client: Client, place: Below, links: str) -> Iterator[Entry]:
    listing = top_first(place.prefix, partial(client.list, place.bucket, metadata=True), _KEY)
    last: str | None = None
    for info, is_shadowed in _noting_shadowed(client, listing):
        name = name_in(place.prefix, info.key)
        if info.size and not name:
            continue
        for folder in _new_folders(name, last):
            yield Entry(folder, 0, 0, None)
        last = name
        time_ns = modified_ns(info.metadata, round(info.modified.timestamp() * 10**6) * 1000)
        is_folder = is_marker(name, info.size)
        yield Entry(
            name, info.size, time_ns, info, permissions_of(info.metadata, is_folder=is_folder), precision_ns(info.metadata),
            is_link=links == "keep" and name.endswith(LINK_SUFFIX),
            is_shadowed=is_shadowed,
        )  # fmt: skip


def _new_folders(name: str, last: str | None) -> list[str]:
    """The folders above `name` that are not above the name before it, the top first."""
    folders = []
    while name:
        name = name[: name.rfind("/", 0, -1) + 1]
        if last is not None and last.startswith(name):
            break
        folders.append(name)
    return folders[::-1]


def _noting_shadowed(client: Client, listing: Iterable[ObjectInfo]) -> Iterator[tuple[ObjectInfo, bool]]:
    """Yield each object with whether it is empty and has the name of a folder. `a.txt` comes between `a` and `a/`, so the
    next key does not tell."""
    for page in batched(listing, LOOK_AHEAD, strict=False):
        for at, info in enumerate(page):
            if info.size or info.key.endswith("/"):
                yield info, False
                continue
            folder = f"{info.key}/"
            following: Iterable[ObjectInfo] = page[
                (first := bisect_left(page, folder, at, key=_KEY)) : first + 1
            ]
            if not following and len(page) == LOOK_AHEAD:
                following = islice(client.list(info.bucket, folder, page_limit=1), 1)
            yield info, any(other.key.startswith(folder) for other in following)
