"""Refuses the deletion that follows a failed upload (`quirks.DELETES_AFTER_FAILURE`)."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

from peer.api.context import Call
from peer.api.dav import quirks
from peer.api.dav.places import Place
from peer.api.dav.spellings import Spellings
from peer.base.caches import remember
from peer.base.times import SECOND_US
from peer.errors import AtollError, Conflict

KEPT_S: Final = 60
MAX_KEPT: Final = 1000
_until_s: Final[OrderedDict[tuple[str, Place], float]] = OrderedDict()
"""By access key and file. What has stopped the upload may also stop the note for the other peers."""


@asynccontextmanager
async def noted(call: Call, place: Place) -> AsyncIterator[None]:
    """Upload a file in this block."""
    try:
        yield
    except Exception:
        if quirks.DELETES_AFTER_FAILURE.applies(call):
            until_s = call.context.replica.env.now() + KEPT_S
            remember(_until_s, (call.principal.access_key, place), until_s, MAX_KEPT)
            with suppress(AtollError):
                await Spellings(call).keep(
                    {"failed": True}, KEPT_S * SECOND_US, "upload", place.bucket, place.key
                )
        raise


async def refuse_cleanup(call: Call, place: Place) -> None:
    if not quirks.DELETES_AFTER_FAILURE.applies(call):
        return
    failed_here = _until_s.get((call.principal.access_key, place), 0) > call.context.replica.env.now()
    if failed_here or await Spellings(call).recall("upload", place.bucket, place.key):
        message = (
            "an upload to this name has just failed, and what is there is intact; to delete it, wait a minute"
        )
        raise Conflict(message, code="UploadFailed", status=409)
