"""Faults about data that cannot be reached, or is lost."""

from collections.abc import Sequence
from typing import Final

from peer.base.remedies import ORIGINAL_DISKS
from peer.base.reports.cluster_status import RECHECKING
from peer.base.words import counted
from peer.health.status.faults.advice import Advice, advice, step
from peer.health.status.faults.fault import Fault, Words

START_HINT: Final = (
    "start the peers that are down: they find each other, even at new addresses. If they are running, restart this one"
    " with --join HOST:PEERPORT of one of them"
)
RECOVER_HINT: Final = "If no majority can be restored, continue without the lost peers: `atoll recover epoch`"
IF_IT_STAYS: Final = (
    'If this stays although all peers answer, see "A file cannot be read" in docs/troubleshoot.md.'
)


class NoQuorum(Fault):
    code = "no_quorum"
    partitions: int
    with_start_hint: bool
    emptied: Sequence[str]
    """The missing peers that have lost their data."""
    is_rolled_back: bool
    """Whether some of these were started from an old copy of their data."""

    def words(self) -> Words:
        text = f"{counted(self.partitions, 'partition has lost its', 'partitions have lost their')} majority"
        if self.with_start_hint:
            text += f"; {START_HINT}"
        if self.emptied:  # recovery gives up what only the missing peers have, so it is not suggested sooner
            if self.is_rolled_back:
                problem = "cannot join again without one"  # follows "... lost their majority."
            else:
                problem = "have lost their databases" if len(self.emptied) > 1 else "has lost its database"
            text += f". {' and '.join(self.emptied)} {problem}. {RECOVER_HINT}"
        return Words(text)


class FragmentsUnreadable(Fault):
    code = "fragments_unreadable"
    partitions: int
    needed: int
    width: int

    def words(self) -> Words:
        return Words(
            f"the large objects of {counted(self.partitions, 'partition')} cannot be read",
            f"fewer than {self.needed} of their {self.width} fragments are on peers that answer",
        )


class ObjectsDamaged(Fault):
    """Its `case` is RECHECKING if the objects were last checked before a peer started."""

    code = "objects_damaged"
    count: int
    may_be_old_disks: bool
    """Whether a disk lacked chunks at its start, as a copy of the real disk would."""

    def words(self) -> Words:
        objects = counted(self.count, "object")
        if self.case == RECHECKING:
            return Words(f"{objects} may be damaged", "the last check was before a peer restarted")
        return Words(f"{objects} cannot be read", "no peer has all of the bytes")

    def own_advice(self) -> Advice:
        if self.may_be_old_disks:
            # This must stay the only advice without steps: `atoll repair damaged` takes their absence for this case, and
            # then says to try the original disks first.
            return _original_disks_first("run `atoll repair damaged`, which says how to restore the files")
        purpose = "list the damaged files, and restore them with the command that this prints"
        restore = step("run", purpose=purpose, command="atoll repair damaged")
        if self.case != RECHECKING:
            return advice(restore)
        wait = step(
            "wait", purpose="Atoll has checked the damaged files again, for which all peers must answer"
        )
        return advice(wait, restore | {"otherwise": "that takes too long"})


class ChunksMissing(Fault):
    code = "chunks_missing"
    count: int

    def words(self) -> Words:
        return Words(f"{counted(self.count, 'chunk')} could not be fetched from any owner when last tried")


class DataNotFound(Fault):
    code = "chunks_missing"
    are_all_up: bool
    may_be_old_disks: bool = False

    def words(self) -> Words:
        return Words("some data is on no peer that answers")

    def own_advice(self) -> Advice | None:
        if self.may_be_old_disks:
            return _original_disks_first("wait until Atoll has looked for other copies")
        return Advice(text=IF_IT_STAYS) if self.are_all_up else None


def _original_disks_first(otherwise: str) -> Advice:
    return Advice(text=f"{ORIGINAL_DISKS} Otherwise {otherwise}.")


class WritesWait(Fault):
    code = "writes_wait"

    def words(self) -> Words:
        return Words(
            "writes fail until the change of the ring has ended, because this version needs a newer storage format, and"
            " the ring cannot take that on meanwhile"
        )
