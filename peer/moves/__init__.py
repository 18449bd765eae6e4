"""Moves of files and folders, which the cluster finishes by itself. Knows no HTTP. Start at `service`.

    service   starts, lists and stops moves, and takes over those of dead peers
    runner    carries one out
    records   what is stored
    cutoff    tells the versions from before a move's start
    sender    acts with the credential and the facts of the request that started it
    files     judges and moves one file
    links     lets links and shares follow

MOVE-1  A move is stored before anything changes, and so is each batch of its files. Whoever takes it over repeats that
    batch with the same operation ids. So two runners at once make no second copy, and only the later one counts.
MOVE-2  The gate judges each file when its turn comes, with the facts of the request and the present rights of its
    credential. A refused file stays. If the request itself would now be refused, the move stops and says why.
MOVE-3  A move takes and replaces only versions whose writes had ended at its start.
MOVE-4  A move works only in the buckets that had their names at its start.
MOVE-5  No two admitted moves share a name, as source or target. Each is stored before it looks for the others.
MOVE-6  When a move is done, each file that it has found has left its old name, or counts as `left`.
"""
