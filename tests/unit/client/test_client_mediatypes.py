"""The media type of a file's name."""

from __future__ import annotations

import subprocess
import sys

import pytest

from atoll.client.content.mediatypes import type_of

COUNT_READINGS = """
import mimetypes, time
from concurrent.futures import ThreadPoolExecutor
from atoll.client.content.mediatypes import type_of

readings, init = [], mimetypes.init
mimetypes.init = lambda: (readings.append(1), time.sleep(0.05), init())
with ThreadPoolExecutor(8) as pool:
    list(pool.map(type_of, [f"a.{number}" for number in range(8)]))
print(len(readings))
"""


@pytest.mark.parametrize(
    ("name", "kind"),
    [
        ("a/b.c.TXT", "text/plain"),
        ("a.tar.gz", "application/gzip"),
        ("a.tgz", "application/gzip"),
        ("a.txt/b", None),
        (".txt", None),
    ],
)
def test_the_last_suffix_decides(name, kind):
    assert type_of(name) == kind


def test_threads_read_the_tables_of_the_system_once():
    assert subprocess.check_output([sys.executable, "-c", COUNT_READINGS], text=True) == "1\n"
