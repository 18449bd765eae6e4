"""After the restore of a removed bucket, lists the `atoll share` commands that would recreate its links and shares.

They ended when the bucket was removed, and a restore never shares anything on its own (CATALOG-3). The cluster still knows
them, and describes each with the fields of `EndedShare`.
"""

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
"""The comment to append to the command, by the flag of a share that calls for it."""


def share_again_lines(plan: RestorePlan, client: Client) -> Iterator[str]:
    """Yield the lines to print. A full restore needs none, as it restores the shares with the accounts."""
    if plan.is_full_restore or not isinstance(bucket := plan.parts[0].bucket, VersionDescription):
        return
    scope = plan.parts[0].scope
    general_note = (
        f"note: if {scope.bucket} was removed, its links and shares have ended; their makers must share again"
    )
    try:
        (outcome,) = client.restore_step("shares", [entry_of(bucket)], dry=True, note={"into": scope.into})
        shares = [share for share in outcome.shares if _has_restored_files(plan, scope, share)]
    except AtollError:  # peers before 0.21 lack this step, but the files are restored anyway
        yield general_note
        return
    for maker, own_shares in groupby(sorted(shares, key=itemgetter("maker")), itemgetter("maker")):
        yield f"links and shares ended when {scope.bucket} was removed; to share again, with new addresses, {maker} runs:"
        yield from (f"  {_share_command(scope, share)}" for share in own_shares)
    if outcome.why:  # the cluster's list may be incomplete
        yield general_note


def _has_restored_files(plan: RestorePlan, scope: Scope, share: Mapping[str, Any]) -> bool:
    """Return whether the restore has brought back what the share gave access to."""
    key, is_prefix = share["key"], share["is_prefix"]
    if not (key.startswith(scope.name) if scope.folder else key == scope.name):
        # The share is not within the restored scope. It still counts if it is of a folder around that scope.
        return is_prefix and scope.name.startswith(key) and not scope.new_name
    return (is_prefix and not share["lost_files"]) or any(
        not version.record.is_marker
        and (version.record.slot == share["version"] if share["version"] else version.current)
        for history in plan.histories(Scope(scope.bucket, key, folder=is_prefix))
        for version in plan.versions(history, plan.parts[0])
    )


def _share_command(scope: Scope, share: Mapping[str, Any]) -> str:
    path = f"{scope.destination}/{scope.destination_key(share['key'])}"
    if share["is_prefix"] != path.endswith("/") or not path.isprintable():
        # The command line cannot express this share.
        return f"# {path!r} was shared, too; repeat that through the API"
    words = ["atoll", "share", path]
    for option, name in (("--with", "to"), ("--version", "version"), ("--downloads", "downloads")):
        words += [option, str(share[name])] if share[name] else []
    words += ["--receive", f"{share['receive']}B"] if share["receive"] else []
    words += ["--edit"] if share["edit"] else []
    words += ["--ask-password"] if share["password"] else []
    hours = share["left_s"] // 3600
    words += ["--for", f"{hours}h" if hours else f"{share['left_s']}s"] if share["left_s"] else ["--forever"]
    return shlex.join(words) + "".join(f"  # {text}" for name, text in _CAUTIONS.items() if share[name])
