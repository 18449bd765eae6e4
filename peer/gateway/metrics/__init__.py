"""The metrics of a peer in Prometheus' formats (GET /metrics; docs/internals/metrics.md lists every metric).

These modules count nothing themselves. Each part of a peer counts its own work in plain integers, which takes almost no
time. The modules read these numbers for each request:

    page       the registry of one peer, and its rendering
    machine    one page for the peers behind a shared port
    families   functions that make a family of samples
    clients    requests of clients (`peer.gateway.http.accounting`)
    cluster    gossip, ring and health, as this peer sees them
    healing    background workers, hints, damage
    coding     a code's space and margins, this peer's fragments
    usage      what clients have stored
    backups    their states, and how far behind they are
    disk       the disk, the database, segments, buffers
    tls        the certificate shown to clients, handshakes
    network    messages between peers, gossip's datagrams, the event loop
    process    CPU, memory and open files of the process

Every label has a fixed set of values: operations, states, codes of this program, workers. No label holds a bucket, key,
client or peer, so the number of a peer's series depends on the version alone, and on the few backups.

To add a metric, `yield` it in the module of its subject and add a row to docs/internals/metrics.md. If the module needs
another part of the peer, pass that part in `page`.

May import every package of `peer` but `runtime`. Start reading at `page`.
"""
