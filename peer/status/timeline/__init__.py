"""Events, journals, and figures over time.

events          changes as they happen, for clients that follow
journal         past events for operators: the entries of this peer, and those of all peers merged
reporter        writes a peer's own journal
health_journal  writes the entries about the cluster's health
rates           requests a second
history         requests and latencies of the last hour
growth          the stored data of the last 30 days, and when the cluster is full
"""
