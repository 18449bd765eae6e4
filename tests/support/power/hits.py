"""One byte for each probe, shared by a worker of pytest and all processes that it starts. A SIGKILL loses nothing."""

import mmap
import os

MAX_PROBES = 1 << 17


def _shared() -> mmap.mmap | bytearray:
    try:
        path = os.path.join(os.environ["TEST_HITS"], os.environ.get("PYTEST_XDIST_WORKER", "main"))
        with open(path, "a+b") as file:
            file.truncate(MAX_PROBES)
            return mmap.mmap(file.fileno(), MAX_PROBES)
    except KeyError, OSError:  # a process with another environment or user is not measured
        return bytearray(MAX_PROBES)


HITS = _shared()
