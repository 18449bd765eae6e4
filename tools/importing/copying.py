"""Copies one version from another store: its bytes, verified, with all that it carries."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from hashlib import md5
from itertools import accumulate
from tempfile import SpooledTemporaryFile
from typing import IO, NamedTuple
from urllib.parse import quote, urlencode

from botocore.exceptions import BotoCoreError

from peer.base.etag import etag_of_parts, shown_etag
from peer.errors import AtollError, Corrupt, Invalid, Unavailable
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
)
from tools.importing.histories import Version
from tools.importing.places import UNSUPPORTED, Json
from tools.importing.report import Report

IN_MEMORY = 16 << 20
"""Bytes of a body that are kept in memory. A larger body goes to a temporary file."""
LEAST_PART, LARGEST_PUT, PARTS_MOST = 5 << 20, 5 << 30, 10_000
"""The limits of S3, and of Atoll."""
BLOCK = 1 << 20
OPTIONAL = {REDIRECT: "its website redirect", STORAGE_CLASS: "its storage class"}
"""Headers that a target below format level 10 refuses, and what the report calls them."""
_MD5 = re.compile("[0-9a-f]{32}")
_SUM = re.compile("Checksum([A-Z0-9]+)")

Progress = Callable[[int], None]


class Terms(NamedTuple):
    """What copies get in one pass."""

    opens: bool = True
    """Whether ACLs may grant access (IMPORT-2)."""
    retains: bool = False
    """Whether the target gives new versions a retention by default."""
    encrypts: bool = False
    whole_sums: bool = False
    """Whether a CRC without a type and without a number of parts covers the whole object, as in MinIO, not in Garage."""


class Copier:
    """Copies versions from a bucket of one store into a bucket of the other. The methods raise AtollError."""

    def __init__(self, source: Reader, target: Reader, terms: Terms, report: Report) -> None:
        self.source = source
        self.target = target
        self._terms = terms
        self._report = report

    def copy(self, version: Version, replaces: str, progress: Progress) -> str:
        """Store the version as the current one of its key. A delete marker deletes the key. Returns the ETag of the new
        version, "" after a deletion.

        `replaces`: the ETag of the target's current version, "" if there is none. If the key has another ETag by now,
        nothing is stored, and the error's code is one of `CHANGED` in `keys`. A deletion with `replaces` "" is
        unconditional. `progress` is called with each number of bytes read.
        """
        new = version._replace(id=None)
        if version.marker:
            self.target.ask("delete_object", new, **({"IfMatch": replaces} if replaces else {}))
            return ""
        condition = {"IfMatch": replaces} if replaces else {"IfNoneMatch": "*"}
        sizes = self._sizes(version)
        asked = _unchanged(version) | {"ChecksumMode": "ENABLED"}
        if sizes:
            answer = self.source.ask("head_object", version, **asked)
            description, wanted = self._carried(version, answer)
            told = self._arguments(version, description, wanted) | self._kind_of_sum(answer)
            stored = self._copy_parts(version, sizes, answer, told, condition, progress)
        else:
            # boto3 would verify a checksum of checksums as one of the bytes.
            answer = self.source.ask(
                "get_object", version, **(_unchanged(version) if "-" in version.etag else asked)
            )
            with self._body(answer, version.size, progress) as body:
                _verify(version, answer, body.md5)
                description, wanted = self._carried(version, answer)
                told = self._arguments(version, description, wanted) | _sums_in(answer) | condition
                stored = self._begin("put_object", new, told | {"Body": body.file})
        if self._terms.retains and wanted.retention == Retention():
            self._report.key(version.key, "differs: the bucket's default has given the copy a retention")
        return str(stored["ETag"]).strip('"')

    def look(self, version: Version) -> None:
        """Report what a copy of the version would lack."""
        if not version.marker:
            self._carried(version, self.source.ask("head_object", version))

    def align(self, source: Version, described: Description, target: Version, found: Description) -> Json:
        """Compare what may change about a version and its copy. Returns the requests that make the copy equal, as
        operation -> arguments, and reports what stays different."""
        key = source.key
        wanted = self._wanted(source, described)
        has = self.target.attributes(
            target, found, lambda name, error: self._report.key(key, f"not compared: {name}", str(error))
        )
        if REDIRECT in described.headers and REDIRECT not in found.headers:
            self._report.key(key, "not copied: its website redirect")
        if described.label not in ("", found.label):
            self._report.key(key, "not copied: its storage class")
        requests: Json = {}
        if wanted.tags is not None and has.tags not in (None, wanted.tags):
            tags = [{"Key": name, "Value": value} for name, value in wanted.tags.items()]
            requests["put_object_tagging"] = {"Tagging": {"TagSet": tags}}
        acl = self._acl(wanted)
        if wanted.grants is not None and has.grants not in (None, CANNED[acl]):
            requests["put_object_acl"] = {"ACL": acl}
        if wanted.held and not has.held:
            requests["put_object_legal_hold"] = {"LegalHold": {"Status": "ON"}}
        elif has.held and wanted.held is False:
            self._report.key(key, "differs: the copy has a legal hold, which an import never lifts")
        if wanted.retention is not None and has.retention is not None:
            requests |= self._retaining(key, wanted.retention, has.retention)
        return requests

    # --- what a version carries

    def _retaining(self, key: str, wanted: Retention, has: Retention) -> Json:
        """The request that makes a retention at least as strict as `wanted`, if any. A stricter one is reported."""
        mode = "COMPLIANCE" if "COMPLIANCE" in (wanted.mode, has.mode) else wanted.mode or has.mode
        strictest = Retention(mode, max(wanted.until, has.until))
        if strictest != wanted:
            self._report.key(key, "differs: the copy has a stricter retention, which an import never weakens")
        if strictest == has:
            return {}
        bypass = {"BypassGovernanceRetention": True} if has.mode not in ("", mode) else {}
        retention = {"Mode": mode, "RetainUntilDate": _time_text(strictest)}
        return {"put_object_retention": {"Retention": retention} | bypass}

    def _carried(self, version: Version, answer: Json) -> tuple[Description, Attributes]:
        """All that a version carries. `answer`: the response to its GetObject or HeadObject."""
        description = Description.of(answer)
        return description, self._wanted(version, description)

    def _wanted(self, version: Version, description: Description) -> Attributes:
        """Read the attributes of the source's version, and report all that its copy cannot have."""

        def lost(what: str, detail: object = "") -> None:
            self._report.key(version.key, f"not copied: {what}", str(detail))

        wanted = self.source.attributes(version, description, lambda name, error: lost(f"its {name}", error))
        for what in description.lost:
            lost(what)
        if description.encrypted and not self._terms.encrypts:
            lost(f"its encryption; `atoll bucket set {self.target.bucket} --encrypt` switches that on")
        if others := (wanted.grants or frozenset()) - CANNED[self._acl(wanted)]:
            lost("grants of its ACL", ", ".join(sorted(others)))
        return wanted

    def _acl(self, wanted: Attributes) -> str:
        """The ACL of a copy."""
        return canned(wanted.grants) if wanted.grants and self._terms.opens else PRIVATE

    def _arguments(self, version: Version, description: Description, wanted: Attributes) -> Json:
        """The arguments that give a new object all that the version carries."""
        headers = description.of_copy(version)
        if description.encrypted and self._terms.encrypts:
            headers[ENCRYPTION] = "AES256"  # a policy may ask for it
        if description.label:
            headers[STORAGE_CLASS] = description.label
        if wanted.tags:
            headers["x-amz-tagging"] = urlencode(wanted.tags, quote_via=quote)
        if (acl := self._acl(wanted)) != PRIVATE:
            headers["x-amz-acl"] = acl
        if wanted.held:
            headers["x-amz-object-lock-legal-hold"] = "ON"
        if wanted.retention is not None and wanted.retention.mode:
            headers["x-amz-object-lock-mode"] = wanted.retention.mode
            headers["x-amz-object-lock-retain-until-date"] = _time_text(wanted.retention)
        return {"Headers": headers}

    def _begin(self, operation: str, new: Version, told: Json) -> Json:
        """Put an object or begin its upload; without the OPTIONAL headers if the target refuses them."""
        optional = [name for name in OPTIONAL if name in told["Headers"]]
        try:
            return self.target.ask(operation, new, **told)
        except Invalid as error:
            if error.code not in UNSUPPORTED or not optional:
                raise
        for name in optional:
            self._report.key(new.key, f"not copied: {OPTIONAL[name]}")
        headers = {name: value for name, value in told["Headers"].items() if name not in optional}
        return self.target.ask(operation, new, **told | {"Headers": headers})

    def _kind_of_sum(self, answer: Json) -> Json:
        """The arguments that make an upload keep the same kind of checksum as the source; {} if that has none."""
        for field, value in _sums_in(answer).items():
            name = field.removeprefix("Checksum")
            whole = "-" not in value and (self._terms.whole_sums or "-" not in answer["ETag"])
            kind = answer.get("ChecksumType") or ("FULL_OBJECT" if whole else "COMPOSITE")
            if name == "CRC64NVME" or not name.startswith("CRC"):  # these have one type in parts
                kind = "FULL_OBJECT" if name == "CRC64NVME" else "COMPOSITE"
            return {"ChecksumAlgorithm": name, "ChecksumType": kind}
        return {}

    # --- bytes

    def _sizes(self, version: Version) -> list[int]:
        """The sizes of the parts in which to store a version; [] for a single put. They are those at the source, which
        give the same ETag, unless Atoll would refuse them or the source does not tell them."""
        sizes = self._parts_at_source(version) if "-" in version.etag else []
        if sizes and min(sizes[:-1], default=LEAST_PART) >= LEAST_PART and max(sizes) <= LARGEST_PUT:
            return sizes
        if version.size <= (IN_MEMORY if "-" in version.etag else LARGEST_PUT):
            return []
        part = max(IN_MEMORY, -(-version.size // PARTS_MOST))
        return [min(part, version.size - start) for start in range(0, version.size, part)]

    def _parts_at_source(self, version: Version) -> list[int]:
        """The sizes of a version's parts; [] if they are unknown. MinIO refuses numbers that the upload has skipped, and
        an empty part. Such a part is taken to be as large as the one before it."""
        sizes: list[int] = []
        count, left = 1, version.size
        while len(sizes) < count:
            try:
                part = self.source.ask(
                    "head_object", version, PartNumber=len(sizes) + 1, **_unchanged(version)
                )
                count, size = min(part.get("PartsCount", 0), PARTS_MOST), part["ContentLength"]
            except Invalid as error:
                if error.code in ("412", "PreconditionFailed"):
                    raise
                size = sizes[-1] if sizes else left
            sizes.append(left if len(sizes) + 1 == count else min(size, left))
            left -= sizes[-1]
        return sizes if count else []

    def _copy_parts(
        self, version: Version, sizes: list[int], answer: Json, told: Json, condition: Json, progress: Progress
    ) -> Json:  # fmt: skip
        """Store a version in parts of these sizes, and return the response to the completion. If no ETag proves the
        bytes, they are read a second time and compared. After an error it tries to abort the upload, even if the target
        is stopped."""
        new = version._replace(id=None)
        spans = list(zip(accumulate(sizes, initial=0), sizes, strict=False))
        algorithm = {name: told[name] for name in ("ChecksumAlgorithm",) if name in told}
        upload = {"UploadId": self._begin("create_multipart_upload", new, told)["UploadId"]}
        try:
            stored, whole = [], md5(usedforsecurity=False)
            for number, span in enumerate(spans, 1):
                with self._span(version, *span, progress) as body:
                    stored.append(self._store_part(new, upload | algorithm, number, body))
                    if _MD5.fullmatch(version.etag):
                        body.file.seek(0)
                        while block := body.file.read(BLOCK):
                            whole.update(block)
            etag = shown_etag(etag_of_parts([part["ETag"].strip('"') for part in stored]))
            if not _verify(version, answer, whole.hexdigest()) and etag != version.etag:
                for span, part in zip(spans, stored, strict=True):
                    with self._span(version, *span, lambda _: None) as body:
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
        """Upload one part and return its entry for the completion of the upload. Raises Corrupt if the target received
        other bytes."""
        stored = self.target.ask("upload_part", new, **upload, PartNumber=number, Body=body.file)
        if stored["ETag"].strip('"') != body.md5:
            raise Corrupt(f"part {number} arrived damaged; run the command again")
        sums = _sums_in(stored) if "ChecksumAlgorithm" in upload else {}
        return {"PartNumber": number, "ETag": stored["ETag"]} | sums

    @contextmanager
    def _span(self, version: Version, start: int, size: int, progress: Progress) -> Iterator[_Body]:
        """Read a range of a version, provided that it still has the same ETag."""
        if not size:
            with closing(_Body()) as body:
                yield body
            return
        span = f"bytes={start}-{start + size - 1}"
        answer = self.source.ask("get_object", version, Range=span, **_unchanged(version))
        with self._body(answer, size, progress) as body:
            yield body

    @contextmanager
    def _body(self, answer: Json, size: int, progress: Progress) -> Iterator[_Body]:
        """Read the body of a response. Raises Corrupt unless it has this size, Unavailable if boto3 fails while reading or
        the source was stopped."""
        with closing(_Body()) as body:
            try:
                with closing(answer["Body"]):
                    for block in answer["Body"].iter_chunks(BLOCK):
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


def _unchanged(version: Version) -> Json:
    """The condition that the source still has this version."""
    return {"IfMatch": f'"{version.etag}"'}


def _verify(version: Version, answer: Json, digest: str) -> bool:
    """Whether a version's ETag proves that its bytes have this MD5. Raises Corrupt if it proves that they do not."""
    plain = answer.get("ServerSideEncryption", "AES256") == "AES256" and "SSECustomerAlgorithm" not in answer
    if digest != version.etag and plain and _MD5.fullmatch(version.etag):
        raise Corrupt("the received bytes do not match their ETag; run the command again")
    return digest == version.etag


def _sums_in(answer: Json) -> Json:
    """A checksum in a response, as an argument; {} if it has none."""
    return next(({name: value} for name, value in answer.items() if _SUM.fullmatch(name)), {})


def _time_text(retention: Retention) -> str:
    """The end of a retention in ISO 8601."""
    return retention.until.isoformat(timespec="milliseconds").replace("+00:00", "Z")


class _Body:
    """A body that can be sent more than once, with its size and MD5."""

    def __init__(self) -> None:
        """Begin empty. The bytes stay in memory up to IN_MEMORY, and move to a temporary file beyond that."""
        self.file: IO[bytes] = SpooledTemporaryFile(IN_MEMORY)  # noqa: SIM115
        self.size = 0
        self._md5 = md5(usedforsecurity=False)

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
