"""Where the screens' events come from: a cluster, or a recording of one.

A source also provides the public client for what the user does: looking up keys, draining peers, browsing objects. If a peer
fails, that client continues at another one.
"""

import asyncio
import json
import ssl
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import aclosing
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:  # importing it takes as long as drawing the first frame, which need not wait for it
    from atoll.client import AsyncClient, Event

Keys = tuple[str, str]
WAIT_S = 0.1


class Source(Protocol):
    """An endless stream of events, and the client."""

    def events(self) -> AsyncIterator[Event]:
        """The events, without end. The iterator raises an error if no more can come."""
        ...

    def client(self) -> AsyncClient | None:
        """The client; None while there are no credentials yet, and for recordings."""
        ...

    async def close(self) -> None: ...


class Live:
    """A running cluster. `keys()` returns access key and secret key, or None until `atoll dev` has founded the cluster.
    `token`, `pinned` and the result of `tls()` are the `token`, `pin` and `tls` of `AsyncClient`. With a token, both keys
    must be ""."""

    def __init__(
        self,
        endpoints: Sequence[str],
        keys: Callable[[], Keys | None],
        *,
        token: str | None = None,
        pinned: bool = False,
        tls: Callable[[], ssl.SSLContext | None] = lambda: None,
    ) -> None:
        self._endpoints = list(endpoints)
        self._keys = keys
        self._token = token
        self._pinned = pinned
        self._tls = tls
        self._client: AsyncClient | None = None

    async def events(self) -> AsyncIterator[Event]:
        """Waits until the keys exist. Raises Denied if the credentials are refused, and Invalid if the request is."""
        while (client := self.client()) is None:  # noqa: ASYNC110 (a file that another process writes)
            await asyncio.sleep(WAIT_S)
        async with aclosing(client.events()) as events:  # type: ignore[type-var]
            async for event in events:
                yield event

    def client(self) -> AsyncClient | None:
        if self._client is None and (keys := self._keys()) is not None:
            from atoll.client import AsyncClient

            self._client = AsyncClient(
                self._endpoints,
                access_key=keys[0],
                secret_key=keys[1],
                token=self._token,
                pin=self._pinned,
                tls=self._tls(),
            )
        return self._client

    async def close(self) -> None:
        if self._client is not None:
            await self._client.close()


class Recorded:
    """A recording (`atoll events --record FILE`), played at its original pace."""

    def __init__(self, path: Path) -> None:
        self._path = path

    async def events(self) -> AsyncIterator[Event]:
        """Never ends. Raises ValueError at an invalid line, and OSError if the file cannot be read."""
        before_s = 0.0
        for at_s, event in recorded(self._path):
            await asyncio.sleep(max(0.0, at_s - before_s))
            before_s = at_s
            yield event
        await asyncio.Event().wait()  # keep the last state on the screen

    def client(self) -> None:
        return None

    async def close(self) -> None:
        return None


def recorded(path: Path) -> Iterator[tuple[float, Event]]:
    """The events with their times, in seconds since the recording began. Raises ValueError with the number of the first
    invalid line (without a number if the file is not UTF-8), and OSError if the file cannot be read."""
    from atoll.client import Event

    with path.open(encoding="utf-8") as lines:
        for number, line in enumerate(lines, 1):
            try:
                entry = json.loads(line)
                yield float(entry["at"]), Event(str(entry["event"]), dict(entry["data"]))
            except ValueError, KeyError, TypeError:
                raise ValueError(f"{path}, line {number}: this is no recorded event") from None
