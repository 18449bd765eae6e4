"""Reads the description of a version, which is immutable, and its attributes, which can change."""

import json
from collections.abc import Callable
from contextlib import ExitStack
from datetime import UTC, datetime
from typing import NamedTuple

from atoll.errors import AtollError, Denied
from peer.base.filetimes import MTIME, stated_time, with_entry
from peer.base.labels import LABELS
from tools.importing.checkpoints import digest
from tools.importing.histories import Version
from tools.importing.places import UNSET, UNSUPPORTED, Json, Place
from tools.importing.plan import owner_of

META = "x-amz-meta-"
ETAG = "imported-etag"
"""The metadata entry with the original's ETag. With MTIME, it lets a later run match a copy to its original."""
TAGS = "imported-tags"
"""The metadata entry with the digest of the tags that a copy was stored with, if it had any."""
REDIRECT = "x-amz-website-redirect-location"
ENCRYPTION = "x-amz-server-side-encryption"
STORAGE_CLASS = "x-amz-storage-class"
STORED_HEADERS = (
    "cache-control", "content-disposition", "content-encoding", "content-language", "content-type", "expires", REDIRECT,
)  # fmt: skip
DEFAULT_TYPE = "binary/octet-stream"
PRIVATE = "private"
CANNED = {
    "public-read-write": {"READ for AllUsers", "WRITE for AllUsers"},
    "public-read": {"READ for AllUsers"},
    "authenticated-read": {"READ for AuthenticatedUsers"},
    PRIVATE: set[str](),
}
"""Atoll's canned ACLs, most permissive first, with their grants to anyone but the owner."""


class Description(NamedTuple):
    headers: dict[str, str]
    """STORED_HEADERS and user metadata, except ETAG and TAGS. Names are in lower case."""
    origin: str
    """The metadata entry ETAG; "" if there is none."""
    encrypted: bool
    tagged: bool
    lost: list[str]
    """Properties that Atoll cannot store, worded for the report."""
    storage_class: str = ""
    """Empty unless it is one of LABELS. A missing storage class is no reason to copy a version again."""
    imported_tags: str = ""
    """The metadata entry TAGS; "" if there is none."""

    @staticmethod
    def of(response: Json) -> Description:
        """Read the response to a GetObject or HeadObject."""
        raw: dict[str, str] = dict(response["ResponseMetadata"]["HTTPHeaders"])
        if "ExpiresString" in response:  # boto3 removes the header if it is not a date
            raw["expires"] = response["ExpiresString"]
        headers, lost = {"content-type": DEFAULT_TYPE}, []
        for name, value in raw.items():
            if name.startswith(META) or (name in STORED_HEADERS and value):
                try:
                    headers[name] = value.encode("latin-1").decode()  # http.client reads bytes as Latin-1
                except UnicodeError:
                    headers[name] = value
                    lost.append("the bytes of a header that is not UTF-8; it is stored as UTF-8")
        words = [word.strip() for word in headers.pop("content-encoding", "").split(",")]
        if encoding := ", ".join(word for word in words if word not in ("", "aws-chunked")):
            headers["content-encoding"] = encoding
        storage_class = raw.get(STORAGE_CLASS, "STANDARD")
        label = storage_class if storage_class in LABELS else ""
        if storage_class != "STANDARD" and not label:
            lost.append("its storage class")
        if raw.get("x-amz-missing-meta", "0") != "0":
            lost.append("metadata that the source does not send")
        if raw.get("x-amz-object-lock-event-hold") == "ON":
            lost.append("its event hold; a legal hold can protect the copy")
        tagged = raw.get("x-amz-tagging-count", "0") != "0"
        origin, imported_tags = headers.pop(META + ETAG, ""), headers.pop(META + TAGS, "")
        return Description(headers, origin, ENCRYPTION in raw, tagged, lost, label, imported_tags)

    @property
    def metadata(self) -> dict[str, str]:
        return {
            name.removeprefix(META): value for name, value in self.headers.items() if name.startswith(META)
        }

    def copy_headers(self, version: Version, tags: dict[str, str] | None = None) -> dict[str, str]:
        """The headers for storing a copy. Adds the entries ETAG, MTIME and TAGS if they fit, but keeps an existing MTIME.
        MTIME is the file's own time if another entry states it, and otherwise the version's."""
        mtime = stated_time(self.metadata) or f"{version.modified.timestamp():.6f}"
        metadata = with_entry(with_entry(self.metadata, ETAG, version.etag), MTIME, mtime)
        if tags:
            metadata = with_entry(metadata, TAGS, tags_digest(tags))
        return self.headers | {META + name: value for name, value in metadata.items()}


class Retention(NamedTuple):
    """An unexpired retention. `Retention()` means that there is none."""

    mode: str = ""
    until: datetime = datetime.min.replace(tzinfo=UTC)


class Attributes(NamedTuple):
    """The mutable properties of a version. None means that one could not be read."""

    tags: dict[str, str] | None
    grants: frozenset[str] | None
    retention: Retention | None
    legal_hold: bool | None
    has_annotations: bool = False


