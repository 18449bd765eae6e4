"""The machines of simulated clusters, and the first epoch of their ring."""

from functools import lru_cache
from hashlib import blake2b

from ring.epoch import Epoch
from ring.levels import READS
from ring.members import Member
from ring.placement import place

PARTITION_POWER = 8
REPLICAS = 3


def member(index: int) -> Member:
    """The ring member for machine number `index`. It is the same in every run, so that tables of owners can be cached."""
    member_id = blake2b(b"peer %d" % index, digest_size=8).hexdigest()
    port = 7400 + 10 * index
    return Member(member_id, f"p{index}", "127.0.0.1", port + 2, port, port + 1, f"zone-{index}", 10**12)


@lru_cache(maxsize=64)
def founding_epoch(*members: Member, replicas: int = REPLICAS, power: int = PARTITION_POWER) -> Epoch:
    """The first epoch of a cluster of these members."""
    return Epoch(
        generation=0,
        number=1,
        kind="final",
        cluster_id="a7" * 16,
        members=members,
        replicas=replicas,
        partition_power=power,
        format_level=READS,
        chunk_bytes=4 << 20,
        table=place(None, members, replicas, power),
        previous=None,
        root_access_key="",
        root_secret_key="",
    )
