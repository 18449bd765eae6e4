"""Puts and gets many small objects with one request. For the commands; not part of the public interface.

MANY-2  An object that a batch has not done is sent alone, so refusals are reported by the code for single requests. A
    put keeps its bytes and its operation id for that, so that it makes no second version. Only if the whole batch finds
    the cluster unavailable, after the usual retries, is that the error of each object.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

import msgpack

from atoll.base.batches import MSGPACK
from atoll.base.etag import EtagHasher
from atoll.client.content.bodies import MemorySource
from atoll.client.methods import objects
from atoll.client.model import DESCRIBED, ObjectInfo, Stored
from atoll.client.protocol import wire
from atoll.client.protocol.calls import Call, Headers
from atoll.client.protocol.core import Metered
from atoll.client.protocol.wire import Repeat, Request
from atoll.client.transfers.transfer import check_stored, same_bytes
from atoll.errors import AtollError, Unavailable, UnknownOutcome

if TYPE_CHECKING:
    from atoll.client.sync import Client

PAUSE_S = 30.0
"""How long no batch is sent after one was refused as a whole, as by a peer without these routes, or by a proxy."""


class SmallPut:
    """An unconditional put of bytes in memory. Pass it to `Batches.put`, and then call `result`."""

    def __init__(
        self, bucket: str, key: str, data: bytes, content_type: str | None, metadata: Mapping[str, str] | None,
        tags: Mapping[str, str] | None, described: Mapping[str, str | None],
    ) -> None:  # fmt: skip
        """The arguments are those of `Client.put`; `described` has those in DESCRIBED. Raises Invalid as that does."""
        self.bucket, self.key, self.data = bucket, key, data
        values = [described.get(name) for name in DESCRIBED]
        self.call = objects.put(bucket, key, content_type, metadata, None, None, values, tags)
        self.outcome: Stored | Unavailable | None = None
        self.in_doubt = False
        """Whether a batch may have stored the object, although there is no `outcome`."""

    @property
    def is_done(self) -> bool:
        return self.outcome is not None

    def result(self, client: Client) -> Stored:
        """Return or raise what `Client.put` would. Sends the object alone unless it `is_done`."""
        if isinstance(self.outcome, Unavailable):
            raise self.outcome
        chunk_bytes = client._core.chunk_bytes
        if self.outcome is None:
            call = replace(self.call, request=replace(self.call.request, in_doubt=self.in_doubt))
            body = Metered(MemorySource(self.data), chunk_bytes, None)
            stored = client._run(call, body)
            return check_stored(body.hasher, stored)
        hasher = EtagHasher(chunk_bytes)
        hasher.update(self.data)
        return check_stored(hasher, self.outcome)


@dataclass(frozen=True, slots=True)
class SmallObject:
    """An object that a batch has fetched and verified, or the error that says why the batch has failed."""

    outcome: tuple[ObjectInfo, bytes] | Unavailable
    is_done = True

    def result(self) -> tuple[ObjectInfo, bytes]:
        if isinstance(self.outcome, Unavailable):
            raise self.outcome
        return self.outcome


class Batches:
    """Sends batches through a client. Thread-safe. The caller keeps their limits (`atoll.base.batches.in_batches`)."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._paused_until_s = 0.0

    def put(self, puts: Sequence[SmallPut]) -> None:
        """Try to store objects of one bucket, each with another key, and note in each put what became of it."""

        def note_doubt() -> None:
            for put in puts:
                put.in_doubt = True

        entries = [{"key": put.key, "data": put.data, "headers": put.call.request.headers} for put in puts]
        try:
            results = (
                self._send("put", puts[0].bucket, entries, Repeat.SAME_RESULT, note_doubt) if puts else []
            )
        except Unavailable as error:
            for put in puts:
                put.outcome = error
            return
        for put, result in zip(puts, results, strict=True):
            if "etag" in result:
                put.outcome = Stored(
                    put.bucket, put.key, len(put.data), result["etag"], result.get("version")
                )
            elif "error" in result and result["error"]["code"] == UnknownOutcome.code:
                put.in_doubt = True

    def get(self, bucket: str, names: Sequence[tuple[str, str | None]]) -> list[SmallObject | None]:
        """Try to fetch objects by key and version. The result is None for each that must be fetched alone."""
        entries = [{"key": key, "version": version} for key, version in names]
        try:
            results = self._send("get", bucket, entries, Repeat.FREELY)
        except Unavailable as error:
            return [SmallObject(error)] * len(names)
        return [self._verified(bucket, key, result) for (key, _), result in zip(names, results, strict=True)]

    def _verified(self, bucket: str, key: str, result: Mapping[str, Any]) -> SmallObject | None:
        if "data" not in result:
            return None
        data, headers = result["data"], {name.lower(): value for name, value in result["headers"].items()}
        info = ObjectInfo.from_headers(bucket, key, headers, len(data))
        is_same = same_bytes(MemorySource(data), info, self._client._core.chunk_bytes)
        return None if is_same is False else SmallObject((info, data))

    def _send(
        self, route: str, bucket: str, entries: Sequence[Mapping[str, Any]], repeat: Repeat,
        on_doubt: Callable[[], None] = lambda: None,
    ) -> Sequence[Mapping[str, Any]]:  # fmt: skip
        """Return a result for each entry; an empty one if the batch was refused. Raises Unavailable."""
        refused: list[Mapping[str, Any]] = [{}] * len(entries)
        if time.monotonic() < self._paused_until_s:
            return refused
        what = f"{route} a batch of {len(entries)} objects in {bucket}"

        def parse(status: int, headers: Headers, body: bytes) -> Sequence[Mapping[str, Any]]:
            if headers.get("content-type") != MSGPACK:
                raise AtollError(f"{what}: the answer is not from an Atoll API")
            return list(msgpack.unpackb(body)["results"])

        try:
            path, body = f"{wire.bucket_path(bucket)}/{route}", msgpack.packb({"objects": entries})
            headers = {"Content-Type": MSGPACK}
            request = Request(
                "POST", path, what, repeat, headers, body, silence_s=wire.UPLOAD_SILENCE_S, is_transfer=True
            )
            self._client._learn(transfer=True)
            return self._client._run(Call(request, parse, on_doubt=on_doubt))
        except AtollError as error:
            # After a lost answer, the retry's refusal is the cause of an UnknownOutcome.
            cause = error.__cause__ if isinstance(error.__cause__, AtollError) else error
            if isinstance(cause, Unavailable):
                raise
            if cause is not error or error.status >= 500:
                on_doubt()
            self._paused_until_s = time.monotonic() + PAUSE_S
            return refused
