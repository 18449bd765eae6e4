"""`?preview=`, wherever an object is read: at its route, at a signed address, and through a share link."""

import hashlib
from typing import Annotated, Final

from aiohttp import web

from atoll.errors import Invalid
from peer.base.shapes import about
from peer.gateway.api.context import Call
from peer.gateway.console.headers import SECRET, STORED
from peer.gateway.console.previews.kinds import Size, kind_for
from peer.gateway.console.previews.service import Source, no_preview
from peer.gateway.http.conditions import read_status
from peer.gateway.http.headers import http_time
from peer.identity.access.gate import Permit
from peer.objects.heads import Found
from peer.objects.metadata import split

PreviewSize = Annotated[
    Size | None,
    about(
        "Send a preview instead of the object. For a picture or video, that is an upright JPEG or WebP without"
        " metadata, of at most 320 (small) or 2,048 (large) pixels. For Markdown (large only), it is the document's"
        " tree in JSON: a list of texts and of [tag, attributes, children]. Range is ignored. At an object's own route,"
        " the header x-atoll-picture has the picture's size in pixels and, if known, the camera's time: 4000x3000"
        " 2024-06-01T12:30:00."
    ),
]
NO_PREVIEW: Final = (
    415,
    "NoPreview: the object is of another kind, too large or damaged, or its decoder is not installed.",
)


async def answer_preview(
    call: Call, permit: Permit, found: Found, size: Size, *, facts: bool = False
) -> web.Response:
    """Send the preview of an object that was found with its inline bytes. `facts` adds a picture's size and time."""
    head, request = found.head, call.request
    kind = kind_for(found.key.decode("utf-8", "replace"), head.content_type, size)
    if kind is None:
        raise no_preview("there is none for its type")
    bucket = await permit.objects.buckets.find(found.bucket, cached=True)
    etag = hashlib.sha256(f"{head.etag} {size}".encode()).hexdigest()[:32]
    validators = {"ETag": f'"{etag}"', "Last-Modified": http_time(head.modified_us)}
    headers = SECRET | STORED | validators | {"Accept-Ranges": "none"}
    if head.key_number or bucket.key_number:
        headers["Cache-Control"] = "no-store"  # keeps encrypted content off the client's disk (PREVIEW-2)
    status = read_status(request.headers, etag, head.modified_us)
    if status == 304:
        return web.Response(status=304, headers=headers)
    if status == 412:
        raise Invalid(
            f"the preview (ETag {etag}) does not meet the request's conditions", code="PreconditionFailed", status=412
        )  # fmt: skip
    source = Source(
        id=(found.bucket_id, found.key, head.attempt, head.etag),
        tenant=bucket.tenant,
        length=head.size,
        gzipped=split(head.metadata)[0].get("Content-Encoding", "").lower() == "gzip",
        read=lambda: permit.objects.read(found, 0, head.size),
        is_wanted=lambda: request.transport is not None and not request.transport.is_closing(),
        read_range=lambda start, stop: permit.objects.read(found, start, stop),
        for_guest=bool(call.link_id),
    )
    preview = await call.context.previews.get(source, kind, size)
    if facts and preview.facts:
        headers["x-atoll-picture"] = preview.facts
    return web.Response(body=preview.content, headers=headers | {"Content-Type": preview.content_type})
