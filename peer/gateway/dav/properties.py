"""PROPFIND: the properties of a file, or of a folder and its entries."""

from collections.abc import AsyncIterator, Iterable
from typing import Final, NamedTuple

from aiohttp import web

from atoll.errors import AtollError, Denied, invalid_argument
from peer.base.filetimes import changed_us
from peer.base.times import iso_time
from peer.gateway.api.context import Call
from peer.gateway.dav import places, quirks, visible
from peer.gateway.dav.documents import (
    DAV,
    element,
    escaped,
    malformed,
    propstat,
    read_document,
    response,
    stream_multistatus,
)
from peer.gateway.dav.locks import SUPPORTED, Discovery
from peer.gateway.dav.mediatypes import shown_type
from peer.gateway.dav.mount import need_known_root
from peer.gateway.dav.places import Entry, Place
from peer.gateway.http.headers import http_time
from peer.gateway.http.urls import decode_name
from peer.identity.access.actions import Action
from peer.objects.heads import Bucket
from peer.services.bucketsettings.table import TITLE

Properties = dict[str, str]
"""Tag -> content, as XML."""
MAX_TREE_ENTRIES: Final = 5000
MAX_TREE_FOLDERS: Final = 200
_NAME: Final = DAV + "displayname"
_LOCKS: Final = DAV + "lockdiscovery"
_USED: Final = DAV + "quota-used-bytes"
_AVAILABLE: Final = DAV + "quota-available-bytes"


class Wanted(NamedTuple):
    """The properties that a request asks for."""

    named: tuple[str, ...] = ()
    all: bool = True
    values: bool = True

    def render(self, href: str, properties: Properties) -> str:
        tags = properties if self.all else [tag for tag in self.named if tag in properties]
        present = "".join([element(tag, properties[tag] if self.values else "") for tag in tags])
        missing = "".join([element(tag) for tag in self.named if tag not in properties])
        xml = propstat(present) if present or not missing else ""
        return response(href, xml + propstat(missing, 404) if missing else xml)


async def propfind(call: Call, place: Place) -> web.StreamResponse:
    wanted = await _read_wanted(call)
    depth = call.request.headers.get("Depth", "infinity").lower()
    if depth not in ("0", "1", "infinity"):
        raise invalid_argument(f"Depth must be 0, 1 or infinity, not {depth[:80]!r}")
    if (entry := await places.find(call, place) or await _file_without_slash(call, place)) is None:
        await _need_to_know(call, place)
        raise places.missing(place)
    if entry.is_folder and depth != "0":
        need_known_root(call)
        if depth == "infinity":
            return await stream_multistatus(call, _tree(call, entry, wanted))
    describe = _in_drive if place.bucket else _drives
    return await stream_multistatus(call, describe(call, entry, wanted, entry.is_folder and depth == "1"))


async def _file_without_slash(call: Call, place: Place) -> Entry | None:
    if place.is_top or not place.slash:
        return None
    return await places.find(call, await places.resolve_in_header(call, place.path))


async def _tree(call: Call, top: Entry, wanted: Wanted) -> AsyncIterator[str]:
    """All of a small tree. It is read before anything is sent, so that a large one can be refused."""
    tops = [top] if top.place.bucket else [_drive(top, bucket) async for bucket in visible.drives(call)]
    below: dict[str, list[Entry]] = {entry.place.bucket: [] for entry in tops}
    folders, count = list(tops), 0
    for folder in folders:  # grows
        _check_size(len(folders), count)
        async for entry in places.children(call, folder.place):
            _check_size(len(folders), count := count + 1)
            below[entry.place.bucket].append(entry)
            if entry.is_folder:
                folders.append(entry)
    parts = [] if top.place.bucket else [_drives(call, top, wanted, False)]
    for part in parts + [_in_drive(call, entry, wanted, False, below[entry.place.bucket]) for entry in tops]:
        async for xml in part:
            yield xml


def _check_size(folders: int, entries: int) -> None:
    if folders > MAX_TREE_FOLDERS or entries > MAX_TREE_ENTRIES:
        raise Denied("this tree is too large for one listing; send Depth: 1", code="propfind-finite-depth")


def _drive(root: Entry, bucket: Bucket) -> Entry:
    return Entry(Place(bucket.name, b"", b"", root.place.href + bucket.name, slash=True), None)


