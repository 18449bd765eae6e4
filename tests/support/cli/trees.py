"""Local trees with modes, empty folders and links, as plain data."""

import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple


class Node(NamedTuple):
    kind: str
    """"file", "folder" or "link"."""
    content: bytes = b""
    mode: int = 0


Tree = dict[str, Node]
"""By path; the top is "."."""


def file(content: bytes = b"x", mode: int = 0o644) -> Node:
    return Node("file", content, mode)


def folder(mode: int = 0o755) -> Node:
    return Node("folder", b"", mode)


def link(target: str) -> Node:
    return Node("link", target.encode())


def write_tree(top: Path | str, tree: Tree) -> None:
    """A file's time depends on its content, so that `sync` sees each change."""
    for name, node in sorted(tree.items()):
        (path := Path(top, name)).parent.mkdir(parents=True, exist_ok=True)
        if node.kind == "link":
            path.symlink_to(node.content.decode())
        elif node.kind == "folder":
            path.mkdir(exist_ok=True)
        else:
            path.write_bytes(node.content)
            os.utime(path, (1_700_000_000 + sum(node.content) * 10,) * 2)
    for name, node in sorted(tree.items(), reverse=True):
        if node.kind != "link":
            Path(top, name).chmod(node.mode)


def read_tree(top: Path | str) -> Tree:
    tree = {}
    for path in (Path(top), *Path(top).rglob("*")):
        name, mode = path.relative_to(top).as_posix(), stat.S_IMODE(path.lstat().st_mode)
        if path.is_symlink():
            tree[name] = link(os.readlink(path))
        else:
            tree[name] = folder(mode) if path.is_dir() else file(path.read_bytes(), mode)
    return tree


@contextmanager
def under_umask(mask: int) -> Iterator[None]:
    before = os.umask(mask)
    try:
        yield
    finally:
        os.umask(before)
