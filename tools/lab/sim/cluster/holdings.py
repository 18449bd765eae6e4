"""Reads from simulated disks which registers, copies and fragments they hold, whatever their peers believe."""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import combinations
from typing import NamedTuple

from atoll.errors import Corrupt
from peer.replication.chunks.rows import (
    BOTH,
    LIVE,
    Tables,
    chunk_partition,
    decode_chunk_row,
    decode_reference,
)
from peer.replication.fragments.names import COPY
from peer.replication.keys import partition_in
from peer.replication.value import BALLOT_SLICE
from peer.storage.records import NAME_BYTES, Extent, unpack_trailer
from ring.epoch import Epoch
from tools.lab.sim.cluster.damage import fails
from tools.lab.sim.cluster.peers import Cluster, SimPeer
from tools.lab.sim.machine.disk import SimDisk

Form = tuple[int, int]
"""(k, index) of a fragment, or COPY."""


class Held(NamedTuple):
    """A copy or fragment on one machine."""

    peer: SimPeer
    form: Form
    good: bool
    """Whether its row and its bytes are intact."""
    attempts: Mapping[bytes, bool]
    """Its references, and whether their rows are intact."""


def split_key(key: bytes) -> tuple[bytes, Form]:
    """(chunk name, form) of the row key of a copy or fragment."""
    return key[-NAME_BYTES:], (key[2], key[3]) if len(key) > 2 + NAME_BYTES else COPY


def good_records(disk: SimDisk, tables: Tables) -> dict[bytes, Extent]:
    """Key -> extent of each copy or fragment whose row is intact and LIVE, and whose bytes are correct."""
    found = {}
    for key, row in disk.tables[tables.chunks].items():
        with suppress(Corrupt):
            state, extent = decode_chunk_row(key, row)
            if state == LIVE and extent in disk.extents and disk.name_in(extent) == key[2:]:
                found[key] = extent
    return found


def length_of(disk: SimDisk, extent: Extent) -> int:
    """The length of the chunk of which this extent has a good copy or fragment."""
    return unpack_trailer(disk.extents[extent]).length if extent in disk.sums else extent.length


def holdings(peers: Iterable[SimPeer]) -> dict[tuple[int, bytes], list[Held]]:
    """(partition, chunk name) -> all that these machines have rows of."""
    found = defaultdict(list)
    for peer in peers:
        for tables in BOTH:
            attempts: dict[bytes, dict[bytes, bool]] = {key: {} for key in peer.disk.tables[tables.chunks]}
            for key, row in peer.disk.tables[tables.refs].items():
                of_chunk = attempts.setdefault(key[: tables.name_end], {})
                of_chunk[key[tables.name_end :]] = not fails(decode_reference, key, row)
            good = good_records(peer.disk, tables)
            for key, of_chunk in attempts.items():
                name, form = split_key(key)
                found[chunk_partition(key), name].append(Held(peer, form, key in good, of_chunk))
    return found


def rows_apart(
    cluster: Cluster, peers: Iterable[SimPeer], compared: Collection[str]
) -> Iterator[tuple[int, str]]:
    """(partition, what is wrong) for each of `peers` that holds registers which it does not own, and for each partition
    whose owners hold different keys or ballots. Only owners in `compared` count."""
    held: dict[int, dict[str, list[tuple[bytes, bytes]]]] = {}
    for peer in peers:
        for key, row in peer.disk.tables["rows"].items():
            held.setdefault(partition_in(key), {}).setdefault(peer.id, []).append((key, row[BALLOT_SLICE]))
    table = cluster.epoch.table
    for at, holders in sorted(held.items()):
        owners = table.owners(at)
        for holder in sorted(holders.keys() - owners):
            yield at, f"{cluster.names[holder]} holds rows of partition {at}, which it does not own"
        if len({tuple(holders.get(owner, ())) for owner in owners if owner in compared}) > 1:
            yield at, f"the owners of partition {at} hold different rows"


def places(epoch: Epoch, partition: int, coded: bool) -> set[tuple[str | None, Form]]:
    """Who is to hold which form of a chunk of this partition. None stands for a vacant seat."""
    if coded and epoch.seats is not None:
        return {(one, (epoch.seats.code.k, at)) for at, one in enumerate(epoch.seats.holders(partition))}
    return {(owner, COPY) for owner in epoch.table.owners(partition)}


def readable(forms: Iterable[Form]) -> bool:
    """Whether these restore the chunk."""
    return any(count >= k for k, count in Counter(k for k, _ in set(forms)).items())


def survives(held: Collection[tuple[str, Form]], losses: int) -> bool:
    """Whether a chunk stays readable if any `losses` places are lost. `held` has pairs (place, form)."""
    where = sorted({place for place, _ in held})
    return all(
        readable(form for place, form in held if place not in gone)
        for gone in combinations(where, min(losses, len(where)))
    )
