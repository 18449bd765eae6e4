"""Turns the decisions of `takeover` into refusals and warnings, for peers and commands alike."""

from __future__ import annotations

from typing import Final

from peer.backup.takeover import RepeatAction, RestoreState, TakeoverDecision, TargetChange, decide_takeover
from peer.errors import Conflict

_CHANGES: Final = {
    TargetChange.ADDED: "the backup has newer files, which this cluster lacks",
    TargetChange.REMOVED: "files were deleted or changed in the backup, and this cluster still has them as they were",
    TargetChange.ACCESS: "accounts, links or bucket settings have changed in the backup, so this cluster may still allow access"
    " that was revoked",
    TargetChange.UNTRACEABLE: "the backup was pruned or rolled back, so it no longer shows what was deleted or revoked",
    TargetChange.OTHER_SERIAL: "the backup was written to, so it may have newer files",
}
_ANEW: Final = "restore everything into a new cluster on empty disks"
_NOT_NOTED: Final = (
    "a version before 0.25.0 took part in this restore, so Atoll cannot tell whether the backup has changed since. If the"
    " old cluster went on working, as after a drill, this one may lack files and allow access that was revoked"
)
UNCERTAIN_WARNINGS: Final = {
    TargetChange.NOT_NOTED: f"{_NOT_NOTED}. A takeover records those files as deleted. To get them, {_ANEW}, with --at a time"
    " just before the takeover, while the backup still keeps that",
    TargetChange.SAME_SERIAL: "the backup is too large to compare in time. If the old cluster still ran when the restore began,"
    " files from its last minute may now count as deleted, which `atoll backup ls --at TIME` shows; and access that was"
    " revoked in that minute must be revoked again",
}
"""For a takeover that is UNCERTAIN."""
OLDER_ACCESS_WARNING: Final = (
    "this cluster may be older than its backup, so disabled users, revoked keys and links, and earlier policies may work"
    f" again, and the backup will record them so. Revoke them anew, or {_ANEW}, with --at a time before --confirm"
)
"""For the end of a hold."""


def require_takeover(state: RestoreState | None, change: TargetChange, address: str) -> str:
    """Raise Conflict if the takeover is refused. Otherwise return its warning, or ""."""
    takeover = decide_takeover(state, change)
    if takeover is TakeoverDecision.OUTDATED and state is not None:
        raise refusal(address, outdated_text(state, change, address))
    if takeover is TakeoverDecision.NOT_RESTORED:
        raise refusal(
            address,
            "choose an empty place. To take it over, first restore all of it into this cluster, to the end:"
            " `atoll backup restore --from ADDRESS`",
        )
    return UNCERTAIN_WARNINGS.get(change, "")


def refusal(address: str, why: str) -> Conflict:
    return Conflict(f"{address} holds the backup of another cluster; {why}", code="OtherWriter", status=409)


def outdated_text(state: RestoreState, change: TargetChange, address: str) -> str:
    """Why the cluster may not take the target over, and how to get the newer state."""
    again = f"repeat the restore here (`atoll backup restore --from {address}`, with the same options)"
    if change not in (TargetChange.ADDED, TargetChange.OTHER_SERIAL):
        way = f"{_ANEW}. To keep this cluster as it is, back it up to a new place"
    elif state.at_us:
        way = f"{_ANEW}, without --at. To give them up, {again}"
    else:
        way = f"{again}, and then take the backup over"
    return (
        f"since this cluster's restore began, {_CHANGES[change]}. It cannot take the backup over like this. To get the"
        f" newest state, {way}"
    )


def repeat_warning(state: RestoreState, change: TargetChange, repeat: RepeatAction, address: str) -> str:
    """For every `repeat` but RENEW."""
    if change is TargetChange.NOT_NOTED:
        return f"{_NOT_NOTED}; to be sure, {_ANEW}"
    if repeat is RepeatAction.RENEW_AND_WARN:
        return (
            "the backup has changed since the earlier run, and --at leaves that out. A takeover records the newer files as"
            f" deleted; to get them, {_ANEW}, without --at"
        )
    return "nothing is restored: " * (repeat is RepeatAction.STOP) + outdated_text(state, change, address)
