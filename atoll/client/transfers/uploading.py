"""Sends one body in parts, several at a time. `assembly` makes the requests. `aio_uploading` does the same for asyncio."""

import threading
from collections.abc import Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from itertools import chain
from typing import Any

from atoll.base.etag import EtagHasher
from atoll.client.content.bodies import AsyncSource, MemorySource, Progress, Source
from atoll.client.content.pieces import Cutter, Piece, pieces_of
from atoll.client.methods.operations import BlockingClient, ClientBase
from atoll.client.model import Stored
from atoll.client.protocol.calls import Steps
from atoll.client.protocol.core import Metered
from atoll.client.transfers.assembly import Assembly, Part, is_gone, is_whole
from atoll.client.transfers.transfer import check_put
from atoll.errors import AtollError, Unavailable

OF_STREAM = 2
"""Only this many parts of a stream are sent at a time, because each is kept in memory until it is stored."""
EMPTY = Piece(1, 0, MemorySource(b""))
"""Stands for the first part of an empty body."""


class UploadBase[ClientT: ClientBase]:
    """What `Uploading` and `AsyncUploading` have in common: all but sending the parts.

    `at_once`: how many parts are sent at a time; of a stream at most OF_STREAM. `resume`: whether to look for an
    interrupted upload first.
    """

    def __init__(
        self,
        client: ClientT,
        assembly: Assembly,
        source: Source | AsyncSource,
        *,
        at_once: int,
        resume: bool,
        progress: Progress | None,
    ) -> None:
        """Prepare to upload `source` with the requests of `assembly`. Reads and sends nothing yet."""
        self._client = client
        self._assembly = assembly
        self._source = source
        self._streams = self._pieces() is None
        self._at_once = min(at_once, OF_STREAM) if self._streams else at_once
        self._resume = resume
        self._progress = progress
        self._tell = client._core.on_trouble
        self._moved = 0

    def _pieces(self) -> Iterator[Piece] | None:
        """The parts of a body in memory or of a file given by its path; None for any other, which counts as a stream."""
        return None if isinstance(self._source, AsyncSource) else pieces_of(self._source)

    def _needs_no_parts(self, first: Piece) -> bool:
        return first is EMPTY or (self._streams and is_whole(first))

    def _begin(self, first: Piece) -> Steps[None]:
        """Resume an unfinished upload that matches (`Assembly.find`) if `resume` allows it, or begin a new one. `first`
        is the first part of the body."""
        if not (self._resume and (yield from self._assembly.find(first, self._pieces, self._tell))):
            self._assembly.adopt((yield self._assembly.begin()), ())

    def _begin_again(self, problem: AtollError) -> Steps[None]:
        """Recover from `problem` by beginning a new upload, and reset the progress.

        Raises `problem` instead if it does not call for a new upload (`is_gone`), or if the body is a stream, which
        cannot be read again. For Unavailable, first tells the user `Assembly.kept_message`, if there is one.
        """
        if isinstance(problem, Unavailable) and (kept := self._assembly.kept_message()):
            self._tell(kept)
        if not is_gone(problem) or self._streams:
            raise problem
        self._tell(f"{problem}; beginning a new upload")
        self._note(-self._moved)
        self._assembly.adopt((yield self._assembly.begin()), ())

    def _record(self, part: Part, sent: EtagHasher) -> None:
        """Keep a part for the completion. Raises Corrupt if the peer has stored other bytes than were sent."""
        check_put(sent, part.etag, part.size, self._assembly.what)
        self._assembly.stored(part)

    def _complete(self) -> Steps[Stored]:
        """Complete the upload, which makes the object, and tell the user if unfinished uploads that could not be
        resumed still use space. Raises Corrupt if the object's ETag is not that of the parts."""
        stored = self._assembly.check((yield self._assembly.complete()))
        if left := self._assembly.leftover_message():
            self._tell(left)
        return stored

    def _note(self, moved: int) -> None:
        """Count transferred bytes, and report them to `progress`. A negative number takes progress back."""
        self._moved += moved
        if self._progress is not None:
            self._progress(moved)


class Uploading(UploadBase[BlockingClient]):
    """One upload of a Client, with a thread for each part that is being sent."""

    def __init__(self, client: BlockingClient, assembly: Assembly, source: Source, **options: Any) -> None:
        """`options` are the keyword arguments of `UploadBase`."""
        super().__init__(client, assembly, source, **options)
        self._body = source
        self._lock = threading.Lock()
        self._stopped = False

    def run(self) -> Stored | Source:
        """Send the body in parts, and return what was stored. If the upload cannot be used any more (`is_gone`), it is
        begun anew once, unless the body is a stream.

        Returns a source instead if the caller must put the body with one request: it is empty, or it is a stream
        shorter than one part.
        """
        pieces = self._pieces() or self._cut()
        first = next(pieces, EMPTY)
        if self._needs_no_parts(first):
            return first.source
        self._client._run_steps(self._begin(first))
        try:
            return self._send(chain([first], pieces))
        except AtollError as problem:
            self._client._run_steps(self._begin_again(problem))
        return self._send(self._pieces() or iter(()))

    def _cut(self) -> Iterator[Piece]:
        """Read the stream, and yield its parts as they become complete."""
        cutter = Cutter()
        for block in self._body.blocks():
            yield from cutter.take(block)
        last = cutter.end()
        if last is not None:
            yield last

    def _send(self, pieces: Iterator[Piece]) -> Stored:
        """Send the parts that the peers do not have, then complete the upload. If a part fails, sets `_stopped` so that
        the others stop, and raises its error."""
        self._stopped = False  # the threads of an earlier attempt have ended
        with ThreadPoolExecutor(self._at_once, thread_name_prefix="part") as pool:
            pending: set[Future[None]] = set()
            try:
                for piece in pieces:
                    pending.add(pool.submit(self._send_one, piece))
                    if len(pending) == self._at_once:
                        pending = _taken(pending)
                while pending:
                    pending = _taken(pending)
            except BaseException:
                self._stopped = True  # the other threads stop at their next block (`_note`)
                for future in pending:
                    future.cancel()
                raise
        return self._client._run_steps(self._complete())

    def _send_one(self, piece: Piece) -> None:
        """Send one part, unless the peers have it already."""
        try:
            if self._assembly.has(piece):
                self._note(piece.size)
                return
            body = Metered(piece.source, self._assembly.chunk_bytes, self._note)
            self._record(self._client._run(self._assembly.put(piece.number), body), body.hasher)
        finally:
            piece.close()

    def _note(self, moved: int) -> None:
        """Count transferred bytes, and report them to `progress`. Raises Unavailable instead if `moved` is positive and
        another part has failed."""
        if self._stopped and moved > 0:
            raise Unavailable(f"{self._assembly.what}: stopped, because another part failed")
        with self._lock:
            super()._note(moved)


def _taken(pending: set[Future[None]]) -> set[Future[None]]:
    """Wait until at least one future has ended, and return those that have not. Raises the error of one that failed."""
    done, rest = wait(pending, return_when=FIRST_COMPLETED)
    for future in done:
        future.result()
    return rest
