"""The records that the client returns. They are immutable, and made from the JSON and the headers of the API.

A client and peers of different versions understand each other: a field that is missing in an answer gets a default, and
fields that this version does not know are kept in `raw`, where a record has that.
"""

import email.utils
from collections.abc import Callable, Mapping
from dataclasses import MISSING, dataclass, field, fields
from datetime import UTC, datetime, timedelta
from functools import cache, lru_cache
from types import NoneType
from typing import Any, ClassVar, NamedTuple, Self, get_args, get_origin, get_type_hints
from urllib.parse import parse_qsl, quote

from atoll.errors import AtollError, Unavailable

META_PREFIX = "x-atoll-meta-"
VERSION, MARKER, TAGS = "x-atoll-version", "x-atoll-delete-marker", "x-atoll-tags"
CUT = "x-atoll-cut"
STORAGE_CLASS = "x-atoll-storage-class"
NEEDS_KEY = "x-atoll-needs-key"
DESCRIBED = ("cache_control", "content_disposition", "content_encoding", "content_language", "expires")
"""The fields of ObjectInfo that are HTTP headers."""

SHARE_LIFE = timedelta(days=7)
"""How long a share link is valid by default."""

_MISSING_TIME = datetime.fromtimestamp(0, UTC)
"""The default of a time that an answer leaves out."""
_LIMITS = {"max_bytes": "bytes", "max_objects": "objects"}
"""The fields that JSON has under `limits`, and their names there."""


class Record:
    """A dataclass whose JSON follows from the names and types of its fields."""

    __slots__ = ()
    _IF_SET: ClassVar[tuple[str, ...]] = ()
    """The fields that `to_json` leaves out while they have their default."""
    _READ_ONLY: ClassVar[tuple[str, ...]] = ()
    """The fields that `to_json` always leaves out."""
    _CALLED: ClassVar[Mapping[str, str]] = {}
    """The fields that have another name in JSON."""

    @classmethod
    def from_json(cls, entry: Mapping[str, Any]) -> Self:
        """Make a record from the API's JSON. A missing field gets its default, or else is empty. If the first field is
        missing, raises KeyError."""
        limits = entry.get("limits") or {}
        entry = {**entry, **{name: limits.get(key) for name, key in _LIMITS.items()}}
        return cls(**{name: one.read(entry) for name, one in cls._described().items()})

    def to_json(self) -> dict[str, Any]:
        """The fields for JSON, as the API has them."""
        known, entry = self._described(), dict[str, Any]()
        always = [name for name in known if name not in (*self._IF_SET, *self._READ_ONLY)]
        for name in always + [name for name in self._IF_SET if getattr(self, name) != known[name].default]:
            if name in _LIMITS:
                entry.setdefault("limits", {})[_LIMITS[name]] = getattr(self, name)
            else:
                entry[known[name].key] = _written(getattr(self, name))
        return entry

    @classmethod
    @cache
    def _described(cls: Any) -> dict[str, _Field]:
        types = get_type_hints(cls)
        return {
            one.name: _Field(
                cls._CALLED.get(one.name, one.name), _converter(types[one.name]), one.default, not at
            )
            for at, one in enumerate(fields(cls))
        }


class _Field(NamedTuple):
    key: str
    convert: Callable[[Any], Any]
    default: Any
    is_first: bool

    def read(self, entry: Mapping[str, Any]) -> Any:
        value = entry[self.key] if self.is_first and self.default is MISSING else entry.get(self.key)
        return self.default if value is None and self.default is not MISSING else self.convert(value)


def _converter(kind: Any) -> Callable[[Any], Any]:
    """What makes a value of this type from one of JSON, or from None."""
    parts = get_args(kind)
    if NoneType in parts:
        inner = _converter(parts[0])
        return lambda value: None if value is None else inner(value)
    if get_origin(kind) is tuple:
        each = _converter(parts[0])
        return lambda value: tuple(map(each, value or ()))
    if kind in (str, int, bool):
        return lambda value: kind(value or kind())
    return parse_time if kind is datetime else getattr(kind, "from_json", dict)


def _written(value: Any) -> Any:
    if isinstance(value, tuple | list):
        return list(map(_written, value))
    if isinstance(value, datetime):
        return format_time(value)
    return value.to_json() if isinstance(value, Record) else value


