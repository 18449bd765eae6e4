"""The search of `atoll backup restore`: the real command and the real copier, between models in memory.

cluster    buckets that users write and a restore fills
world      the cluster, its targets and their clocks; runs commands
reference  what a restore owes its user, from a list of what users did; start reading here
"""
