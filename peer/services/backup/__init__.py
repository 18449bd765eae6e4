"""Copies buckets, their settings and the accounts to a target (a folder or an S3 store), and receives restores.

Each peer notes its recent writes in a journal in memory. One peer, the backup's leader, polls all journals and has other
peers **sync** each changed key: list its files at the target, read it from the cluster, and write what is missing. So a
put costs the backup one entry in memory on each owner. The cluster keeps no list of what it has copied, because the file
names at the target show that. Start at `service`, and read `leader.claims` for the central rule.

Terms (`target` defines the stored files, and `leader` defines rounds, gaps and comparisons):

- An **area** is a set of keys: a bucket, `.accounts` or `.buckets` (bucket settings). The last two form the **catalog**.
- A write is **noted** once a journal has its row and ballot; `noted` maps row keys to ballots. Consensus may not have
  decided such a write yet, so a read forces the decision. Otherwise the write could take effect later, and be missed.
- An **order** asks a peer to sync a key. Orders run in **lanes** by size, so that large keys do not delay small ones.
- The cluster's **generation** rises with `atoll recover epoch`, which continues without lost peers and may lose objects.
- A **full restore** fills an empty cluster from a whole backup. The operator may start it several times, to resume it or
  to fetch newer files; each start is a **run**. In a **takeover**, that cluster becomes the target's writer.
- A **plain** backup is not encrypted. `spool` is a directory for listings that are too long for memory.

    service         runs this peer's part in all backups, and elects their leaders
    configurator    adds, changes and removes backups
    target_checks   tests a new target
    guarded_stores  opens a target, and refuses forbidden network addresses
    records         the rows in which the cluster stores backups and their progress
    options         intervals and limits
    omissions       finds the buckets that no backup copies
    takeover        decides whether a restored cluster may write to another cluster's target
    takeover_text   the messages for those decisions
    lineage         detects that the cluster is older than its backup
    journal         this peer's recent writes
    leader          has the changes copied, and decides up to when the backup is complete
    worker          syncs keys on the orders of leaders
    lane_limiter    lets the worker start further keys while files wait for an fsync
    instance        one backup on one peer: its store, rate limit and right to write
    copier          syncs, prunes and verifies one key
    sync_job        the arguments and counters of one sync
    sync_pass       finds the files that the target lacks of a key
    file_writer     writes those files
    file_times      chooses the times in their names
    renames         avoids uploading a renamed object again
    items           the interface through which the copier reads keys
    objects         implements that interface for a bucket
    catalog         implements it for accounts and bucket settings
    version_states  converts an object's metadata to and from the backup's JSON
    target          the files at a target; does not depend on a cluster
    restore         stores what a restore command sends

BACKUP-1  The **claim** "complete up to T" means that the target has every key's state at T, or a later state. A claim
    needs enough peers for every partition, and is withdrawn while the target is known to lack something. In a bucket
    without versions, intermediate states can be missing. A target cannot refuse a late writer, so a peer that was frozen
    may write an outdated state. The peer corrects that at once; if it dies first, the next full comparison does.
BACKUP-2  Nothing is deleted at the target until `keep` (the retention period) after it was replaced or deleted in the
    cluster, whether by a client, a lifecycle rule or the deletion of a bucket. A backup's address and encryption key never
    change, a shorter `keep` applies only after the longer one has passed, and removing a backup deletes nothing.
BACKUP-3  A target names the cluster that writes it, and no other cluster writes or deletes there. After `recover epoch`
    the backup is **held**: it records no deletion, prunes nothing and claims nothing until an operator confirms.
BACKUP-4  A restore needs only the target and the private key. Every object is checked against its hash. Object locks are
    never shorter than they were.
BACKUP-5  A restore detects the loss of any file that it needs, if the target had that file when its last inventory (a
    stored list of its files) began. It never mistakes a pruned file for a lost one.
BACKUP-6  A cluster that is older than its target writes nothing there until an operator confirms. No change is dated at or
    before a claim, even after that confirmation.
BACKUP-7  A full restore brings back any content that the target once had and that the cluster has held ever since, under
    any name. Removals are written at once, but restores and pruning ignore those that no claim covers yet, because each
    may be the first half of a rename.
"""
