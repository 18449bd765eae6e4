"""A target in a bucket of any S3 store. It needs put, get, list (version 2), delete and uploads in parts."""

from __future__ import annotations

import asyncio
import builtins
import itertools
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from contextlib import aclosing, closing, contextmanager, suppress
from datetime import datetime
from html import escape
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import unquote_plus
from xml.etree import ElementTree
from xml.etree.ElementTree import Element

from peer.backup.target import s3_requests
from peer.backup.target.s3_faults import NOT_S3, Fault, time_of
from peer.backup.target.s3_requests import (
    COPY_SOURCE,
    SLICE_BYTES,
    Answer,
    Body,
    BucketClient,
    Request,
    pause,
)
from peer.backup.target.store import Entry, read_all, split_name

PART_BYTES: Final = 8 << 20
PARTS: Final = 9000
"""How many parts an object of the announced size has at most. S3 allows 10,000."""
MAX_COPY_BYTES: Final = 5 * 10**9
"""S3 copies no more in one request."""
COPY_PART_BYTES: Final = 1 << 30
SLOW_COPY_BYTES: Final = 256 << 20
"""What a slow store copies in STALL_S. It may be silent meanwhile."""
ABORT_S: Final = 5.0
PAGE: Final = 1000
MAX_EMPTY_PAGES: Final = 10_000
"""In a row. A store may give empty pages while it passes over deleted keys."""
MAX_UPLOADS: Final = 10_000
"""One `abort_uploads` looks at about so many."""
_ITEMS: Final = ("Contents", "CommonPrefixes", "Version", "DeleteMarker", "Upload")
_ENCODED: Final = ("Key", "Prefix", "NextKeyMarker")


