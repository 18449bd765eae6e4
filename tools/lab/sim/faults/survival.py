"""Decides what the faults may destroy: never every copy of acknowledged data (P2).

Atoll promises to survive the loss of any minority of owners, and copies that are damaged one after the other while it
repairs them. So a machine may be lost for good, and a bit may be flipped, only if a good copy remains on another disk. This
is decided by the contents of the disks, whatever the peers believe.

With a code, any copy or set of fragments may be about to be deleted for the sake of another one. So each of them must stay
readable, and a chunk may lose no more than m of its places: one after an acknowledgement, m once it is whole.
"""

import random
from collections import Counter
from collections.abc import Collection, Iterable
from contextlib import suppress

from atoll.errors import Corrupt
from peer.objects.encryption.bucketkeys import KEYS_ID, KeyRecord, chunk_in
from peer.objects.heads import Head
from peer.objects.layout import named_in, names_in_manifest
from peer.replication.chunks.rows import BOTH, COPIES, FRAGMENTS, NAME_END, decode_reference, split_names
from peer.replication.fragments.names import COPY
from peer.replication.garbage.attempts import OPEN
from peer.replication.keys import HISTORY, OBJECT, SYSTEM, bucket_in
from peer.replication.value import decode_row, payload_of
from peer.storage.records import Extent
from ring.code import Code
from tools.lab.sim.cluster.damage import damaged_rows, fails
from tools.lab.sim.cluster.first_ring import REPLICAS
from tools.lab.sim.cluster.holdings import Held, good_records, holdings, places, readable, split_key
from tools.lab.sim.cluster.peers import Cluster, SimPeer
from tools.lab.sim.machine.disk import SimDisk, flipped

TRIES = 8
UNDER_WAY_S = 20.0
"""For so long after a machine has lost its rows, a coder may still rely on what that machine had confirmed."""


