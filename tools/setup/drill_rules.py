"""Decides when a drill ends, and what `atoll setup` must check before that. All functions are pure.

The drill's phase is RUNNING at first, ENDING during the run that ends it, and NONE afterwards.
"""

from collections.abc import Collection
from enum import Enum, auto

from tools.clikit.recovery_kit import Kit
from tools.clikit.setup_state import DrillPhase, SetupState, Task
from tools.setup.host import Host
from tools.setup.options import NOT_IN_A_DRILL
from tools.setup.rules import Refusal


def next_drill_phase(phase: DrillPhase, drill_flag: bool | None, kit: Kit) -> DrillPhase | Refusal:
    """Apply `drill_flag`, which is True for --drill and False for --no-drill. `kit` is empty if the user gave none."""
    if drill_flag is True and phase is not DrillPhase.RUNNING:
        return Refusal.TOO_LATE_FOR_DRILL
    if drill_flag is False and phase is DrillPhase.RUNNING:
        return DrillPhase.ENDING if kit.secrets else Refusal.DRILL_NEEDS_KIT
    return phase


def is_reinstalled_drill(host: Host, kit: Kit) -> bool:
    """Whether the disks of a reinstalled machine belong to a drill.

    The reinstallation has erased the saved state. A kit that was written during a drill is marked as such, but the drill
    may have ended since. It has ended if the disks have stored options for sending alerts or mail.
    """
    sends_messages = any(name in host.options for name in NOT_IN_A_DRILL)
    return kit.drill and not sends_messages


def concerns_restore(state: SetupState, given_kit: Kit | None, drill_flag: bool | None) -> bool:
    """Whether the user's command is one that restores a backup or ends a drill, even if an earlier run has done that."""
    has_old_clusters_kit = given_kit is not None and state.was_restored_from(given_kit)
    return has_old_clusters_kit or drill_flag is not None or state.is_drill_ending


class TakeoverCheck(Enum):
    """Whether a run must check, before any change, that the cluster may take over the restored backup."""

    NONE = auto()
    REQUIRED = auto()
    """If the check fails, the run is refused."""
    OPTIONAL = auto()
    """If the check fails, the run continues with only the new backup that it adds."""


def choose_takeover_check(
    state: SetupState, kit: Kit, cluster_backups: Collection[str] | None, was_ending: bool
) -> TakeoverCheck | Refusal:
    """`cluster_backups` names the backups that the cluster writes, and is None if it does not answer. `was_ending` is
    true if an interrupted run began to end the drill."""
    backup_to_take_over = state.inherits  # its name, or ""
    if state.drill_phase is not DrillPhase.ENDING or not backup_to_take_over:
        return TakeoverCheck.NONE
    if state.work.task is Task.RESTORE:  # the check needs the restored data, which is not there yet
        return TakeoverCheck.NONE
    if cluster_backups is None:
        # An interrupted run is not checked again: it made the check, or was a restore with --no-drill, which has none.
        return TakeoverCheck.NONE if was_ending else Refusal.DRILL_NOT_ANSWERING
    if backup_to_take_over in cluster_backups:  # it has been taken over already
        return TakeoverCheck.NONE
    if backup_to_take_over not in kit.backups:
        return Refusal.DRILL_NEEDS_KIT
    adds_other_backup = bool(state.work.backup)
    return TakeoverCheck.OPTIONAL if adds_other_backup else TakeoverCheck.REQUIRED
