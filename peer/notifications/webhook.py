"""The requests that webhooks get: S3's description of an event as JSON, signed as in Standard Webhooks
(standardwebhooks.com).

The body has `Records`, which receivers of S3's events expect, and also `EventName` and `Key`, which receivers of MinIO's
webhooks expect.

    webhook-id           names the event; the same each time it is sent
    webhook-timestamp    seconds since 1970, when it was sent
    webhook-signature    v1, and the base64 of HMAC-SHA256(secret, "id.timestamp.body")
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import json
import secrets
import socket
from collections.abc import Callable
from functools import partial
from typing import Any, Final
from urllib.parse import quote_plus

import aiohttp
from aiohttp.abc import AbstractResolver, ResolveResult

from peer import __version__
from peer.base.etag import shown_etag
from peer.base.times import iso_time
from peer.notifications.guard import guarded_socket
from peer.objects.events import CLIENT, Event
from peer.rpc.resolver import resolve

REGION: Final = "us-east-1"
DEADLINE_S: Final = 10.0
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


def id_of(event: Event, place: bytes) -> str:
    """Return the value of the header `webhook-id`. `place`: the event's ballot (EVENT-2). If a client repeated a
    request with the same operation id, and each attempt left an event of the same change, these events have the same
    id."""
    about = event.operation and event.operation + event.bucket_id + event.kind.encode() + event.key
    return f"evt_{hashlib.sha256(about or place).hexdigest()[:32]}"


def body_of(event: Event, place: bytes) -> bytes:
    """Return the JSON document that describes an event. `place`, its ballot (EVENT-2), becomes the `sequencer`."""
    told: dict[str, Any] = {"key": quote_plus(event.key, safe="/")}
    if event.etag:
        told |= {"size": event.size, "eTag": shown_etag(event.etag), "contentType": event.content_type}
    if event.version:
        told["versionId"] = event.version
    owner = {"principalId": event.tenant.hex() or "root"}
    address = (event.more or {}).get(CLIENT)
    record = {
        "eventVersion": "2.1",
        "eventSource": "aws:s3",
        "awsRegion": REGION,
        "eventTime": f"{iso_time(event.time_us)[:-4]}Z",
        "eventName": event.kind.removeprefix("s3:"),
        "userIdentity": {"principalId": event.user.hex()},
        "requestParameters": {"sourceIPAddress": address} if address else {},
        "responseElements": {"x-amz-request-id": event.request},
        "s3": {
            "s3SchemaVersion": "1.0",
            "configurationId": event.rule,
            "bucket": {"name": event.bucket, "ownerIdentity": owner, "arn": f"arn:aws:s3:::{event.bucket}"},
            "object": told | {"sequencer": place.hex().upper()},
        },
    }
    key = f"{event.bucket}/{event.key.decode()}"
    return json.dumps({"EventName": event.kind, "Key": key, "Records": [record]}).encode()


class Resolver(AbstractResolver):
    """Resolves host names without the event loop's threads, which a silent name server would block."""

    async def resolve(self, host: str, port: int = 0, family: int = 0) -> list[ResolveResult]:
        """Return the addresses of a host in aiohttp's form. Raises OSError, as `peer.rpc.resolver.resolve`."""
        found = await resolve(host, port, socket.SOCK_STREAM, family)
        return [
            ResolveResult(hostname=host, host=address[0], port=port, family=kind, proto=protocol, flags=0)
            for kind, _, protocol, _, address in found
        ]

    async def close(self) -> None:
        pass


class Webhooks:
    """Sends signed requests to webhooks."""

    def __init__(self, resolver: Callable[[], AbstractResolver] = Resolver) -> None:
        """`resolver` creates the resolver of host names. It is called on the event loop that uses the resolver."""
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
                return "" if 200 <= answer.status < 300 else f"it answered {answer.status}"
        except TimeoutError:
            return f"it did not answer within {DEADLINE_S:g} s"
        except aiohttp.ClientResponseError:  # its text has the URL, which may be a secret
            return "its answer is not HTTP"
        except aiohttp.InvalidURL:  # likewise
            return "its address is not valid"
        except aiohttp.ClientConnectorError as error:
            return f"no connection: {error.strerror or error.os_error}"[:PROBLEM_CHARACTERS]
        except (OSError, aiohttp.ClientError, ValueError) as error:
            return f"{type(error).__name__}: {error}"[:PROBLEM_CHARACTERS]
