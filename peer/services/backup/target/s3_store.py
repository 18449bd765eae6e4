"""Implements `Store` on a bucket of any S3-compatible service.

The service must support put, get, delete, ListObjectsV2 and multipart uploads. `s3_requests` signs and retries the
requests. They fail with `Fault`, which each public method turns into a TargetError.
"""

import asyncio
import builtins
import shutil
import tempfile
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator, Mapping
from contextlib import closing, contextmanager, nullcontext, suppress
from datetime import datetime
from html import escape
from pathlib import Path
from typing import Final, NamedTuple
from xml.etree import ElementTree
from xml.etree.ElementTree import Element

from peer.base.s3_paging import BrokenListing, Pager, text_in
from peer.services.backup.target import s3_requests
from peer.services.backup.target.s3_faults import NOT_S3, Fault, server_time_s
from peer.services.backup.target.s3_requests import (
    COPY_SOURCE,
    SLICE_BYTES,
    Body,
    BucketClient,
    Request,
    Response,
    wait_to_retry,
)
from peer.services.backup.target.store import Entry, Retry, read_all, retried, split_name

PART_BYTES: Final = 8 << 20
MAX_PART_BYTES: Final = 5 << 30
PREFERRED_PARTS: Final = 990
"""Some services allow only 1,000 parts. The rest is for what encryption adds to the announced size."""
PLANNED_PARTS: Final = 9000
"""The limit if that would make the parts too large. S3 allows 10,000."""
SPOOL_RESERVE_BYTES: Final = 4 << 30
"""The spool is on a data disk, which refuses new data if less than this is free."""
MAX_COPY_BYTES: Final = 5 * 10**9
"""S3's limit for a copy in one request."""
COPY_PART_BYTES: Final = 1 << 30
SLOW_COPY_BYTES: Final = 256 << 20
"""A copy request gets one more timeout period per this many bytes, as the service may be silent while it copies."""
ABORT_S: Final = 5.0
PAGE: Final = 1000
MAX_UPLOADS: Final = 10_000
"""`abort_uploads` stops listing after this many."""


