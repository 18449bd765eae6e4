"""Verifies uploads by their ETags, and keeps the state of a download that may go on at another peer. No I/O."""

import hashlib
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Protocol

from atoll.base.etag import EtagHasher, chunks_in
from atoll.client.content.bodies import AsyncSource, Bytes, MemorySource, Progress, Source
from atoll.client.content.parts import RULE, PartsHasher
from atoll.client.model import ObjectInfo, Stored
from atoll.client.protocol.attempts import AttemptError, Attempts
from atoll.client.protocol.core import PROGRESS_BYTES, retryable
from atoll.client.protocol.pulse import Waiting
from atoll.client.protocol.wire import (
    Repeat,
    Request,
    conditions,
    error_of,
    is_empty,
    object_path,
    range_header,
)
from atoll.errors import AtollError, Conflict, Corrupt, Unavailable

_MD5 = re.compile(r"[0-9a-f]{32}")
_CONTENT_RANGE = re.compile(r"bytes (\d+)-(\d+)/(\d+)")


def is_small(source: Source | AsyncSource) -> bool:
    """Whether a put of this body can begin before the client knows the cluster (`Core.should_learn`)."""
    return isinstance(source, MemorySource) and (source.size or 0) < PROGRESS_BYTES


def check_stored(hasher: EtagHasher, stored: Stored) -> Stored:
    """Return the result of a put, after `check_put`."""
    size = stored.size if stored.size >= 0 else None
    check_put(hasher, stored.etag, size, f"put {stored.bucket}/{stored.key}")
    return stored


def check_put(hasher: EtagHasher, etag: str, size: int | None, what: str) -> None:
    """Raise Corrupt if the `size` or the `etag` that a peer reports differs from the bytes sent, which `hasher` has
    seen. A size of None is not compared, nor is an ETag of another form or number of chunks."""
    if size is not None and size != hasher.size:
        raise Corrupt(f"{what}: {hasher.size} bytes were sent, but the peer stored {size}; put it again")
    if _comparable(etag, hasher.etag()) and etag != hasher.etag():
        raise Corrupt(f"{what}: the peer stored other bytes than were sent ({etag}); put it again")


def _comparable(theirs: str, ours: str) -> bool:
    """Whether two ETags can be compared: both are made from the same number of chunks."""
    count = chunks_in(theirs)
    return count is not None and count == chunks_in(ours)


class Hasher(Protocol):
    """Computes an ETag from the bytes that pass."""

    def update(self, data: Bytes) -> None:
        """Hash the next bytes."""

    def etag(self) -> str:
        """The ETag of the bytes so far, without quotes."""


class _Md5:
    """Computes the ETag that S3 gives to an object stored in one piece."""

    def __init__(self) -> None:
        self._md5 = hashlib.md5(usedforsecurity=False)

    def update(self, data: Bytes) -> None:
        """Hash the next bytes."""
        self._md5.update(data)

    def etag(self) -> str:
        """The MD5 of the bytes so far, in hex, without quotes."""
        return self._md5.hexdigest()


