"""What differs between a bucket and its copy (IMPORT-1)."""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Callable

KEYS_MOST = 100
"""Keys that are named for each kind of difference."""


class Report:
    """Says each difference of one bucket once. Any thread may call the methods."""

    def __init__(self, bucket: str, say: Callable[[str], None]) -> None:
        self.differs = False
        self._bucket = bucket
        self._say = say
        self._said: dict[str, set[str]] = defaultdict(set)
        self._lock = threading.Lock()

    def left(self, what: str) -> None:
        """Report something of the bucket that was not copied, with the reason."""
        self.differs = True
        self.warn(f"not copied: {what}")

    def warn(self, text: str) -> None:
        """Say something that may be a difference, but cannot be known. The exit code stays."""
        with self._lock:
            if text not in self._said:
                self._said[text] = set()
                self._say(f"{self._bucket}: {text}")

    def key(self, key: str, kind: str, detail: str = "") -> None:
        """Report a difference of one key. `kind` is the same text for all keys that differ in this way."""
        self.differs = True
        self.mention(key, kind, detail)

    def mention(self, key: str, kind: str, detail: str = "") -> None:
        """Say something about one key, as `key` does. The exit code stays."""
        with self._lock:
            keys = self._said[kind]
            if key in keys or len(keys) > KEYS_MOST:
                return
            keys.add(key)
            if len(keys) > KEYS_MOST:
                self._say(f"{self._bucket}: more keys, which are not named: {kind}")
            else:
                self._say(f"{self._bucket}/{key}: {kind}{detail and f': {detail}'}")
