"""Simulated files for chunk segments: operations end in any order, and a crash loses unsynced blocks.

They behave as POSIX and a disk with a volatile cache allow:

BLOCK-1  A write is visible to readers when it has returned. After a crash, each 4 KiB block that no sync has covered may
    hold the old bytes or any of those written since, whatever the other blocks hold.
BLOCK-2  A sync covers the writes of its file that returned before it began, and the file's length.
BLOCK-3  A created file survives a crash for certain only once its directory was synced; so does a removal.
BLOCK-4  A punched range reads as zeros. A crash affects it like a write of zeros.
"""

import random
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

BLOCK_BYTES = 4096
ZEROS = bytes(BLOCK_BYTES)
Done = Callable[[Exception | None], None]


@dataclass(eq=False)
class _Version:
    """A block's bytes. `order` counts the returned writes of the directory; 0 while it is in flight."""

    data: bytes
    order: int = 0


NEVER_WRITTEN = _Version(ZEROS)


@dataclass
class _File:
    """One file. `durable` and `current` map block numbers to versions; `loose` holds the versions that no sync has
    covered."""

    durable: dict[int, _Version] = field(default_factory=dict)
    current: dict[int, _Version] = field(default_factory=dict)
    loose: dict[int, list[_Version]] = field(default_factory=dict)
    length: int = 0
    durable_length: int = 0
    named: bool = False  # its directory entry is durable
    removed: bool = False  # removed, and the directory not synced since


