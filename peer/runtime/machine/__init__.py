"""`atoll serve`: runs one machine with all its disks, as one peer process (`peer.runtime`) for each disk.

The supervisor scans the disks, makes a plan for them, starts the peers of members, and enrolls new disks in the cluster.
It repeats that whenever something changes. Start reading at `supervisor`.

- A *scan* is what was read from one data directory. A *member* is a directory that belongs to a cluster.
- The *roster* is the machine's list of its disks. Each disk has a copy, and so has the machine's state directory.
- A directory is *served* if it gets a peer. The operator *approves* a doubtful one by creating DIR/use-this-disk.
- *Rows* are a peer's database, DIR/rows. With `--rows` that is a link to a faster disk.
- The peers share the ports for clients. Their peer ports count up from the machine's *first port*, which `--join` names.
- A *job* is work that may hang on a disk or the network, and so runs in a child process.

Processes
    supervisor        starts and restarts the peers, and reports when the machine is ready
    children          forks child processes, and receives their messages
    settings          the machine's options
    outage            sends an alert when no disk can be used

Addresses
    network_identity  finds this machine in the list of `--join`, and chooses its addresses
    address           follows a change of the machine's IP address

Reading the disks
    disk_scan         reads what one directory holds
    mounts            finds the mount point and the file system of a path
    hardware          finds the disks below a file system, with model and serial number
    file_identity     tells a file from its copies
    mount_monitor     notices that an idle disk has failed
    unused_databases  finds the folders in `--rows` that no peer uses
    roster            the files in which a machine remembers its disks

Planning
    planner           runs the scans in child processes, and keeps the latest plan
    disks             makes the plan from the scans, and prepares a directory for its peer
    roster_check      compares the scans with the roster: which disks are present, and which are absent
    triage            decides which directories get a peer
    disk_sharing      finds directories that share a physical disk, and must not
    database_moves    decides which existing databases move to `--rows`
    exclusions        the messages for directories that get no peer
    peer_options      builds the configuration of each peer
    zone              chooses the machine's zone
    numbering         chooses the names and peer ports

Adding new disks
    enrollment        makes all new disks members of a cluster
    bootstrap         the protocol by which machines find their cluster, or agree to create it
    first_epoch       builds the first ring of a new cluster, with the requested erasure code
    admission         asks an existing cluster to admit the disks
    new_disk          writes the directory of a disk that is not a member yet
"""
