"""Reads a backup at its target and sends it to a cluster: `atoll backup restore`.

It runs in the command, so the private key reaches no peer. It keeps no state: the cluster says of each version whether it
has it, and only the others' contents are read. That is how a second run resumes.

command    one restore: observes, reports and executes; start reading here
decisions  what it asks, its exit code, and what is left to do (pure)
caveats  why a backup may lack something (pure)
wording    the sentences for these two
choice     which of a kit's backups is read, and what the others have that it lacks (pure)
scanning  observes a target for that
comparing  observes all places of a kit, and applies `choice`
base_command  what every command that reads objects says first
source     the target, which is only read; its failures as errors with the usual exit codes
formatting formats times, keys and lists of names
history    the files of one key, in bounded memory
plan       which buckets and keys are meant, how much they hold
key_versions  the versions of one key that are sent, with those that may only have been renamed
deletions  which deleted keys come back: `--undelete` (pure)
undeleting reads the deletions for that, and names those that stay
grants     leaves out the access that may have overtaken a removal
lagging_backup  what is said and asked about these two
deleting   deletes what did not exist at the restored time: `--delete`
readers    says who can read the destination
shares     says what to share again, if the bucket had been removed
heartbeat  tells the cluster's status how far it is
sending    the steps in their order
takeover   whether the backup has changed since an earlier restore into this cluster
repairing  stores the bytes of the objects that the cluster lists as damaged: `--damaged`
lost_files  what the target has lost of its inventory
verifying  reads and verifies a backup without a cluster: `atoll backup check --from`
browsing   lists it: `atoll backup ls`
fetching   writes its objects to a local disk: `atoll backup get`
"""
