"""A temporary file without a name, for what does not fit in memory. A crash leaves nothing of it."""

import asyncio
import os
import sys
import tempfile
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import IO

from atoll.errors import Full, Unavailable


class ScratchFile:
    """For one task. The file exists from the first `append` until `clear`."""

    def __init__(self, directory: Path, why_full: Callable[[], str | None]) -> None:
        self._directory = directory
        self._why_full = why_full
        self._file: IO[bytes] | None = None

    async def append(self, data: bytes) -> int:
        try:
            return await asyncio.to_thread(self._append, data)
        except OSError as error:
            raise Unavailable(f"cannot write a temporary file in {self._directory}: {error}") from error

    def _append(self, data: bytes) -> int:
        if why := self._why_full():
            raise Full(why)
        if self._file is None:
            self._file = tempfile.TemporaryFile(buffering=0, dir=self._directory)  # noqa: SIM115 - see `clear`
        offset = self._file.seek(0, os.SEEK_END)
        if self._file.write(data) != len(data):
            raise Full(f"the disk of {self._directory} is full")
        return offset

    async def read(self, offset: int, size: int) -> bytes:
        try:
            return await asyncio.to_thread(self._read, size, offset)
        except OSError as error:
            raise Unavailable(f"cannot read a temporary file in {self._directory}: {error}") from error

    def _read(self, size: int, offset: int) -> bytes:
        assert self._file is not None
        if sys.platform == "win32":  # commands sort there, too
            self._file.seek(offset)
            return self._file.read(size)
        return os.pread(self._file.fileno(), size, offset)

    async def clear(self) -> None:
        file, self._file = self._file, None
        if file is not None:
            with suppress(OSError):
                await asyncio.to_thread(file.close)
