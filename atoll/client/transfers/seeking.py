"""An object as a binary file that can seek. It is read by downloads of ranges, which must all have the same ETag."""

import errno
import io
import operator
import os
from collections.abc import Callable
from typing import Any

from atoll.client.forks import in_child
from atoll.client.model import ObjectInfo
from atoll.client.transfers.download import Download
from atoll.client.transfers.transfer import changed_meanwhile
from atoll.errors import Conflict, Denied, KeyNeeded, NotFound, Unavailable

BUFFER_BYTES = 64 * 1024
"""The least that a read after a seek fetches."""
MAX_AHEAD_BYTES = 64 * 1024 * 1024
"""The largest range that is requested before it is needed."""


class ObjectFile(io.BufferedReader):
    """One version of an object, as a binary file that can seek. `Client.open` returns it."""

    def __init__(self, get: Callable[..., Download], info: ObjectInfo, version: str | None) -> None:
        """`get` is `Client.get`, and `version` the version that the caller has asked for."""
        super().__init__(_Ranges(get, info, version), BUFFER_BYTES)
        self._info = info

    @property
    def info(self) -> ObjectInfo:
        """The object as it was when the file was opened."""
        return self._info


class _Ranges(io.RawIOBase):
    """Each range is as long as all that was read since the last seek. So sequential reads need few requests, and at most
    half of what is requested goes unused."""

    mode = "rb"

    def __init__(self, get: Callable[..., Download], info: ObjectInfo, version: str | None) -> None:
        self._download: Download | None = None  # has the bytes from `_position` to `_stop`
        self._inherited: Download | None = None
        self._get = get
        self._info = info
        self._version = version
        self._position = 0
        self._stop = 0
        self._sought = 0  # the position after the last seek
        in_child(self, _Ranges._disown)

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def tell(self) -> int:
        if self.closed:
            raise ValueError("I/O operation on closed file")
        return self._position

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        origins = {os.SEEK_SET: 0, os.SEEK_CUR: self.tell(), os.SEEK_END: self._info.size}
        if whence not in origins:
            raise ValueError(f"whence value {whence} unsupported")
        position = origins[whence] + operator.index(offset)
        if position < 0:  # as with a file on a disk; zipfile relies on the type
            raise OSError(errno.EINVAL, "cannot seek before the first byte")
        if position != self._position:
            self._drop()
            self._position = self._sought = position
        return position

    def readall(self) -> bytes:
        content = bytearray(max(0, self._info.size - self.tell()))
        self.readinto(content)
        return bytes(content)

    def readinto(self, buffer: Any) -> int:
        room = memoryview(buffer).cast("B")[: max(0, self._info.size - self.tell())]
        start = self._position
        try:
            while (filled := self._position - start) < len(room):
                self._read_some(room[filled:])
        except BaseException:
            self._drop()
            self._position = self._sought = start
            raise
        return len(room)

    def close(self) -> None:
        self._drop()
        super().close()

    def _read_some(self, room: memoryview) -> None:
        try:
            self._download = self._download or self._request(len(room))
            self._position += self._download.readinto(room)
        except (Conflict, NotFound, KeyNeeded) as error:
            self._drop()
            lost = error if isinstance(error, NotFound) else self._replaced()
            if self._version is not None:
                raise lost from None
            # The version is named only now, because that needs a further right.
            self._version = self._info.version or "null"
            try:
                self._download = self._request(len(room))
            except Conflict, Denied, KeyNeeded, NotFound:
                self._version = None
                raise lost from None
        if self._position == self._stop:
            self._drop()

    def _request(self, needed: int) -> Download:
        info, start = self._info, self._position
        self._stop = min(info.size, start + max(needed, min(start - self._sought, MAX_AHEAD_BYTES)))
        span = None if self._stop - start == info.size else (start, self._stop)
        download = self._get(info.bucket, info.key, span=span, if_match=info.etag, version=self._version)
        # A proxy may have ignored the condition or the range.
        if (download.info.etag, download.info.size) != (info.etag, info.size):
            download.close()
            raise self._replaced()
        if download.length != self._stop - start:
            download.close()
            raise Unavailable(
                f"get {info.bucket}/{info.key}: a peer answered with another part than was asked for"
            )
        return download

    def _replaced(self) -> Conflict:
        return changed_meanwhile(f"get {self._info.bucket}/{self._info.key}")

    def _drop(self) -> None:
        download, self._download = self._download, None
        if download is not None:
            download.close()

    def _disown(self) -> None:
        """After a fork, the download's connection belongs to the parent process. The next read makes a new request."""
        self._inherited, self._download = self._download, None  # closing it could wait for a lock
