"""Follows the events of a cluster: GET /v1/events at one peer, and at the next one if that falls silent.

A peer sends something at least once a second. If nothing arrives for `SILENCE_S`, the peer is dead, frozen or out of
reach. The next peer first sends all states again. Until then the states from the first peer stay valid.

This module adds two events to those of the API (docs/internals/formats.md). They tell which peer the events come from:
`connected` {"url", "before", "why"} precedes the first event of each peer: its address, the peer before it, and why the
client left that one (both None at first). `unreachable` {"failures": [[url, why], ...]} means that no peer answered.
The client goes on trying all peers, without end.
"""

import asyncio
import json
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Iterable, Iterator, Mapping
from contextlib import aclosing, suppress
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlencode

from atoll.client.model import NodeInfo
from atoll.client.protocol.peers import normal_url
from atoll.client.protocol.wire import Repeat, Request
from atoll.errors import AtollError, Corrupt, Denied, Invalid

SILENCE_S = 1.6
"""After this long without a byte the next peer is tried. A peer sends something every second; the rest is for delays."""
FIRST_S = 1.6
"""The deadline for the connection to a peer."""
AGAIN_S = 0.5
"""The pause after no peer has answered."""
EVENT_BYTES_MOST = 32 << 20
CONNECTED, UNREACHABLE = "connected", "unreachable"


@dataclass(frozen=True, slots=True)
class Event:
    """An event of the cluster. `kind` is a type of GET /v1/events, or `connected` or `unreachable`. `data` is its JSON."""

    kind: str
    data: Mapping[str, Any]


class Silent(Exception):  # only the client's own code sees it
    """A peer cannot be followed any longer. `str(error)` says why in a few words."""


Stream = Callable[[str], AsyncIterator[Event]]
"""Returns the events of the peer at an address. Raises Silent, or the AtollError that the peer answered, such as Denied."""


class Parser:
    """Parses an event stream (WHATWG HTML, 9.2.6). Of that format, peers use `event`, `data` and comments."""

    def __init__(self) -> None:
        """Begin with an empty buffer."""
        self._buffer = bytearray()

    def feed(self, piece: bytes) -> Iterator[Event]:
        """Take the next bytes, and yield the events that are complete now. Raises Corrupt if one is not JSON, or is too
        long."""
        self._buffer += piece
        while (end := self._buffer.find(b"\n\n")) >= 0:
            block = bytes(self._buffer[:end])
            del self._buffer[: end + 2]
            if (event := self._event(block)) is not None:
                yield event
        if len(self._buffer) > EVENT_BYTES_MOST:
            raise Corrupt(f"an event of more than {EVENT_BYTES_MOST} bytes; is this an Atoll peer?")

    @staticmethod
    def _event(block: bytes) -> Event | None:
        """The event in one block of the stream; None if the block has no data. Data that is no JSON object becomes
        {"value": data}. Raises Corrupt if the data is not JSON."""
        kind, data = "message", b""
        for line in block.split(b"\n"):
            name, _, value = line.partition(b":")
            if name == b"event":
                kind = value.strip().decode("utf-8", "replace")
            elif name == b"data":
                data += value.removeprefix(b" ")
        if not data:
            return None  # a comment, or a field such as `retry`
        try:
            content = json.loads(data)
        except ValueError:
            raise Corrupt(f"the event {kind[:40]!r} is not JSON") from None
        return Event(kind, content if isinstance(content, dict) else {"value": content})


