"""The commands that read a backup: `atoll backup restore`, `ls`, `get` and `check --from`.

They read the backup directly from its target (a folder or an S3 bucket). They run in the CLI process, so the private key
never reaches a peer. A restore keeps no state of its own: it asks the cluster which versions are missing, and reads only
their contents. That is also how a second run resumes.

Start reading at `command`, then `plan` and `sending/`.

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
