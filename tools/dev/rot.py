"""Damages a peer's disk on purpose: flips bits, or fills it."""

import os
import random
from pathlib import Path

from peer.base.system import SEEK_DATA


def flip_bits(segments: Path, count: int, chance: random.Random) -> int:
    """Flip up to `count` random bits in the files of `segments`, a peer's directory of chunks, only in bytes that were
    written. Returns how many were flipped: 0 if nothing is stored. The peer may be running."""
    files = [path for path in sorted(segments.glob("[0-9]*")) if path.stat().st_size]
    return sum(_flip(chance.choice(files), chance) for _ in range(count if files else 0))


def fill_disk(filler: Path, leave: int = 0) -> None:
    """Create or replace the file `filler`, write it until its disk is full, then shorten it by `leave` bytes. Any write
    error counts as a full disk."""
    step = 4 << 20
    with filler.open("wb", buffering=0) as file:
        while step:
            try:
                written = file.write(b"f" * step)
            except OSError:
                written = 0
            if written < step:
                step //= 4
        os.fsync(file.fileno())
        file.truncate(max(file.tell() - leave, 0))


def _flip(path: Path, chance: random.Random) -> bool:
    """Flip one random bit of the file, outside its holes, and return True. Returns False if it has only holes."""
    fd = os.open(path, os.O_RDWR)
    try:
        at = chance.randrange(os.fstat(fd).st_size)
        for start in (at, 0):
            try:
                at = os.lseek(fd, start, SEEK_DATA)
                break
            except OSError:
                continue  # nothing behind it
        else:
            return False
        byte = os.pread(fd, 1, at)
        os.pwrite(fd, bytes((byte[0] ^ 1 << chance.randrange(8),)), at)
        return True
    finally:
        os.close(fd)
