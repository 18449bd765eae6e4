"""What a key held at an earlier time, judged from its versions. Pure functions.

PAST-1  A key's state at a time is its newest version, by place, that was not stored after that time. With a delete marker,
    or none, the key was absent. The marker of a rename also stands for the version that left, which now lies where the
    marker says, or where further renames have taken it.
"""

from dataclasses import dataclass, field
from typing import Final, NamedTuple

from peer.base.times import DAY_US, iso_time
from peer.objects.heads import SUSPENDED, Bucket, Destination, Head, version_at
from peer.objects.lifecycle.rules import Lifecycle
from peer.objects.versions.replaced import confirms

MAX_LATER, MAX_EARLIER = 64, 4
"""How many rename-related versions a timeline keeps from after its time, and from before."""
UNKEPT: Final = (
    "Some objects were stored since then while no versions were kept. Anything that they replaced is lost."
)
UNRECORDED: Final = (
    "Some objects were changed since then by an earlier release of Atoll. If their old versions were removed for good,"
    " they look older than they were then, or as if they had not existed."
)


class Name(NamedTuple):
    bucket: str
    key: bytes


class Stop(NamedTuple):
    """One of the names that a renamed file has had, and its place there (as a version id)."""

    name: Name
    place: str


class Located(NamedTuple):
    """A version, and the name that it has now."""

    name: Name
    head: Head

    def stops(self) -> list[Stop]:
        """Return the current and former names, the latest first."""
        origin = self.head.origin
        former = [Stop(Name(old.bucket, old.key), old.version) for old in origin.former] if origin else []
        return [Stop(self.name, version_at(self.head.place)), *former]


@dataclass(slots=True)
class Timeline:
    """What the versions of one key say about the time `at_us`. Its size does not depend on their number."""

    name: Name
    at_us: int
    newest: Head | None = None
    then: Head | Destination | None = None
    """The state (PAST-1); None if the key was absent."""
    is_known: bool = False
    """Whether older versions cannot change `then`."""
    later: list[Head] = field(default_factory=list)
    """The versions that renames, and rewinds of renames, wrote after `at_us`."""
    earlier: list[Head] = field(default_factory=list)
    """The versions that renames wrote before."""
    was_written: bool = False
    """Whether there are versions after `at_us` that are not in `later`."""
    has_gap: bool = False
    """Whether a null version has been stored since, which may have replaced the state."""
    is_cut: bool = False
    """Whether there were too many versions to tell."""
    last_before: Head | None = None
    first_after: Head | None = None
    """The versions or markers on both sides of `at_us`, unless the state is a renamed version."""
    deleted_checksums: set[int] = field(default_factory=set)
    """The checksums of the contents that were deleted or moved away after `at_us`."""
    was_moved: bool = False
    """Whether an object has left since by a move, which does not record its new name."""

    def add(self, head: Head) -> None:
        """Take the next older version."""
        self.newest = self.newest or head
        destination = head.destination
        of_rename = destination is not None or head.origin is not None
        if self.is_known or head.modified_us <= self.at_us:
            if not self.is_known:
                self.then, self.is_known = None if head.is_marker else head, True
                self.last_before = head
            if of_rename and len(self.earlier) < MAX_EARLIER:
                self.earlier.append(head)
            return
        self.has_gap |= head.is_null
        self.first_after = head
        self.was_moved |= head.has_moved and destination is None
        if head.is_marker and (replaced := head.replaced) and len(self.deleted_checksums) < MAX_LATER:
            self.deleted_checksums.add(replaced.checksum)
        if of_rename or head.paired is not None:
            self.later.append(head)
            if len(self.later) > MAX_LATER:  # the oldest are those that lead back to the time
                self.was_written = True
                del self.later[0]
        else:
            self.was_written = True
        if destination is not None and destination.left_us <= self.at_us:
            self.then, self.is_known, self.first_after = destination, True, None

    @property
    def is_lost(self) -> bool:
        """Whether versions are missing, so that `then` may not be the state (PAST-2)."""
        record = self.first_after and self.first_after.replaced
        return bool(record and not self.is_cut and not confirms(record, self.last_before, self.at_us))

    @property
    def doubt(self) -> str:
        """A warning if nothing could show that the state is lost."""
        if self.has_gap:
            return UNKEPT
        return UNRECORDED if self.first_after is not None and self.first_after.replaced is None else ""

    @property
    def now(self) -> Head | None:
        """The current object."""
        return None if self.newest is None or self.newest.is_marker else self.newest

    def stop_of(self, head: Head) -> Stop:
        """Return this version's stop; for a rename's marker, that of the renamed version."""
        destination = head.destination
        return Stop(self.name, version_at(head.place) if destination is None else destination.left)

    def held(self, stop: Stop) -> bool:
        """Whether the state is the version that had this stop."""
        then = self.then
        return then is not None and stop.place == (
            version_at(then.place) if isinstance(then, Head) else then.left
        )


def is_same(head: Head | None, other: Head | None) -> bool:
    if head is None or other is None:
        return head is other
    return head.described == other.described


def doubts(bucket: Bucket, lifecycle: Lifecycle, prefix: bytes, at_us: int, now_us: int) -> list[str]:
    """Return warnings on why the versions under a prefix may not show its true state at `at_us`."""
    rules = [
        rule
        for rule in lifecycle.rules
        if rule.enabled and (rule.prefix.startswith(prefix) or prefix.startswith(rule.prefix))
    ]
    days = (now_us - at_us) / DAY_US
    warnings = []
    if at_us < bucket.created_us:
        warnings.append(
            f"The bucket was made only at {iso_time(bucket.created_us)[:19]}Z, so it held nothing then."
        )
    if bucket.versioning == SUSPENDED:
        warnings.append(
            "Versioning is suspended, so what was replaced or deleted meanwhile may be lost."
            " A rewind needs it enabled again."
        )
    if any(rule.old_days is not None and rule.old_days <= days for rule in rules):
        warnings.append(
            "Lifecycle rules may have removed versions of that time."
            " Objects that were deleted since may look as if they had not existed then."
        )
    elif all(rule.old_days is None for rule in rules) and any(
        rule.markers or (rule.days is not None and rule.days <= days) for rule in rules
    ):
        warnings.append(
            "Lifecycle rules remove delete markers, so the former names of renamed objects may be missing."
        )
    return warnings
