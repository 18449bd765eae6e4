"""What a peer has computed from its rows, kept in a file from a clean stop to the next start, which then reads no rows.

SUMMARY-1  A summary is used only by software with the same FORMAT, and only if the database is the same file, unchanged,
    and at the same commit. Otherwise everything is computed anew, in the background.
SUMMARY-2  What it says of chunks is used only if every segment with chunks is there, and long enough.
SUMMARY-3  A peer that knows of damage, or whose ring is changing, writes none.

The journal of backups is kept in a second file. Only SUMMARY-1 applies to it.
"""

import logging
import zlib
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

import msgpack

from peer.base.system import is_file
from peer.runtime.parts import Parts
from peer.services.backup.journal import SavedJournal
from peer.storage.durable import write_file

log = logging.getLogger(__name__)

FILE = "summary"
JOURNAL_FILE = "backup-journal"
FORMAT = 1
"""Raise it when the shape or the meaning of anything that is saved here changes. That upgrade then reads all rows."""
LEAST_BYTES = 1 << 20
"""A smaller database is read in no time."""


class Summary(NamedTuple):
    """Each field is what one part's `summary` returns, and its `resume` takes."""

    held: tuple[int, int]
    """`ChunkStore.held_bytes` of copies and of fragments."""
    segments: Any
    references: Any
    fragments: Any
    garbage: Any
    registers: Any
    sums: Any
    purge: Any
    upkeep: Any
    misplaced: Any


def write(parts: Parts, database: Path) -> None:
    """Write the summary of a peer whose database is closed. Blocks; a failure is only logged."""
    replica, healing = parts.core.replica, parts.core.healing
    epoch, sums = replica.epochs.current, replica.acceptor.sums
    if epoch is None or epoch.previous is not None or replica.recovering:
        return
    damaged = parts.core.store.damaged or parts.core.store.fragments.damaged
    if parts.disk.rows.dead or parts.state.damage or damaged or healing.scrub.knows_damage:
        return
    mine = [at for at, owners in enumerate(epoch.table.all_owners) if parts.me in owners]
    seated = [at for at in range(1 << epoch.partition_power) if healing.fragment_dataset.seat(at)]
    try:
        if database.stat().st_size >= LEAST_BYTES:
            summary = Summary(
                (parts.core.store.held_bytes, parts.core.store.fragments.held_bytes),
                parts.disk.files.summary(), healing.chunk_dataset.digests.summary(mine),
                healing.fragment_dataset.digests.summary(seated), healing.garbage.summary(),
                replica.register_dataset.digests.summary(mine), None if sums is None else sums.summary(),
                healing.purge.summary(), parts.layer.upkeep.summary(), healing.coder.misplaced.summary(),
            )  # fmt: skip
            save(database, parts.disk.rows.sequence, FILE, summary)
    except OSError as error:
        log.warning(
            "cannot write %s, so the next start reads the whole database: %s", database.with_name(FILE), error
        )


def take(database: Path, sequence: int) -> Summary | None:
    """Remove the summary, and return it if SUMMARY-1 allows its use. Blocks."""
    fields = take_saved(database, sequence, FILE)
    return None if fields is None else Summary(*fields)


def write_journal(parts: Parts, database: Path) -> None:
    """Save the journal of a peer whose database is closed (JOURNAL-3). Blocks; a failure is only logged."""
    journal = parts.layer.backups.journal.summary()
    if journal is None or parts.disk.rows.dead or parts.state.damage:
        return
    try:
        save(database, parts.disk.rows.sequence, JOURNAL_FILE, journal)
    except OSError as error:
        path = database.with_name(JOURNAL_FILE)
        log.warning("cannot write %s, so backups may have to compare all keys: %s", path, error)


def resume_journal(parts: Parts, database: Path) -> None:
    """Continue the saved journal, if SUMMARY-1 allows that. Call it before the first commit. Blocks."""
    if fields := take_saved(database, parts.disk.rows.sequence, JOURNAL_FILE):
        parts.layer.backups.journal.resume(SavedJournal(*fields))


def save(database: Path, sequence: int, name: str, content: object) -> None:
    """Write a file beside the closed database, stamped for SUMMARY-1. Blocks; raises OSError."""
    body = bytes(msgpack.packb([_stamp(database, sequence), content]))
    write_file(database.with_name(name), _crc(body) + body)


def take_saved(database: Path, sequence: int, name: str) -> Any | None:
    """Remove a file of `save`, and return its content, with tuples for lists, if SUMMARY-1 allows its use. Call it before
    the first commit. Blocks."""
    path = database.with_name(name)
    with suppress(OSError, ValueError):
        stored = path.read_bytes()
        path.unlink()
        if stored[:4] == _crc(stored[4:]):
            stamp, content = msgpack.unpackb(stored[4:], strict_map_key=False, use_list=False)
            if stamp == _stamp(database, sequence):
                return content
    return None


def restamp(original: Path, copy: Path) -> None:
    """Make the files of `save` valid for a verified copy of their folder, if they are valid for the `original` database.
    The caller syncs them. Raises OSError."""
    for path in copy.parent.iterdir():
        if path.name.startswith(copy.name) or not is_file(path):
            continue
        stored = path.read_bytes()
        if stored[:4] == _crc(stored[4:]):
            with suppress(ValueError):  # another format
                stamp, content = msgpack.unpackb(stored[4:], strict_map_key=False, use_list=False)
                _, _, sequence, *_ = stamp
                if stamp == _stamp(original, sequence):
                    body = bytes(msgpack.packb([_stamp(copy, sequence), content]))
                    path.write_bytes(_crc(body) + body)  # in place, which keeps its owner


def resume(parts: Parts, summary: Summary, *, chunks: bool) -> None:
    """Give the parts what they had computed, before anything is committed. `chunks`: whether SUMMARY-2 allows that for
    chunks, too."""
    parts.core.replica.register_dataset.digests.resume(summary.registers)
    if summary.sums is not None and (sums := parts.layer.accounts.counting.sums) is not None:
        sums.resume(summary.sums)
    parts.core.healing.purge.resume(summary.purge)
    parts.layer.upkeep.resume(summary.upkeep)
    parts.core.healing.coder.misplaced.resume(summary.misplaced)
    if chunks:
        parts.core.healing.chunk_dataset.digests.resume(summary.references)
        parts.core.healing.fragment_dataset.digests.resume(summary.fragments)
        parts.core.healing.garbage.resume(summary.garbage)


def _stamp(database: Path, sequence: int) -> tuple[object, ...]:
    status = database.stat()
    return FORMAT, Summary._fields, sequence, status.st_ino, status.st_size, status.st_ctime_ns


def _crc(body: bytes) -> bytes:
    return zlib.crc32(body).to_bytes(4, "big")
