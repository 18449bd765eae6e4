"""Parts of a peer on their own, with stand-ins for what a whole peer passes to them."""

from collections.abc import Callable
from typing import Any

from peer.base.jobs.bandwidth import Bandwidth
from peer.base.jobs.throttle import Throttle
from peer.objects.encryption.masters import missing_master
from peer.objects.store import Objects
from peer.replication.env import Env
from peer.replication.garbage.attempt_state import Naming
from peer.replication.healing.chunksync import ChunkDataset
from peer.replication.healing.storage import Storage
from peer.replication.replica import Replica
from tools.lab.sim.machine.stand_ins import checks_by_gossip


def bare_objects(replica: Replica, *arguments: Any, **options: Any) -> Objects:
    """Without status, and by default without quotas."""
    options = {"quotas": None, "founding": False, **options}
    return Objects(replica, *arguments, checks=checks_by_gossip(replica), **options)


def bare_storage(*arguments: Any, **options: Any) -> Storage:
    """By default its chunks are counted, and hold no bytes."""
    return Storage(*arguments, **{"held_bytes": lambda: 0, "counted": lambda: True, **options})


def bare_dataset(*arguments: Any) -> ChunkDataset:
    """Without a coder, and with cached rows."""
    return ChunkDataset(*arguments, are_coded=None, rows_are_cold=lambda: False, on_many=lambda: None)


def bare_naming(attempt_in: Callable[[bytes, bytes], bytes]) -> Naming:
    """For records that never move, and whose manifests are plain lists of names."""
    return Naming(
        attempt_in,
        elsewhere=lambda back, attempt: (),
        names_in=lambda kind, manifest: manifest,
        first_row=lambda back: back,
        first_chunk=lambda row, payload: None,
    )


def bare_throttle(env: Env, **options: Any) -> Throttle:
    """By default that of an idle peer with a fast disk, which has no remote members."""
    bandwidth = Bandwidth(env, lambda member: False, None)
    return Throttle(env, bandwidth, **{"busy": lambda: False, "disk_waits": lambda: False, **options})


async def always_healthy(check: str, maintenance: bool) -> int:
    """For `S3Context.health`."""
    return 200


async def no_master(objects: Objects, bucket: str) -> None:
    """For `S3Context.encrypt`."""
    raise missing_master()
