"""Counts missing copies in the data directories of a cluster, without asking its peers, which may be running (`atoll
chaos`).

Every owner of a register must hold its newest accepted ballot, intact. Every owner of a chunk that is in use must hold
that chunk: a live row and, in a deep audit, bytes that match the chunk's name. A chunk is in use if it belongs to a
version of an object, to a part of an unfinished upload, or to a bucket's encryption key. Each missing copy is counted.
Under a code it is as good if every holder has its fragment; if neither form is complete, that with more members is counted.
"""

import sqlite3
from collections.abc import Iterable, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import assert_never

from atoll.errors import AtollError, Corrupt, NotFound
from peer.objects.encryption.bucketkeys import chunk_in
from peer.objects.keyrows import (
    KEY_TABLES,
    HeadRow,
    HistoryRow,
    KeyRow,
    PartRow,
    UnsettledRow,
    UploadRow,
    read_row,
)
from peer.objects.layout import named_in, names_in_head, names_in_manifest
from peer.replication import meta
from peer.replication.chunks.rows import LIVE, chunk_key, decode_chunk_row, split_names, tables_of
from peer.replication.fragments.names import fragment_name
from peer.replication.keys import OBJECT, SYSTEM, TABLES, partition_in
from peer.runtime.recovery.disks import Copies, Register, chunk_by_rows, read_chunk
from peer.storage.offline import OfflineRows, OfflineSegments
from ring.epoch import Epoch
from ring.hashing import partition_of

Lacking = tuple[str, bytes]
"""A missing copy: (id of the member that lacks it, or "" for a vacant seat; row key of the register, chunk or fragment)."""


@dataclass(slots=True)
class Audit:
    """The result of an audit. `objects` counts the current objects; `lacking` has the size in bytes of each missing
    copy, 0 for a chunk that no owner holds and for a register without an intact copy. Of the chunks in use that the
    ring's code applies to, `coded` have all their fragments, and `uncoded` are copies instead."""

    objects: int = 0
    lacking: dict[Lacking, int] = field(default_factory=dict)
    coded: int = 0
    uncoded: int = 0

    @property
    def bytes(self) -> int:
        """The size of all missing copies together."""
        return sum(self.lacking.values())


class _Member:
    """One data directory. Its peer may be running."""

    def __init__(self, path: Path) -> None:
        """Open the directory read-only, without a lock. Raises NotFound or Corrupt if it has no readable database."""
        self.rows = OfflineRows(path / "rows" / "atoll.db")
        self.segments = OfflineSegments(path / "segments")

    def meta(self, key: bytes) -> bytes:
        """The value of `key` in the table `meta`. Raises NotFound if it is missing, as before the peer has joined a
        ring, and Corrupt if it is damaged."""
        stored = self.rows.get("meta", key)
        if stored is None:
            raise NotFound("it has not joined yet")
        return meta.value_of(key, stored)

    def chunk(self, key: bytes, deep: bool) -> int | None:
        """The length in bytes of this member's chunk or fragment; None if it has no live one. `deep`: also read and
        verify the bytes, and return None if they are damaged."""
        row = self.rows.get(tables_of(key[2:]).chunks, key)
        if row is None:
            return None
        with suppress(AtollError, ValueError):
            state, extent = decode_chunk_row(key, row)
            if state == LIVE and (not deep or self.segments.read(extent, key[2:])):
                return extent.length
        return None

    def data(self, key: bytes) -> bytes | None:
        """The verified bytes of a chunk; None if this member does not hold them intact."""
        return read_chunk(self.rows, self.segments, key)


def heads_in(directory: Path) -> int:
    """The number of object heads in one data directory, including those of deleted objects. Its peer must be stopped."""
    with closing(sqlite3.connect(directory / "rows" / "atoll.db")) as database:
        wanted = "select count(*) from rows where substr(k, 1, 1) = ?"
        return int(database.execute(wanted, (bytes((OBJECT,)),)).fetchone()[0])


def audit(directories: Sequence[Path], deep: bool = False) -> Audit:
    """Find the copies of registers and chunks that are missing in these data directories, by the newest ring among
    them. In a joint epoch only the new owners count. An owner whose directory is not given, or cannot be read, lacks
    all its copies. Inline bytes are not checked.

    `deep`: also read and verify the chunks that are in use. Raises NotFound if no directory belongs to a member of a
    ring, and Corrupt for an intact row whose record cannot be decoded."""
    with ExitStack() as stack:
        members: dict[str, _Member] = {}
        epochs: list[Epoch] = []
        for path in directories:
            with suppress(NotFound, Corrupt):
                member = _Member(path)
                stack.callback(member.rows.close)
                members[member.meta(b"member").decode()] = member
                epochs.append(Epoch.decode(member.meta(b"epoch")))
        if not epochs:
            raise NotFound("none of these directories is a member's")
        return _Auditor(max(epochs, key=lambda epoch: epoch.order), members, deep).run()


