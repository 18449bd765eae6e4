"""Says in one sentence whether every object has all its copies, and if not, how many lack one and for how long.

The sentence never claims more than is known. It says that all copies are there only if no owner is dead, silent or
behind, no data is moving, and no repair is due. Numbers of objects are estimates: each living peer reports how many
objects it holds in how many partitions, and objects are spread evenly over partitions. These include tombstones, so the
sentence gives only a share. Under an erasure code it gives none, because each chunk of an object is on other peers.

A *mover* is a peer that merges or fetches partitions.
"""

from collections import Counter
from collections.abc import Collection, Mapping
from math import ceil
from typing import Literal, NamedTuple

from peer.base.pace import longest
from peer.base.reports import records
from peer.base.reports.node_status import full_database_disk
from peer.base.reports.report import WorkerReport
from peer.base.words import counted, listed, names
from peer.health.status.estimates import rough_duration, rough_share
from peer.health.status.members import Snapshot
from peer.health.status.placement.ringview import RingView
from peer.health.status.reasons import read_only
from peer.health.status.tolerance.coding import Coded
from peer.health.status.tolerance.misplaced import may_have_unrecorded_misses
from peer.health.status.tolerance.recoding import CODER
from peer.health.status.verdict import machines
from peer.health.status.verdict.rules import unhealed
from peer.replication.agreement.epochs import tag_of

CATCHING_UP = ("hints", "anti-entropy", "recovery")
MOVING = ("transition", "anti-entropy")
"""The names of the workers that restore copies, and of those that move them."""
UNEVEN = 0.1
"""Disks with equal parts of the ring may differ by this fraction of their bytes, although both are complete."""
POLL_S = 5.0
"""A peer polls the others for its hints at least this often."""
FEW_HINTS = 1000
"""Up to this many hints are assumed to be delivered by a single poll."""


class Lack(NamedTuple):
    """Why copies are missing."""

    message: str
    objects: int = 0
    """About how many objects lack a copy; 0 if unknown. For damaged data, the number of chunks or rows instead."""
    left_s: float | None = None


