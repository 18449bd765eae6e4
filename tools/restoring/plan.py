"""What a restore is about: its buckets and keys at a time, and how much that is. It reads names, and records of buckets."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from functools import partial

from peer.backup.target.folders import Folder
from peer.backup.target.listings import Span, spans_of
from peer.backup.target.marks import ClaimHistory, encrypted_bucket_phrase
from peer.backup.target.names import ACCOUNTS, BUCKETS, Record, folder_of, key_of, prefix_of
from peer.backup.target.records import VersionDescription
from peer.errors import AtollError, Invalid, NotFound
from tools.restoring.deletions import MINUTE_US as MINUTE_US
from tools.restoring.deletions import (
    BucketState,
    Deletion,
    Fate,
    Group,
    grouped,
    last_deletion,
    versions_before,
)
from tools.restoring.formatting import at_option, label_of, listed, when
from tools.restoring.history import History
from tools.restoring.key_versions import Found, last_change_us, versions_at, versions_since
from tools.restoring.source import Damaged, Source

MAX_NAMED = 20


@dataclass(frozen=True, slots=True)
class Scope:
    """The one key `name` of a bucket, or with `folder` all keys that begin with it; and where they go."""

    bucket: str
    name: str = ""
    folder: bool = True
    into: str = ""
    """Another bucket."""
    below: str = ""
    """What takes the place of `name` in the keys."""

    def __str__(self) -> str:
        return f"{self.bucket}/{self.name}".removesuffix("" if self.name else "/")

    @property
    def destination(self) -> str:
        return self.into or self.bucket

    def may_hold(self, folder: Folder | History) -> bool:
        """False if its key lies outside. A folder with a shortened name tells only the key's beginning."""
        _, key, whole = key_of(folder.name)
        name = self.name.encode()
        return key.startswith(name) or (not whole and name.startswith(key))

    def key_for(self, key: str) -> str:
        return self.below + key.removeprefix(self.name) if self.below else key

    def moved_to(self, bucket: str, below: str) -> Scope:
        """Without `below` keys stay whole. A single key keeps its last part if `below` ends with a slash."""
        if below and self.folder:
            below = below.removesuffix("/") + "/"
        elif below.endswith("/"):
            below += self.name.rpartition("/")[2]
        return replace(self, into="" if bucket == self.bucket else bucket, below=below)


@dataclass(slots=True)
class Amount:
    objects: int = 0
    """Keys whose newest version is no delete marker."""
    versions: int = 0
    size: int = 0
    """As at the target, where encryption adds a little."""
    current_size: int = 0

    def add(self, versions: Iterable[Found]) -> None:
        for version in versions:
            self.objects += version.current and not version.record.is_marker
            self.versions += 1
            self.current_size += size_of(version.record) if version.current else 0
            self.size += size_of(version.record)


@dataclass(slots=True)
class Part:
    """What is restored of one bucket."""

    scope: Scope
    bucket: VersionDescription | AtollError
    """Its record and settings, or why they cannot be read."""
    amount: Amount = field(default_factory=Amount)
    ended_us: int = 0
    """Of its objects that are not there at the time of the restore: when the last group of deletions began; 0 if no
    --at reaches the state before."""
    deleted: int = 0
    """How many those are."""
    undeleted: Group | None = None
    """The deletions that are undone."""
    began_us: int = 0
    """The first later time at which one is stored."""
    changed_us: int = 0
    removed: int = 0
    removed_names: list[str] = field(default_factory=list)
    """Only for the newest state: its last change, and the keys with removals that are not covered."""

    @property
    def created_us(self) -> int:
        return self.bucket.state.get("created_us", 0) if isinstance(self.bucket, VersionDescription) else 0

    def takes(self, version: VersionDescription) -> bool:
        """False for a version of another bucket of the same name, unless its deletions are undone."""
        is_undeleted = self.undeleted and version.state.get("bucket_created_us") == self.undeleted.bucket_us
        return bool(is_undeleted) or belongs_to(version, self.bucket)


