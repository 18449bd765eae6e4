"""`atoll sim versions`: the protocol that keeps several versions of one key.

Modules:
    model, world, controls    its model; random schedules of that; the negative controls
"""
