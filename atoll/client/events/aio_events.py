"""Reads the events of one peer with aiohttp, for following.py."""

from collections.abc import AsyncIterator, Mapping

import aiohttp
from yarl import URL

from atoll.client.events.following import FIRST_S, SILENCE_S, Event, Parser, Silent
from atoll.client.protocol.pulse import STUCK_S
from atoll.client.protocol.wire import MAX_ERROR_BYTES, Request, error_of
from atoll.client.transfers.aio_download import BROKEN, lower
from atoll.client.trust import refusal

WHY_MOST = 500
"""Longest reason, in characters. One that says what to do has about 300."""


async def stream(
    session: aiohttp.ClientSession, url: str, request: Request, headers: Mapping[str, str]
) -> AsyncIterator[Event]:
    """Yield the events of the peer at `url` until it ends the stream. Raises Silent if the connection fails, breaks or
    times out, Corrupt for a malformed event, or the error that the peer answered, such as Denied."""
    timeout = aiohttp.ClientTimeout(total=None, connect=STUCK_S, sock_connect=FIRST_S, sock_read=SILENCE_S)
    target = URL(url + request.path, encoded=True)
    try:
        async with session.get(target, headers=headers, timeout=timeout, allow_redirects=False) as response:
            if response.status != 200:
                body = await _beginning(response.content)
                raise error_of(response.status, lower(response.headers), body, request.what)
            parser = Parser()
            async for piece in response.content.iter_any():
                for event in parser.feed(piece):
                    yield event
    except aiohttp.ServerTimeoutError:
        raise Silent(f"it sent nothing for {SILENCE_S:g} s") from None
    except BROKEN as problem:
        raise Silent(_in_short(refusal(problem, url, None) or problem)) from problem


def _in_short(problem: Exception) -> str:
    """The reason why a connection failed or broke, in a few words; for an unusual error its own text, cut to WHY_MOST."""
    cause = getattr(problem, "os_error", problem)
    if isinstance(cause, ConnectionRefusedError):
        return "connection refused"
    if isinstance(cause, TimeoutError):
        return f"no answer within {FIRST_S:g} s"
    if isinstance(cause, ConnectionError | EOFError | aiohttp.ClientPayloadError):
        return "the connection broke"
    return str(getattr(cause, "strerror", None) or cause)[:WHY_MOST] or type(cause).__name__


async def _beginning(content: aiohttp.StreamReader) -> bytes:
    """The first MAX_ERROR_BYTES of a body, or somewhat more. No error of a peer is longer."""
    body = b""
    async for piece in content.iter_any():
        body += piece
        if len(body) >= MAX_ERROR_BYTES:
            break
    return body
