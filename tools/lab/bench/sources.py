"""The requests that clients send: put, get, range, head, delete, list. Each is assembled from prepared bytes.

Each class is a `Source` for one client. Keys consist of letters, digits, dashes and slashes, so they need no escaping.
"""

import base64
import hashlib
import hmac
import json
import random
import re
import time
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import cycle, islice, pairwise
from typing import Any
from urllib.parse import quote

from tools.lab.bench.bodies import Bodies
from tools.lab.bench.wire import Endpoint, Part

MORE = "more"
"""What `Source.judge` returns if the operation goes on with another request. All of them share one deadline."""
UPLOAD = re.compile(rb"<UploadId>([^<]+)<")
ETAG = re.compile(rb"\r\netag: *([^\r]*)", re.IGNORECASE)
NEXT = re.compile(rb'"next"\s*:\s*("(?:[^"\\]|\\.)*"|null)\s*\}\s*$')
REPEATED_S = 300.0
KEY = re.compile(rb"<Key>([^<]*)<")
ENTRY = re.compile(rb"(?:<Key>|<CommonPrefixes>\s*<Prefix>)([^<]*)<")
TOKEN = re.compile(rb"<NextContinuationToken>([^<]+)<")


@dataclass(frozen=True, slots=True)
class Heads:
    """Builds request heads for one bucket with one access key."""

    bucket: str
    access_key: str
    secret_key: str
    _ends: dict[tuple[Endpoint, int | None], bytes] = field(
        default_factory=dict, init=False, repr=False, compare=False
    )

    @property
    def base(self) -> str:
        """The bucket's path in the HTTP API."""
        return f"/v1/buckets/{self.bucket}"

    def of_object(self, method: str, name: str, endpoint: Endpoint, length: int | None = None) -> bytes:
        """The head of a request for an object, whose `name` must be URL-escaped already. `length`: the bytes of the
        body; None if no body follows."""
        return f"{method} {self.base}/objects/{name}".encode() + self.after_key(endpoint, length)

    def after_key(self, endpoint: Endpoint, length: int | None = None) -> bytes:
        """The part of a head after the path. It is built once for each endpoint and length."""
        found = self._ends.get((endpoint, length))
        if found is None:
            body = "" if length is None else f"Content-Length: {length}\r\n"
            found = self._ends[endpoint, length] = (
                f" HTTP/1.1\r\nHost: {endpoint.header}\r\n"
                f"Authorization: Bearer {self.access_key}:{self.secret_key}\r\n{body}\r\n"
            ).encode()
        return found


