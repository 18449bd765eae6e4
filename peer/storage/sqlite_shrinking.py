"""Gives the database's free pages back to the file system, in short steps between commits.

SQLite reuses free pages for rows, but chunks need the space, too. A step either moves pages from the end of the file into
free ones (`incremental_vacuum`), or rebuilds a database that holds little (`vacuum`). The file shrinks at the next complete
checkpoint. A database of Atoll 0.17 or earlier cannot move pages until it has been rebuilt once.
"""

from __future__ import annotations

from time import monotonic

from peer.storage.sqlite_connections import PAGE_BYTES, SqliteOptions, Writer

STEP_S = 0.1
"""Without the sync, which a smaller step would not shorten."""
MIN_STEP_PAGES, MAX_STEP_PAGES = 64, 2048
REST_FACTOR, IDLE_REST_FACTOR = 3.0, 0.25
"""After a step, commits have the writer to themselves for so many times its duration; for less if none came lately."""
REBUILD_S, MAX_REBUILD_S = 1.0, 8.0
"""A rebuild that takes longer is abandoned. The next one finds more pages cached, and gets more time."""
RETRY_S = 3600.0
MIN_SLACK_BYTES, MAX_SLACK_BYTES = 1 << 20, 64 << 20
"""Free pages that are left for new rows: a sixteenth of the disk's free space, within these bounds."""


class Shrinker:
    """Decides when the database shrinks, and by which steps. Only the writer thread uses it."""

    def __init__(self, writer: Writer, options: SqliteOptions) -> None:
        self._writer, self._options = writer, options
        self.running = False
        self._next_s = self._next_rebuild_s = 0.0
        self._pages = MIN_STEP_PAGES
        self._sequence = writer.sequence  # at the last step
        self._rebuild_s = REBUILD_S

    def due_in_s(self) -> float | None:
        """The time until the next step; None if there is nothing to do."""
        return max(0.0, self._next_s - monotonic()) if self.running else None

    def consider(self, free_bytes: int) -> None:
        """Begin if it is worth it, and possible. `free_bytes` are those of the disk."""
        slack = min(max(free_bytes // 16, MIN_SLACK_BYTES), MAX_SLACK_BYTES)
        if self._writer.moves_pages:
            self.running |= self._writer.unused_bytes + self._writer.excess_bytes() > slack
        else:
            self.running = self._can_rebuild(free_bytes)

    def step(self, free_bytes: int) -> bool:
        """Commit one step, and return whether there was one. After an sqlite3.Error, it no longer is `running`."""
        writer, begun_s = self._writer, monotonic()
        self.running = False
        writer.measure()
        # For each page that it drops, `incremental_vacuum` searches the list of all free pages.
        mostly_free = writer.unused_bytes > max(4 * writer.used_bytes, MAX_SLACK_BYTES)
        if (mostly_free or not writer.moves_pages) and self._can_rebuild(free_bytes):
            committed = writer.rebuild(self._rebuild_s)
            if not committed and self._rebuild_s == MAX_REBUILD_S:
                self._next_rebuild_s = monotonic() + RETRY_S
            self._rebuild_s = REBUILD_S if committed else min(2 * self._rebuild_s, MAX_REBUILD_S)
        elif committed := writer.moves_pages and writer.unused_bytes > 0:
            pages = max(MIN_STEP_PAGES, min(self._pages, free_bytes // 16 // PAGE_BYTES))
            pages = pages * 2 if writer.drop_pages(pages) < STEP_S else pages // 2
            self._pages = min(max(pages, MIN_STEP_PAGES), MAX_STEP_PAGES)
        writer.measure()
        self.running = committed and writer.unused_bytes > MIN_SLACK_BYTES // 2
        rest = IDLE_REST_FACTOR if writer.sequence == self._sequence else REST_FACTOR
        self._next_s, self._sequence = monotonic() + rest * (monotonic() - begun_s), writer.sequence
        return committed

    def postpone(self) -> None:
        """Take no step for RETRY_S."""
        self._next_s = monotonic() + RETRY_S

    def _can_rebuild(self, free_bytes: int) -> bool:
        """All rows pass through memory, and through the log."""
        room = self._writer.spare_log_bytes() + free_bytes // 2
        fits = self._writer.used_bytes <= min(self._options.rebuild_bytes, room)
        return fits and monotonic() >= self._next_rebuild_s
