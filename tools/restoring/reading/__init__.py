"""Reads the target of a backup. Start at `source`.

source            blocking, read-only access to the target
saved_listings    lets the steps before a restore share one listing
kept_files        small files that a restore has read ahead into memory
history           the files of one key, in bounded memory
key_versions      the versions that a key had at a time
later_files       the files that came after the restored time, which may revoke access
recovering        the versions that a full restore recovers, because their deletion may be half of a rename
deletions         when a key was deleted, and which object it had before
gaps              the period in which a key or bucket did not exist, and the error that says so
settings_history  when the buckets of one name existed
bucket_states     all settings that a bucket has had, and those that `--undelete` uses
lost_files        finds the files that the target has lost
"""
