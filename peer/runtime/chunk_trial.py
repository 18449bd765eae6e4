"""Proves at every start that a peer can store chunks and read them back, with the code and on the disk that it will use.

The chunks go into a folder of their own, which is removed afterwards. So the peer's segments and counters stay as they are.
"""

import asyncio
import logging
import os
import platform
import shutil
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from atoll.errors import AtollError, Full, StartupError, Unavailable
from peer.base.buffers import Buffer
from peer.runtime.realenv import SMALL_BYTES, DiskThreads
from peer.runtime.segment_check import in_thread
from peer.storage.chunkfiles import ChunkFiles, ChunkOptions
from peer.storage.segments import MIB, Limits

FOLDER = "trial.tmp"
SIZES = (30_000, SMALL_BYTES + 1)
"""One for each way through `DiskThreads`."""
OPTIONS = ChunkOptions(limits=Limits(floor=0, smallest=MIB, least=MIB))
TRIAL_S = 60.0
_OF_THE_DISK = (Full, Unavailable, OSError)

log = logging.getLogger(__name__)


async def try_chunks(segments: Path) -> None:
    """Raise StartupError if chunks cannot be stored in `segments` and read back. If the disk refuses them, only warn:
    a peer must start on a full or failing disk, to serve and to delete."""
    folder = segments / FOLDER
    files = ChunkFiles(folder, may_sum=lambda: True, options=OPTIONS, fatal=log.warning)
    disk = DiskThreads(files, asyncio.get_running_loop(), after_loop_read=lambda: None)
    try:
        await in_thread(partial(shutil.rmtree, folder, ignore_errors=True))  # a killed start leaves it
        await in_thread(partial(files.open, [], lambda *_: None))
        async with asyncio.timeout(TRIAL_S):
            for size in SIZES:
                await _store_and_read(disk, os.urandom(size))
    except Exception as error:
        if isinstance(error, _OF_THE_DISK) or isinstance(error.__cause__, OSError):
            log.warning(
                "the trial of a chunk in %s failed: %s", segments, str(error) or "the disk is too slow"
            )
            return
        raise StartupError(
            f"Python {platform.python_version()} ({sys.executable}) cannot store a chunk in {segments} and read it back"
            f" ({error if isinstance(error, AtollError) else repr(error)}); check that disk, or run Atoll with another"
            " build of Python"
        ) from error
    finally:
        await in_thread(partial(_end, disk, files, folder))


async def _store_and_read(disk: DiskThreads, data: bytes) -> None:
    """Store a chunk and read it in every way that a peer does. Each read checks the chunk's hash."""
    buffer = Buffer(MIB)
    buffer.payload(len(data))[:] = data
    name = await _result(disk.name_of, buffer, len(data))
    extent = await _result(disk.append, buffer, len(data), name)
    disk.named(extent)
    for read in (disk.verify, disk.read, disk.read):  # the second `read` finds the chunk in the page cache
        buffer = Buffer(MIB)
        if buffer.payload(await _result(read, extent, name, buffer)).tobytes() != data:
            raise AtollError(f"{len(data)} bytes came back changed")


async def _result(operation: Callable[..., None], *arguments: Any) -> Any:
    """What an operation passes to its callback; an error is raised."""
    results: asyncio.Queue[Any] = asyncio.Queue()
    operation(*arguments, results.put_nowait)
    if isinstance(result := await results.get(), AtollError):
        raise result
    return result


def _end(disk: DiskThreads, files: ChunkFiles, folder: Path) -> None:
    disk.close()
    files.close()
    shutil.rmtree(folder, ignore_errors=True)
