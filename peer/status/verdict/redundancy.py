"""Says in one sentence whether every object has all its copies. If not, also how many objects lack one, and for how long.

The sentence never claims more than is known. It says that all copies are there only if no owner is dead, no peer is
silent or behind, no data is being moved, and no repair is due. Numbers of objects are estimates: the living peers
report how many objects they hold in how many partitions, and objects are spread evenly over partitions. A remaining
time is given only while data moves. With a code no number is given, because each chunk of an object has other holders.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from typing import Literal, NamedTuple

from peer.base.pace import longest
from peer.base.words import counted, listed, names
from peer.reports import records
from peer.reports.report import WorkerReport
from peer.status.health_texts import rough_duration
from peer.status.members import Snapshot
from peer.status.reasons import read_only
from peer.status.tolerance.coding import Coded
from peer.status.verdict import work
from peer.status.verdict.rules import unhealed

CATCHING_UP = ("hints", "anti-entropy", "recovery")
MOVING = ("transition", "anti-entropy")
"""Workers that restore copies, and workers that move them. The queues of other workers hold nothing that a copy depends
on."""
UNEVEN = 0.1
"""Complete disks with equal shares may differ by this part of their bytes."""
FEW_HINTS = 1000
POLL_S = 5.0
"""A peer asks the others at least this often for changes that they keep for it."""


class Lack(NamedTuple):
    """Why copies are missing. `objects` lack one: an estimate, 0 if unknown; after damage it counts chunks or rows."""

    message: str
    objects: int = 0
    left_s: float | None = None


class Redundancy:
    """Compares the copies that the ring requires with what the living peers report."""

    def __init__(self, snapshot: Snapshot, coded: Coded | None = None, removable: bool = False) -> None:
        """`removable`: whether the cluster can go on without the dead."""
        self._snapshot, self._epoch = snapshot, snapshot.epoch
        self._back = "back or removed" if removable else "back"
        self._coded = coded
        self._one = "one of their copies" if coded is None else "a copy or a fragment"
        self._told = {member.id: snapshot.healing(member.id) for member in snapshot.living}
        self._limits = {
            member: told.get("bytes_per_s", 0) for member, told in self._told.items() if told.get("throttled")
        }
        self._partitions = 1 << self._epoch.partition_power
        self._per_partition = self._sum("objects") / some if (some := self._sum("counted")) else 0.0
        self.objects = round(self._per_partition * self._partitions)

    def to_map(self) -> records.Redundancy:
        """Only the worst cause is reported."""
        message, lacking, left_s = (
            self._of_the_dead()
            or self._of_misplaced()
            or self._of_moves()
            or self._of_those_behind()
            or self._of_damage()
            or self._of_few_peers()
            or Lack("")
        )
        copies = "copy" if self._epoch.replicas == 1 else f"{self._epoch.replicas} copies"
        whole = f"has its full redundancy: {self._epoch.code}" if self._epoch.code else f"has its {copies}"
        answer: records.Redundancy = {
            "whole": not message,
            "lacking": lacking,
            "objects": self.objects,
            "left_s": None if left_s is None else round(left_s, 1),
            "message": message or f"Every object {whole}.",
        }
        if message and self._limits:
            answer["bytes_per_s"] = max(self._limits.values())
        return answer

    # --- reasons why copies are missing, the worst first

    def _of_the_dead(self) -> Lack | None:
        """Copies whose owners are dead. No time is given unless a change under way removes all the dead."""
        before, dead = self._epoch.previous, self._snapshot.dead
        # A member that only the new ring has is still taking over its first partitions: no copy is missing with it.
        dead = dead if before is None else dead.intersection(before.member_ids)
        if not dead:
            return None
        hit = sum(not dead.isdisjoint(self._owners(partition)) for partition in range(self._partitions))
        if not hit:
            return None  # they own nothing
        if self._epoch.kind == "joint" and dead.isdisjoint(self._epoch.table.member_ids):
            # the new ring has none of the dead members: others take their places
            hit = min(hit, self._sum("merging") or hit)
            return self._lacking(self._objects_in(hit), self._left(), self._told)
        lacking, until = self._objects_in(hit), self._with_verb(dead, "is", "are")
        return Lack(f"{self._subject(lacking)} lack {self._one} until {until} {self._back}.", lacking)

    def _of_misplaced(self) -> Lack | None:
        if self._coded is None or not self._coded.moving():
            return None
        times = [self._left()] if self._movers() else []
        if self._snapshot.with_misplaced or not times:
            times.append(self._coded.left_s())
        left_s = longest(times)
        message = "Until all fragments are in their places, it is not known whether any are missing"
        return Lack(f"{message}{self._time_left(left_s, self._movers())}.", left_s=left_s)

    def _of_moves(self) -> Lack | None:
        """Copies that new owners still have to get."""
        merging, fetching = self._sum("merging"), self._sum("fetching")
        if not (merging or fetching or self._epoch.kind == "joint"):
            return None
        lacking, left_s = self._objects_in(max(merging, fetching)), self._left()
        what = f"{self._subject(lacking)} are still to be copied to their new owners"
        return Lack(f"{what}{self._time_left(left_s, self._told)}.", lacking, left_s)

    def _of_those_behind(self) -> Lack | None:
        """Living members that are behind or silent, or for which hints wait. Each hint counts as one object, up to the
        estimated number of all objects; without hints the number is 0."""
        hints = sum((Counter(told.get("hints", {})) for told in self._told.values()), Counter[str]())
        waiting = {target: count for target, count in hints.items() if target in self._told}
        if not (members := self._snapshot.behind.union(waiting)):
            return None
        left_s = self._catch_up_s(members, waiting)
        if changes := sum(waiting.values()):
            return self._lacking(min(changes, self.objects or changes), left_s, members)
        if silent := members.intersection(self._snapshot.silent):
            who = self._with_verb(silent, "does", "do")
            return Lack(f"{who} not answer, so it is not known which copies exist.")
        who = self._with_verb(members, "may lack copies, and is", "may lack copies, and are")
        return Lack(f"{who} comparing with the others{self._time_left(left_s, members)}.", left_s=left_s)

    def _of_damage(self) -> Lack | None:
        """Faults that need repair. It counts damaged or missing chunks, or else damaged rows, and no other fault."""
        if not unhealed(self._snapshot):
            return None
        chunks, rows = self._sum("missing") + self._sum("damaged"), self._sum("damaged_rows")
        if chunks:
            mended = "copy; it is fetched" if self._coded is None else "copy or fragment; it is restored"
            what = counted(chunks, "chunk lacks", "chunks lack")
            return Lack(f"{what} a good {mended} from the others{self._pauses(self._told)}.", chunks)
        if rows:
            what = counted(rows, "row of metadata is", "rows of metadata are")
            return Lack(f"{what} damaged; other peers have good copies{self._pauses(self._told)}.", rows)
        return Lack(f"Some objects may lack {self._one}; all peers are comparing their copies.")

    def _of_few_peers(self) -> Lack | None:
        """Fewer owners than replicas, or vacant seats."""
        width, replicas, needed = self._epoch.table.width, self._epoch.replicas, "more peers are needed"
        if width < replicas:
            return Lack(f"Every object has {width} of {replicas} copies: {needed}.", self.objects)
        if (seats := self._epoch.seats) is not None and seats.vacant:
            return Lack(
                f"Large objects have {len(seats.member_ids)} of {seats.code.width} fragments: {needed}."
            )
        return None

    # --- numbers

    def _sum(
        self, what: Literal["merging", "fetching", "missing", "damaged", "damaged_rows", "objects", "counted"]
    ) -> int:
        return sum(told.get(what, 0) for told in self._told.values())

    def _owners(self, partition: int) -> tuple[str, ...]:
        """The owners of a partition, with the former ones while the ring is being changed, and its holders. A
        member may appear twice."""
        epoch = self._epoch
        before = () if epoch.previous is None else epoch.previous.owners(partition)
        return (*epoch.table.owners(partition), *before, *epoch.holders(partition))

    def _objects_in(self, partitions: int) -> int:
        """The estimated number of objects in this number of partitions; at most that of all objects."""
        return 0 if self._coded else round(self._per_partition * min(partitions, self._partitions))

    def _workers(self, member: str, kinds: Collection[str]) -> list[WorkerReport]:
        """The reported status of each of a member's workers that has one of these names."""
        return [one for one in self._told.get(member, {}).get("workers", ()) if one.get("name") in kinds]

    def _movers(self) -> list[str]:
        return [member for member, told in self._told.items() if told.get("merging") or told.get("fetching")]

    def _left(self) -> float | None:
        """Seconds until no peer merges or fetches; None if one cannot tell. If a peer is too old to say, the workers in
        MOVING count, although their queues also hold routine comparisons."""
        if self._epoch.kind == "joint" and self._epoch.seats is not None:
            return None  # the fragments are yet to come (SEAT-3)
        if any(self._stuck(member) or member in self._snapshot.silent for member in self._movers()):
            return None
        moving = [self._told[member] for member in self._movers()]
        if all("moving_s" in told for told in moving):
            return self._throttled_s(longest(told["moving_s"] for told in moving) or None)
        return work.left_s(one for member in self._told for one in self._workers(member, MOVING))

    def _throttled_s(self, measured_s: float | None) -> float | None:
        """Seconds until the movers are as full as the other members, where the limit slows them. `measured_s` counts
        partitions, so it comes late, and is far too long if most are empty. It is used where the bytes tell nothing."""
        movers, snapshot = self._movers(), self._snapshot
        shares = self._epoch.seats.seats_of if self._epoch.seats else self._epoch.table.partitions_of
        complete = list(filter(shares, self._told.keys() - {*movers, *snapshot.behind}))
        if not self._limits or not complete or snapshot.with_misplaced:
            return measured_s
        per_share = min(self._rebuild_bytes(one) / shares(one) for one in complete)  # some keep garbage
        times: list[float | None] = []
        for zone in {one.zone for one in snapshot.living if one.id in movers}:
            disks = [one.id for one in snapshot.living if one.zone == zone and one.id in movers]
            total = per_share * sum(map(shares, disks))
            lacking = total - sum(map(self._rebuild_bytes, disks))
            limit = max(self._limits.get(one, 0) for one in disks)
            if limit and lacking > UNEVEN * total:
                times.append(lacking / limit)
            else:
                is_plausible = (measured_s or 0.0) * limit <= 2 * UNEVEN * total
                times.append(measured_s if is_plausible else None)
        return longest(times)

    def _rebuild_bytes(self, member: str) -> int:
        """The bytes that must be read to rebuild what a member holds: k fragments for each of its own."""
        seats, coding = self._epoch.seats, self._snapshot.coding(member)
        more = (seats.code.k - 1) * coding["held_bytes"] if seats and coding else 0
        return self._snapshot.info(member).get("used_bytes", 0) + more

    def _catch_up_s(self, members: Collection[str], waiting: Mapping[str, int]) -> float | None:
        """Estimated seconds until none of `members` is behind, and all hints in `waiting` are delivered. None
        if one of these members is silent or `_stuck`, or has work without an estimate, or if there is no such member.
        Up to FEW_HINTS without an estimate count as POLL_S, unless the limit slows them."""
        left = []
        for member in members:
            if self._stuck(member) or member in self._snapshot.silent:
                return None
            workers = self._workers(member, CATCHING_UP)
            told = [left_s for one in workers if (left_s := one.get("left_s")) is not None]
            rate = max((one.get("rate", 0.0) for one in workers if one.get("name") == "hints"), default=0.0)
            if waiting.get(member) and rate > 0:
                told.append(waiting[member] / rate)
            unknown = any(one.get("queue") and one.get("left_s") is None for one in workers)
            is_slow = member in self._snapshot.behind or member in self._limits
            if unknown or (not told and (is_slow or waiting[member] > FEW_HINTS)):
                return None
            left.append(max(told, default=POLL_S))
        return max(left, default=None)

    # --- words

    def _lacking(self, lacking: int, left_s: float | None, members: Collection[str]) -> Lack:
        """That so many objects lack a copy, with the time left, or with why some of `members` cannot fetch them."""
        return Lack(
            f"{self._subject(lacking)} lack {self._one}{self._time_left(left_s, members)}.", lacking, left_s
        )

    def _subject(self, lacking: int) -> str:
        """The number of objects that lack a copy, as the beginning of a sentence; "Some" in its place if it is 0 or
        unknown."""
        if not self.objects:
            return "Some objects"
        if not lacking:  # fewer than one by the mean of all partitions
            return f"Some of {self.objects:,} objects"
        return f"About {lacking:,} of {max(self.objects, lacking):,} objects"

    def _time_left(self, left_s: float | None, members: Collection[str]) -> str:
        """The remaining time, or why these members make no progress, as the end of a sentence; "" if neither is
        known."""
        if pauses := self._pauses(members):
            return pauses
        return "" if left_s is None else f"; {rough_duration(left_s)} left"

    def _pauses(self, members: Collection[str]) -> str:
        """The reasons why some of these members cannot fetch missing copies, as the end of a sentence; "" if all can."""
        stuck = {why for member in sorted(members) if (why := self._stuck(member))}
        return "".join(f"; {why}" for why in sorted(stuck))

    def _stuck(self, member: str) -> str:
        """Why a member cannot fetch missing copies, by its report: its disk is read-only or full, or a worker in
        CATCHING_UP or MOVING is paused. Returns "" otherwise."""
        name, info = names(self._subjects([member])), self._snapshot.info(member)
        if read_only(info):
            return f"the disk of {name} takes no writes"
        if info.get("full"):
            return f"the disk of {name} is full"
        if any(one.get("state") == "paused" for one in self._workers(member, {*CATCHING_UP, *MOVING})):
            return f"repair is paused on {name}"
        return ""

    def _subjects(self, ids: Collection[str]) -> list[str]:
        if self._snapshot.by_machine:
            return self._snapshot.display_names(ids)
        return sorted(member.name for member in self._epoch.everybody if member.id in ids)

    def _with_verb(self, ids: Collection[str], one: str, many: str) -> str:
        """Peers are all named, unless the cluster is shown by machine."""
        some = self._subjects(ids)
        return f"{(names if self._snapshot.by_machine else listed)(some)} {many if some[1:] else one}"
