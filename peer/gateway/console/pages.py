"""The files of the page, kept in memory and compressed once. Their path contains a hash of all files, so that browsers
can cache them.

They are served as they are in the repository, with two changes. Comments are removed, because they are half of what a
first view would load; lines keep their numbers. The style sheets are joined into one, without indentation.
"""

import gzip
import hashlib
import re
from collections.abc import Iterator
from functools import cache
from importlib import resources
from importlib.resources.abc import Traversable
from typing import Final, NamedTuple

ASSETS: Final = "/assets/"
INDEX: Final = "index.html"
SHEET: Final = "style/page.css"
PLACE: Final = b"%ASSETS%"
"""Stands in the index for the path of the other files."""
TYPES: Final = {
    "html": "text/html; charset=utf-8",
    "js": "text/javascript; charset=utf-8",
    "css": "text/css; charset=utf-8",
    "svg": "image/svg+xml",
    "png": "image/png",
    "webmanifest": "application/manifest+json",
}


_COMMENTS: Final = {
    "js": re.compile(r"^[ \t]*(?:/\*\*(?:(?!\*/).)*\*/|//[^\n]*)[ \t]*$", re.MULTILINE | re.DOTALL),
    "css": re.compile(r"/\*.*?\*/|^ +", re.MULTILINE | re.DOTALL),
}
"""What is removed. In scripts, comments within a line stay, such as types."""
_CSS_SPACE: Final = re.compile(rb"^([\w-]+:) | (\{)\n+|;\n+(\})\n+|([;},])\n+", re.MULTILINE)
"""The space after a property's name, and at the ends of lines. Neither can be within a string."""
_IMPORT: Final = re.compile(r'@import "\./([\w-]+\.css)";')


class File(NamedTuple):
    """One file of the page. `packed` is its content as gzip."""

    content: bytes
    packed: bytes
    type: str


class Pages(NamedTuple):
    """All files: `front` is the page, `assets` are the others by path."""

    front: File
    assets: dict[str, File]

    @property
    def icon(self) -> File:
        return next(file for path, file in self.assets.items() if path.endswith("/style/atoll.svg"))


@cache
def pages() -> Pages:
    """Return the static files of the web console. They are read at the first call."""
    found = dict(_walk(resources.files("peer.gateway.console").joinpath("web"), ""))
    index = re.sub(rb"\n +", b"\n", found.pop(INDEX))
    sheets = found[SHEET].decode()
    found[SHEET] = _IMPORT.sub(lambda one: found.pop(f"style/{one[1]}").decode(), sheets).encode()
    found[SHEET] = _CSS_SPACE.sub(rb"\1\2\3\4", found[SHEET])
    hashed = hashlib.sha256(b"".join(name.encode() + content for name, content in sorted(found.items())))
    base = f"{ASSETS}{hashed.hexdigest()[:16]}/"
    assets = {base + name: _file(name, content) for name, content in found.items()}
    return Pages(_file(INDEX, index.replace(PLACE, base.encode())), assets)


def _walk(folder: Traversable, path: str) -> Iterator[tuple[str, bytes]]:
    """Yield (path, content) for the files below a folder that have an extension in TYPES, except tests. Each path
    begins with `path`. The content has passed `_without_comments`."""
    for entry in folder.iterdir():
        if entry.is_dir():
            yield from _walk(entry, f"{path}{entry.name}/")
        elif entry.name.rpartition(".")[2] in TYPES and not entry.name.endswith(".test.js"):
            yield path + entry.name, _without_comments(entry.read_bytes(), entry.name.rpartition(".")[2])


def _without_comments(content: bytes, kind: str) -> bytes:
    """Remove the comments that _COMMENTS matches for the file extension `kind`; other kinds stay unchanged. Lines keep
    their numbers."""
    comments = _COMMENTS.get(kind)
    if comments is None:
        return content
    return comments.sub(lambda one: "\n" * one[0].count("\n"), content.decode()).encode()


def _file(name: str, content: bytes) -> File:
    """Return a File with the content, its gzip form, and the content type for the extension of `name`."""
    return File(content, gzip.compress(content, 9, mtime=0), TYPES[name.rpartition(".")[2]])
