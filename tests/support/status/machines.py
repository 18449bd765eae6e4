"""A cluster of machines under `atoll serve` as its first peer sees it: a real ring and `ClusterView`, without a network."""

import asyncio
from dataclasses import replace
from functools import cache
from itertools import pairwise, product
from types import SimpleNamespace
from typing import Any

from atoll.errors import Unavailable
from peer.health.status.cluster import ClusterView
from peer.network.membership.service import MemberView
from peer.replication.agreement.epochs import tag_of
from peer.replication.messages import OK
from peer.replication.quorum import Owners
from peer.replication.replica import Replica
from peer.replication.selection import Preference
from ring.code import LEAST_BYTES, Code
from ring.epoch import Epoch
from ring.levels import READS
from ring.members import Member
from ring.placement import place
from ring.seats import first_seats
from tests.support.ring_samples import POWER, epoch, machines

SETTLED = {
    "looked": True,
    "copy_bytes": 0,
    "moving_bytes": 0,
    "misplaced": 0,
    "data_bytes": 0,
    "held_bytes": 10**11,
}
"""The report of a coder that has nothing to do."""

TROUBLES = {
    "failed": ("it is failed", "Read the kernel's log.", {"broken": True}),
    "not_mounted": ("no disk is mounted there", "Mount it.", {}),
    "waiting": ("it is empty", "Mount the disk; if that is lost: `touch x`.", {"approval": "touch x"}),
}
"""A supervisor's problem, remedy and fault, by the state of a disk."""


@cache
def ring_of(counts: tuple[int, ...], replicas: int, code: str = "") -> Epoch:
    """The machines m1, m2, ... with so many disks; the members are m1-1, m1-2, ..."""
    some = [replace(one, host=f"10.0.0.{one.zone[1:]}") for one in machines(*counts)]
    some.sort(key=lambda one: one.id)
    ring = epoch(
        members=tuple(some), table=place(None, some, replicas, POWER), replicas=replicas, format_level=READS
    )
    if not code:
        return ring
    seats = first_seats(Code.parse(code), LEAST_BYTES, some, POWER)
    return replace(ring, seats=seats)


