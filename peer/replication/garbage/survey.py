"""Finds out whether any register in the cluster has changed, from the digests that the owners keep in memory."""

from __future__ import annotations

from blake3 import blake3

from peer.replication import messages
from peer.replication.copying.reconcile import ASK_S, PARTITIONS_MOST
from peer.replication.env import Cluster, Env
from peer.replication.messages import REGISTERS
from peer.replication.quorum import Round


async def survey(env: Env, cluster: Cluster) -> bytes | None:
    """A hash of the epoch, and of each live owner's register digests. None if the ring is changing, or a
    member that may be alive does not answer."""
    epoch, tag = cluster.epoch, cluster.tag
    if epoch.previous is not None:
        return None
    owned: dict[str, list[int]] = {}
    for partition, owners in enumerate(epoch.table.all_owners):
        for owner in owners:
            owned.setdefault(owner, []).append(partition)
    hasher = blake3(tag.to_bytes(16, "big"))
    for member in filter(cluster.may_be_alive, sorted(owned)):
        hasher.update(member.encode())
        for i in range(0, len(owned[member]), PARTITIONS_MOST):
            message = messages.CopyDigests(tag, REGISTERS, owned[member][i : i + PARTITIONS_MOST])
            request = Round(env, cluster.send, message, 1, ASK_S)
            if not await request.start([member]):
                return None
            hasher.update(b"".join(request.reply.items))
    return hasher.digest(16)
