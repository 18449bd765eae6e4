"""The state of an upload in parts: its requests, the parts that peers have, and the expected result. Sends nothing.

**Resuming.** The client stores nothing about its uploads. To find an interrupted one, it lists the unfinished uploads
of the same key. It resumes an upload with the same content type, headers and tags, if the first or the last part has
the bytes that are to be sent. It compares each part, and sends those that differ. So an upload can also be resumed
after the file has changed. The object's metadata may differ, because they are sent again at the end.

**Two clients.** Another client may be working on the same upload. Then one of the two finds that the upload is gone, or
has other parts, and begins a new one. A stream cannot begin anew. So a stream resumes only an upload with the same
metadata. An upload without parts is resumed only if it is that of a file, whose metadata include the time when the file
was modified.
"""

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from atoll.base.display import size_text
from atoll.base.etag import EtagHasher, etag_of_parts
from atoll.client.content.parts import RULE, part_bytes
from atoll.client.content.pieces import Piece
from atoll.client.methods.objects import Conditions, uploads_page
from atoll.client.model import CUT, META_PREFIX, VERSION, Stored, UploadInfo, unquoted
from atoll.client.protocol import wire
from atoll.client.protocol.calls import Call, Headers, Steps
from atoll.client.protocol.wire import Repeat, Request, parse_json
from atoll.errors import AtollError, Corrupt, Denied

_OF_FILE = f"{META_PREFIX}mtime"
"""The header with a file's time of modification, which `atoll put` adds."""
COMPARED = 8
"""The most unfinished uploads of one key that are compared."""


class Part(NamedTuple):
    """A part that a peer has stored."""

    number: int
    size: int
    etag: str


class Begun(NamedTuple):
    """An unfinished upload, with one page of its parts."""

    headers: dict[str, str]
    """The headers that a put of the same object would have, names in lower case."""
    parts: list[Part]
    next: int | None
    """Ask for parts after this number for the next page; None on the last one."""


