"""Lists the last deletion of each key in a bucket or folder of a backup, and groups them by time for `--undelete`."""

import heapq
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from peer.services.backup.target.names import Record
from peer.services.backup.target.records import VersionDescription
from tools.clikit.parallel import pages
from tools.restoring.parts import Scope
from tools.restoring.plan import RestorePlan
from tools.restoring.reading.bucket_states import BucketState
from tools.restoring.reading.deletions import Deletion, last_deletion, removal_of_newest_version
from tools.restoring.undelete.deletion_groups import NO_BUCKET, ClassifiedDeletion, KeyStatus, group_deletions
from tools.restoring.undelete.undelete_advice import MAX_COMMANDS


class DeletionScan:
    """Constructing it runs the scan."""

    def __init__(
        self,
        plan: RestorePlan,
        scope: Scope,
        bucket_states: Sequence[BucketState],
        on_progress: Callable[[], None],
    ) -> None:
        self._plan, self._scope, self._on_progress = plan, scope, on_progress
        self._last_bucket_id = bucket_states[-1].bucket_id if bucket_states else NO_BUCKET
        self._name_was_reused = any(state.bucket_id != self._last_bucket_id for state in bucket_states)
        self.replaced: list[Deletion] = []
        """The latest few keys that were deleted and got other content, or fell back to an older version; newest first."""
        self.groups = group_deletions(self._classified_deletions(), plan.source.names)
        """The bursts of deletions, oldest first."""

    def _classified_deletions(self) -> Iterator[ClassifiedDeletion]:
        """Yield each key's last deletion, with what has happened to the key since, and the bucket that it was in."""
        for page in pages(self._last_deletions()):
            metadata = self._read_needed_metadata(page)
            for deletion in page:
                bucket_id = metadata.get(deletion.record, {}).get("bucket_created_us", self._last_bucket_id)
                if (status := _key_status(deletion, metadata)) is KeyStatus.REPLACED:
                    self._add_replaced(deletion)
                yield ClassifiedDeletion(deletion, status, bucket_id)

    def _last_deletions(self) -> Iterator[Deletion]:
        for history in self._plan.histories(self._scope):
            if deletion := last_deletion(history, self._plan.at_us):
                yield deletion
            elif removal := removal_of_newest_version(history, self._plan.at_us):
                self._add_replaced(removal)  # the key was never deleted, but fell back to an older version
            self._on_progress()

    def _read_needed_metadata(self, deletions: Sequence[Deletion]) -> dict[Record, dict[str, Any]]:
        """Read only the records that tell which bucket a key was in, or whether a new version has the deleted content.
        Records that cannot be read are left out."""
        records = [
            deletion.record for deletion in deletions if self._name_was_reused or _has_new_version(deletion)
        ]
        records += [
            deletion.successor for deletion in deletions if deletion.successor and _has_new_version(deletion)
        ]
        results = zip(records, self._plan.source.read_records(records), strict=True)
        return {record: result.state for record, result in results if isinstance(result, VersionDescription)}

    def _add_replaced(self, deletion: Deletion) -> None:
        # One more is kept than is printed, which shows whether there are further ones.
        self.replaced = heapq.nlargest(
            MAX_COMMANDS + 1, [*self.replaced, deletion], key=lambda replaced: replaced.time_us
        )


def _has_new_version(deletion: Deletion) -> bool:
    """Return whether the key was written again, unlike by a restore, which brings back the same version id."""
    return deletion.successor is not None and deletion.successor.version != deletion.record.version


def _key_status(deletion: Deletion, metadata: dict[Record, dict[str, Any]]) -> KeyStatus:
    if deletion.successor is None:
        return KeyStatus.STILL_DELETED
    old_etag, new_etag = (
        metadata.get(record, {}).get("etag") for record in (deletion.record, deletion.successor)
    )
    # If neither record could be read, no difference is known, and the key counts as restored.
    return KeyStatus.REPLACED if _has_new_version(deletion) and old_etag != new_etag else KeyStatus.RESTORED
