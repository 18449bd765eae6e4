"""Runs something in a thread while something else is measured or tested."""

import threading
from abc import ABC, abstractmethod
from typing import Self


class Background(ABC):
    """A thread that runs from `__enter__` to `__exit__`, which waits for its end. Subclasses implement `_run`, which must
    return soon after `_stop` is set."""

    def __init__(self, name: str) -> None:
        """Create a daemon thread called `name`, without starting it."""
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)

    def __enter__(self) -> Self:
        """Start the thread. An instance can be entered only once."""
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Set `_stop` and wait for the thread to end, without a timeout."""
        self._stop.set()
        self._thread.join()

    @abstractmethod
    def _run(self) -> None:
        """The thread's work. Must return soon after `_stop` is set."""
        ...
