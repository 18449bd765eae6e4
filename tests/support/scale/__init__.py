"""Measures a store whose metadata outgrow its memory, on modelled disks.

filling   writes many objects directly to the disks of a stopped cluster
meter     limits the page cache of servers, and counts what an operation costs
unpaced   the `atoll` for disks that only count
full_nas  an `atoll serve` that was filled so, with its meter
"""