class Machines:
    """Members are named in `dead`, `behind`, `full` and `silent`. Without `served` they tell of no disks.
    Those in `takes_rows` have room for metadata although they are `full`. `healing` has, by name, what else they report."""

    def __init__(self, *counts: int, replicas: int = 0, served: bool = True, code: str = "") -> None:
        self.epoch = ring_of(counts, replicas or min(3, sum(counts)), code)
        self.healing: dict[str, dict[str, Any]] = {}
        self.codec = "ISA-L"
        self.used_bytes = 10**11
        self.dead: set[str] = set()
        self.behind: set[str] = set()
        self.full: set[str] = set()
        self.takes_rows: set[str] = set()
        self.silent: set[str] = set()
        self.cuts: set[tuple[str, str]] = set()
        """The first machine or member cannot reach the second, since `cut_s`."""
        self.cut_s = 60.0
        self.narrow: set[tuple[str, str]] = set()
        """Large packets between two machines are lost. The first reports that; the second may not have noticed."""
        self.links = SimpleNamespace(unreached=lambda: self._unreached(self.me), check_now=self.check_links)
        self.more: dict[str, dict[str, Any]] = {}
        """By name, further keys of a report."""
        self.outlook = ""
        self.disks: dict[str, dict[str, dict[str, Any]]] = {}
        for one in sorted(self.epoch.members, key=lambda one: one.name) if served else ():
            self.disk(one.zone, f"/mnt/disk{one.name.partition('-')[2]}", "member", one.id)
        self.me = self.member("m1-1").id
        self.env, self.is_member, self._now_s = self, True, 0.0
        self.identity = SimpleNamespace(confirmed=True, boot=1)
        self.epochs = SimpleNamespace(current=self.epoch, fenced=False, earlier=SimpleNamespace(tables=[]))
        self.preference = Preference(self, self.me, lambda member: True, round_trip_s=lambda member: 0.0)  # type: ignore[arg-type]
        self.view = ClusterView(
            self,
            lambda: self,
            lambda: self._report(self.me),
            "1",
            counters=lambda: self._report(self.me),
            widened_deny_buckets=list,
        )  # type: ignore[arg-type]

    def member(self, name: str) -> Member:
        return next(one for one in self.epoch.everybody if name in (one.name, one.id))

    def disk(
        self,
        machine: str,
        path: str,
        state: str,
        member: str = "",
        problem: str = "",
        remedy: str = "",
        fault: Any = None,
    ) -> None:
        told = {"path": path, "state": state, "member": member, "problem": problem, "remedy": remedy}
        usual = {"mount_point": path} if problem == TROUBLES["not_mounted"][0] else {}
        self.disks.setdefault(machine, {})[path] = told | {"fault": fault or usual}

    def fail(self, name: str, state: str = "failed") -> None:
        """The disk of this member fails, and the member is dead."""
        one = self.member(name)
        self.dead.add(name)
        self.disk(one.zone, f"/mnt/disk{name.partition('-')[2]}", state, one.id, *TROUBLES.get(state, ()))

    def kill(self, machine: str) -> None:
        self.dead |= {one.name for one in self.epoch.members if one.zone == machine}

    def told(self) -> Any:
        """The answer of GET /v1/cluster."""
        return asyncio.run(self.view.overview())

    def reaches(self, source: str, target: str) -> bool:
        ends = ((one.name, one.zone) for one in map(self.member, (source, target)))
        return self.cuts.isdisjoint(product(*ends))

    def carries_data(self, source: str, target: str) -> bool:
        zones = self.member(source).zone, self.member(target).zone
        return self.reaches(source, target) and self.narrow.isdisjoint((zones, zones[::-1]))

    async def check_links(self) -> None:
        pass

    def _narrow(self, member: str) -> list[str]:
        zone = self.member(member).zone
        return [to.id for to in self.epoch.members if (zone, to.zone) in self.narrow]

    def _unreached(self, member: str) -> dict[str, float]:
        cut = [to.id for to in self.epoch.members if self.cuts and not self.reaches(member, to.id)]
        return dict.fromkeys(cut + self._narrow(member), self.cut_s)

    def _report(self, member: str) -> Any:
        one = self.member(member)
        outlook = {self.member(name).id: self.outlook for name in self.dead if self.outlook}
        healing = {"behind": one.name in self.behind, "outlook": outlook, "compared_s": 1.0}
        if self.epoch.has_fragments:
            healing["coding"] = SETTLED
        links = {"unreached": self._unreached(member), "narrow": self._narrow(member)}
        return {
            **links,
            **self.more.get(one.name, {}),
            "healing": healing | self.healing.get(one.name, {}),
            "replication": {"epoch_tag": tag_of(self.epoch)},
            "codec": self.codec,
            "used_bytes": self.used_bytes,
            "takes_rows": one.name in self.takes_rows or one.name not in self.full,
            "disks": list(self.disks.get(one.zone, {}).values()),
        }

    # --- what a view asks of the replica, its environment and gossip

    def owners_of(self, partition: int) -> Owners:
        tables = (self.epoch.previous, self.epoch.table)
        return Owners(*(table.owners(partition) for table in tables if table is not None))

    def fallbacks(self, partition: int) -> tuple[str, ...]:
        zones = {member.id: member.zone for member in self.epoch.everybody}
        replica: Any = SimpleNamespace(epoch=self.epoch, _fallbacks={}, _circle=None, _zones=zones)
        return Replica.fallbacks(replica, partition)

    def serve(self, *_: object, **__: object) -> None:
        pass

    def send(self, member: str, message: Any, _deadline_s: float, done: Any) -> None:
        about = [one for one in message[2:3] if one]
        path = (self.me, member, *about)
        answers = self.member(path[-1]).name not in self.silent and all(
            self.reaches(*hop) for hop in pairwise(path)
        )
        done((OK, self._report(path[-1]), *about) if answers else Unavailable("no answer"))

    def now(self) -> float:
        self._now_s += 1
        return self._now_s

    def own_us(self) -> int:
        return self.wall_us()

    def wall_us(self) -> int:
        return 1_800_000_000_000_000

    def future(self) -> asyncio.Future[Any]:
        return asyncio.get_running_loop().create_future()

    def members(self) -> list[MemberView]:
        return [self.get(one.id) for one in self.epoch.everybody]

    def get(self, member: str) -> MemberView:
        one = self.member(member)
        state, flags = (
            "dead" if one.name in self.dead else "alive",
            frozenset(["full"] * (one.name in self.full)),
        )
        return MemberView(
            one.id, one.name, one.host, 7402, 7400, 7401, state, 1, "1", READS, (0, 1), flags, 0.0, 1
        )