@dataclass(frozen=True, slots=True)
class ObjectInfo:
    """An object, without its bytes. `etag` has no quotes, `size` is in bytes, and `modified` is in UTC."""

    bucket: str
    key: str
    size: int
    etag: str
    modified: datetime
    content_type: str = "application/octet-stream"
    metadata: Mapping[str, str] = field(default_factory=dict)
    """User metadata. A listing has it only if it was asked for. The fields from `cache_control` to `expires` are the HTTP
    headers that were given to `put`, or None; only `stat` and `get` fill them in."""
    cache_control: str | None = None
    content_disposition: str | None = None
    content_encoding: str | None = None
    content_language: str | None = None
    expires: str | None = None
    version: str | None = None
    """The id of this version, in a bucket that keeps versions. Listings of an earlier time have it, too."""
    tags: Mapping[str, str] = field(default_factory=dict)
    cut: str | None = None
    """The name of the rule by which an Atoll client cut the object into parts; None if it was uploaded in another way."""
    now: tuple[str, str] | None = None
    """The bucket and name under which this version is stored now. Set only in a listing of an earlier time, if the object
    was renamed since."""
    needs_key: bool = False
    """Whether the object is encrypted with SSE-C, so that `get` raises KeyNeeded. Listings have this field, too."""
    public: bool = field(default=False, compare=False)
    """Whether the object's own ACL lets others read it. Only set in listings, and only for those who may read the ACL."""
    storage_class: str | None = field(default=None, compare=False)
    """The label that an S3 client gave the object. None for STANDARD, and in listings."""

    @classmethod
    def from_json(cls, bucket: str, entry: Mapping[str, Any]) -> ObjectInfo:
        """Make an ObjectInfo from an entry of a listing."""
        return cls(
            bucket=bucket,
            key=str(entry["key"]),
            size=int(entry["size"]),
            etag=unquoted(str(entry.get("etag", ""))),
            modified=parse_time(entry.get("modified")),
            content_type=str(entry.get("content_type") or "application/octet-stream"),
            metadata=dict(entry.get("metadata") or {}),
            version=entry.get("version"),
            cut=entry.get("cut"),
            needs_key=bool(entry.get("needs_key")),
            now=name_in(entry.get("now")),
            public=bool(entry.get("public")),
        )

    @classmethod
    def from_headers(cls, bucket: str, key: str, headers: Mapping[str, str], size: int) -> ObjectInfo:
        """Make an ObjectInfo from the headers of an answer to HEAD or GET, with names in lower case. `size` is that of the
        whole object. A Content-Disposition that looks like the peers' default becomes None (`_is_made`)."""
        metadata = {
            name.removeprefix(META_PREFIX): value
            for name, value in headers.items()
            if name.startswith(META_PREFIX)
        }
        described = {name: headers.get(name.replace("_", "-")) for name in DESCRIBED}
        if (disposition := described["content_disposition"]) and _is_made(disposition, key):
            described["content_disposition"] = None
        return cls(
            bucket=bucket,
            key=key,
            size=size,
            etag=unquoted(headers.get("etag", "")),
            modified=parse_http_date(headers.get("last-modified", "")),
            content_type=headers.get("content-type", "application/octet-stream"),
            metadata=metadata,
            version=headers.get(VERSION),
            tags=tags_in(headers[TAGS]) if TAGS in headers else {},
            cut=headers.get(CUT),
            now=None,
            needs_key=NEEDS_KEY in headers,
            public=False,
            storage_class=headers.get(STORAGE_CLASS),
            **described,
        )

    @property
    def described(self) -> dict[str, str]:
        """The object's stored HTTP headers that are not None, by field name. `content_type` is not among them."""
        return {name: value for name in DESCRIBED if (value := getattr(self, name)) is not None}

    def to_json(self) -> dict[str, Any]:
        """The fields for JSON, as in the API, for `-o json` and logs. `bucket`, `cut` and optional fields without a
        value are left out."""
        entry: dict[str, Any] = {
            "key": self.key,
            "size": self.size,
            "etag": self.etag,
            "modified": format_time(self.modified),
            "content_type": self.content_type,
        }
        entry |= self.described
        if self.metadata:
            entry["metadata"] = dict(self.metadata)
        if self.version is not None:
            entry["version"] = self.version
        if self.tags:
            entry["tags"] = dict(self.tags)
        if self.now:
            entry["now"] = {"bucket": self.now[0], "key": self.now[1]}
        if self.needs_key:
            entry["needs_key"] = True
        if self.storage_class:
            entry["storage_class"] = self.storage_class
        return entry


