"""The state of the cluster as typed records. `peer.health.status` makes them and judges them.

records     what the API sends to clients
report      what a peer tells other peers about itself
disk_fault  the facts of a disk's problem
backups     what a peer knows of each backup
advice      what an operator should do, and its sentences

Records are TypedDicts: they are the JSON or msgpack that is sent, and the fields of a newer peer pass through. Fields are
only ever added. Imports only the base.
"""