def belongs_to(described: VersionDescription, bucket: VersionDescription | AtollError) -> bool:
    """False for a version of an earlier bucket of the same name."""
    created_us = bucket.state.get("created_us") if isinstance(bucket, VersionDescription) else None
    return created_us in (None, described.state.get("bucket_created_us"))


def size_of(record: Record) -> int:
    return record.content_sent.size if record.content_sent else 0


class RestorePlan:
    """`at_us` None: the newest state. `counted` is called for each key that has been looked at."""

    def __init__(
        self, source: Source, at_us: int | None, claims: ClaimHistory | None, added_us: int = 0
    ) -> None:
        """`added_us`: when the backup was added."""
        self.first_us = claims.first_us if claims else 0
        self._claim = claims.selected if claims else None
        self.source = source
        self.at_us = at_us
        self.parts: list[Part] = []
        self.everything = False
        self.tenant = ""
        """The tenant that gets the objects, if the user has named one."""
        self.spares_newer = False
        """Objects that were stored after the backup's stay, because the backup may not have them."""
        self.lost_areas: set[str] = set()
        self.lost_accounts: list[str] = []
        """See `Shortfall`."""
        self.accounts = 0
        self.deleted: list[str] = []
        """Buckets that were deleted before the time."""
        self.cover = source.cover()
        self.covered_us = self.cover.covered_us or added_us
        self.recovered_buckets: list[str] = []
        """Buckets that come back although they were deleted, by their new names."""
        self.withheld: set[str] = set()
        """The folders of links that are not restored."""
        self.is_in_use = False
        """Whether the target has got changes since they were counted."""
        self.on_key: Callable[[Part, History], None] = lambda part, history: None
        """Is called for each key that is counted."""
        self.claimed_us = claims.last_us if claims else 0

    def take_everything(self, counted: Callable[[], None]) -> None:
        self.everything = True
        self.accounts = sum(
            bool(folder.at(self.at_us)) for folder in self.source.folders(prefix_of(ACCOUNTS))
        )
        folders = {key_of(one.name)[1].decode(): one for one in self.source.folders(prefix_of(BUCKETS))}
        areas = (name for name in self.source.areas() if not name.startswith(".") and "/" not in name)
        for name in sorted({*folders, *areas}):
            folder = folders.get(name) or Folder("")
            if self.at_us is None:
                self._take_removed(name, folder, counted)
            if folder.slots and not folder.at(self.at_us):
                if around(partial(spans_of, folder), self.at_us)[0] and name not in self.recovered_buckets:
                    self.deleted.append(name)
                continue
            part = self._part(Scope(name), folder.at(self.at_us), counted)
            if folder.slots or part.amount.versions:
                self.parts.append(part)

    def add_named(
        self, bucket: str, name: str, into: tuple[str, str] | None, counted: Callable[[], None]
    ) -> Scope:
        """A name without a final slash is an object if the backup has one of it at any time, and otherwise a folder.
        Raises NotFound if there is nothing at the time."""
        scope = self.scopes_of(bucket, name)[0]
        folder = self.source.folder(folder_of(BUCKETS, bucket.encode()))
        part = self._part(scope.moved_to(*into) if into else scope, folder.at(self.at_us), counted)
        if folder.slots and not folder.at(self.at_us):
            ended_us, began_us = around(partial(spans_of, folder), self.at_us)
            emptied_us = min(ended_us, part.ended_us or ended_us)
            raise _lacking(f"the bucket {bucket}", part, ended_us, began_us, emptied_us)
        if not folder.slots and not part.amount.versions:
            if self._claim and encrypted_bucket_phrase(bucket) in self._claim.left_out:
                raise NotFound(
                    f"the backup has no bucket {bucket}, as a plain backup leaves out encrypted buckets"
                )
            names = [key_of(one.name)[1].decode() for one in self.source.folders(prefix_of(BUCKETS))]
            raise NotFound(f"the backup has no bucket {bucket}; it has {listed(sorted(names)) or 'none'}")
        if name and not part.amount.objects and (part.ended_us or not part.amount.versions):
            ended_us = part.ended_us or (self.first_us if part.deleted else 0)
            raise _lacking(f"{bucket}/{name}", part, ended_us, part.began_us, part.ended_us)
        self.parts.append(part)
        return scope

    def scopes_of(self, bucket: str, name: str) -> list[Scope]:
        """What a name means; and after that the object that it would mean if the target had not lost it."""
        if bucket.startswith("."):
            raise Invalid(f"{bucket!r} is not the name of a bucket")
        if not name or name.endswith("/"):
            return [Scope(bucket, name)]
        key = Scope(bucket, name, folder=False)
        is_key = self.source.history(folder_of(bucket, name.encode())).files
        return [key] if is_key else [Scope(bucket, f"{name}/"), key]

    def folders(self, scope: Scope) -> Iterable[History]:
        if not scope.folder:
            return [self.source.history(folder_of(scope.bucket, scope.name.encode()))]
        return filter(scope.may_hold, self.source.histories(prefix_of(scope.bucket, scope.name.encode())))

    def versions(self, history: History, part: Part | None = None) -> Iterator[Found]:
        """The versions of a key that are restored, oldest first. Counting and sending both go by this."""
        if history.name in self.withheld:
            return iter(())
        if deletion := self.undone(history, part):
            return versions_before(history, deletion)
        if (
            part
            and self.everything
            and self.at_us is None
            and (changed_us := last_change_us(history)) > self.covered_us
        ):
            self.is_in_use |= changed_us > part.changed_us
            if part.removed:
                return versions_since(history, self.covered_us)
        return versions_at(history, self.at_us)

    def undone(self, history: History, part: Part | None) -> Deletion | None:
        """The key's deletion, if the restore undoes it."""
        if part is None or (group := part.undeleted) is None:
            return None
        deletion = last_deletion(history, self.at_us)
        is_undone = (
            deletion and not deletion.successor and group.first_us <= deletion.time_us <= group.last_us
        )
        return deletion if is_undone else None

    def states_of(self, bucket: str) -> list[BucketState]:
        """All settings that buckets of this name have had, oldest first. Damaged ones count as private."""
        spans = spans_of(self.source.folder(folder_of(BUCKETS, bucket.encode())))
        ends = {span.file: span.until_us for span in spans if isinstance(span.file, Record)}
        states: list[BucketState] = []
        for record, described in zip(ends, self.source.describe(list(ends)), strict=True):
            if isinstance(described, VersionDescription):
                states.append(BucketState(described, record.time_us, ends[record]))
            elif not isinstance(described, Damaged):
                raise described
            elif states:
                private = states[-1].described._replace(state=states[-1].described.state | {"rights": {}})
                states.append(BucketState(private, record.time_us, ends[record]))
        return states

    def is_as_everything(self, part: Part) -> bool:
        """Whether a restore of everything would give this whole bucket the same files and rights."""
        if self.everything:
            return True
        settings = self.source.history(folder_of(BUCKETS, part.scope.bucket.encode()))
        is_covered = (
            self.at_us is not None or max(part.changed_us, last_change_us(settings)) <= self.covered_us
        )
        return is_covered and not (self.tenant or part.scope.into or part.undeleted)

    def apply_removals(self, part: Part) -> None:
        """Recover nothing in this bucket."""
        part.amount, part.removed = Amount(), 0
        for history in self.folders(part.scope):
            part.amount.add(self.versions(history, part))

    def _note_changes(self, part: Part, history: History) -> None:
        part.changed_us = max(part.changed_us, changed_us := last_change_us(history))
        if changed_us <= self.covered_us:
            return
        if any(version.recovered for version in versions_since(history, self.covered_us)):
            part.removed += 1
            if len(part.removed_names) < MAX_NAMED:
                part.removed_names.append(label_of(history.name))

    def _take_removed(self, name: str, folder: Folder, counted: Callable[[], None]) -> None:
        """Add the buckets of this name whose removal is not covered. One whose name is taken gets another."""
        spans = (span for span in spans_of(folder) if span.until_us > self.covered_us)
        if not (records := [span.file for span in spans if isinstance(span.file, Record)]):
            return
        records += (present := folder.at())
        buckets = {
            described.state["created_us"]: record
            for record, described in zip(records, self.source.describe(records), strict=True)
            if isinstance(described, VersionDescription)
        }
        former = [record for record in reversed(buckets.values()) if record not in present]
        for number, record in enumerate(former, len(present)):
            scope = Scope(name, into=sibling_of(name, f"recovered-{number}") if number else "")
            if (part := self._part(scope, [record], counted)).amount.versions:
                self.parts.append(part)
                self.recovered_buckets.append(scope.destination)

    def _part(self, scope: Scope, bucket: list[Record], counted: Callable[[], None]) -> Part:
        described = self.source.describe(bucket)
        part = Part(scope, described[0] if described else Damaged("the target has lost the bucket's record"))
        self.count(part, counted)
        return part

    def count(self, part: Part, counted: Callable[[], None]) -> None:
        part.amount, part.removed, part.removed_names = Amount(), 0, []
        groups = grouped((deletion, Fate.DELETED, 0) for deletion in self._count_keys(part, counted))
        part.deleted = sum(group.deleted for group in groups)
        is_reachable = groups and groups[-1].last_us > self.first_us
        part.ended_us = max(groups[-1].first_us, self.first_us + 1) if is_reachable else 0

    def _count_keys(self, part: Part, counted: Callable[[], None]) -> Iterator[Deletion]:
        """Yield the deletions of the keys that get no object."""
        for history in self.folders(part.scope):
            if self.at_us is None:
                self._note_changes(part, history)
            objects = part.amount.objects
            part.amount.add(self.versions(history, part))
            if part.amount.objects == objects:
                began_us = around(history.spans, self.at_us)[1]
                part.began_us = min(filter(None, (part.began_us, began_us)), default=0)
                if not history.current(self.at_us) and (deletion := last_deletion(history, self.at_us)):
                    yield deletion
            self.on_key(part, history)
            counted()


