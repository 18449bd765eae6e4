"""Members and clusters for the tests of the ring, and checks of its tables."""

from collections import Counter
from collections.abc import Sequence
from typing import Any

from hypothesis import strategies as st

from ring.changes import with_code
from ring.code import Code
from ring.epoch import MACHINES_LEVEL, Epoch
from ring.levels import CODES_LEVEL
from ring.members import Member
from ring.placement import place, tolerated
from ring.shares import fair_shares, zone_bounds
from ring.table import Table

POWER = 8
"""256 partitions: the smallest number that a cluster can have, and enough to test every property."""


def member(number: int, *, zone: str | None = None, weight: int = 10**12, name: str | None = None) -> Member:
    """Member `number`, with an id that looks random and, by default, its own zone."""
    return Member(
        id=(number * 0x9E3779B97F4A7C15 % (1 << 64)).to_bytes(8, "big").hex(),
        name=name or f"peer-{number}",
        host="127.0.0.1",
        peer_port=7402,
        s3_port=7400,
        api_port=7401,
        zone=f"host-{number}" if zone is None else zone,
        weight=weight,
    )


def members(count: int, *, zones: int | None = None, weight: int = 10**12) -> list[Member]:
    """`count` equal members, assigned to `zones` zones in turn; None: a zone for each."""
    return [
        member(at, zone=None if zones is None else f"zone-{at % zones}", weight=weight)
        for at in range(1, count + 1)
    ]


TB = 10**12


def disks(machine: int, count: int) -> list[Member]:
    """The members m1-1, m1-2, ... of the machine m1, of 1 TB each."""
    zone = f"m{machine}"
    return [member(100 * machine + at, zone=zone, name=f"{zone}-{at}") for at in range(1, count + 1)]


def machines(*counts: int) -> list[Member]:
    """The members of the machines m1, m2, ..., which have so many disks."""
    return [one for machine, count in enumerate(counts, 1) for one in disks(machine, count)]


def ids(some: Sequence[Member]) -> list[str]:
    return [one.id for one in some]


WEIGHTS = {
    "equal": st.just(10**12),
    "uneven": st.integers(1, 8).map(lambda times: times * 10**12),
    "wild": st.integers(0, 48).map(lambda twelfths: int(10 ** (twelfths / 12) * 1000)),
}


@st.composite
def clusters(
    draw: st.DrawFn, *, least: int = 1, most: int = 12, kinds: Sequence[str] = ("equal", "uneven", "wild")
) -> list[Member]:
    """A cluster with random members. Their weights are of one kind, and their zones are random."""
    weights = WEIGHTS[draw(st.sampled_from(kinds))]
    zones = draw(st.sampled_from((1, 2, 3, 4, 5, 1000)))
    numbers = draw(st.lists(st.integers(1, 10**6), min_size=least, max_size=most, unique=True))
    return [
        member(number, zone=f"zone-{draw(st.integers(1, zones))}", weight=draw(weights)) for number in numbers
    ]


def loads_off(table: Table, cluster: Sequence[Member]) -> list[str]:
    """The members whose load differs from the fair share by more than 2 % and more than one partition; empty if balanced
    (RING-3)."""
    shares = fair_shares(cluster, table.replicas)
    off = []
    for one in cluster:
        fair, held = shares[one.id] * table.partitions, table.partitions_of(one.id)
        least, most = tolerated(fair)
        if not least <= held <= most:
            off.append(f"{one.name}: {held} of {float(fair):.2f}")
    return off


def zones_off(table: Table, cluster: Sequence[Member]) -> list[int]:
    """The partitions whose replicas are not spread over zones as SHARE-2 requires; empty if all are (RING-2)."""
    zone_of = {one.id: one.zone for one in cluster}
    bounds = zone_bounds(Counter(zone_of.values()), table.replicas)
    off = []
    for partition in range(table.partitions):
        counts = Counter(zone_of[owner] for owner in table.owners(partition))
        if not all(low <= counts[zone] <= high for zone, (low, high) in bounds.items()):
            off.append(partition)
    return off


PEERS = (
    Member("00112233445566aa", "peer-1", "10.0.0.1", 7402, 7400, 7401, "rack-a", 500 * 10**9),
    Member("ffeeddccbbaa9988", "peer-2", "peer2.example", 7412, 7410, 7411, "rack-b", 1 << 40),
)
BOTH = Table((PEERS[0].id, PEERS[1].id), 8, 3, ((0, 1), (1, 0)) * 128)


def epoch(**changes: Any) -> Epoch:
    """The final epoch of `YESTERDAY`, with some fields changed."""
    fields: dict[str, Any] = {
        "generation": 1,
        "number": 7,
        "kind": "final",
        "cluster_id": "0123456789abcdef" * 2,
        "members": PEERS,
        "replicas": 3,
        "partition_power": 8,
        "format_level": 1,
        "chunk_bytes": 4 << 20,
        "table": BOTH,
        "previous": None,
        "root_access_key": "ATOLLROOT",
        "root_secret_key": "secret",
    }
    return Epoch(**(fields | changes))


def ring_of(cluster: Sequence[Member], replicas: int = 3, **changes: Any) -> Epoch:
    """A final epoch with these members, balanced."""
    fields = {"members": tuple(cluster), "table": place(None, cluster, replicas, POWER), "replicas": replicas}
    return epoch(**(fields | {"format_level": MACHINES_LEVEL} | changes))


def coded_ring(cluster: Sequence[Member], code: str | None, replicas: int = 3, **changes: Any) -> Epoch:
    """`ring_of` at the level of codes, with this code."""
    plain = ring_of(cluster, replicas, **({"format_level": CODES_LEVEL} | changes))
    return plain if code is None else with_code(plain, Code.parse(code))
