"""The refusals and warnings for the decisions of `takeover`. Peers and the command line both use them."""

from typing import Final

from atoll.errors import Conflict
from peer.services.backup.takeover import (
    RepeatAction,
    RestoreState,
    TakeoverDecision,
    TargetChange,
    decide_takeover,
)

_CHANGE_TEXTS: Final = {
    TargetChange.ADDED: "the backup has newer files, which this cluster lacks",
    TargetChange.REMOVED: "files were deleted or changed in the backup, and this cluster still has them as they were",
    TargetChange.ACCESS: "accounts, links or bucket settings have changed in the backup, so this cluster may still allow"
    " access that was revoked",
    TargetChange.UNTRACEABLE: "the backup was pruned or rolled back, so it no longer shows what was deleted or revoked",
    TargetChange.OTHER_SERIAL: "the backup was written to, so it may have newer files",
}
_START_OVER: Final = "restore everything into a new cluster on empty disks"
_NO_SNAPSHOT: Final = (
    "a version before 0.25.0 took part in this restore, so Atoll cannot tell whether the backup has changed since. If the"
    " old cluster went on working, as after a drill, this one may lack files and allow access that was revoked"
)
UNCERTAIN_WARNINGS: Final = {
    TargetChange.NOT_NOTED: f"{_NO_SNAPSHOT}. A takeover records those files as deleted. To get them, {_START_OVER},"
    " with --at a time just before the takeover, while the backup still keeps that",
    TargetChange.SAME_SERIAL: "the backup is too large to compare in time. If the old cluster still ran when the restore"
    " began, files from its last minute may now count as deleted, which `atoll backup ls --at TIME` shows; and access that"
    " was revoked in that minute must be revoked again",
}
"""Shown if a takeover is allowed although the target could not be fully compared."""
OLDER_ACCESS_WARNING: Final = (
    "this cluster may be older than its backup, so disabled users, revoked keys and links, and earlier policies may work"
    f" again, and the backup will record them so. Revoke them anew, or {_START_OVER}, with --at a time before --confirm"
)
"""Shown when an operator confirms that a cluster may resume a backup that is newer than the cluster itself."""


def require_takeover(state: RestoreState | None, change: TargetChange, address: str) -> str:
    """Raise Conflict if the takeover is refused. Otherwise return its warning, or ""."""
    decision = decide_takeover(state, change)
    if decision is TakeoverDecision.OUTDATED and state is not None:
        raise other_writer_error(address, outdated_text(state, change, address))
    if decision is TakeoverDecision.NOT_RESTORED:
        raise other_writer_error(
            address,
            "choose an empty place. To take it over, first restore all of it into this cluster, to the end:"
            " `atoll backup restore --from ADDRESS`",
        )
    return UNCERTAIN_WARNINGS.get(change, "")


def other_writer_error(address: str, advice: str) -> Conflict:
    return Conflict(
        f"{address} holds the backup of another cluster; {advice}", code="OtherWriter", status=409
    )


def outdated_text(state: RestoreState, change: TargetChange, address: str) -> str:
    """Explain why the cluster may not take the target over, and how to get the newer state."""
    repeat_here = f"repeat the restore here (`atoll backup restore --from {address}`, with the same options)"
    has_newer_files = change in (TargetChange.ADDED, TargetChange.OTHER_SERIAL)
    if not has_newer_files:  # repeating the restore would not help, as it removes and revokes nothing
        remedy = f"{_START_OVER}. To keep this cluster as it is, back it up to a new place"
    elif state.at_us:  # a restore with --at never brings the newer files, so it can only give them up
        remedy = f"{_START_OVER}, without --at. To give them up, {repeat_here}"
    else:
        remedy = f"{repeat_here}, and then take the backup over"
    return (
        f"since this cluster's restore began, {_CHANGE_TEXTS[change]}. It cannot take the backup over like this. To get the"
        f" newest state, {remedy}"
    )


def repeat_warning(state: RestoreState, change: TargetChange, action: RepeatAction, address: str) -> str:
    """Return the warning for a restore that is run again. Call this only for an action that warns or stops."""
    if change is TargetChange.NOT_NOTED:
        return f"{_NO_SNAPSHOT}; to be sure, {_START_OVER}"
    if action is RepeatAction.RENEW_AND_WARN:
        return (
            "the backup has changed since the earlier run, and --at leaves that out. A takeover records the newer files as"
            f" deleted; to get them, {_START_OVER}, without --at"
        )
    text = outdated_text(state, change, address)
    return f"nothing is restored: {text}" if action is RepeatAction.STOP else text
