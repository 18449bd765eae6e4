"""Reports the differences between a bucket and its copy (IMPORT-1)."""

import threading
from collections import defaultdict
from collections.abc import Callable

MAX_KEYS = 100
"""At most this many keys are printed for each kind of difference."""


class Report:
    """Prints each difference of one bucket once. Thread-safe."""

    def __init__(self, bucket: str, say: Callable[[str], None]) -> None:
        self.differs = False
        self._bucket = bucket
        self._say = say
        self._reported: dict[str, set[str]] = defaultdict(set)
        self._lock = threading.Lock()

    def not_copied(self, what: str) -> None:
        self.differs = True
        self.warn(f"not copied: {what}")

    def warn(self, text: str) -> None:
        """Report a possible difference that cannot be verified. Does not affect the exit code."""
        with self._lock:
            if text not in self._reported:
                self._reported[text] = set()
                self._say(f"{self._bucket}: {text}")

    def key(self, key: str, kind: str, detail: str = "") -> None:
        """Report a difference of one key. `kind` is the same text for all keys that differ in this way."""
        self.differs = True
        self.mention(key, kind, detail)

    def mention(self, key: str, kind: str, detail: str = "") -> None:
        """Like `key`, but does not affect the exit code."""
        with self._lock:
            keys = self._reported[kind]
            if key in keys or len(keys) > MAX_KEYS:
                return
            keys.add(key)
            if len(keys) > MAX_KEYS:
                self._say(f"{self._bucket}: more keys, which are not named: {kind}")
            else:
                self._say(f"{self._bucket}/{key}: {kind}{detail and f': {detail}'}")
