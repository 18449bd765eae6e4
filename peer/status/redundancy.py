"""Says in one sentence whether every object has all its copies. If not, also how many objects lack one, and for how long.

The sentence never claims more than is known. It says that all copies are there only if no owner is dead, no peer is
silent or behind, no data is being moved, and no repair is due. Numbers of objects are estimates: the living peers
report how many objects they hold in how many partitions, and objects are spread evenly over partitions. A remaining
time is given only while data moves. With a code no number is given, because each chunk of an object has other holders.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Literal

from peer.base.remedies import listed, several
from peer.reports import records
from peer.reports.report import HealingReport, Report, WorkerReport
from peer.status import work
from peer.status.coding import Coded
from peer.status.reasons import read_only, span
from ring.epoch import Epoch

CATCHING_UP = ("hints", "anti-entropy", "recovery")
MOVING = ("transition", "anti-entropy")
"""Workers that restore copies, and workers that move them. The queues of other workers hold nothing that a copy depends
on."""
FEW_HINTS = 1000
POLL_S = 5.0
"""A peer asks the others at least this often for changes that they keep for it."""


class Redundancy:
    """Compares the copies that the ring requires with what the living peers report."""

    def __init__(
        self, epoch: Epoch, dead: Collection[str], behind: Collection[str], infos: Mapping[str, Report], unhealed: bool,
        silent: Collection[str] = (), named: Callable[[Collection[str]], str] | None = None, coded: Coded | None = None,
        removable: bool = False,
    ) -> None:  # fmt: skip
        """Members are given by id. `behind`: living members that may lack data. `silent`: living members that did not
        answer just now; only those in `behind` count. `infos`: what each living member last reported. `unhealed`:
        whether `health.unhealed` finds a reason. `named` puts members into words, if not by their own names.
        `removable`: whether the cluster can go on without the dead."""
        self._back = "back or removed" if removable else "back"
        self._names = named or self._own_names
        self._epoch = epoch
        self._coded = coded
        self._one = "one of their copies" if coded is None else "a copy or a fragment"
        self._dead = frozenset(dead)
        self._behind = frozenset(behind)
        self._infos = infos
        self._unhealed = unhealed
        self._silent = self._behind.intersection(silent)
        self._told: dict[str, HealingReport] = {
            member: info.get("healing", {}) for member, info in infos.items()
        }
        self._partitions = 1 << epoch.partition_power
        self._per_partition = self._mean()
        self.objects = round(self._per_partition * self._partitions)

    def to_map(self) -> records.Redundancy:
        lacking, left_s, message = self._judge()
        copies = "copy" if self._epoch.replicas == 1 else f"{self._epoch.replicas} copies"
        whole = f"is whole: {self._epoch.code}" if self._epoch.code else f"has its {copies}"
        return {
            "whole": not message,
            "lacking": lacking,
            "objects": self.objects,
            "left_s": None if left_s is None else round(left_s, 1),
            "message": message or f"Every object {whole}.",
        }

    def _judge(self) -> tuple[int, float | None, str]:
        """How many objects lack a copy, for how many more seconds (None if unknown), and a sentence about it, "" if all
        copies are there. Only the worst cause is reported. The number is an estimate, and 0 if it is unknown; for
        damage it counts chunks or rows."""
        for look in (
            self._of_the_dead,
            self._of_misplaced,
            self._of_moves,
            self._of_those_behind,
            self._of_damage,
            self._of_few_peers,
            self._of_vacant_seats,
        ):
            found = look()
            if found is not None:
                return found
        return 0, None, ""

    # --- reasons why copies are missing, the worst first

    def _of_the_dead(self) -> tuple[int, float | None, str] | None:
        """(objects that lack a copy, seconds left, sentence) for copies whose owners are dead; None if there are none.
        While the ring is being changed, a dead member that only the new ring has does not count. The seconds are None
        unless a change under way removes all the dead."""
        before = self._epoch.previous
        # A member that only the new ring has is still taking over its first partitions: no copy is missing with it.
        dead = self._dead if before is None else self._dead.intersection(before.member_ids)
        if not dead:
            return None
        hit = sum(not dead.isdisjoint(self._owners(partition)) for partition in range(self._partitions))
        if not hit:
            return None  # they own nothing
        merging = self._sum("merging")
        if self._epoch.kind == "joint" and dead.isdisjoint(self._epoch.table.member_ids):
            # the new ring has none of the dead members: others take their places
            hit = min(hit, merging) if merging else hit
            return self._lacking(self._objects_in(hit), self._left(MOVING), self._epoch_members())
        names = self._names(dead)
        they = "are" if several(names) else "is"
        lacking = self._objects_in(hit)
        message = f"{self._subject(lacking)} lack {self._one} until {names} {they} {self._back}."
        return lacking, None, message

    def _of_misplaced(self) -> tuple[int, float | None, str] | None:
        if self._coded is None or not self._coded.moving():
            return None
        message = "Until all fragments are in their places, it is not known whether any are missing."
        return 0, self._coded.left_s(), message

    def _of_moves(self) -> tuple[int, float | None, str] | None:
        """(objects that lack a copy, seconds left, sentence) for copies that new owners still have to get; None if no
        data moves and the ring is not being changed."""
        merging, fetching = self._sum("merging"), self._sum("fetching")
        if not (merging or fetching or self._epoch.kind == "joint"):
            return None
        lacking, left_s = self._objects_in(max(merging, fetching)), self._left(MOVING)
        what = f"{self._subject(lacking)} are still to be copied to their new owners"
        return lacking, left_s, f"{what}{self._time_left(left_s, self._epoch_members())}."

    def _of_those_behind(self) -> tuple[int, float | None, str] | None:
        """(objects that lack a copy, seconds left, sentence) for living members that are behind or silent, or for which
        hints wait; None if there are none. Each hint counts as one object, up to the estimated number of all objects;
        without hints the number is 0."""
        waiting = {target: count for target, count in self._waiting().items() if count}
        if not (self._behind or waiting):
            return None
        members = self._behind | set(waiting)
        left_s = self._catch_up_s(waiting)
        if waiting:
            return self._lacking(
                min(sum(waiting.values()), self.objects or sum(waiting.values())), left_s, members
            )
        if self._silent:
            they = "do" if several(self._names(self._silent)) else "does"
            message = f"{self._names(self._silent)} {they} not answer, so it is not known which copies exist."
            return 0, None, message
        names = self._names(members)
        they = "are" if several(names) else "is"
        return (
            0,
            left_s,
            f"{names} may lack copies, and {they} comparing with the others{self._time_left(left_s, members)}.",
        )

    def _of_damage(self) -> tuple[int, float | None, str] | None:
        """(count, None, sentence) for faults that need repair; None if `unhealed` is False. The count is that of
        damaged or missing chunks, or else that of damaged rows. It is 0 for any other fault."""
        if not self._unhealed:
            return None
        chunks, rows = self._sum("missing") + self._sum("damaged"), self._sum("damaged_rows")
        if rows and not chunks:
            what = "1 row of metadata is damaged" if rows == 1 else f"{rows:,} rows of metadata are damaged"
            return rows, None, f"{what}; other peers have good copies{self._pauses(self._epoch_members())}."
        if not chunks:
            return 0, None, f"Some objects may lack {self._one}; all peers compare what they hold."
        mended = "copy; it is fetched" if self._coded is None else "copy or fragment; it is restored"
        what = "1 chunk lacks" if chunks == 1 else f"{chunks:,} chunks lack"
        return (
            chunks,
            None,
            f"{what} a good {mended} from the others{self._pauses(self._epoch_members())}.",
        )

    def _of_few_peers(self) -> tuple[int, float | None, str] | None:
        """(all objects, None, sentence) if there are fewer owners than replicas; else None."""
        epoch = self._epoch
        if epoch.table.width >= epoch.replicas:
            return None
        message = f"Every object has {epoch.table.width} of {epoch.replicas} copies: more peers are needed."
        return self.objects, None, message

    def _of_vacant_seats(self) -> tuple[int, float | None, str] | None:
        if (seats := self._epoch.seats) is None or not seats.vacant:
            return None
        message = f"Large objects have {len(seats.member_ids)} of {seats.code.width} fragments: more peers are needed."
        return 0, None, message

    # --- numbers

    def _mean(self) -> float:
        """Mean number of objects in a partition; 0 until a peer has counted its own."""
        counted = self._sum("counted")
        return self._sum("objects") / counted if counted else 0.0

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

    def _waiting(self) -> dict[str, int]:
        """Living member -> number of hints that living members keep for it."""
        found: dict[str, int] = {}
        for told in self._told.values():
            for target, count in told.get("hints", {}).items():
                if target in self._infos:
                    found[target] = found.get(target, 0) + count
        return found

    def _workers(self, member: str, names: Collection[str]) -> list[WorkerReport]:
        """The reported status of each of a member's workers that has one of these names."""
        return [one for one in self._told.get(member, {}).get("workers", ()) if one.get("name") in names]

    def _left(self, names: Collection[str]) -> float | None:
        """Seconds until no peer merges or fetches; None if one cannot tell. If a peer is too old to say, the workers with
        these `names` count, although their queues also hold routine comparisons."""
        moving = [told for told in self._told.values() if told.get("merging") or told.get("fetching")]
        if all("moving_s" in told for told in moving):
            times = [left_s for told in moving if (left_s := told["moving_s"]) is not None]
            return max(times, default=None) if len(times) == len(moving) else None
        return work.left_s(one for member in self._told for one in self._workers(member, names))

    def _catch_up_s(self, waiting: Mapping[str, int]) -> float | None:
        """Estimated seconds until no member is behind, and all hints in `waiting` (from `_waiting`) are delivered. None
        if one of these members is blocked (`_stuck`), or has work without an estimate, or if there is no such member.
        Up to FEW_HINTS without an estimate count as POLL_S."""
        left = []
        for member in self._behind | set(waiting):
            if self._stuck(member):
                return None
            workers = self._workers(member, CATCHING_UP)
            told = [left_s for one in workers if (left_s := one.get("left_s")) is not None]
            rate = max((one.get("rate", 0.0) for one in workers if one.get("name") == "hints"), default=0.0)
            if waiting.get(member) and rate > 0:
                told.append(waiting[member] / rate)
            unknown = any(one.get("queue") and one.get("left_s") is None for one in workers)
            if unknown or (not told and (member in self._behind or waiting[member] > FEW_HINTS)):
                return None
            left.append(max(told, default=POLL_S))
        return max(left, default=None)

    # --- words

    def _lacking(
        self, lacking: int, left_s: float | None, members: Collection[str]
    ) -> tuple[int, float | None, str]:
        """(`lacking`, `left_s`, a sentence that so many objects lack a copy). The sentence ends with the time left, or
        with why some of `members` cannot fetch the copies."""
        return (
            lacking,
            left_s,
            f"{self._subject(lacking)} lack {self._one}{self._time_left(left_s, members)}.",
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
        return "" if left_s is None else f"; {span(left_s)} left"

    def _pauses(self, members: Collection[str]) -> str:
        """The reasons why some of these members cannot fetch missing copies, as the end of a sentence; "" if all can."""
        stuck = {why for member in sorted(members) if (why := self._stuck(member))}
        return "".join(f"; {why}" for why in sorted(stuck))

    def _stuck(self, member: str) -> str:
        """Why a member cannot fetch missing copies, by its report: its disk is read-only or full, or a worker in
        CATCHING_UP or MOVING is paused. Returns "" otherwise."""
        name = self._names([member])
        if read_only(self._infos.get(member, {})):
            return f"the disk of {name} takes no writes"
        if self._infos.get(member, {}).get("full"):
            return f"the disk of {name} is full"
        if any(one.get("state") == "paused" for one in self._workers(member, {*CATCHING_UP, *MOVING})):
            return f"healing is paused on {name}"
        return ""

    def _epoch_members(self) -> list[str]:
        """The ids of the living members of the ring."""
        return [member.id for member in self._epoch.members if member.id in self._infos]

    def _own_names(self, ids: Collection[str]) -> str:
        """The sorted names of these members as a phrase: "a, b and c". Ids that the epoch does not know are left out."""
        return listed(sorted(member.name for member in self._epoch.everybody if member.id in ids))
