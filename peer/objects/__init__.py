"""Buckets, objects and listings, made of registers and chunks.

    store        puts, gets, deletes: `Objects`
    upload       stores a request body as chunks
    layout       which chunk holds which bytes of an object
    heads        the records of objects and buckets
    tags         how many tags an object may have, and how long they are
    metadata     headers and user entries that a head holds
    writes       what all writes share: the bucket, the commit of a head, references
    commit       has a new head of a key accepted
    history      the versions of a key that are not current
    events       the queue of events for targets
    conditions   If-Match and If-None-Match of a write
    names        what buckets and keys may be called
    callers      on whose behalf a request is handled, and which buckets it may see
    buckets      creates, lists and deletes buckets
    allowance    asks whether a write fits into the limits of its bucket, tenant and user
    copies       copies and moves objects, as a rule without moving bytes
    renames      gives a version another name, so that it counts once; any peer finishes that
    past         what a key held at an earlier time
    rewinding    the writes of a rewind
    restoring    puts a version from a backup back at its place
    damage       decides whether the bytes of a version are lost; the list of such versions
    damage_search   the worker that finds them, and reviews the list
    deletions    deletes many objects in one call
    ciphers      how the bytes of an encrypted bucket are encrypted
    masters      the master keys, which seal the keys of buckets
    bucketkeys   makes, opens, reseals and removes the keys of buckets
    rekeying     encrypts stored bytes with another key
    rights       what a bucket's tenant allows others to do there
    rewriting    encrypts what a bucket held before it was encrypted
    notifications  the rules by which events of a bucket are sent to targets
    settings     the registers that hold settings of buckets (`peer.bucketsettings`)
    lifecycle    which objects expire by the rules of a bucket, and when
    locks        versions that cannot be removed for a time
    upkeep       the worker that carries out lifecycle rules, and finishes what crashed peers left undone
    multipart    uploads in parts: begins them, takes parts, lists and aborts them
    excerpt      stores a range of an object as a part of an upload
    completion   makes the object of an upload, exactly once
    parts        the rows of uploads in parts
    weights      how many bytes and objects a row adds to the usage of its bucket and user
    keyrows      the one reader of a key's rows, for upkeep, garbage collection, audit and export
    naming       how garbage collection reads the rows of objects and parts
    listing      the objects of a bucket, in pages
    versionlist  its versions, in pages
    pages        what all listings share: prefix, delimiter, positions
    levels       refuses what the ring's format level does not allow yet

May import `peer.replication`, `peer.base.buffers`, `peer.errors`, `peer.base.etag`. The head of an object is a register.
It is the commit point: all else that an object has (bytes, manifests, references) is durable before. Start at `store`.
"""
