"""Buckets, objects and listings, made of registers and chunks.

    store        puts, gets, deletes: `Objects`
    upload       stores a request body as chunks
    layout       which chunk holds which bytes of an object
    compression  compresses and unpacks single chunks
    heads        the records of objects and buckets
    fields       the optional fields of a head: their types, and which writes carry them over
    tags         how many tags an object may have, and how long they are
    classes      storage classes, which are labels
    metadata     headers and user entries that a head holds
    writes       what all writes share: the bucket, the commit of a head, references
    commit       has a new head of a key accepted
    events       the queue of events for targets
    conditions   If-Match and If-None-Match of a write
    names        what buckets and keys may be called
    callers      on whose behalf a request is handled, and which buckets it may see
    buckets      creates, lists and deletes buckets
    allowance    asks whether a write fits into the limits of its bucket, tenant and user
    copies       copies and moves objects, as a rule without moving bytes
    renames      gives a version another name, so that it counts once; any peer finishes that
    damage       decides whether the bytes of a version are lost; the list of such versions
    damage_search   the worker that finds them, and reviews the list
    deletions    deletes many objects in one call
    rights       what a bucket's tenant allows others to do there
    notifications  the rules by which events of a bucket are sent to targets
    settings     the registers that hold settings of buckets (`peer.bucketsettings`)
    weights      how many bytes and objects a row adds to the usage of its bucket and user
    keyrows      the one reader of a key's rows, for upkeep, garbage collection, audit and export
    references   how garbage collection reads the rows of objects and parts
    listing      the objects of a bucket, in pages
    pages        what all listings share: prefix, delimiter, positions
    levels       refuses what the ring's format level does not allow yet
    versions/    old versions, locks, earlier times
    multipart/   uploads in parts
    encryption/  encryption at rest
    lifecycle/   lifecycle rules, and the worker that carries them out

May import `peer.replication`, `peer.base.buffers`, `peer.errors`, `peer.base.etag`. The head of an object is a register.
It is the commit point: all else that an object has (bytes, manifests, references) is durable before. Start at `store`.
"""
