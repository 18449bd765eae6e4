"""Turns the decisions of `takeover` into refusals and warnings, for peers and commands alike."""

from __future__ import annotations

from typing import Final

from peer.backup.takeover import Change, Repeat, RestoreState, Takeover, decide_takeover
from peer.errors import Conflict

_CHANGES: Final = {
    Change.ADDED: "the backup has newer files, which this cluster lacks",
    Change.REMOVED: "files were deleted or changed in the backup, and this cluster still has them as they were",
    Change.ACCESS: "accounts, links or bucket settings have changed in the backup, so this cluster may still allow access"
    " that was revoked",
    Change.UNTRACEABLE: "the backup was pruned or rolled back, so it no longer shows what was deleted or revoked",
    Change.OTHER_SERIAL: "the backup was written to, so it may have newer files",
}
_ANEW: Final = "restore everything into a new cluster on empty disks"
_NOT_NOTED: Final = (
    "a version before 0.25.0 took part in this restore, so Atoll cannot tell whether the backup has changed since. If the"
    " old cluster went on working, as after a drill, this one may lack files and allow access that was revoked"
)
WARNINGS: Final = {
    Change.NOT_NOTED: f"{_NOT_NOTED}. A takeover records those files as deleted. To get them, {_ANEW}, with --at a time"
    " just before the takeover, while the backup still keeps that",
    Change.SAME_SERIAL: "the backup is too large to compare in time. If the old cluster still ran when the restore began,"
    " files from its last minute may now count as deleted, which `atoll backup ls --at TIME` shows; and access that was"
    " revoked in that minute must be revoked again",
}
"""For a takeover that is UNCERTAIN."""
OLDER_ACCESS: Final = (
    "this cluster may be older than its backup, so disabled users, revoked keys and links, and earlier policies may work"
    f" again, and the backup will record them so. Revoke them anew, or {_ANEW}, with --at a time before --confirm"
)
"""For the end of a hold."""


def require_takeover(state: RestoreState | None, change: Change, address: str) -> str:
    """Raise Conflict if the takeover is refused. Otherwise return its warning, or ""."""
    takeover = decide_takeover(state, change)
    if takeover is Takeover.OUTDATED and state is not None:
        raise refusal(address, outdated(state, change, address))
    if takeover is Takeover.NOT_RESTORED:
        raise refusal(
            address,
            "choose an empty place. To take it over, first restore all of it into this cluster, to the end:"
            " `atoll backup restore --from ADDRESS`",
        )
    return WARNINGS.get(change, "")


def refusal(address: str, why: str) -> Conflict:
    return Conflict(f"{address} holds the backup of another cluster; {why}", code="OtherWriter", status=409)


def outdated(state: RestoreState, change: Change, address: str) -> str:
    """Why the cluster may not take the target over, and how to get the newer state."""
    again = f"repeat the restore here (`atoll backup restore --from {address}`, with the same options)"
    if change not in (Change.ADDED, Change.OTHER_SERIAL):
        way = f"{_ANEW}. To keep this cluster as it is, back it up to a new place"
    elif state.at_us:
        way = f"{_ANEW}, without --at. To give them up, {again}"
    else:
        way = f"{again}, and then take the backup over"
    return (
        f"since this cluster's restore began, {_CHANGES[change]}. It cannot take the backup over like this. To get the"
        f" newest state, {way}"
    )


def repeat_doubt(state: RestoreState, change: Change, repeat: Repeat, address: str) -> str:
    """For every `repeat` but RENEW."""
    if change is Change.NOT_NOTED:
        return f"{_NOT_NOTED}; to be sure, {_ANEW}"
    if repeat is Repeat.RENEW_AND_WARN:
        return (
            "the backup has changed since the earlier run, and --at leaves that out. A takeover records the newer files as"
            f" deleted; to get them, {_ANEW}, without --at"
        )
    return "nothing is restored: " * (repeat is Repeat.STOP) + outdated(state, change, address)
