"""`atoll` for disks that do not wait: its peers take every miss of the cache for one of a hard disk."""

import runpy

from peer.storage import rowcache, sqlite_readers

if __name__ == "__main__":
    rowcache.WAITED_S = sqlite_readers.WAITED_S = 50e-6
    runpy.run_module("tools.cli", run_name="__main__")
