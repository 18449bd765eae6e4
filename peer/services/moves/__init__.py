"""Moves of files and folders, which the cluster finishes by itself. Independent of HTTP. Start at `service`.

    service   starts, lists and stops moves, and takes over those of dead peers
    runner    carries out one move
    records   the stored record of a move
    cutoff    recognizes the versions from before a move's start
    sender    acts with the credential and the facts of the request that started it
    files     authorizes and moves one file
    links     makes links and shares follow their files

MOVE-1  A move is stored before anything changes, and so is each batch of its files. Whoever takes it over repeats that
    batch with the same operation ids. So two runners at once make no second copy, and only the later one counts.
MOVE-2  The gate authorizes each file when its turn comes, with the facts of the request and the present rights of its
    credential. A refused file stays. If the request itself would now be refused, the move stops and says why.
MOVE-3  A move takes and replaces only versions whose writes had ended at its start.
MOVE-4  A move works only in the buckets that had their names at its start.
MOVE-5  No two admitted moves share a name, as source or target. Each is stored before it looks for the others.
MOVE-6  When a move is done, each file that it found is gone from its old name, or is counted in `left` as left behind.
"""
