"""A target in a bucket of any S3 store. It needs put, get, list (version 2), delete and uploads in parts."""

from __future__ import annotations

import asyncio
import builtins
import itertools
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import aclosing, closing, contextmanager, suppress
from datetime import datetime
from html import escape
from pathlib import Path
from typing import Final
from urllib.parse import unquote_plus
from xml.etree import ElementTree
from xml.etree.ElementTree import Element

from peer.offsite import s3_requests
from peer.offsite.s3_faults import NOT_S3, Fault, time_of
from peer.offsite.s3_requests import SLICE_BYTES, Answer, Body, Bucket, Request, pause
from peer.offsite.store import Entry, parts_of, whole

PART_BYTES: Final = 8 << 20
PARTS: Final = 9000
"""How many parts an object of the announced size has at most. S3 allows 10,000."""
ABORT_S: Final = 5.0
PAGE: Final = 1000
EMPTY_PAGES_MOST: Final = 10_000
"""In a row. A store may give empty pages while it passes over deleted keys."""


def part_bytes(size_about: int, number: int) -> int:
    """The size of a part. Parts beyond PARTS grow, in case the object is larger than announced."""
    usual = max(PART_BYTES, -(-size_about // PARTS))
    return min(usual << max(0, (number - PARTS) // 100), 5 << 30)


class S3Store:
    def __init__(self, bucket: Bucket, prefix: str, spool: Path | None) -> None:
        self._bucket = bucket
        self._prefix = prefix
        self._spool = spool

    async def put(self, name: str, data: bytes) -> None:
        with self._doing("write", name), closing(Body(self._spool)) as body:
            await body.add(data)
            await self._send(name, body)

    async def put_stream(self, name: str, blocks: AsyncIterator[bytes], size_about: int) -> None:
        upload = ""
        etags: builtins.list[str] = []
        size = 0
        with self._doing("write", name):
            try:
                async with aclosing(self._parts(blocks, size_about)) as parts:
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
                    with suppress(Fault, TimeoutError):
                        async with asyncio.timeout(ABORT_S):
                            await self._bucket.ask(Request("DELETE", name, {"uploadId": upload}))
                raise

    async def get(self, name: str) -> AsyncGenerator[bytes, None]:
        """A download that breaks goes on where it was."""
        request = Request("GET", name)
        got, size, pauses = 0, None, iter(s3_requests.PAUSES_S)
        with self._doing("read", name):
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
                        pauses = iter(s3_requests.PAUSES_S)
                    await pause(fault, pauses)
                    if got:
                        request.headers["range"] = f"bytes={got}-"

    async def read(self, name: str, most: int) -> bytes:
        return await whole(self.get(name), most, name)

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
            parts_of(name)
        elif name:
            parts_of(name.removesuffix("/"))
        try:
            yield
        except Fault as fault:
            raise self._bucket.failed(verb, name, fault) from None

    async def _send(self, name: str, body: Body, **query: str) -> str:
        """Return the ETag."""
        answer = await self._bucket.ask(Request("PUT", name, query, body))
        if not (etag := answer.headers.get("ETag")):
            raise Fault(NOT_S3)
        return etag

    async def _parts(
        self, blocks: AsyncIterator[bytes], size_about: int
    ) -> AsyncGenerator[tuple[Body, bool], None]:
        """Yield each part, and whether it is the last."""
        body, number = Body(self._spool), 1
        try:
            async for block in blocks:
                rest = memoryview(block)
                while rest:
                    if room := part_bytes(size_about, number) - body.size:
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
                if (name, size) not in [one[:2] async for files, _ in self._pages(name) for one in files]:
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
        query = {
            "list-type": "2",
            "encoding-type": "url",
            "max-keys": str(PAGE),
            "prefix": self._prefix + prefix,
        }
        query |= more
        empty = 0
        landmark = None
        for number in itertools.count(1):
            root, space = await _xml(await self._bucket.ask(Request("GET", query=query)), "ListBucketResult")
            page = self._page(root, space, prefix)
            empty = 0 if any(page) else empty + 1
            if (any(page) and page == landmark) or empty > EMPTY_PAGES_MOST:
                raise Fault("the store's listing goes round in a circle")
            if number.bit_count() == 1:  # Brent's way to find a cycle of any length
                landmark = page
            yield page
            if root.findtext(f"{space}IsTruncated") != "true":
                return
            if not (token := root.findtext(f"{space}NextContinuationToken")):
                raise Fault("the store does not say where its listing goes on; it must have ListObjectsV2")
            query["continuation-token"] = token

    def _page(
        self, root: Element, space: str, prefix: str
    ) -> tuple[builtins.list[Entry], builtins.list[str]]:
        is_encoded = root.findtext(f"{space}EncodingType") == "url"

        def name_in(element: Element, tag: str) -> str:
            key = element.findtext(space + tag, "")
            key = unquote_plus(key) if is_encoded else key
            if not key.startswith(self._prefix + prefix):
                raise Fault("the store lists keys that were not asked for")
            return key[len(self._prefix) :]

        files = []
        try:
            for one in root.findall(f"{space}Contents"):
                if (name := name_in(one, "Key")) and name[-1] != "/":  # not the marker of a folder
                    modified = datetime.fromisoformat(one.findtext(f"{space}LastModified", ""))
                    files.append(
                        Entry(name, int(one.findtext(f"{space}Size", "")), round(modified.timestamp() * 1e6))
                    )
        except ValueError:
            raise Fault(NOT_S3) from None
        return files, [name_in(one, "Prefix") for one in root.findall(f"{space}CommonPrefixes")]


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