def part_bytes(size_hint: int, number: int, room_bytes: int = MAX_PART_BYTES) -> int:
    """Return the size of part `number`, if `room_bytes` can be buffered.

    Parts beyond PLANNED_PARTS grow, in case the object is larger than announced."""
    usual = -(-size_hint // PREFERRED_PARTS)
    if usual > min(room_bytes, MAX_PART_BYTES):
        usual = -(-size_hint // PLANNED_PARTS)
    return min(max(PART_BYTES, usual) << max(0, (number - PLANNED_PARTS) // 100), MAX_PART_BYTES)


class S3Store:
    """All names are relative to `prefix`, the backup's folder in the bucket. `spool` is a directory that buffers uploads."""

    def __init__(self, bucket: BucketClient, prefix: str, spool: Path | None) -> None:
        self._bucket = bucket
        self._prefix = prefix
        self._spool = spool

    @property
    def expires_s(self) -> int:
        """The Unix time at which the service's TLS certificate expires, if that is soon; else 0."""
        return self._bucket.expires_s

    async def put(self, name: str, data: bytes) -> None:
        with self._operation("write", name), closing(Body(self._spool)) as body:
            await body.add(data)
            await self._put_body(name, body)

    async def put_stream(self, name: str, blocks: AsyncIterator[bytes], size_hint: int) -> None:
        upload_id = ""
        etags: builtins.list[str] = []
        size, is_last = 0, False
        room_bytes = await self._room_for_part(size_hint)
        with self._operation("write", name), closing(_PartReader(blocks, self._spool)) as parts:
            try:
                while not is_last:
                    number = len(etags) + 1
                    body, is_last = await parts.read(part_bytes(size_hint, number, room_bytes))
                    if is_last and not upload_id:
                        await self._put_body(name, body)
                        return
                    upload_id = upload_id or await self._begin_upload(name)
                    try:
                        etag = await self._put_body(name, body, partNumber=str(number), uploadId=upload_id)
                    except Fault as fault:
                        if etags or not fault.is_refusal or body.size <= part_bytes(size_hint, 1, 0):
                            raise
                        # A proxy may limit the size of requests. So go on with the smallest parts.
                        parts.unread()
                        room_bytes, is_last = 0, False
                    else:
                        etags.append(etag)
                        size += body.size
                await self._complete_upload(name, upload_id, etags, size)
            except BaseException as error:
                if etags and isinstance(error, Fault) and error.is_refusal:
                    error.cause = "refused"
                if upload_id:
                    await self._discard(name, uploadId=upload_id)
                raise

    async def duplicate(self, source: str, name: str, size: int) -> None:
        split_name(source)  # raises if the name is invalid
        headers = {COPY_SOURCE: self._bucket.path_of(source)}
        with self._operation("copy to", name):
            try:
                if size <= MAX_COPY_BYTES:
                    await self._copy(name, headers, size)
                else:
                    await self._copy_in_parts(name, headers, size)
                if not await self._is_listed(name, size):
                    raise Fault("the store's copy does not have the size of its source", "damaged")
            except Fault:
                await self._discard(name)  # a service that ignores the copy header has created an empty file
                raise

    async def get(self, name: str) -> AsyncGenerator[bytes]:
        """Stream a file. A broken download is resumed with a range request, provided that the file is still the same."""
        received, size, delays = 0, None, iter(s3_requests.RETRY_DELAYS_S)
        with self._operation("read", name):
            request = await self._get_request(name)
            while True:
                received_before = received
                try:
                    async with await self._bucket.begin(request) as response:
                        if not received:
                            size, etag = response.content_length, response.headers.get("ETag")
                        elif not _is_continuation(response.headers, etag, received):
                            raise Fault(
                                "the store's answer ended early, and it does not send the rest", "damaged"
                            )
                        while block := await self._bucket.read_block(request, response):
                            received += len(block)
                            yield block
                    if size in (None, received):
                        return
                    raise Fault(f"the store sent {received:,} of {size:,} bytes", "damaged")
                except Fault as fault:
                    # An attempt that made good progress resets the retries.
                    if received - received_before >= PART_BYTES:
                        delays = iter(s3_requests.RETRY_DELAYS_S)
                    await wait_to_retry(fault, delays)
                    if received:
                        request.headers["range"] = f"bytes={received}-"

    async def read(self, name: str, max_bytes: int) -> bytes:
        return await read_all(self.get(name), max_bytes, name)

    async def list(self, prefix: str, retry: Retry | None = None) -> AsyncIterator[builtins.list[Entry]]:
        with self._operation("list", prefix):
            async for files, _ in self._list_objects(prefix, retry):
                if files:
                    yield files

    async def folders(self, prefix: str) -> builtins.list[str]:
        with self._operation("list", prefix):
            pages = self._list_objects(prefix, delimiter="/")
            return sorted({folder async for _, folders in pages for folder in folders})

    async def delete(self, name: str) -> None:
        with self._operation("delete", name):
            try:
                await self._bucket.call(Request("DELETE", name))
            except Fault as fault:
                if fault.cause != "missing":
                    raise

    async def abort_uploads(self, is_dead: Callable[[str], bool]) -> int:
        # This listing asks for no URL encoding, because SeaweedFS would confirm it without encoding the keys.
        query = {"uploads": "", "max-uploads": str(PAGE)}
        uploads: builtins.list[tuple[str, str]] = []
        with self._operation("list", ""):
            async for page in self._list_pages("ListMultipartUploadsResult", "", query):
                uploads += [
                    (page.name(item, "Key"), page.text(item, "UploadId")) for item in page.elements("Upload")
                ]
                if len(uploads) >= MAX_UPLOADS:
                    break
        dead = [(name, upload_id) for name, upload_id in uploads if upload_id and is_dead(name)]
        for name, upload_id in dead:
            with self._operation("delete", name):
                try:
                    await self._bucket.call(Request("DELETE", name, {"uploadId": upload_id}))
                except Fault as fault:
                    if fault.code != "NoSuchUpload":
                        raise
        return len(dead)

    async def has_versions(self, name: str) -> bool:
        with self._operation("read", name):
            response = await self._bucket.call(Request("GET", name))
        return response.headers.get("x-amz-version-id", "null") != "null"

    async def now_us(self) -> int:
        with self._operation("list", ""):
            if (time_s := server_time_s((await self._list_one_key()).headers)) is None:
                raise Fault("the store does not tell its time in the header Date")
            return int(time_s * 1e6)

    async def probe(self) -> None:
        """Only lists, because a bucket with object lock would keep a test file."""
        with self._operation("list", ""):
            await self._list_one_key()

    async def close(self) -> None:
        await self._bucket.close()

    @contextmanager
    def _operation(self, verb: str, name: str) -> Iterator[None]:
        """Validate the name, and turn a Fault into a TargetError that names the operation."""
        if verb != "list":
            split_name(name)  # raises if the name is invalid
        elif name:
            split_name(name.removesuffix("/"))
        try:
            yield
        except Fault as fault:
            raise self._bucket.to_target_error(verb, name, fault) from None

    async def _get_request(self, name: str) -> Request:
        """`PastStore` overrides this to request an older version."""
        return Request("GET", name)

    async def _put_body(self, name: str, body: Body, **query: str) -> str:
        """Return the ETag."""
        response = await self._bucket.call(Request("PUT", name, query, body))
        if not (etag := response.headers.get("ETag")):
            raise Fault(NOT_S3)
        return etag

    async def _copy(self, name: str, headers: dict[str, str], size: int, **query: str) -> str:
        """Return the ETag."""
        request = Request("PUT", name, query, headers=headers, timeout_factor=1 + size // SLOW_COPY_BYTES)
        response = await self._bucket.call(request)
        root, namespace = await _parse_xml(response, "CopyPartResult" if query else "CopyObjectResult")
        return root.findtext(f"{namespace}ETag", "")

    async def _copy_in_parts(self, name: str, headers: dict[str, str], size: int) -> None:
        part_size = max(COPY_PART_BYTES, part_bytes(size, 1))
        upload_id, etags = await self._begin_upload(name), []
        try:
            for number, start in enumerate(range(0, size, part_size), 1):
                ranged = headers | {
                    f"{COPY_SOURCE}-range": f"bytes={start}-{min(start + part_size, size) - 1}"
                }
                etags.append(
                    await self._copy(name, ranged, part_size, partNumber=str(number), uploadId=upload_id)
                )
            await self._complete_upload(name, upload_id, etags, size)
        except BaseException:
            await self._discard(name, uploadId=upload_id)
            raise

    async def _discard(self, name: str, **query: str) -> None:
        """Try to delete a file or, with an `uploadId`, to abort an upload. Failures are ignored."""
        with suppress(Fault, TimeoutError):
            async with asyncio.timeout(ABORT_S):
                await self._bucket.call(Request("DELETE", name, query))

    async def _is_listed(self, name: str, size: int) -> bool:
        return (name, size) in [entry[:2] async for files, _ in self._list_objects(name) for entry in files]

    async def _room_for_part(self, size_hint: int) -> int:
        """Return how large a part memory or the spool can hold. The spool's disk is asked only if it is needed."""
        in_memory = s3_requests.MAX_MEMORY_BYTES
        if size_hint > PREFERRED_PARTS * in_memory:
            with suppress(OSError):
                usage = await asyncio.to_thread(shutil.disk_usage, self._spool or tempfile.gettempdir())
                return max(in_memory, usage.free - SPOOL_RESERVE_BYTES)
        return in_memory

    async def _begin_upload(self, name: str) -> str:
        response = await self._bucket.call(Request("POST", name, {"uploads": ""}))
        root, namespace = await _parse_xml(response, "InitiateMultipartUploadResult")
        if not (upload_id := root.findtext(f"{namespace}UploadId")):
            raise Fault(NOT_S3)
        return upload_id

    async def _complete_upload(self, name: str, upload_id: str, etags: builtins.list[str], size: int) -> None:
        parts = "".join(
            f"<Part><PartNumber>{number}</PartNumber><ETag>{escape(etag, quote=False)}</ETag></Part>"
            for number, etag in enumerate(etags, 1)
        )
        with closing(Body()) as body:
            await body.add(f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>".encode())
            try:
                response = await self._bucket.call(
                    Request("POST", name, {"uploadId": upload_id}, body, timeout_factor=15)
                )
                await _parse_xml(response, "CompleteMultipartUploadResult")
            except Fault as fault:
                if fault.code != "NoSuchUpload":
                    raise
                # An earlier attempt may have succeeded, and its answer been lost.
                if not await self._is_listed(name, size):
                    raise

    async def _list_one_key(self) -> Response:
        """Make the cheapest request that shows that the bucket can be listed."""
        query = {
            "list-type": "2",
            "encoding-type": "url",
            "max-keys": "1",
            "prefix": f"{self._prefix}.atoll/",  # the backup's few control files
        }
        response = await self._bucket.call(Request("GET", query=query))
        await _parse_xml(response, "ListBucketResult")
        return response

    async def _list_objects(
        self, prefix: str, retry: Retry | None = None, **extra_query: str
    ) -> AsyncIterator[tuple[builtins.list[Entry], builtins.list[str]]]:
        """Yield the files and the folders of each page."""
        async for page in self._list_pages(
            "ListBucketResult", prefix, {"list-type": "2", **extra_query}, retry
        ):
            yield page.files(), [page.name(item, "Prefix") for item in page.elements("CommonPrefixes")]

    async def _list_pages(
        self, tag: str, prefix: str, query: dict[str, str], retry: Retry | None = None
    ) -> AsyncIterator[_ListingPage]:
        """Yield the pages of any kind of S3 listing, and fail if the listing never ends."""
        query = query | {"prefix": self._prefix + prefix}
        if "uploads" not in query:
            query |= {"encoding-type": "url", "max-keys": str(PAGE)}
        pager = Pager()
        markers: dict[str, str] = {}

        async def fetch() -> tuple[Element, str]:
            with self._operation("list", prefix) if retry else nullcontext():
                return await _parse_xml(await self._bucket.call(Request("GET", query=query | markers)), tag)

        while True:
            root, namespace = await retried(fetch, retry)
            yield _ListingPage(root, namespace, self._prefix, prefix)
            try:
                markers = pager.markers_after(root)
            except BrokenListing as error:
                raise Fault(str(error)) from None
            if not markers:
                return


class _PartReader:
    """Cuts a stream into buffered parts. A part is valid until the next one is read."""

    def __init__(self, blocks: AsyncIterator[bytes], spool: Path | None) -> None:
        self._blocks: AsyncIterator[bytes | memoryview] = blocks
        self._spool = spool
        self._rest = memoryview(b"")
        self._part, self._unread_part = Body(), Body()

    async def read(self, size: int) -> tuple[Body, bool]:
        """Return the next part, and whether it is the last."""
        self._part.close()
        part = self._part = Body(self._spool)
        while True:
            if not self._rest:
                if (block := await anext(self._blocks, None)) is None:
                    return part, True
                self._rest = memoryview(block)
            elif free_bytes := size - part.size:
                await part.add(self._rest[:free_bytes])
                self._rest = self._rest[free_bytes:]
            else:
                return part, False

    def unread(self) -> None:
        """Put the current part back into the stream. Call it at most once."""
        part, rest, blocks = self._part, self._rest, self._blocks

        async def replay() -> AsyncIterator[bytes | memoryview]:
            async for block in part.slices():
                yield block
            part.close()
            yield rest
            async for block in blocks:
                yield block

        self._blocks, self._rest = replay(), memoryview(b"")
        self._part, self._unread_part = Body(), part

    def close(self) -> None:
        self._part.close()
        self._unread_part.close()


class _ListingPage(NamedTuple):
    """One page of a listing of the keys that start with `backup_prefix + prefix`."""

    root: Element
    namespace: str
    backup_prefix: str
    prefix: str

    def elements(self, *tags: str) -> list[Element]:
        return [item for item in self.root if item.tag.removeprefix(self.namespace) in tags]

    def text(self, element: Element, tag: str) -> str:
        return text_in(self.root, element, tag)

    def name(self, element: Element, tag: str) -> str:
        """Return the key in an element, without `backup_prefix`."""
        if not (key := self.text(element, tag)).startswith(self.backup_prefix + self.prefix):
            raise Fault("the store lists keys that were not asked for")
        return key[len(self.backup_prefix) :]

    def files(self) -> list[Entry]:
        files = []
        try:
            for item in self.root.findall(f"{self.namespace}Contents"):
                name = self.name(item, "Key")
                is_folder_placeholder = not name or name.endswith("/")
                if not is_folder_placeholder:
                    modified = datetime.fromisoformat(self.text(item, "LastModified"))
                    files.append(Entry(name, int(self.text(item, "Size")), round(modified.timestamp() * 1e6)))
        except ValueError:
            raise Fault(NOT_S3) from None
        return files


def _is_continuation(headers: Mapping[str, str], etag: str | None, offset: int) -> bool:
    """Whether a response has the same file, from `offset` on."""
    return headers.get("ETag") == etag and headers.get("Content-Range", "").startswith(f"bytes {offset}-")


async def _parse_xml(response: Response, tag: str) -> tuple[Element, str]:
    """Parse a response whose root must have this tag. Return the root, and its namespace in braces."""
    parser = ElementTree.XMLParser()
    body = response.body.lstrip()  # a service may send blanks while it works
    try:
        for offset in range(0, len(body), SLICE_BYTES):
            if offset:
                await asyncio.sleep(0)
            parser.feed(body[offset : offset + SLICE_BYTES])
        root: Element = parser.close()
    except ElementTree.ParseError, LookupError, ValueError:
        raise Fault(NOT_S3) from None
    if root.tag.rpartition("}")[2] != tag:
        raise Fault(NOT_S3)
    return root, root.tag.removesuffix(tag)