def hasher_for(info: ObjectInfo, chunk_bytes: int) -> Hasher | None:
    """A hasher that computes the object's ETag from its bytes; None if it is not known how the ETag was made."""
    if info.needs_key:
        return None
    if info.cut:
        return PartsHasher(chunk_bytes) if info.cut == RULE else None
    if chunks_in(info.etag) == -(-info.size // chunk_bytes):
        return EtagHasher(chunk_bytes)
    return _Md5() if _MD5.fullmatch(info.etag) else None


def same_bytes(source: Source, info: ObjectInfo, chunk_bytes: int) -> bool | None:
    """Whether a source has the same bytes as an object. False if its size is known and differs. Otherwise reads the
    source and compares ETags; None if the object's ETag cannot be computed (`hasher_for`)."""
    if source.size is not None and source.size != info.size:
        return False
    hasher = hasher_for(info, chunk_bytes)
    if hasher is None:
        return None
    for block in source.blocks():
        hasher.update(block)
    return hasher.etag() == info.etag


class Incoming:
    """The state of one download, which may take several requests: what has arrived, and what to ask for next.

    The first answer fixes the ETag. Further requests ask for the rest with If-Match, so that the bytes of two versions
    are never mixed.
    """

    def __init__(
        self,
        bucket: str,
        key: str,
        span: tuple[int, int | None] | None,
        if_match: str | None,
        if_none_match: str | None,
        chunk_bytes: int,
        version: str | None = None,
    ) -> None:
        """`chunk_bytes` is the cluster's chunk size; the other arguments are those of `Client.get`. Raises Invalid for
        a malformed name, span or ETag."""
        self.bucket = bucket
        self.key = key
        self.info: ObjectInfo | None = None
        self.length = 0
        """Bytes that the whole download delivers; known after the first answer."""
        self.received = 0
        self._first = range_header(span) | conditions(if_match, if_none_match)
        self._whole = span is None
        self._path = object_path(bucket, key, version)
        self._empty = is_empty(span)
        self._offset = 0  # position of the download's first byte in the object
        self._chunk_bytes = chunk_bytes
        self._hasher: Hasher | None = None

    @property
    def what(self) -> str:
        """The operation as text for messages: "get BUCKET/KEY"."""
        return f"get {self.bucket}/{self.key}"

    def request(self) -> Request:
        """The next request: at first for the wanted span (a HEAD if that is empty). After an answer it is for the
        missing bytes, with If-Match on that answer's ETag."""
        headers = self._first
        if self.info is not None:
            start = self._offset + self.received
            headers = range_header((start, self._offset + self.length)) if self.length else {}
            headers |= conditions(self.info.etag or None, None)
        method = "HEAD" if self._empty else "GET"
        return Request(method, self._path, self.what, Repeat.FREELY, headers, is_transfer=True)

    def accept(self, status: int, headers: Mapping[str, str]) -> None:
        """Check the head of an answer (200 or 206). The first one sets `info` and `length`.

        Raises Unavailable for a 206 without a valid Content-Range, and for a 200 to a GET without Content-Length. For
        later answers, raises Conflict if the ETag has changed, and Unavailable if they do not have exactly the missing
        bytes.
        """
        length = int(headers.get("content-length", "0"))
        start, total = 0, length
        if status == 206:
            match = _CONTENT_RANGE.fullmatch(headers.get("content-range", ""))
            if not match:
                raise Unavailable(f"{self.what}: a partial answer does not say which part it is")
            start, total = int(match[1]), int(match[3])
            length = int(match[2]) + 1 - start
        elif "content-length" not in headers and not self._empty:
            raise Unavailable(
                f"{self.what}: the answer has no Content-Length; a proxy must pass that header on"
            )
        info = ObjectInfo.from_headers(self.bucket, self.key, headers, total)
        if self.info is None:
            self.info, self.length, self._offset = info, 0 if self._empty else length, start
            self._hasher = hasher_for(info, self._chunk_bytes) if self._whole else None
            return
        if info.etag != self.info.etag:
            raise changed_meanwhile(self.what)
        if start != self._offset + self.received or length != self.length - self.received:
            raise Unavailable(f"{self.what}: a peer answered with another part than was asked for")

    def refusal(self, status: int, headers: Mapping[str, str], body: bytes) -> Exception:
        """The error in an answer without bytes of the object: an AttemptError if a retry may help, else an AtollError.
        After the first answer, any Conflict becomes `changed_meanwhile`."""
        error = error_of(status, headers, body, self.what)
        if isinstance(error, Conflict) and self.info is not None:
            return changed_meanwhile(self.what)
        return retryable(error, headers) or error

    def take(self, block: bytes | memoryview) -> None:
        """Count and hash the next bytes."""
        self.received += len(block)
        if self._hasher is not None:
            self._hasher.update(block)

    @property
    def complete(self) -> bool:
        """Whether all bytes of the download have arrived; False before the first answer."""
        return self.info is not None and self.received >= self.length

    @property
    def verified(self) -> bool:
        """Whether `finish` compares the bytes with the ETag. For a range, or an ETag of unknown form, that is impossible."""
        return self._hasher is not None

    def finish(self) -> None:
        """Verify the bytes after the last one has arrived. Raises Corrupt if they do not match the ETag. Checks nothing
        unless `verified`."""
        assert self.info is not None and self.complete
        if self._hasher is not None and self._hasher.etag() != self.info.etag:
            raise Corrupt(
                f"{self.what}: the bytes received are not those of ETag {self.info.etag}; get it again"
            )


class _Answer(Protocol):
    status: int

    def close(self) -> None: ...


class DownloadBase:
    """What `Download` and `AsyncDownload` have in common: all but sending, reading and sleeping."""

    _answer: _Answer | None = None

    def __init__(self, incoming: Incoming, attempts: Attempts, progress: Progress | None) -> None:
        self._incoming = incoming
        self._attempts = attempts
        self._progress = progress
        self._waiting: Waiting | None = None
        self._moved = 0  # by the present attempt
        self._closed = False

    @property
    def info(self) -> ObjectInfo:
        """What is known about the object. Its size is that of the whole object, even if only a part is read."""
        assert self._incoming.info is not None
        return self._incoming.info

    @property
    def length(self) -> int:
        """The number of bytes that this download delivers."""
        return self._incoming.length

    @property
    def verified(self) -> bool:
        """Whether the bytes will be compared with the ETag after the last one. False for a range, and for an ETag that
        the client cannot compute, as after an upload in parts through S3."""
        return self._incoming.verified

    def close(self) -> None:
        """End the download. Bytes that were not read are dropped. Idempotent."""
        self._closed = True
        self._end_wait()
        if self._answer is not None:
            self._answer.close()
            self._answer = None
            self._attempts.abandoned()

    @contextmanager
    def _closed_on_error(self) -> Iterator[None]:
        try:
            yield
        except BaseException:
            self.close()
            raise

    def _accept(self, answer: _Answer, headers: Mapping[str, str]) -> bool:
        """Keep an answer as the source of the next bytes. Returns False if it is a refusal."""
        if answer.status not in (200, 206):
            return False
        try:
            self._incoming.accept(answer.status, headers)
        except AtollError:
            answer.close()
            raise
        self._answer = answer
        return True

    def _has_more(self) -> bool:
        """Whether bytes are left to read from `_answer`. Raises ValueError if the download was closed early."""
        if not self._incoming.complete:
            if self._closed or self._answer is None:
                raise ValueError("this download is closed")
            return True
        if self._answer is not None:  # it is empty
            self._finish()
        return False

    def _take(self, block: bytes | memoryview) -> None:
        """Count and hash the next bytes, and report them as progress. The last ones `_finish` the download."""
        self._moved += len(block)
        self._incoming.take(block)
        if self._progress is not None:
            self._progress(len(block))
        if self._incoming.complete:
            self._finish()

    def _finish(self) -> None:
        """End the last attempt. Raises Corrupt if the bytes do not match the ETag."""
        if self._answer is not None:
            self._release()
            self._answer = None
            self._attempts.answered()
        self._end_wait()
        self._incoming.finish()

    def _release(self) -> None:
        """Give the connection of `_answer` back for reuse."""
        raise NotImplementedError

    def _give_up(self, error: BaseException) -> None:
        """End the attempt with an error after which none follows."""
        self._end_wait()
        self._attempts.ended_by(error)

    def _pause_after(self, error: AttemptError) -> float:
        """End the attempt with this error. Returns the seconds until the next one, or raises the final error."""
        self._end_wait()
        self._answer = None
        error.moved, self._moved = self._moved >= PROGRESS_BYTES, 0
        return self._attempts.failed(error)

    def _end_wait(self) -> None:
        """Stop watching the peer."""
        if self._waiting is not None:
            self._waiting.end()
            self._waiting = None


def changed_meanwhile(what: str) -> Conflict:
    """The error when a download goes on at another peer, and the object has been replaced."""
    return Conflict(f"{what}: the object was replaced while it was being read; get it again")