class Following:
    """Follows one peer after the other. `stream` opens the events of a peer, `pause` sleeps. `pinned`: use `urls` only."""

    def __init__(
        self,
        urls: Collection[str],
        stream: Stream,
        *,
        pinned: bool = False,
        pause: Callable[[float], Any] = asyncio.sleep,
    ) -> None:
        """Raises Invalid for a malformed address in `urls`."""
        self._urls = [normal_url(url) for url in urls]
        self._only_tls = all(url.startswith("https:") for url in self._urls)
        self._stream = stream
        self._pinned = pinned
        self._pause = pause
        self._doubtful: frozenset[str] = frozenset()
        self._last: str | None = None

    async def events(self) -> AsyncGenerator[Event]:
        """Yield the events of one peer, and of the next when its stream ends or fails, without end.

        A `connected` event precedes those of each peer. If no peer answers, yields `unreachable` and tries all again.
        Raises Denied or Invalid instead if one of them refused the request.
        """
        why: str | None = None
        short = 0  # number of successive streams that broke within AGAIN_S
        clock = asyncio.get_running_loop().time
        while True:
            failures: list[tuple[str, str]] = []
            refusal: AtollError | None = None
            for url in self._order():
                begun, began_s = False, clock()
                try:
                    async with aclosing(self._stream(url)) as events:  # type: ignore[type-var]
                        async for event in events:
                            if not begun:
                                begun = True
                                reason = why if self._last is not None else None
                                yield Event(CONNECTED, {"url": url, "before": self._last, "why": reason})
                                self._last = url
                            self._learn(event)
                            yield event
                    why = "it ended the stream"
                except Silent as silent:
                    why = str(silent)
                except (Denied, Invalid) as error:
                    refusal, why = error, str(error)
                except AtollError as error:
                    why = str(error)
                if begun:  # begin again with the peers that were alive according to its events
                    short = short + 1 if clock() - began_s < AGAIN_S else 0
                    if short > len(self._urls):
                        await self._pause(AGAIN_S)
                    break
                failures.append((url, why))
            else:
                if refusal is not None:
                    raise refusal  # the peers that did not answer would refuse, too
                yield Event(UNREACHABLE, {"failures": [list(failure) for failure in failures]})
                await self._pause(AGAIN_S)

    def _order(self) -> list[str]:
        """The addresses in the order in which to try them: living peers first, and last the peer that was followed most
        recently."""
        return sorted(self._urls, key=lambda url: (url == self._last, url in self._doubtful))

    def _learn(self, event: Event) -> None:
        """From a `cluster` event, add the peers' addresses and note which peers may be dead. Does nothing for other
        events, or if pinned.

        If all given endpoints use TLS, addresses without TLS are ignored. If the list has grown to far more addresses
        than the event has, the event's addresses replace it, given endpoints included.
        """
        if event.kind != "cluster" or self._pinned:
            return
        known: dict[str, bool] = {}
        for node in map(NodeInfo.from_json, _mappings(event.data.get("nodes"))):
            with suppress(Invalid):  # an address that is not known (yet)
                url = normal_url(node.api_url)
                known[url] = known.get(url, False) or node.usable  # the peers of a machine share one
        # If all endpoints use TLS, credentials must not be sent unencrypted.
        if self._only_tls:
            known = {url: usable for url, usable in known.items() if url.startswith("https:")}
        self._doubtful = frozenset(url for url, usable in known.items() if not usable)
        self._urls += [url for url in known if url not in self._urls]
        if known and len(self._urls) > 2 * len(known) + 8:  # most are addresses of former members
            self._urls = list(known)  # this drops the given endpoints, too


def events_request(types: Iterable[str]) -> Request:
    """The request for events of these types; all types if there are none. Raises Invalid for a malformed type."""
    types = list(types)
    if bad := [kind for kind in types if not kind.isidentifier()]:
        raise Invalid(f"{bad[0][:40]!r} is not a type of events")
    query = f"?{urlencode({'types': ','.join(types)})}" if types else ""
    return Request("GET", f"/v1/events{query}", "events", Repeat.FREELY)


def _mappings(value: object) -> list[Mapping[str, Any]]:
    """The objects in a JSON list; [] if it is not a list."""
    return [one for one in value if isinstance(one, Mapping)] if isinstance(value, list) else []