def name_in(entry: Mapping[str, Any] | None) -> tuple[str, str] | None:
    """The bucket and key in a field of an answer; None if the field is missing."""
    return (str(entry["bucket"]), str(entry["key"])) if entry else None


def tags_in(text: str) -> dict[str, str]:
    """The tags in a header, which has the form NAME=VALUE&NAME=VALUE, percent-encoded."""
    return dict(parse_qsl(text, keep_blank_values=True))


def _is_made(disposition: str, key: str) -> bool:
    """Whether this Content-Disposition has the form of the default one, which a peer makes from the last part of the
    key if the object has none."""
    name = quote(key.rpartition("/")[2], safe="")
    return disposition.startswith('inline; filename="') and disposition.endswith(f"; filename*=UTF-8''{name}")


@dataclass(frozen=True, slots=True)
class Stored:
    """The result of a put or a copy: the size in bytes and the ETag, without quotes. After a put they were compared
    with the bytes sent."""

    bucket: str
    key: str
    size: int
    etag: str
    version: str | None = None
    """The id of the new version, in a bucket that keeps versions."""

    def to_json(self) -> dict[str, Any]:
        """Bucket, key, size and ETag for JSON, and the version if there is one."""
        entry = {"bucket": self.bucket, "key": self.key, "size": self.size, "etag": self.etag}
        return entry if self.version is None else entry | {"version": self.version}


@dataclass(frozen=True, slots=True)
class Moved(Stored):
    """The result of a move. `removed` is False if the source was not removed, because it was changed meanwhile."""

    removed: bool = True
    was_public: bool = False
    """Whether the source had a public ACL, which does not move."""


@dataclass(frozen=True, slots=True)
class Deleted:
    """The result of deleting one object."""

    bucket: str
    key: str
    existed: bool | None = None
    """Whether there was such an object; None if that is unknown."""
    version: str | None = None
    """The id of the version that was removed, or of the new delete marker; None if the bucket keeps no versions."""
    marker: bool = False
    """Whether `version` is a delete marker."""
    error: AtollError | None = None
    """Why the object could not be deleted."""


@dataclass(frozen=True, slots=True)
class Prefix:
    """An entry in a listing with a delimiter, which stands for all keys that begin with `prefix`."""

    bucket: str
    prefix: str

    def to_json(self) -> dict[str, Any]:
        """The prefix for JSON, without the bucket."""
        return {"prefix": self.prefix}


@dataclass(frozen=True, slots=True)
class FormerName:
    """A name that an object had before a rename."""

    bucket: str
    key: str
    version: str
    """The id that the renamed version had under this name."""
    has_older: bool
    """Whether older versions of the object have stayed under this name."""


@dataclass(frozen=True, slots=True)
class VersionInfo:
    """One version of an object, or a delete marker."""

    bucket: str
    key: str
    version: str
    """The id of the version, which is "null" if it was stored while versioning was off or suspended."""
    latest: bool
    """Whether this is the newest version, which reads return. If the newest is a delete marker, reads find no object."""
    marker: bool
    """Whether this is a delete marker."""
    size: int
    etag: str
    modified: datetime
    moved_to: tuple[str, str] | None = None
    """The bucket and key to which the object went, if a rename has left this delete marker."""
    moved: bool = False
    """Whether a move or a rename has left this delete marker."""
    passed: bool = False
    """Whether this delete marker's object had been renamed to this key, and has left it again. The older versions then
    belong to the object that had the key before. Without `moved`, the next older one is still the renamed object."""
    batch: str = ""
    """The label of a delete marker that was made together with others. A rewind's label begins with `rewind-`."""
    former_names: tuple[FormerName, ...] = ()
    """For a renamed version: up to 8 of its former names, the latest first."""

    @classmethod
    def from_json(cls, bucket: str, entry: Mapping[str, Any]) -> VersionInfo:
        """Make a VersionInfo from an entry of a listing of versions."""
        return cls(
            bucket=bucket,
            key=str(entry["key"]),
            version=str(entry["version"]),
            latest=bool(entry.get("latest")),
            marker=bool(entry.get("marker")),
            size=int(entry.get("size") or 0),
            etag=unquoted(str(entry.get("etag") or "")),
            modified=parse_time(entry.get("modified")),
            moved_to=name_in(entry.get("moved_to")),
            moved=bool(entry.get("moved")),
            passed=bool(entry.get("passed")),
            batch=str(entry.get("batch") or ""),
            former_names=tuple(
                FormerName(
                    str(name["bucket"]), str(name["key"]), str(name["version"]), bool(name.get("has_older"))
                )
                for name in entry.get("moved_from") or ()
            ),
        )

    def to_json(self) -> dict[str, Any]:
        """The fields for JSON, without the bucket. An empty ETag becomes None."""
        went = {"moved_to": {"bucket": self.moved_to[0], "key": self.moved_to[1]}} if self.moved_to else {}
        return {
            "key": self.key,
            "version": self.version,
            "latest": self.latest,
            "marker": self.marker,
            "size": self.size,
            "etag": self.etag or None,
            "modified": format_time(self.modified),
            **went,
            **({"moved": True} if self.moved else {}),
            **({"passed": True} if self.passed else {}),
        }


