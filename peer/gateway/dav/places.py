"""What a path or a Destination names: `/dav/BUCKET/key`, for the sender's drives and for shares alike."""

import re
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final, Literal, NamedTuple
from unicodedata import normalize

from atoll.errors import Conflict, Denied, Invalid, NotFound
from peer.gateway.api.context import Call
from peer.gateway.dav import names, quirks, visible
from peer.gateway.dav.mount import ROOT, root_of
from peer.gateway.dav.spellings import Spellings, ambiguous
from peer.gateway.http.urls import decode_name, decode_segment
from peer.objects.buckets import no_such_bucket
from peer.objects.heads import Head
from peer.objects.names import check_bucket_name, check_key

_ORIGIN: Final = re.compile(r"\Ahttps?://[^/]*", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Place:
    """A name at which there may be a file, a folder or nothing. Places are equal however their addresses are spelled."""

    bucket: str
    """Empty for the list of drives."""
    key: bytes
    """The key of a file here."""
    prefix: bytes
    """The prefix of a folder here: `key` and a slash, or b"" for a drive."""
    path: str = field(default="", compare=False)
    """Percent-encoded, in the client's spelling, without a final slash."""
    slash: bool = field(default=False, compare=False)
    """Whether the address can only mean a folder."""
    alias_of: Literal["file", "folder"] | None = field(default=None, compare=False)
    """If the last name is an alias: which of the twins `a` and `a/` it stands for."""

    @property
    def is_top(self) -> bool:
        """Whether this is a drive, or the list of drives."""
        return not self.prefix

    @property
    def parent(self) -> Place:
        """The folder that holds this place. A drive is its own parent."""
        if self.is_top:
            return self
        prefix = self.key[: self.key.rfind(b"/") + 1]
        return Place(self.bucket, prefix[:-1], prefix, self.path.rpartition("/")[0], slash=True)

    @property
    def name(self) -> bytes:
        """What the gate and the locks know it by."""
        return self.prefix if self.slash else self.key

    @property
    def href(self) -> str:
        return self.path + "/" * self.slash


class Entry(NamedTuple):
    """A file with its head, or a folder, whose place has `slash`."""

    place: Place
    head: Head | None

    @property
    def is_folder(self) -> bool:
        return self.head is None


async def resolve(call: Call, address: str) -> Place:
    """The place of a raw path or URL. Scheme and host are ignored, because proxies change them. Reads nothing, unless a
    name has several Unicode forms or is a shortened alias. Notes the spelling (DAVNAME-3)."""
    path, root = _ORIGIN.sub("", address).partition("?")[0], root_of(call)
    if not f"{path}/".startswith(ROOT):
        raise Invalid(f"{path[:80]!r} is not in a drive; give an address below {root}", code="InvalidURI")
    raw = [part for part in path.split("/") if part]
    if len(raw) == 1:
        return Place("", b"", b"", root[:-1], slash=True)
    drive, *parts = map(_name_in, raw[1:])
    try:
        bucket = check_bucket_name(drive.decode())
    except Invalid:
        raise no_such_bucket(drive.decode()) from None
    segments = [names.segment_of(part) for part in parts]
    slash = not segments or path.endswith("/") or segments[-1].endswith(b"/")
    prefix = await _stored_prefix(call, bucket, parts, segments, slash)
    if not quirks.DECOMPOSES_NAMES.applies(call):
        await _note_spelling(call, bucket, parts, prefix)
    spelled = "/".join(part if part.isascii() else names.quoted(decode_segment(part)) for part in raw[1:])
    kind = _aliased_kind(parts[-1], prefix) if parts else None
    return Place(
        bucket, prefix[:-1], prefix, _for_client(call, root + spelled), slash or kind == "folder", kind
    )


async def resolve_in_header(call: Call, address: str) -> Place:
    """The place of an address in Destination or If, which only some proxies translate."""
    path, root = _ORIGIN.sub("", address), root_of(call)
    return await resolve(call, ROOT + path[len(root) :] if f"{path}/".startswith(root) else path)


async def destination(call: Call) -> Place:
    """The place that a COPY or MOVE leads to."""
    if not (address := call.request.headers.get("Destination")):
        raise Invalid(f"{call.method} needs the header Destination; give the new address there")
    if "?" in address or "#" in address:  # cut off there, it could name another file
        raise Invalid("Destination has no query or fragment; write ? as %3F and # as %23", code="InvalidURI")
    return await resolve_in_header(call, address)


async def find(call: Call, place: Place) -> Entry | None:
    """The file at a place, or else the folder. None if there is nothing that the sender may know of, so ask the gate
    before you report that as a success."""
    may_be_file = not place.slash and place.alias_of != "folder"
    if may_be_file and (head := await visible.file_at(call, place.bucket, place.key)):
        return Entry(place, head)
    if not place.bucket:
        return Entry(place, None)
    if place.alias_of == "file" or (may_be_file and _is_probe(call, place.key.rpartition(b"/")[2])):
        return None
    folder = Entry(replace(place, slash=True), None)
    return folder if await visible.has_folder(call, place.bucket, place.prefix) else None


async def spare_twins(call: Call, place: Place, entry: Entry) -> None:
    """Call before the entry at a place is removed (DAVNAME-4)."""
    spellings, bucket, folder = Spellings(call), place.bucket, place.parent.prefix
    if entry.is_folder:
        if not place.slash and await spellings.is_twin(bucket, place.key, place.prefix):
            raise ambiguous(
                place.key, "is a folder, and this device has recently removed a file of that name"
            )
    elif not place.alias_of and await visible.has_folder(call, bucket, place.prefix):
        await spellings.note_twin(bucket, place.key, place.prefix)
    for form in names.forms_of(place.key[len(folder) :])[1:]:
        if await find(call, Place(bucket, folder + form, folder + form + b"/")):
            await spellings.note_twin(bucket, place.key, folder + form)


def missing(place: Place) -> NotFound:
    return NotFound(f"there is no file or folder at {decode_name(place.href)[:200]!r}", code="NoSuchKey")


def missing_folder(folder: Place) -> Conflict:
    message = f"the folder {decode_name(folder.href)[:200]!r} does not exist; create it first"
    return Conflict(message, code="NoSuchFolder", status=409)


async def need_parent(call: Call, place: Place) -> None:
    """Raise Conflict if the sender can tell that the place's folder is missing."""
    parent = place.parent
    # Reading the folder's marker is cheaper than a listing.
    exists = (
        parent.is_top or await visible.file_at(call, parent.bucket, parent.prefix) or await find(call, parent)
    )
    if not exists and await visible.may_list(call, place.bucket, parent.prefix):
        raise missing_folder(parent)


async def children(call: Call, folder: Place) -> AsyncIterator[Entry]:
    """The entries of a folder in a drive. A file `a` and a folder `a/` both get aliases: if the file kept its name, a
    repeated DELETE of it would remove the folder."""
    bucket, prefix, name_of = folder.bucket, folder.prefix, _naming(call)
    spellings = None if quirks.EQUATES_FORMS.applies(call) else Spellings(call)

    async def entry(key: bytes, head: Head | None, *, has_twin: bool = False) -> Entry:
        segment, key = key[len(prefix) :], key if head else key[:-1]
        if spellings and not segment.isascii():
            await spellings.note_forms(segment)
        is_ambiguous = has_twin or await _full_segment(call, bucket, prefix, key[len(prefix) :])
        name = names.alias_of(segment) if is_ambiguous else name_of(segment)
        path = _for_client(call, f"{folder.path}/{names.quoted(name)}")
        return Entry(Place(bucket, key, key + b"/", path, not head), head)

    # Files whose twin can still follow. Each key begins with the one before.
    waiting: list[visible.Child] = []
    async for key, head in visible.children(call, bucket, prefix):
        while waiting and waiting[-1][0] + b"/" < key:
            yield await entry(*waiting.pop())
        if head is None:
            if has_twin := bool(waiting) and waiting[-1][0] + b"/" == key:
                yield await entry(*waiting.pop(), has_twin=True)
            yield await entry(key, None, has_twin=has_twin)
        elif key != prefix or head.size:  # an empty marker is no file
            waiting.append((key, head))
    for file in waiting:
        yield await entry(*file)


def href_of(call: Call, bucket: str, key: bytes) -> str:
    """The address of a key, or of a folder if it ends with a slash."""
    parts = map(names.quoted, map(_naming(call), re.findall(rb"[^/]*/|[^/]+", key)))
    return _for_client(call, root_of(call) + "/".join([bucket, *parts])) + "/" * (
        not key or key.endswith(b"/")
    )


def _naming(call: Call) -> Callable[[bytes], bytes]:
    windows, in_bytes = quirks.RESERVES_NAMES.applies(call), quirks.COUNTS_BYTES.applies(call)
    return partial(names.name_of, windows=windows, in_bytes=in_bytes)


def _for_client(call: Call, path: str) -> str:
    return path.replace("&", "%26") if "&" in path and quirks.MISREADS_AMPERSANDS.applies(call) else path


def _is_probe(call: Call, name: bytes) -> bool:
    return (name.startswith(b"._") or name == b".DS_Store") and quirks.PROBES_METADATA.applies(call)


def _aliased_kind(name: bytes, prefix: bytes) -> Literal["file", "folder"] | None:
    if not name.startswith(b"~"):
        return None
    text, forms = prefix.split(b"/")[-2], names.forms_of(name)
    if names.alias_of(text) in forms:
        return "file"
    return "folder" if names.alias_of(text + b"/") in forms else None


def _name_in(raw: str) -> bytes:
    name = check_key(decode_segment(raw))
    if name in (b".", b"..") or b"/" in name or b"\0" in name:
        raise Invalid(f"{raw[:80]!r} is no file name; use the name that its folder lists", code="InvalidURI")
    return name


async def _stored_prefix(
    call: Call, bucket: str, parts: list[bytes], segments: list[bytes], slash: bool
) -> bytes:
    """Join the segments, each in the form in which it is stored."""
    texts = [segment.removesuffix(b"/") for segment in segments]
    key = b"/".join(texts)
    has_one_form = len(names.forms_of(key)) == 1 or quirks.NEEDS_EXACT_NAMES.applies(call)
    is_exact = has_one_form or (not slash and await visible.file_at(call, bucket, key))
    prefix = b""
    for depth, (part, text) in enumerate(zip(parts, texts, strict=True), 1):
        if long := await _full_segment(call, bucket, prefix, part):
            text = long.removesuffix(b"/")
        elif not is_exact and part == text:
            text = await _stored_form(
                call, bucket, prefix, text, may_be_file=depth == len(parts) and not slash
            )
        prefix += text + b"/"
    return prefix


async def _note_spelling(call: Call, bucket: str, parts: list[bytes], prefix: bytes) -> None:
    spellings, start = Spellings(call), b""
    await spellings.note_forms(b"/".join(parts))
    for part, text in zip(parts, prefix.split(b"/"), strict=False):
        start += text + b"/"
        if part != text and part not in (names.alias_of(text), names.alias_of(text + b"/")):
            await spellings.note_respelled(bucket, start)


async def _stored_form(call: Call, bucket: str, folder: bytes, name: bytes, *, may_be_file: bool) -> bytes:
    """The first Unicode form of a name that exists. A new name stays as it is, unless Finder has decomposed it."""
    if len(forms := names.forms_of(name)) == 1:
        return name
    may_be_folder = not (may_be_file and _is_probe(call, name))
    for form in forms:
        is_file = may_be_file and await visible.file_at(call, bucket, folder + form)
        if is_file or (may_be_folder and await visible.has_folder(call, bucket, folder + form + b"/")):
            is_twin = form != name and await Spellings(call).is_twin(bucket, folder + name, folder + form)
            return name if is_twin else form
    if not quirks.DECOMPOSES_NAMES.applies(call) or await visible.was_deleted(call, bucket, folder + name):
        return name  # a program that deletes and then saves continues the history
    return normalize("NFC", name.decode()).encode()


async def _full_segment(call: Call, bucket: str, folder: bytes, name: bytes) -> bytes | None:
    """The segment in a folder whose shortened alias is `name`."""
    for alias in names.forms_of(name) if name.startswith(b"~") else ():
        if (start := names.start_of(alias)) is None:
            continue
        with suppress(Denied, NotFound):
            narrow = await visible.may_list(call, bucket, folder + start)
            async for key, _ in visible.children(call, bucket, folder + start if narrow else folder):
                if names.alias_of(key[len(folder) :]) == alias:
                    return key[len(folder) :]
    return None
