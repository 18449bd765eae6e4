"""One peer of an Atoll cluster: its disk, its connections, its replication and its HTTP surfaces.

Layers, upper ones import lower ones only (tests/repo/test_layers.py keeps it so):

    machine                      one machine: a peer for each disk, and their supervisor
    runtime                      one running peer: settings, start, assembly, joining, coming back
    api  s3  metrics             what clients ask for, and Prometheus
    console                      the page for browsers
    alerts                       tells the operator of faults
    status                       what a peer knows and reports of the cluster
    rewind                       objects at an earlier time
    moves                        moves of files and folders, which the cluster finishes
    clusterkey                   which cluster keys a peer uses, and how the key is replaced
    http                         what every HTTP surface shares
    backup                       keeps a copy elsewhere, and takes in what a restore sends
    bucketsettings               the table of the settings of buckets
    access                       who may do what: the gate that every request passes
    oidc                         signs people in through providers, and checks their tokens
    notifications                tells targets what happens to objects
    accounts                     users and access keys: who sends a request
    recovery                     reads the disks of stopped peers
    objects                      buckets, objects, listings
    replication                  registers, chunks, epochs, identity, copying, healing: a package each
    outgoing                     requests to other services, and the guard on their addresses
    membership  storage  rpc  tls     gossip on real sockets | one disk | one connection | certificates
    jobs                         background work: workers and supervised loops
    base  errors  reports        for all packages; `reports` has the records of the cluster's state

Beside the layers:

    client                       the public client: speaks HTTP with peers, and imports no other package

Start reading at `peer.replication.registers.coordinator`, the one primitive that holds all metadata.
"""

from contextlib import suppress
from pkgutil import extend_path

with suppress(FileNotFoundError):  # NEIGHBOUR-1
    __path__ = extend_path(__path__, __name__)

__version__ = "0.36.0"
"""Atoll's version; pyproject.toml takes it from here."""
