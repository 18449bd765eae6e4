"""Stand-ins for the parts of a real peer that a simulated one lacks. Each is passed by name where the product needs it."""

from peer.objects.store import ClusterChecks
from peer.replication.replica import LocalMachine, Replica
from ring.epoch import Epoch


class NoRootSeal:
    """There is no cluster key, so the root secret stays plain."""

    def seal_root(self, epoch: Epoch) -> Epoch:
        return epoch

    open_root = seal_root


async def _never_waking(spin: bool) -> bool:
    return False


LONE_MACHINE = LocalMachine(
    is_disk_waking=_never_waking, disk_waits=lambda: False, siblings=tuple, booked_s=None
)
"""A machine with one peer, whose disk is fast and never sleeps."""


def checks_by_gossip(replica: Replica) -> ClusterChecks:
    """There is no status to poll, so every member that is believed alive counts as answering."""

    async def all_answer() -> bool:
        return all(replica.may_be_alive(member.id) for member in replica.epoch.everybody)

    async def find_obstacle(master: str) -> str:
        return "the other peers cannot be asked for their master keys"

    return ClusterChecks(all_answer, find_obstacle)
