"""Decides what the faults may destroy: never every copy of acknowledged data (P2).

Atoll promises to survive the loss of any minority of owners, and copies that are damaged one after the other while it
repairs them. So a machine may be lost for good, and a bit may be flipped, only if a good copy remains on another disk. This
is decided by the contents of the disks, whatever the peers believe.
"""

from __future__ import annotations

import random
from collections.abc import Collection, Iterable

from blake3 import blake3

from peer.errors import Corrupt
from peer.objects.heads import Head
from peer.objects.layout import named_in, names_in_manifest
from peer.replication.chunks.rows import LIVE, NAME_END, decode_chunk_row, decode_reference, split_names
from peer.replication.keys import HISTORY, OBJECT
from peer.replication.value import decode_row, payload_of
from peer.storage.records import Extent
from tools.sim.cluster import Cluster, SimPeer
from tools.sim.damage import damaged_rows
from tools.sim.disk import SimDisk

TRIES = 8


class Survival:
    """Examines the disks of all machines of a cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.rotten: set[str] = set()
        """Names of machines on which the row of a chunk was damaged. Only the next start finds the bytes that the row
        named."""

    def without(self, peer: SimPeer, together: Collection[SimPeer] = ()) -> bool:
        """Whether the cluster would survive the loss of this machine's disk. Each of its references and referenced
        chunks needs a good copy on a member that is not lost `together` with it. None of those may have a damaged
        register."""
        others = [other for other in self._others(peer) if other not in together]
        if any(damaged_rows(other.disk) for other in others):
            return False
        named = {key[:NAME_END] for one in (peer, *others) for key in one.disk.tables["refs"]}
        held = {key for other in others for key in _good_chunks(other.disk)}
        if any(key in named and key not in held for key in peer.disk.tables["chunks"]):
            return False
        return all(self._referenced(key, others) for key in peer.disk.tables["refs"])

    def last_copies(self, peer: SimPeer) -> int:
        """The number of chunks named by heads of which this machine has a good copy, and no other member has one. A
        peer with such chunks must not leave the ring by itself."""
        mine = _good_chunks(peer.disk)
        others = {key for other in self._others(peer) for key in _good_chunks(other.disk)}
        alone = {key[2:] for key in mine if key not in others}
        return len(alone & self._named()) if alone else 0

    def _named(self) -> set[bytes]:
        """Every chunk that a head or an old version on some disk names, including manifests and the chunks that their
        good copies list. Parts of unfinished uploads do not count."""
        named: dict[bytes, int] = {}  # name -> the kind of its head if it is a manifest, else 0
        for peer in self._cluster.peers:
            for key, row in peer.disk.tables["rows"].items():
                if key[0] in (OBJECT, HISTORY):
                    for names, kind in _names_in(key, row):
                        named.update(dict.fromkeys(split_names(names), kind))
        listed: set[bytes] = set()
        for peer in self._cluster.peers:
            for key, extent in _good_chunks(peer.disk).items():
                if kind := named.get(key[2:], 0):
                    listed.update(split_names(names_in_manifest(kind, peer.disk.extents[extent])))
        return listed.union(named)

    def rot_chunk(self, peer: SimPeer, rng: random.Random) -> Extent | None:
        """Flip a bit in a chunk of this machine of which another member has a good copy. Returns its extent; None if
        there is no such chunk."""
        disk, held = peer.disk, {key for other in self._others(peer) for key in _good_chunks(other.disk)}
        extents = [extent for key, extent in _good_chunks(disk).items() if key in held]
        if not extents:
            return None
        extent = extents[rng.randrange(len(extents))]
        data = bytearray(disk.extents[extent])
        data[rng.randrange(len(data))] ^= 1 << rng.randrange(8)
        disk.extents[extent] = bytes(data)
        return extent

    def rot_row(self, peer: SimPeer, table: str, rng: random.Random) -> bytes | int | None:
        """Flip a bit in a random row of this table. A chunk or reference must have a good copy on another member. For
        registers and inline bytes, no other member may have a damaged register. Returns the row's key; None if no row
        may be damaged, or TRIES draws find none. Damage in "chunks" adds the machine to `rotten`."""
        rows, others = peer.disk.tables[table], self._others(peer)
        if not rows or (table in ("rows", "side") and any(damaged_rows(other.disk) for other in others)):
            return None
        for _ in range(TRIES):
            key: bytes | int = rows.keys()[rng.randrange(len(rows))]
            if not isinstance(key, bytes) or self._elsewhere(table, key, others):
                value = bytearray(rows[key])
                value[rng.randrange(len(value))] ^= 1 << rng.randrange(8)
                rows[key] = bytes(value)
                if table == "chunks":
                    self.rotten.add(peer.name)
                return key
        return None

    def _elsewhere(self, table: str, key: bytes, others: Iterable[SimPeer]) -> bool:
        """Whether one of `others` has a good copy of this reference or chunk. Always True for the table "rows", which
        the caller checks."""
        if table == "refs":
            return self._referenced(key, others)
        return table == "rows" or any(key in _good_chunks(other.disk) for other in others)

    def _others(self, peer: SimPeer) -> list[SimPeer]:
        """The machines of the other members, running or not; empty if no running peer has an epoch. Non-members are
        left out, as their disks might never be read again."""
        newest = self._cluster.newest()
        return [
            other
            for other in self._cluster.peers
            if other is not peer
            and not other.removed
            and newest is not None
            and newest.member(other.id) is not None
        ]

    @staticmethod
    def _referenced(key: bytes, others: Iterable[SimPeer]) -> bool:
        """Whether another machine has a readable copy of this reference."""
        for other in others:
            row = other.disk.tables["refs"].get(key)
            try:
                if row is not None and decode_reference(key, row) is not None:
                    return True
            except Corrupt:
                continue
        return False


def _names_in(key: bytes, row: bytes) -> list[tuple[bytes, int]]:
    """The chunks that the head in this row names directly, as groups (concatenated names, kind). The kind is the head's
    if the chunks are manifests, otherwise 0. Empty for a tombstone, a damaged row or an unsettled head."""
    try:
        payload = payload_of(decode_row(key, row).value)
        return [] if payload is None else named_in(Head.decode(payload))
    except Corrupt:
        return []


def _good_chunks(disk: SimDisk) -> dict[bytes, Extent]:
    """Key -> extent of each chunk on this disk whose row is intact and LIVE, and whose bytes are correct."""
    found = {}
    for key, row in disk.tables["chunks"].items():
        try:
            state, extent = decode_chunk_row(key, row)
        except Corrupt:
            continue
        if state == LIVE and extent in disk.extents and blake3(disk.extents[extent]).digest() == key[2:]:
            found[key] = extent
    return found
