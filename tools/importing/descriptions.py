"""What a version carries besides its bytes: fixed headers and metadata, and tags, ACL and lock, which may change."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime
from typing import NamedTuple

from peer.base.filetimes import MTIME, with_entry
from peer.base.labels import LABELS
from peer.errors import AtollError, Denied
from tools.importing.histories import Version
from tools.importing.places import UNSUPPORTED, Json, Place
from tools.importing.plan import owner_of

META = "x-amz-meta-"
ETAG = "imported-etag"
"""The metadata entry with the source object's ETag. By it and MTIME, a later run recognises objects that an import stored,
and the version that each was copied from."""
REDIRECT = "x-amz-website-redirect-location"
ENCRYPTION = "x-amz-server-side-encryption"
STORAGE_CLASS = "x-amz-storage-class"
DESCRIBING = (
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
"""The ACLs that Atoll has, the widest first, with their grants to others than the owner."""


class Description(NamedTuple):
    """What is fixed about a version."""

    headers: dict[str, str]
    """Those of DESCRIBING and the metadata except ETAG, by their names in lower case."""
    origin: str
    """The metadata entry ETAG; "" if there is none."""
    encrypted: bool
    tagged: bool
    lost: list[str]
    """What no copy in Atoll can have."""
    label: str = ""
    """Its storage class, if that is one of LABELS. A copy that lacks it is not made again."""

    @staticmethod
    def of(answer: Json) -> Description:
        """Read the response to a GetObject or HeadObject."""
        told: dict[str, str] = dict(answer["ResponseMetadata"]["HTTPHeaders"])
        if "ExpiresString" in answer:  # boto3 removes the header if it is no date
            told["expires"] = answer["ExpiresString"]
        headers, lost = {"content-type": DEFAULT_TYPE}, []
        for name, value in told.items():
            if name.startswith(META) or (name in DESCRIBING and value):
                try:
                    headers[name] = value.encode("latin-1").decode()  # http.client reads bytes as Latin-1
                except UnicodeError:
                    headers[name] = value
                    lost.append("the bytes of a header that is not UTF-8; it is stored as UTF-8")
        words = [word.strip() for word in headers.pop("content-encoding", "").split(",")]
        if encoding := ", ".join(word for word in words if word not in ("", "aws-chunked")):
            headers["content-encoding"] = encoding
        storage_class = told.get(STORAGE_CLASS, "STANDARD")
        label = storage_class if storage_class in LABELS else ""
        if storage_class != "STANDARD" and not label:
            lost.append("its storage class")
        if told.get("x-amz-missing-meta", "0") != "0":
            lost.append("metadata that the source does not send")
        tagged = told.get("x-amz-tagging-count", "0") != "0"
        return Description(headers, headers.pop(META + ETAG, ""), ENCRYPTION in told, tagged, lost, label)

    def of_copy(self, version: Version) -> dict[str, str]:
        """The headers that store a copy: with the entries ETAG and MTIME if there is room. An existing MTIME is kept."""
        own = {
            name.removeprefix(META): value for name, value in self.headers.items() if name.startswith(META)
        }
        own = with_entry(with_entry(own, ETAG, version.etag), MTIME, f"{version.modified.timestamp():.6f}")
        return self.headers | {META + name: value for name, value in own.items()}


class Retention(NamedTuple):
    """A retention that has not ended."""

    mode: str = ""
    until: datetime = datetime.min.replace(tzinfo=UTC)


class Attributes(NamedTuple):
    """What may change about a version. None: it cannot be read."""

    tags: dict[str, str] | None
    grants: frozenset[str] | None
    """See `grants_in`."""
    retention: Retention | None
    held: bool | None


class Reader:
    """Reads what the versions in one bucket carry. Any thread may call the methods."""

    def __init__(self, place: Place, bucket: str, *, counts_tags: bool, acls: bool, locks: bool) -> None:
        """`counts_tags`: the store is known to tell every reader whether a version has tags. `acls`, `locks`: whether
        versions may have such."""
        self.place = place
        self.bucket = bucket
        self._counts_tags = counts_tags
        self._lacks = set() if acls else {"get_object_acl"}
        """Operations that need not be asked."""
        if not locks:
            self._lacks |= {"get_object_retention", "get_object_legal_hold"}

    def ask(self, operation: str, version: Version, **arguments: object) -> Json:
        """Call an operation for a version. Raises AtollError."""
        named = {"VersionId": version.id} if version.id else {}
        return self.place.ask(operation, Bucket=self.bucket, Key=version.key, **named, **arguments)

    def describe(self, version: Version) -> Description:
        """Raises AtollError."""
        return Description.of(self.ask("head_object", version))

    def attributes(
        self, version: Version, description: Description, unreadable: Callable[[str, AtollError], None]
    ) -> Attributes:
        """Ask for each attribute (IMPORT-7). `unreadable` gets the name of each that cannot be read. Raises AtollError."""

        def read(name: str, operation: str) -> Json | None:
            """The response; {} if the version has no such attribute, None if it cannot be read."""
            try:
                return {} if operation in self._lacks else self.ask(operation, version)
            except AtollError as error:
                if isinstance(error, Denied) or error.code in ("500", "InternalError"):
                    unreadable(name, error)
                    return None
                if error.code in UNSUPPORTED and error.code != "MethodNotAllowed":  # the answer for a marker
                    self._lacks.add(operation)
                elif error.code not in ("NoSuchObjectLockConfiguration", "NoSuchTagSet"):
                    raise
                return {}

        tags = read("tags", "get_object_tagging") if description.tagged or not self._counts_tags else {}
        acl = read("ACL", "get_object_acl")
        retention = read("retention", "get_object_retention")
        hold = read("legal hold", "get_object_legal_hold")
        return Attributes(
            None if tags is None else {tag["Key"]: tag["Value"] for tag in tags.get("TagSet", ())},
            None if acl is None else grants_in(acl, self.place),
            None if retention is None else _running(retention.get("Retention", {})),
            None if hold is None else hold.get("LegalHold", {}).get("Status") == "ON",
        )


def _running(retention: Json) -> Retention:
    """The retention in a response; the empty one if it has ended."""
    until = retention.get("RetainUntilDate")
    if not retention.get("Mode") or until is None or until <= datetime.now(UTC):
        return Retention()
    return Retention(retention["Mode"], until.replace(microsecond=until.microsecond // 1000 * 1000))


def grants_in(acl: Json, place: Place) -> frozenset[str]:
    """The grants in an ACL to others than its owner, such as "READ for AllUsers"."""
    grants = [(one["Permission"], _grantee(one["Grantee"])) for one in acl.get("Grants", ())]
    if not grants:
        return frozenset()
    owner = acl["Owner"].get("ID") if "Owner" in acl else owner_of(place)  # Garage names none
    return frozenset(f"{permission} for {who}" for permission, who in grants if who not in ("", owner))


def canned(grants: frozenset[str]) -> str:
    """The widest ACL of Atoll that gives nothing but these grants."""
    implied = {one.replace("FULL_CONTROL", part) for one in grants for part in ("READ", "WRITE")}
    return next(name for name, given in CANNED.items() if given <= implied)


def _grantee(grantee: Json) -> str:
    """A user's id or e-mail address, or the name of a group such as AllUsers."""
    return str(grantee.get("ID") or grantee.get("EmailAddress") or grantee.get("URI", "").rpartition("/")[2])
