"""The media type of a file's name."""

import mimetypes
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from atoll.client.content.mediatypes import type_of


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


def test_threads_look_a_type_up_one_at_a_time(monkeypatch):
    """Goal: the first lookup reads the system's tables, and those beside it would do so again."""
    both_inside = threading.Barrier(2, timeout=0.1)

    def guess(name):
        with suppress(threading.BrokenBarrierError):
            both_inside.wait()
        return None, None

    monkeypatch.setattr(mimetypes, "guess_file_type", guess)
    with ThreadPoolExecutor(2) as pool:
        assert list(pool.map(type_of, ["a.unseen-1", "a.unseen-2"])) == [None, None]
    assert both_inside.broken
