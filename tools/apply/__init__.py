"""`atoll apply`: creates and updates buckets and accounts from a TOML file. Start at `command`.

The parsed file is a `Spec`, with an `Entry` for each table (`wishes`). `changes` compares it with a cluster. A *limit* is
anything that restricts a user or key: policies, groups, grants or confinement (`rights`). `leftovers` finds what a deleted
line has left in force.
"""
