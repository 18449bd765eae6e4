"""PROPPATCH. The only property that is stored is a file's time, as the metadata entry `mtime`.

DAVTIME-1  The time is changed in place, and only in the version that was judged. That needs the right to remove this
    version, unless the sender has just stored it. A version with an object lock never loses a time that it has.
"""

from contextlib import suppress
from typing import Final

from aiohttp import web

from atoll.errors import Denied
from peer.base.filetimes import MTIME, changed_us, is_mtime, with_entry
from peer.base.times import SECOND_US
from peer.gateway.api.context import Call
from peer.gateway.dav.dates import conditions_of
from peer.gateway.dav.documents import DAV, document, element, malformed, propstat, read_document, response
from peer.gateway.dav.guard import Guard
from peer.gateway.dav.placeholders import is_recent
from peer.gateway.dav.places import Place, find, missing
from peer.gateway.http.conditions import parse_date
from peer.identity.access.actions import Action
from peer.identity.access.gate import Permit, separate_permits
from peer.objects.heads import NEVER, Head
from peer.objects.metadata import split
from peer.objects.versions.locks import Lock

JUST_STORED_S: Final = 600
_WIN32: Final = "{urn:schemas-microsoft-com:}Win32"
TIMES: Final = (DAV + "lastmodified", DAV + "getlastmodified", _WIN32 + "LastModifiedTime")
OF_WINDOWS: Final = frozenset(
    _WIN32 + name for name in ("CreationTime", "LastAccessTime", "LastModifiedTime", "FileAttributes")
)
"""Windows gives up a copy unless these are accepted, so they get 200 also where they are not stored."""


async def proppatch(call: Call, place: Place) -> web.Response:
    """Make all changes or none."""
    changes = await _changes(call)
    if place.is_top:
        raise Denied("the properties of a drive cannot be changed; rename it on the web page")
    entry = await find(call, place)
    permit = await call.need(Action.PutObject, place.bucket, entry.place.name if entry else place.name)
    if entry is None:
        raise missing(place)
    guard = await Guard.of(call, place)
    await guard.check_locks(place, tokenless=OF_WINDOWS.issuperset(changes))  # Office sends no token
    conditions = guard.conditions(place, conditions_of(call))
    if entry.head and conditions and (refusal := conditions.refusal(entry.head)):
        raise refusal
    refused = {tag: status for tag, text in changes.items() if (status := _status(tag, text)) != 200}
    times = {tag: mtime for tag, text in changes.items() if tag in TIMES and (mtime := _mtime(text or ""))}
    if times and not refused:
        *_, last = times.values()
        if not (entry.head and await _set_time(call, permit, entry.head, last)):
            refused = dict.fromkeys(times.keys() - OF_WINDOWS, 403)
    results = (propstat(element(tag), refused.get(tag, 424 if refused else 200)) for tag in changes)
    return document("multistatus", response(entry.place.href, "".join(results)), 207)


async def _changes(call: Call) -> dict[str, str | None]:
    """Property -> its last value in the request; None if it is removed."""
    update = await read_document(call, "propertyupdate")
    changes = {
        prop.tag: (prop.text or "").strip() if step.tag == DAV + "set" else None
        for step in (() if update is None else update)
        if step.tag in (DAV + "set", DAV + "remove")
        for prop in step.iterfind(f"{DAV}prop/*")
    }
    if not changes:
        raise malformed("it names no property to set or remove")
    return changes


def _status(tag: str, text: str | None) -> int:
    if text is None:
        return 403 if tag.startswith(DAV) else 200  # removing what is absent is no error
    if tag in TIMES:
        return 200 if _mtime(text) else 409
    return 200 if tag in OF_WINDOWS else 403


def _mtime(text: str) -> str | None:
    """Seconds since 1970, from these or an HTTP date."""
    seconds = text if (date := parse_date(text)) is None else str(date)
    return seconds if is_mtime(seconds) else None


async def _set_time(call: Call, permit: Permit, head: Head, mtime: str) -> bool:
    """Return whether the file has this time now."""
    if mtime == str(changed_us(head.metadata, head.stored_us) // SECOND_US):
        return True  # and it keeps its fraction of a second
    others = {name: value for name, value in split(head.metadata)[1].items() if name != MTIME}
    if MTIME not in with_entry(others, MTIME, mtime) or not await _may_change(call, permit, head):
        return False
    await permit.objects.set_metadata(
        permit.ask.bucket, permit.ask.key, head, (head.metadata or {}) | {MTIME: mtime}
    )
    return True


async def _may_change(call: Call, permit: Permit, head: Head) -> bool:
    """DAVTIME-1. Without versions, the right to store the file is the right to remove it."""
    is_new = is_recent(call, head, JUST_STORED_S)
    if Lock.of(head.more).refusal(call.context.replica.env.clocks.cautious_us()):
        return is_new and not head.metadata
    if is_new or (await permit.objects.buckets.find(permit.ask.bucket, cached=True)).versioning == NEVER:
        return True
    with suppress(Denied), separate_permits():
        await call.need(Action.DeleteObject, permit.ask.bucket, permit.ask.key, head.version)
        return True
    return False
