"""After an operator's override of a lost majority, this peer merges what all survivors hold before it votes.

The override names the survivors and gives up the other members. A survivor may now own partitions of which it holds no
rows. A majority of such owners would answer "absent" for a row that another survivor holds. So:

OVERRIDE-1  Until a peer has merged a new generation, it answers no requests for rows (MSG-4). It only lets others copy.
OVERRIDE-2  A peer has merged when it has pulled every partition that it owns from every other member, each in this
    epoch. If a member is out of reach, the merge waits until the member is started, or is given up by another override.
OVERRIDE-3  Pulled rows are stored even if their ballots are below promises. Those promises were made to coordinators of
    an older generation. No member of this generation takes their accepts (MSG-1), and this peer does not vote yet.
OVERRIDE-4  A survivor deletes rows that it no longer owns only when all other members have merged. It may hold the only
    copies.
"""

from atoll.errors import AtollError
from peer.base.jobs.workers import Worker
from peer.replication.healing.fragmentsync import fellow_holders
from peer.replication.messages import FRAGMENTS, REGISTERS
from peer.replication.replica import Replica

BATCH = 128  # partitions pulled in one step


class OverrideMerge(Worker):
    """Merges the registers, lets the replica vote, and then fetches chunks from all other members, owners or not. Last it
    rebuilds the fragments of its seats that other holders know of; misplaced ones are left to the coders."""

    name = "recovery"
    uses_bandwidth = True
    every_s = 5.0

    def __init__(self, replica: Replica) -> None:
        super().__init__(replica.env)
        self._replica = replica
        self._tag = -1
        self._left: list[tuple[int, str, list[int]]] = []  # (dataset, member, partitions)
        self._since_s = self.env.now()
        self.detail = {"merged": 0, "unreadable": 0}

    def queue(self) -> int:
        """How many comparisons are left, each of one partition with one member."""
        return sum(len(partitions) for _, _, partitions in self._left)

    @property
    def unfinished(self) -> bool:
        """Whether this peer still has to pull rows or chunks from the other survivors."""
        return self._replica.recovering or bool(self._left)

    def oldest_s(self) -> float | None:
        return self.env.now() - self._since_s if self._left else None

    async def step(self) -> bool:
        """Pull a batch of partitions from one member. Once all registers are merged, let the replica vote. A new epoch
        restarts all pulls."""
        replica = self._replica
        if replica.epochs.current is None or not self.unfinished:
            return False
        if self._tag != replica.tag:
            self._plan()
        if replica.recovering and not any(dataset == REGISTERS for dataset, _, _ in self._left):
            await replica.recovered(replica.epoch.generation)
            replica.register_dataset.void_promises = False
            return True
        if not self._left:  # the new epoch leaves nothing to pull
            return False
        dataset, member, partitions = self._left[0]
        replica.register_dataset.void_promises = replica.recovering
        try:
            pulled = await replica.copies.pull(dataset, member, partitions)
        except AtollError:
            self._left.append(self._left.pop(0))  # try another member first
            raise
        self._left.remove((dataset, member, partitions))
        self.did(len(partitions), pulled.bytes)
        self.detail["merged"] += pulled.rows
        self.detail["unreadable"] += pulled.settled
        return True

    def _plan(self) -> None:
        replica = self._replica
        epoch = replica.epoch
        table = epoch.table
        owned = [p for p in range(1 << epoch.partition_power) if replica.me in table.owners(p)]
        others = [member.id for member in epoch.members if member.id != replica.me]
        seated = fellow_holders(epoch, replica.me, range(1 << epoch.partition_power))
        self._tag, self._since_s = replica.tag, self.env.now()
        self._left = [
            (dataset, member, todo[i : i + BATCH])
            for dataset in replica.copies.numbers  # registers first
            for member, todo in (seated if dataset == FRAGMENTS else dict.fromkeys(others, owned)).items()
            for i in range(0, len(todo), BATCH)
        ]
