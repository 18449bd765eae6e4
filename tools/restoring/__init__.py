"""The commands that read a backup: `atoll backup restore`, `ls`, `get` and `check --from`.

They read the backup directly from its target (a folder or an S3 bucket). They run in the CLI process, so the private key
never reaches a peer. A restore keeps no state of its own: it asks the cluster which versions are missing, and reads only
their contents. That is also how a second run resumes.

Start reading at `command`, then `plan` and `sending/`. `peer.services.backup` defines claim, area, full restore, run and
takeover. `peer.services.backup.target` defines the stored files, and its `claims.Cover` the covered and the exact time.
Further terms:

- `at_us` (--at) is the **restored time**; None means the newest state. It cannot be before the first claim.
- `target_at_us` (--target-at) reads the backup's own files as they were then, from a versioned S3 bucket, for example
  before an attack. Later files are only read to withhold access, and a takeover is impossible.
- A **caveat** is a reason why the backup may lack something, and a **fault** is a lost or unreadable file. Both are
  printed as warnings, and make the exit code 7 (PARTLY).
- A version is either an **object**, which has content, or a delete marker. Version ids sort by age.
- A full restore of the newest state **recovers** what was deleted or replaced after the covered time, even buckets,
  because it may only have been renamed (BACKUP-7). Other restores only warn of such files.
- A bucket's name can be used again. A `bucket_id`, which is the creation time, tells such buckets apart.
- A **step** is a request to the cluster's restore API (`peer.services.backup.restore.steps`), and is safe to repeat. Its
  parameters are its `note`, and a `dry` step changes nothing.
- `from_options` are the command line options that open the backup, for the commands that messages suggest.

command         `atoll backup restore`: previews, asks, restores and reports
deleting        its `--delete`: deletes the objects that did not exist at the restored time
repairing       its `--damaged`: repairs the objects that the cluster lists as damaged
base_command    what `restore`, `ls` and `get` share: opens the backup, describes it, and collects warnings
plan            which buckets and keys are restored, and their size
parts           what the plan has for each bucket
decisions       the questions to ask, the exit code and the final advice (pure)
lagging_backup  warnings and questions for a backup that had not caught up with its cluster
takeover        checks whether a restored cluster can safely continue the old cluster's backup
caveats         the reasons why a backup may lack something (pure)
wording         the texts of caveats, questions and previews
formatting      formats times, keys and lists of names

reading/        reads the target of a backup
sending/        sends a restore to the cluster
offline/        `ls`, `get` and `check --from`, which need no cluster
undelete/       `--undelete`
access/         keeps a restore from exposing files unasked
choosing/       chooses among the backups of one recovery kit
"""
