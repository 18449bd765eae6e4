"""The events that a backup's leader sends to the `ClaimTracker` state machine, and the actions that it gets back."""

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from msgspec import Struct

from peer.services.backup.journal import Cursor
from ring.epoch import Epoch

type Areas = frozenset[str]
"""The empty set means all areas."""
EVERYTHING: Final[Areas] = frozenset()


class Round(NamedTuple):
    """A round whose time can be claimed once its keys are copied."""

    number: int
    time_us: int
    journals: dict[str, Any]
    """The journal positions after this round, as fields of the stored record. The next leader continues from them."""


# --- events


class RoundBegan(Struct):
    """Keys that are queued from now on belong to a new round."""


class JournalRead(Struct):
    """The keys in a member's journal up to `cursor` are queued."""

    member: str
    cursor: Cursor


class JournalBroke(Struct):
    """A member's journal has lost unread entries, for example in a crash. It continues at `cursor`."""

    member: str
    cursor: Cursor
    now_s: float


class RoundEnded(Struct):
    """The journals of the members in `answered` were read to their ends, and the ring did not change during that.

    `began_s` (monotonic clock) and `time_us` (wall clock) were both taken before the first read."""

    epoch: Epoch
    answered: set[str]
    began_s: float
    time_us: int


class ChangesMissed(Struct):
    """Changes in these areas could not be queued, for example because the queue is full."""

    areas: Areas = EVERYTHING


class GapFilled(Struct):
    """The comparison that FillGap started has ended."""


class KeysCopied(Struct):
    """All keys of the rounds before `open_round` are copied. None means that the keys of all rounds are."""

    open_round: int | None
    now_s: float
    is_failing: bool = False
    """If the target has been failing, the next claim is written to it in any case, as a probe."""


class ClaimWritten(Struct):
    round: Round
    now_s: float


class ClaimStored(Struct):
    round: Round


class TargetGone(Struct):
    """The target is unplugged, was emptied, or belongs to another cluster. It may come back intact."""


class TargetRolledBack(Struct):
    """The target may lack any file: it has lost a recent one (WITNESS-1), or was exchanged for a copy (EXCHANGE-1)."""


class FileLost(Struct):
    """A comparison has found a missing or damaged file. The comparison itself blocks new claims until the repair is done."""

    folder: str = ""
    """For damage: the folder at the target that has the files named in `damaged`. Both are empty for a missing file."""
    damaged: Sequence[str] = ()


type Event = (
    RoundBegan | JournalRead | JournalBroke | RoundEnded | ChangesMissed | GapFilled
    | KeysCopied | ClaimWritten | ClaimStored | TargetGone | TargetRolledBack | FileLost
)  # fmt: skip

# --- actions


class FillGap(Struct):
    """Compare these areas, and keep the current round unfinished until that ends. Then send GapFilled."""

    areas: Areas


class CompareIfDue(Struct):
    """Start the daily comparison, or one that verifies files, if it is due. This is sent only while there is no gap."""

    time_us: int


class CaughtUp(Struct):
    """Notify running comparisons that all changes up to the current round have been read from the journals."""


class ExpectDifferences(Struct):
    """Notify running comparisons that a difference in these areas does not mean that the target has lost a file."""

    areas: Areas


class WriteSerial(Struct):
    """Write a serial to the target soon, because a peer has continued a saved journal (LINEAGE-4)."""


class WriteClaim(Struct):
    """Write the claim to the target. Then send ClaimWritten."""

    round: Round


class StoreClaim(Struct):
    """Store the claim in the cluster, unless it has been withdrawn by then. Then send ClaimStored."""

    round: Round


class StoreWithdrawal(Struct):
    """Erase the stored claim and journal positions, so that a later leader would compare everything."""


type Action = (
    FillGap
    | CompareIfDue
    | CaughtUp
    | ExpectDifferences
    | WriteSerial
    | WriteClaim
    | StoreClaim
    | StoreWithdrawal
)
