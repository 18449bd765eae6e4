"""Reports on a cluster that uses erasure coding: how many more failures it tolerates, and how far recoding has got.

A code k+m stores each large chunk as k + m fragments, of which any k are enough to read it. A *seat* is the duty to
keep one of these fragments for all chunks of a partition, and its *holder* is the member that has the seat. Metadata
(*heads*) and small chunks are still stored as copies, on the partition's owners.

Tolerance is computed from the seats, and a holder counts only if it is known to lack no fragment. After a change of
the ring, fragments can be *misplaced*: they have a former code, or are on a former holder. The seats then do not
show where the data is, so no tolerance is promised. This module does no I/O.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, Literal

from peer.base.erasure import PLAIN
from peer.base.uncoded import CODER_WAITS
from peer.base.words import counted, with_verb
from peer.reports.advice import Step, step
from peer.reports.records import Coding, Reason
from peer.reports.report import WorkerReport
from peer.status import health_texts as texts
from peer.status.capacity import forecast
from peer.status.members import Snapshot
from peer.status.node_status import CAUTION, FINE, URGENT
from peer.status.tolerance.seatmap import SeatMap
from peer.status.tolerance.spread import Margin, Spread, fewer, permanent_loss_remark
from ring.epoch import Epoch
from ring.members import ACTIVE
from ring.seats import Seats
from ring.space import usable_bytes

CODER: Final = "coder"
"""The name of the background worker that turns copies into fragments, and moves or recodes misplaced fragments."""
USUAL_RATIO: Final = 2 / 3
"""The assumed bytes of data for each byte of fragments, if the code of these fragments is no longer known."""


class Coded:
    """Evaluates one snapshot of a cluster that has a code, or still has fragments of a former code."""

    def __init__(self, snapshot: Snapshot, seatmap: SeatMap) -> None:
        self._snapshot = snapshot
        self.seatmap = seatmap
        self._code = snapshot.epoch.code
        self.fragments_in_place = not snapshot.with_misplaced and not snapshot.hints_dropped
        """Whether every fragment is in its seat, except for those that are known to be missing."""

    # --- what may fail

    def tolerates(self, peers: int) -> int:
        """How many peers may fail while clients go on, given that the metadata tolerates `peers` failures.

        The result is valid only if `fragments_in_place`.
        """
        spares = (
            self.seatmap.spread.spare(self._snapshot.lacking_fragments | unreachable)
            for unreachable in self._snapshot.reach.views()
        )
        return max(0, min(peers, *spares)) if self._code else peers

    def margin(self, heads: Margin) -> Margin:
        """Which machines may fail. `heads` is the margin of the metadata, which the fragments can only lower."""
        if not self.fragments_in_place:
            return Margin(min(0, heads.machines), frozenset(self._snapshot.machines))
        fragments = (
            self._snapshot.reach.margin(self.seatmap.spread, self._snapshot.lacking_fragments)
            if self._code
            else heads
        )
        return Margin(min(heads.machines, fragments.machines), heads.needed | fragments.needed)

    def safe_without(self, gone: Collection[str], *, recoding: bool = False) -> bool:
        """Whether every chunk is known to keep k fragments if the members in `gone` stop.

        With `recoding`, misplaced fragments are assumed to survive this if all members are up, because any
        acknowledged chunk survives one loss (FRAG-2).
        """
        snapshot, spread = self._snapshot, self.seatmap.spread
        if spread.owners.isdisjoint(gone) and not any(map(snapshot.may_have_misplaced, gone)):
            return not self.seatmap.unreadable(snapshot.non_voting)
        trusts_seats = self.fragments_in_place or (recoding and not snapshot.non_voting)
        return trusts_seats and spread.spare(snapshot.lacking_fragments.union(gone)) >= 0

    def _survivable_losses(self) -> tuple[int | None, int | None]:
        """How many peers, and how many machines, may be lost permanently (LOSS-1); None where that is unknown."""
        if not self.fragments_in_place:
            return None, None
        snapshot, seatmap = self._snapshot, self.seatmap
        # Each pair has sets of members of which enough must remain, and the members that already do not count.
        requirements = [
            (seatmap.heads, snapshot.lacking_copies),
            (seatmap.voters, snapshot.non_voting),
            (seatmap.copies, snapshot.lacking_fragments),
            *([(seatmap.spread, snapshot.lacking_fragments)] if self._code else []),
        ]
        return (
            max(0, min(spread.spare(unusable) for spread, unusable in requirements)),
            max(0, min(spread.margin(unusable).machines for spread, unusable in requirements)),
        )

    # --- reasons and warnings

    def reasons(self) -> list[Reason]:
        """The health reasons about fragments: too few to read, too few holders, or still being moved."""
        snapshot, reasons = self._snapshot, list[Reason]()
        if unreadable := self.seatmap.unreadable(snapshot.non_voting):
            reasons.append(texts.fragments_unreadable(unreadable, self.seatmap.k, self.seatmap.width))
        if self._vacant_seats():
            width, holders = self.seatmap.width, len(self.seatmap.spread.owners)
            add_disks = add_disks_step(snapshot, width - holders) if snapshot.disks.of_member else None
            another_fits = 3 <= snapshot.epoch.replicas <= holders
            reasons.append(
                texts.seats_vacant(str(self._code), width, holders, add_disks, another_fits=another_fits)
            )
        if moving := self.moving():
            reasons.append(texts.FRAGMENTS_MOVING(moving))
        return reasons

    def moving(self) -> str:
        """A sentence that explains why fragments may not be in their seats; "" if all are."""
        snapshot = self._snapshot
        if not snapshot.with_misplaced:
            is_unconfirmed = snapshot.epoch.unsettled and not snapshot.lacking_fragments
            return texts.FRAGMENTS_UNCONFIRMED if is_unconfirmed else ""
        if misplaced := self._total("misplaced"):
            return texts.fragments_to_move(misplaced, has_code=bool(self._code))
        if absent := snapshot.with_misplaced & snapshot.non_voting:
            return texts.fragments_only_on(snapshot.describe(absent))
        return texts.fragments_sought_on(snapshot.describe(snapshot.with_misplaced))

    def warnings(self) -> list[Reason]:
        """A warning for each peer that lacks ISA-L, the fast library for erasure coding."""
        snapshot = self._snapshot
        return [
            texts.codec_slow(peer.name)
            for peer in snapshot.answering
            if snapshot.info(peer.id).get("codec") == PLAIN
        ]

    def exposed(self, tolerates: int) -> list[Reason]:
        """The warning that fragments become unreadable if one machine fails, if that is so.

        `tolerates` is the number of peers that may fail. A cluster of one machine gets no warning.
        """
        spread = self.seatmap.spread
        if self._code is None or len(spread.machines) < 2:
            return []
        if crowded := sorted(machine for machine, held in spread.max_copies.items() if held > self._code.m):
            shared = max(spread.max_copies.values())
            return [
                texts.fragments_share_machine(
                    crowded, shared, str(self._code), self._code.width, self._code.m
                )
            ]
        if not (self.fragments_in_place and tolerates):
            return []
        margin = self._snapshot.reach.margin(spread, self._snapshot.lacking_fragments)
        return [texts.no_machine_until_repaired(has_fragments=True)] if margin.machines <= 0 else []

    # --- the summary for the API

    def to_map(self, peers: int, machines: int | None) -> Coding:
        """Build the `coding` part of the cluster's status: space, tolerance, progress, and a message about them.

        `peers` and `machines` are how many of each may fail while clients go on. `machines` is None unless status
        groups the peers by machine.
        """
        snapshot, epoch, seatmap = self._snapshot, self._snapshot.epoch, self.seatmap
        data_ratio = seatmap.k / seatmap.width if self._code else 1 / epoch.table.width
        stored, copies, moving = (
            self._bytes_on_disks(),
            self._total("copy_bytes"),
            self._total("moving_bytes"),
        )
        # Progress is measured in bytes of data, without further copies and parity.
        data_waiting = copies / epoch.table.width + moving * (data_ratio if self._code else USUAL_RATIO)
        data_done = max(0, stored - copies - moving) * data_ratio
        all_scanned = all(snapshot.has_counted_misplaced(member.id) for member in snapshot.living)
        survives_disks, survives_machines = self._survivable_losses()
        used = self._used_bytes(data_ratio)
        rooms = forecast.rooms({member.id: snapshot.info(member.id) for member in epoch.members})
        summary: Coding = {
            "code": str(self._code) if self._code else None,
            "raw_bytes": sum(member.weight for member in epoch.members if member.state == ACTIVE),
            "usable_bytes": max(used, usable_bytes(epoch, rooms)),  # the others go on when one disk is full
            "used_bytes": used,
            "survives_disks": survives_disks,
            "survives_machines": survives_machines,
            "vacant": self._vacant_seats(),
            "unreadable": seatmap.unreadable(snapshot.non_voting),
            "as_copies": seatmap.as_copies(snapshot.non_voting | snapshot.read_only | snapshot.full),
            "copy_bytes": copies // epoch.table.width,
            "moving_bytes": moving,
            "done": all_scanned and not (data_waiting or snapshot.with_misplaced or epoch.unsettled),
            "part": int(1000 * data_done / (data_done + data_waiting)) / 1000 if data_waiting else None,
            "left_s": self.left_s() if data_waiting else None,
            "message": "",
            "look": FINE,
        }
        sentences = [
            self._tolerance_sentence(summary, peers, machines),
            self._new_data_sentence(summary),
            self._progress_sentence(summary),
        ]
        summary["message"] = " ".join(filter(None, sentences))
        summary["look"] = (
            URGENT if summary["unreadable"] else FINE if peers and not summary["as_copies"] else CAUTION
        )
        if (
            epoch.kind == "final"
            and self.fragments_in_place
            and not snapshot.lacking_fragments
            and seatmap.offer
        ):
            summary["offer"] = seatmap.offer
        return summary

    def left_s(self) -> float | None:
        """Seconds until the slowest coder is done; None if the work is blocked, or a busy coder has no estimate."""
        if self._why_coding_waits():
            return None
        estimates_s: list[float] = []
        for member in self._snapshot.living:
            if (coder := self._coder_report(member.id)) and coder["queue"]:
                if (left_s := coder.get("left_s")) is None:
                    return None
                estimates_s.append(left_s)
        return round(max(estimates_s), 1) if estimates_s else None

    def _coder_report(self, member: str) -> WorkerReport | None:
        return next(
            (
                worker
                for worker in self._snapshot.healing(member).get("workers", ())
                if worker["name"] == CODER
            ),
            None,
        )

    def _why_coding_waits(self) -> str:
        """A phrase that completes "coding ...", such as "waits for more disks"; "" if nothing blocks the coders."""
        snapshot = self._snapshot
        targets = self.seatmap.spread.owners if self._code else self.seatmap.copies.owners
        if down := targets & (snapshot.non_voting | snapshot.read_only):
            return f"waits for {snapshot.describe(down)}"
        if self._vacant_seats():
            return "waits for more disks"
        coders = {
            member.id: coder for member in snapshot.answering if (coder := self._coder_report(member.id))
        }
        if paused := [member for member, coder in coders.items() if coder["state"] == "paused"]:
            return f"is paused on {snapshot.describe(paused)}"
        if not any(coder["rate"] for coder in coders.values() if coder["queue"]):
            for member, coder in coders.items():
                if error := coder["last_error"]:
                    return (
                        error
                        if CODER_WAITS.match(error)
                        else f"fails on {snapshot.describe([member])}: {error}"
                    )
        return ""

    def _vacant_seats(self) -> int:
        seats = self._snapshot.epoch.seats
        return seats.vacant if seats else 0

    def _total(self, field: Literal["copy_bytes", "moving_bytes", "misplaced"]) -> int:
        reports = (self._snapshot.coding(member.id) for member in self._snapshot.living)
        return sum(report[field] for report in reports if report)

    def _used_bytes(self, data_ratio: float) -> int:
        """How much of the usable space the data takes once recoding is done.

        Usable space is counted in large objects. Small chunks stay copies, so their bytes on disk are converted with
        `data_ratio`, the bytes of data for each byte on disk.
        """
        snapshot, table = self._snapshot, self._snapshot.epoch.table
        data = forecast.stored(
            snapshot.epoch, {member.id: snapshot.info(member.id) for member in snapshot.living}
        )
        return round((data.small * table.width * data_ratio + data.copies + data.coded) * table.partitions)

    def _bytes_on_disks(self) -> float:
        """The bytes on all disks. A member that has never reported is assumed to be as full as the others."""
        members = self._snapshot.epoch.members
        used = {member: self._snapshot.info(member.id).get("used_bytes") for member in members}
        reported = {member: size for member, size in used.items() if size is not None}
        unreported_weight = sum(
            member.weight for member in members if member not in reported and member.state == ACTIVE
        )
        return sum(reported.values()) * (
            1 + unreported_weight / max(1, sum(member.weight for member in reported))
        )

    # --- sentences

    def _tolerance_sentence(self, summary: Coding, peers: int, machines: int | None) -> str:
        noun, survives = "peer" if machines is None else "disk", summary["survives_disks"]
        if summary["unreadable"]:
            return f"The large objects of {counted(summary['unreadable'], 'partition')} cannot be read."
        if survives is None:
            an_owner_is_down = not self._snapshot.non_voting.isdisjoint(self.seatmap.copies.owners)
            return f"No further {noun} may fail." if an_owner_is_down else "What may fail is not known yet."
        if not peers:
            return f"No further {noun} may fail."
        return join_clauses(_client_impact(peers, machines), fewer(survives, peers, noun))

    def _new_data_sentence(self, summary: Coding) -> str:
        fraction = summary["as_copies"] / self._snapshot.epoch.table.partitions
        if fraction in (0, 1):
            return "New data is stored as copies." if fraction else ""
        return f"{percent(fraction)} of new data is stored as copies."

    def _progress_sentence(self, summary: Coding) -> str:
        if summary["part"] is None:
            return (
                ""
                if summary["done"] or self._snapshot.epoch.unsettled or self._snapshot.lacking_fragments
                else "Atoll looks for data to recode."
            )
        if not summary["moving_bytes"]:
            state = "is still copies, and is being coded"
        else:
            state = "is being moved or recoded" if self._code else "is being turned into copies"
        if obstacle := self._why_coding_waits():
            state = "is still to be moved or recoded" if summary["moving_bytes"] else "is still copies"
            return f"{percent(1 - summary['part'])} of the data {state}; coding {obstacle}."
        time_left = "" if summary["left_s"] is None else f"; {texts.rough_duration(summary['left_s'])} left"
        return f"{percent(1 - summary['part'])} of the data {state}{time_left}."


def add_disks_step(snapshot: Snapshot, count: int) -> Step:
    """The advice to add `count` disks, each at least as large as the smallest, to the machine with the fewest."""
    active = [member for member in snapshot.epoch.members if member.state == ACTIVE]
    machine = min((len(snapshot.machines[member.zone]), member.zone) for member in active)[1]
    return step("add_disks", machine=machine, count=count, bytes=min(member.weight for member in active))


def describe_planned_code(wanted: Epoch, seats: Seats, dead: Collection[str], by_machine: bool) -> str:
    """Describe, for the plan of a ring change, how large objects will be stored and what may then fail.

    `wanted` is the ring after the change, and `seats` are its seats. The members in `dead` are assumed to stay down.
    """
    zones, code = {member.id: member.zone for member in wanted.members}, seats.code
    holders = Spread((filter(None, row) for row in seats.rows), zones, code.k)
    spreads = Spread.after(wanted), holders
    peers = max(0, min(spread.spare(dead) for spread in spreads))
    machines = max(0, min(spread.margin(dead).machines for spread in spreads)) if by_machine else None
    holders_text = (
        counted(len(holders.machines), "machine") if by_machine else counted(len(holders.owners), "peer")
    )
    text = f"Afterwards large objects are stored as {code} on {holders_text}"
    if seats.vacant:
        text += f", with only {len(holders.owners)} of their {code.width} fragments"
    elif len(holders.machines) > 1 and (max_fragments := max(holders.max_copies.values())) > code.m:
        text += f", up to {max_fragments} fragments on one machine"
    if down := [
        member.name for member in wanted.members if member.id in holders.owners and member.id in dead
    ]:
        return f"{text}. {_client_impact(peers, machines)} while {with_verb(down)} down."
    permanent_losses = permanent_loss_remark(wanted, dead, peers, "disk" if by_machine else "peer")
    return join_clauses(
        f"{text}. {_client_impact(peers, machines).replace('another', 'a')}", permanent_losses
    )


def join_clauses(*clauses: str) -> str:
    """Join the clauses that are not empty with semicolons, and add a full stop."""
    return f"{'; '.join(filter(None, clauses))}."


def _client_impact(peers: int, machines: int | None) -> str:
    """Describe which failures clients would notice. `machines` is None unless status groups the peers by machine."""
    noun = "peer" if machines is None else "disk"
    if not peers:
        return f"Some requests fail if another {noun} does"
    subject = noun if peers == 1 else f"{peers} {noun}s"
    if machines:
        subject += f" or {'machine' if peers == 1 else counted(machines, 'machine')}"
    exception = ", but not if a machine does" if machines == 0 else ""
    return f"Reads and writes continue if any {subject} {'fails' if peers == 1 else 'fail'}{exception}"


def percent(part: float) -> str:
    """Format a fraction above 0 as a percentage. Rounding never gives 0 % or 100 %."""
    return "100 %" if part >= 1 else "Less than 1 %" if part < 0.005 else f"{min(99, round(100 * part))} %"


# Former names, kept for programs that import them.
afterwards = describe_planned_code
sentence = join_clauses
