"""Finds the period in which a key or bucket did not exist, and tells a user who asked for it how to get it."""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from atoll.errors import NotFound
from peer.services.backup.target.listings import Span
from peer.services.backup.target.names import Record
from tools.restoring.formatting import at_option, human_time
from tools.restoring.parts import Part


class Gap(NamedTuple):
    """A period in which a key or bucket does not exist."""

    deleted_us: int
    """When it was deleted, or 0 if it never existed before."""
    next_stored_us: int
    """When it is stored next, or 0 for never."""


def gap_around(list_spans: Callable[[], Iterable[Span]], at_us: int | None) -> Gap:
    """Return the gap of a key that does not exist at `at_us` (None: the newest state).

    `list_spans` is a function because the key's entries are read twice, and may be too many for memory."""

    def is_past(time_us: int) -> bool:
        return at_us is None or time_us <= at_us

    last_stored_us = next_stored_us = 0
    for file in (span.file for span in list_spans()):
        if isinstance(file, Record) and not file.is_marker:
            if is_past(file.time_us):
                last_stored_us = max(last_stored_us, file.time_us)
            else:
                next_stored_us = min(next_stored_us or file.time_us, file.time_us)
    # The first change after the key was last stored is its deletion.
    later_times = (span.file.time_us for span in list_spans() if 0 < last_stored_us < span.file.time_us)
    return Gap(min(filter(is_past, later_times), default=0), next_stored_us)


class WasDeleted(NotFound):
    """The requested bucket, folder or key was deleted. A restore with --undelete catches this, and goes on with `part`."""

    def __init__(self, label: str, part: Part, deleted_us: int, emptied_us: int) -> None:
        self.summary, self.part = f"{label} was deleted on {human_time(deleted_us)}", part
        advice = f"; to get it as it was before, give {at_option(emptied_us - 1)}" if emptied_us else ""
        super().__init__(
            f"{self.summary}; `atoll backup restore --undelete` gives each file its last content{advice}"
        )


def not_found_error(label: str, part: Part, gap: Gap, emptied_us: int) -> NotFound:
    """Return the error for a bucket, folder or key that does not exist at the restored time.

    `part` is what the restore had planned for it. `emptied_us` is when the deletion of its files began. The message
    suggests an --at just before then, unless that time is 0."""
    deleted_us, next_stored_us = gap
    if deleted_us:
        return WasDeleted(label, part, deleted_us, emptied_us)
    if next_stored_us:
        return NotFound(
            f"the backup has {label} only from {human_time(next_stored_us)}; give {at_option(next_stored_us)}"
            " or a later time"
        )
    return NotFound(f"the backup has no object or folder {label}, of any time that it keeps")
