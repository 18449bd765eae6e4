"""Asks a provider, and caches its addresses and keys.

OIDC-1  A peer contacts only the issuer that an operator has set, and the addresses in that issuer's own document: by HTTPS
    unless it is `local`, past the guard of webhooks (GUARD-1), without redirects. Nothing in a token names an address.
"""

import asyncio
import base64
import json
import math
import ssl
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any, Final
from urllib.parse import parse_qsl, quote

import aiohttp
import msgspec

from atoll import __version__
from atoll.base.addresses import redacted
from atoll.errors import Invalid, Unavailable
from peer.base.authorities import as_named
from peer.identity.accounts.providers import Provider
from peer.network.outgoing.guard import Resolver, check_url, guarded_socket
from peer.replication.env import Env

DEADLINE_S: Final = 8.0
ANSWER_BYTES: Final = 512 << 10
AT_ONCE: Final = 8
KEYS_MOST: Final = 100
KEPT_S: Final = 300.0
"""A key that the provider has withdrawn is accepted for this long."""
STALE_S: Final = 3600.0
"""And for this long while the provider cannot be reached."""
AGAIN_S: Final = 5.0
"""Tokens make a peer ask for the keys at most this often."""


class Down(Unavailable):
    """The provider gives no usable answer. The message is for operators."""

    code = "IDPCommunicationError"


class Document(msgspec.Struct):
    """What a provider says of itself."""

    issuer: str
    jwks_uri: str
    authorization_endpoint: str | None = None
    token_endpoint: str | None = None
    userinfo_endpoint: str | None = None
    scopes_supported: list[str] | None = None
    id_token_signing_alg_values_supported: list[str] | None = None
    code_challenge_methods_supported: list[str] | None = None
    token_endpoint_auth_methods_supported: list[str] | None = None
    authorization_response_iss_parameter_supported: bool | None = None


def refusal_of(url: str, local: bool) -> str:
    """Why a provider may not have this URL; "" if it may. Its host's addresses are not judged here."""
    try:
        check_url(url)
    except Invalid:
        return f"{redacted(url)[:200]!r} is no address like https://id.example.org"
    if not local and not url.startswith("https://"):
        return f"{redacted(url)[:200]} does not begin with https://; set `local` (--local) if you mean it"
    return ""


class _Fetched[T]:
    """The last result of `fetch`. Callers at the same time share one request."""

    def __init__(self, env: Env, fetch: Callable[[], Awaitable[T]]) -> None:
        self._env = env
        self._fetch = fetch
        self._task: asyncio.Task[T | Down] | None = None
        self.value: T | None = None
        self.failure: Down | None = None
        self.got_s = self.tried_s = -math.inf

    @property
    def is_under_way(self) -> bool:
        return self._task is not None

    async def anew(self) -> T:
        self._task = self._task or self._env.spawn(self._run(), "provider")
        result = await asyncio.shield(self._task)
        if isinstance(result, Down):
            raise Down(str(result))
        return result

    async def _run(self) -> T | Down:
        try:
            self.value = value = await self._fetch()
            self.got_s, self.failure = self._env.now(), None
            return value
        except Down as error:
            self.failure = error
            return error
        finally:
            self._task, self.tried_s = None, self._env.now()

    async def get(self) -> T:
        """The value, fetched again after KEPT_S; if that fails, one of up to STALE_S."""
        now_s = self._env.now()
        rests = self.failure is not None and now_s - self.tried_s < AGAIN_S
        if now_s - self.got_s >= KEPT_S and not rests:
            try:
                return await self.anew()
            except Down:
                pass
        if self.value is None or now_s - self.got_s >= STALE_S:
            raise Down(str(self.failure))
        return self.value


