"""Reed-Solomon over GF(2⁸) with the polynomial 0x11D: any k fragments of a chunk give any other.

CODE-1  Fragment i < k is data. Fragment i ≥ k is, byte by byte, the sum over j < k of fragment j divided by (i xor j).
    This formula is the stored format. A library computes it only after it has agreed with the plain version here.

All functions block, and may be called from several threads at once.
"""

import functools
import logging
import threading
from collections.abc import Callable, Mapping, Sequence

from peer.base import isal

log = logging.getLogger(__name__)

PLAIN = "plain Python"
_STRIP_BYTES = 64 * 1024  # the plain version holds the interpreter lock, and copies, this much at a time

Multiply = Callable[[bytes, Sequence[memoryview], Sequence[memoryview]], None]
"""(matrix, sources, targets): target r becomes the sum over c of source c times matrix[r · len(sources) + c]."""

_loading = threading.Lock()
_loaded: tuple[str, Multiply] | None = None


def fragment_bytes(length: int, k: int) -> int:
    """The size of each fragment of a chunk, which is padded with zeros to k times this."""
    return 64 * -(-length // (64 * k))


def combine(k: int, have: Mapping[int, memoryview], want: Mapping[int, memoryview]) -> None:
    """Compute the fragments `want` in place, from the k lowest of `have`. The keys are indexes.

    All views are contiguous bytes of one length, at any address. Those of `want` overlap no other.
    """
    if not 1 <= k <= len(have):
        raise ValueError(f"{k} fragments are needed, and {len(have)} are here")
    if not all(0 <= index < 256 for index in (*have, *want)):
        raise ValueError(f"an index of a fragment is from 0 to 255, not as in {sorted({*have, *want})}")
    used = tuple(sorted(have)[:k])
    sources, targets = [have[index] for index in used], list(want.values())
    if len({view.nbytes for view in sources + targets}) > 1:
        raise ValueError(f"fragments differ in length: {[view.nbytes for view in sources + targets]}")
    if any(view.readonly for view in targets) or not all(view.c_contiguous for view in sources + targets):
        raise ValueError("fragments must be contiguous, and the wanted ones writable")
    if targets and sources[0].nbytes:
        (_loaded or _load())[1](_matrix(used, tuple(want)), sources, targets)


def load() -> str:
    """Choose what computes fragments, once in a process, and return its name."""
    return (_loaded or _load())[0]


def loaded() -> str:
    """The name of what computes fragments; "" while nothing has been loaded."""
    return _loaded[0] if _loaded else ""


def _load() -> tuple[str, Multiply]:
    global _loaded
    with _loading:
        _loaded = _loaded or choose(isal.candidates())
        return _loaded


def choose(paths: Sequence[str]) -> tuple[str, Multiply]:
    """The first of these builds of ISA-L that loads and computes rightly, else the plain version."""
    faults = []
    for path in paths:
        try:
            multiply = isal.Library(path).multiply
        except (OSError, AttributeError) as error:
            faults.append(str(error))
            continue
        if _agrees(multiply):
            return f"ISA-L ({path})", multiply
        log.warning("%s computes wrong fragments, and is not used", path)
        faults.append(f"{path}: wrong results")
    log.warning(
        "erasure coding runs in plain Python, some 30 times slower, because ISA-L cannot be used (%s). "
        "Install the system's ISA-L (libisal2 on Debian), and restart this peer",
        "; ".join(faults),
    )
    return PLAIN, multiply_plainly


def _agrees(multiply: Multiply) -> bool:
    """ISA-L has a routine for each number of targets up to six, and others for short inputs and for their ends."""
    noise = memoryview(bytes(_powers()) * 8)
    for rows in range(1, 8):
        for length in (15, 64, 1031):
            k = 9 - rows
            matrix = bytes(noise[17 * rows :][: k * rows])
            sources = [noise[1 + 31 * column :][:length] for column in range(k)]
            theirs, ours = ([memoryview(bytearray(b"\xa5" * length)) for _ in range(rows)] for _ in range(2))
            multiply(matrix, sources, theirs)
            multiply_plainly(matrix, sources, ours)
            if theirs != ours:
                return False
    return True


def multiply_plainly(matrix: bytes, sources: Sequence[memoryview], targets: Sequence[memoryview]) -> None:
    """A `Multiply` that needs no library."""
    k = len(sources)
    for start in range(0, len(sources[0]), _STRIP_BYTES):
        strips = [bytes(source[start : start + _STRIP_BYTES]) for source in sources]
        size = len(strips[0])
        for row, target in enumerate(targets):
            total = 0
            for factor, strip in zip(matrix[row * k : (row + 1) * k], strips, strict=True):
                total ^= int.from_bytes(strip.translate(_times(factor)), "little")
            target[start : start + size] = total.to_bytes(size, "little")


@functools.lru_cache(maxsize=512)
def _matrix(have: tuple[int, ...], want: tuple[int, ...]) -> bytes:
    """For each wanted fragment, the factors of those at hand.

    Each column of `table` says what a fragment is in terms of the data. Gauss-Jordan elimination turns the columns of
    `have` into the unit matrix, and so the others into their factors. Any k columns of a Cauchy code are independent.
    """
    k = len(have)
    table = [bytes(i == j if i < k else _inverse(i ^ j) for i in have + want) for j in range(k)]
    for column in range(k):
        found = next(row for row in range(column, k) if table[row][column])
        table[column], table[found] = table[found], table[column]
        pivot = table[column].translate(_times(_inverse(table[column][column])))
        table = [
            bytes(map(int.__xor__, row, pivot.translate(_times(row[column])), strict=False)) for row in table
        ]
        table[column] = pivot
    return bytes(row[k + wanted] for wanted in range(len(want)) for row in table)


@functools.cache
def _powers() -> bytes:
    """2⁰ to 2²⁵⁴: every element but zero."""
    powers = [1]
    while len(powers) < 255:
        powers.append(powers[-1] << 1 ^ (0x11D if powers[-1] & 0x80 else 0))
    return bytes(powers)


@functools.cache
def _times(factor: int) -> bytes:
    """The table with which `bytes.translate` multiplies by `factor`."""
    if factor == 0:
        return bytes(256)
    powers = _powers()
    shift = powers.index(factor)
    return bytes.maketrans(powers, powers[shift:] + powers[:shift])


def _inverse(element: int) -> int:
    return _powers()[-_powers().index(element)]