@dataclass(frozen=True, slots=True)
class Challenge:
    """A sign-in that needs a code of a second factor. `factors`: the kinds of factors whose codes are accepted."""

    ticket: str
    factors: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class VersionsPage:
    """One page of a listing of versions. The next page begins after the key and version in `next`; None on the last page."""

    versions: tuple[VersionInfo, ...]
    next: tuple[str, str | None] | None

    @classmethod
    def from_json(cls, bucket: str, answer: Mapping[str, Any]) -> VersionsPage:
        """Make it from the API's answer to a listing of the versions in `bucket`."""
        after = answer.get("next")
        return cls(
            tuple(VersionInfo.from_json(bucket, entry) for entry in answer.get("versions", ())),
            None if after is None else (str(after), answer.get("next_version")),
        )


@dataclass(frozen=True, slots=True)
class Page:
    """One page of a listing. For the next page, pass `next` as `after`; it is None on the last page."""

    objects: tuple[ObjectInfo, ...]
    prefixes: tuple[Prefix, ...]
    next: str | None
    warnings: tuple[str, ...] = ()
    """In a listing of an earlier time: why the page may lack objects."""
    missing: Mapping[str, AtollError] = field(default_factory=dict, hash=False)
    """In a listing of an earlier time: the keys whose object cannot be found or read, each with the reason."""

    @classmethod
    def from_json(cls, bucket: str, answer: Mapping[str, Any]) -> Page:
        """Make a Page from the API's answer to a listing of `bucket`."""
        return cls(
            objects=tuple(ObjectInfo.from_json(bucket, entry) for entry in answer.get("objects", ())),
            prefixes=tuple(Prefix(bucket, str(prefix)) for prefix in answer.get("prefixes", ())),
            next=answer.get("next"),
            warnings=tuple(answer.get("warnings", ())),
        )

    def entries(self) -> list[ObjectInfo | Prefix]:
        """Objects and prefixes together, sorted by name."""
        if not self.prefixes:
            return list(self.objects)
        both: list[ObjectInfo | Prefix] = [*self.objects, *self.prefixes]
        return sorted(both, key=name_of)


def name_of(entry: ObjectInfo | Prefix) -> str:
    """Return the name by which a listing is sorted: an object's `key`, or the `prefix` of a Prefix."""
    return entry.key if isinstance(entry, ObjectInfo) else entry.prefix


@dataclass(frozen=True, slots=True)
class UploadInfo:
    """An unfinished upload in parts."""

    bucket: str
    key: str
    upload: str
    """The id of the upload."""
    begun: datetime

    @classmethod
    def from_json(cls, bucket: str, entry: Mapping[str, Any]) -> UploadInfo:
        """Make an UploadInfo from an entry of a listing of uploads."""
        return cls(bucket, str(entry["key"]), str(entry["upload"]), parse_time(entry.get("begun")))

    def to_json(self) -> dict[str, Any]:
        """The fields for JSON, without the bucket."""
        return {"key": self.key, "upload": self.upload, "begun": format_time(self.begun)}


