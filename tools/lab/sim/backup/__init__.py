"""`atoll sim backup`: whole peers that keep a backup.

Modules:
    world, target    one run; the target, in memory
    judge            the target holds what is claimed, and loses nothing too early (BACKUP-1, BACKUP-2)
    drill            a spare cluster never takes over while it differs from the backup (BACKUP-3)
    controls         the negative controls
"""
