"""Pages through the listings of other S3 stores, for imports and backups. The callers send the requests."""

from typing import Final
from urllib.parse import unquote_plus
from xml.etree.ElementTree import Element

MAX_EMPTY_PAGES: Final = 10_000
"""The limit of consecutive empty pages in a listing. A store may return some while it skips deleted keys."""
_ENTRY_TAGS: Final = ("Contents", "CommonPrefixes", "Version", "DeleteMarker", "Upload", "Buckets")
_URL_ENCODED_TAGS: Final = ("Key", "Prefix", "NextKeyMarker")


class BrokenListing(Exception):
    """The rest of a listing cannot be requested."""


class Pager:
    """Follows one listing of buckets, objects, versions or uploads. A page of versions may repeat some of the last page."""

    def __init__(self) -> None:
        self._pages = self._empty_pages = 0
        self._checkpoint: list[tuple[str, ...]] = []

    def markers_after(self, page: Element) -> dict[str, str]:
        """Return the query parameters that request the next page; {} after the last one. Raises BrokenListing."""
        truncated, token = page.findtext("{*}IsTruncated"), page.findtext("{*}NextContinuationToken")
        if truncated is None and _tag(page) == "ListAllMyBucketsResult":  # at AWS, it has only a token
            token = page.findtext("{*}ContinuationToken")
            truncated = "true" if token else "false"
        if truncated != "true":
            return {}
        self._check_progress(page)
        if token:
            return {"continuation-token": token}
        if _tag(page) == "ListMultipartUploadsResult":  # requested without encoding, so its markers are right
            key, upload_id = text_in(page, page, "NextKeyMarker"), text_in(page, page, "NextUploadIdMarker")
            markers = {"key-marker": key, "upload-id-marker": upload_id}
        else:
            key, version_id = _version_markers(page)
            markers = {"key-marker": key, "version-id-marker": version_id}
        if not any(markers.values()):
            raise BrokenListing(
                "the store does not say where its listing goes on; it must have ListObjectsV2"
            )
        return {name: value for name, value in markers.items() if value}

    def _check_progress(self, page: Element) -> None:
        entries = [tuple(entry.itertext()) for entry in _entries(page)]
        self._pages += 1
        self._empty_pages = 0 if entries else self._empty_pages + 1
        if (entries and entries == self._checkpoint) or self._empty_pages > MAX_EMPTY_PAGES:
            raise BrokenListing("the store's listing goes round in a circle")
        if self._pages.bit_count() == 1:  # Brent's algorithm finds a cycle of any length
            self._checkpoint = entries


def text_in(page: Element, element: Element, tag: str) -> str:
    """The text of a child of `element`, which is the page or one of its entries. Keys are decoded."""
    namespace = page.tag.removesuffix(_tag(page))
    text = element.findtext(namespace + tag, "")
    if tag in _URL_ENCODED_TAGS and page.findtext(f"{namespace}EncodingType") == "url":
        return unquote_plus(text)
    return text


def _version_markers(page: Element) -> tuple[str, str]:
    """The key and the version id after which a listing of versions goes on.

    The page's markers only tell apart the versions of its last key. Ceph does not encode NextKeyMarker although it says
    so, and once decoded it may lie far beyond the page.
    """

    def position(entry: Element) -> tuple[str, str]:
        name = text_in(page, entry, "Key") or text_in(page, entry, "Prefix")
        return name, text_in(page, entry, "VersionId")

    key, version_id = text_in(page, page, "NextKeyMarker"), text_in(page, page, "NextVersionIdMarker")
    entries = sorted(_entries(page), key=lambda entry: position(entry)[0])
    if not key or not entries:
        return key, version_id
    listed = [position(entry) for entry in entries]
    last_key = listed[-1][0]
    if key.startswith(f"{last_key}[minio_cache:"):  # without that suffix, MinIO reads its folders again
        return key, version_id
    index = listed.index((last_key, version_id)) if (last_key, version_id) in listed else len(listed) - 1
    # After a null delete marker, Ceph skips the key's older versions. So go on from the entry before it.
    if listed[index] == (last_key, "null") and _tag(entries[index]) == "DeleteMarker":
        if index == 0:
            raise BrokenListing("the store's pages are too short to list all versions; raise its limit")
        index -= 1
    return listed[index]


def _entries(page: Element) -> list[Element]:
    return [child for child in page if _tag(child) in _ENTRY_TAGS and len(child)]


def _tag(element: Element) -> str:
    return element.tag.rpartition("}")[2]