class S3Heads(Heads):
    """Builds signed request heads for the S3 port. The signature does not cover the body, as with rclone."""

    __slots__ = ()

    def of_object(self, method: str, name: str, endpoint: Endpoint, length: int | None = None) -> bytes:
        """The signed head of a request for an object. Without `length`, it is reused for up to REPEATED_S."""
        if length is not None:
            return self.signed(method, f"/{self.bucket}/{name}", "", endpoint, length)
        # Signatures are valid for 15 minutes, so reads repeat them: signing would slow the generator down.
        return _read_head(self, method, f"/{self.bucket}/{name}", endpoint, time.monotonic() // REPEATED_S)

    def signed(
        self,
        method: str,
        path: str,
        query: str,
        endpoint: Endpoint,
        length: int | None = None,
        more: str = "",
    ) -> bytes:
        """The signed head of any request. `query`: parameters in alphabetical order, each with a value. `path` and
        `query` must be URL-escaped already. `more`: further header lines, each with its line end; they are not signed."""
        date = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        signed = "host;x-amz-content-sha256;x-amz-date"
        canonical = (
            f"{method}\n{path}\n{query}\nhost:{endpoint.header}\nx-amz-content-sha256:UNSIGNED-PAYLOAD\nx-amz-date:{date}\n\n"
            f"{signed}\nUNSIGNED-PAYLOAD"
        )
        scope = f"{date[:8]}/us-east-1/s3/aws4_request"
        text = f"AWS4-HMAC-SHA256\n{date}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"
        signature = hmac.digest(_signing_key(self.secret_key, date[:8]), text.encode(), "sha256").hex()
        body = "" if length is None else f"Content-Length: {length}\r\n"
        return (
            f"{method} {path}{'?' * bool(query)}{query} HTTP/1.1\r\nHost: {endpoint.header}\r\n"
            "x-amz-content-sha256: UNSIGNED-PAYLOAD\r\n"
            f"x-amz-date: {date}\r\nAuthorization: AWS4-HMAC-SHA256 Credential={self.access_key}/{scope}, "
            f"SignedHeaders={signed}, Signature={signature}\r\n{body}{more}\r\n"
        ).encode()


@lru_cache(20_000)
def _read_head(heads: S3Heads, method: str, path: str, endpoint: Endpoint, _: float) -> bytes:
    """The signed head of a request without a body, cached. The last argument numbers the period of REPEATED_S, so that
    each period gets a new signature."""
    return heads.signed(method, path, "", endpoint)


@lru_cache(4)
def _signing_key(secret_key: str, day: str) -> bytes:
    """Derive the key with which S3 requests of `day` (YYYYMMDD) are signed."""
    key = f"AWS4{secret_key}".encode()
    for part in (day, "us-east-1", "s3", "aws4_request"):
        key = hmac.digest(key, part.encode(), "sha256")
    return key


class Source(ABC):
    """The requests of one client, and the check of their answers. Each client has its own."""

    keep = False
    """Whether `judge` needs the bodies."""
    head_only = False
    """Whether the requests are HEAD."""
    want: tuple[int, ...] = (200,)
    head = b""
    """Of the last answer. Only `run_on_threads` sets it."""

    def __init__(self, heads: Heads) -> None:
        self.heads = heads

    @abstractmethod
    def next(self, endpoint: Endpoint) -> Sequence[Part] | None:
        """The parts of the next request, or None if there are no more."""

    def judge(self, status: int, length: int, body: bytes) -> str:
        """Return "" if the answer to the last request is right, otherwise what is wrong, in a word or two. A listing
        also advances to its next page here. `length`: the answer's Content-Length. `body` is b"" unless `keep`."""
        return "" if status in self.want else f"status {status}"

    def weigh(self, length: int) -> tuple[int, int]:
        """(bytes moved, keys listed or deleted) for the request that `judge` has just accepted."""
        return length, 0


class S3Source(Source):
    """A source that needs the S3 port."""

    heads: S3Heads

    def signed(
        self, method: str, path: str, query: str, endpoint: Endpoint, body: Sequence[Part] | None = None, more: str = ""
    ) -> list[Part]:  # fmt: skip
        """A whole request for `path` below the bucket; see `S3Heads.signed`."""
        length = None if body is None else sum(map(len, body))
        head = self.heads.signed(method, f"/{self.heads.bucket}{path}", query, endpoint, length, more)
        return [head, *(body or ())]


class Put(Source):
    """Stores bodies of one size under the given names, until there are no more names."""

    def __init__(self, heads: Heads, bodies: Bodies, names: Iterable[str], size: int) -> None:
        """Sources that are given the same iterator as `names` divide its names among them."""
        super().__init__(heads)
        self._bodies = bodies
        self._names = iter(names)
        self._size = size

    def next(self, endpoint: Endpoint) -> Sequence[Part] | None:
        """The PUT request for the next name; None if no name is left."""
        name = next(self._names, None)
        if name is None:
            return None
        head = self.heads.of_object("PUT", name, endpoint, self._size)
        if self._size <= self._bodies.piece:
            return [head + self._bodies.small(name, self._size)]
        return [head, *self._bodies.parts(name, self._size)]

    def weigh(self, length: int) -> tuple[int, int]:
        """(bytes moved, keys counted) of the last request: the size of the body sent, and 0."""
        return self._size, 0


class S3Parts(S3Source):
    """Stores objects by multipart uploads, each one operation. `size` must divide into `parts` of whole pieces."""

    keep = True

    def __init__(self, heads: Heads, bodies: Bodies, names: Iterator[str], size: int, parts: int) -> None:
        super().__init__(heads)
        self._bodies = bodies
        self._names = names
        self._size = size
        self._parts = parts
        self._name = self._upload = self._listed = ""
        self._step = self._following = 0  # 0 begins the upload; then come its parts, and its completion

    def next(self, endpoint: Endpoint) -> Sequence[Part] | None:
        """The next request of this upload, or after any failure the first of another."""
        self._step, self._following = self._following, 0
        if not self._step:
            self._name, self._listed = next(self._names), ""
            return self.signed("POST", f"/{self._name}", "uploads=", endpoint, [])
        if self._step > self._parts:
            listed = f"<CompleteMultipartUpload>{self._listed}</CompleteMultipartUpload>"
            return self.signed("POST", f"/{self._name}", self._upload, endpoint, [listed.encode()])
        body = self._bodies.parts(self._name, self._size)
        each = len(body) // self._parts
        part = body[(self._step - 1) * each : self._step * each]
        return self.signed("PUT", f"/{self._name}", f"partNumber={self._step}&{self._upload}", endpoint, part)

    def judge(self, status: int, length: int, body: bytes) -> str:
        if status != 200 or b"<Error>" in body:
            return f"status {status}" if status != 200 else "error in the answer"
        if self._step > self._parts:
            return ""
        if self._step and (etag := ETAG.search(self.head)):
            self._listed += (
                f"<Part><PartNumber>{self._step}</PartNumber><ETag>{etag[1].decode()}</ETag></Part>"
            )
        elif begun := UPLOAD.search(body):
            self._upload = f"uploadId={quote(begun[1], safe='')}"
        else:
            return "no ETag" if self._step else "no upload"
        self._following = self._step + 1
        return MORE

    def weigh(self, length: int) -> tuple[int, int]:
        return self._size, 0


class Get(Source):
    """Reads the given objects again and again. `verify`: compare every byte."""

    method = "GET"

    def __init__(
        self, heads: Heads, bodies: Bodies, names: Sequence[str], size: int, *, verify: bool
    ) -> None:
        """`names` must not be empty. `size`: the length in bytes that each object must have."""
        super().__init__(heads)
        self.keep = verify
        self._bodies = bodies
        self._names = cycle(names)
        self._size = size
        self._asked = ""

    def next(self, endpoint: Endpoint) -> Sequence[Part] | None:
        """The request for the next name, which is remembered for `judge`."""
        self._asked = next(self._names)
        return [self.heads.of_object(self.method, self._asked, endpoint)]

    def judge(self, status: int, length: int, body: bytes) -> str:
        """What is wrong with the answer's status, length or (only with `verify`) bytes; "" if nothing is."""
        if status != 200:
            return f"status {status}"
        if length != self._size:
            return "wrong length"
        if self.keep and not self._bodies.matches(self._asked, self._size, body):
            return "wrong bytes"
        return ""


class Head(Get):
    """Sends HEAD requests for the given objects and checks the length in the answer."""

    method = "HEAD"
    head_only = True

    def __init__(self, heads: Heads, bodies: Bodies, names: Sequence[str], size: int) -> None:
        """`size`: the length in bytes that each answer must report."""
        super().__init__(heads, bodies, names, size, verify=False)

    def weigh(self, length: int) -> tuple[int, int]:
        """(0, 0): a HEAD counts neither bytes nor keys."""
        return 0, 0


class S3Range(S3Source):
    """Reads ranges at random, unaligned offsets of one object through the S3 port. `verify`: compare every byte."""

    want = (206,)

    def __init__(
        self, heads: Heads, bodies: Bodies, name: str, size: int, length: int, *, verify: bool
    ) -> None:
        """`size`: the bytes of the object. `length`: those of each range."""
        super().__init__(heads)
        self.keep = verify
        self._bodies = bodies
        self._name = name
        self._size = size
        self._length = length
        self._start = 0

    def next(self, endpoint: Endpoint) -> Sequence[Part] | None:
        """The request for another range; never None."""
        self._start = random.randint(0, self._size - self._length)
        asked = f"Range: bytes={self._start}-{self._start + self._length - 1}\r\n"
        return self.signed("GET", f"/{self._name}", "", endpoint, more=asked)

    def judge(self, status: int, length: int, body: bytes) -> str:
        """What is wrong with the answer's status, length or (only with `verify`) bytes; "" if nothing is."""
        if wrong := super().judge(status, length, body):
            return wrong
        if length != self._length:
            return "wrong length"
        return (
            "wrong bytes" if self.keep and body != self._bodies.span(self._name, self._start, length) else ""
        )


class Delete(Source):
    """Deletes the given keys. They come from a listing, so they are escaped here. A key that is gone already is no
    error."""

    want = (200, 204, 404)

    def __init__(self, heads: Heads, keys: Iterator[str]) -> None:
        """Sources that are given the same iterator as `keys` divide its keys among them."""
        super().__init__(heads)
        self._keys = keys

    def next(self, endpoint: Endpoint) -> Sequence[Part] | None:
        """The DELETE request for the next key; None if no key is left."""
        key = next(self._keys, None)
        if key is None:
            return None
        return [self.heads.of_object("DELETE", quote(key, safe="/"), endpoint)]

    def weigh(self, length: int) -> tuple[int, int]:
        """(0, 1): a DELETE counts no bytes and one key."""
        return 0, 1


class S3Delete(S3Source):
    """Deletes the given keys, `batch` with each request."""

    keep = True

    def __init__(self, heads: Heads, keys: Iterable[str], batch: int) -> None:
        super().__init__(heads)
        self._keys = iter(keys)
        self._batch = batch
        self._asked = 0

    def next(self, endpoint: Endpoint) -> Sequence[Part] | None:
        objects = [f"<Object><Key>{key}</Key></Object>" for key in islice(self._keys, self._batch)]
        self._asked, body = len(objects), f"<Delete>{''.join(objects)}</Delete>".encode()
        md5 = base64.b64encode(hashlib.md5(body, usedforsecurity=False).digest()).decode()
        return (
            self.signed("POST", "", "delete=", endpoint, [body], f"Content-MD5: {md5}\r\n")
            if objects
            else None
        )

    def judge(self, status: int, length: int, body: bytes) -> str:
        all_gone = body.count(b"<Deleted>") == self._asked
        return super().judge(status, length, body) or ("" if all_gone else "wrong number of keys")

    def weigh(self, length: int) -> tuple[int, int]:
        return 0, 0


class _Listing(Source):
    """Lists the `total` keys that begin with `prefix`, `limit` a page, and starts again after the last page. Units are keys.
    With `verify`, the keys must ascend. Only `judge` advances the listing, so call it once for each answer."""

    keep = True

    def __init__(
        self, heads: Heads, prefix: str, limit: int, total: int = 0, *, verify: bool = False
    ) -> None:
        super().__init__(heads)
        self._prefix = quote(prefix, safe="")
        self._limit = limit
        self._total = total
        self._verify = verify
        self._after = ""  # the parameter that asks for the next page
        self._last: list[Any] = []
        self._walked = self._keys = 0

    def _walk(self, keys: Sequence[Any]) -> str:
        """Count the page's `_keys`. Returns "", or what is wrong with the order of `keys` or, on the last page, with the
        number of all."""
        seen, walked = [*self._last, *keys], self._walked + self._keys
        self._last, self._walked = (seen[-1:], walked) if self._after else ([], 0)
        if not all(a < b for a, b in pairwise(seen)):
            return "keys out of order"
        return "" if self._after or walked == self._total else "wrong number of keys"

    def weigh(self, length: int) -> tuple[int, int]:
        return length, self._keys


class List(_Listing):
    """Through the HTTP API. Without `verify` only the last page is parsed; the others count as `limit` keys each."""

    def next(self, endpoint: Endpoint) -> Sequence[Part] | None:
        line = f"GET {self.heads.base}/objects?prefix={self._prefix}&limit={self._limit}{self._after}"
        return [line.encode() + self.heads.after_key(endpoint)]

    def judge(self, status: int, length: int, body: bytes) -> str:
        if status != 200:
            return f"status {status}"
        match = NEXT.search(body, max(len(body) - 8192, 0))
        try:
            if match is None or self._verify or match[1] == b"null":
                page = json.loads(body)
                keys, after = [entry["key"] for entry in page["objects"]], page["next"]
                self._keys = len(keys)
            else:
                keys, after, self._keys = [], json.loads(match[1]), self._limit
        except ValueError, KeyError, TypeError:
            return "not a listing"
        self._after = "" if after is None else f"&after={quote(after, safe='')}"
        return self._walk(keys if self._verify else ())


class S3List(_Listing, S3Source):
    """Through the S3 port. An empty page is wrong. The number of keys is checked only with `verify`."""

    def next(self, endpoint: Endpoint) -> Sequence[Part] | None:
        query = f"{self._after}list-type=2&max-keys={self._limit}&prefix={self._prefix}"
        return self.signed("GET", "", query, endpoint)

    def judge(self, status: int, length: int, body: bytes) -> str:
        if status != 200:
            return f"status {status}"
        self._after, self._keys = _continuation(body), body.count(b"<Key>")
        wrong = self._walk(KEY.findall(body)) if self._verify else ""
        return wrong if self._keys else "no keys"


def _continuation(page: bytes) -> str:
    """The beginning of a query for the page that follows this one of an S3 listing; "" after the last."""
    token = TOKEN.search(page)
    return "" if token is None else f"continuation-token={quote(token[1], safe='')}&"


class S3Folders(S3Source):
    """Lists folders through the S3 port, one after the other and again and again. A listing is one operation, however
    many pages it takes, and its keys and folders are always compared."""

    keep = True

    def __init__(
        self, heads: Heads, folders: Mapping[str, Sequence[str]], *, flat: bool = False, most: int = 1000
    ) -> None:
        """`folders`: the entries that each prefix must have. `flat`: list without a delimiter. `most`: ask
        for no more entries."""
        super().__init__(heads)
        self._query = f"{'' if flat else 'delimiter=%2F&'}list-type=2&max-keys={most}"
        self._most = most
        self._folders = cycle(folders.items())
        self._prefix = self._token = ""
        self._wanted: Sequence[str] = ()
        self._entries: list[str] = []

    def next(self, endpoint: Endpoint) -> Sequence[Part] | None:
        """The request for the next page of this folder, or for the first of the next; never None."""
        if not self._token:
            (self._prefix, self._wanted), self._entries = next(self._folders), []
        query = f"{self._token}{self._query}&prefix={quote(self._prefix, safe='')}"
        return self.signed("GET", "", query, endpoint)

    def judge(self, status: int, length: int, body: bytes) -> str:
        """Return what is wrong with the listing, MORE if it has another page, else ""."""
        self._entries += (one.decode(errors="replace") for one in ENTRY.findall(body))
        self._token = _continuation(body) if status == 200 and len(self._entries) < self._most else ""
        if status != 200:
            return f"status {status}"
        if self._token:
            return MORE
        return "" if self._entries == list(self._wanted[: self._most]) else "wrong entries"
