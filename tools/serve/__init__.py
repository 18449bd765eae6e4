"""`atoll serve`: turns the options of a machine into what `peer.runtime.machine` runs. Start at `command`.

`braces` expands `/mnt/disk{1..4}` where no shell has. `move_databases` moves the databases to the directory of --rows.
"""
