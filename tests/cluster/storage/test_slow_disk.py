"""The slow disks of the tests hold back the real SQLite, and only where it misses the kernel's cache."""

import sqlite3
import subprocess
import sys
import time
from contextlib import closing

from tests.support.faults.slow_disk import SlowDisks

READER = """
import sqlite3, sys
db = sqlite3.connect(sys.argv[1])
for key in range(0, 4000, 200):
    db.execute("select v from t where k = ?", (key * 7 % 4000,)).fetchall()
"""


def test_cold_reads_are_counted_and_wait_and_warm_ones_are_free(tmp_path):
    disks = SlowDisks(tmp_path)
    disk, other = disks.add(tmp_path / "disk"), disks.add(tmp_path / "dis")
    disk.path.mkdir()
    with closing(sqlite3.connect(disk.path / "db")) as db, db:
        db.execute("create table t(k integer primary key, v)")
        db.executemany("insert into t values (?, ?)", [(key, bytes(3000)) for key in range(4000)])
    command = [*disks.command, sys.executable, "-c", READER, str(disk.path / "db")]

    disk.limit(50)
    disk.chill()
    begun_s = time.monotonic()
    subprocess.run(command, check=True)
    assert disk.counted.reads == disk.counted.on_loop >= 15
    assert time.monotonic() - begun_s >= disk.counted.reads / 50

    disk.reset()
    subprocess.run(command, check=True)
    assert disk.counted == other.counted == (0, 0, 0)
