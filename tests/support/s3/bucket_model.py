"""A bucket that is changed through S3 and remembers what it must hold, to compare every kind of listing and read."""

import random
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple
from xml.etree.ElementTree import Element

from tests.support.s3.comparison import Account

BLOCK = 64 << 10
LISTINGS = {
    "keys": ({"list-type": "2"}, "max-keys", {"continuation-token": "NextContinuationToken"}),
    "versions": (
        {"versions": ""}, "max-keys", {"key-marker": "NextKeyMarker", "version-id-marker": "NextVersionIdMarker"}
    ),
    "uploads": (
        {"uploads": ""}, "max-uploads", {"key-marker": "NextKeyMarker", "upload-id-marker": "NextUploadIdMarker"}
    ),
}  # fmt: skip
"""For each kind: its query, the name of its limit, and where the parameters for the next page come from."""

Entry = tuple[str, str]
"""A key with its ETag, version or upload id; or a folder with ""."""


class Version(NamedTuple):
    id: str
    etag: str
    body: bytes | None
    """None: a delete marker."""


@dataclass
class BucketModel:
    name: str
    versioned: bool
    keys: dict[str, list[Version]] = field(default_factory=dict)
    """Newest first."""
    uploads: dict[str, tuple[str, list[tuple[str, bytes]]]] = field(default_factory=dict)
    """Key -> upload id, and ETag and body of each part."""

    # --- changes

    def put(self, at: Account, key: str, size: int = 200) -> None:
        body = random.randbytes(size)
        headers = at.do("PUT", f"{self.name}/{key}", body=body).headers
        self._add(key, headers, headers["etag"].decode(), body)

    def delete(self, at: Account, key: str) -> None:
        self._add(key, at.do("DELETE", f"{self.name}/{key}").headers, "", None)

    def erase(self, at: Account, prefix: str) -> None:
        """Delete all versions of all keys below the prefix, with one request."""
        keys = [key for key in self.keys if key.startswith(prefix)]
        named = [
            f"<Object><Key>{key}</Key>{f'<VersionId>{one.id}</VersionId>' * self.versioned}</Object>"
            for key in keys
            for one in self.keys.pop(key)
        ]
        answer = at.do("POST", self.name, {"delete": ""}, f"<Delete>{''.join(named)}</Delete>".encode()).xml
        assert [one.tag for one in answer] == ["Deleted"] * len(named)

    def add_part(self, at: Account, key: str, size: int) -> None:
        """Begins the upload if this is its first part."""
        path, body = f"{self.name}/{key}", random.randbytes(size)
        if key not in self.uploads:
            self.uploads[key] = at.do("POST", path, {"uploads": ""}).xml.findtext("UploadId", ""), []
        upload, parts = self.uploads[key]
        answer = at.do("PUT", path, {"uploadId": upload, "partNumber": str(len(parts) + 1)}, body)
        parts.append((answer.headers["etag"].decode(), body))

    def complete(self, at: Account, key: str) -> None:
        upload, parts = self.uploads.pop(key)
        listed = "".join(
            f"<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>"
            for number, (etag, _) in enumerate(parts, 1)
        )
        document = f"<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>".encode()
        answer = at.do("POST", f"{self.name}/{key}", {"uploadId": upload}, document)
        self._add(key, answer.headers, answer.xml.findtext("ETag", ""), b"".join(body for _, body in parts))

    def abort(self, at: Account, key: str) -> None:
        at.do("DELETE", f"{self.name}/{key}", {"uploadId": self.uploads.pop(key)[0]})

    def _add(self, key: str, headers: Mapping[str, bytes], etag: str, body: bytes | None) -> None:
        earlier = self.keys.pop(key, [])
        if self.versioned:
            self.keys[key] = [Version(headers["x-amz-version-id"].decode(), etag, body), *earlier]
        elif body is not None:
            self.keys[key] = [Version("null", etag, body)]

    # --- comparisons

    def check_listings(self, at: Account, prefixes: Sequence[str]) -> None:
        """Keys, versions and uploads: all, in pages, by folders, and the first one below each prefix."""
        for kind in LISTINGS:
            asked = [("", "", 1000), ("", "", 23), ("", "/", 3), *((one, "/", 1000) for one in prefixes)]
            for prefix, delimiter, limit in asked:
                listed = [one for page in self._pages(at, kind, prefix, delimiter, limit) for one in page]
                assert listed == self._expected(kind, prefix, delimiter), (
                    at.url,
                    self.name,
                    kind,
                    prefix,
                    limit,
                )
        for prefix in prefixes:
            first = next(filter(None, self._pages(at, "keys", prefix, "", 1)), [])
            assert first == self._expected("keys", prefix, "")[:1], (at.url, self.name, prefix)

    def check_reads(self, at: Account, key: str) -> None:
        """Each version whole, and ranges at its ends, across the border of two blocks, and anywhere."""
        path = f"{self.name}/{key}"
        for number, (version, _, body) in enumerate(self.keys[key]):
            if body is None:
                continue
            query, size = {"versionId": version} if number else {}, len(body)
            assert (at.do("GET", path, query).body == body) is True, (at.url, path, version)
            border = random.randrange(size) // BLOCK * BLOCK
            spans = (0, 1), (size - 1, 1), (max(border - 10, 0), 4096), (random.randrange(size), 1_100_000)
            for start, length in spans:
                got = at.do("GET", path, query, headers={"range": f"bytes={start}-{start + length - 1}"})
                assert (got.body == body[start : start + length]) is True, (
                    at.url,
                    path,
                    version,
                    start,
                    length,
                )

    def _expected(self, kind: str, prefix: str, delimiter: str) -> list[Entry]:
        if kind == "uploads":
            entries = [(key, upload) for key, (upload, _) in self.uploads.items()]
        elif kind == "versions":
            entries = [(key, one.id) for key, versions in self.keys.items() for one in versions]
        else:
            entries = [
                (key, newest.etag) for key, (newest, *_) in self.keys.items() if newest.body is not None
            ]
        found = {}
        for key, detail in sorted(entries, key=lambda entry: entry[0]):
            if key.startswith(prefix):
                end = key.find(delimiter, len(prefix)) + 1 if delimiter else 0
                found[(key[:end], "") if end else (key, detail)] = None
        return list(found)

    def _pages(
        self, at: Account, kind: str, prefix: str, delimiter: str, limit: int
    ) -> Iterator[list[Entry]]:
        first, most, markers = LISTINGS[kind]
        query = first | {"prefix": prefix, "delimiter": delimiter, most: str(limit)}
        while True:
            page = at.do(
                "GET", self.name, {name: value for name, value in query.items() if value or name in first}
            ).xml
            entries = sorted(filter(None, map(_entry, page)), key=lambda entry: entry[0])
            assert len(entries) <= limit
            yield entries
            if page.findtext("IsTruncated") != "true":
                return
            query |= {name: page.findtext(tag, "") for name, tag in markers.items()}


def _entry(element: Element) -> Entry | None:
    if element.tag == "CommonPrefixes":
        return element.findtext("Prefix", ""), ""
    detail = {"Contents": "ETag", "Version": "VersionId", "DeleteMarker": "VersionId", "Upload": "UploadId"}
    return (
        (element.findtext("Key", ""), element.findtext(detail[element.tag], ""))
        if element.tag in detail
        else None
    )
