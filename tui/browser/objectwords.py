"""Everything known about one object, as lines: from its head and from GET /v1/cluster/ring/lookup. Pure."""

from typing import TYPE_CHECKING

from tui import reading
from tui.browser.listing import local_words
from tui.clean import clean, clean_name
from tui.model import DASH, LOOKS, size_words

if TYPE_CHECKING:
    from atoll.client import ObjectInfo

Line = tuple[str, str]
LABEL = 9
_AFTER_DELETION = {
    "off": ", every copy of it. This cannot be undone.",
    "enabled": ". This bucket keeps versions: it stays as an old version, until that is removed or expires.",
    "suspended": (
        ". Versioning is suspended: the object stays as an old version only if it was stored while versioning was"
        " enabled. Otherwise it is lost."
    ),
}


def object_lines(info: ObjectInfo, *, unicode: bool) -> list[Line]:
    """The object's name, size, time, ETag, type and metadata, as (text, style). The key is never shortened."""
    exact = f" ({info.size:,} bytes)" if info.size >= 1000 else ""
    facts = [
        ("size", f"{size_words(info.size)}{exact}"),
        ("modified", f"{local_words(info.modified)} {info.modified.astimezone().strftime('%Z')}".rstrip()),
        ("etag", info.etag or DASH),
        ("type", info.content_type),
        *([("encrypted", "SSE-C: only S3 clients with its key can read it")] if info.needs_key else []),
        *((name.replace("_", "-"), value) for name, value in info.described.items()),
        *((f"meta {name}", value) for name, value in sorted(info.metadata.items())),
    ]
    lines = [(f"{info.bucket}/{clean_name(info.key, unicode=unicode)}", "bold")]
    return lines + [(f"{label:<{LABEL}} {clean(text, unicode=unicode)}", "") for label, text in facts]


def deletion_words(size: int, versioning: str) -> str:
    """An object's size, and what deleting it does in a bucket with this `versioning` ("" if unknown)."""
    unknown = ". This may be impossible to undo: it is not known whether the bucket keeps versions."
    return size_words(size) + _AFTER_DELETION.get(versioning, unknown)


def owner_lines(lookup: object, *, unicode: bool) -> list[Line]:
    """The partition of an object's head and its owners, and whether each holds the newest head. Chunks are ignored."""
    record = reading.lookup(lookup)
    lines = [(f"{'partition':<{LABEL}} {record.get('partition', DASH)}", "")]
    for owner in record["owners"]:
        look = LOOKS.get(owner["state"], LOOKS["unknown"])
        name = clean(owner["name"] or owner["id"] or DASH, unicode=unicode)
        held = owner.get("holds")
        holds = ", holds it" if held is True else ", does not hold it" if held is False else ""
        lines.append((f"{'owner':<{LABEL}} {look.sign(unicode)} {look.word} {name}{holds}", look.colour))
    return lines
