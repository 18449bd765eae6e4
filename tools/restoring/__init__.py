"""The commands that read a backup: `atoll backup restore`, `ls`, `get` and `check --from`.

They read the backup directly from its target (a folder or an S3 bucket). They run in the CLI process, so the private key
never reaches a peer. A restore keeps no state of its own: it asks the cluster which versions are missing, and reads only
their contents. That is also how a second run resumes.

Start reading at `command`, then `plan` and `sending`.

The commands:
command         `atoll backup restore`: previews, asks, restores and reports
deleting        its `--delete`: deletes the objects that did not exist at the restored time
undeleting      its `--undelete`: brings back the files that were deleted last
repairing       its `--damaged`: repairs the objects that the cluster lists as damaged
browsing        `atoll backup ls`
fetching        `atoll backup get`: writes objects to a local disk
verifying       `atoll backup check --from`: verifies a backup without a cluster
base_command    what `restore`, `ls` and `get` share: opens the backup, describes it, and collects warnings
offline_command  what `ls` and `get` add to that: the faults that they meet, and the exit code

The rows of `ls`:
rows            a row, and how it is printed
key_rows        the rows for one key
folder_rows     the rows for one folder

Reading the target:
source          blocking, read-only access to the target
history         the files of one key, in bounded memory
key_versions    the versions that a key had at a time
recovering      the versions that a full restore recovers, because their deletion may be half of a rename
deletions       when a key was deleted, and which object it had before
gaps            the period in which a key or bucket did not exist, and the error that says so
settings_history  when the buckets of one name existed
bucket_states   all settings that a bucket has had, and those that `--undelete` uses
lost_files      finds the files that the target has lost

Running a restore:
plan            which buckets and keys are restored, and their size
parts           what the plan has for each bucket
decisions       the questions to ask, the exit code and the final advice (pure)
lagging_backup  warnings and questions for a backup that had not caught up with its cluster
takeover        checks whether a restored cluster can safely continue the old cluster's backup

Sending it to the cluster:
sending         puts the steps of a restore in order
full_restore    begins and ends the restore of an entire backup
account_steps   sends the accounts
bucket_steps    creates a bucket, and opens it at the end
uploading       sends the objects of a bucket
entries         reads the versions to send, in batches
step_client     sends one step, and retries it
report          counts and prints failures, warnings and remarks
heartbeat       reports progress to the cluster

Undeleting:
deletion_scan   lists the deletions in a bucket or folder
deletion_groups  groups them by time, and chooses the group to undo (pure)
undelete_advice  the commands that restore what is left out

Access:
grants          withholds recent grants, and finds revoked access that a restore brings back
readers         reports who can read the restored files
object_acls     finds the objects whose own ACL would make them public again
shares          prints the commands that recreate the shares of a removed bucket

Several backups in one recovery kit:
scanning        summarizes one backup
candidates      finds where one backup is ahead of another (pure)
choice          chooses the backup to read, and warns of what it lacks of the others (pure)
comparing       scans all backups of a kit, and applies `choice`

Messages:
caveats         the reasons why a backup may lack something (pure)
wording         the texts of caveats, questions and previews
formatting      formats times, keys and lists of names
"""
