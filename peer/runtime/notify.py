"""Reports the state of the process to systemd or another supervisor, in datagrams to NOTIFY_SOCKET (sd_notify(3),
Type=notify).

READY=1     once, when the peer is a member, votes and answers; a full or read-only disk does not prevent it
STATUS=     what the peer waits for, or where it serves
WATCHDOG=1  from the event loop, four times in WATCHDOG_USEC. If the loop hangs, the supervisor restarts the peer; no
            acknowledged write is lost
STOPPING=1  when the process begins to stop

Without NOTIFY_SOCKET nothing is sent. Errors while sending are only logged.
"""

import itertools
import logging
import os
import socket
from collections.abc import Callable, Mapping

from peer.base.ticks import sleep_until_tick

log = logging.getLogger(__name__)

EVERY_S = 0.5
PINGS = 4
STARTING, SERVING, RETURNING = "starting", "serving at", "coming back under a new id"


class Supervisor:
    """The supervisor of this process, if there is one."""

    def __init__(
        self,
        environment: Mapping[str, str] = os.environ,
        pid: int | None = None,
        link: socket.socket | None = None,
    ) -> None:
        """Read NOTIFY_SOCKET, WATCHDOG_USEC and WATCHDOG_PID from `environment`. The watchdog is not pinged if
        WATCHDOG_PID names another process than `pid`, which by default is this one. With `link`, a connected socket,
        reports go there."""
        self._link = link
        address = environment.get("NOTIFY_SOCKET", "")
        self._address = "\0" + address[1:] if address.startswith("@") else address
        if not self._address.startswith(("/", "\0")):
            self._address = ""
        mine = environment.get("WATCHDOG_PID") in (None, str(os.getpid() if pid is None else pid))
        micros = environment.get("WATCHDOG_USEC", "")
        self.watchdog_s = int(micros) / 1e6 if mine and micros.isdigit() and int(micros) else None
        self._waits_for: Callable[[], list[str]] | None = None
        self._serving = ""
        self._stopping = ""
        # What the supervisor was sent last.
        self._status = ""
        self._ready = False
        self._sent_stopping = False

    def set_peer(self, waits_for: Callable[[], list[str]] | None, serving: str = "") -> None:
        """Set the peer to report. `waits_for` returns what the peer waits for, empty once it is ready; `serving` is the
        status then.

        `waits_for` is None while no peer runs: the process is starting, or the peer comes back under a new id.
        """
        self._waits_for, self._serving = waits_for, serving

    def stopping(self, drain_s: float) -> None:
        """Report that the process stops. `drain_s`, the time left to requests in flight, is only shown in the status."""
        self._stopping = f"stopping: requests in flight get {drain_s:g} s"
        self.report()

    async def follow(self) -> None:
        """Report changes and ping the watchdog until cancelled. Returns at once without a supervisor."""
        if not (self._address or self._link):
            return
        every_s = EVERY_S if self.watchdog_s is None else min(EVERY_S, self.watchdog_s / PINGS)
        turns = max(1, int((self.watchdog_s or 0) / PINGS / every_s))
        for turn in itertools.count():
            self.report(ping=turn % turns == 0)
            await sleep_until_tick(every_s)

    def report(self, *, ping: bool = True) -> None:
        """Send the supervisor what has changed (READY, STOPPING, STATUS), and a ping if there is a watchdog. If sending
        fails, the next call sends it again."""
        nobody = [RETURNING if self._ready else STARTING]
        waits = nobody if self._waits_for is None else self._waits_for()
        status = self._stopping or "; ".join(waits) or self._serving
        ready = not (waits or self._stopping)
        news = {} if self.watchdog_s is None or not ping else {"WATCHDOG": "1"}
        if ready and not self._ready:
            news["READY"] = "1"
        if self._stopping and not self._sent_stopping:
            news["STOPPING"] = "1"
        if status != self._status:
            news["STATUS"] = " ".join(status.split())
            if self._link is not None:  # `atoll serve` needs to know more than the first READY
                news["SERVING"] = "1" if ready else ""
        if news and self._sent(news):
            self._status, self._sent_stopping = status, bool(self._stopping)
            self._ready = self._ready or ready

    def _sent(self, fields: Mapping[str, str]) -> bool:
        """Send these assignments as one datagram. Return whether that succeeded; False without a supervisor. Never
        raises or blocks."""
        if not (self._address or self._link):
            return False
        text = "\n".join(f"{name}={value}" for name, value in fields.items())
        try:
            if self._link is not None:
                return self._link.send(text.encode(), socket.MSG_DONTWAIT) > 0
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as out:
                out.setblocking(False)
                out.sendto(text.encode(), self._address)
        except OSError as error:
            log.debug("the supervisor was not told %s: %s", text, error)
            return False
        return True
