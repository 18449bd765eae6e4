"""The leader of one backup.

driver        rounds and claims
continuity    whether the journals have missed a change
witnesses     whether the target has gone back to an earlier state
backlog       the keys that wait, and who gets them
comparison    compares both sides; prunes; checks
stocktaking   writes the target's inventory
unlisted      whether the target lists what was copied
"""
