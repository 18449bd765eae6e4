"""Reports on a cluster that uses erasure coding: how many more peers (disks) or machines may fail, and what is wrong.

A code k+m stores each large chunk as k + m (`width`) fragments, of which any k are enough to read it. A *seat* is the
duty to keep one of these fragments for all chunks of a partition, and its *holder* is the member that has the seat.
Metadata (*heads*) and small chunks are still stored as copies, on the partition's *owners*. A member's zone is its
machine, and its weight is its capacity in bytes.

A `Spread` has sets of members, such as the holders of each partition, and each set needs a quorum. Given the members
that have failed, `spare` returns how many more may fail. `margin` returns a `Margin`: how many `machines` may fail,
and which machines are `needed` and so must not. Both numbers are negative if a quorum is lost already.

A holder counts only if it is known to lack no fragment. After a ring change, fragments can be *misplaced*: they have
a former code, or are on a former holder. The ring is `unsettled` until all members confirm that this is over. While
fragments are misplaced, the seats do not show where the data is, so no tolerance is promised.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import cached_property

from peer.base.erasure import PLAIN
from peer.base.words import counted, with_verb
from peer.reports.advice import Step, step
from peer.reports.records import Coding, Reason
from peer.status import health_texts as texts
from peer.status.capacity import forecast
from peer.status.members import Snapshot
from peer.status.node_status import CAUTION, FINE, URGENT
from peer.status.tolerance.recoding import CODER, USUAL_RATIO, Recoding, percent  # noqa: F401 - the constants stay importable here
from peer.status.tolerance.seatmap import SeatMap
from peer.status.tolerance.spread import Margin, Spread, loss_limit_clause, permanent_loss_remark
from ring.epoch import Epoch
from ring.members import ACTIVE
from ring.seats import Seats
from ring.space import usable_bytes

MIN_REPLICAS_FOR_CODE = 3


class Coded:
    """Evaluates one snapshot of a cluster that has a code, or still has fragments of a former code."""

    def __init__(self, snapshot: Snapshot, seatmap: SeatMap) -> None:
        self._snapshot = snapshot
        self.seatmap = seatmap
        self._code = snapshot.epoch.code
        self._fragment_spread = seatmap.spread
        self._holders = seatmap.spread.owners
        self._down = snapshot.non_voting
        """The members that are dead, or otherwise unable to serve."""
        # Hints are notes of the writes that a member missed. If some were dropped, any holder may lack fragments.
        self.fragments_in_place = not snapshot.with_misplaced and not snapshot.hints_dropped
        """Whether every fragment is in its seat, except on the members known to lack some (`lacking_fragments`)."""

    @cached_property
    def _progress(self) -> Recoding:
        """The progress of converting the stored data to the present code, or back to copies."""
        return Recoding(self._snapshot, self.seatmap)

    # --- what may fail

    def tolerates(self, peers: int) -> int:
        """How many peers may fail while clients go on, given that the metadata tolerates `peers` failures.

        The result is valid only if `fragments_in_place`.
        """
        if not self._code:
            return peers
        # Where network links are cut, each peer must also do without the members that it cannot reach.
        spares = (
            self._fragment_spread.spare(self._snapshot.lacking_fragments | unreachable)
            for unreachable in self._snapshot.reach.views()
        )
        return max(0, min(peers, *spares))

    def margin(self, heads: Margin) -> Margin:
        """The margin of all data. `heads` is the margin of the metadata, which the fragments can only lower."""
        if not self.fragments_in_place:
            return Margin(machines=min(0, heads.machines), needed=frozenset(self._snapshot.machines))
        if not self._code:
            return heads
        fragments = self._fragment_margin()
        return Margin(
            machines=min(heads.machines, fragments.machines), needed=heads.needed | fragments.needed
        )

    def _fragment_margin(self) -> Margin:
        """The margin of the fragments alone, allowing for cut network links."""
        return self._snapshot.reach.margin(self._fragment_spread, self._snapshot.lacking_fragments)

    def safe_without(self, gone: Collection[str], *, recoding: bool = False) -> bool:
        """Whether every chunk is known to keep k fragments if the members in `gone` stop.

        The answer is normally no while fragments are misplaced. `recoding` lifts that rule if no member is down yet.
        It is meant for stopping a single member, which every acknowledged chunk survives (FRAG-2).
        """
        snapshot = self._snapshot
        if self._holders.isdisjoint(gone) and not any(map(snapshot.may_have_misplaced, gone)):
            # These members have no fragments, so whatever is readable now stays readable.
            return not self.seatmap.unreadable(self._down)
        trusts_seats = self.fragments_in_place or (recoding and not self._down)
        return trusts_seats and self._fragment_spread.spare(snapshot.lacking_fragments.union(gone)) >= 0

    def _survivable_losses(self) -> tuple[int | None, int | None]:
        """How many peers, and how many machines, may be lost permanently (LOSS-1); None where that is unknown."""
        if not self.fragments_in_place:
            return None, None
        snapshot, seatmap = self._snapshot, self.seatmap
        # `lacking_fragments` is the wider set: it also has the members that are still fetching chunks of any kind.
        lacking_metadata, lacking_chunks = snapshot.lacking_copies, snapshot.lacking_fragments
        # Each spread is paired with the members that already do not count for it.
        requirements = [
            (seatmap.heads, lacking_metadata),  # a majority of each partition's owners
            (seatmap.voters, self._down),  # a majority of the members that must agree to replace a lost one
            (seatmap.copies, lacking_chunks),  # one copy of each small chunk
        ]
        if self._code:
            requirements.append((self._fragment_spread, lacking_chunks))  # k fragments of each large chunk
        return (
            max(0, min(spread.spare(unusable) for spread, unusable in requirements)),
            max(0, min(spread.margin(unusable).machines for spread, unusable in requirements)),
        )

    # --- reasons and warnings

    def reasons(self) -> list[Reason]:
        """The health reasons about fragments: too few to read, too few holders, or still being moved."""
        snapshot = self._snapshot
        reasons: list[Reason] = []
        if unreadable := self.seatmap.unreadable(self._down):
            reasons.append(texts.fragments_unreadable(unreadable, self.seatmap.k, self.seatmap.width))
        if self._progress.vacant_seats:  # the code has more seats than there are members
            width, holders = self.seatmap.width, len(self._holders)
            add_disks = add_disks_step(snapshot, width - holders) if snapshot.disks.of_member else None
            # If no narrower code fits these holders, the advice is to go back to copies.
            narrower_code_fits = MIN_REPLICAS_FOR_CODE <= snapshot.epoch.replicas <= holders
            reasons.append(
                texts.seats_vacant(
                    str(self._code), width, holders, add_disks, another_fits=narrower_code_fits
                )
            )
        if moving := self.moving():
            reasons.append(texts.FRAGMENTS_MOVING(moving))
        return reasons

    def moving(self) -> str:
        """A sentence that explains why fragments may not be in their seats; "" if all are."""
        snapshot = self._snapshot
        if not snapshot.with_misplaced:
            # A member that lacks fragments has a health reason of its own.
            is_unconfirmed = snapshot.epoch.unsettled and not snapshot.lacking_fragments
            return texts.FRAGMENTS_UNCONFIRMED if is_unconfirmed else ""
        if misplaced := self._progress.misplaced_fragments:
            return texts.fragments_to_move(misplaced, has_code=bool(self._code))
        if absent := snapshot.with_misplaced & self._down:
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
        spread = self._fragment_spread
        if self._code is None or len(spread.machines) < 2:
            return []
        max_fragments = spread.max_copies  # by machine, the most fragments that it has of one chunk
        if crowded := sorted(machine for machine, count in max_fragments.items() if count > self._code.m):
            most = max(max_fragments.values())
            return [
                texts.fragments_share_machine(crowded, most, str(self._code), self._code.width, self._code.m)
            ]
        # The seats are spread well, but members that lack fragments may have used up the margin.
        if self.fragments_in_place and tolerates and self._fragment_margin().machines <= 0:
            return [texts.no_machine_until_repaired(has_fragments=True)]
        return []

    # --- the summary for the API

    def to_map(self, peers: int, machines: int | None) -> Coding:
        """Build the `coding` part of the cluster's status: space, tolerance, progress, and a message about them.

        `peers` and `machines` are how many of each may fail while clients go on. `machines` is None unless status
        groups the peers by machine.
        """
        snapshot, epoch, seatmap = self._snapshot, self._snapshot.epoch, self.seatmap
        survives_disks, survives_machines = self._survivable_losses()
        unreadable_partitions = seatmap.unreadable(self._down)
        # In these partitions too few holders accept fragments, so new data is stored as copies.
        fallback_partitions = seatmap.as_copies(self._down | snapshot.read_only | snapshot.full)
        used = self._progress.used_bytes()
        rooms = forecast.total_rooms({member.id: snapshot.info(member.id) for member in epoch.members})
        fits_until_first_disk_is_full = usable_bytes(epoch, rooms)
        fraction_recoded = self._progress.fraction_done()
        sentences = [
            self._tolerance_sentence(unreadable_partitions, survives_disks, peers, machines),
            _fallback_sentence(fallback_partitions / epoch.table.partitions),
            self._progress.describe(),
        ]
        is_fine = bool(peers) and not fallback_partitions
        summary: Coding = {
            "code": str(self._code) if self._code else None,
            "raw_bytes": sum(member.weight for member in epoch.members if member.state == ACTIVE),
            # `used` can be the greater, because the other disks still accept data when one is full.
            "usable_bytes": max(used, fits_until_first_disk_is_full),
            "used_bytes": used,
            "survives_disks": survives_disks,
            "survives_machines": survives_machines,
            "vacant": self._progress.vacant_seats,
            "unreadable": unreadable_partitions,
            "as_copies": fallback_partitions,
            "copy_bytes": self._progress.uncoded_bytes // epoch.table.width,  # without the further copies
            "moving_bytes": self._progress.misplaced_bytes,
            "done": self._progress.is_done(),
            "part": fraction_recoded,
            "left_s": None if fraction_recoded is None else self.left_s(),
            "message": " ".join(filter(None, sentences)),
            "look": URGENT if unreadable_partitions else FINE if is_fine else CAUTION,  # the severity
        }
        is_ring_changing = epoch.kind != "final"
        is_at_rest = not is_ring_changing and self.fragments_in_place and not snapshot.lacking_fragments
        if is_at_rest and (suggestion_of_five_replicas := seatmap.offer):
            summary["offer"] = suggestion_of_five_replicas
        return summary

    def left_s(self) -> float | None:
        """Seconds until all data is stored as the ring prescribes; None if that is unknown."""
        return self._progress.left_s()

    def _tolerance_sentence(
        self, unreadable_partitions: int, survivable_losses: int | None, peers: int, machines: int | None
    ) -> str:
        noun = "peer" if machines is None else "disk"
        if unreadable_partitions:
            return f"The large objects of {counted(unreadable_partitions, 'partition')} cannot be read."
        if survivable_losses is None:
            an_owner_is_down = not self._down.isdisjoint(self.seatmap.copies.owners)
            return f"No further {noun} may fail." if an_owner_is_down else "What may fail is not known yet."
        if not peers:
            return f"No further {noun} may fail."
        return join_clauses(
            _client_impact(peers, machines), loss_limit_clause(survivable_losses, peers, noun)
        )


def _fallback_sentence(fraction: float) -> str:
    if fraction == 0:
        return ""
    return (
        "New data is stored as copies."
        if fraction == 1
        else f"{percent(fraction)} of new data is stored as copies."
    )


def add_disks_step(snapshot: Snapshot, count: int) -> Step:
    """The advice to add `count` disks, each at least as large as the smallest, to the machine with the fewest."""
    active = [member for member in snapshot.epoch.members if member.state == ACTIVE]
    _disks, machine = min((len(snapshot.machines[member.zone]), member.zone) for member in active)
    return step("add_disks", machine=machine, count=count, bytes=min(member.weight for member in active))


def describe_planned_code(wanted: Epoch, seats: Seats, dead: Collection[str], by_machine: bool) -> str:
    """Describe, for the plan of a ring change, how large objects will be stored and what may then fail.

    `wanted` is the ring after the change, and `seats` are its seats. The members in `dead` are assumed to stay down.
    """
    zones, code = {member.id: member.zone for member in wanted.members}, seats.code
    fragments = Spread((filter(None, row) for row in seats.rows), zones, least=code.k)
    metadata, holders = Spread.after(wanted), fragments.owners
    peers = max(0, min(metadata.spare(dead), fragments.spare(dead)))
    machines = None
    if by_machine:
        machines = max(0, min(metadata.margin(dead).machines, fragments.margin(dead).machines))
    holders_text = (
        counted(len(fragments.machines), "machine") if by_machine else counted(len(holders), "peer")
    )
    text = f"Afterwards large objects are stored as {code} on {holders_text}"
    if seats.vacant:
        text += f", with only {len(holders)} of their {code.width} fragments"
    elif len(fragments.machines) > 1 and (max_fragments := max(fragments.max_copies.values())) > code.m:
        text += f", up to {max_fragments} fragments on one machine"
    if down := [member.name for member in wanted.members if member.id in holders and member.id in dead]:
        return f"{text}. {_client_impact(peers, machines)} while {with_verb(down)} down."
    permanent_losses = permanent_loss_remark(wanted, dead, peers, "disk" if by_machine else "peer")
    return join_clauses(f"{text}. {_client_impact(peers, machines, article='a')}", permanent_losses)


def join_clauses(*clauses: str) -> str:
    """Join the clauses that are not empty with semicolons, and add a full stop."""
    return f"{'; '.join(filter(None, clauses))}."


def _client_impact(peers: int, machines: int | None, article: str = "another") -> str:
    """Describe which failures clients would notice, if this many `peers` or `machines` may fail (as in `to_map`)."""
    noun = "peer" if machines is None else "disk"
    if not peers:
        return f"Some requests fail if {article} {noun} does"
    subject = noun if peers == 1 else f"{peers} {noun}s"
    if machines:
        subject += f" or {'machine' if peers == 1 else counted(machines, 'machine')}"
    exception = ", but not if a machine does" if machines == 0 else ""
    return f"Reads and writes continue if any {subject} {'fails' if peers == 1 else 'fail'}{exception}"


# Former names, kept for programs that import them.
afterwards = describe_planned_code
sentence = join_clauses
