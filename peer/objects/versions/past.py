"""What a key held at an earlier time, judged from its versions. Pure functions.

PAST-1  A key's state at a time is its newest version, by place, that was not stored after that time. With a delete marker,
    or none, the key was absent. The marker of a rename also stands for the version that left, which now lies where the
    marker says, or where further renames have taken it.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final, NamedTuple

from peer.base.times import DAY_US, iso_time
from peer.objects.heads import SUSPENDED, Bucket, Destination, Head, version_at
from peer.objects.lifecycle.rules import Lifecycle

LATER_MOST, EARLIER_MOST = 64, 4
"""How many versions that have to do with renames a timeline keeps: from after its time, and from before."""
UNKEPT: Final = (
    "Some objects were stored since then while no versions were kept. Anything that they replaced is lost."
)


class Name(NamedTuple):
    bucket: str
    key: bytes


class Stop(NamedTuple):
    """A name on the way of a renamed file, and the place (as a version id) that it had there."""

    name: Name
    place: str


class Lying(NamedTuple):
    """A version, and the name that it has now."""

    name: Name
    head: Head

    def stops(self) -> list[Stop]:
        """This name and the former ones, the latest first."""
        origin = self.head.origin
        former = [Stop(Name(one.bucket, one.key), one.version) for one in origin.former] if origin else []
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
    """What renames, and rewinds of renames, have stored since."""
    earlier: list[Head] = field(default_factory=list)
    """What renames had stored before."""
    was_written: bool = False
    """Whether anything has been stored since that `later` lacks."""
    has_gap: bool = False
    """Whether a null version has been stored since, which may have replaced the state."""
    is_cut: bool = False
    """Whether there were too many versions to tell."""

    def add(self, head: Head) -> None:
        """Take the next older version."""
        self.newest = self.newest or head
        went = head.destination
        of_rename = went is not None or head.origin is not None
        if self.is_known or head.modified_us <= self.at_us:
            if not self.is_known:
                self.then, self.is_known = None if head.is_marker else head, True
            if of_rename and len(self.earlier) < EARLIER_MOST:
                self.earlier.append(head)
            return
        self.has_gap |= head.is_null
        if of_rename or head.paired is not None:
            self.later.append(head)
            if len(self.later) > LATER_MOST:  # the oldest are those that lead back to the time
                self.was_written = True
                del self.later[0]
        else:
            self.was_written = True
        if went is not None and went.left_us <= self.at_us:
            self.then, self.is_known = went, True

    @property
    def now(self) -> Head | None:
        """The current object."""
        return None if self.newest is None or self.newest.is_marker else self.newest

    def stop_of(self, head: Head) -> Stop:
        """The stop that this version is; for the marker of a rename, that of the version that left."""
        went = head.destination
        return Stop(self.name, version_at(head.place) if went is None else went.left)

    def held(self, stop: Stop) -> bool:
        """Whether the state is the version that had this stop."""
        then = self.then
        return then is not None and stop.place == (
            version_at(then.place) if isinstance(then, Head) else then.left
        )


def is_same(one: Head | None, other: Head | None) -> bool:
    """Whether both are absent, or have the same content, type, metadata, tags and storage class."""
    if one is None or other is None:
        return one is other
    return one.described == other.described


def doubts(bucket: Bucket, lifecycle: Lifecycle, prefix: bytes, at_us: int, now_us: int) -> list[str]:
    """Sentences on why the versions under a prefix may not tell how it was at a time."""
    rules = [
        rule
        for rule in lifecycle.rules
        if rule.enabled and (rule.prefix.startswith(prefix) or prefix.startswith(rule.prefix))
    ]
    days = (now_us - at_us) / DAY_US
    told = []
    if at_us < bucket.created_us:
        told.append(
            f"The bucket was made only at {iso_time(bucket.created_us)[:19]}Z, so it held nothing then."
        )
    if bucket.versioning == SUSPENDED:
        told.append(
            "Versioning is suspended, so what was replaced or deleted meanwhile may be lost."
            " A rewind needs it enabled again."
        )
    if any(rule.old_days is not None and rule.old_days <= days for rule in rules):
        told.append(
            "Lifecycle rules may have removed versions of that time. Such objects look as if they had not existed then."
        )
    elif all(rule.old_days is None for rule in rules) and any(
        rule.markers or (rule.days is not None and rule.days <= days) for rule in rules
    ):
        told.append(
            "Lifecycle rules remove delete markers, so the former names of renamed objects may be missing."
        )
    return told
