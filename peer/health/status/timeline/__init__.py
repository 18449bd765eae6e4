"""Records what happens in the cluster over time: live events, a journal, and statistics. Start at `journal`.

events          streams changes to clients as they happen
journal         keeps each peer's recent events for operators, and merges those of all peers
reporter        writes the journal entries about what one peer observes
health_journal  writes the journal entries about the cluster's health
repair_journal  writes the journal entries about hints and repairs
rates           computes the requests per second of each peer
history         samples request rates and latencies for the last hour
growth          tracks the stored data of the last 30 days, and predicts when the cluster will be full
"""
