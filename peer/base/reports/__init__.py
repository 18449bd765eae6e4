"""The state of the cluster as the records that travel. `peer.health.status` makes, judges and words them.

records     what the API sends to clients
steps       the steps of a remedy, in a form for programs
report      what a peer tells other peers about itself
disk_fault  the facts of a disk's problem
backups     what a peer knows of each backup

Small rules for reading these records, which peers, commands and `atoll top` share:
cluster_status  whether the cluster only moves data
node_status     a peer's state and free space
beliefs         what each peer believes about the others
work            the state of a group of background workers

Records are TypedDicts: they are the JSON or msgpack that is sent, and the fields of a newer peer pass through. Fields are
only ever added. Imports only the base.
"""
