"""`atoll backup ls`: lists the buckets of a backup, one folder, or the versions of one object. It needs no cluster.

A listing includes what was deleted before its time.
"""

from contextlib import closing
from itertools import chain

from peer.services.backup.target.names import BUCKETS, key_of, prefix_of
from tools.clikit.output import clean, note
from tools.restoring.caveats import uncopied_bucket_caveats
from tools.restoring.formatting import join_names
from tools.restoring.offline.folder_rows import FolderRows, read_in_parallel
from tools.restoring.offline.key_rows import KeyRows
from tools.restoring.offline.offline_command import OfflineCommand
from tools.restoring.offline.rows import Row, Rows, print_rows
from tools.restoring.parts import Scope
from tools.restoring.reading.gaps import gap_around


class ListCommand(OfflineCommand):
    """Its public methods print a listing, and return the exit code."""

    def list_buckets(self) -> int:
        # A bucket that has files counts as damaged until its settings are found.
        rows = {name: Row(name, "damaged") for name in self._source.buckets()}
        for history in self._source.histories(prefix_of(BUCKETS)):
            _, key, _ = key_of(history.name)  # a bucket's settings are stored as a key with its name
            name = key.decode()
            rows.pop(name, None)
            if history.current(self._plan.at_us):
                rows[name] = Row(name, "current")
                continue
            gap = gap_around(history.spans, self._plan.at_us)  # the period in which the bucket does not exist
            if gap.deleted_us:  # otherwise it is created only later
                rows[name] = Row(name, "deleted", gap.deleted_us)
        if damaged := [row.key for row in rows.values() if row.state == "damaged"]:
            self._faults.append(f"the target lacks the settings of {join_names(damaged)}")
        print_rows("", sorted(rows.values()))
        return self._finish()

    def list_objects(self, bucket: str, name: str, *, recursive: bool) -> int:
        scope, *_ = self._plan.resolve_name(bucket, name)  # the likeliest meaning: a key or a folder
        with closing(self._rows(scope, recursive)) as rows:
            if (first := next(rows, None)) is None:
                self._explain_empty_listing(bucket, name)
            elif not recursive:
                self._check_completeness(scope, recursive)
            print_rows(bucket, chain([first], rows) if first else (), by_version=scope.is_single_key)
        if first and recursive:
            # This comes last, as its listing would delay the rows, and push their files out of the cache.
            self._check_completeness(scope, recursive)
        return self._finish()

    def _rows(self, scope: Scope, recursive: bool) -> Rows:
        source, at_us = self._source, self._plan.at_us
        key_rows = KeyRows(source, scope, at_us, check_key=self._check_unrecorded, on_fault=self._add_fault)
        if scope.is_single_key:
            return key_rows.version_rows(source.history_of(scope.bucket, scope.name))
        if recursive:
            return read_in_parallel(
                source, key_rows.object_row, key_rows.prefetched(self._plan.histories(scope))
            )
        return FolderRows(source, scope, at_us, key_rows).rows()

    def _explain_empty_listing(self, bucket: str, name: str) -> None:
        """Raise NotFound with the reason, unless the bucket is just empty.

        `atoll backup restore` gives the same reasons, so this plans a restore of the name, and does not run it."""
        self.prepare((bucket, name), into=None)

    def _check_completeness(self, scope: Scope, recursive: bool) -> None:
        if recursive or scope.is_single_key:
            self._check_lost_files((scope.bucket, scope.name))
        else:  # that check reads a list of all files in the backup, which is too slow for one level
            note("note: to notice files that the target has lost, add -r")
        if self._claims:
            # A claim is the backup's statement of which buckets it had copied by some time.
            claim_at_listed_time = self._claims.selected
            self._caveats += uncopied_bucket_caveats(claim_at_listed_time, [scope.bucket])
        if scope.is_single_key and self._is_also_folder(scope):
            note(clean(f"note: there is a folder of this name, too: {scope}/"))

    def _is_also_folder(self, key: Scope) -> bool:
        """The backup stores the key `a` in the directory `a@/`, and the keys of the folder `a/` below the directory `a/`."""
        key_directory = self._source.names.folder_of(key.bucket, key.name.encode())
        return bool(self._source.subfolders(key_directory.removesuffix("@/") + "/"))
