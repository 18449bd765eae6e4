"""Lists a folder or a place in a bucket for `atoll sync`. Both have an entry for each folder, before its contents."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from itertools import chain, pairwise
from pathlib import Path

from atoll.client.model import ObjectInfo
from atoll.client.sync import Client
from peer.base.filetimes import modified_ns, permissions_of, precision_ns
from tools.cli.data.places import Below
from tools.clikit.differences import Entry
from tools.clikit.localtree import LINK_SUFFIX, Unmappable, walk
from tools.clikit.tree_writer import is_marker, name_in, top_first


def files_below(folder: Path, links: str) -> Iterator[Entry | Unmappable]:
    for file in walk(folder, links):
        if isinstance(file, Unmappable):
            yield file
        else:
            yield Entry(
                file.relative, file.size, file.modified_ns, file, file.permissions, is_link=bool(file.target)
            )


def objects_below(client: Client, place: Below, links: str) -> Iterator[Entry]:
    listing = top_first(
        place.prefix, partial(client.list, place.bucket, metadata=True), lambda info: info.key
    )
    last: str | None = None
    for info, following in pairwise(chain(listing, [None])):
        assert info is not None
        name = name_in(place.prefix, info.key)
        if info.size and not name:
            continue
        yield from (Entry(folder, 0, 0, None) for folder in _new_folders(name, last))
        last = name
        time_ns = modified_ns(info.metadata, round(info.modified.timestamp() * 10**6) * 1000)
        is_folder = is_marker(name, info.size)
        yield Entry(
            name, info.size, time_ns, info, permissions_of(info.metadata, is_folder=is_folder), precision_ns(info.metadata),
            is_link=links == "keep" and name.endswith(LINK_SUFFIX),
            is_shadowed=not (info.size or is_folder) and _is_also_folder(client, info, following),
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


def _is_also_folder(client: Client, info: ObjectInfo, following: ObjectInfo | None) -> bool:
    """The next key usually tells. But `a.txt` comes between `a` and `a/`."""
    folder = f"{info.key}/"
    if following is None or following.key >= folder:
        return following is not None and following.key.startswith(folder)
    return any(True for _ in client.list(info.bucket, folder, page_limit=1))
