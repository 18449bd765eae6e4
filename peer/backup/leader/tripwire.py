"""Makes a leader before 0.30.0, which copies without a serial (LINEAGE-4), leave a trace at the target.

LINEAGE-5  Each stored claim lists a made-up record as damaged. An older leader begins with that repair. It takes the record
    for a late file of a deleted key, and writes a removal (COPIER-4). A leader that finds the removal compares everything.
    The older leader queues its other copies a round later, but does not hold them back while it retries a failed repair.
    If it stops meanwhile, only a listing can show its copies. So a leader that skips the comparison says so in the log.
"""

from __future__ import annotations

from typing import Any

from peer.backup.records import Progress
from peer.backup.target.names import TRIPWIRES, Record, SizeAndHash


def as_damage(term: int) -> list[Any]:
    """Return the entry for `Progress.damaged`. Each term has its own folder, so that earlier traces do not count."""
    folder, zeros = f"{TRIPWIRES}{term:016x}@/", "0" * 16
    return [folder, [Record(folder, 0, "", True, zeros, None, None, SizeAndHash(1, zeros), "").name]]


def real_damage(stored: Progress) -> tuple[Any, ...]:
    return tuple([folder, names] for folder, names in stored.damaged if not folder.startswith(TRIPWIRES))


def folder_in(stored: Progress) -> str | None:
    return next((folder for folder, _ in stored.damaged if folder.startswith(TRIPWIRES)), None)