class _Auditor:
    """One audit of a cluster in the ring `epoch`. `members` has the data directories by member id."""

    def __init__(self, epoch: Epoch, members: dict[str, _Member], deep: bool) -> None:
        """`deep`: also read and verify the bytes of the chunks that are in use."""
        self._epoch = epoch
        self._members = members
        self._copies = Copies({name: partial(one.rows.scan, "rows") for name, one in members.items()})
        self._deep = deep
        self._seen: set[bytes] = set()  # names of chunks already checked
        self._found = Audit()

    def run(self) -> Audit:
        """Compare the members' copies of all registers, check the chunks that are in use, and return what is missing."""
        for register in self._copies.registers(bytes((TABLES[0],)), bytes((TABLES[-1] + 1,))):
            self._compare(register)
            row, payload = register.row, register.payload
            if payload is not None and row[0] in KEY_TABLES:
                self._record(read_row(row, payload))
            elif payload is not None and row[0] == SYSTEM and (name := chunk_in(row, payload)):
                self._chunk(name)
        return self._found

    def _compare(self, register: Register[str]) -> None:
        """Record the owners that lack the newest ballot of a register; all of them if it has no intact copy."""
        row, newest = register
        size = next((len(row) + len(accepted.value) for accepted in newest.values()), 0)
        with suppress(IndexError):  # the key itself is damaged, and names no partition
            for owner in self._epoch.table.owners(partition_in(row)):
                if owner not in newest:
                    self._found.lacking[owner, row] = size

    def _record(self, found: KeyRow) -> None:
        """Check the chunks that a row uses, and count the key's current object."""
        match found:
            case HeadRow():
                if not found.head.is_marker:
                    self._found.objects += 1
                    self._chunks(named_in(found.head))
            case UnsettledRow():  # the chunks of the next version are checked with its row of history
                following = found.successor(self._copies.payloads)
                self._found.objects += following is not None and not following.head.is_marker
            case HistoryRow():
                if not found.is_overridden(self._copies.payloads):
                    self._chunks(named_in(found.head))
            case PartRow():
                self._chunks([names_in_head(found.record())])
            case UploadRow():
                pass
            case _:
                assert_never(found)

    def _chunks(self, named: list[tuple[bytes, int]]) -> None:
        """Check these chunks, and those that the manifests among them list, if the manifest can be read.
        `named`: groups (concatenated names, kind), where kind 0 means that they are no manifests."""
        for name, kind in [(name, kind) for names, kind in named for name in split_names(names)]:
            self._chunk(name)
            if kind:
                manifest = (
                    chunk_by_rows([one.data for one in self._members.values()], name, self._epoch) or b""
                )
                for inner in split_names(names_in_manifest(kind, manifest)):
                    self._chunk(inner)

    def _chunk(self, name: bytes) -> None:
        """Record the members that lack their part of a chunk. Does nothing for a chunk that was checked before."""
        if name in self._seen:
            return
        self._seen.add(name)
        partition, seats = partition_of(name, self._epoch.partition_power), self._epoch.seats
        # Copies first: the coder deletes them only when the fragments are complete.
        forms = [self._lengths((owner, name) for owner in self._epoch.table.owners(partition))]
        if seats is not None:
            holders = enumerate(seats.holders(partition))
            forms.append(
                self._lengths((one or "", fragment_name(seats.code.k, at, name)) for at, one in holders)
            )
            if all(forms[1].values()):
                self._found.coded += 1
            elif any(self._epoch.coded(length or 0) for length in forms[0].values()):
                self._found.uncoded += 1
        lengths = max(forms, key=lambda form: (all(form.values()), sum(map(bool, form.values()))))
        size = max(length or 0 for length in lengths.values())
        self._found.lacking |= {place: size for place, length in lengths.items() if length is None}

    def _lengths(self, places: Iterable[tuple[str, bytes]]) -> dict[Lacking, int | None]:
        """For each (member, name of a chunk or fragment): its length there, or None."""
        keys = [(member, chunk_key(name, self._epoch.partition_power)) for member, name in places]
        return {
            (member, key): self._members[member].chunk(key, self._deep) if member in self._members else None
            for member, key in keys
        }
