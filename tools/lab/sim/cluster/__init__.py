"""Simulated peers in a ring, and what their disks hold.

Modules:
    peers, first_ring    the peers, and their first ring
    releases             which peers run the earlier release
    belief               what gossip reports
    spell                messages in words
    holdings, damage     which rows, copies and fragments the disks hold; how much of them is damaged
"""
