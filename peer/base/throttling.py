"""How the clients of another S3 store wait when it asks for fewer requests. They do the sleeping themselves."""

import random
import re
import threading
from collections.abc import Mapping
from contextlib import suppress
from email.utils import parsedate_to_datetime
from typing import Final

from atoll.base.backoff import Backoff

PAUSES: Final = Backoff(1.0, 15.0, jitter=(0.5, 1.0))
"""The pauses of a request, unless the store asks for longer ones."""
PATIENCE_S: Final = 120.0
"""A request fails if it is still refused after pauses of this length in total. No single pause is longer."""


def retry_after_s(headers: Mapping[str, str]) -> float | None:
    """The pause that a response asks for, or None. A date counts from the response's own Date, as clocks may differ."""
    text = headers.get("retry-after", "").strip()
    if re.fullmatch(r"[0-9]+(\.[0-9]+)?", text):
        return float(text)
    with suppress(ValueError, OverflowError, TypeError):
        ahead = parsedate_to_datetime(text) - parsedate_to_datetime(headers.get("date", ""))
        return max(0.0, ahead.total_seconds())
    return None


class SharedPause:
    """The time before which no request is sent to a store. Thread-safe."""

    def __init__(self) -> None:
        self._until_s = 0.0
        self._lock = threading.Lock()

    def left_s(self, now_s: float) -> float:
        return max(0.0, self._until_s - now_s)

    def extend(self, until_s: float) -> None:
        with self._lock:
            self._until_s = max(self._until_s, until_s)


class Patience:
    """The pauses of one request.

    Only its first refusal pauses the other requests. MinIO and Atoll also answer SlowDown for a single object that
    they cannot read, and the retries of that object must not hold up all others.
    """

    def __init__(self, shared: SharedPause) -> None:
        self._shared = shared
        self._refusals = 0
        self._left_s = PATIENCE_S

    def refused(self, asked_s: float | None, now_s: float) -> float | None:
        """Note a refusal with its Retry-After. Return how long to pause before the next attempt, or None to give up."""
        if self._left_s <= 0:
            return None
        own_s = PAUSES.spread(PAUSES.pause_s(self._refusals), random.random)
        pause_s = min(max(asked_s or 0.0, own_s), PATIENCE_S)
        if not self._refusals:
            self._shared.extend(now_s + pause_s)
        self._refusals += 1
        self._left_s -= max(pause_s, 1.0)
        return pause_s
