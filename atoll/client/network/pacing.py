"""A limit on the bytes that a blocking client sends and receives, for `--limit`. Not part of the public interface."""

import threading
import time
from collections.abc import Callable

from atoll.client.network.slots import MOST, Slots

CREDIT_S = 0.5
"""How much unused time may be made up for, such as the wait for an answer."""
PIECE_S, MAX_PIECE_BYTES = 0.05, 64 * 1024
"""Bytes move in small pieces, so that neither a peer nor other users of the link see bursts and pauses."""
TRANSFER_BYTES_S = 256 * 1024
"""Only so many transfers run at once that each gets this rate, but at least one. Many slow ones would be no faster
together, would each hold a buffer of a peer for minutes, and might look stalled to it."""


class Pacing:
    """Each piece books the time that it needs at the limit, and waits until that has passed. Thread-safe."""

    def __init__(
        self, bytes_per_s: int, sleep: Callable[[float], object], clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._bytes_per_s, self._sleep, self._clock = bytes_per_s, sleep, clock
        self._lock = threading.Lock()
        self._booked_s = clock()
        self.piece_bytes = max(1, min(MAX_PIECE_BYTES, int(bytes_per_s * PIECE_S)))
        self.transfers = Slots(max(1, min(MOST, bytes_per_s // TRANSFER_BYTES_S)))

    def pay(self, size: int) -> None:
        with self._lock:
            now_s = self._clock()
            self._booked_s = max(self._booked_s, now_s - CREDIT_S) + size / self._bytes_per_s
            left_s = self._booked_s - now_s
        if left_s > 0:
            self._sleep(left_s)