class SimFiles:
    """One directory of files. `later(action)` runs an action after a random time, so operations end in any order.
    Except for `create`, a method that is given the name of a missing file raises FileNotFoundError at once."""

    def __init__(self, later: Callable[[Callable[[], None]], None]) -> None:
        self._later = later
        self._files: dict[str, _File] = {}
        self.alive = True
        self.writes = 0

    # --- operations: `done` is called once, later, with an OSError or None ---

    def create(self, name: str, length: int, done: Done) -> None:
        """Create and preallocate. The bytes read as zeros. `done` gets FileExistsError if the file exists."""

        def act() -> Exception | None:
            """Add the file, unless it exists."""
            if name in self._files and not self._files[name].removed:
                return FileExistsError(name)
            self._files[name] = _File(length=length)
            return None

        self._end_later(act, done)

    def write(self, name: str, offset: int, data: bytes, done: Done) -> None:
        """Write whole blocks at a block boundary. They are readable once `done` runs. Until a sync covers them, a crash
        may keep any of them or none (BLOCK-1)."""
        assert offset % BLOCK_BYTES == 0 == len(data) % BLOCK_BYTES, "O_DIRECT wants whole blocks"
        file = self._open(name)
        first = offset // BLOCK_BYTES
        count = len(data) // BLOCK_BYTES
        cut = [data[i * BLOCK_BYTES : (i + 1) * BLOCK_BYTES] for i in range(count)]
        versions = {first + i: _Version(bytes(block)) for i, block in enumerate(cut)}
        for number, version in versions.items():
            file.loose.setdefault(number, []).append(version)

        def act() -> None:
            """Make the blocks readable, extend the file if they end beyond it."""
            self.writes += 1
            for number, version in versions.items():
                version.order = self.writes
                file.current[number] = version
            file.length = max(file.length, offset + len(data))

        self._end_later(act, done)

    def punch(self, name: str, offset: int, length: int, done: Done) -> None:
        """Simulate punching a hole by writing zeros over the range, which must be whole blocks."""
        self.write(name, offset, bytes(length), done)

    def sync(self, name: str, done: Done) -> None:
        """fdatasync: covers the file's writes that returned before this call (BLOCK-2), but not its creation (BLOCK-3)."""
        file = self._open(name)
        covered = {number: file.current[number] for number in file.loose if number in file.current}
        length = file.length

        def act() -> None:
            """Make durable the blocks and the length that the sync covers."""
            for number, version in covered.items():
                if version.order > file.durable.get(number, NEVER_WRITTEN).order:
                    file.durable[number] = version
                rest = [v for v in file.loose.get(number, []) if not 0 < v.order <= version.order]
                if rest:
                    file.loose[number] = rest
                else:
                    file.loose.pop(number, None)
            file.durable_length = max(file.durable_length, length)

        self._end_later(act, done)

    def sync_directory(self, done: Done) -> None:
        """Make durable the creations and removals that returned before this call (BLOCK-3)."""
        present = [name for name, file in self._files.items() if not file.removed]
        gone = [name for name, file in self._files.items() if file.removed]

        def act() -> None:
            """Make durable the creations and removals that the sync covers."""
            for name in present:
                if name in self._files:
                    self._files[name].named = True
            for name in gone:
                if name in self._files and self._files[name].removed:
                    del self._files[name]

        self._end_later(act, done)

    def remove(self, name: str, done: Done) -> None:
        """Remove the file, then call `done`. Until `sync_directory`, a crash may bring it back (BLOCK-3). Raises
        FileNotFoundError at once if there is none."""
        file = self._open(name)
        self._end_later(lambda: setattr(file, "removed", True), done)

    def truncate(self, name: str, length: int, done: Done) -> None:
        """Set the file's length in bytes, a multiple of BLOCK_BYTES. That is durable when `done` runs, without a sync."""
        assert length % BLOCK_BYTES == 0
        self._end_later(partial(self._truncate, self._open(name), length), done)

    @staticmethod
    def _truncate(file: _File, length: int) -> None:
        """Set the file's length, durably at once, and drop the blocks that start at or after it."""
        blocks: dict[int, Any]
        for blocks in (file.current, file.loose, file.durable):
            for number in [n for n in blocks if n * BLOCK_BYTES >= length]:
                del blocks[number]
        file.length = file.durable_length = length

    # --- at once, for checks and starts ---

    def read(self, name: str, offset: int, length: int) -> bytes:
        """What a pread returns now; shorter at the end of the file."""
        file = self._open(name)
        length = max(0, min(length, file.length - offset))
        first, last = offset // BLOCK_BYTES, (offset + length + BLOCK_BYTES - 1) // BLOCK_BYTES
        data = b"".join(file.current.get(number, NEVER_WRITTEN).data for number in range(first, last))
        return data[offset - first * BLOCK_BYTES :][:length]

    def names(self) -> list[str]:
        """The names of the files that exist now, durably or not, in ascending order."""
        return sorted(name for name, file in self._files.items() if not file.removed)

    def length(self, name: str) -> int:
        """The file's present length in bytes, which may not be durable yet."""
        return self._open(name).length

    def used(self, name: str) -> int:
        """Bytes in blocks that are not all zeros."""
        return BLOCK_BYTES * sum(1 for version in self._open(name).current.values() if any(version.data))

    def cut(self, name: str, length: int) -> None:
        """Truncate the file at once and durably, as a starting peer does before it serves."""
        self._truncate(self._open(name), length)

    def corrupt(self, name: str, offset: int, rng: random.Random) -> None:
        """Flip one bit of the byte at `offset`. The damage survives a crash for certain only if the block has no
        unsynced write."""
        file = self._open(name)
        number = offset // BLOCK_BYTES
        held = file.current.get(number, NEVER_WRITTEN)
        block = bytearray(held.data)
        block[offset % BLOCK_BYTES] ^= 1 << rng.randrange(8)
        file.current[number] = file.durable[number] = _Version(bytes(block), held.order)

    # --- power loss ---

    def crash(self, rng: random.Random, later: Callable[[Callable[[], None]], None]) -> SimFiles:
        """Simulate a power loss. Returns the files that the next process finds. Operations under way never call `done`."""
        self.alive = False
        after = SimFiles(later)
        after.writes = 1
        for name in sorted(self._files):
            file = self._files[name]
            if (not file.named or file.removed) and rng.random() < 0.5:
                continue
            found = _File(named=True, length=file.durable_length, durable_length=file.durable_length)
            if file.length > file.durable_length and rng.random() < 0.5:
                found.length = found.durable_length = file.length
            for number in sorted({*file.durable, *file.loose}):
                versions = [file.durable.get(number, NEVER_WRITTEN), *file.loose.get(number, [])]
                if number * BLOCK_BYTES < found.length:
                    found.durable[number] = _Version(versions[rng.randrange(len(versions))].data, 1)
            found.current = dict(found.durable)
            after._files[name] = found
        return after

    def _open(self, name: str) -> _File:
        """The file's state. Raises FileNotFoundError if it does not exist or was removed."""
        file = self._files.get(name)
        if file is None or file.removed:
            raise FileNotFoundError(name)
        return file

    def _end_later(self, act: Callable[[], Exception | None], done: Done) -> None:
        """Run `act` later and give its error to `done`, unless the machine has crashed by then."""
        self._later(lambda: done(act()) if self.alive else None)
