"""Expiry of objects and versions. Start at `rules`.

rules    lifecycle rules: which objects expire, and when
upkeep   the worker that carries out lifecycle rules, and finishes what crashed peers left undone
"""