@dataclass(frozen=True, slots=True)
class ShareInfo(Record):
    """A share link, or a share with people. Everyone who has a link's `url` can read the object `key`, or all objects whose
    names begin with `prefix`. A share with people has an empty `url`."""

    id: str
    """Identifies the link, for `revoke_share`. The id does not open the link."""
    url: str = field(compare=False)
    """The link's address. Unless the peers have `--public-url`, it leads to the peer that answered."""
    bucket: str
    key: str | None
    prefix: str | None
    version: str | None
    """The version that is shared; None for whichever is the newest."""
    created: datetime
    expires: datetime | None
    password: bool
    """Whether visitors have to enter a password."""
    downloads: int | None
    """The maximum number of downloads; None for no limit."""
    used: int | None
    """Downloads so far. Without a limit, the number may be a few seconds old."""
    to: Mapping[str, str] | None = field(default=None, hash=False)
    """The recipient of a share with people: {"user": NAME} or {"group": "TENANT/NAME"}."""
    edit: bool = False
    """Whether the recipients may change files."""
    user: str = ""
    """The user who made a share that you have received."""
    receive: int | None = None
    """For a link that receives files: the maximum number of bytes."""
    received: int | None = None
    """With `receive`: the bytes that have arrived."""
    files_gone: bool = False
    """Whether the link has ended because its files were deleted, or moved where it could not follow."""
    expired: bool = False
    """Whether the link has expired, by the cluster's clock."""
    other_tenant: bool = False
    """With `files_gone`: nothing was deleted, but you or the bucket have moved to another tenant."""

    _IF_SET = ("to", "edit", "user", "files_gone", "expired", "other_tenant")

    def to_json(self) -> dict[str, Any]:
        """The fields for JSON, with either `key` or `prefix`. They include the `url` that opens the link."""
        entry = Record.to_json(self)
        del entry["key" if self.key is None else "prefix"]
        if self.receive is None:
            del entry["receive"], entry["received"]
        return entry


@dataclass(frozen=True, slots=True)
class BucketInfo(Record):
    """One bucket. `created` is in UTC. `shards` cannot change after the bucket was created."""

    name: str
    created: datetime
    shards: int
    versioning: str = "off"
    """Whether the bucket keeps the versions that writes replace: "off", "enabled" or "suspended"."""
    max_bytes: int = 0
    """The bucket's quota of bytes. Here and in `max_objects`, 0 means no limit."""
    max_objects: int = 0
    tenant: str = ""
    """The tenant that owns the bucket. This field is set only for operators, and only when they ask for a single bucket or
    for the buckets of one tenant or of all tenants."""
    encrypted: bool = False
    """Whether new objects are encrypted on the peers' disks."""
    lock: Mapping[str, Any] | None = None
    """How new versions are locked: "mode", "days" and "years". None if versions cannot be locked."""
    title: str = ""
    """The title that the web UI shows; empty if the bucket has none."""
    website: str = ""
    """The address of the bucket's website; empty if it has none."""
    compressed: bool = False
    """Whether new objects are compressed on the peers' disks."""
    public: Mapping[str, Any] | None = field(default=None, compare=False)
    """What the bucket's policy and ACL allow to everybody. "read" lists patterns of the object names that everybody may
    read. "closed" lists the exceptions to those patterns. "lists" and "writes" say whether everybody may list and write."""
    granted: Mapping[str, Any] | None = field(default=None, compare=False)
    """What the bucket's policy allows to the principals that it names, apart from the public. There is an entry for each
    principal, with the same fields as `public`."""
    ownership: str = field(default="", compare=False)
    """The object ownership that an S3 client has set, if any. With "BucketOwnerEnforced", ACLs have no effect."""

    _IF_SET = ("tenant", "title", "website")
    _READ_ONLY = ("public", "granted", "ownership")