class Remote:
    """One provider, as this peer reaches it. Every method raises Down."""

    def __init__(self, env: Env, provider: Provider) -> None:
        self._env = env
        self._issuer, self._local = provider.issuer, provider.local
        self._trust = as_named(ssl.create_default_context(cadata=provider.ca)) if provider.ca else True
        self._turns = asyncio.Semaphore(AT_ONCE)
        self.document = _Fetched(env, self._document)
        self.keys = _Fetched(env, self._keys)
        self._missed_s = -math.inf

    async def newer_keys(self) -> list[dict[str, Any]]:
        """The keys again, for a token that fits none; [] if that was asked a moment ago."""
        if not self.keys.is_under_way and self._env.now() - self._missed_s < AGAIN_S:
            return []
        self._missed_s = self._env.now()
        return await self.keys.anew()

    async def _document(self) -> Document:
        url = f"{self._issuer.removesuffix('/')}/.well-known/openid-configuration"
        try:
            document = msgspec.convert(await self._get(url), Document)
        except msgspec.ValidationError as error:
            raise Down(f"{url} is no document of OpenID Connect: {error}") from None
        if document.issuer != self._issuer:
            raise Down(f"the provider calls itself {document.issuer[:200]!r}; set the issuer exactly so")
        return document

    async def _keys(self) -> list[dict[str, Any]]:
        url = (await self.document.get()).jwks_uri
        keys = (await self._get(url)).get("keys")
        if not isinstance(keys, list):
            raise Down(f"{url[:200]} has no keys")
        return [key for key in keys[:KEYS_MOST] if isinstance(key, dict)]

    async def redeem(self, client_id: str, secret: str, grant: Mapping[str, str]) -> dict[str, Any]:
        """Send a code to the token endpoint. Return its answer, which has `error` if it refuses."""
        document, headers = await self.document.get(), {}
        form = {"grant_type": "authorization_code", **grant}
        methods = document.token_endpoint_auth_methods_supported or ["client_secret_basic"]
        if secret and "client_secret_basic" in methods:
            pair = f"{quote(client_id, safe='')}:{quote(secret, safe='')}"
            headers["Authorization"] = f"Basic {base64.b64encode(pair.encode()).decode()}"
        else:
            form |= {"client_id": client_id} | ({"client_secret": secret} if secret else {})
        if not document.token_endpoint:
            raise Down("the provider has no token endpoint, so nobody can sign in through it")
        status, answer = await self._ask(document.token_endpoint, headers, form)
        if answer is not None and (status == 200 or (400 <= status < 500 and "error" in answer)):
            return answer
        raise Down(f"{document.token_endpoint[:200]} answered {status}")

    async def user_info(self, access_token: str) -> dict[str, Any] | None:
        """The claims at the UserInfo endpoint; None if the provider has none."""
        url = (await self.document.get()).userinfo_endpoint
        return await self._get(url, {"Authorization": f"Bearer {access_token}"}) if url else None

    async def error_for(self, url: str) -> str | None:
        """The error with which an authorization request is sent back; "" for none. None if the answer does not tell."""
        status, answer = await self._ask(url, {})
        return str((answer or {}).get("error", "")) if status < 400 else None

    async def _get(self, url: str, headers: Mapping[str, str] | None = None) -> dict[str, Any]:
        status, answer = await self._ask(url, headers or {})
        if status in (401, 403) and not headers:
            raise Down(
                f"{url[:200]} answered {status}; let the provider serve this address without credentials"
            )
        if status != 200 or answer is None:
            raise Down(f"{url[:200]} answered {status if status != 200 else 'no JSON object'}")
        return answer

    async def _ask(
        self, url: str, headers: Mapping[str, str], form: Mapping[str, str] | None = None
    ) -> tuple[int, dict[str, Any] | None]:
        """One request (OIDC-1). Return the status, and the body if that is a JSON object; of a redirect, its query."""
        if why := refusal_of(url, self._local):
            raise Down(why)
        try:
            async with asyncio.timeout(DEADLINE_S), self._turns:
                status, body = await self._exchange(url, headers, form)
        except TimeoutError:
            raise Down(f"{url[:200]} did not answer within {DEADLINE_S:g} s") from None
        except aiohttp.ClientConnectorCertificateError as error:
            why = getattr(error.certificate_error, "verify_message", "")
            raise Down(
                f"the certificate of {url[:200]} is not trusted ({why}); see --provider-ca-file"
            ) from None
        except aiohttp.ClientConnectorError as error:
            raise Down(f"no connection to {url[:200]}: {error.strerror or error.os_error}") from None
        except (OSError, aiohttp.ClientError, ValueError) as error:  # their texts may have the headers
            raise Down(f"{url[:200]} gave no answer: {type(error).__name__}") from None
        if status // 100 == 3:
            return status, dict(parse_qsl(body.decode(errors="replace").partition("?")[2]))
        try:
            answer = json.loads(body)
        except ValueError, RecursionError:
            answer = None
        return status, answer if isinstance(answer, dict) else None

    async def _exchange(
        self, url: str, headers: Mapping[str, str], form: Mapping[str, str] | None
    ) -> tuple[int, bytes]:
        connector = aiohttp.TCPConnector(
            resolver=Resolver(), socket_factory=partial(guarded_socket, self._local), force_close=True, ssl=self._trust
        )  # fmt: skip
        headers = {"User-Agent": f"Atoll/{__version__}", "Accept": "application/json, */*", **headers}
        method, body = "GET" if form is None else "POST", bytearray()
        async with (
            aiohttp.ClientSession(connector=connector, cookie_jar=aiohttp.DummyCookieJar()) as session,
            session.request(method, url, data=form, headers=headers, allow_redirects=False) as answer,
        ):
            if answer.status // 100 == 3:
                return answer.status, answer.headers.get("Location", "").encode(errors="replace")
            async for piece in answer.content.iter_chunked(1 << 16):
                body += piece
                if len(body) > ANSWER_BYTES:
                    raise Down(f"the answer of {url[:200]} is larger than {ANSWER_BYTES >> 10} KiB")
            return answer.status, bytes(body)


class Remotes:
    """The `Remote` of each provider. It is replaced when the way to the provider changes."""

    def __init__(self, env: Env, most: int) -> None:
        self._env = env
        self._most = most
        self._known: dict[tuple[str, str, bool, int], Remote] = {}

    def of(self, provider: Provider) -> Remote:
        key = provider.issuer, provider.ca, provider.local, provider.created_us
        if key not in self._known:
            if len(self._known) >= self._most:
                self._known.clear()
            self._known[key] = Remote(self._env, provider)
        return self._known[key]