class Reader:
    def __init__(
        self,
        place: Place,
        bucket: str,
        *,
        counts_tags: bool,
        acls: bool,
        locks: bool,
        annotations: bool = False,
    ) -> None:
        """`counts_tags`: the store sends every reader the tag count. The other flags: versions may have them."""
        self.place = place
        self.bucket = bucket
        self._counts_tags = counts_tags
        self._skipped = set() if acls else {"get_object_acl"}
        """Operations that do not apply to this bucket. Worker threads share the set."""
        if not locks:
            self._skipped |= {"get_object_retention", "get_object_legal_hold"}
        if not annotations:  # a store that does not know the request may answer with the whole object
            self._skipped.add("list_object_annotations")

    def ask(self, operation: str, version: Version, **arguments: object) -> Json:
        version_id = {"VersionId": version.id} if version.id else {}
        return self.place.ask(operation, Bucket=self.bucket, Key=version.key, **version_id, **arguments)

    def read(self, operation: str, version: Version, size: int | None, **arguments: object) -> Json:
        """GET or HEAD the stored bytes, of which `size` are expected.

        R2 and Google unpack an object with the encoding gzip unless the request accepts that. But if it does, R2 and
        proxies compress other objects. So only a response with another length, or none, is requested again.
        """
        plain = self.ask(operation, version, **arguments)
        if size is None or plain.get("ContentLength") == size:
            return plain
        with ExitStack() as unused:
            unused.callback(close_body, plain)
            packed = self.ask(operation, version, **arguments, AcceptGzip=True)
            at_google = packed["ResponseMetadata"]["HTTPHeaders"].get("x-goog-stored-content-encoding")
            if packed.get("ContentLength") == size or at_google == "gzip":
                return packed
            unused.pop_all()
        close_body(packed)
        return plain

    def describe(self, version: Version) -> Description:
        return Description.of(self.read("head_object", version, version.size))

    def attributes(
        self, version: Version, description: Description, unreadable: Callable[[str, AtollError], None]
    ) -> Attributes:
        """Request each attribute separately (IMPORT-7). Calls `unreadable` for each that cannot be read."""

        def read(name: str, operation: str) -> Json | None:
            """The response; {} if the version has no such attribute, None if it cannot be read."""
            try:
                return {} if operation in self._skipped else self.ask(operation, version)
            except AtollError as error:
                if isinstance(error, Denied) or error.code in ("500", "InternalError"):
                    unreadable(name, error)
                    return None
                if error.code in UNSUPPORTED and error.code != "MethodNotAllowed":  # as for a delete marker
                    self._skipped.add(operation)
                elif not UNSET.search(error.code):
                    raise
                return {}

        tags = read("tags", "get_object_tagging") if description.tagged or not self._counts_tags else {}
        acl = read("ACL", "get_object_acl")
        retention = read("retention", "get_object_retention")
        hold = read("legal hold", "get_object_legal_hold")
        annotations = read("annotations", "list_object_annotations") or {}
        return Attributes(
            None if tags is None else {tag["Key"]: tag["Value"] for tag in tags.get("TagSet", ())},
            None if acl is None else grants_in(acl, self.place),
            None if retention is None else _active_retention(retention.get("Retention", {})),
            None if hold is None else hold.get("LegalHold", {}).get("Status") == "ON",
            bool(annotations.get("Annotations")),
        )


def close_body(response: Json) -> None:
    if "Body" in response:
        response["Body"].close()


def tags_digest(tags: dict[str, str]) -> str:
    return digest(json.dumps(tags, sort_keys=True)) if tags else ""


def _active_retention(retention: Json) -> Retention:
    until = retention.get("RetainUntilDate")
    if not retention.get("Mode") or until is None or until <= datetime.now(UTC):
        return Retention()
    return Retention(retention["Mode"], until.replace(microsecond=until.microsecond // 1000 * 1000))


def grants_in(acl: Json, place: Place) -> frozenset[str]:
    """The grants in an ACL to anyone but its owner, such as "READ for AllUsers"."""
    grants = [(grant["Permission"], _grantee(grant["Grantee"])) for grant in acl.get("Grants", ())]
    if not grants:
        return frozenset()
    owner = acl["Owner"].get("ID") if "Owner" in acl else owner_of(place)  # Garage omits the owner
    return frozenset(f"{permission} for {who}" for permission, who in grants if who not in ("", owner))


def canned(grants: frozenset[str]) -> str:
    """The most permissive canned ACL that stays within these grants."""
    implied = {grant.replace("FULL_CONTROL", part) for grant in grants for part in ("READ", "WRITE")}
    return next(name for name, given in CANNED.items() if given <= implied)


def _grantee(grantee: Json) -> str:
    return str(grantee.get("ID") or grantee.get("EmailAddress") or grantee.get("URI", "").rpartition("/")[2])
