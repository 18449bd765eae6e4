"""What a version records about those before it, and what that says once they are removed. Pure functions.

PAST-2  A key's state at a time is **lost** unless the oldest version after that time confirms it. The commit writes that
    record from the head that it judges anyway, so it needs no further read. A record never supplies a state: a wrong one
    can only keep a rewind from changing the key.
"""

from typing import Final

from peer.objects import fields
from peer.objects.heads import Head, Replaced

MAX_TIMES: Final = 3
"""With more than one time, the removal of a single version, such as a WebDAV placeholder, loses no other state."""


def with_replaced(new: Head, old: Head | None, *, emptied_us: int, source_born_us: int) -> Head:
    """Return `new` with the record of `old`, the head that it replaces.

    `emptied_us`: the time of the head's tombstone, or 0. `source_born_us`: of the file that `new` renames or restores, or 0.
    """
    if old is None or old.is_marker:
        record = Replaced([], emptied_us if old is None else old.modified_us, source_born_us, 0)
    elif new.destination is None:
        record = _after(old, source_born_us)
    elif old.replaced is not None:  # the marker of a rename stands for the version that leaves (PAST-1)
        record = old.replaced
    else:
        return new
    if new.is_marker and old is not None:
        record = record._replace(checksum=old.content_checksum)
    return new._replace(more=fields.REPLACED.into(new.more, (new.modified_us, *record)))


def _after(old: Head, source_born_us: int) -> Replaced:
    before = old.replaced
    times_us = [old.modified_us, *(before.times_us if before else ())]
    absent_us = before.absent_us if before and len(times_us) <= MAX_TIMES else None
    return Replaced(times_us[:MAX_TIMES], absent_us, min(old.born_us, source_born_us or old.born_us), 0)


def confirms(record: Replaced, state: Head | None, at_us: int) -> bool:
    """Whether `state`, the newest version or marker that is left from until `at_us`, was the key's newest then.
    `record` is that of the next version."""
    for stored_us in record.times_us:
        if stored_us <= at_us:
            return state is not None and state.modified_us == stored_us
    if record.absent_us is None:
        return False
    if record.times_us and record.born_us <= at_us:
        return False  # the file is older, and the version that would tell where it came from is gone
    # Programs also save by deleting and storing, so a missing delete marker may have hidden this very file.
    return record.absent_us <= at_us if state is None else state.is_marker
