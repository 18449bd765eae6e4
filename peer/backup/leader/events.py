"""What `ClaimTracker` is told, and what it asks its driver to do."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple, TypeAlias

from msgspec import Struct

from peer.backup.journal import Cursor
from ring.epoch import Epoch

Areas: TypeAlias = frozenset[str]
EVERYTHING: Final[Areas] = frozenset()


class Round(NamedTuple):
    """A round that counts."""

    number: int
    time_us: int
    journals: dict[str, Any]
    """The fields of `Progress` with which a later leader goes on from this round."""


# --- events


class RoundBegan(Struct):
    """Keys that are ordered from now on belong to the next round."""


class JournalRead(Struct):
    """The keys in a member's journal up to `cursor` are ordered."""

    member: str
    cursor: Cursor


class JournalBroke(Struct):
    """A member's journal does not reach back to where it was last read, as after a restart. It goes on at `cursor`."""

    member: str
    cursor: Cursor
    now_s: float


class RoundEnded(Struct):
    """The journals of `answered` were read to their ends, all in one epoch. Both times are from before the first reading."""

    epoch: Epoch
    answered: set[str]
    began_s: float
    time_us: int


class ChangesMissed(Struct):
    """Changes could not be ordered, as when the backlog is full."""

    areas: Areas = EVERYTHING


class GapFilled(Struct):
    """The comparison of FillGap has ended."""


class KeysCopied(Struct):
    """All keys of the rounds before `open_round` are copied; None: of all rounds. If the target was `failing`, the next
    claim is written there as a test."""

    open_round: int | None
    now_s: float
    failing: bool = False


class ClaimWritten(Struct):
    round: Round
    now_s: float


class ClaimStored(Struct):
    round: Round


class TargetGone(Struct):
    """The target is unplugged, emptied or another cluster's. It may come back unharmed."""


class TargetRolledBack(Struct):
    """The target lacks a witness (WITNESS-1)."""


class FileLost(Struct):
    """A comparison has found a file missing, or these files of `folder` damaged. It holds the round open while it mends."""

    folder: str = ""
    damaged: Sequence[str] = ()


Event: TypeAlias = (
    RoundBegan | JournalRead | JournalBroke | RoundEnded | ChangesMissed | GapFilled
    | KeysCopied | ClaimWritten | ClaimStored | TargetGone | TargetRolledBack | FileLost
)  # fmt: skip

# --- actions


class FillGap(Struct):
    """Begin to compare these areas, and hold the present round open until that has ended. Then tell GapFilled."""

    areas: Areas


class CompareIfDue(Struct):
    """There is no gap, so the daily comparison or a check may begin."""

    time_us: int


class CaughtUp(Struct):
    """Tell running comparisons that the journals have told all changes up to the present round."""


class ExpectDifferences(Struct):
    """Tell running comparisons that a difference in these areas is no loss of the target."""

    areas: Areas


class WriteClaim(Struct):
    """Write the claim to the target, and tell ClaimWritten."""

    round: Round


class StoreClaim(Struct):
    """Store the claim in the register, unless the state is no longer STORING by then, and tell ClaimStored."""

    round: Round


class StoreWithdrawal(Struct):
    """Store that there is no claim, and no cursors: so a later leader compares everything."""


Action: TypeAlias = (
    FillGap | CompareIfDue | CaughtUp | ExpectDifferences | WriteClaim | StoreClaim | StoreWithdrawal
)
