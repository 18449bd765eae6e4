"""Goal (RHYTHM-4): a hard disk gets few large writes at once. No other write waits for them."""

from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack

import pytest

from peer.storage import rhythm as rhythm_module
from peer.storage.rhythm import LARGE_BYTES, SAMPLES, WRITES_AT_ONCE, Rhythm
from tests.support.waiting import DEADLINE_S

LONG_S = 2 * DEADLINE_S


@pytest.mark.parametrize(
    ("flush_s", "size", "sync", "queued_s", "waits"),
    [
        pytest.param(0.01, LARGE_BYTES, False, LONG_S, True, id="another of their kind"),
        pytest.param(0.01, LARGE_BYTES, False, 0, False, id="past the deadline"),
        pytest.param(0.01, LARGE_BYTES, True, LONG_S, False, id="a photo"),
        pytest.param(0.01, LARGE_BYTES - 1, False, LONG_S, False, id="a small one"),
        pytest.param(0.001, LARGE_BYTES, False, LONG_S, False, id="on an SSD"),
    ],
)
def test_which_write_waits_for_large_ones(
    monkeypatch: pytest.MonkeyPatch, flush_s: float, size: int, sync: bool, queued_s: float, waits: bool
) -> None:
    def write() -> None:
        with rhythm.writing(size, sync=sync):
            pass

    monkeypatch.setattr(rhythm_module, "MAX_QUEUED_S", queued_s)
    rhythm = Rhythm()
    for _ in range(SAMPLES):
        rhythm.measured(flush_s)
    with ThreadPoolExecutor(1) as thread:
        with ExitStack() as running:
            for _ in range(WRITES_AT_ONCE):
                running.enter_context(rhythm.writing(LARGE_BYTES, sync=False))
            written = thread.submit(write)
            assert bool(wait([written], 0.1 if waits else DEADLINE_S).not_done) is waits
        written.result(DEADLINE_S)
