"""`atoll sim backup`: whole peers that keep a backup.

Modules:
    world, target    one run; the target, in memory
    judge            the target holds what is claimed, and loses nothing too early (BACKUP-1, BACKUP-2)
    controls         the negative controls
"""
