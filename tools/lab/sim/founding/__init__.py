"""`atoll sim founding`: machines that found a cluster.

Modules:
    world, controls    one run; the negative controls
"""
