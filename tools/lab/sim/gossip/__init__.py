"""`atoll sim gossip`: gossip alone, with thousands of members.

Modules:
    experiments, world, air    what is measured; the members; datagrams and exchanges between them
"""
