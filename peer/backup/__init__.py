"""Keeps a copy of buckets, their settings and the accounts at a target, and takes in what a restore sends.

    records       the rows of backups
    configurator  adds, changes and removes one
    takeover      decides who may write a target, and what a repeated restore may do
    takeover_text  words those decisions
    target_checks  tries a new target
    guarded_stores  opens a target behind the guard for outgoing requests
    service       this peer's part in all backups; who leads
    omissions     which buckets no backup copies
    options       periods and bounds
    journal       the rows that this peer has committed lately
    leader        has the changes copied, and says when the backup is complete
    worker        syncs keys for leaders
    lane_limiter  lets it go on while files wait for a sync
    instance      one backup on one peer: what it covers, its limit, its right to write
    lineage       notices that the cluster is older than its backup
    copier        syncs, prunes and verifies one key
    renames       reuses the content that a renamed version has at the target
    items         what is copied: versions of keys in areas
    objects       a bucket as an area
    version_states  the state of an object's version
    target        what lies at a target; knows no cluster
    catalog       the areas of accounts and buckets
    restore       takes in what a restore sends

BACKUP-1  The **claim** "complete up to T" means that every key's state at T, or a later one, is at the target. It is
    never made without enough peers for every partition, and is withdrawn while the target is known to lack something.
    In a bucket without versions, states in between can be missing. A target cannot refuse a late writer: a peer that
    stood still may write an outdated state. It corrects that at once, or if it dies first, the next comparison does.
BACKUP-2  Nothing at the target is deleted until `keep` after it was replaced or deleted here, whatever clients, lifecycle
    rules or the deletion of a bucket do. Address and recipient never change, a shorter `keep` applies only after the
    longer one has passed, and removing a backup deletes nothing.
BACKUP-3  A target names the cluster that writes it, and no other writes or deletes there. After `recover epoch` no
    deletion is recorded, nothing is pruned and nothing claimed until an operator confirms.
BACKUP-4  A restore needs only the target and the private key. Every object is checked against its hash. Locks are never
    shorter than they were.
BACKUP-5  A restore notices the loss of any file that it needs, if the target had that file when its last inventory began.
    It never takes a pruned file for a lost one.
BACKUP-6  A cluster that is older than its target writes nothing there until an operator confirms. No change is dated at or
    before a claim, also after that.
BACKUP-7  A content that the target once had, and that the cluster has held ever since under some name, comes back by a
    restore of everything. Removals are written at once, but restores and pruning disregard those that no claim covers.

A put costs a backup one entry in memory on each owner. The cluster keeps no list of what it has copied: the names at the
target (`peer.backup.target`) say it. Start at `leader.claims`.
"""
