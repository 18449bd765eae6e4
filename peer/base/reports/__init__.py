"""The state of the cluster as typed records. `peer.health.status` makes them and judges them.

records     what the API sends to clients
report      what a peer tells other peers about itself
disk_fault  the facts of a disk's problem
backups     what a peer knows of each backup
advice      what an operator should do, and its sentences

Pure judgements of these records, which peers, commands and `atoll top` share:
answers       the summary: a title, four questions with answers, and what to do
summary/      the parts of that summary
node_status   sums up one peer's state in a word and a severity
health_texts  the wording of every health code
opinions      whether the peers agree on who is alive
work          the state of the background workers
partitions    classifies each partition by the health of its copies, for maps of the ring
plans         adds an outlook to the plan of a ring change: how full the peers get, and what may fail

Records are TypedDicts: they are the JSON or msgpack that is sent, and the fields of a newer peer pass through. Fields are
only ever added. Imports only the base.
"""