class Assembly:
    """One upload in parts. Thread-safe."""

    def __init__(
        self,
        bucket: str,
        key: str,
        kept: Mapping[str, str],
        given: Conditions,
        chunk_bytes: int,
    ) -> None:
        """`kept`: the headers that are stored with the object. `given`: the ETags for If-Match and If-None-Match."""
        self.bucket = bucket
        self.key = key
        self.what = f"put {bucket}/{key}"
        self.upload = ""
        self._kept = dict(kept)
        self._conditions = wire.conditions(*given)
        self.chunk_bytes = chunk_bytes
        self._renamed = False
        """Whether the upload was begun with other metadata than the object should have."""
        self._leftover_bytes = 0
        """Bytes in unfinished uploads to this key that have other content."""
        self._may_resume = True
        """False once `find` was denied the listing of uploads."""
        self._there: dict[int, Part] = {}  # the parts that the upload had when it was resumed
        self._etags: dict[int, str] = {}  # of the parts that have the right bytes

    # requests

    def _call[T](
        self, method: str, query: Mapping[str, object], parse: Callable[[dict[str, Any]], T], **more: Any
    ) -> Call[T]:
        """A call about uploads to this key, whose answer is JSON. It may be repeated freely, because no object changes
        before the upload is completed. `more`: further fields of the request."""
        request = Request(method, self._path(query), self.what, Repeat.FREELY, **more)
        return Call(request, lambda status, headers, body: parse(parse_json(body, self.what)))

    def _path(self, query: Mapping[str, object]) -> str:
        return wire.object_path(self.bucket, self.key, route="uploads") + wire.query(query)

    def candidates(self, uploads: Sequence[UploadInfo]) -> list[str]:
        """The ids of the uploads of exactly this key, the newest first, at most COMPARED. `uploads` is a page of the
        bucket's listing, in its order."""
        found = [one.upload for one in uploads if one.key == self.key]
        return found[: -COMPARED - 1 : -1]

    def state_of(self, upload: str, after: int) -> Call[Begun]:
        """The call that gets the headers of an upload, and a page of its parts with numbers above `after`."""

        def parse(answer: dict[str, Any]) -> Begun:
            return Begun(_headers(answer), [_part(one) for one in answer["parts"]], answer.get("next"))

        return self._call("GET", {"upload": upload, "after": after}, parse)

    def begin(self) -> Call[str]:
        """The call that begins a new upload. Its result is the id, to be passed to `adopt`. After a lost answer the
        retry begins a second upload, and the first may stay unfinished."""
        return self._call("POST", {}, lambda answer: str(answer["upload"]), headers=self._kept | {CUT: RULE})

    def put(self, number: int) -> Call[Part]:
        """The call that sends a part. Its body is passed separately."""
        return self._call(
            "PUT", {"upload": self.upload, "part": number}, _part, silence_s=wire.UPLOAD_SILENCE_S
        )

    def complete(self) -> Call[Stored]:
        """The call that makes the object from the parts recorded by `has` and `stored`. It carries the put's
        conditions, and the user metadata if the resumed upload was begun with others.

        The request may be repeated even with conditions: peers give the same answer as long as they still find the
        version that it made.
        """
        parts = [{"number": number, "etag": f'"{etag}"'} for number, etag in sorted(self._etags.items())]
        fields: dict[str, object] = {"parts": parts}
        if self._renamed:
            fields["metadata"] = {name.removeprefix(META_PREFIX): text for name, text in self._own.items()}
        path, body = self._path({"upload": self.upload}), json.dumps(fields).encode()
        sent = {"Content-Type": "application/json"} | self._conditions
        request = Request(
            "POST", path, self.what, Repeat.SAME_RESULT, sent, body, silence_s=wire.UPLOAD_SILENCE_S
        )

        def parse(status: int, headers: Headers, body: bytes) -> Stored:
            """Read the new object's size, ETag and version from the answer."""
            answer = parse_json(body, self.what)
            etag = unquoted(str(answer["etag"]))
            return Stored(self.bucket, self.key, int(answer["size"]), etag, headers.get(VERSION))

        return Call(request, parse)

    # the parts that peers have

    @property
    def _own(self) -> dict[str, str]:
        """The headers with the user's metadata."""
        return _metadata({name.lower(): value for name, value in self._kept.items()})

    def matches(self, begun: Begun, *, streams: bool) -> bool:
        """Whether an upload has the content type, HTTP headers and tags that this object needs. If the body is a stream
        (`streams`), the user metadata must be the same, too."""
        wanted = {name.lower(): value for name, value in self._kept.items()}
        wanted.setdefault("content-type", "application/octet-stream")
        if streams:
            return begun.headers == wanted
        return wanted.items() - self._own.items() == begun.headers.items() - _metadata(begun.headers).items()

    def find(
        self, first: Piece, pieces: Callable[[], Iterator[Piece] | None], tell: Callable[[str], None]
    ) -> Steps[bool]:
        """Look for an unfinished upload to this key that can be resumed, and adopt it. Returns whether there is one; if
        not, the caller must `adopt` a new one. Only the `candidates` on the listing's first page are compared. Rejected
        uploads are counted for `leftover_message`. An access key that may not read finds none.

        An upload can be resumed if its headers match, and its first or last part has the bytes of the body. One without
        parts can if it was begun for a file and the body is no stream. Of a stream, only part 1 is compared.

        `first` is the first part of the body. `pieces()` returns all parts again, and None for a stream.
        `tell(sentence)` is called if parts of an earlier attempt are used.
        """
        streams = pieces() is None
        try:
            page, _ = yield uploads_page(self.bucket, self.key, {})
        except Denied:
            self._may_resume = False
            return False
        for upload in self.candidates(page):
            try:
                begun: Begun = yield self.state_of(upload, 0)
                there, following = list(begun.parts), begun.next
                while following is not None:
                    more: Begun = yield self.state_of(upload, following)
                    there, following = there + more.parts, more.next
            except AtollError as problem:
                if not is_gone(problem):
                    raise
                continue  # it was completed or aborted meanwhile
            size = sum(part.size for part in there)
            if self.matches(begun, streams=streams):
                self.adopt(upload, there, begun)
                if not begun.parts and _OF_FILE in begun.headers and not streams:
                    return True
                for number in sorted({min(self._there), max(self._there)}) if there else ():
                    if (yield partial(self._has_number, number, first, pieces)):
                        tell(
                            f"{self.what}: resumes an interrupted upload, of which {size_text(size)} are stored"
                        )
                        return True
            self._leftover_bytes += size
        return False

    def _has_number(self, number: int, first: Piece, pieces: Callable[[], Iterator[Piece] | None]) -> bool:
        """Whether the peers have the part of this number with the right bytes; if so, it is recorded as by `has`. False
        for a later part of a stream, which was not read yet. The other arguments are those of `find`."""
        if number == first.number:
            return self.has(first)
        return any(self.has(piece) for piece in pieces() or () if piece.number == number)

    def adopt(self, upload: str, there: Sequence[Part], begun: Begun | None = None) -> None:
        """Use the upload with the id `upload` from now on, and forget the parts verified so far. `there`: the parts
        that it has. `begun`: its description if it is resumed; None for a new upload."""
        self.upload = upload
        self._renamed = begun is not None and _metadata(begun.headers) != self._own
        self._there = {part.number: part for part in there}
        self._etags.clear()

    def leftover_message(self) -> str:
        """A message for the user about the unfinished uploads that `find` has rejected, for after the upload; "" if
        they hold no bytes."""
        if not self._leftover_bytes:
            return ""
        place = f"{self.bucket}/{self.key}"
        return (
            f"{self.what}: an unfinished upload of other content still uses {size_text(self._leftover_bytes)};"
            f" `atoll uploads --abort {place}` removes it"
        )

    def kept_message(self) -> str:
        """A message for the user if the upload fails with Unavailable; "" if no part was stored, or if the access key
        may not look for the upload."""
        if not (self._etags and self._may_resume):
            return ""
        return f"{self.what}: the parts sent so far are kept; repeat the put to resume it"

    def has(self, piece: Piece) -> bool:
        """Whether the peers have this part with the same bytes. If so, records it as stored, for `complete`. Reads and
        hashes the part if the resumed upload has one of the same number and size."""
        if piece.number in self._etags:
            return True
        there = self._there.get(piece.number)
        if there is None or there.size != piece.size:
            return False
        hasher = EtagHasher(self.chunk_bytes)
        for block in piece.source.blocks():
            hasher.update(block)
        if hasher.etag() != there.etag:
            return False
        self._etags[piece.number] = there.etag
        return True

    def stored(self, part: Part) -> None:
        """Record a part that the caller has sent and verified, for `complete`."""
        self._etags[part.number] = part.etag

    def check(self, stored: Stored) -> Stored:
        """Return `stored`. Raises Corrupt if the ETag shows that the object is not made of the parts that were sent."""
        wanted = etag_of_parts([etag for _, etag in sorted(self._etags.items())])
        if stored.etag != wanted:
            raise Corrupt(
                f"{self.what}: the peer stored another object than was sent ({stored.etag}); put it again"
            )
        return stored


