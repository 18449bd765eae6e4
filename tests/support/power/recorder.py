"""A plugin of pytest that appends each test's time and probes to a file of its worker."""

import os
import time
import zlib
from pathlib import Path

import msgpack
import pytest

from tests.support.power.hits import HITS, MAX_PROBES


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item):
    start = time.monotonic()
    try:
        return (yield)
    finally:
        hits, HITS[:] = HITS[:], bytes(MAX_PROBES)
        with Path(os.environ["TEST_HITS"], f"{os.getpid()}.tests").open("ab") as file:
            msgpack.pack((item.nodeid, time.monotonic() - start, zlib.compress(hits, 1)), file)
