"""Finds the keys whose checksums differ between cluster and target, by sorting the entries of both."""

from collections.abc import AsyncIterator, Callable
from typing import Final, NamedTuple

import msgspec

from peer.base.jobs.sorting import Scratch, Sorter
from peer.services.backup.leader.comparison_listing import CHECKSUM_MASK
from peer.services.backup.target.names import Names

RUN_BYTES: Final = 12 << 20
"""Holds both sides of some 50,000 keys, so that these need no room on a disk."""


class KeySummary(NamedTuple):
    """Totals over a key's versions. From the target come only the folder and the checksum, which is negated."""

    folder: str
    checksum: int
    key: bytes | None = None
    size: int = 0
    versions: int = 0


_DECODER: Final = msgspec.msgpack.Decoder(tuple[int, bytes | None, int, int])


async def merged(
    summaries: Callable[[], AsyncIterator[KeySummary]], scratch: Scratch | None, names: Names
) -> AsyncIterator[tuple[KeySummary, bool | None]]:
    """Yield each key, and whether it differs. The order is about that of the keys, so neighbouring rows are copied together.

    Without room to sort, yield every summary with None, for unknown."""
    sorter = Sorter(scratch, RUN_BYTES)
    async for summary in summaries():
        sorter.add(_rank(summary.folder, names) + b"\0" + msgspec.msgpack.encode(summary[1:]))
        if not await sorter.make_room():
            break
    else:
        while (entry := await sorter.peek()) is not None:
            yield await _take_key(sorter, entry.partition(b"\0")[0])
        return
    async for summary in summaries():
        yield summary, None


def _rank(folder: str, names: Names) -> bytes:
    """Return what a folder is sorted by. Its last line is the folder. Hidden names alone would be in a random order."""
    if not names.is_hidden:
        return folder.encode()
    _, key, _ = names.key_of(folder)
    return b"%b\n%b" % (key.replace(b"\0", b""), folder.encode())


async def _take_key(sorter: Sorter, rank: bytes) -> tuple[KeySummary, bool]:
    _, _, folder = rank.rpartition(b"\n")
    prefix, result, difference = rank + b"\0", KeySummary(folder.decode(), 0), 0
    while (await sorter.peek() or b"").startswith(prefix):
        summary = KeySummary(result.folder, *_DECODER.decode(sorter.advance().removeprefix(prefix)))
        difference += summary.checksum
        if summary.key is not None:
            result = summary
    return result, bool(difference & CHECKSUM_MASK)