async def _read_wanted(call: Call) -> Wanted:
    if (document := await read_document(call, "propfind")) is None:
        return Wanted()
    kinds = [kind for kind in ("allprop", "propname", "prop") if document.find(DAV + kind) is not None]
    if len(kinds) != 1:
        raise malformed("it must have one of allprop, propname and prop")
    named = document.iterfind(f"{DAV}prop/*" if kinds == ["prop"] else f"{DAV}include/*")
    return Wanted(tuple(dict.fromkeys(name.tag for name in named)), kinds != ["prop"], kinds != ["propname"])


async def _need_to_know(call: Call, place: Place) -> None:
    """Raise Denied if a name may be hidden and not missing, or a client that syncs would delete its copy. On the way to
    an entrance, all other names count as missing."""
    if not await visible.entrances_below(call, place.bucket, place.parent.prefix):
        await call.need(Action.ListBucket, place.bucket, params=visible.listing(place.prefix))


async def _drives(call: Call, root: Entry, wanted: Wanted, lists: bool) -> AsyncIterator[str]:
    properties = _properties(root, call.context.replica.env.wall_us()) | {_NAME: "Atoll"}
    yield wanted.render(root.place.href, properties | await _quota(call, "", wanted))
    if lists:
        async for bucket in visible.drives(call):
            drive = _drive(root, bucket)
            yield wanted.render(
                drive.place.href, _properties(drive, bucket.created_us) | await _title(call, bucket)
            )


async def _in_drive(
    call: Call, first: Entry, wanted: Wanted, lists: bool, below: Iterable[Entry] = ()
) -> AsyncIterator[str]:
    bucket = await visible.drive(call, first.place.bucket, cached=True)
    locks = await Discovery.of(call, first.place) if wanted.all or _LOCKS in wanted.named else None

    def render(entry: Entry, more: Properties) -> str:
        locking = {DAV + "supportedlock": SUPPORTED, _LOCKS: locks.xml(entry) if locks else ""}
        return wanted.render(entry.place.href, _properties(entry, bucket.created_us) | locking | more)

    more = await _title(call, bucket) if first.place.is_top else {}
    if first.is_folder and bucket.tenant == call.principal.caller.tenant:  # PEOPLE-5
        more |= await _quota(call, bucket.name, wanted)
    yield render(first, more)
    for entry in below:
        yield render(entry, {})
    if lists:
        async for entry in places.children(call, first.place):
            yield render(entry, {})


def _properties(entry: Entry, folder_us: int) -> Properties:
    """A folder has no time of its own, but some clients need one."""
    place, head = entry
    time_us = changed_us(head.metadata, head.stored_us) if head else folder_us
    properties = {
        _NAME: escaped(decode_name(place.path.rpartition("/")[2])),
        DAV + "resourcetype": "" if head else "<D:collection/>",
        DAV + "getlastmodified": http_time(time_us),
        DAV + "creationdate": iso_time(time_us).partition(".")[0] + "Z",
    }
    if head:
        properties[DAV + "getcontentlength"] = str(head.size)
        properties[DAV + "getcontenttype"] = escaped(shown_type(place.key, head.content_type))
        properties[DAV + "getetag"] = f'"{head.etag}"'
    return properties


async def _title(call: Call, bucket: Bucket) -> Properties:
    """Not for who has received only a part of the drive (PEOPLE-5)."""
    if not (title := (bucket.more or {}).get(TITLE.name)) or quirks.OPENS_BY_DISPLAYNAME.applies(call):
        return {}
    knows = bucket.tenant == call.principal.caller.tenant or await visible.may_list(call, bucket.name, b"")
    return {_NAME: escaped(title)} if knows else {}


async def _quota(call: Call, bucket: str, wanted: Wanted) -> Properties:
    """RFC 4331, by the tightest of the limits that the sender may know. Without a limit, only the used bytes."""
    if {_USED, _AVAILABLE}.isdisjoint(wanted.named) or quirks.STALLS_ON_QUOTA.applies(call):
        return {}
    try:
        permit = await call.need(Action.ListAllMyBuckets)
        report = await call.context.accounts.reports.for_sender(
            call.principal, "", 1, lambda name: name == bucket, totals=permit.shows_totals
        )
    except AtollError:
        return {}  # the folder opens without these figures
    lines = [*(line for _, line in report.buckets), *report.tenants, *report.users]
    if limited := [
        (line.limits.bytes - line.held.bytes, line.held.bytes) for line in lines if line.limits.bytes
    ]:
        available, used = min(limited)
        return {_USED: str(used), _AVAILABLE: str(max(0, available))}
    return {_USED: str(lines[0].held.bytes)} if lines else {}
