"""Checks the final state: the disks hold exactly what the heads name, in the form and places that the epoch asks for."""

from collections.abc import Mapping

from blake3 import blake3

from atoll.errors import AtollError
from peer.base.erasure import combine
from peer.objects.heads import KEPT, Head, Unsettled, decode_head
from peer.objects.layout import named_in, names_in_manifest
from peer.objects.multipart.parts import PartRecord
from peer.objects.references import rows_naming
from peer.objects.versions.history import copy_of
from peer.objects.weights import weigh
from peer.replication import messages
from peer.replication.chunks.rows import (
    BOTH,
    FRAGMENTS,
    LIVE,
    chunk_key,
    chunk_partition,
    copy_key,
    decode_chunk_row,
    split_names,
)
from peer.replication.copying.digests import LEAVES, entry_of, leaf_of
from peer.replication.keys import HISTORY, OBJECT, PART, PREFIX_BYTES, bucket_in, partition_in, unescaped
from peer.replication.registers.sums import Totals
from peer.replication.value import BALLOT_SLICE, decode_row, is_tombstone, payload_of
from peer.storage.records import TRAILER_BYTES, unpack_trailer
from ring.epoch import Epoch
from tools.lab.sim.cluster.damage import damaged
from tools.lab.sim.cluster.holdings import Form, good_records, length_of, places, rows_apart, split_key
from tools.lab.sim.cluster.peers import Cluster, SimPeer
from tools.lab.sim.faults.survival import bucket_keys
from tools.lab.sim.objects.whole_peer import Store

BUCKET = "bucket"
Wanted = dict[bytes, set[bytes]]
"""Chunk -> attempts of the versions that name it."""


