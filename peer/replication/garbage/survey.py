"""Finds out whether any register in the cluster has changed, from the digests that the owners keep in memory."""

from __future__ import annotations

from blake3 import blake3

from peer.replication import messages
from peer.replication.copying.reconcile import ASK_S, PARTITIONS_MOST
from peer.replication.env import Cluster, Env
from peer.replication.messages import REGISTERS
from peer.replication.quorum import Round


async def survey(env: Env, cluster: Cluster) -> bytes | None:
    """A hash of the epoch, and of what each living owner holds of its registers. None if the ring is changing, or a
    member that may be alive does not answer."""
    epoch, tag = cluster.epoch, cluster.tag
    if epoch.previous is not None:
        return None
    owned: dict[str, list[int]] = {}
    for partition, owners in enumerate(epoch.table.all_owners):
        for owner in owners:
            owned.setdefault(owner, []).append(partition)
    found = blake3(tag.to_bytes(16, "big"))
    for member in filter(cluster.may_be_alive, sorted(owned)):
        found.update(member.encode())
        for at in range(0, len(owned[member]), PARTITIONS_MOST):
            message = messages.CopyDigests(tag, REGISTERS, owned[member][at : at + PARTITIONS_MOST])
            one = Round(env, cluster.send, message, 1, ASK_S)
            if not await one.start([member]):
                return None
            found.update(b"".join(one.reply.items))
    return found.digest(16)
