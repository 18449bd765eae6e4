"""Copies one version from another store: its bytes, verified, with its headers, metadata, tags and lock."""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from hashlib import md5
from tempfile import SpooledTemporaryFile
from typing import IO
from urllib.parse import urlencode

from botocore.exceptions import BotoCoreError

from peer.errors import AtollError, Corrupt, Unavailable
from tools.cli.filetimes import MTIME, with_entry
from tools.importing.histories import Version
from tools.importing.places import Json, Place

DESCRIBING = (
    "CacheControl", "ContentDisposition", "ContentEncoding", "ContentLanguage", "ContentType", "Expires",
    "WebsiteRedirectLocation",
)  # fmt: skip
"""Fields that a GetObject response and a PutObject request have in common."""
SUMS = ("CRC64NVME", "CRC32", "CRC32C", "SHA1", "SHA256")
"""Kinds of checksums that a store may keep of an object. boto3 verifies them during the transfer."""
ETAG = "imported-etag"
"""The metadata entry with the source object's ETag. By it, the next run recognises objects that an import stored, and the
version that each was copied from."""
IN_MEMORY = 16 << 20
"""Bytes of a body that are kept in memory. A larger body goes to a temporary file."""
BLOCK = 1 << 20
_MD5 = re.compile("[0-9a-f]{32}")

Progress = Callable[[int], None]


