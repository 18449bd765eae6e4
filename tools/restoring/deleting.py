"""`atoll backup restore --at TIME --delete`: deletes the objects that did not exist then.

It deletes only the very versions that the backup holds, so nothing is lost, and what people have stored since stays.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Any

from peer.backup.target.records import VersionDescription
from peer.client.sync import Client
from peer.errors import Invalid
from tools.clikit.output import clean, count_text
from tools.clikit.progress import Steps
from tools.restoring.key_versions import recovered_key, versions_since
from tools.restoring.plan import MAX_NAMED, RestorePlan
from tools.restoring.sending import MAX_BATCH_RECORDS, entry_of


def delete_later(plan: RestorePlan, client: Client, *, dry: bool, names_all: bool = False) -> int:
    """Name and count the objects, and unless `dry` delete them."""
    count, entries = 0, _entries(plan)
    with Steps("compared" if dry else "looked at") as steps:
        while batch := list(islice(entries, MAX_BATCH_RECORDS)):
            try:
                outcomes = client.restore_step("delete", batch, dry=dry)
            except Invalid as error:
                if error.code != "InvalidArgument":
                    raise
                raise Invalid("this peer's version has no --delete; upgrade all peers first") from None
            for entry, outcome in zip(batch, outcomes, strict=True):
                if outcome.outcome != "there":
                    count += 1
                    if dry and (names_all or count <= MAX_NAMED):
                        steps.say(clean(f"  to delete: {entry['area']}/{entry['key']}"))
            steps.advance(len(batch))
        steps.say(
            f"{'would delete' if dry else 'deleted'} {count_text(count, 'object')}, of which the backup has copies"
        )
    return count


def _entries(plan: RestorePlan) -> Iterator[dict[str, Any]]:
    """Each later object, under the names that a restore may have given it."""
    assert plan.at_us is not None
    scope = plan.parts[0].scope
    for history in plan.folders(scope):
        existed = history.current(plan.at_us) is not None
        for version in versions_since(history, min(plan.at_us, plan.covered_us)):
            content = version.record.content
            if content and version.current and version.held and (version.needs_new_key or not existed):
                (described,) = plan.source.describe([version.record])
                if not isinstance(described, VersionDescription):
                    raise described
                if (key := described.key.decode()).startswith(scope.name):
                    entry = entry_of(described._replace(state={}))
                    if not existed:
                        yield entry
                    if version.needs_new_key:
                        yield entry | {"key": recovered_key(key, content)}
