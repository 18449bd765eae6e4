"""Copies buckets from another S3 store, and the users of MinIO, into Atoll: `atoll import`.

The *source* and the *target* (Atoll) are both accessed through S3. A run makes one *pass* over each bucket, or more with
`--follow`. A pass applies the settings that restrict access, copies the keys, and then applies the other settings. Until one
completes, passes are *thorough*: they compare all metadata of every version. Later ones skip keys whose listings agree.

Only the target keeps state between runs: tags on the bucket (the *mark* and *checkpoints*), and metadata on each copy.

IMPORT-1  Exit code 0 means that the target equals the source, and nobody has more access than at the source. Every other
    difference goes to the `Report`, as does everything that cannot be read. Equality ignores what no S3 client can set:
    times, version ids, and the ETag and checksum of an object that is split into different parts.
IMPORT-2  Nothing that grants access is copied unless all that restricts it at the source is in force at the target.
IMPORT-3  A setting is changed only in a bucket that the import made or found without other objects, and only while it is
    as the import left it.
IMPORT-4  A version that a client may have stored is never replaced. No lock is weakened.
IMPORT-5  A key is deleted only if this run has seen it at the source, and the source now answers 404 for it. An old version
    is removed only after it was copied again.
IMPORT-6  The source's current version becomes current, even if older ones cannot be copied.
IMPORT-7  Locks and tags are requested explicitly, because stores silently omit those that the access key may not read.
IMPORT-11  A later pass does not undo what was deleted or restricted at the target: it copies no version that a checkpoint
    covers, and widens neither the ACL of a copy nor the access to a bucket that has a checkpoint. An earlier
    import whose tags are lost counts as complete.

plan           which buckets there are, and how much they hold
places         a connection to a store: addresses, keys, retries, errors as AtollError
shortcut       gets and puts that bypass boto3 while they succeed
report         what differs
passes         one bucket, pass after pass: start reading here
marks          whether the import may set a bucket's settings
checkpoints    which versions earlier runs have copied
settings       each setting of a bucket: how it is read, compared and written
setup          the order in which a bucket gets its settings
target_bucket  reads and writes them at the target, with the mark; relaxes those that deny the import
histories      the keys of a bucket in order, each with its versions
bucket_sync    finds the keys that a pass must copy or delete
keys           one key: which versions are copied, and whether it is deleted
matching       matches the target's versions to their originals
descriptions   the headers, metadata, tags, ACL and lock of a version
copying        one version: read, verified, stored, and its tags, ACL and lock kept equal

minio_export   the zip with MinIO's users, groups, service accounts and policies
minio_policies rewrites a MinIO policy to mean the same in Atoll
minio_accounts translates an export into Atoll's users and keys
users          creates them: start reading here for `--users`
"""
