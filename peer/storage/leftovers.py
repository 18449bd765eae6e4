"""Sets aside the files that an earlier pass of a copy has left on a disk, and removes them later.

`rsync` without `--delete` keeps the files that a peer has deleted or renamed since its last run. A stale write-ahead log or
open segment then lies beside the file that has replaced it.
"""

import asyncio
import logging
import time
from collections.abc import Iterable
from pathlib import Path

from peer.storage.durable import sync_directory

log = logging.getLogger(__name__)

SUFFIX = ".leftover"


def set_aside(file: Path, newer: Path) -> None:
    """Raises OSError."""
    aside = file.rename(file.with_name(file.name + SUFFIX))
    sync_directory(file.parent)
    log.warning(
        "%s is older than %s, as after two passes of rsync without --delete. It is not used, and will be removed;"
        " until then it is %s",
        file,
        newer.name,
        aside.name,
    )


async def remove_later(folders: Iterable[Path], keep_s: float) -> None:
    """Remove each leftover `keep_s` after it was set aside, since it holds deleted data."""
    try:
        for set_aside_s, file in await asyncio.to_thread(_find, folders):
            await asyncio.sleep(min(keep_s, set_aside_s + keep_s - time.time()))
            await asyncio.to_thread(file.unlink, missing_ok=True)
            log.info("removed %s", file)
    except OSError as error:
        log.warning("a leftover of a copy cannot be removed before the next start: %s", error)


def _find(folders: Iterable[Path]) -> list[tuple[float, Path]]:
    """A rename sets the ctime, so a restart does not begin the wait anew."""
    files = (file for folder in folders for file in folder.glob(f"*{SUFFIX}"))
    return sorted((min(file.stat().st_ctime, time.time()), file) for file in files)
