"""Models what a power cut may leave of real files, without a disk of its own.

It promises as little as POSIX does: each change of a name or a content may be lost, independently of the others, until its
folder or its file is synced. A rename is atomic, and counts for the folder of its new name.
"""

import os
import shutil
import stat
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from itertools import product
from pathlib import Path

import pytest

from peer.storage import relocation

Facts = dict[tuple[int, str], int | bytes | None]
"""(Inode of a folder, name) -> inode, or None if it was removed. (Inode of a file, "") -> content."""
Tree = dict[Path, bytes | str | None]
"""The contents of files, the targets of links, and None for folders. A folder precedes what it holds."""


@dataclass
class Change:
    facts: Facts
    synced_by: int
    """The inode whose fsync makes it durable."""
    is_durable: bool = False


class Durability:
    """Each of `roots` stands for a file system. What they hold at the beginning is durable."""

    def __init__(self, *roots: Path) -> None:
        self._roots = {root.stat().st_ino: root for root in roots}
        self._root_of = dict(self._roots)
        self._links: dict[int, str] = {}
        self._folders: set[int] = set()
        self._descriptors = ExitStack()
        self._facts: Facts = {}
        self._changes: list[Change] = []
        self._trees: list[Tree] = []

    @contextmanager
    def recording(self) -> Iterator[None]:
        """Syncs reach only the model meanwhile."""
        with self._descriptors, pytest.MonkeyPatch.context() as patch:
            self._changes.append(Change(self._new_facts(), 0, is_durable=True))
            for module, name in ((os, "rename"), (os, "replace"), (relocation, "exchange")):
                patch.setattr(module, name, self._observed(getattr(module, name)))
            for name in ("unlink", "rmdir"):
                patch.setattr(os, name, self._observed(getattr(os, name)))
            patch.setattr(os, "fsync", lambda fd: self._sync({os.fstat(fd).st_ino}))
            patch.setattr(relocation, "sync_file_system", self._sync_file_system)
            yield
            self._sync(set())

    def trees_now(self) -> list[Tree]:
        """What a power cut at this moment may leave."""
        trees: list[Tree] = []
        for survivors in product(*({True, change.is_durable} for change in self._changes)):
            facts: Facts = {}
            for change, survives in zip(self._changes, survivors, strict=True):
                facts |= change.facts if survives else {}
            tree = dict(item for root in self._roots.items() for item in self._walk(facts, *root))
            if tree not in trees:
                trees.append(tree)
        return trees

    def power_cuts(self) -> Iterator[Tree]:
        """Fill the roots with each tree that a power cut during the recording may have left."""
        for tree in self._trees:
            for root in self._roots.values():
                shutil.rmtree(root)
                root.mkdir()
            for path, content in tree.items():
                if content is None:
                    path.mkdir()
                elif isinstance(content, str):
                    path.symlink_to(content)
                else:
                    path.write_bytes(content)
            yield tree

    def _observed(self, call: Callable[..., None]) -> Callable[..., None]:
        def observed(*arguments, **keywords) -> None:
            self._note_changes()
            call(*arguments, **keywords)
            if facts := self._new_facts():
                folder, _ = max(facts, key=lambda place: facts[place] is not None)
                self._changes.append(Change(facts, folder))

        return observed

    def _note_changes(self) -> None:
        self._changes += [Change({place: fact}, place[0]) for place, fact in self._new_facts().items()]

    def _sync_file_system(self, folder: Path) -> None:
        self._note_changes()
        root = self._root_of[folder.stat().st_ino]
        self._sync({inode for inode, its_root in self._root_of.items() if its_root == root})

    def _sync(self, inodes: set[int]) -> None:
        self._note_changes()
        self._trees += [tree for tree in self.trees_now() if tree not in self._trees]
        for change in self._changes:
            change.is_durable |= change.synced_by in inodes

    def _new_facts(self) -> Facts:
        before, self._facts = self._facts, {}
        for inode, root in self._roots.items():
            self._read(inode, root)
        removed = {place: None for place in before if place[1] and place not in self._facts}
        return removed | {place: fact for place, fact in self._facts.items() if before.get(place) != fact}

    def _read(self, folder: int, folder_path: Path) -> None:
        for path in sorted(folder_path.iterdir()):
            status = path.lstat()
            inode = self._facts[folder, path.name] = status.st_ino
            if inode not in self._root_of:  # keep it open, or a later file could get its number
                self._descriptors.callback(os.close, os.open(path, os.O_PATH | os.O_NOFOLLOW))
                self._root_of[inode] = self._root_of[folder]
            if stat.S_ISLNK(status.st_mode):
                self._links[inode] = os.readlink(path)
            elif stat.S_ISDIR(status.st_mode):
                self._folders.add(inode)
                self._read(inode, path)
            elif content := path.read_bytes():
                self._facts[inode, ""] = content

    def _walk(self, facts: Facts, folder: int, path: Path) -> Iterator[tuple[Path, bytes | str | None]]:
        for (parent, name), inode in facts.items():
            if parent != folder or inode is None:
                continue
            if inode in self._folders:
                yield path / name, None
                yield from self._walk(facts, inode, path / name)
            else:
                yield path / name, self._links.get(inode) or facts.get((inode, ""), b"")
