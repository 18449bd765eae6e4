"""What a cluster reports while two disks join three, on machines so busy that no peer has caught up."""

from base64 import b64encode
from random import Random
from typing import Any

from tests.support.terminal.canned import cluster, node

NAMES = ("nas-1-disk1", "nas-1-disk2", "nas-1-disk3", "nas-2-disk1", "nas-2-disk2")


def busy_join() -> tuple[dict[str, Any], dict[str, Any]]:
    """The cluster and its ring. A quarter of the partitions have moved."""
    nodes = [
        node(number, whole=False, flags=[] if number % 2 else ["blocked"]) | {"name": name}
        for number, name in enumerate(NAMES, 1)
    ]
    owners = [[3 + part % 2, part % 3, (part + 1) % 3] for part in range(4096)]
    Random(1).shuffle(owners)
    epoch = {"generation": 1, "number": 4, "kind": "joint"}
    ring = {
        "epoch": epoch,
        "replicas": 3,
        "members": [{"id": one["id"], "name": one["name"]} for one in nodes],
        "owners": owners,
        "before": [[0, 1, 2]] * 4096,
        "pending": b64encode(bytes(128) + b"\xff" * 384).decode(),
    }
    partitions = {"total": 4096, "full": 0, "degraded": 4096, "unavailable": 0}
    return cluster(nodes=nodes, epoch=epoch, partitions=partitions), ring