@dataclass(frozen=True, slots=True)
class UsageInfo:
    """How much a tenant, user or bucket (`kind`) holds, and its quotas. A quota of None means no limit."""

    kind: str
    name: str
    bytes: int
    objects: int
    max_bytes: int | None = None
    max_objects: int | None = None
    tenant: str = ""
    """The tenant that owns the bucket."""
    complete: bool = True
    """False while some peers are still counting after their start: the numbers are too low then."""
    old_bytes: int | None = None
    """How many of a bucket's `bytes` are in old versions."""
    old_objects: int | None = None
    """How many of a bucket's `objects` are old versions."""
    part_bytes: int | None = None
    """How many of a bucket's `bytes` are in the parts of unfinished uploads."""
    saved_bytes: int = 0
    """By how much compression shortens a bucket's `bytes`."""

    @property
    def used(self) -> float | None:
        """The fraction of the quota that is used, or None without a quota. With two quotas, the larger fraction."""
        pairs = ((self.bytes, self.max_bytes), (self.objects, self.max_objects))
        return max((held / most for held, most in pairs if most), default=None)

    @classmethod
    def from_json(cls, kind: str, entry: Mapping[str, Any], *, complete: bool) -> UsageInfo:
        """Make a UsageInfo from an entry about a "tenant", "user" or "bucket" (`kind`). `complete`: all peers have finished
        counting."""
        return cls(
            kind, str(entry["name"]), int(entry["bytes"]), int(entry["objects"]), entry.get("max_bytes"),
            entry.get("max_objects"), str(entry.get("tenant") or ""), complete,
            entry.get("old_bytes"), entry.get("old_objects"), entry.get("part_bytes"), entry.get("saved_bytes", 0),
        )  # fmt: skip

    def to_json(self) -> dict[str, Any]:
        """The fields for JSON, without `complete`."""
        return {
            "kind": self.kind,
            "name": self.name,
            "tenant": self.tenant,
            "bytes": self.bytes,
            "max_bytes": self.max_bytes,
            "objects": self.objects,
            "max_objects": self.max_objects,
            **({"saved_bytes": self.saved_bytes} if self.kind == "bucket" else {}),
        }


@dataclass(frozen=True, slots=True)
class NodeInfo:
    """One peer, as the peer that answered sees it. `raw` has the whole entry of the API."""

    id: str
    name: str
    state: str
    """One of alive, suspect, dead, left and unknown."""
    api_url: str
    raw: Mapping[str, Any] = field(repr=False, compare=False)

    @classmethod
    def from_json(cls, entry: Mapping[str, Any]) -> NodeInfo:
        """Make a NodeInfo from an entry of `nodes` in an answer about the cluster."""
        return cls(
            id=str(entry.get("id", "")),
            name=str(entry.get("name", "")),
            state=str(entry.get("state", "unknown")),
            api_url=str(entry.get("api_url") or ""),
            raw=entry,
        )

    @property
    def usable(self) -> bool:
        """Whether the peer may answer requests: its state is alive or unknown."""
        return self.state in ("alive", "unknown")


@dataclass(frozen=True, slots=True)
class ClusterInfo:
    """The state of the cluster, as one peer sees it (GET /v1/cluster). `raw` has the whole answer."""

    cluster_id: str
    verdict: str
    """One of healthy, degraded and unavailable."""
    tolerates: int
    """How many more peers may fail before a partition loses its majority."""
    replicas: int
    chunk_bytes: int
    nodes: tuple[NodeInfo, ...]
    raw: Mapping[str, Any] = field(repr=False, compare=False)

    @classmethod
    def from_json(cls, answer: Mapping[str, Any]) -> ClusterInfo:
        """Make a ClusterInfo from an answer about the cluster. Missing numbers become 0, and a missing verdict
        "unavailable"."""
        return cls(
            cluster_id=str(answer.get("cluster_id", "")),
            verdict=str(answer.get("verdict", "unavailable")),
            tolerates=int(answer.get("tolerates") or 0),
            replicas=int(answer.get("replicas") or 0),
            chunk_bytes=int(answer.get("chunk_bytes") or 0),
            nodes=tuple(NodeInfo.from_json(entry) for entry in answer.get("nodes", ())),
            raw=answer,
        )


def unquoted(etag: str) -> str:
    """An ETag from a header, without its quotes and the W/ of a weak one."""
    return etag.removeprefix("W/").strip('"')


def parse_time(text: str | None) -> datetime:
    """Parse an ISO 8601 time of the API; one without a zone is in UTC. Raises Unavailable if it is malformed."""
    return _parsed_time(text, datetime.fromisoformat)


@lru_cache(1024)  # objects that are read together were often stored within the same few seconds
def parse_http_date(text: str) -> datetime:
    """Parse a Last-Modified header. Raises Unavailable if it is malformed."""
    return _parsed_time(text, email.utils.parsedate_to_datetime)


def _parsed_time(text: str | None, parse: Callable[[str], datetime]) -> datetime:
    if not text:
        return _MISSING_TIME
    try:
        moment = parse(text)
    except ValueError, TypeError:
        raise Unavailable(f"the answer has a malformed time: {text!r:.80}") from None
    return moment if moment.tzinfo else moment.replace(tzinfo=UTC)


def format_time(moment: datetime) -> str:
    """Format a time as the API does: in UTC, with microseconds and a Z. A time without a zone is taken as local time."""
    return moment.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