def _part(answer: Mapping[str, Any]) -> Part:
    return Part(int(answer["number"]), int(answer["size"]), str(answer["etag"]))


def _headers(upload: Mapping[str, Any]) -> dict[str, str]:
    """The headers, with names in lower case, of a put that would make the same object as an unfinished upload. `upload`
    is the JSON that a peer answers about it."""
    found = {"content-type": str(upload.get("content_type"))}
    found |= {name.lower(): str(value) for name, value in (upload.get("headers") or {}).items()}
    found |= {META_PREFIX + name: str(value) for name, value in (upload.get("metadata") or {}).items()}
    return found | {name.lower(): value for name, value in wire.tags_header(upload.get("tags")).items()}


def is_whole(piece: Piece) -> bool:
    """Whether the first part of a stream is the whole stream, because it is shorter than a full part."""
    return piece.size < part_bytes(1)


def _metadata(headers: Mapping[str, str]) -> dict[str, str]:
    """Those headers that have the user's metadata. The names in `headers` must be in lower case."""
    return {name: value for name, value in headers.items() if name.startswith(META_PREFIX)}


def is_gone(error: AtollError) -> bool:
    """Whether an error means that a resumed upload cannot be used any more, and a new one is needed. Another client has
    completed or aborted it, or has sent other parts."""
    return error.code in ("NoSuchUpload", "InvalidPart")
