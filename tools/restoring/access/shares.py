"""After the restore of a removed bucket, lists the `atoll share` commands that would recreate its links and shares.

They ended when the bucket was removed, and a restore never shares anything on its own (CATALOG-3). The cluster still knows
them, and describes each as a `Share`.
"""

import shlex
from collections.abc import Iterator, Mapping
from itertools import groupby
from operator import itemgetter
from typing import Any

from atoll.client.sync import Client
from atoll.errors import AtollError
from peer.services.backup.target.records import VersionDescription
from tools.restoring.parts import Scope
from tools.restoring.plan import RestorePlan
from tools.restoring.sending.entries import entry_of

Share = Mapping[str, Any]
"""Who made it ("maker"), what it shows ("key", "is_prefix", "version"), to whom ("to", empty for a link), the remaining
options of `atoll share`, and the two flags in `_CAUTION_BY_FLAG`."""
_CAUTION_BY_FLAG = {
    # It was made with an access key that has policies, and those limited the share, too.
    "is_limited": "use the limited key that made it",
    # It had ended earlier, when its files were deleted. Other files may have had those names since.
    "lost_files": "it had ended with its files; check that these are the same",
}
"""If a share has one of these flags, its command gets this comment."""


def share_again_lines(plan: RestorePlan, client: Client) -> Iterator[str]:
    """Yield the lines to print. A full restore needs none, as it restores the shares with the accounts."""
    if plan.is_full_restore or not isinstance(settings := plan.parts[0].settings, VersionDescription):
        return
    scope = plan.parts[0].scope
    general_advice = (
        f"note: if {scope.bucket} was removed, its links and shares have ended; their makers must share again"
    )
    try:
        # This step of the restore API is only a query. `note` holds its parameters.
        (outcome,) = client.restore_step("shares", [entry_of(settings)], dry=True, note={"into": scope.into})
        shares = [share for share in outcome.shares if _has_restored_files(plan, scope, share)]
    except AtollError:  # the files are restored anyway
        yield general_advice
        return
    for maker, own_shares in groupby(sorted(shares, key=itemgetter("maker")), itemgetter("maker")):
        yield f"links and shares ended when {scope.bucket} was removed; to share again, with new addresses, {maker} runs:"
        yield from (f"  {_share_command(scope, share)}" for share in own_shares)
    if outcome.why:  # the cluster's list may be incomplete
        yield general_advice


def _has_restored_files(plan: RestorePlan, scope: Scope, share: Share) -> bool:
    """Return whether the restore has brought back what the share gave access to."""
    path, is_folder_share = share["key"], share["is_prefix"]
    restored_path = scope.name
    is_within_restored = path == restored_path if scope.is_single_key else path.startswith(restored_path)
    if not is_within_restored:
        # A share of an enclosing folder counts, unless the files got a new path and so may have left that folder.
        return is_folder_share and restored_path.startswith(path) and not scope.new_name
    if is_folder_share and not share["lost_files"]:
        return True
    for history in plan.histories(Scope(scope.bucket, path, folder=is_folder_share)):
        for version in plan.versions(history, plan.parts[0]):
            version_id = version.record.slot
            is_shared = version_id == share["version"] if share["version"] else version.current
            if is_shared and not version.record.is_marker:
                return True
    return False


def _share_command(scope: Scope, share: Share) -> str:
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
    return shlex.join(words) + "".join(
        f"  # {text}" for name, text in _CAUTION_BY_FLAG.items() if share[name]
    )
