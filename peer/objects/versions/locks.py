"""Object lock: versions that cannot be removed before a date (retention), or while a legal hold is on.

LOCK-1  The lock of a version is stored in that version's head. So the change that removes the version judges its lock,
    and no other request can come between.
LOCK-2  A bucket with locks keeps all versions, for good. So a write can hide a version, but never destroys it.
LOCK-3  A commit applies locks by the bucket's record, at the record's generation. So the bucket's default retention applies
    to every version that becomes current after it was set (BUCKET-3).

Locks need format level 3: earlier peers would remove locked versions.
"""

from datetime import UTC, date, datetime, timedelta
from typing import Final, NamedTuple

from atoll.errors import Denied, Invalid, invalid_argument
from peer.base.times import DAY_US, SECOND_US, iso_time
from peer.objects import fields
from peer.objects.fields import More
from peer.objects.heads import Bucket, Head

LOCK: Final = "lock"
"""The optional field of a bucket with its default retention."""
GOVERNANCE: Final = "governance"
COMPLIANCE: Final = "compliance"
MODES: Final = (GOVERNANCE, COMPLIANCE)
MAX_DAYS: Final = 36_500


class Lock(NamedTuple):
    """The lock of a version. `mode` is "" if there is no retention; `until_us` is its end; `held`: a legal hold is on."""

    mode: str = ""
    until_us: int = 0
    held: bool = False

    @staticmethod
    def of(more: More | None) -> Lock:
        return Lock(*stored) if (stored := fields.LOCK.of(more)) else UNLOCKED

    def into(self, more: More | None) -> More | None:
        others = fields.LOCK.into(more, None)
        return others if self == UNLOCKED else fields.LOCK.into(others, self)

    def refusal(self, now_us: int, *, bypass: bool = False) -> Denied | None:
        """Return the error if the lock forbids removal. `now_us` must be the cautious time (CLOCK-2)."""
        if self.held:
            return Denied("the version has a legal hold; remove that first", code=LOCKED)
        if self.mode and self.until_us > now_us and not (bypass and self.mode == GOVERNANCE):
            why = f"the version is kept until its retention ends, at {iso_time(self.until_us)} ({self.mode} mode)"
            return Denied(why if now_us else f"{why}; this peer is still comparing its clock", code=LOCKED)
        return None

    def change_refusal(self, wanted: Lock, now_us: int, *, bypass: bool) -> Denied | None:
        """Return the error if the retention would be shortened or change its mode. A legal hold prevents no change."""
        stricter = wanted.until_us >= self.until_us and wanted.mode == self.mode
        return None if stricter else self._replace(held=False).refusal(now_us, bypass=bypass)


UNLOCKED: Final = Lock()
LOCKED: Final = "ObjectLocked"


class Default(NamedTuple):
    """The retention that a new version gets if its writer names none. `mode` is "" for no retention."""

    mode: str = ""
    days: int = 0
    years: int = 0

    @staticmethod
    def of(bucket: Bucket) -> Default | None:
        """Return the default of a bucket; None if the bucket has no locks."""
        stored = (bucket.more or {}).get(LOCK)
        return None if stored is None else Default(*stored)

    def check(self) -> Default:
        if self == Default():
            return self
        if self.mode not in MODES:
            raise invalid_argument(f"the mode is {' or '.join(MODES)}, not {self.mode[:80]!r}")
        if (self.days > 0) == (self.years > 0) or min(self.days, self.years) < 0:
            raise invalid_argument("give either days or years, 1 or more")
        if self.total_days > MAX_DAYS:
            raise invalid_argument(f"retention may last {MAX_DAYS:,} days at most")
        return self

    @property
    def total_days(self) -> int:
        """The period for comparison with MAX_DAYS, in which a year counts as 365 days. `end_us` says when it ends."""
        return self.days + 365 * self.years

    def end_us(self, start_us: int) -> int:
        """Return when the retention ends. Years are calendar years in UTC; a missing 29 February becomes 1 March."""
        start = datetime.fromtimestamp(start_us // SECOND_US, UTC).date()
        end = date(start.year + self.years, start.month, 1) + timedelta(days=start.day - 1 + self.days)
        return start_us + (end - start).days * DAY_US


def with_default_retention(bucket: Bucket, head: Head) -> Head:
    """Add the bucket's default retention, unless the writer gave one (LOCK-3)."""
    default, lock = Default.of(bucket), Lock.of(head.more)
    if lock != UNLOCKED:
        need_locks(bucket)
    if default is None or lock.mode or not default.mode:
        return head
    until_us = default.end_us(head.modified_us)
    return head._replace(more=lock._replace(mode=default.mode, until_us=until_us).into(head.more))


def need_locks(bucket: Bucket) -> None:
    if Default.of(bucket) is None:
        raise Invalid("the bucket has no object lock; enable it first", code="NoObjectLock")
