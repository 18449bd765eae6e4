"""Runs `pulse` for a blocking client, in a thread that exists while there are requests."""

import http.client
import threading
from collections.abc import Callable

from atoll.client.forks import in_child
from atoll.client.protocol.pulse import MAX_PROBE_BYTES, PROBE, PROBE_S, TICK_S, Pulse, says_waking

IDLE_S = 10.0


class Watcher:
    """Probes peers, and gives up requests that wait at silent ones.

    The thread starts with the first request, and ends after IDLE_S without one. So no thread stays if a client is not
    closed.
    """

    def __init__(self, pulse: Pulse, unconnected: Callable[[str], http.client.HTTPConnection]) -> None:
        """`unconnected(url)` makes a new connection for a probe, outside the client's pool."""
        self._pulse = pulse
        self._unconnected = unconnected
        self._closed = False
        self._begin_anew()
        in_child(self, Watcher._begin_anew)

    def _begin_anew(self) -> None:
        """Make new locks, and forget the thread, which does not exist in a forked process."""
        self._wake = threading.Event()
        self._thread: threading.Thread | None = None
        self._lock = threading.Lock()

    def wake(self) -> None:
        """Start watching, because a request has begun. After `close`, no thread is started."""
        with self._lock:
            self._wake.set()
            if self._thread is None and not self._closed:
                self._thread = threading.Thread(target=self._run, name="atoll pulse", daemon=True)
                self._thread.start()

    def close(self) -> None:
        """Tell the thread to end, without waiting for it. No new one is started. Idempotent."""
        with self._lock:
            self._closed = True
        self._wake.set()

    def _run(self) -> None:
        """Runs in the thread: while there are requests, calls `Pulse.check` every TICK_S and starts the probes that are
        due. Returns after `close`, or after IDLE_S without a request."""
        tick = threading.Event()
        while not self._closed:
            if not self._wake.wait(IDLE_S):
                with self._lock:
                    if not self._wake.is_set():
                        self._thread = None
                        return
            self._wake.clear()
            while not self._closed and not self._pulse.idle:
                for url in self._pulse.check():
                    # Each probe has a thread of its own, so that it does not wait for the probe of another silent peer.
                    probe = threading.Thread(target=self._probe, args=(url,), name="atoll probe", daemon=True)
                    probe.start()
                tick.wait(TICK_S)

    def _probe(self, url: str) -> None:
        """Probe one peer, and report the result to the pulse. Any answer with a status below 500 counts as alive."""
        connection = self._unconnected(url)
        connection.timeout = PROBE_S
        alive = waking = False
        try:
            connection.request(PROBE.method, PROBE.path, headers={"User-Agent": "atoll"})
            with connection.getresponse() as response:
                alive = response.status < 500
                waking = says_waking(response.read(MAX_PROBE_BYTES))
        except OSError, http.client.HTTPException:
            pass  # the peer is not alive
        finally:
            connection.close()
            self._pulse.probed(url, alive=alive, waking=waking)
