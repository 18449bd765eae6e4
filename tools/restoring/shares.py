"""Says what to share again after the restore of a removed bucket. Nothing is shared unasked (CATALOG-3)."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping
from itertools import groupby
from operator import itemgetter
from typing import Any

from peer.backup.target.records import VersionDescription
from peer.client.sync import Client
from peer.errors import AtollError
from tools.restoring.plan import RestorePlan, Scope
from tools.restoring.sending import entry_of

_CAUTIONS = {
    "is_limited": "use the limited key that made it",
    "lost_files": "it had ended with its files; check that these are the same",
}


def to_share_again(plan: RestorePlan, client: Client) -> Iterator[str]:
    """The lines for the end of a restore. One of everything brings the shares back itself."""
    if plan.everything or not isinstance(bucket := plan.parts[0].bucket, VersionDescription):
        return
    scope = plan.parts[0].scope
    unknown = (
        f"note: if {scope.bucket} was removed, its links and shares have ended; their makers must share again"
    )
    try:
        (outcome,) = client.restore_step("shares", [entry_of(bucket)], dry=True, note={"into": scope.into})
        shares = [share for share in outcome.shares if _is_restored(plan, scope, share)]
    except AtollError:  # as from a peer before 0.21; the files are restored all the same
        yield unknown
        return
    for maker, own in groupby(sorted(shares, key=itemgetter("maker")), itemgetter("maker")):
        yield f"links and shares ended when {scope.bucket} was removed; to share again, with new addresses, {maker} runs:"
        yield from (f"  {_command(scope, share)}" for share in own)
    if outcome.why:
        yield unknown


def _is_restored(plan: RestorePlan, scope: Scope, share: Mapping[str, Any]) -> bool:
    key, is_prefix = share["key"], share["is_prefix"]
    if not (key.startswith(scope.name) if scope.folder else key == scope.name):
        return is_prefix and scope.name.startswith(key) and not scope.below
    return (is_prefix and not share["lost_files"]) or any(
        not version.record.is_marker
        and (version.record.slot == share["version"] if share["version"] else version.current)
        for history in plan.folders(Scope(scope.bucket, key, folder=is_prefix))
        for version in plan.versions(history, plan.parts[0])
    )


def _command(scope: Scope, share: Mapping[str, Any]) -> str:
    target = f"{scope.destination}/{scope.key_for(share['key'])}"
    if share["is_prefix"] != target.endswith("/") or not target.isprintable():
        return f"# {target!r} was shared, too; repeat that through the API"
    words = ["atoll", "share", target]
    for option, name in (("--with", "to"), ("--version", "version"), ("--downloads", "downloads")):
        words += [option, str(share[name])] if share[name] else []
    words += ["--receive", f"{share['receive']}B"] if share["receive"] else []
    words += ["--edit"] if share["edit"] else []
    words += ["--ask-password"] if share["password"] else []
    hours = share["left_s"] // 3600
    words += ["--for", f"{hours}h" if hours else f"{share['left_s']}s"] if share["left_s"] else ["--forever"]
    return shlex.join(words) + "".join(f"  # {text}" for name, text in _CAUTIONS.items() if share[name])
