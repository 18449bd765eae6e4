"""Reports the progress of a restore to the cluster from a background thread, so that `atoll status` can show it."""

import threading
from collections.abc import Callable
from contextlib import suppress

from atoll.client.sync import Client
from atoll.errors import AtollError

INTERVAL_S = 5.0
STOP_TIMEOUT_S = 2.0
"""How long `stop` waits for the final report. If that is lost, the cluster notices that the reports have ceased."""


class RestoreHeartbeat:
    def __init__(self, client: Client, percent_done: Callable[[], int]) -> None:
        self._client = client
        self._percent_done = percent_done
        self._wake = threading.Event()
        self._is_stopped = False
        self._thread = threading.Thread(target=self._run, name="pulse", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def send_now(self) -> None:
        """Report early, so that the cluster's status checks again which buckets are closed for the restore."""
        self._wake.set()

    def stop(self) -> None:
        if self._thread.is_alive() and not self._is_stopped:
            self._is_stopped = True
            self._wake.set()
            self._thread.join(STOP_TIMEOUT_S)

    def _run(self) -> None:
        step = "running"
        while step == "running":
            self._wake.wait(INTERVAL_S)
            self._wake.clear()
            step = "stopped" if self._is_stopped else "running"
            with suppress(AtollError, RuntimeError):  # a closed client raises RuntimeError
                self._client.restore_step(step, [], note={"percent": self._percent_done()})
