"""A cluster of gossip state machines on virtual time, for the experiments of `tools/lab/sim/gossip/experiments.py`.

The same seed repeats a run exactly. The network and the machines are simulated by `tools/lab/sim/gossip/air.py`.
"""

import random
from dataclasses import dataclass, field, fields
from typing import Final

from gossip.config import Config
from gossip.host import Stats
from gossip.keyring import Keyring
from gossip.members import Member
from gossip.messages import DEAD, SUSPECT
from gossip.record import Record, encode_record
from gossip.swim import Swim
from tools.lab.sim.gossip.air import Air, Node, address_of

CLUSTER: Final = "5e" * 16
KEY: Final = bytes(range(32))


@dataclass(slots=True)
class Sightings:
    """When the crashed member was first suspected, and when each survivor learned of its death, in seconds of virtual
    time."""

    suspected: float | None = None
    deaths: dict[int, float] = field(default_factory=dict)


class World(Air):
    """`size` members that know each other from the start.

    `encrypted`: seal every datagram as the runtime does. Otherwise only the size of the seal is counted.
    `disks`: so many members in a row share a host.
    """

    def __init__(
        self,
        size: int,
        loss: float,
        seed: int,
        config: Config | None = None,
        *,
        encrypted: bool = False,
        drain_first: bool = True,
        disks: int = 1,
    ) -> None:
        """Create and start the members at virtual time 0. `loss`: the share of packets that are lost."""
        super().__init__(loss, random.Random(seed), drain_first=drain_first)
        self.config = config or Config()
        self.disks = disks
        self.victim: int | None = None
        self.sightings = Sightings()
        # (subject, boot, incarnation) of members that never crashed or stalled, but were believed dead, or
        # suspected, by another member.
        self.false_deaths: set[tuple[int, int, int]] = set()
        self.false_suspicions: set[tuple[int, int, int]] = set()
        # When an observer first believed a subject dead, rightly or not, by (observer, subject).
        self.verdicts: dict[tuple[int, int], float] = {}
        # The island of each member while the network is split, else None. Packets do not pass between islands.
        self.islands: list[int] | None = None
        nodes = [self._node(index, seed, encrypted) for index in range(size)]
        records = [encode_record(node.swim.me) for node in nodes]
        for node in nodes:
            node.swim.learn(0.0, records)
            self.place(node)

    def _node(self, index: int, seed: int, encrypted: bool) -> Node:
        """Create a simulated member whose identity follows from `index`, and its randomness from `seed` and `index`."""
        host, port = address_of(index, self.disks)
        me = Record(f"{index:016x}", f"peer-{index}", host, port, 7400, 7401, 1, 0, "0.1.0", 1)
        rng = random.Random(f"{seed}/{index}")
        swim = Swim(me, CLUSTER, self.config, rng, 0.0, queue_s=lambda member: 0.0)
        return Node(index, swim, Keyring([KEY], CLUSTER, rng.randbytes) if encrypted else None)

    # Actions for the experiments, with `run` and `stall`.

    def crash(self, index: int) -> None:
        """End member `index`, and record from now on when others notice it. Call it only once: `sightings` is not
        reset."""
        self.victim = index
        self.end(self.nodes[index])

    def stats(self) -> Stats:
        """Each gossip counter, summed over all members, including a crashed one."""
        sums = {}
        for name in (item.name for item in fields(Stats)):
            sums[name] = sum(getattr(node.swim.stats, name) for node in self.nodes.values())
        return Stats(**sums)

    def noted(self, node: Node, member: Member) -> None:
        """Record what `node` now believes about `member`, if that is suspect or dead. For the crashed member it is a
        sighting. For any other it is a false suspicion or death, unless a stall was ever scheduled for that member."""
        subject = int(member.id, 16)
        boot, incarnation, state = member.belief
        if state == DEAD:
            self.verdicts.setdefault((node.index, subject), self.now)
        if subject == self.victim:
            if state == SUSPECT and self.sightings.suspected is None:
                self.sightings.suspected = self.now
            elif state == DEAD:
                self.sightings.deaths.setdefault(node.index, self.now)
        elif state in (SUSPECT, DEAD) and not self.nodes[subject].was_stalled:
            wrong = self.false_deaths if state == DEAD else self.false_suspicions
            wrong.add((subject, boot, incarnation))

    def reaches(self, one: int, other: int) -> bool:
        """Whether no network partition separates the two nodes. Says nothing about whether they run."""
        return self.islands is None or self.islands[one] == self.islands[other]
