"""Goal: a restore uploads many small objects at once, so that they share flushes, but only a few large ones."""

from threading import Barrier
from unittest.mock import Mock

import pytest

from tools.restoring.sending.uploading import Uploader


@pytest.mark.parametrize(
    ("jobs", "size", "expected"), [(None, 1, 32), (None, 1 << 30, 8), (2, 1, 2), (16, 1 << 30, 16)]
)
def test_the_number_of_parallel_uploads(jobs: int | None, size: int, expected: int) -> None:
    together, running, counts = Barrier(expected, timeout=60), set[object](), list[int]()

    def upload(version: object) -> None:
        running.add(version)
        counts.append(len(running))
        together.wait()
        running.remove(version)

    keys = ([Mock(size=size)] for _ in range(128))
    Uploader.restore(Mock(_upload=upload, _upload_small_keys=lambda *_: keys), [], jobs, together.abort)
    assert max(counts) == expected