class Ending:
    """Compares the disks of a world's machines with what their heads and histories say, and with each other."""

    def __init__(self, cluster: Cluster, stores: Mapping[str, Store]) -> None:
        """`stores` maps a machine's name to the Store of its latest process."""
        self._cluster, self._stores = cluster, stores

    async def differences(self) -> list[str]:
        """What has not reached its final state yet; empty if everything has. The checks run in stages, and only the
        first stage that fails is reported."""
        newest = self._cluster.newest()
        if newest is None or newest.kind != "final" or newest.unsettled:
            return ["the ring is changing"]
        members = self._cluster.members()
        for peer in members:
            if peer.replica is None or peer.replica.epochs.current != newest or not peer.serving:
                return [f"{peer.name} is not in epoch {newest.number}"]
        broken = [(peer.name, count) for peer in self._cluster.peers if (count := damaged(peer.disk))]
        wrong = [f"{name} has {count} damaged rows or chunks" for name, count in broken]
        apart = rows_apart(self._cluster, self._cluster.peers, newest.table.member_ids)
        if wrong := wrong or [what for _, what in apart] or self._unfinished():
            return wrong
        store, wanted = self._stores[members[0].name], Wanted()
        try:
            for head in self._heads().values():
                for name in await self._names(store, head):
                    wanted.setdefault(name, set()).add(head.attempt)
        except AtollError as error:
            return [f"a manifest cannot be read: {error}"]
        for key in (key for peer in members for key in bucket_keys(peer.disk)):
            wanted.setdefault(key.name, set()).add(key.attempt)
        placed = self._placed(newest, wanted)
        for peer in self._cluster.peers:
            wrong += self._chunks(peer, placed, wanted) + self._left(peer, self._stores[peer.name])
        wrong = wrong or self._decoded()
        return wrong or self._digests(members) or self._sums(members) or await self._usage(store)

    # --- objects and their versions

    def _payloads(self) -> dict[bytes, bytes]:
        """Row key -> payload, for the rows of heads, histories and parts. Tombstones are left out. Reads the members'
        disks, so the result is valid only once the owners agree. Raises Corrupt for a damaged row."""
        found = {}
        for peer in self._cluster.members():
            for key, row in peer.disk.tables["rows"].items():
                payload = (
                    payload_of(decode_row(key, row).value) if key[0] in (OBJECT, HISTORY, PART) else None
                )
                if payload is not None:
                    found[key] = payload
        return found

    def _heads(self) -> dict[bytes, Head]:
        """Row key -> head, for the rows of heads, histories and parts. For a part, a head is built from its record.
        Raises Corrupt for a damaged row or an unsettled head."""
        return {key: _head_in(key, payload) for key, payload in self._payloads().items()}

    def _unfinished(self) -> list[str]:
        """A message for each head whose change is incomplete: it is unsettled, holds a delete marker, or disagrees with
        its history."""
        payloads = self._payloads()
        wrong = []
        for key, payload in payloads.items():
            if key[0] != OBJECT:
                continue
            head = decode_head(payload)
            if isinstance(head, Unsettled):
                wrong.append(f"a head is unsettled: {head}")
            elif head.is_marker:
                wrong.append("a delete marker lies in a head")
            else:
                own, null = (payloads.get(row) for row in rows_naming(key, head.attempt))
                copy = copy_of(head)
                if head.is_null and null not in (None, copy):
                    wrong.append("a null version lies in history beside one in the head")
                if head.flags & KEPT and (null if head.is_null else own) != copy:
                    wrong.append(f"history lacks a version that the head calls kept: {head}")
        return wrong

    async def standing(self, bucket: str) -> dict[str, list[Head]]:
        """The versions and delete markers of each key of a bucket, oldest first. Reads the members' disks, so the
        result is valid only once the owners agree. Raises Corrupt for a damaged row or an unsettled head."""
        store = self._stores[self._cluster.members()[0].name]
        known = await store.objects.buckets.find(bucket, cached=True)
        found: dict[str, dict[bytes, Head]] = {}
        for row, head in sorted(self._heads().items(), reverse=True):  # the head hides its own row of history
            if row[0] != PART and bucket_in(row) == known.id:
                column = row[PREFIX_BYTES:]
                key = column if row[0] == OBJECT else unescaped(column)[0]
                found.setdefault(key.decode(), {})[head.place] = head
        return {key: [versions[place] for place in sorted(versions)] for key, versions in found.items()}

    # --- what lies on the disks

    def _placed(self, newest: Epoch, wanted: Wanted) -> dict[str | None, set[tuple[bytes, Form]]]:
        """Member -> the copies and fragments that it is to hold."""
        lengths = {
            split_key(key)[0]: length_of(peer.disk, extent)
            for peer in self._cluster.peers
            for tables in BOTH
            for key, extent in good_records(peer.disk, tables).items()
        }
        placed: dict[str | None, set[tuple[bytes, Form]]] = {}
        for name in wanted:
            partition = chunk_partition(chunk_key(name, newest.partition_power))
            for member, form in places(newest, partition, newest.coded(lengths.get(name, 0))):
                placed.setdefault(member, set()).add((name, form))
        return placed

    @staticmethod
    def _chunks(
        peer: SimPeer, placed: Mapping[str | None, set[tuple[bytes, Form]]], wanted: Wanted
    ) -> list[str]:
        """How the peer's copies, fragments, references and extents differ from its share; empty if nothing is missing or
        left over."""
        wrong, disk, mine = [], peer.disk, placed.get(peer.id, set())
        held = {
            split_key(key): decode_chunk_row(key, row)
            for one in BOTH
            for key, row in disk.tables[one.chunks].items()
        }
        references = {
            (split_key(key[: one.name_end]), key[one.name_end :])
            for one in BOTH
            for key in disk.tables[one.refs]
        }
        expected = {(record, attempt) for record in mine for attempt in wanted[record[0]]}
        for what, ours, right in (("chunks", set(held), mine), ("references", references, expected)):
            if ours != right:
                wrong.append(
                    f"{peer.name} has {len(ours - right)} {what} too many, lacks {len(right - ours)}"
                )
        if any(state != LIVE for state, _ in held.values()):
            wrong.append(f"{peer.name} has chunks without bytes")
        stray = len(peer.disk.extents) - len(held)
        if stray:
            wrong.append(f"{peer.name} has {stray} extents that no row names")
        return wrong

    def _decoded(self) -> list[str]:
        """A message for each chunk whose last k fragments, which include all parity, do not restore it. Every fragment
        must be in its seat."""
        payloads: dict[bytes, dict[int, bytes]] = {}
        for peer in self._cluster.peers:
            for key, extent in good_records(peer.disk, FRAGMENTS).items():
                name, (_, index) = split_key(key)
                payloads.setdefault(name, {})[index] = peer.disk.extents[extent]
        wrong = []
        for name, of_chunk in payloads.items():
            _, k, _, length = unpack_trailer(of_chunk[0])
            have = {at: memoryview(of_chunk[at][:-TRAILER_BYTES]) for at in sorted(of_chunk)[-k:]}
            want = {
                at: memoryview(bytearray(len(of_chunk[0]) - TRAILER_BYTES))
                for at in range(k)
                if at not in have
            }
            combine(k, have, want)
            if blake3(b"".join((have | want)[at] for at in range(k))[:length]).digest() != name:
                wrong.append(f"the parity of chunk {name.hex()[:8]} is wrong")
        return wrong

    @staticmethod
    def _left(peer: SimPeer, store: Store) -> list[str]:
        """One message each if tombstones, hints or lost buffers are left on the peer."""
        tables = peer.disk.tables
        stones = sum(is_tombstone(decode_row(key, row).value) for key, row in tables["rows"].items())
        dropped = sum(pool.dropped for pool in store.pools) if peer.env is not None else 0
        found = ((stones, "tombstones"), (len(tables["hints"]), "hints"), (dropped, "dropped leases"))
        return [f"{peer.name} has {count} {what}" for count, what in found if count]

    def _digests(self, members: list[SimPeer]) -> list[str]:
        """A message for each partition digest of a member that does not match its disk. Digests that are not computed
        yet are skipped."""
        wrong = []
        for peer in members:
            rows = ((key, row[BALLOT_SLICE]) for key, row in peer.disk.tables["rows"].items())
            references = ((key, b"") for key in peer.disk.tables["refs"])
            seated = (
                (copy_key(key, FRAGMENTS), b"")
                for key in peer.disk.tables[FRAGMENTS.refs]  # no misplaced one is left by now
            )
            for side, found in (
                (messages.REGISTERS, rows),
                (messages.CHUNKS, references),
                (messages.FRAGMENTS, seated),
            ):
                digests, leaves = peer.live_replica.copies.dataset(side).digests, dict[int, list[int]]()
                for key, version in found:
                    partition = partition_in(key) if side == messages.REGISTERS else chunk_partition(key)
                    leaves.setdefault(partition, [0] * LEAVES)[leaf_of(key)] ^= entry_of(key, version)
                wrong += [
                    f"{peer.name} has a wrong digest of partition {partition}, side {side}"
                    for partition in range(1 << peer.live_replica.epoch.partition_power)
                    if digests.ready(partition)
                    and digests.leaves(partition) != _encoded(leaves.get(partition, [0] * LEAVES))
                ]
        return wrong

    def _sums(self, members: list[SimPeer]) -> list[str]:
        """A message for each member that has not finished counting its usage, and for each partition whose count
        differs from the member's rows (SUM-1)."""
        wrong = []
        for peer in members:
            sums = self._stores[peer.name].layer.accounts.counting.sums
            if sums is None or sums.todo:
                wrong.append(f"{peer.name} has not counted its rows")
                continue
            found = weighed(peer.disk.tables["rows"])
            partitions = range(1 << peer.live_replica.epoch.partition_power)
            wrong += [
                f"{peer.name} has counted {sums.held(partition)} in partition {partition}, not {found.get(partition)}"
                for partition in partitions
                if sums.held(partition) != found.get(partition, {})
            ]
        return wrong

    async def _usage(self, store: Store) -> list[str]:
        """Compare the buckets' usage, as `store` reports it, with the sum of the versions and parts on the disks.
        Returns one message if it differs, is incomplete or cannot be read; otherwise none. Buckets without objects or
        parts on the disks are skipped."""
        expected: dict[bytes, dict[tuple[bytes, bytes], tuple[int, int]]] = {}
        for row, head in self._heads().items():
            key = row[PREFIX_BYTES:] if row[0] == OBJECT else unescaped(row[PREFIX_BYTES:])[0]
            if not head.is_marker:
                expected.setdefault(bucket_in(row), {})[key, head.place] = head.size, int(row[0] != PART)
        try:
            found, complete = await store.layer.accounts.usage.of(list(expected))
        except AtollError as error:
            return [f"the usage cannot be told: {error}"]
        right = [
            (sum(size for size, _ in held.values()), sum(items for _, items in held.values()))
            for held in expected.values()
        ]
        return (
            [] if complete and found == right else [f"the usage is told as {found}, {complete}, not {right}"]
        )

    @staticmethod
    async def _names(store: Store, head: Head) -> list[bytes]:
        """The names of all chunks of an object, manifests included. Raises AtollError if a manifest cannot be read."""
        found = []
        for names, kind in named_in(head):
            for name in split_names(names):
                listed = names_in_manifest(kind, await store.chunks.load(name)) if kind else b""
                found += [name, *split_names(listed)]
        return found


def _head_in(key: bytes, payload: bytes) -> Head:
    """The head that a row contains. For a part of an upload it is made from the part's record. Raises Corrupt for an
    unsettled head."""
    if key[0] != PART:
        return Head.decode(payload)
    part = PartRecord.decode(payload)
    return Head(part.size, part.etag, part.modified_us, "", None, part.attempt, part.kind, part.names)


def weighed(rows: Mapping[bytes, bytes]) -> dict[int, Totals]:
    """The usage of stored rows: partition -> label -> [bytes, items]. Raises Corrupt for a damaged row."""
    found: dict[int, Totals] = {}
    for key, row in rows.items():
        weight = weigh(key, decode_row(key, row).value)
        while weight is not None and (weight.size or weight.items):
            for label in weight.labels:
                total = found.setdefault(partition_in(key), {}).setdefault(label, [0, 0])
                total[0] += weight.size
                total[1] += weight.items
            weight = weight.also
    return found


def _encoded(leaves: list[int]) -> bytes:
    """The leaves concatenated, each as 8 bytes in big-endian order."""
    return b"".join(leaf.to_bytes(8, "big") for leaf in leaves)
