"""The leader of one backup: the peer that has changes copied, and says up to when the backup is complete. Start at `claims`.

These decide:

claims        when the backup is complete: the state machine
events        its events and actions
continuity    whether the journals have missed a change
coverage      which removals a claim covers, and which times are exact
claim_schedule          how often a claim is written and stored
rollback_witnesses     the files by which a target shows that it has not gone back

These act:

driver        runs the state machine
rounds        reads the journals
changes       turns their entries into keys
backlog       the keys that wait, and who gets them
target_monitor         writes claims to the target, and looks for the witnesses
interruptions  marks at the target when the backup was interrupted or behind
register      stores the claim for the next leader
failures      why the claim does not advance
comparison    compares both sides; prunes; checks
inventory_writer   writes the target's inventory
listing_check      whether the target lists what was copied
"""
