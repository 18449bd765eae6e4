"""Deletes chunks, references and tombstones that are no longer needed.

Start at `garbage`: its docstring says what may be deleted, and why no race deletes more.

garbage         the worker: drops references, walks over all rows to find what was missed
walk            reads those rows, and sorts the references by their heads
batches         sizes messages so that a cold disk answers them in time
audit           detects garbage that may have gone unreported; the walk is needed only then
orphans         deletes the chunks that no reference names: the only place where a chunk's intact bytes are deleted
attempts        issues an attempt for each put, and knows which of its own are still open
attempt_state   decides whether an attempt is dead, so that its references may go
purge           deletes the tombstones of registers, once all owners agree

May import `registers`, `chunks` and `copying` besides the base of `peer.replication`. `healing.service` runs the workers.
"""