class Survival:
    """Examines the disks of all machines of a cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.rotten: set[str] = set()
        """Names of machines on which the row of a chunk was damaged. Only the next start finds the bytes that the row
        named."""
        self._rows_lost_s = -UNDER_WAY_S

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
        if not all(self._referenced(key, others) for key in peer.disk.tables["refs"]):
            return False
        return not self._needed({peer, *together})

    def admits(self, code: Code) -> bool:
        """Whether no chunk has more damaged copies and fragments than this code survives."""
        return all(_damaged(held) <= code.m for held in holdings(self._cluster.peers).values())

    def _needed(self, victims: Collection[SimPeer]) -> set[bytes]:
        """The chunks of which these machines must not lose what they hold, by the rules for codes."""
        newest = self._cluster.newest()
        if not self._cluster.coding or newest is None:
            return set()
        needed, losses = set(), REPLICAS - 1 if newest.code is None else newest.code.m
        just_lost = self._cluster.loop.time() < self._rows_lost_s + UNDER_WAY_S
        for (partition, name), held in holdings(dict.fromkeys((*self._others(None), *victims))).items():
            hit = [one for one in held if one.peer in victims and one.attempts]
            if not hit or all(one.form == COPY for one in held):
                continue
            placed, rest = places(newest, partition, True), [one for one in held if one.peer not in victims]
            moving = any((one.peer.id, one.form) not in placed for one in held)
            lost = (
                _damaged(rest)
                + sum((one.peer.id, one.form) in placed for one in hit)
                + (moving and just_lost)
            )
            # The automatic removal of a member or machine is a loss, too, and may come at any time.
            evicting = self._cluster.evict_after_s and any(one.form != COPY for one in hit)
            if (
                evicting
                or lost > losses
                or not all(self._stays(k, held, rest) for k in {one.form[0] for one in hit})
            ):
                needed.add(name)
        return needed

    def _stays(self, k: int, before: Collection[Held], after: Collection[Held]) -> bool:
        """Whether the fragments of this k still serve each reference that they serve now, or may serve for a put under
        way."""

        def serve(held: Collection[Held], attempt: bytes) -> bool:
            return readable(
                one.form for one in held if one.form[0] == k and one.good and one.attempts.get(attempt)
            )

        coordinators = [peer.replica.attempts for peer in self._cluster.peers if peer.replica is not None]
        return all(
            serve(after, attempt)
            or not (serve(before, attempt) or any(one.state(attempt) == OPEN for one in coordinators))
            for attempt in {attempt for one in before if one.form[0] == k for attempt in one.attempts}
        )

    def lose_rows(self, peer: SimPeer) -> None:
        """Delete all rows of copies, fragments and references from the disk of a stopped peer."""
        self._rows_lost_s = self._cluster.loop.time()
        for tables in BOTH:
            peer.destroyed.update(peer.disk.tables[tables.refs])
            peer.disk.tables[tables.chunks].clear()
            peer.disk.tables[tables.refs].clear()

    def last_copies(self, peer: SimPeer) -> int:
        """The number of chunks named by heads of which this machine has a good copy, and no others can restore. A
        peer with such chunks must not leave the ring by itself."""
        mine = _good_chunks(peer.disk)
        others = {key for other in self._others(peer) for key in _good_chunks(other.disk)}
        alone = {key[2:] for key in mine if key not in others}
        for (_, name), held in holdings(self._others(peer) if alone else ()).items():
            if readable(one.form for one in held if one.good):
                alone.discard(name)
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
            listed.update(key.name for key in bucket_keys(peer.disk))
            for key, extent in _good_chunks(peer.disk).items():
                if kind := named.get(key[2:], 0):
                    listed.update(split_names(names_in_manifest(kind, peer.disk.extents[extent])))
        return listed.union(named)

    def rot_chunk(self, peer: SimPeer, rng: random.Random) -> Extent | None:
        """Flip a bit in a chunk of this machine of which another member has a good copy, or in a fragment that can be
        spared. Returns its extent; None if there is none."""
        disk, held = peer.disk, {key for other in self._others(peer) for key in _good_chunks(other.disk)}
        records = {key: extent for key, extent in _good_chunks(disk).items() if key in held}
        records |= self._named_fragments(disk)
        needed = self._needed([peer])
        extents = [extent for key, extent in records.items() if split_key(key)[0] not in needed]
        if not extents:
            return None
        extent = extents[rng.randrange(len(extents))]
        disk.extents[extent] = flipped(disk.extents[extent], rng)
        return extent

    @staticmethod
    def _named_fragments(disk: SimDisk) -> dict[bytes, Extent]:
        """The good fragments that have references. Nothing is known of what the others may still be needed for."""
        named = {key[: FRAGMENTS.name_end] for key in disk.tables[FRAGMENTS.refs]}
        return {key: extent for key, extent in good_records(disk, FRAGMENTS).items() if key in named}

    def rot_row(self, peer: SimPeer, table: str, rng: random.Random) -> bytes | int | None:
        """Flip a bit in a random row of this table. A chunk or reference must have a good copy on another member. For
        registers and inline bytes, no other member may have a damaged register. Returns the row's key; None if no row
        may be damaged, or TRIES draws find none. A damaged row of a copy or fragment adds the machine to `rotten`."""
        rows, others = peer.disk.tables[table], self._others(peer)
        if not rows or (table in ("rows", "side") and any(damaged_rows(other.disk) for other in others)):
            return None
        tables = next((one for one in BOTH if table in (one.chunks, one.refs)), None)
        needed = self._needed([peer]) if tables else set()
        for _ in range(TRIES):
            key: bytes | int = rows.keys()[rng.randrange(len(rows))]
            if tables and isinstance(key, bytes) and split_key(key[: tables.name_end])[0] in needed:
                continue
            if not isinstance(key, bytes) or self._elsewhere(table, key, peer, others):
                rows[key] = flipped(rows[key], rng)
                if tables and table == tables.chunks:
                    self.rotten.add(peer.name)
                elif tables and isinstance(key, bytes):
                    peer.destroyed.add(key)
                return key
        return None

    def _elsewhere(self, table: str, key: bytes, peer: SimPeer, others: Iterable[SimPeer]) -> bool:
        """Whether one of `others` has a good copy of this reference or chunk. Always True for the table "rows", which
        the caller checks, as it does for fragments with references."""
        if table in (FRAGMENTS.chunks, FRAGMENTS.refs):
            return key[: FRAGMENTS.name_end] in self._named_fragments(peer.disk)
        if table == "refs":
            return self._referenced(key, others)
        return table == "rows" or any(key in _good_chunks(other.disk) for other in others)

    def _others(self, peer: SimPeer | None) -> list[SimPeer]:
        """The machines of the other members, running or not; empty if no running peer has an epoch. Non-members are
        left out, as their disks might never be read again."""
        return [other for other in self._cluster.members() if other is not peer and not other.removed]

    @staticmethod
    def _referenced(key: bytes, others: Iterable[SimPeer]) -> bool:
        """Whether another machine has a readable copy of this reference."""
        rows = (other.disk.tables["refs"].get(key) for other in others)
        return any(row is not None and not fails(decode_reference, key, row) for row in rows)


def named_attempts(peers: Iterable[SimPeer]) -> set[bytes]:
    """The attempts of the heads and old versions that at least two of these disks have. Only their chunks are repaired."""
    found: Counter[bytes] = Counter()
    for peer in peers:
        for key, row in peer.disk.tables["rows"].items():
            with suppress(Corrupt):
                if key[0] in (OBJECT, HISTORY) and (payload := payload_of(decode_row(key, row).value)):
                    found[Head.decode(payload).attempt] += 1
    return {attempt for attempt, count in found.items() if count > 1}


def bucket_keys(disk: SimDisk) -> list[KeyRecord]:
    """The encryption keys that the good rows of this disk name. Each is stored as a chunk."""
    found = []
    for key, row in disk.tables["rows"].items():
        if key[0] == SYSTEM and bucket_in(key) == KEYS_ID:
            with suppress(Corrupt):
                payload = payload_of(decode_row(key, row).value)
                if payload is not None and chunk_in(key, payload):
                    found.append(KeyRecord.decode(payload))
    return found


def _names_in(key: bytes, row: bytes) -> list[tuple[bytes, int]]:
    """The chunks that the head in this row names directly, as groups (concatenated names, kind). The kind is the head's
    if the chunks are manifests, otherwise 0. Empty for a tombstone, a damaged row or an unsettled head."""
    try:
        payload = payload_of(decode_row(key, row).value)
        return [] if payload is None else named_in(Head.decode(payload))
    except Corrupt:
        return []


def _good_chunks(disk: SimDisk) -> dict[bytes, Extent]:
    return good_records(disk, COPIES)


def _damaged(held: Iterable[Held]) -> int:
    return sum(not (one.good and all(one.attempts.values())) for one in held)
