"""Copies one version: its bytes, which are verified, and its headers, tags, ACL and lock."""

import re
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from hashlib import md5
from itertools import accumulate
from tempfile import SpooledTemporaryFile
from typing import IO, NamedTuple
from urllib.parse import quote, urlencode

from botocore.exceptions import BotoCoreError

from atoll.base.etag import etag_of_parts, shown_etag
from atoll.errors import AtollError, Corrupt, Invalid, Unavailable
from tools.importing.descriptions import (
    CANNED,
    ENCRYPTION,
    PRIVATE,
    REDIRECT,
    STORAGE_CLASS,
    Attributes,
    Description,
    Reader,
    Retention,
    canned,
    close_body,
    grants_in,
    tags_digest,
)
from tools.importing.histories import NULL, Version
from tools.importing.places import Json
from tools.importing.report import Report

IN_MEMORY = 16 << 20
"""Bytes of a body that are kept in memory. A larger body goes to a temporary file."""
MIN_PART, LARGEST_PUT, MAX_PARTS = 5 << 20, 5 << 30, 10_000
"""The limits of S3, and of Atoll."""
BLOCK_BYTES = 1 << 20
_MD5 = re.compile("[0-9a-f]{32}")
_SUM = re.compile("Checksum([A-Z0-9]+)")

Progress = Callable[[int], None]


class CopyOptions(NamedTuple):
    may_grant: bool = True
    """Whether ACLs may grant access (IMPORT-2)."""
    default_retention: bool = False
    """Whether the target gives new versions a retention by default."""
    encrypts: bool = False
    full_object_crcs: bool = False
    """Whether the source's CRCs cover the whole object if they have no type or part count: MinIO's do, Garage's do not."""


