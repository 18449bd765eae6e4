"""Refuses the deletion that follows a failed upload (`quirks.DELETES_AFTER_FAILURE`)."""

import hashlib
from collections import OrderedDict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

from atoll.errors import AtollError, Conflict
from peer.base.caches import remember
from peer.base.times import SECOND_US
from peer.gateway.api.context import Call
from peer.gateway.dav import quirks
from peer.gateway.dav.spellings import Spellings

KEPT_S: Final = 60
MAX_KEPT: Final = 1000
_until_s: Final[OrderedDict[bytes, float]] = OrderedDict()
"""By `_upload_id`. What has stopped the upload may also stop the note for the other peers."""


@asynccontextmanager
async def noted(call: Call) -> AsyncIterator[None]:
    """Handle a request in this block. An upload can fail before its sender is known."""
    try:
        yield
    except Exception:
        if call.method == "PUT" and quirks.DELETES_AFTER_FAILURE.applies(call):
            remember(_until_s, _upload_id(call), call.context.replica.env.now() + KEPT_S, MAX_KEPT)
            if call.principal.access_key:
                with suppress(AtollError):
                    await Spellings(call).keep(
                        {"failed": True}, KEPT_S * SECOND_US, "upload", call.request.raw_path
                    )
        raise


def _upload_id(call: Call) -> bytes:
    return hashlib.sha256(
        ascii((call.request.headers.get("Authorization"), call.request.raw_path)).encode()
    ).digest()


async def refuse_cleanup(call: Call) -> None:
    if not quirks.DELETES_AFTER_FAILURE.applies(call):
        return
    failed_here = _until_s.get(_upload_id(call), 0) > call.context.replica.env.now()
    if failed_here or await Spellings(call).recall("upload", call.request.raw_path):
        message = (
            "an upload to this name has just failed, and what is there is intact; to delete it, wait a minute"
        )
        raise Conflict(message, code="UploadFailed", status=409)
