"""Copies buckets from another S3 store, and the users of MinIO, into Atoll: `atoll import`.

Both stores are accessed by S3. A run is one pass over each bucket, and with `--follow` more of them. A pass sets what
restricts access, copies the keys, and then sets what grants access, expires or locks. The first pass of a run is thorough:
it compares all that each version carries. Later ones look only at keys whose listings differ.

Between runs, the target alone holds the state: a tag on the bucket (`marks`), and two metadata entries on each copy
(`descriptions`).

IMPORT-1  Exit code 0 means that the target equals the source, and nobody has more access than there. Every other
    difference goes to the `Report`, as does everything that cannot be read. Equal leaves out what no S3 client can set:
    times, version ids, and the ETag and checksum of an object that is cut anew.
IMPORT-2  Nothing that grants access is copied unless all that restricts it at the source is in force at the target.
IMPORT-3  A setting is changed only in a bucket that the import made or found without other objects, and only while it is
    as the import left it.
IMPORT-4  A version that a client may have stored is never replaced. No lock is weakened.
IMPORT-5  A key is deleted only if this run has seen it at the source, and the source now answers 404 for it. An old version
    is removed only after it was copied again.
IMPORT-6  The source's current version becomes current, even if older ones cannot be copied.
IMPORT-7  A silent answer is no answer: stores leave out locks and tags that the key may not read, so each is asked for.

plan           which buckets there are, and how much they hold
places         a connection to a store: addresses, keys, retries, errors as AtollError
report         what differs
passes         one bucket, pass after pass: start reading here
marks          whether the import may set a bucket's settings
settings       each setting of a bucket: how it is read, compared and written
setup          the order in which a bucket gets its settings
histories      the keys of a bucket in order, each with its versions
taking         the keys of one pass, and what earlier passes saw
keys           one key: which versions are copied, and whether it is deleted
matching       which version at the target is the copy of which at the source
descriptions   what a version carries besides its bytes
copying        one version: read, verified, stored, and its tags, ACL and lock kept equal

minio_export   the zip with MinIO's users, groups, service accounts and policies
minio_policies a policy of MinIO, rewritten to mean the same here
minio_accounts which users and keys an export stands for
users          creates them: start reading here for `--users`
"""
