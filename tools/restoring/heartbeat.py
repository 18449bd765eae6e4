"""Tells the cluster's status that a restore runs, and how far it is."""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import suppress

from peer.client.sync import Client
from peer.errors import AtollError

EVERY_S = 5.0
LAST_S = 2.0
"""How long the command waits to say that it has stopped. Otherwise the cluster notices the silence."""


class Pulse:
    def __init__(self, client: Client, percent: Callable[[], int]) -> None:
        self._client = client
        self._percent = percent
        self._due = threading.Event()
        self._has_ended = False
        self._thread = threading.Thread(target=self._run, name="pulse", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def hurry(self) -> None:
        """Have status look at the buckets now."""
        self._due.set()

    def stop(self) -> None:
        if self._thread.is_alive() and not self._has_ended:
            self._has_ended = True
            self._due.set()
            self._thread.join(LAST_S)

    def _run(self) -> None:
        step = "running"
        while step == "running":
            self._due.wait(EVERY_S)
            self._due.clear()
            step = "stopped" if self._has_ended else "running"
            with suppress(AtollError, RuntimeError):  # the latter: the client is closed
                self._client.restore_step(step, [], note={"percent": self._percent()})
