"""Sends JSON to a webhook, signed as in Standard Webhooks (standardwebhooks.com).

webhook-id           names the event; the same each time it is sent
webhook-timestamp    seconds since 1970, when it was sent
webhook-signature    v1, and the base64 of HMAC-SHA256(secret, "id.timestamp.body")
"""

import asyncio
import base64
import hashlib
import hmac
import secrets
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

import aiohttp
from aiohttp.abc import AbstractResolver

from atoll import __version__
from peer.network.outgoing.guard import Resolver, guarded_socket

DEADLINE_S: Final = 10.0
BODY_S: Final = 2.0
BODY_BYTES: Final = 512
SECRET: Final = "whsec_"
"""What a secret begins with; the rest is its bytes in base64."""
SECRET_BYTES: Final = 32
PROBLEM_CHARACTERS: Final = 300


def new_secret() -> str:
    """Return a random secret for the signatures of a new target."""
    return SECRET + base64.b64encode(secrets.token_bytes(SECRET_BYTES)).decode()


def signature(secret: str, id: str, time_s: int, body: bytes) -> str:
    """Return the value of the header `webhook-signature`. It signs `body`, `id` (the `webhook-id`) and `time_s` (the
    `webhook-timestamp`) with the target's `secret`."""
    key = base64.b64decode(secret.removeprefix(SECRET))
    digest = hmac.digest(key, f"{id}.{time_s}.".encode() + body, hashlib.sha256)
    return f"v1,{base64.b64encode(digest).decode()}"


class Webhooks:
    """Sends signed requests to webhooks."""

    def __init__(
        self,
        resolver: Callable[[], AbstractResolver] = Resolver,
        refusal: Callable[[bytes], str] | None = None,
    ) -> None:
        """`resolver` creates the resolver of host names. It is called on the event loop that uses the resolver.
        `refusal` returns the problem that the start of a 2xx answer tells, or ""."""
        self._refusal = refusal
        self.resolver = resolver

    async def send(self, url: str, secret: str, id: str, time_s: int, body: bytes, *, local: bool) -> str:
        """POST one signed body, without retries. `id` and `time_s` (seconds since 1970) become `webhook-id` and
        `webhook-timestamp`. Return "" if the webhook accepted it (2xx) within DEADLINE_S, otherwise the problem.
        `local` allows loopback and link-local addresses (GUARD-2). Redirects are not followed, as they could lead to
        any address. Without a `secret` the request is not signed."""
        headers = {
            "Content-Type": "application/json",
            "User-Agent": f"Atoll/{__version__}",
            "webhook-id": id,
            "webhook-timestamp": str(time_s),
        }
        if secret:
            headers["webhook-signature"] = signature(secret, id, time_s, body)
        connector = aiohttp.TCPConnector(
            resolver=self.resolver(), socket_factory=partial(guarded_socket, local), force_close=True
        )
        try:
            async with (
                aiohttp.ClientSession(
                    connector=connector,
                    timeout=aiohttp.ClientTimeout(total=DEADLINE_S),
                    cookie_jar=aiohttp.DummyCookieJar(),
                ) as session,
                session.post(url, data=body, headers=headers, allow_redirects=False) as answer,
            ):
                if not 200 <= answer.status < 300:
                    return f"it answered {answer.status}"
                return self._refusal(await _start_of(answer)) if self._refusal else ""
        except TimeoutError:
            return f"it did not answer within {DEADLINE_S:g} s"
        except (OSError, aiohttp.ClientError, ValueError) as error:
            return problem_of(error)


async def _start_of(answer: aiohttp.ClientResponse) -> bytes:
    """A body that stalls or breaks off does not undo its status."""
    start = b""
    with suppress(OSError, aiohttp.ClientError):
        async with asyncio.timeout(BODY_S):
            while part := await answer.content.read(BODY_BYTES - len(start)):
                start += part
    return start


def problem_of(error: Exception) -> str:
    """Why a request failed. Most of aiohttp's own texts may have the URL, which may be a secret."""
    if isinstance(error, aiohttp.ClientResponseError):
        return "its answer is not HTTP"
    if isinstance(error, aiohttp.InvalidURL):
        return "its address is not valid"
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        return f"no connection: {error.certificate_error}"[:PROBLEM_CHARACTERS]
    if isinstance(error, aiohttp.ClientConnectorError):
        return f"no connection: {error.strerror or error.os_error}"[:PROBLEM_CHARACTERS]
    return f"the request failed: {type(error).__name__}"
