"""Expiry of objects and versions. Start at `rules`.

rules    which objects expire by the rules of a bucket, and when
upkeep   the worker that carries out lifecycle rules, and finishes what crashed peers left undone
"""
