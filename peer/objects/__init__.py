"""Buckets, objects and listings, made of registers and chunks. Start at `store`.

    store        puts, gets, deletes: `Objects`
    upload       stores a request body as chunks
    layout       which chunk holds which bytes of an object
    compression  compresses and decompresses single chunks
    heads        the records of objects and buckets
    fields       the optional fields of a head: their types, and which writes carry them over
    tags         validates tags
    classes      storage classes, which are labels
    metadata     headers and user metadata in a head
    writes       what all writes share: the bucket, the commit of a head, references
    commit       commits a key's new head
    events       the queue of bucket notifications
    conditions   If-Match and If-None-Match of a write
    names        validates bucket names and keys
    callers      on whose behalf a request is handled, and which buckets it may see
    buckets      creates, lists and deletes buckets
    allowance    checks a write against quotas
    copies       copies and moves objects, usually without moving bytes
    renames      renames a version without leaving a copy in history
    saves        recognises the moves with which editors save a file
    damage       decides whether the bytes of a version are lost; the list of such versions
    damage_search   the worker that finds them, and reviews the list
    deletions    deletes many objects in one call
    fanout       how many keys of one call are handled at once
    rights       stores a bucket's policy and ACL
    notifications  a bucket's notification rules
    settings     the registers that hold settings of buckets (`peer.services.bucketsettings`)
    weights      how many bytes and objects a row adds to the usage of its bucket and user
    keyrows      the one reader of a key's rows, for upkeep, garbage collection, audit and export
    references   how garbage collection reads the rows of objects and parts
    listing      the objects of a bucket, in pages
    pages        what all listings share: prefix, delimiter, positions
    versions/    old versions, locks, earlier times
    multipart/   multipart uploads
    encryption/  encryption at rest
    lifecycle/   lifecycle rules, and the worker that applies them

May import `peer.replication`, `peer.base.buffers`, `atoll.errors`, `atoll.base.etag`. The head of an object is a
register. It is the commit point: the bytes, manifests and references are durable before it is written.

These names mean the same throughout:

- `known` is the bucket's record as this peer has it. Owners raise ShardGateRefused if it is outdated (`Writes.in_bucket`).
- `side` is an object's inline bytes, `more` a record's optional fields, and `back` the back pointer of chunk references.
- `operation` is an id that makes a change idempotent. `attempts` keeps a request's attempts open until it closes.
- A `judge` gets a register's current value, and returns the new one, Keep, or an error.
"""