def unrecorded_contents(folder: Folder | History, at_us: int | None, claimed_us: int) -> list[str]:
    """The contents without a record that a restore to a time may lack. Those after the claim may be under way."""
    until_us = min(claimed_us, at_us or claimed_us)
    return [content.name for content in folder.unrecorded(at_us) if content.modified_us <= until_us]


def sibling_of(bucket: str, word: str) -> str:
    """The name for another bucket that holds something of this one."""
    return f"{bucket[: 62 - len(word)].rstrip('.-')}-{word}"


def around(spans: Callable[[], Iterable[Span]], at_us: int | None) -> tuple[int, int]:
    """For a key that is not there at a time: when it was deleted before, and when it is stored after; 0 for never."""
    stored_us = began_us = 0
    for file, _, _ in spans():
        if isinstance(file, Record) and not file.is_marker:
            if at_us is None or file.time_us <= at_us:
                stored_us = max(stored_us, file.time_us)
            else:
                began_us = min(began_us or file.time_us, file.time_us)
    ends = (file.time_us for file, _, _ in spans() if 0 < stored_us < file.time_us)
    return min((time_us for time_us in ends if at_us is None or time_us <= at_us), default=0), began_us


class Deleted(NotFound):
    """What was named is deleted. `part` is what a restore with --undelete begins with."""

    def __init__(self, what: str, part: Part, ended_us: int, emptied_us: int) -> None:
        self.fact, self.part = f"{what} was deleted on {when(ended_us)}", part
        before = f"; to get it as it was before, give {at_option(emptied_us - 1)}" if emptied_us else ""
        super().__init__(
            f"{self.fact}; `atoll backup restore --undelete` gives each file its last content{before}"
        )


def _lacking(what: str, part: Part, ended_us: int, began_us: int, emptied_us: int) -> NotFound:
    if ended_us:
        return Deleted(what, part, ended_us, emptied_us)
    if began_us:
        return NotFound(
            f"the backup has {what} only from {when(began_us)}; give {at_option(began_us)} or a later time"
        )
    return NotFound(f"the backup has no object or folder {what}, of any time that it keeps")
