"""One peer's chunk store, while the power fails.

Modules:
    world, controls      one run; the negative controls
    files, chunkfiles    files that lose unsynced blocks in a crash; the chunk store on them
"""
