"""The leader of a backup: the one peer that has changed keys copied, and decides up to when the backup is complete.

Start at `claims`. The package uses these terms:

- In each **round**, the leader notes the time, reads every peer's journal, and queues the changed keys in its **backlog**.
  A round is **open** until its keys are copied, and **finished** once no round up to it is open.
- A new claim is **written** to the target, for restores, and then **stored** in the cluster, for the next leader.
  It is **withdrawn** if the target disappears or loses files.
- A crash or an overflow **breaks** a journal. Changes that the journals have missed are a **gap**.
- A **comparison** lists cluster and target, and has the differing keys copied. It runs to **fill** a gap, and routinely.
  A **check** is a comparison that also reads files back.
- **Witnesses** are recently written files, whose absence reveals that the target was rolled back.
- Restores and pruning ignore deletions after the **covered** time, since each may be half of a rename (BACKUP-7).
  That time is written with each claim, in its **cover**, and may lag behind the claim.

These modules make the decisions:

claims              the state machine that decides when a claim is true
events              the inputs and outputs of that state machine
gaps                decides when a comparison must find changes that were missed
continuity          decides whether the journals have missed a change
coverage            decides which deletions cannot be halves of unfinished renames
claim_schedule      decides how often a claim is written
rollback_witnesses  chooses the files whose absence reveals that the target was rolled back

These modules carry them out:

driver              connects the state machine with the tasks of the leader, and runs the rounds
claim_task          claims finished rounds, and saves the claims
comparison_tasks    starts and retries comparisons
retries             repeats the leader's failed work
rounds              reads the journals
changes             turns journal entries into the keys to copy
backlog             queues those keys, and distributes them among the peers
target_monitor      writes claims to the target, and detects a missing, exchanged or rolled-back target
interruptions       records at the target when the backup was interrupted or behind
register            stores the progress in the cluster, for the next leader
failures            tracks why the backup is not advancing, for status
comparison          compares cluster and target in full, and verifies files
comparison_listing  records the target's listing, so that one is enough
comparison_merge    sorts both sides, to find the keys that differ
comparison_progress  estimates the time left
pruner              deletes old files from the target during a comparison
inventory_writer    writes the list of the files that the target should have
listing_check       checks that the target lists the files that it has accepted
"""
