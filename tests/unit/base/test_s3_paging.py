"""Goal: a listing of another store goes on where its page has ended, whatever markers the store gives."""

from urllib.parse import quote
from xml.etree.ElementTree import Element, fromstring

import pytest

from peer.base.s3_paging import BrokenListing, Pager


def page(entries: list[tuple[str, str, str]], key: str, id: str) -> Element:
    """A truncated page of versions. Each entry is a tag, a key and a version id. `key` is sent as it is."""
    listed = "".join(
        f"<{tag}><Key>{quote(name)}</Key><VersionId>{version}</VersionId></{tag}>"
        for tag, name, version in entries
    )
    return fromstring(
        f'<ListVersionsResult xmlns="s3"><IsTruncated>true</IsTruncated><NextKeyMarker>{key}</NextKeyMarker>'
        f"<NextVersionIdMarker>{id}</NextVersionIdMarker>{listed}<EncodingType>url</EncodingType></ListVersionsResult>"
    )


def after(entries: list[tuple[str, str, str]], key: str, id: str) -> tuple[str, ...]:
    return tuple(Pager().markers_after(page(entries, key, id)).values())


@pytest.mark.parametrize("key", ["hour=10%3A00/part-1", "a+b", "a%20b", "ü"])
def test_the_marker_is_the_last_key_whether_or_not_the_store_encodes_it(key: str) -> None:
    entries = [("Version", "a b", "null"), ("Version", key, "null")]
    assert after(entries, key, "null") == after(entries, quote(key), "null") == (key, "null")


def test_the_store_chooses_among_the_versions_of_the_last_key() -> None:
    """Some stores list all versions before all delete markers."""
    entries = [("Version", "b", "old"), ("DeleteMarker", "a", "1"), ("DeleteMarker", "b", "new")]
    assert after(entries, "b", "old") == ("b", "old")


def test_the_markers_of_minio_and_of_empty_pages_are_kept() -> None:
    cached = "a[minio_cache:v2,return:]"
    assert after([("Version", "a", "1")], quote(cached), "1") == (cached, "1")
    assert after([], "a%2Bb", "") == ("a+b",)


def test_a_listing_never_goes_on_after_a_null_delete_marker() -> None:
    """Ceph would skip the older versions of that key."""
    entries = [("Version", "a", "1"), ("DeleteMarker", "b", "null")]
    assert after(entries, "b", "null") == ("a", "1")
    with pytest.raises(BrokenListing, match="too short"):
        after(entries[1:], "b", "null")