class Copier:
    """Copies versions from the source bucket to the target bucket."""

    def __init__(self, source: Reader, target: Reader, options: CopyOptions, report: Report) -> None:
        self.source = source
        self.target = target
        self._options = options
        self._report = report

    def copy(self, version: Version, replaces: str, progress: Progress, previous: Version | None) -> str:
        """Store the version as the current one of its key, and return its new ETag. A delete marker deletes the key.

        `replaces` is the ETag of the target's current version, or "". If that has changed, nothing is stored, and the
        error has a code in `keys.CHANGED`. A deletion with an empty `replaces` is unconditional. The copy's ACL grants no
        more than that of `previous`, the last version that the target had before this pass.
        """
        new = version._replace(id=None)
        if version.marker:
            self.target.ask("delete_object", new, **({"IfMatch": replaces} if replaces else {}))
            return ""
        condition = {"IfMatch": replaces} if replaces else {"IfNoneMatch": "*"}
        sizes = self._part_sizes(version)
        checksum = {"ChecksumMode": "ENABLED"}
        if sizes:
            response = self._read("head_object", version, version.size, **checksum)
            description, wanted = self._inspect(version, response, previous)
            params = self._put_arguments(version, description, wanted) | self._checksum_type(response)
            stored = self._copy_parts(version, sizes, response, params, condition, progress)
        else:
            # boto3 would verify a checksum of checksums as one of the bytes.
            response = self._read(
                "get_object", version, version.size, **({} if "-" in version.etag else checksum)
            )
            with self._read_body(response, version.size, progress) as body:
                _verify(version, response, body.md5)
                description, wanted = self._inspect(version, response, previous)
                params = (
                    self._put_arguments(version, description, wanted) | _checksum_in(response) | condition
                )
                stored = self.target.ask("put_object", new, **params, Body=body.file)
        if self._options.default_retention and wanted.retention == Retention():
            self._report.key(version.key, "differs: the bucket's default has given the copy a retention")
        return str(stored["ETag"]).strip('"')

    def preview(self, version: Version) -> None:
        """Report what a copy of the version would lack."""
        if not version.marker:
            self._inspect(version, self.source.read("head_object", version, version.size))

    def attribute_updates(
        self, source: Version, at_source: Description, target: Version, at_target: Description
    ) -> Json:
        """Return the requests (operation -> arguments) that update the copy's attributes. Report what they cannot fix."""
        key = source.key
        wanted = self._source_attributes(source, at_source)
        actual = self.target.attributes(
            target, at_target, lambda name, error: self._report.key(key, f"not compared: {name}", str(error))
        )
        if REDIRECT in at_source.headers and REDIRECT not in at_target.headers:
            self._report.key(key, "not copied: its website redirect")
        if at_source.storage_class not in ("", at_target.storage_class):
            self._report.key(key, "not copied: its storage class")
        requests: Json = {}
        if wanted.tags is not None and actual.tags is not None and actual.tags != wanted.tags:
            if tags_digest(actual.tags) == at_target.imported_tags:
                tags = [{"Key": name, "Value": value} for name, value in wanted.tags.items()]
                requests["put_object_tagging"] = {"Tagging": {"TagSet": tags}}
            else:  # policies and lifecycle rules may depend on them
                self._report.key(
                    key, "differs: its tags have changed here since it was copied; they are kept"
                )
        if wanted.grants is not None and actual.grants is not None:
            acl = self._no_wider(key, wanted, actual.grants)
            if actual.grants != CANNED[acl]:
                requests["put_object_acl"] = {"ACL": acl}
        if wanted.legal_hold and not actual.legal_hold:
            requests["put_object_legal_hold"] = {"LegalHold": {"Status": "ON"}}
        elif actual.legal_hold and wanted.legal_hold is False:
            self._report.key(key, "differs: the copy has a legal hold, which an import never lifts")
        if wanted.retention is not None and actual.retention is not None:
            requests |= self._retention_request(key, wanted.retention, actual.retention)
        return requests

    # --- headers and attributes

    def _retention_request(self, key: str, wanted: Retention, actual: Retention) -> Json:
        """The request that makes a retention at least as strict as `wanted`, if any. A stricter one is reported."""
        mode = "COMPLIANCE" if "COMPLIANCE" in (wanted.mode, actual.mode) else wanted.mode or actual.mode
        strictest = Retention(mode, max(wanted.until, actual.until))
        if strictest != wanted:
            self._report.key(key, "differs: the copy has a stricter retention, which an import never weakens")
        if strictest == actual:
            return {}
        bypass = {"BypassGovernanceRetention": True} if actual.mode not in ("", mode) else {}
        retention = {"Mode": mode, "RetainUntilDate": _time_text(strictest)}
        return {"put_object_retention": {"Retention": retention} | bypass}

    def _inspect(
        self, version: Version, response: Json, previous: Version | None = None
    ) -> tuple[Description, Attributes]:
        description = Description.of(response)
        wanted = self._source_attributes(version, description)
        if previous is not None and self._acl(wanted) != PRIVATE:
            grants = grants_in(self.target.ask("get_object_acl", previous), self.target.place)
            wanted = wanted._replace(grants=frozenset(CANNED[self._no_wider(version.key, wanted, grants)]))
        return description, wanted

    def _no_wider(self, key: str, wanted: Attributes, present: frozenset[str]) -> str:
        """The source's canned ACL, reduced to the grants that are `present` at the target (IMPORT-11)."""
        acl = canned(present & CANNED[self._acl(wanted)])
        if acl != self._acl(wanted):
            self._report.key(key, "differs: its ACL grants less here, and a later import never widens it")
        return acl

    def _source_attributes(self, version: Version, description: Description) -> Attributes:
        """Read the attributes of the source's version, and report all that its copy cannot have."""

        def lost(what: str, detail: object = "") -> None:
            self._report.key(version.key, f"not copied: {what}", str(detail))

        wanted = self.source.attributes(version, description, lambda name, error: lost(f"its {name}", error))
        for what in description.lost:
            lost(what)
        if wanted.has_annotations:
            lost("its annotations")
        if description.encrypted and not self._options.encrypts:
            lost(f"its encryption; `atoll bucket set {self.target.bucket} --encrypt` switches that on")
        if others := (wanted.grants or frozenset()) - CANNED[self._acl(wanted)]:
            lost("grants of its ACL", ", ".join(sorted(others)))
        return wanted

    def _acl(self, wanted: Attributes) -> str:
        return canned(wanted.grants) if wanted.grants and self._options.may_grant else PRIVATE

    def _put_arguments(self, version: Version, description: Description, wanted: Attributes) -> Json:
        headers = description.copy_headers(version, wanted.tags)
        if description.encrypted and self._options.encrypts:
            headers[ENCRYPTION] = "AES256"  # a bucket policy may require the header
        if description.storage_class:
            headers[STORAGE_CLASS] = description.storage_class
        if wanted.tags:
            headers["x-amz-tagging"] = urlencode(wanted.tags, quote_via=quote)
        if (acl := self._acl(wanted)) != PRIVATE:
            headers["x-amz-acl"] = acl
        if wanted.legal_hold:
            headers["x-amz-object-lock-legal-hold"] = "ON"
        if wanted.retention is not None and wanted.retention.mode:
            headers["x-amz-object-lock-mode"] = wanted.retention.mode
            headers["x-amz-object-lock-retain-until-date"] = _time_text(wanted.retention)
        return {"Headers": headers}

    def _checksum_type(self, response: Json) -> Json:
        """The arguments that make an upload keep the same kind of checksum as the source; {} if that has none."""
        for field, value in _checksum_in(response).items():
            name = field.removeprefix("Checksum")
            whole = "-" not in value and (self._options.full_object_crcs or "-" not in response["ETag"])
            kind = response.get("ChecksumType") or ("FULL_OBJECT" if whole else "COMPOSITE")
            if name == "CRC64NVME" or not name.startswith("CRC"):  # in multipart uploads, their type is fixed
                kind = "FULL_OBJECT" if name == "CRC64NVME" else "COMPOSITE"
            return {"ChecksumAlgorithm": name, "ChecksumType": kind}
        return {}

    # --- bytes

    def _read(self, operation: str, version: Version, size: int | None, **params: object) -> Json:
        """GET or HEAD a version at the source. Raises PreconditionFailed if it was replaced since it was listed.

        SeaweedFS compares If-Match with the current version, whichever one is read. A version with an id never changes
        and needs no condition. For an old null version, the ETag of the response is checked instead.
        """
        if version.id is None or (version.id == NULL and version.latest):
            params["IfMatch"] = f'"{version.etag}"'
        response = self.source.read(operation, version, size, **params)
        if version.id == NULL and not version.latest and response["ETag"].strip('"') != version.etag:
            close_body(response)
            raise Invalid("the source has replaced this version", code="PreconditionFailed")
        return response

    def _part_sizes(self, version: Version) -> list[int]:
        """The part sizes for the copy, or [] for a single put. The source's sizes are preferred: they give the same ETag."""
        sizes = self._parts_at_source(version) if "-" in version.etag else []
        if sizes and min(sizes[:-1], default=MIN_PART) >= MIN_PART and max(sizes) <= LARGEST_PUT:
            return sizes
        if version.size <= (IN_MEMORY if "-" in version.etag else LARGEST_PUT):
            return []
        part = max(IN_MEMORY, -(-version.size // MAX_PARTS))
        return [min(part, version.size - start) for start in range(0, version.size, part)]

    def _parts_at_source(self, version: Version) -> list[int]:
        """The sizes of a version's parts; [] if they are unknown. MinIO refuses numbers that the upload has skipped, and
        an empty part. Such a part is taken to be as large as the one before it."""
        sizes: list[int] = []
        count, left = 1, version.size
        while len(sizes) < count:
            try:
                part = self._read("head_object", version, None, PartNumber=len(sizes) + 1)
                count, size = min(part.get("PartsCount", 0), MAX_PARTS), part.get("ContentLength", left)
            except Invalid as error:
                if error.code in ("412", "PreconditionFailed"):
                    raise
                size = sizes[-1] if sizes else left
            sizes.append(left if len(sizes) + 1 == count else min(size, left))
            left -= sizes[-1]
        return sizes if count else []

    def _copy_parts(
        self, version: Version, sizes: list[int], response: Json, params: Json, condition: Json, progress: Progress
    ) -> Json:  # fmt: skip
        """Copy a version as a multipart upload. If no ETag can verify the bytes, read them again and compare."""
        new = version._replace(id=None)
        spans = list(zip(accumulate(sizes, initial=0), sizes, strict=False))
        algorithm = {name: params[name] for name in ("ChecksumAlgorithm",) if name in params}
        upload = {"UploadId": self.target.ask("create_multipart_upload", new, **params)["UploadId"]}
        try:
            stored, whole = [], md5(usedforsecurity=False)
            for number, span in enumerate(spans, 1):
                with self._read_range(version, *span, progress) as body:
                    stored.append(self._store_part(new, upload | algorithm, number, body))
                    if _MD5.fullmatch(version.etag):
                        body.file.seek(0)
                        while block := body.file.read(BLOCK_BYTES):
                            whole.update(block)
            etag = shown_etag(etag_of_parts([part["ETag"].strip('"') for part in stored]))
            if not _verify(version, response, whole.hexdigest()) and etag != version.etag:
                for span, part in zip(spans, stored, strict=True):
                    with self._read_range(version, *span, lambda _: None) as body:
                        if body.md5 != part["ETag"].strip('"'):
                            raise Corrupt(
                                "the source sent other bytes the second time; run the command again"
                            )
            return self.target.ask(
                "complete_multipart_upload", new, **upload, **condition, MultipartUpload={"Parts": stored}
            )
        except BaseException:
            with suppress(AtollError):  # a lifecycle rule can remove the parts later
                into = {"Bucket": self.target.bucket, "Key": version.key}
                self.target.place.clean_up("abort_multipart_upload", **into, **upload)
            raise

    def _store_part(self, new: Version, upload: Json, number: int, body: _Body) -> Json:
        """Upload one part, and return its entry for CompleteMultipartUpload."""
        stored = self.target.ask("upload_part", new, **upload, PartNumber=number, Body=body.file)
        if stored["ETag"].strip('"') != body.md5:
            raise Corrupt(f"part {number} arrived damaged; run the command again")
        sums = _checksum_in(stored) if "ChecksumAlgorithm" in upload else {}
        return {"PartNumber": number, "ETag": stored["ETag"]} | sums

    @contextmanager
    def _read_range(self, version: Version, start: int, size: int, progress: Progress) -> Iterator[_Body]:
        """Read a range of a version, provided that it still has the same ETag."""
        if not size:
            with closing(_Body()) as body:
                yield body
            return
        span = f"bytes={start}-{start + size - 1}"
        response = self._read("get_object", version, size, Range=span)
        with self._read_body(response, size, progress) as body:
            yield body

    @contextmanager
    def _read_body(self, response: Json, size: int, progress: Progress) -> Iterator[_Body]:
        """Buffer the body of a response, and check its size."""
        with closing(_Body()) as body:
            try:
                with closing(response["Body"]):
                    for block in response["Body"].iter_chunks(BLOCK_BYTES):
                        self.source.place.check()
                        body.add(block)
                        progress(len(block))
                        if body.size > size:
                            break
            except BotoCoreError as error:
                raise Unavailable(f"the connection to the source broke: {error}") from error
            if body.size != size:
                raise Corrupt(f"{body.size:,} bytes arrived instead of {size:,}; run the command again")
            yield body


def _verify(version: Version, response: Json, digest: str) -> bool:
    """Whether a version's ETag proves that its bytes have this MD5. Raises Corrupt if it proves that they do not."""
    plain = (
        response.get("ServerSideEncryption", "AES256") == "AES256" and "SSECustomerAlgorithm" not in response
    )
    if digest != version.etag and plain and _MD5.fullmatch(version.etag):
        raise Corrupt("the received bytes do not match their ETag; run the command again")
    return digest == version.etag


def _checksum_in(response: Json) -> Json:
    return next(({name: value} for name, value in response.items() if _SUM.fullmatch(name)), {})


def _time_text(retention: Retention) -> str:
    return retention.until.isoformat(timespec="milliseconds").replace("+00:00", "Z")


class _Body:
    """A body that can be sent more than once, with its size and MD5."""

    def __init__(self) -> None:
        self.file: IO[bytes] = SpooledTemporaryFile(IN_MEMORY)  # noqa: SIM115
        self.size = 0
        self._md5 = md5(usedforsecurity=False)

    @property
    def md5(self) -> str:
        return self._md5.hexdigest()

    def add(self, block: bytes) -> None:
        self.file.write(block)
        self.size += len(block)
        self._md5.update(block)

    def close(self) -> None:
        self.file.close()
