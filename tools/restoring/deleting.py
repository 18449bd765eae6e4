"""`atoll backup restore --at TIME --delete`: deletes the objects that did not exist at that time.

It deletes an object only if the backup holds that very version. So nothing is lost, and anything that was stored but never
backed up stays.

It also deletes the extra objects that an earlier full restore has recovered, under their own keys or new ones.
"""

from collections.abc import Iterator
from itertools import batched
from typing import Any

from atoll.client.sync import Client
from tools.clikit.output import clean, count_text
from tools.clikit.progress import Steps
from tools.restoring.plan import MAX_NAMED, RestorePlan
from tools.restoring.reading.recovering import recovered_key, versions_since
from tools.restoring.sending.entries import MAX_BATCH_RECORDS, entry_of


def delete_later_objects(plan: RestorePlan, client: Client, *, dry: bool, names_all: bool = False) -> int:
    """Delete the objects and return their number. A `dry` run only counts them, and prints the first names, or all."""
    count, entries = 0, _entries_to_delete(plan)
    progress_label = "compared" if dry else "looked at"
    with Steps(progress_label) as steps:
        for batch in batched(entries, MAX_BATCH_RECORDS, strict=False):
            outcomes = client.restore_step("delete", batch, dry=dry)
            for entry, outcome in zip(batch, outcomes, strict=True):
                is_already_done = outcome.outcome == "there"  # "there" is the API's word for "nothing to do"
                if not is_already_done:
                    count += 1
                    if dry and (names_all or count <= MAX_NAMED):
                        steps.say(clean(f"  to delete: {entry['area']}/{entry['key']}"))
            steps.advance(len(batch))
        steps.say(
            f"{'would delete' if dry else 'deleted'} {count_text(count, 'object')}, of which the backup has copies"
        )
    return count


def _entries_to_delete(plan: RestorePlan) -> Iterator[dict[str, Any]]:
    """Yield a request entry for each object to delete. The cluster skips an entry unless the key's current object has
    exactly the entry's version, so several versions of one key may be named."""
    assert plan.at_us is not None
    scope = plan.parts[0].scope  # --delete works on one bucket, so the plan has one part
    since_us = min(plan.at_us, plan.covered_us)  # far enough back for all later and all recovered objects
    for history in plan.histories(scope):  # one for each key
        key_existed = history.current(plan.at_us) is not None
        # These are the versions that a full restore would send. `current` marks each that it would make an object: under
        # its own key, or with `needs_new_key` under a recovered name. Old versions and delete markers (no content) stay.
        for version in versions_since(history, since_us):
            content = version.record.content
            if not (version.current and content):
                continue
            if not version.is_intact:
                continue  # the backup's copy is damaged, so the cluster's may be the only one
            if key_existed and not version.needs_new_key:
                continue  # the restore itself has put this key back
            description = plan.source.read_record(version.record)
            key = description.key.decode()
            if not key.startswith(scope.name):
                continue  # the backup's file names shorten long keys, so only now is it clear that this one is outside
            entry = entry_of(description._replace(state={}))  # a deletion needs none of the metadata
            if not key_existed:  # the cluster may have this version under its own key
                yield entry
            if version.needs_new_key:  # or as a recovered object
                yield entry | {"key": recovered_key(key, content)}
