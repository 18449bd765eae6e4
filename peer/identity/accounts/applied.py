"""Tracks which entries of `atoll apply` files were applied, so that restarting a machine reverts nothing.

Files are numbered in the order in which they are first seen. Each entry, such as one bucket, has a note: its content when
it was last applied, and the number of that file.

APPLIED-1  An entry is due only if its content differs from its note, and its file is newer. So neither a restart, nor an
    older file, nor a change of another entry undoes what was done since.
APPLIED-2  An entry is noted after it was applied. So the start after a crash applies the rest.
"""

from collections.abc import Iterable, Mapping
from functools import partial
from typing import Final

from peer.identity.accounts.records import Applied
from peer.identity.accounts.sealing import Sealer
from peer.identity.accounts.tables import Tables

MAX_ENTRIES: Final = 2000
"""Per file."""
NOTES_KEPT: Final = 2 * MAX_ENTRIES
FILES_KEPT: Final = 1000
MARK_BYTES: Final = 8
ROW: Final = b"files"
_UNKNOWN: Final = (b"", 0)


class AppliedFiles:
    """`file` is a digest of a whole file; `entries` maps the names of entries to digests of their content."""

    def __init__(self, tables: Tables, sealer: Sealer) -> None:
        self._table = tables.applied
        self._sealer = sealer

    async def note(
        self, file: str, entries: Mapping[str, str], *, done: bool = False, newest: bool = False
    ) -> list[str]:
        """Note a file, and return those of its `entries` that are due. `done`: they were just applied. `newest`: the file
        is newer than all others, even if it was seen before."""
        mark = self._mark(file)
        names = {self._mark(name): name for name in entries}
        contents = {marked: self._mark(entries[name]) for marked, name in names.items()}
        noted = partial(_noted, file=mark, contents=contents, done=done, newest=newest)
        stored = await self._table.get(ROW)
        if noted(stored) != stored:  # most starts only read, and so work with full disks
            stored = await self._table.change(ROW, noted)
        assert stored is not None, "the row is never deleted"
        return [names[marked] for marked in _due(stored, mark, names)]

    def _mark(self, text: str) -> bytes:
        """Use an HMAC: a digest covers secrets, so guesses must not be testable against what is stored."""
        return self._sealer.lasting_mark(text, ROW)[:MARK_BYTES]


def _notes_of(applied: Applied) -> dict[bytes, tuple[bytes, int]]:
    return {name: (content, number) for name, content, number in applied.entries}


def _due(applied: Applied, file: bytes, names: Iterable[bytes]) -> list[bytes]:
    number, notes = dict(applied.files)[file], _notes_of(applied)
    return [name for name in names if notes.get(name, _UNKNOWN)[1] < number]


def _noted(
    current: Applied | None, file: bytes, contents: Mapping[bytes, bytes], done: bool, newest: bool
) -> Applied:
    current = current or Applied()
    files, notes = dict(current.files), _notes_of(current)
    last = max(files.values(), default=0)
    if file not in files or (newest and files[file] != last):
        files[file] = last + 1
    number = files[file]
    for name, content in contents.items():
        noted, by = notes.get(name, _UNKNOWN)
        if noted == content or (done and by <= number):
            notes[name] = content, max(by, number)
        elif done:
            # A newer file was applied at the same time, and may have been overwritten: it is due again.
            notes[name] = content, by - 1
    entries = sorted(((name, *note) for name, note in notes.items()), key=lambda item: (item[2], item[0]))
    return current._replace(
        files=tuple(sorted(files.items(), key=lambda item: item[1])[-FILES_KEPT:]), entries=tuple(entries[-NOTES_KEPT:])
    )  # fmt: skip
