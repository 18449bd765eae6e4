"""A restore's plan has a `Part` for each bucket: which keys are restored, where to, and how much data that is."""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from atoll.errors import AtollError
from peer.services.backup.target.names import Names, Record
from peer.services.backup.target.records import VersionDescription
from tools.restoring.reading.key_versions import ListedVersion
from tools.restoring.undelete.deletion_groups import DeletionGroup


@dataclass(frozen=True, slots=True)
class Scope:
    """The keys to restore from one bucket, and their destination."""

    bucket: str
    name: str = ""
    folder: bool = True
    """Whether `name` is a prefix of keys (empty for the entire bucket) rather than a single key."""
    into: str = ""
    """The destination bucket, if it is a different one."""
    new_name: str = ""
    """If set, this replaces `name` at the beginning of each key."""

    def __str__(self) -> str:
        return f"{self.bucket}/{self.name}" if self.name else self.bucket

    @property
    def is_single_key(self) -> bool:
        return not self.folder

    @property
    def destination(self) -> str:
        return self.into or self.bucket

    @property
    def destination_name(self) -> str:
        return self.new_name or self.name

    def may_contain(self, directory: str, names: Names) -> bool:
        """Return False if the key that the backup stores in this directory is certainly outside the scope.

        The directory of a very long key is named after only the beginning of the key, which can leave the answer open."""
        _, key, is_complete = names.key_of(directory)
        name = self.name.encode()
        return key.startswith(name) or (not is_complete and name.startswith(key))

    def destination_key(self, key: str) -> str:
        return self.new_name + key.removeprefix(self.name) if self.new_name else key

    def with_destination(self, bucket: str, new_name: str) -> Scope:
        """Apply `--into bucket/new_name`. As with `cp`, a single key keeps its last part if `new_name` ends with a slash."""
        if new_name and self.folder:
            new_name = new_name.removesuffix("/") + "/"
        elif new_name.endswith("/"):
            new_name += self.name.rpartition("/")[2]
        return replace(self, into="" if bucket == self.bucket else bucket, new_name=new_name)


@dataclass(slots=True)
class Amount:
    objects: int = 0
    """Keys whose newest version is not a delete marker."""
    versions: int = 0
    size: int = 0
    """Bytes as stored in the backup, where encryption adds a little."""
    current_size: int = 0
    """The same without old versions."""

    def add(self, versions: Iterable[ListedVersion]) -> None:
        for version in versions:
            self.objects += version.current and not version.record.is_marker
            self.versions += 1
            self.current_size += stored_size(version.record) if version.current else 0
            self.size += stored_size(version.record)


@dataclass(slots=True)
class Part:
    scope: Scope
    settings: VersionDescription | AtollError
    """The bucket's settings, or the reason why they cannot be read."""
    saved_settings: VersionDescription | AtollError = field(init=False)
    """The same as they were read, before any access was withheld."""
    amount: Amount = field(default_factory=Amount)
    deleted_count: int = 0
    """The number of keys that are not restored because they were deleted before the restored time."""
    deleted_us: int = 0
    """When the last burst of those deletions began, so that messages can suggest an --at just before. It is 0 if there
    were none in the period that --at can reach."""
    undeleted: DeletionGroup | None = None
    """The burst of deletions that --undelete undoes."""
    next_stored_us: int = 0
    """Some keys may get an object only after the restored time. This is when the first of them does, or 0."""
    tenant_doubt: str = ""
    """Why the tenant that had the bucket at the restored time may have lost access since."""

    # These are filled only if the newest state is restored.
    changed_us: int = 0
    """The last change of any key."""
    recovered_count: int = 0
    """The number of keys of which a full restore would recover an object."""
    recovered_names: list[str] = field(default_factory=list)
    """The first few of those keys."""

    def __post_init__(self) -> None:
        self.saved_settings = self.settings

    @property
    def created_us(self) -> int:
        return (
            self.settings.state.get("created_us", 0) if isinstance(self.settings, VersionDescription) else 0
        )

    def includes(self, version: VersionDescription) -> bool:
        """Return False for a version from another bucket of the same name, unless that bucket's deletions are undone."""
        bucket_id = version.state.get("bucket_created_us")  # a bucket's creation time serves as its id
        if self.undeleted and bucket_id == self.undeleted.bucket_id:
            return True
        return belongs_to(version, self.settings)


def belongs_to(version: VersionDescription, settings: VersionDescription | AtollError) -> bool:
    """Return False for a version from another bucket of the same name. Their creation times tell such buckets apart."""
    created_us = settings.state.get("created_us") if isinstance(settings, VersionDescription) else None
    return created_us in (None, version.state.get("bucket_created_us"))


def stored_size(record: Record) -> int:
    """Return the size of the version's content in the backup. A delete marker has none."""
    return record.content_sent.size if record.content_sent else 0


def derived_bucket_name(bucket: str, suffix: str) -> str:
    """Return `BUCKET-SUFFIX`, shortened to the 63 characters that a bucket's name may have."""
    return f"{bucket[: 62 - len(suffix)].rstrip('.-')}-{suffix}"