def part_bytes(size_hint: int, number: int) -> int:
    """The size of a part. Parts beyond PARTS grow, in case the object is larger than announced."""
    usual = max(PART_BYTES, -(-size_hint // PARTS))
    return min(usual << max(0, (number - PARTS) // 100), 5 << 30)


class S3Store:
    def __init__(self, bucket: BucketClient, prefix: str, spool: Path | None) -> None:
        self._bucket = bucket
        self._prefix = prefix
        self._spool = spool

    @property
    def expires_s(self) -> int:
        return self._bucket.expires_s

    async def put(self, name: str, data: bytes) -> None:
        with self._doing("write", name), closing(Body(self._spool)) as body:
            await body.add(data)
            await self._send(name, body)

    async def put_stream(self, name: str, blocks: AsyncIterator[bytes], size_hint: int) -> None:
        upload = ""
        etags: builtins.list[str] = []
        size = 0
        with self._doing("write", name):
            try:
                async with aclosing(self._parts(blocks, size_hint)) as parts:
                    async for body, is_last in parts:
                        if is_last and not upload:
                            await self._send(name, body)
                            return
                        upload = upload or await self._begin_upload(name)
                        size += body.size
                        etags.append(
                            await self._send(name, body, partNumber=str(len(etags) + 1), uploadId=upload)
                        )
                await self._complete(name, upload, etags, size)
            except BaseException:
                if upload:
                    await self._discard(name, uploadId=upload)
                raise

    async def duplicate(self, source: str, name: str, size: int) -> None:
        split_name(source)
        headers = {COPY_SOURCE: self._bucket.path_of(source)}
        with self._doing("copy to", name):
            try:
                if size <= MAX_COPY_BYTES:
                    await self._copy(name, headers, size)
                else:
                    await self._copy_in_parts(name, headers, size)
                if not await self._is_listed(name, size):
                    raise Fault("the store's copy does not have the size of its source", "damaged")
            except Fault:
                await self._discard(name)  # a store that ignores the headers has made an empty file
                raise

    async def get(self, name: str) -> AsyncGenerator[bytes, None]:
        """A download that breaks goes on where it was."""
        got, size, pauses = 0, None, iter(s3_requests.RETRY_DELAYS_S)
        with self._doing("read", name):
            request = await self._reading(name)
            while True:
                before = got
                try:
                    async with await self._bucket.begin(request) as answer:
                        if not got:
                            size, etag = answer.content_length, answer.headers.get("ETag")
                        elif answer.headers.get("ETag") != etag or not answer.headers.get(
                            "Content-Range", ""
                        ).startswith(f"bytes {got}-"):
                            raise Fault(
                                "the store's answer ended early, and it does not send the rest", "damaged"
                            )
                        while block := await self._bucket.block(request, answer):
                            got += len(block)
                            yield block
                    if size in (None, got):
                        return
                    raise Fault(f"the store sent {got:,} of {size:,} bytes", "damaged")
                except Fault as fault:
                    if got - before >= PART_BYTES:
                        pauses = iter(s3_requests.RETRY_DELAYS_S)
                    await pause(fault, pauses)
                    if got:
                        request.headers["range"] = f"bytes={got}-"

    async def read(self, name: str, max_bytes: int) -> bytes:
        return await read_all(self.get(name), max_bytes, name)

    async def list(self, prefix: str) -> AsyncIterator[builtins.list[Entry]]:
        with self._doing("list", prefix):
            async for files, _ in self._pages(prefix):
                if files:
                    yield files

    async def folders(self, prefix: str) -> builtins.list[str]:
        with self._doing("list", prefix):
            return sorted({one async for _, folders in self._pages(prefix, delimiter="/") for one in folders})

    async def delete(self, name: str) -> None:
        with self._doing("delete", name):
            try:
                await self._bucket.ask(Request("DELETE", name))
            except Fault as fault:
                if fault.cause != "missing":
                    raise

    async def abort_uploads(self, is_dead: Callable[[str], bool]) -> int:
        markers = {"key-marker": "NextKeyMarker", "upload-id-marker": "NextUploadIdMarker"}
        query = {"uploads": "", "max-uploads": str(PAGE)}  # SeaweedFS would only pretend to encode the keys
        found: builtins.list[tuple[str, str]] = []
        with self._doing("list", ""):
            async for page in self._listing("ListMultipartUploadsResult", "", query, markers):
                found += [(page.name(one, "Key"), page.text(one, "UploadId")) for one in page.all("Upload")]
                if len(found) >= MAX_UPLOADS:
                    break
        dead = [(name, upload) for name, upload in found if upload and is_dead(name)]
        for name, upload in dead:
            with self._doing("delete", name):
                try:
                    await self._bucket.ask(Request("DELETE", name, {"uploadId": upload}))
                except Fault as fault:
                    if fault.code != "NoSuchUpload":
                        raise
        return len(dead)

    async def has_versions(self, name: str) -> bool:
        with self._doing("read", name):
            answer = await self._bucket.ask(Request("GET", name))
        return answer.headers.get("x-amz-version-id", "null") != "null"

    async def now_us(self) -> int:
        with self._doing("list", ""):
            if (time_s := time_of((await self._look()).headers)) is None:
                raise Fault("the store does not tell its time in the header Date")
            return int(time_s * 1e6)

    async def probe(self) -> None:
        """It writes nothing, since a bucket with object lock would keep that."""
        with self._doing("list", ""):
            await self._look()

    async def close(self) -> None:
        await self._bucket.close()

    @contextmanager
    def _doing(self, verb: str, name: str) -> Iterator[None]:
        if verb != "list":
            split_name(name)
        elif name:
            split_name(name.removesuffix("/"))
        try:
            yield
        except Fault as fault:
            raise self._bucket.failed(verb, name, fault) from None

    async def _reading(self, name: str) -> Request:
        return Request("GET", name)

    async def _send(self, name: str, body: Body, **query: str) -> str:
        """Return the ETag."""
        answer = await self._bucket.ask(Request("PUT", name, query, body))
        if not (etag := answer.headers.get("ETag")):
            raise Fault(NOT_S3)
        return etag

    async def _copy(self, name: str, headers: dict[str, str], size: int, **query: str) -> str:
        """Return the ETag."""
        request = Request("PUT", name, query, headers=headers, patience=1 + size // SLOW_COPY_BYTES)
        answer = await self._bucket.ask(request)
        root, space = await _xml(answer, "CopyPartResult" if query else "CopyObjectResult")
        return root.findtext(f"{space}ETag", "")

    async def _copy_in_parts(self, name: str, headers: dict[str, str], size: int) -> None:
        step = max(COPY_PART_BYTES, part_bytes(size, 1))
        upload, etags = await self._begin_upload(name), []
        try:
            for number, start in enumerate(range(0, size, step), 1):
                ranged = headers | {f"{COPY_SOURCE}-range": f"bytes={start}-{min(start + step, size) - 1}"}
                etags.append(await self._copy(name, ranged, step, partNumber=str(number), uploadId=upload))
            await self._complete(name, upload, etags, size)
        except BaseException:
            await self._discard(name, uploadId=upload)
            raise

    async def _discard(self, name: str, **query: str) -> None:
        with suppress(Fault, TimeoutError):
            async with asyncio.timeout(ABORT_S):
                await self._bucket.ask(Request("DELETE", name, query))

    async def _is_listed(self, name: str, size: int) -> bool:
        return (name, size) in [one[:2] async for files, _ in self._pages(name) for one in files]

    async def _parts(
        self, blocks: AsyncIterator[bytes], size_hint: int
    ) -> AsyncGenerator[tuple[Body, bool], None]:
        """Yield each part, and whether it is the last."""
        body, number = Body(self._spool), 1
        try:
            async for block in blocks:
                rest = memoryview(block)
                while rest:
                    if room := part_bytes(size_hint, number) - body.size:
                        await body.add(rest[:room])
                        rest = rest[room:]
                    else:
                        yield body, False
                        body.close()
                        body, number = Body(self._spool), number + 1
            yield body, True
        finally:
            body.close()

    async def _begin_upload(self, name: str) -> str:
        answer = await self._bucket.ask(Request("POST", name, {"uploads": ""}))
        root, space = await _xml(answer, "InitiateMultipartUploadResult")
        if not (upload := root.findtext(f"{space}UploadId")):
            raise Fault(NOT_S3)
        return upload

    async def _complete(self, name: str, upload: str, etags: builtins.list[str], size: int) -> None:
        parts = "".join(
            f"<Part><PartNumber>{number}</PartNumber><ETag>{escape(etag, quote=False)}</ETag></Part>"
            for number, etag in enumerate(etags, 1)
        )
        with closing(Body()) as body:
            await body.add(f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>".encode())
            try:
                answer = await self._bucket.ask(
                    Request("POST", name, {"uploadId": upload}, body, patience=15)
                )
                await _xml(answer, "CompleteMultipartUploadResult")
            except Fault as fault:
                if fault.code != "NoSuchUpload":
                    raise
                # An earlier attempt may have succeeded, and its answer been lost.
                if not await self._is_listed(name, size):
                    raise

    async def _look(self) -> Answer:
        query = {
            "list-type": "2",
            "encoding-type": "url",
            "max-keys": "1",
            "prefix": f"{self._prefix}.atoll/",
        }
        answer = await self._bucket.ask(Request("GET", query=query))
        await _xml(answer, "ListBucketResult")
        return answer

    async def _pages(
        self, prefix: str, **more: str
    ) -> AsyncIterator[tuple[builtins.list[Entry], builtins.list[str]]]:
        """Yield the files and the folders of each page."""
        markers = {"continuation-token": "NextContinuationToken"}
        async for page in self._listing("ListBucketResult", prefix, {"list-type": "2", **more}, markers):
            yield page.files(), [page.name(one, "Prefix") for one in page.all("CommonPrefixes")]

    async def _listing(
        self, tag: str, prefix: str, query: dict[str, str], markers: dict[str, str]
    ) -> AsyncIterator[Page]:
        """`markers`: the parameters that ask for the next page, and the elements that give them."""
        query = query | {"prefix": self._prefix + prefix}
        if "uploads" not in query:
            query |= {"encoding-type": "url", "max-keys": str(PAGE)}
        empty = 0
        landmark = None
        for number in itertools.count(1):
            root, space = await _xml(await self._bucket.ask(Request("GET", query=query)), tag)
            yield (page := Page(root, space, self._prefix, prefix))
            if root.findtext(f"{space}IsTruncated") != "true":
                return
            items = [tuple(one.itertext()) for one in page.all(*_ITEMS)]
            empty = 0 if items else empty + 1
            if (items and items == landmark) or empty > MAX_EMPTY_PAGES:
                raise Fault("the store's listing goes round in a circle")
            if number.bit_count() == 1:  # Brent's way to find a cycle of any length
                landmark = items
            following = {name: page.text(root, element) for name, element in markers.items()}
            if not any(following.values()):
                raise Fault("the store does not say where its listing goes on; it must have ListObjectsV2")
            query = {name: text for name, text in (query | following).items() if text or name not in markers}


class Page(NamedTuple):
    """One answer to a listing of `prefix` below `above`, the prefix of the address."""

    root: Element
    space: str
    above: str
    prefix: str

    def all(self, *tags: str) -> list[Element]:
        return [one for one in self.root if one.tag.removeprefix(self.space) in tags]

    def text(self, element: Element, tag: str) -> str:
        text = element.findtext(self.space + tag, "")
        return (
            unquote_plus(text)
            if tag in _ENCODED and self.root.findtext(f"{self.space}EncodingType") == "url"
            else text
        )

    def name(self, element: Element, tag: str) -> str:
        if not (key := self.text(element, tag)).startswith(self.above + self.prefix):
            raise Fault("the store lists keys that were not asked for")
        return key[len(self.above) :]

    def files(self) -> list[Entry]:
        files = []
        try:
            for one in self.root.findall(f"{self.space}Contents"):
                if (name := self.name(one, "Key")) and name[-1] != "/":  # not the marker of a folder
                    modified = datetime.fromisoformat(self.text(one, "LastModified"))
                    files.append(Entry(name, int(self.text(one, "Size")), round(modified.timestamp() * 1e6)))
        except ValueError:
            raise Fault(NOT_S3) from None
        return files


async def _xml(answer: Answer, tag: str) -> tuple[Element, str]:
    """The root of an answer, which must have this tag, and its namespace in braces."""
    parser = ElementTree.XMLParser()
    body = answer.body.lstrip()  # a store may send blanks while it works
    try:
        for at in range(0, len(body), SLICE_BYTES):
            if at:
                await asyncio.sleep(0)
            parser.feed(body[at : at + SLICE_BYTES])
        root: Element = parser.close()
    except (ElementTree.ParseError, LookupError, ValueError):
        raise Fault(NOT_S3) from None
    if root.tag.rpartition("}")[2] != tag:
        raise Fault(NOT_S3)
    return root, root.tag.removesuffix(tag)
