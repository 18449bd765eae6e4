"""Runs `pulse` for an asynchronous client, with a timer while there are requests, and a task for each probe."""

import asyncio
import ssl
from collections.abc import AsyncGenerator

import aiohttp
from yarl import URL

from atoll.client.forks import in_child
from atoll.client.network.aio_connections import close_with_loop
from atoll.client.protocol.pulse import MAX_PROBE_BYTES, PROBE, PROBE_S, TICK_S, Pulse, says_waking
from atoll.client.trust import for_aiohttp


class AsyncWatcher:
    """Probes peers, and gives up requests that wait at silent ones."""

    def __init__(self, pulse: Pulse, tls: ssl.SSLContext | None) -> None:
        """Nothing runs before `wake`. In a forked process the watcher resets itself (`begin_anew`)."""
        self._pulse = pulse
        self._tls = tls
        self._session: aiohttp.ClientSession | None = None
        self._ending: AsyncGenerator[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._probes: set[asyncio.Task[None]] = set()
        self._closed = False
        in_child(self, AsyncWatcher.begin_anew)

    def begin_anew(self) -> None:
        """Drop connections and tasks that belong to another process, or to a closed event loop."""
        if self._session is not None:
            self._session.detach()
        self._session = self._ending = self._timer = None
        self._probes = set()

    def wake(self) -> None:
        """Set the timer for the next check of waiting requests, unless it is set already or the watcher is closed. Call
        this on the client's event loop when a request begins."""
        if self._timer is None and not self._closed:
            self._timer = asyncio.get_running_loop().call_later(TICK_S, self._tick)

    async def close(self) -> None:
        """End all probes and close their connections. Idempotent."""
        self._closed = True
        if self._timer is not None:
            self._timer.cancel()
        for probe in self._probes:
            probe.cancel()
        await asyncio.gather(*self._probes, return_exceptions=True)
        if self._ending is not None:
            await self._ending.aclose()

    def _tick(self) -> None:
        """Give up requests that wait at silent peers and may be repeated (`Pulse.check`), and start the probes that are
        due. Sets the timer again while there are requests."""
        self._timer = None
        for url in self._pulse.check():
            probe = asyncio.ensure_future(self._probe(url))
            self._probes.add(probe)
            probe.add_done_callback(self._probes.discard)
        if not self._pulse.idle:
            self.wake()

    async def _probe(self, url: str) -> None:
        """Probe one peer, and report the result to the pulse. Any answer below 500 within PROBE_S counts as alive."""
        alive = waking = False
        try:
            async with asyncio.timeout(PROBE_S):
                async with self._opened().request(
                    PROBE.method, URL(url + PROBE.path), allow_redirects=False
                ) as response:
                    alive = response.status < 500
                    waking = says_waking(await response.content.read(MAX_PROBE_BYTES))
        except aiohttp.ClientError, OSError:  # includes TimeoutError
            pass  # the peer is not alive
        finally:
            self._pulse.probed(url, alive=alive, waking=waking)

    def _opened(self) -> aiohttp.ClientSession:
        """The session for probes. It has connections of its own, so that a probe does not wait behind the requests that
        it is about."""
        if self._session is None or self._session.closed:
            connector = aiohttp.TCPConnector(limit=0, force_close=True, ssl=for_aiohttp(self._tls))
            self._session = aiohttp.ClientSession(connector=connector, cookie_jar=aiohttp.DummyCookieJar())
            self._ending = close_with_loop(self._session)
        return self._session
