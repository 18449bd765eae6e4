"""One peer of an Atoll cluster: its disk, its connections, its replication and its HTTP surfaces.

The folders are its layers. Each imports only those below it (tests/repo/test_layers.py):

    runtime      starts and stops a peer, or a machine with a peer for each disk; reads the disks of stopped peers
    gateway      what clients talk to: the HTTP API, S3, WebDAV, the web UI and the metrics
    health       judges the state of the cluster, and sends alerts
    services     what is built on objects: backups, rewinds, moves, notifications, settings of buckets, the cluster key
    identity     who sends a request, and whether it is allowed
    objects      buckets, objects, versions and listings
    replication  keeps copies of metadata and chunks on several peers, and heals them
    network      connections between peers, gossip, certificates, and requests to other services
    storage      one disk: its database and its chunk files
    base         what all layers share

A put arrives in `gateway`, is authorized by `identity.access.gate`, becomes a head and chunks in `objects.store`, is sent to
its owners by `replication`, and is written by `storage`.

Start reading at `peer.replication.registers.coordinator`, the one primitive that holds all metadata.
"""
