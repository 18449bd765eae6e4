"""`atoll backup restore --at TIME --delete`: deletes the objects that did not exist at that time.

It deletes an object only if the backup holds that very version. So nothing is lost, and anything that was stored but never
backed up stays.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Any

from peer.client.sync import Client
from peer.errors import Invalid
from tools.clikit.output import clean, count_text
from tools.clikit.progress import Steps
from tools.restoring.key_versions import recovered_key, versions_since
from tools.restoring.plan import MAX_NAMED, RestorePlan
from tools.restoring.sending import MAX_BATCH_RECORDS, entry_of


def delete_later_objects(plan: RestorePlan, client: Client, *, dry: bool, names_all: bool = False) -> int:
    """Delete the objects and return their number. A `dry` run only counts them, and prints the first names, or all."""
    count, entries = 0, _entries_to_delete(plan)
    with Steps("compared" if dry else "looked at") as steps:
        while batch := list(islice(entries, MAX_BATCH_RECORDS)):
            try:
                outcomes = client.restore_step("delete", batch, dry=dry)
            except Invalid as error:
                if error.code != "InvalidArgument":
                    raise
                raise Invalid("this peer's version has no --delete; upgrade all peers first") from None
            for entry, outcome in zip(batch, outcomes, strict=True):
                if outcome.outcome != "there":  # "there" means that there is nothing to delete
                    count += 1
                    if dry and (names_all or count <= MAX_NAMED):
                        steps.say(clean(f"  to delete: {entry['area']}/{entry['key']}"))
            steps.advance(len(batch))
        steps.say(
            f"{'would delete' if dry else 'deleted'} {count_text(count, 'object')}, of which the backup has copies"
        )
    return count


def _entries_to_delete(plan: RestorePlan) -> Iterator[dict[str, Any]]:
    """Yield a request entry for each later object, under every key that an earlier full restore may have given it: its
    own, and `NAME (recovered TIME)`. The cluster deletes an object only if it has the entry's version."""
    assert plan.at_us is not None
    scope = plan.parts[0].scope
    for history in plan.histories(scope):
        existed = history.current(plan.at_us) is not None
        for version in versions_since(history, min(plan.at_us, plan.covered_us)):
            content = version.record.content
            if content and version.current and version.has_content and (version.needs_new_key or not existed):
                description = plan.source.describe_or_raise(version.record)
                if (key := description.key.decode()).startswith(scope.name):
                    entry = entry_of(description._replace(state={}))
                    if not existed:
                        yield entry
                    if version.needs_new_key:
                        yield entry | {"key": recovered_key(key, content)}
