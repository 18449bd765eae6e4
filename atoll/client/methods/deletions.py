"""Deletes many objects with few requests: which objects to name in each, and which to try again. No I/O."""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import batched
from typing import Any

from atoll.client.model import Deleted
from atoll.client.protocol import wire
from atoll.client.protocol.attempts import still_unknown
from atoll.client.protocol.calls import Call
from atoll.client.protocol.wire import Repeat, Request, error_of_one, parse_json
from atoll.errors import UnknownOutcome

MOST = 1000
"""The most objects that one request may name."""
TRIES = 5
"""How often an object is tried that could not be deleted. Each time the peer itself tries for up to 5 s."""
PAUSE_S = 0.2
"""The pause after the first try; it grows by this with each further one."""

KeyOrVersion = str | tuple[str, str]
"""A key, or a key and the id of one of its versions."""


class Deletions:
    """The state of deleting up to MOST objects. Sends nothing: run `call` and `take` its result while objects are
    `left`.

    An object whose deletion failed with a retryable error, as without a majority, is in the next request again. All
    requests have the same operation id, so that one that arrives late does not delete what was written since.
    """

    def __init__(self, bucket: str, keys: Sequence[KeyOrVersion]) -> None:
        """Begin with all `keys` in `left`, and draw the operation id for all requests."""
        self.bucket = bucket
        self.results: list[Deleted] = []
        """The final results so far, in no particular order."""
        self.left = [(one, None) if isinstance(one, str) else one for one in keys]
        """The objects that are still to be deleted, as pairs of key and version."""
        self.pause_s = 0.0
        """How long to wait before the next request."""
        self._operation = wire.operation_header()
        self._tries = 0
        self._in_doubt: set[tuple[str, str | None]] = set()  # objects that an attempt may have deleted

    def call(self) -> Call[Sequence[Deleted]]:
        """Build the call that deletes the objects in `left`; pass its result to `take`. Raises Invalid for a malformed
        key or bucket name."""
        entries = []
        for key, version in self.left:
            wire.quote_key(key)
            entries.append({"key": key} if version is None else {"key": key, "version": version})
        what = f"delete {len(entries)} objects of {self.bucket}"
        headers = {"Content-Type": "application/json", **self._operation}
        body = json.dumps({"objects": entries}, ensure_ascii=False).encode()
        path = f"{wire.bucket_path(self.bucket)}/delete"
        repeat = wire.repeat_of_deletion(version for _, version in self.left)
        request = Request("POST", path, what, repeat, headers, body, silence_s=wire.UPLOAD_SILENCE_S)

        def parse(status: int, headers: Mapping[str, str], body: bytes) -> Sequence[Deleted]:
            """Read the answer: one result for each object, which may hold an error."""
            return [self._result(entry) for entry in parse_json(body, what).get("results", ())]

        return Call(request, parse, on_doubt=self.note_doubt)

    def note_doubt(self) -> None:
        """Note that an attempt whose outcome is unknown may have deleted the objects in `left`."""
        self._in_doubt.update(self.left)

    def _result(self, entry: Mapping[str, Any]) -> Deleted:
        """The result for one object, from its JSON."""
        key, error = str(entry["key"]), entry.get("error")
        if error is not None:
            return Deleted(self.bucket, key, error=error_of_one(error, f"delete {self.bucket}/{key}"))
        version = entry.get("version")
        return Deleted(
            self.bucket, key, bool(entry.get("existed")), version, marker=bool(entry.get("marker"))
        )

    def take(self, results: Sequence[Deleted]) -> None:
        """Record the results of the last call, which are in the order of `left`, and set `pause_s`. Objects with a
        retryable error stay in `left`, for up to TRIES tries. The results of all others go to `self.results`. There an
        error becomes UnknownOutcome if an earlier attempt may have deleted the object."""
        self._tries += 1
        again = []
        for asked, result in zip(self.left, results, strict=True):
            error = result.error
            if isinstance(error, UnknownOutcome):
                self._in_doubt.add(asked)
            once = asked in self._in_doubt and wire.repeat_of_deletion([asked[1]]) is Repeat.ONCE
            if error is not None and error.retry and self._tries < TRIES and not once:
                again.append(asked)
            elif error is not None and asked in self._in_doubt and not isinstance(error, UnknownOutcome):
                self.results.append(
                    replace(result, error=still_unknown(f"delete {self.bucket}/{result.key}", error))
                )
            else:
                self.results.append(result)
        self.left = again
        self.pause_s = PAUSE_S * self._tries


def pages(bucket: str, keys: Iterable[KeyOrVersion]) -> Iterator[Deletions]:
    """Divide the objects into deletions of at most MOST objects."""
    for page in batched(keys, MOST, strict=False):
        yield Deletions(bucket, list(page))