class Copier:
    """Copies versions from a bucket of one store into a bucket of the other."""

    def __init__(self, source: Place, target: Place, bucket: str, into: str, *, locks: bool = False) -> None:
        """`locks`: copy retention and legal holds, too. The target bucket must have object lock."""
        self._source = source
        self._target = target
        self._bucket = bucket
        self._into = into
        self._locks = locks

    def copy(self, version: Version, replaces: str, progress: Progress) -> str:
        """Store the version as the current one of its key. A delete marker deletes the key. Returns the ETag of the new
        version, "" after a deletion. Raises AtollError. If the parts of an object do not give the source's ETag, they
        are read again, and then stored whatever ETag they give.

        `replaces`: the ETag of the target's current version, "" if there is none. If the key has another ETag by now,
        nothing is stored, and the error's code is one of `CHANGED` in `taking`. A deletion with `replaces` "" is
        unconditional. `progress` is called with each number of bytes read, and with a negative one if the copy starts
        again.
        """
        into = {"Bucket": self._into, "Key": version.key}
        if version.marker:
            self._target.ask("delete_object", **into, **({"IfMatch": replaces} if replaces else {}))
            return ""
        condition = {"IfMatch": replaces} if replaces else {"IfNoneMatch": "*"}
        first = self._read(version, 1 if "-" in version.etag else None)
        if "PartsCount" not in first and first["ContentLength"] != version.size:
            first["Body"].close()  # only part 1: the store does not say how many there are
            first = self._read(version, None)
        with self._body(first, version, progress) as body:
            described = self._described(first, version, body)
            if "PartsCount" not in first:
                stored = self._target.ask(
                    "put_object", **into, **described, **_sum_in(first), **condition, Body=body.file
                )
                return str(stored["ETag"]).strip('"')
            etag = self._copy_parts(version, into, described, body, first, condition, progress)
            if not etag:
                progress(-version.size)
                with self._body(self._read(version, 1), version, progress) as again:
                    etag = self._copy_parts(
                        version, into, described, again, first, condition, progress, any_etag=True
                    )
            return etag

    def _copy_parts(
        self, version: Version, into: Json, described: Json, body: _Body, first: Json, condition: Json, progress: Progress,
        *, any_etag: bool = False,
    ) -> str:  # fmt: skip
        """Store an object in the same parts as at the source, which gives it the same ETag, and return that ETag.

        If the ETag would differ, store nothing and return "". Either the source computes ETags in its own way, or bytes
        were damaged. `any_etag`: store the object even then.

        `first` is the source's response for part 1, and `body` its bytes. `into` (bucket and key), `described` (see
        `_described`) and `condition` (IfMatch or IfNoneMatch) are arguments for the target. After an error it tries to
        abort the upload, even if the target is stopped; if the target does not answer, the parts stay.
        """
        algorithm = _sum_in(first)
        if algorithm:
            known = self._source.ask("head_object", **_named(self._bucket, version), ChecksumMode="ENABLED")
            value = known.get(f"Checksum{algorithm['ChecksumAlgorithm']}", "")
            described = (
                described | algorithm | {"ChecksumType": "COMPOSITE" if "-" in value else "FULL_OBJECT"}
            )
        upload = self._target.ask("create_multipart_upload", **into, **described)["UploadId"]
        try:
            stored = [self._store_part(into, upload, 1, body, algorithm)]
            for number in range(2, int(first["PartsCount"]) + 1):
                with self._body(self._read(version, number), version, progress) as part:
                    stored.append(self._store_part(into, upload, number, part, algorithm))
            etag = _etag_of(stored)
            if not any_etag and etag != version.etag:
                self._target.ask("abort_multipart_upload", **into, UploadId=upload)
                return ""
            parts = {"Parts": stored}
            self._target.ask(
                "complete_multipart_upload", **into, **condition, UploadId=upload, MultipartUpload=parts
            )
        except BaseException:
            with suppress(AtollError):  # a lifecycle rule can remove the parts later
                self._target.clean_up("abort_multipart_upload", **into, UploadId=upload)
            raise
        return etag

    def is_copy(self, target: Version, etag: str) -> bool:
        """Whether the target's version is a copy of the source's version with this ETag: it has the same ETag, or has
        that one in its metadata entry ETAG. Asks the target if the ETags differ. Raises AtollError."""
        if target.etag == etag:
            return True
        metadata = self._target.ask("head_object", **_named(self._into, target))["Metadata"]
        return bool(metadata.get(ETAG) == etag)

    def is_same(self, source: Version, target: Version) -> bool:
        """Whether the target's version is an up-to-date copy of the source's, or both are delete markers.

        The sizes must be equal. With equal ETags, it is enough that the target's is newer. Otherwise both stores are
        asked, and the source's ETag, user metadata (except the entries ETAG and MTIME) and content type must match.
        Tags and locks are not compared. Raises AtollError.
        """
        if (source.marker, source.size) != (target.marker, target.size) or source.marker:
            return source.marker and target.marker
        if source.etag == target.etag and source.modified < target.modified:
            return True
        source_head = self._source.ask("head_object", **_named(self._bucket, source))
        target_head = self._target.ask("head_object", **_named(self._into, target))
        kept = target_head["Metadata"].pop(ETAG, target_head["ETag"].strip('"'))
        source_head["Metadata"].pop(ETAG, None)  # written by an import into the source
        target_head["Metadata"].pop(MTIME, None)
        source_head["Metadata"].pop(MTIME, None)
        same = all(source_head.get(name) == target_head.get(name) for name in ("Metadata", "ContentType"))
        return same and kept == source.etag

    def is_taken_over(self, target: Version) -> bool:
        """Whether the target's version was stored by an import: it has the metadata entry ETAG. False for a delete
        marker, and for a copy whose metadata had no room for the entry. Raises AtollError."""
        return (
            not target.marker
            and ETAG in self._target.ask("head_object", **_named(self._into, target))["Metadata"]
        )

    # --- one body

    def _read(self, version: Version, part: int | None) -> Json:
        """Request a version or one part of it from the source, provided that it still has the same ETag. `part` counts
        from 1; None: the whole object. The response's body is not read yet. Raises AtollError."""
        asked = {"PartNumber": part} if part else {}
        return self._source.ask("get_object", **_named(self._bucket, version), **asked, IfMatch=version.etag)

    def _body(self, answer: Json, version: Version, progress: Progress) -> _Body:
        """Read the body of a response into a `_Body`, which the caller must close. Raises Corrupt if its length is not
        the announced one, Unavailable if boto3 fails while reading or the source was stopped."""
        body = _Body()
        try:
            for block in answer["Body"].iter_chunks(BLOCK):
                self._source.check()
                body.add(block)
                progress(len(block))
            if body.size != answer["ContentLength"]:
                raise Corrupt(
                    f"only {body.size:,} of {answer['ContentLength']:,} bytes arrived; run the command again"
                )
        except BotoCoreError as error:
            body.close()
            raise Unavailable(f"the connection to the source broke: {error}") from error
        except BaseException:
            body.close()
            raise
        return body

    def _described(self, answer: Json, version: Version, body: _Body) -> Json:
        """The headers, metadata, tags and, if locks are copied, the lock for the request that stores the version.
        `answer`: the source's response to GetObject. Fetches the tags from the source. Adds the metadata entries ETAG
        and MTIME if there is room; an existing MTIME is kept. Raises Corrupt if the ETag should be the MD5 of `body`
        and is not."""
        fields = {name: answer[name] for name in DESCRIBING if name in answer}
        metadata = dict(answer.get("Metadata") or {})
        if "PartsCount" not in answer and body.md5 != version.etag:
            plain = (
                answer.get("ServerSideEncryption", "AES256") == "AES256"
                and "SSECustomerAlgorithm" not in answer
            )
            if plain and _MD5.fullmatch(version.etag):
                raise Corrupt("the received bytes do not match their ETag; run the command again")
        metadata.pop(ETAG, None)  # written by an import into the source
        metadata = with_entry(metadata, ETAG, version.etag)
        metadata = with_entry(metadata, MTIME, f"{version.modified.timestamp():.6f}")
        if answer.get("TagCount"):
            tags = self._source.ask("get_object_tagging", **_named(self._bucket, version))["TagSet"]
            fields["Tagging"] = urlencode([(tag["Key"], tag["Value"]) for tag in tags])
        if self._locks:
            fields |= _lock_in(answer)
        return fields | {"Metadata": metadata}

    def _store_part(self, into: Json, upload: str, number: int, body: _Body, algorithm: Json) -> Json:
        """Upload one part and return its entry for the completion of the upload. Raises Corrupt if the target received
        other bytes."""
        stored = self._target.ask(
            "upload_part", **into, **algorithm, UploadId=upload, PartNumber=number, Body=body.file
        )
        if stored["ETag"].strip('"') != body.md5:
            raise Corrupt(f"part {number} arrived damaged; run the command again")
        sums = {f"Checksum{name}" for name in algorithm.values()}
        return {"PartNumber": number, "ETag": stored["ETag"]} | {
            name: stored[name] for name in sums if name in stored
        }


