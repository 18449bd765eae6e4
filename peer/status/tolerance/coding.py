"""Judges a cluster with a code: what may still fail, by the seats, and what is being recoded. Pure.

A holder counts only if it is known to lack nothing (`Snapshot.lacking_fragments`).
While fragments may be misplaced, the seats do not
say where the bytes are, and no margin is named.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, Literal

from peer.base.erasure import PLAIN
from peer.base.uncoded import CODER_WAITS
from peer.base.words import counted, names, with_verb
from peer.reports.advice import Step, advice, step
from peer.reports.records import Coding, Reason
from peer.reports.report import WorkerReport
from peer.status.capacity import forecast
from peer.status.members import Snapshot
from peer.status.node_status import ACT, FINE, MIND
from peer.status.reasons import span
from peer.status.tolerance.seatmap import SeatMap
from peer.status.tolerance.spread import Margin, Spread, fewer, for_good
from ring.epoch import Epoch
from ring.members import ACTIVE
from ring.seats import Seats
from ring.space import usable_bytes

CODER: Final = "coder"
"""The name of the worker."""
USUAL_RATIO: Final = 2 / 3
"""Data for each byte of fragments, where their code is no longer known."""


class Coded:
    """One snapshot of a cluster that has a code, or fragments of a former one."""

    def __init__(self, snapshot: Snapshot, seatmap: SeatMap) -> None:
        self._snapshot = snapshot
        self.seatmap = seatmap
        self._code = snapshot.epoch.code
        self.fragments_in_place = not snapshot.with_misplaced and not snapshot.hints_dropped
        """Whether every fragment that is not known to be missing is in its seat."""

    # --- what may fail

    def tolerates(self, peers: int) -> int:
        """How many peers may fail, if the heads allow `peers` and the margin is `known`."""
        spares = (
            self.seatmap.spread.spare(self._snapshot.lacking_fragments | one)
            for one in self._snapshot.reach.views()
        )
        return max(0, min(peers, *spares)) if self._code else peers

    def margin(self, heads: Margin) -> Margin:
        """The machines that may fail, given those that the heads allow."""
        if not self.fragments_in_place:
            return Margin(min(0, heads.machines), frozenset(self._snapshot.machines))
        seats = (
            self._snapshot.reach.margin(self.seatmap.spread, self._snapshot.lacking_fragments)
            if self._code
            else heads
        )
        return Margin(min(heads.machines, seats.machines), heads.needed | seats.needed)

    def safe_without(self, gone: Collection[str], *, recoding: bool = False) -> bool:
        """Whether every chunk is known to keep k fragments if these members stop. With `recoding`, misplaced fragments
        are taken to survive that if all others live, as one loss does by FRAG-2."""
        snapshot, spread = self._snapshot, self.seatmap.spread
        if spread.owners.isdisjoint(gone) and not any(map(snapshot.may_have_misplaced, gone)):
            return not self.seatmap.unreadable(snapshot.non_voting)
        known = self.fragments_in_place or (recoding and not snapshot.non_voting)
        return known and spread.spare(snapshot.lacking_fragments.union(gone)) >= 0

    def _survives(self) -> tuple[int | None, int | None]:
        """How many peers, and how many machines, may be lost for good (LOSS-1)."""
        if not self.fragments_in_place:
            return None, None
        snapshot, seatmap = self._snapshot, self.seatmap
        needs = [
            (seatmap.heads, snapshot.lacking_copies),
            (seatmap.voters, snapshot.non_voting),
            (seatmap.copies, snapshot.lacking_fragments),
            *([(seatmap.spread, snapshot.lacking_fragments)] if self._code else []),
        ]
        return (
            max(0, min(one.spare(unusable) for one, unusable in needs)),
            max(0, min(one.margin(unusable).machines for one, unusable in needs)),
        )

    # --- reasons and warnings

    def reasons(self) -> list[Reason]:
        snapshot, found = self._snapshot, list[Reason]()
        if unreadable := self.seatmap.unreadable(snapshot.non_voting):
            message = (
                f"the large objects of {counted(unreadable, 'partition')} cannot be read:"
                f" fewer than {self.seatmap.k} of their {self.seatmap.width} fragments are on peers that answer"
            )
            found.append({"code": "fragments_unreadable", "message": message})
        if self._vacant():
            width, holders = self.seatmap.width, len(self.seatmap.spread.owners)
            message = (
                f"the code {self._code} needs {width} peers, but only {holders}"
                f" hold fragments: {counted(width - holders, 'more is', 'more are')} needed"
            )
            fits = 3 <= snapshot.epoch.replicas <= holders
            recode = step(
                "run",
                purpose="choose a code that fits" if fits else "go back to copies",
                command=f"atoll ring set-code {'auto' if fits else 'off'}",
                otherwise="you cannot add a disk",
            )
            found.append({"code": "seats_vacant", "message": message})
            if snapshot.disks.of_member:
                found[-1].update(advice(add_disks_step(snapshot, width - holders), recode))
            elif not fits:
                found[-1]["remedy"] = f"Add {counted(width - holders, 'disk')}. {advice(recode)['remedy']}"
        if moving := self.moving():
            found.append({"code": "fragments_moving", "message": moving})
        return found

    def moving(self) -> str:
        """Why the seats do not say where all fragments are; "" if they do."""
        snapshot = self._snapshot
        if not snapshot.with_misplaced:
            waits = snapshot.epoch.unsettled and not snapshot.lacking_fragments
            return "the peers have yet to confirm that all fragments are in their places" if waits else ""
        if misplaced := self._sum("misplaced"):
            what = "moved or recoded" if self._code else "turned into copies"
            return f"{counted(misplaced, 'fragment is', 'fragments are')} still to be {what}"
        if absent := snapshot.with_misplaced & snapshot.non_voting:
            return f"fragments that were still to be moved may be only on {snapshot.describe(absent)}"
        return (
            f"misplaced fragments are still being looked for on {snapshot.describe(snapshot.with_misplaced)}"
        )

    def warnings(self) -> list[Reason]:
        plain = [
            one.name for one in self._snapshot.answering if self._snapshot.info(one.id).get("codec") == PLAIN
        ]
        message = "computes fragments in plain Python, some 30 times slower: it cannot use ISA-L"
        return [{"code": "codec_slow", "node": name, "message": f"{name} {message}"} for name in plain]

    def exposed(self, tolerates: int) -> list[Reason]:
        """The warning that the seats let no machine fail. That the only machine may not fail is no warning."""
        spread = self.seatmap.spread
        if self._code is None or len(spread.machines) < 2:
            return []
        if crowded := sorted(machine for machine, held in spread.max_copies.items() if held > self._code.m):
            message = (
                f"up to {max(spread.max_copies.values())} of the {self._code.width} fragments lie on one machine"
                f" ({names(crowded)}), and {self._code} survives the loss of only {self._code.m};"
                " if that machine fails, some data cannot be read"
            )
            todo = step(
                "run", purpose="add a machine, or choose a code that fits", command="atoll ring set-code auto"
            )
        elif (
            self.fragments_in_place
            and tolerates
            and self._snapshot.reach.margin(spread, self._snapshot.lacking_fragments).machines <= 0
        ):
            message = "no machine may fail now, because fragments on others are missing or out of reach"
            todo = step("wait", purpose="all fragments are there again before you stop a machine")
        else:
            return []
        return [{"code": "no_machine_may_fail", "message": message, **advice(todo)}]

    # --- the record

    def to_map(self, peers: int, machines: int | None) -> Coding:
        """`peers` and `machines` may fail while clients go on; `machines` is None unless the cluster is shown by machine."""
        snapshot, epoch, seatmap = self._snapshot, self._snapshot.epoch, self.seatmap
        ratio = seatmap.k / seatmap.width if self._code else 1 / epoch.table.width
        stored, copies, moving = self._stored(), self._sum("copy_bytes"), self._sum("moving_bytes")
        waiting = copies / epoch.table.width + moving * (ratio if self._code else USUAL_RATIO)
        done = max(0, stored - copies - moving) * ratio
        looked = all(snapshot.has_counted_misplaced(one.id) for one in snapshot.living)
        survives_disks, survives_machines = self._survives()
        used = self._used(ratio)
        rooms = forecast.rooms({one.id: snapshot.info(one.id) for one in epoch.members})
        told: Coding = {
            "code": str(self._code) if self._code else None,
            "raw_bytes": sum(one.weight for one in epoch.members if one.state == ACTIVE),
            "usable_bytes": max(used, usable_bytes(epoch, rooms)),  # the others go on when one disk is full
            "used_bytes": used,
            "survives_disks": survives_disks,
            "survives_machines": survives_machines,
            "vacant": self._vacant(),
            "unreadable": seatmap.unreadable(snapshot.non_voting),
            "as_copies": seatmap.as_copies(snapshot.non_voting | snapshot.read_only | snapshot.full),
            "copy_bytes": copies // epoch.table.width,
            "moving_bytes": moving,
            "done": looked and not (waiting or snapshot.with_misplaced or epoch.unsettled),
            "part": int(1000 * done / (done + waiting)) / 1000 if waiting else None,
            "left_s": self.left_s() if waiting else None,
            "message": "",
            "look": FINE,
        }
        sentences = [self._margin(told, peers, machines), self._new_data(told), self._progress(told)]
        told["message"] = " ".join(filter(None, sentences))
        told["look"] = ACT if told["unreadable"] else FINE if peers and not told["as_copies"] else MIND
        if (
            epoch.kind == "final"
            and self.fragments_in_place
            and not snapshot.lacking_fragments
            and seatmap.offer
        ):
            told["offer"] = seatmap.offer
        return told

    def left_s(self) -> float | None:
        """Seconds that the slowest coder needs; None if one with work does not say, or if the work waits."""
        if self._waits():
            return None
        times: list[float] = []
        for member in self._snapshot.living:
            if (coder := self._coder(member.id)) and coder["queue"]:
                if (left_s := coder.get("left_s")) is None:
                    return None
                times.append(left_s)
        return round(max(times), 1) if times else None

    def _coder(self, member: str) -> WorkerReport | None:
        return next(
            (one for one in self._snapshot.healing(member).get("workers", ()) if one["name"] == CODER), None
        )

    def _waits(self) -> str:
        """What holds the coders back, to follow "coding"; "" if nothing is known to."""
        snapshot = self._snapshot
        targets = self.seatmap.spread.owners if self._code else self.seatmap.copies.owners
        if down := targets & (snapshot.non_voting | snapshot.read_only):
            return f"waits for {snapshot.describe(down)}"
        if self._vacant():
            return "waits for more disks"
        coders = {one.id: coder for one in snapshot.answering if (coder := self._coder(one.id))}
        if paused := [member for member, coder in coders.items() if coder["state"] == "paused"]:
            return f"is paused on {snapshot.describe(paused)}"
        if not any(coder["rate"] for coder in coders.values() if coder["queue"]):
            for member, coder in coders.items():
                if why := coder["last_error"]:
                    return why if CODER_WAITS.match(why) else f"fails on {snapshot.describe([member])}: {why}"
        return ""

    def _vacant(self) -> int:
        seats = self._snapshot.epoch.seats
        return seats.vacant if seats else 0

    def _sum(self, what: Literal["copy_bytes", "moving_bytes", "misplaced"]) -> int:
        reports = (self._snapshot.coding(member.id) for member in self._snapshot.living)
        return sum(told[what] for told in reports if told)

    def _used(self, ratio: float) -> int:
        """What the data takes of the usable space once it has its form. `ratio`: data for each byte on the disks."""
        snapshot, table = self._snapshot, self._snapshot.epoch.table
        data = forecast.stored(snapshot.epoch, {one.id: snapshot.info(one.id) for one in snapshot.living})
        return round((data.small * table.width * ratio + data.copies + data.coded) * table.partitions)

    def _stored(self) -> float:
        """Bytes on all disks. A member that has never reported is taken to be as full as the others."""
        members = self._snapshot.epoch.members
        used = {one: self._snapshot.info(one.id).get("used_bytes") for one in members}
        told = {one: value for one, value in used.items() if value is not None}
        unknown = sum(one.weight for one in members if one not in told and one.state == ACTIVE)
        return sum(told.values()) * (1 + unknown / max(1, sum(one.weight for one in told)))

    # --- sentences

    def _margin(self, told: Coding, peers: int, machines: int | None) -> str:
        noun, survives = "peer" if machines is None else "disk", told["survives_disks"]
        if told["unreadable"]:
            return f"The large objects of {counted(told['unreadable'], 'partition')} cannot be read."
        if survives is None:
            down = not self._snapshot.non_voting.isdisjoint(self.seatmap.copies.owners)
            return f"No further {noun} may fail." if down else "What may fail is not known yet."
        if not peers:
            return f"No further {noun} may fail."
        return sentence(_may_fail(peers, machines), fewer(survives, peers, noun))

    def _new_data(self, told: Coding) -> str:
        part = told["as_copies"] / self._snapshot.epoch.table.partitions
        if part in (0, 1):
            return "New data is stored as copies." if part else ""
        return f"{percent(part)} of new data is stored as copies."

    def _progress(self, told: Coding) -> str:
        if told["part"] is None:
            return (
                ""
                if told["done"] or self._snapshot.epoch.unsettled or self._snapshot.lacking_fragments
                else "Atoll looks for data to recode."
            )
        if not told["moving_bytes"]:
            what = "is still copies, and is being coded"
        else:
            what = "is being moved or recoded" if self._code else "is being turned into copies"
        if waits := self._waits():
            what = "is still to be moved or recoded" if told["moving_bytes"] else "is still copies"
            return f"{percent(1 - told['part'])} of the data {what}; coding {waits}."
        left = "" if told["left_s"] is None else f"; {span(told['left_s'])} left"
        return f"{percent(1 - told['part'])} of the data {what}{left}."


def add_disks_step(snapshot: Snapshot, count: int) -> Step:
    """Add disks that are no smaller than the smallest, to the machine that has the fewest."""
    active = [member for member in snapshot.epoch.members if member.state == ACTIVE]
    machine = min((len(snapshot.machines[member.zone]), member.zone) for member in active)[1]
    return step("add_disks", machine=machine, count=count, bytes=min(member.weight for member in active))


def afterwards(wanted: Epoch, seats: Seats, dead: Collection[str], by_machine: bool) -> str:
    """What may fail once the ring is `wanted` and all data is in its `seats`, if `dead` members are still dead."""
    zones, code = {member.id: member.zone for member in wanted.members}, seats.code
    holders = Spread((filter(None, row) for row in seats.rows), zones, code.k)
    spreads = Spread.after(wanted), holders
    peers = max(0, min(one.spare(dead) for one in spreads))
    machines = max(0, min(one.margin(dead).machines for one in spreads)) if by_machine else None
    keepers = (
        counted(len(holders.machines), "machine") if by_machine else counted(len(holders.owners), "peer")
    )
    told = f"Afterwards large objects are stored as {code} on {keepers}"
    if seats.vacant:
        told += f", with only {len(holders.owners)} of their {code.width} fragments"
    elif len(holders.machines) > 1 and (most := max(holders.max_copies.values())) > code.m:
        told += f", up to {most} fragments on one machine"
    if down := [one.name for one in wanted.members if one.id in holders.owners and one.id in dead]:
        return f"{told}. {_may_fail(peers, machines)} while {with_verb(down)} down."
    limit = for_good(wanted, dead, peers, "disk" if by_machine else "peer")
    return sentence(f"{told}. {_may_fail(peers, machines).replace('another', 'a')}", limit)


def sentence(*clauses: str) -> str:
    return f"{'; '.join(filter(None, clauses))}."


def _may_fail(peers: int, machines: int | None) -> str:
    """What clients would notice. `machines` is None unless the cluster is shown by machine."""
    noun = "peer" if machines is None else "disk"
    if not peers:
        return f"Some requests fail if another {noun} does"
    some = noun if peers == 1 else f"{peers} {noun}s"
    if machines:
        some += f" or {'machine' if peers == 1 else counted(machines, 'machine')}"
    but = ", but not if a machine does" if machines == 0 else ""
    return f"Reads and writes continue if any {some} {'fails' if peers == 1 else 'fail'}{but}"


def percent(part: float) -> str:
    """A part above 0 in whole percent, which are 100 only if it is all."""
    return "100 %" if part >= 1 else "Less than 1 %" if part < 0.005 else f"{min(99, round(100 * part))} %"
