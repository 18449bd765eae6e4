"""The blocking client, which is also that of the command line."""

import ssl
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import datetime
from types import TracebackType
from typing import Any, Self, overload

from atoll.client.common import AllOperations
from atoll.client.content.bodies import BodyError, Data, Progress, source_of
from atoll.client.content.mediatypes import type_of_data
from atoll.client.content.parts import worth_parts
from atoll.client.forks import in_child
from atoll.client.methods import cluster, objects, restoring
from atoll.client.methods.operations import BlockingClient
from atoll.client.model import ObjectInfo, Prefix, Stored, VersionInfo
from atoll.client.network.connections import Connections
from atoll.client.network.watching import Watcher
from atoll.client.protocol.attempts import PATIENCE_S, AttemptError
from atoll.client.protocol.calls import Call, Steps
from atoll.client.protocol.core import Metered
from atoll.client.protocol.once import once
from atoll.client.protocol.wire import Repeat
from atoll.client.transfers.download import Download
from atoll.client.transfers.seeking import ObjectFile
from atoll.client.transfers.transfer import Incoming, check_stored, is_small, same_bytes
from atoll.errors import AtollError, KeyNeeded


class Client(AllOperations, BlockingClient):
    """Access to an Atoll cluster. Thread-safe. Use it as a context manager, or call `close`.

        from atoll import Client

        with Client("http://127.0.0.1:7401", access_key="...", secret_key="...") as client:
            client.create_bucket("recipes")
            client.put("recipes", "soup.txt", b"Boil water.")
            print(client.get("recipes", "soup.txt").read())  # b'Boil water.'
            print(client.stat("recipes", "soup.txt").size)  # 11
            print([entry.key for entry in client.list("recipes")])  # ['soup.txt']
            client.delete("recipes", "soup.txt")

    Give one endpoint or several; the client learns the addresses of all other peers. It spreads requests over the
    peers, sends large objects directly to one of their owners, and goes on at another peer if one fails. With
    `pin=True` it uses the given endpoints only. After os.fork() each process has connections of its own.

    Methods raise subclasses of AtollError: NotFound, Denied, Conflict (a condition does not hold, a name is taken, a
    bucket is not empty), Invalid (the request is wrong), Unavailable (no peer could do it, with retries for
    `patience_s`), UnknownOutcome (a write may or may not have been done), Full and Corrupt.

    If the answer to a read is lost, the client repeats the request. It also repeats a put, copy or delete of an object, if
    that write has no condition. If the repeated write is refused, the method raises UnknownOutcome, whose `__cause__` is
    the refusal. The client does not repeat a write that could undo another client's change or create a duplicate. Where it
    can, it checks with a read whether such a write was done. Without that confirmation, it raises UnknownOutcome.
    """

    def __init__(
        self,
        endpoints: str | Sequence[str],
        *,
        access_key: str | None = None,
        secret_key: str | None = None,
        token: str | None = None,
        pin: bool = False,
        patience_s: float = PATIENCE_S,
        tls: ssl.SSLContext | None = None,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        """`endpoints` are addresses of the HTTP API, whose port is the peer's S3 port + 1. `token` is the token of a
        session (`sign_in`), instead of an access key. If this machine does not trust the peers' certificates, pass an SSL
        context that trusts them as `tls`. The client does not connect yet. Raises Invalid for malformed endpoints or
        credentials."""
        super().__init__(endpoints, access_key, secret_key, token=token, pin=pin, patience_s=patience_s)
        self._connections = Connections(tls)
        self._watcher = Watcher(self._core.pulse, self._connections.unconnected)
        self._core.pulse.on_wait = self._watcher.wake
        self._sleep = sleep
        self._begin_anew()
        in_child(self, Client._begin_anew)

    def _begin_anew(self) -> None:
        """Make the lock of `_learn`. Runs again after a fork, during which another thread may have held it."""
        self._learning = threading.Lock()

    def close(self) -> None:
        """Close all connections. Requests under way in other threads end with an error. Later requests raise
        RuntimeError."""
        self.on_trouble(lambda said: None)  # it is expected that these requests fail
        self._watcher.close()
        self._connections.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Close the client."""
        self.close()

    # objects

    def put(
        self,
        bucket: str,
        key: str,
        data: Data,
        *,
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        if_match: str | None = None,
        if_none_match: str | None = None,
        progress: Progress | None = None,
        prefer_owner: bool | None = None,
        cache_control: str | None = None,
        content_disposition: str | None = None,
        content_encoding: str | None = None,
        content_language: str | None = None,
        expires: str | None = None,
        tags: Mapping[str, str] | None = None,
        parts: int = 0,
        resume: bool = True,
    ) -> Stored:
        """Store an object. `data` is bytes, a path, a binary file, or an iterable of byte blocks. The total length of an
        iterable need not be known. Without `content_type`, a path gets a type by the name of the object or file.

        With `if_none_match="*"`, the object is stored only if its name is free. With `if_match=ETAG`, it only replaces an
        object that has this ETag. If the condition does not hold, the method raises Conflict. With `if_match`, a missing
        object may raise NotFound instead.

        The client compares the stored size and, where it can, the ETag with what it sent, and raises Corrupt if they
        differ. After Corrupt or UnknownOutcome, the object may have changed. It may also have changed if an exception comes
        from your own code, in `data` or `progress`, while the client is retrying. The earlier attempt may then have stored
        the object. After any other error, the object is unchanged.

        The arguments from `cache_control` to `expires` are HTTP headers that are stored with the object and sent to its
        readers. They do not change the bytes: `content_encoding="gzip"` says that `data` is compressed already, and `get`
        returns it as it was stored.

        `prefer_owner` says whether to send the object directly to a peer that will store it. By default, the client does
        that for large objects. This works only for operators, because other users cannot look these peers up.

        With `parts=N`, a large body is sent in parts through several peers, N parts at a time. A stream counts as large
        from 32 MiB on, and any other body if it has more than 64 MiB. A stream or an open file sends at most 2 parts at a
        time. The object's ETag is then made from the ETags of the parts. Some data can be read only once: a pipe, or an
        iterable that is not a sequence. Without parts, the client cannot retry the upload of such data once it has read
        more than 4 MiB.

        If an upload in parts is interrupted, a later put of the same bytes to the same name resumes it. The content type,
        headers and tags must be the same. For a stream or an open file, the metadata must be the same, too. The upload
        begins anew if `resume` is False, or if your access key may not read.
        """
        content_type = content_type or type_of_data(key, data)
        described = cache_control, content_disposition, content_encoding, content_language, expires
        call = objects.put(bucket, key, content_type, metadata, if_match, if_none_match, described, tags)
        source = source_of(data)
        self._learn(transfer=not is_small(source))
        if parts and worth_parts(source.size):
            from atoll.client.transfers.uploading import (
                Uploading,  # only here: short commands need no threads
            )

            kept = objects.kept_headers(content_type, metadata, described, tags)
            assembly = self._prepare_parts(bucket, key, kept, (if_match, if_none_match))
            done = Uploading(self, assembly, source, at_once=parts, resume=resume, progress=progress).run()
            if isinstance(done, Stored):
                return done
            source = done
        body = Metered(source, self._core.chunk_bytes, progress)
        stored = self._run(call, body, self._owners(bucket, key, body.size, prefer_owner))
        return check_stored(body.hasher, stored)

    def get(
        self,
        bucket: str,
        key: str,
        *,
        span: tuple[int, int | None] | None = None,
        if_match: str | None = None,
        if_none_match: str | None = None,
        progress: Progress | None = None,
        prefer_owner: bool | None = None,
        size_hint: int | None = None,
        version: str | None = None,
    ) -> Download:
        """Open an object for reading. The Download that is returned delivers its bytes.

        If the peer fails, another one delivers the rest, unless the object was replaced or deleted meanwhile. The bytes of
        a whole object are compared with its ETag, if the client can compute that (`Download.verified`).

        `span=(start, stop)` reads from the offset `start` up to, but not including, `stop`. `(start, None)` reads to the
        end, and `(-n, None)` reads the last n bytes.

        If you know the object's size, pass it as `size_hint`. An operator's client then reads a large object directly from
        a peer that stores it. `prefer_owner` overrides that choice, as in `put`.

        Raises NotFound for a missing bucket or object, and Invalid if a non-empty `span` begins after the last byte. Raises
        Conflict if a condition does not hold; for `if_none_match`, the error's code is NotModified.
        """
        self._learn(transfer=True)
        incoming = Incoming(bucket, key, span, if_match, if_none_match, self._core.chunk_bytes, version)
        attempts = self._core.attempts(incoming.request(), self._owners(bucket, key, size_hint, prefer_owner))
        return Download(self._core, self._connections, self._sleep, incoming, attempts, progress)

    def open(self, bucket: str, key: str, *, version: str | None = None) -> ObjectFile:
        """Open an object as a binary file that can seek, for libraries such as `zipfile` and pyarrow. The file fetches the
        ranges that you read, and reads ahead while you read sequentially. Close it, or use it as a context manager.

        All bytes come from one version, also if a peer fails. If the object is replaced or deleted meanwhile, the file goes
        on with the old version, provided that the bucket keeps it and you may read it. Otherwise a read raises Conflict or
        NotFound. After any error, seek before you read again. Peers verify every byte that they send, but the client
        cannot compare a range with the ETag.

        Raises NotFound for a missing bucket or object, and KeyNeeded for an object that is encrypted with SSE-C.
        AsyncClient lacks this method, because reading a file blocks; use `get` with `span` there.
        """
        info = self.stat(bucket, key, version=version)
        if info.needs_key:
            raise KeyNeeded(
                f"open {bucket}/{key}: it is encrypted with SSE-C; read it with an S3 client and its key"
            )
        return ObjectFile(self.get, info, version)

    def same_bytes(self, data: Data, info: ObjectInfo) -> bool | None:
        """Whether `data` has the same bytes as an object. Compares size and ETag, and downloads nothing. Reading `data`
        consumes a stream.

        If the sizes are known to differ, returns False. Otherwise the ETag decides. Returns None if the ETag cannot be
        compared, as after an upload in parts through S3.
        """
        self._learn(transfer=True)
        return same_bytes(source_of(data), info, self._core.chunk_bytes)

    def versions(
        self,
        bucket: str,
        prefix: str = "",
        *,
        after: tuple[str, str | None] | None = None,
        page_limit: int | None = None,
    ) -> Iterator[VersionInfo]:
        """Yield every version and delete marker of the objects whose names begin with `prefix`. They are sorted by name,
        and then newest first. `after` is a key and a version after which to begin; None stands for all of its versions.
        `page_limit` is the maximum number of versions in one request."""
        while True:
            page = self._run(objects.versions_page(bucket, prefix, after, page_limit))
            yield from page.versions
            if page.next is None:
                return
            after = page.next

    @overload
    def list(
        self,
        bucket: str,
        prefix: str = "",
        *,
        delimiter: None = None,
        after: str | None = None,
        page_limit: int | None = None,
        metadata: bool = False,
        at: datetime | None = None,
    ) -> Iterator[ObjectInfo]: ...

    @overload
    def list(
        self,
        bucket: str,
        prefix: str = "",
        *,
        delimiter: str | None,
        after: str | None = None,
        page_limit: int | None = None,
        metadata: bool = False,
        at: datetime | None = None,
    ) -> Iterator[ObjectInfo | Prefix]: ...

    def list(
        self,
        bucket: str,
        prefix: str = "",
        *,
        delimiter: str | None = None,
        after: str | None = None,
        page_limit: int | None = None,
        metadata: bool = False,
        at: datetime | None = None,
    ) -> Iterator[ObjectInfo | Prefix]:
        """Yield every object whose name begins with `prefix`, fetched page by page.

        With `delimiter`, names are grouped like files in folders. If a name contains the delimiter after `prefix`, the
        listing yields a Prefix instead, which is the name up to and including that delimiter. Each Prefix appears only
        once. `after` skips the names up to and including this one. `page_limit` is the maximum number of entries in one
        request, not in the whole listing. `metadata` and `at` are as for `list_page`.

        With `at`, some objects that existed at that time may be missing or unreadable. The listing then yields all other
        entries, and finally raises the error of the first such object.
        """
        missing: AtollError | None = None
        while True:
            page = self.list_page(
                bucket, prefix, delimiter=delimiter, after=after, limit=page_limit, metadata=metadata, at=at
            )
            yield from page.entries()
            missing = missing or next(iter(page.missing.values()), None)
            if page.next is None:
                break
            after = page.next
        if missing:
            raise missing

    # cluster

    def restore_step(
        self,
        step: str,
        entries: Sequence[Mapping[str, Any]] = (),
        *,
        dry: bool = False,
        content: Callable[[], Iterator[bytes]] | None = None,
        note: Mapping[str, Any] | None = None,
    ) -> Sequence[restoring.EntryResult]:
        """Send one step of a restore from a backup, as `atoll backup restore` does. For operators. For a step whose entries
        have bytes, pass a function as `content`, which returns an iterator over all those bytes. The client calls
        that function anew for each attempt. If the iterator raises an exception, nothing is stored."""
        call, source = restoring.step(step, entries, dry, note, content)
        return self._run(call, Metered(source, self._core.chunk_bytes, None) if source else None)

    # inside

    def _learn(self, *, transfer: bool) -> None:
        """Refresh the list of peers and the chunk size if that is due.

        `transfer`: the request that follows transfers an object (`Core.should_learn`). If another thread is refreshing
        already, `Core.waits_to_learn` says whether to wait for it.
        """
        if not self._core.should_learn(transfer=transfer):
            return
        if not self._learning.acquire(blocking=self._core.waits_to_learn(transfer=transfer)):
            return
        try:
            self._run_steps(cluster.refresh(self._core, transfer=transfer))
        finally:
            self._learning.release()

    def _run[T](self, call: Call[T], body: Metered | None = None, preferred: Sequence[str] = ()) -> T:
        """Run one call, with retries at other peers, and return its parsed answer.

        `body`: the bytes of a put. `preferred`: the peers to try first. Raises the final AtollError (`attempts`), or
        the body's own error if reading it fails.
        """
        if call.request.repeat is Repeat.ONCE:
            return self._run_steps(once(call, self._core.book))
        if self._core.learns_before(call):
            self._learn(transfer=False)
        headers = self._core.headers(call.request)
        with self._core.attempts(call.request, preferred) as attempts:
            while True:
                url = attempts.pick()
                waiting = self._core.waiting(url, attempts, body)
                try:
                    answer = self._connections.send(
                        url, call.request, headers, body, waiting, self._core.connect_s()
                    )
                    return self._core.judge(call, answer.status, answer.headers, answer.read(), attempts)
                except AttemptError as failure:
                    if self._core.failed(failure, call.request, body):
                        self._learn(transfer=True)
                    pause_s = attempts.failed(failure, can_repeat=body is None or body.can_repeat())
                except BodyError as problem:
                    attempts.abandoned()
                    attempts.raise_if_in_doubt(problem.cause)
                    raise problem.cause from None
                finally:
                    waiting.end()
                self._core.tell(call.request, attempts, pause_s)
                self._sleep(pause_s)

    def _run_steps[T](self, steps: Steps[T]) -> T:
        """Run the steps of an operation one after the other, and return its result. An AtollError of a step is thrown
        into the generator."""
        try:
            step = next(steps)
            while True:
                result: Any = None
                try:
                    if isinstance(step, Call):
                        result = self._run(step)
                    elif callable(step):
                        result = step()
                    else:
                        self._sleep(step)
                except AtollError as problem:
                    step = steps.throw(problem)
                else:
                    step = steps.send(result)
        except StopIteration as end:
            return end.value  # type: ignore[no-any-return]
