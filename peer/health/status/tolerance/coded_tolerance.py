"""Computes how many more members or machines may fail in a cluster that uses erasure coding.

Metadata and small chunks are not coded, but stored as copies. While fragments are misplaced, the ring does not show where
the data really is, so no tolerance is promised.
"""

from collections.abc import Collection

from peer.health.status.members import Snapshot
from peer.health.status.tolerance.seatmap import SeatMap
from peer.health.status.tolerance.spread import Margin


class CodedTolerance:
    """The failures that a cluster survives if it has a code, or still has fragments of a former code."""

    def __init__(self, snapshot: Snapshot, seatmap: SeatMap) -> None:
        self._snapshot = snapshot
        self.seatmap = seatmap
        self._code = snapshot.epoch.code
        """None if the operator has turned the code off, and the fragments are being turned back into copies."""
        self._fragment_spread = seatmap.spread
        self._holders = self._fragment_spread.owners
        self._down = snapshot.non_voting
        self._lacking_metadata = snapshot.lacking_copies
        """The members that are down, and those that may have missed writes or are damaged."""
        self._lacking_chunks = snapshot.lacking_fragments
        """All of `_lacking_metadata`, and the members that still have chunks to fetch or are being removed."""
        may_have_misplaced_fragments = bool(snapshot.with_misplaced)
        # Peers keep notes (hints) of the writes that others have missed. If notes were dropped, anyone may lack data.
        has_untracked_gaps = snapshot.hints_dropped
        self.fragments_in_place = not may_have_misplaced_fragments and not has_untracked_gaps
        """Whether every holder outside `_lacking_chunks` is known to have all its fragments."""

    # --- failures that clients do not notice

    def tolerates(self, peers: int) -> int:
        """How many members may fail. `peers` is that number for the metadata alone; the fragments can only lower it.

        The result is valid only if `fragments_in_place`.
        """
        if not self._code:
            return peers
        # If network links are cut, each peer must also do without the members that it cannot reach. There is one such
        # set for each host. The empty set is always among them.
        unreachable_sets = self._snapshot.reach.views()
        tolerated_at_each_host = (
            self._fragment_spread.spare(self._lacking_chunks | unreachable)
            for unreachable in unreachable_sets
        )
        return max(0, min(peers, *tolerated_at_each_host))

    def margin(self, heads: Margin) -> Margin:
        """Which machines may fail. `heads` is the answer for the metadata alone; the fragments can only lower it."""
        if not self.fragments_in_place:  # any machine may have fragments that are needed
            return Margin(machines=min(0, heads.machines), needed=frozenset(self._snapshot.machines))
        if not self._code:
            return heads
        fragments = self._fragment_margin()
        return Margin(
            machines=min(heads.machines, fragments.machines), needed=heads.needed | fragments.needed
        )

    def _fragment_margin(self) -> Margin:
        """The margin of the fragments alone. Asking through `reach` takes cut network links into account."""
        return self._snapshot.reach.margin(self._fragment_spread, self._lacking_chunks)

    def safe_without(self, gone: Collection[str], *, recoding: bool = False) -> bool:
        """Whether every chunk is known to keep k fragments if the members in `gone` stop.

        While fragments are misplaced, the answer is normally no. With `recoding=True` the caller asks for an exception.
        Suppose that one member must stop because its database is damaged, and that the conversion to a new code waits
        for that very member. Neither could ever go on. Stopping it is safe if no other member is down, because a write
        is acknowledged only once it survives the loss of any one member (FRAG-2).
        """
        may_have_fragments = not self._holders.isdisjoint(gone) or any(
            map(self._snapshot.may_have_misplaced, gone)
        )
        if not may_have_fragments:  # whatever is readable now stays readable
            return not self.unreadable_partitions()
        is_exception_granted = recoding and not self._down
        if not self.fragments_in_place and not is_exception_granted:
            return False
        return self._fragment_spread.spare(self._lacking_chunks.union(gone)) >= 0

    def unreadable_partitions(self) -> int:
        """The number of partitions in which fewer than k holders are up."""
        return self.seatmap.unreadable(self._down)

    # --- permanent losses

    def survivable_losses(self) -> tuple[int | None, int | None]:
        """How many members, and how many machines, may be lost for good; both are None if that is unknown.

        A loss is survived if clients go on, no data is gone, and the lost members can be replaced (LOSS-1).
        """
        if not self.fragments_in_place:
            return None, None
        seatmap = self.seatmap
        metadata_spread, small_chunk_spread, voter_spread = seatmap.heads, seatmap.copies, seatmap.voters
        # Each spread is paired with the members that count as failed for it.
        requirements = [
            # Metadata needs a majority of its copies, because a minority may have missed the latest write.
            (metadata_spread, self._lacking_metadata),
            # Replacing a member changes the ring, which needs a majority of the members that vote on such changes.
            (voter_spread, self._down),
            # A chunk never changes, so one copy of it is enough.
            (small_chunk_spread, self._lacking_chunks),
        ]
        if self._code:
            requirements.append((self._fragment_spread, self._lacking_chunks))
        members = min(spread.spare(failed) for spread, failed in requirements)
        machines = min(spread.margin(failed).machines for spread, failed in requirements)
        return max(0, members), max(0, machines)