class Redundancy:
    """Compares the copies that the ring requires with what the living peers report."""

    def __init__(
        self,
        snapshot: Snapshot,
        coded: Coded | None = None,
        removable: bool = False,
        ring: RingView | None = None,
    ) -> None:
        """`coded` is the state of erasure coding, if any. `removable` says whether the dead members may be removed."""
        self._snapshot, self._epoch = snapshot, snapshot.epoch
        self._is_ring_changing = snapshot.epoch.kind == "joint"
        self._back = "back or removed" if removable else "back"
        self._coded = coded
        self._ring = ring or RingView()
        self._a_copy = "one of their copies" if coded is None else "a copy or a fragment"
        self._healing = {member.id: snapshot.healing(member.id) for member in snapshot.living}
        self._limits = {
            member: report.get("bytes_per_s", 0)
            for member, report in self._healing.items()
            if report.get("throttled")
        }
        """The bandwidth limit of each member whose repair is being throttled."""
        self._partitions = 1 << self._epoch.partition_power
        counted_partitions = self._sum("counted")  # those whose objects the peers have counted
        self._per_partition = self._sum("objects") / counted_partitions if counted_partitions else 0.0
        self.objects = round(self._per_partition * self._partitions)
        # These have no copies to lose. An empty cluster admits a member without a joint epoch.
        self._joining = self._epoch.joining if self.objects else self._epoch.joining | snapshot.awaited

    def to_map(self) -> records.Redundancy:
        """The API's record. Its message names only the worst cause of missing copies."""
        message, lacking, left_s = (
            self._dead_owners()
            or self._misplaced_fragments()
            or self._moving_data()
            or self._members_behind()
            or self._damage()
            or self._too_few_peers()
            or Lack("")
        )
        copies = "copy" if self._epoch.replicas == 1 else f"{self._epoch.replicas} copies"
        complete = f"has its full redundancy: {self._epoch.code}" if self._epoch.code else f"has its {copies}"
        answer: records.Redundancy = {
            "whole": not message,
            "lacking": lacking,
            "objects": self.objects,
            "left_s": None if left_s is None else round(left_s, 1),
            "message": message or f"Every object {complete}.",
        }
        if self._is_planned_move():
            if gaps := self._gaps_besides_move() or self._stall():
                answer["besides_moving"] = gaps
            else:
                answer["moving"] = True
        if message and self._limits:
            answer["bytes_per_s"] = max(self._limits.values())
        return answer

    def _is_planned_move(self) -> bool:
        """Whether a change is under way that rebuilds nothing, and all members that had copies are in service."""
        snapshot = self._snapshot
        if not self._is_changing() or self._may_rebuild() or self._too_few_peers() or self._sum("missing"):
            return False
        if may_have_unrecorded_misses(snapshot, not_dead=snapshot.awaited):
            return False
        return (snapshot.non_voting | snapshot.read_only | snapshot.hanging) <= self._joining

    def _is_changing(self) -> bool:
        """A change begins before its first mover reports, and ends some time after the last one is done."""
        snapshot = self._snapshot
        if self._is_ring_changing or self._epoch.unsettled or self._joining or machines.leaving(snapshot):
            return True
        if any(snapshot.healing(member).get("new") for member in snapshot.behind):
            return True
        return bool(self._movers()) and not snapshot.is_checking_after_start

    def _may_rebuild(self) -> bool:
        epoch, before = self._epoch, self._epoch.previous
        if before and (before.width < epoch.table.width or len(epoch.everybody) > len(epoch.members)):
            return True
        if not all(self._healing[member].get("relocating") for member in self._movers()):
            return True
        # One witness is enough: a peer that has started meanwhile cannot know.
        return self._coded is not None and not any(
            report.get("kept_holders")
            and self._snapshot.info(member).get("replication", {}).get("epoch_tag") == tag_of(epoch)
            for member, report in self._healing.items()
        )

    def _stall(self) -> str:
        """Say which members keep the move from going on; "" if none does."""
        snapshot = self._snapshot
        stalled = {*snapshot.non_voting, *snapshot.read_only, *snapshot.hanging} - snapshot.awaited
        for member in self._healing:
            if any(worker.get("state") == "failing" for worker in self._workers(member, (*MOVING, CODER))):
                stalled.add(member)
        return f"the move waits for {names(self._names(stalled))}" if stalled else ""

    def _gaps_besides_move(self) -> str:
        """Say which members lack or may lack copies that no former owner keeps for them; "" if none does."""
        snapshot = self._snapshot
        members = snapshot.lacking_copies - self._joining
        if incomplete := members & (snapshot.damaged | snapshot.with_missed_writes):
            return f"some may lack a copy on {names(self._names(incomplete) or ['a former member'])}"
        if silent := members.intersection(snapshot.silent):
            return f"some may lack a copy, as {self._with_verb(silent, 'does', 'do')} not answer"
        if comparing := [member for member in members if not snapshot.healing(member).get("new")]:
            return f"some may lack a copy, as {self._with_verb(comparing, 'is', 'are')} catching up"
        return ""

    # --- reasons why copies are missing, the worst first

    def _dead_owners(self) -> Lack | None:
        dead = self._snapshot.dead - self._joining
        if (old_ring := self._epoch.previous) is not None:
            dead = dead.intersection(old_ring.member_ids)  # one that is still joining has no copies to lose
        if not dead:
            return None
        partitions = sum(
            not dead.isdisjoint(self._owners(partition)) for partition in range(self._partitions)
        )
        if not partitions:
            return None
        all_are_being_removed = self._is_ring_changing and dead.isdisjoint(self._epoch.table.member_ids)
        if all_are_being_removed:  # new owners are taking over, so the end can be estimated
            if not_taken_over := self._sum("merging"):
                partitions = min(partitions, not_taken_over)
            lacking, left_s = self._objects_in(partitions), self._moving_s()
            message = f"{self._objects_text(lacking)} lack {self._a_copy}"
            return Lack(f"{message}{self._time_left_text(left_s, self._healing)}.", lacking, left_s)
        lacking, they_are = self._objects_in(partitions), self._with_verb(dead, "is", "are")
        return Lack(
            f"{self._objects_text(lacking)} lack {self._a_copy} until {they_are} {self._back}.", lacking
        )

    def _misplaced_fragments(self) -> Lack | None:
        if self._coded is None or not self._coded.moving():
            return None
        # Two kinds of work may be left: movers fetch chunks, and a background worker relocates misplaced fragments.
        if not self._movers():
            left_s = self._coded.left_s()
        elif self._snapshot.with_misplaced:  # some members have misplaced fragments, so both kinds are left
            left_s = longest([self._moving_s(), self._coded.left_s()])
        else:
            left_s = self._moving_s()
        message = "Until all fragments are in their places, it is not known whether any are missing"
        return Lack(f"{message}{self._time_left_text(left_s, self._movers())}.", left_s=left_s)

    def _moving_data(self) -> Lack | None:
        merging, fetching = self._sum("merging"), self._sum("fetching")
        if not (merging or fetching or self._is_ring_changing or self._joining):
            return None
        if self._snapshot.is_checking_after_start:
            left_s, subject = self._moving_s(), self._with_verb(self._movers(), "has", "have")
            message = f"{subject} just started, and may lack copies"
            return Lack(f"{message}{self._time_left_text(left_s, self._healing)}.", left_s=left_s)
        changing = ceil(merging / self._epoch.table.width)  # the owners that stay merge a partition, too
        pending = int.from_bytes(self._ring.pending_bitmap(self._snapshot))  # what the Ring pages show
        lacking, left_s = self._objects_in(pending.bit_count() or max(changing, fetching)), self._moving_s()
        subject = f"{self._objects_text(lacking)} are still to be copied to their new owners"
        return Lack(f"{subject}{self._time_left_text(left_s, self._healing)}.", lacking, left_s)

    def _members_behind(self) -> Lack | None:
        """Living members have missed writes. Hints do not tell how many objects lack a copy: an object may have several,
        and a read may have repaired it since."""
        hints = sum((Counter(report.get("hints", {})) for report in self._healing.values()), Counter[str]())
        waiting = {target: count for target, count in hints.items() if target in self._healing}
        if not (members := self._snapshot.behind.union(waiting)):
            return None
        left_s = self._catch_up_s(members, waiting)
        if changes := sum(waiting.values()):
            subject, hints_wait = names(self._names(members)), counted(changes, "hint waits", "hints wait")
            return Lack(
                f"{subject} may lack copies: {hints_wait}{self._time_left_text(left_s, members)}.",
                left_s=left_s,
            )
        if silent := members.intersection(self._snapshot.silent):
            subject = self._with_verb(silent, "does", "do")
            return Lack(f"{subject} not answer, so it is not known which copies exist.")
        subject = self._with_verb(members, "may lack copies, and is", "may lack copies, and are")
        return Lack(
            f"{subject} comparing with the others{self._time_left_text(left_s, members)}.", left_s=left_s
        )

    def _damage(self) -> Lack | None:
        if not unhealed(self._snapshot):  # no living member reports damage or missed writes
            return None
        chunks, rows = self._sum("missing") + self._sum("damaged"), self._sum("damaged_rows")
        if chunks:
            repair = "copy; it is fetched" if self._coded is None else "copy or fragment; it is restored"
            subject = counted(chunks, "chunk lacks", "chunks lack")
            return Lack(
                f"{subject} a good {repair} from the others{self._obstacles_text(self._healing)}.", chunks
            )
        if rows:
            subject = counted(rows, "row of metadata is", "rows of metadata are")
            return Lack(
                f"{subject} damaged; other peers have good copies{self._obstacles_text(self._healing)}.", rows
            )
        return Lack(f"Some objects may lack {self._a_copy}; all peers are comparing their copies.")

    def _too_few_peers(self) -> Lack | None:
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
        self, key: Literal["merging", "fetching", "missing", "damaged", "damaged_rows", "objects", "counted"]
    ) -> int:
        return sum(report.get(key, 0) for report in self._healing.values())

    def _owners(self, partition: int) -> tuple[str, ...]:
        """All members that should have copies or fragments of a partition, including former owners during a change."""
        epoch = self._epoch
        before = () if epoch.previous is None else epoch.previous.owners(partition)
        return (*epoch.table.owners(partition), *before, *epoch.holders(partition))

    def _objects_in(self, partitions: int) -> int:
        """About how many objects this many partitions have; 0 for unknown under an erasure code."""
        return 0 if self._coded else round(self._per_partition * min(partitions, self._partitions))

    def _workers(self, member: str, kinds: Collection[str]) -> list[WorkerReport]:
        return [
            worker
            for worker in self._healing.get(member, {}).get("workers", ())
            if worker.get("name") in kinds
        ]

    def _movers(self) -> list[str]:
        return [
            member
            for member, report in self._healing.items()
            if report.get("merging") or report.get("fetching")
        ]

    def _moving_s(self) -> float | None:
        """Seconds until no peer merges or fetches; None if that is not known for some mover."""
        if self._is_ring_changing and self._epoch.seats is not None:
            return None  # fragments begin to move only after the change of the ring has ended (SEAT-3)
        if any(self._obstacle(member) or member in self._snapshot.silent for member in self._movers()):
            return None
        moving = [self._healing[member] for member in self._movers()]
        return self._throttled_s(longest(report.get("moving_s") for report in moving) or None)

    def _throttled_s(self, reported_s: float | None) -> float | None:
        """Seconds until the movers are done: their own estimate `reported_s`, or a better one if they are throttled.

        Their estimate counts finished partitions, so at first there is none, and it is far too long if most are empty.
        The better one is the bytes that each machine still lacks, compared with complete members, over its bandwidth limit.
        """
        movers, snapshot = self._movers(), self._snapshot
        up_to_date = self._healing.keys() - {*movers, *snapshot.behind}
        complete = [member for member in up_to_date if self._shares(member)]
        if not self._limits or not complete or snapshot.with_misplaced:
            return reported_s
        # Uncollected garbage makes some members larger, so the smallest figure is the closest to the truth.
        bytes_per_share = min(self._rebuild_bytes(member) / self._shares(member) for member in complete)
        movers_by_machine: dict[str, list[str]] = {}
        for member in snapshot.living:
            if member.id in movers:
                movers_by_machine.setdefault(member.zone, []).append(member.id)
        return longest(
            [self._machine_s(ids, bytes_per_share, reported_s) for ids in movers_by_machine.values()]
        )

    def _machine_s(self, movers: list[str], bytes_per_share: float, reported_s: float | None) -> float | None:
        """Seconds until the `movers` of one machine, which share a bandwidth limit, have all their bytes."""
        final_bytes = bytes_per_share * sum(map(self._shares, movers))
        lacking_bytes = final_bytes - sum(map(self._rebuild_bytes, movers))
        noise_bytes = UNEVEN * final_bytes
        bytes_per_s = max(self._limits.get(member, 0) for member in movers)
        if bytes_per_s and lacking_bytes > noise_bytes:
            return lacking_bytes / bytes_per_s
        # Without a limit, `implied_bytes` is 0 and the movers' estimate stands. With one, at most `noise_bytes` seem to
        # be lacking, give or take as much again. An estimate that implies more than that is wrong.
        implied_bytes = (reported_s or 0.0) * bytes_per_s
        return reported_s if implied_bytes <= 2 * noise_bytes else None

    def _shares(self, member: str) -> int:
        """The member's part of the data: its number of seats under an erasure code, and otherwise of partitions."""
        seats = self._epoch.seats
        return seats.seats_of(member) if seats else self._epoch.table.partitions_of(member)

    def _rebuild_bytes(self, member: str) -> int:
        """The bytes that must be transferred to rebuild what a member holds. Rebuilding one fragment reads k others."""
        seats, coding = self._epoch.seats, self._snapshot.coding(member)
        reread = (seats.code.k - 1) * coding["held_bytes"] if seats and coding else 0
        return self._snapshot.info(member).get("used_bytes", 0) + reread

    def _catch_up_s(self, members: Collection[str], waiting: Mapping[str, int]) -> float | None:
        """Seconds until these members have caught up; None if that is not known for one of them. `waiting` has the
        number of undelivered hints by member."""
        left = []
        for member in members:
            if self._obstacle(member) or member in self._snapshot.silent:
                return None
            workers = self._workers(member, CATCHING_UP)
            estimates = [left_s for worker in workers if (left_s := worker.get("left_s")) is not None]
            rate = max(
                (worker.get("rate", 0.0) for worker in workers if worker.get("name") == "hints"), default=0.0
            )
            if waiting.get(member) and rate > 0:
                estimates.append(waiting[member] / rate)
            if any(worker.get("queue") and worker.get("left_s") is None for worker in workers):
                return None  # a busy worker has no estimate
            if estimates:
                left.append(max(estimates))
            elif member in self._snapshot.behind or member in self._limits or waiting[member] > FEW_HINTS:
                return None  # it needs more than the next poll
            else:
                left.append(POLL_S)
        return max(left, default=None)

    # --- words

    def _objects_text(self, lacking: int) -> str:
        if not self.objects or not lacking:  # the number is unknown, or rounds to 0
            return "Some objects"
        return f"{rough_share(lacking, self.objects).capitalize()} objects"

    def _time_left_text(self, left_s: float | None, members: Collection[str]) -> str:
        """The end of a sentence: why these members make no progress, or else the remaining time."""
        if obstacles := self._obstacles_text(members):
            return obstacles
        return "" if left_s is None else f"; {rough_duration(left_s)} left"

    def _obstacles_text(self, members: Collection[str]) -> str:
        obstacles = {obstacle for member in sorted(members) if (obstacle := self._obstacle(member))}
        return "".join(f"; {obstacle}" for obstacle in sorted(obstacles))

    def _obstacle(self, member: str) -> str:
        """Why a member cannot fetch missing copies; "" if it can."""
        name, info = names(self._names([member])), self._snapshot.info(member)
        if read_only(info):
            return f"the disk of {name} takes no writes"
        if info.get("full"):
            return f"the {'database ' if full_database_disk(info) else ''}disk of {name} is full"
        if any(worker.get("state") == "paused" for worker in self._workers(member, {*CATCHING_UP, *MOVING})):
            return f"repair is paused on {name}"
        return ""

    def _names(self, ids: Collection[str]) -> list[str]:
        if self._snapshot.by_machine:
            return self._snapshot.display_names(ids)
        return sorted(member.name for member in self._epoch.everybody if member.id in ids)

    def _with_verb(self, ids: Collection[str], singular: str, plural: str) -> str:
        subjects = self._names(ids)
        return f"{(names if self._snapshot.by_machine else listed)(subjects)} {plural if len(subjects) > 1 else singular}"