def _sum_in(answer: Json) -> Json:
    """The argument that makes the target keep the same kind of checksum as the source; {} if the source has none."""
    found = next((name for name in SUMS if f"Checksum{name}" in answer), None)
    return {} if found is None else {"ChecksumAlgorithm": found}


def _etag_of(stored: list[Json]) -> str:
    """The ETag that S3 gives to an object with these parts."""
    digests = b"".join(bytes.fromhex(part["ETag"].strip('"')) for part in stored)
    return f"{md5(digests, usedforsecurity=False).hexdigest()}-{len(stored)}"


def _lock_in(answer: Json) -> Json:
    """The arguments that give a copy the legal hold in the source's response, and the retention if that has not ended."""
    fields = {name: answer[name] for name in ("ObjectLockLegalHoldStatus",) if name in answer}
    until = answer.get("ObjectLockRetainUntilDate")
    if until is not None and until > datetime.now(UTC):
        fields |= {"ObjectLockRetainUntilDate": until, "ObjectLockMode": answer["ObjectLockMode"]}
    return fields


def _named(bucket: str, version: Version) -> Json:
    """The arguments that select a version."""
    return {"Bucket": bucket, "Key": version.key} | ({"VersionId": version.id} if version.id else {})


class _Body:
    """A body that can be sent more than once, with its size and MD5."""

    def __init__(self) -> None:
        """Begin empty. The bytes stay in memory up to IN_MEMORY, and move to a temporary file beyond that."""
        self.file: IO[bytes] = SpooledTemporaryFile(IN_MEMORY)  # noqa: SIM115
        self.size = 0
        self._md5 = md5(usedforsecurity=False)

    def __enter__(self) -> _Body:
        return self

    def __exit__(self, *_: object) -> None:
        """Discard the bytes."""
        self.close()

    @property
    def md5(self) -> str:
        """The MD5 of the bytes added so far, in hex."""
        return self._md5.hexdigest()

    def add(self, block: bytes) -> None:
        """Append the block to the file, and update `size` and the MD5."""
        self.file.write(block)
        self.size += len(block)
        self._md5.update(block)

    def close(self) -> None:
        """Discard the bytes, with their temporary file."""
        self.file.close()
