"""A sign-in, from the button to the session: the authorization code flow, with PKCE.

OIDC-4  No peer remembers a sign-in. Its `state` is sealed, and opens only with a random cookie of the browser that began it.
    So any peer can finish it, and nobody can finish it in another's browser.
"""

import base64
import hashlib
import re
import secrets
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple
from urllib.parse import quote, urlencode

import msgpack

from atoll.errors import AtollError, Corrupt, Denied
from peer.base.times import SECOND_US
from peer.identity.accounts.networks import Origin
from peer.identity.accounts.providers import Provider, rights_of
from peer.identity.accounts.sealing import url_text
from peer.identity.accounts.service import Accounts
from peer.identity.accounts.signin.flow import UNKNOWN
from peer.identity.accounts.wording import user_changes
from peer.identity.oidc import tokens
from peer.identity.oidc.people import People
from peer.identity.oidc.remote import Document, Down, Remotes, refusal_of
from peer.replication.env import Env

SIGN_IN_S: Final = 900
USUAL_SCOPES: Final = ("openid", "profile", "email")
FAILED: Final = "failed"
_REASONS: Final = {
    "SignInExpired": "expired",
    "Declined": "denied",
    "Unmapped": "unmapped",
    "TooManyGroups": "groups",
    "AccountDisabled": "disabled",
    "TooManyTries": "throttled",
    Down.code: "down",
}
"""By the error's code: all that a person is told about a failure, or else FAILED. The audit log has the rest."""
COMMAND: Final = re.compile(r"~command/(?P<port>[1-9][0-9]{3,4})/(?P<challenge>[0-9a-f]{64})")
"""As `to`: a command waits at this port of the browser's machine."""
_ABOUT: Final = b"sign-in through a provider, 1\0"


class Failed(Exception):
    """A sign-in has failed, and the audit log says why. `to`: where it was to lead."""

    def __init__(self, reason: str, to: str) -> None:
        self.reason, self.to = reason, to


class Again(Exception):
    """The provider has refused a scope that a sign-in can do without. `url`: where the browser tries without it."""

    def __init__(self, url: str) -> None:
        self.url = url


class State(NamedTuple):
    provider: str
    issuer: str
    nonce: str
    verifier: str
    redirect_url: str
    to: str
    until_us: int
    without_groups: bool = False


def scopes_of(provider: Provider, document: Document, without_groups: bool = False) -> list[str]:
    """Dex and Authelia name groups only for the scope `groups`. Keycloak refuses a scope that is not assigned to the
    client, even one that it offers."""
    offered = document.scopes_supported
    usual = [one for one in USUAL_SCOPES if offered is None or one in offered]
    usual += ["groups"] if "groups" in (offered or ()) and not without_groups else []
    return list(dict.fromkeys(["openid", *(provider.scopes or usual)]))


def request_url(
    provider: Provider, document: Document, scopes: Sequence[str], redirect_url: str, verifier: str, **more: str
) -> str:  # fmt: skip
    """The provider's address that asks for a code. Raises Down."""
    endpoint = document.authorization_endpoint or ""
    if why := refusal_of(endpoint, provider.local):
        raise Down(f"authorization endpoint: {why}")
    query = {
        "response_type": "code",
        "client_id": provider.client_id,
        "redirect_uri": redirect_url,
        "scope": " ".join(scopes),
        "code_challenge": url_text(hashlib.sha256(verifier.encode()).digest()),
        "code_challenge_method": "S256",
    }
    return f"{endpoint}{'&' if '?' in endpoint else '?'}{urlencode(query | more, quote_via=quote)}"


class Flow:
    """Begins and finishes sign-ins. `browser` is the value of the cookie (OIDC-4)."""

    def __init__(self, env: Env, accounts: Accounts, remotes: Remotes) -> None:
        self._env = env
        self._accounts = accounts
        self._remotes = remotes

    async def begin(self, name: str, redirect_url: str, to: str, browser: str, origin: Origin) -> str:
        """The provider's address to which the browser is sent. Raises Failed."""
        try:
            provider = await self._provider(name)
            await self._accounts.throttles.take_step(origin.network)
            # Asked each time: if the provider is down, the person stays where the password works.
            document = await self._remotes.of(provider).document.anew()
            until_us = self._env.wall_us() + SIGN_IN_S * SECOND_US
            nonce, verifier = secrets.token_urlsafe(16), secrets.token_urlsafe(32)
            state = State(name, provider.issuer, nonce, verifier, redirect_url, to, until_us)
            return self._request(provider, document, state, browser)
        except AtollError as error:
            raise await self._failed(error, UNKNOWN, name, to, origin) from None

    def _request(self, provider: Provider, document: Document, state: State, browser: str) -> str:
        sealed = url_text(self._accounts.sealer.seal(msgpack.packb(state), _ABOUT + browser.encode()))
        scopes = scopes_of(provider, document, state.without_groups)
        return request_url(
            provider, document, scopes, state.redirect_url, state.verifier, state=sealed, nonce=state.nonce
        )

    async def finish(self, answer: Mapping[str, str], browser: str, origin: Origin) -> tuple[str, str]:
        """Take the query with which the provider has sent the browser back. Return a session's token, or for a
        COMMAND its code; and `to`. Raises Failed, Again."""
        who, name, to, people = UNKNOWN, "", "", People(self._accounts)
        try:
            state = self._open(answer.get("state", ""), browser)
            name, to = state.provider, state.to
            provider = await self._provider(name)
            if self._env.wall_us() >= state.until_us or provider.issuer != state.issuer:
                raise Denied("it began too long ago", code="SignInExpired")
            if answer.get("error") == "invalid_scope" and not (state.without_groups or provider.scopes):
                document = await self._remotes.of(provider).document.get()
                raise Again(self._request(provider, document, state._replace(without_groups=True), browser))
            await self._accounts.throttles.take_step(origin.network)
            subject, claims = await self._claims(provider, state, answer)
            user = await people.find(provider.issuer, subject)
            who = f"{name}:{subject}" if user is None else user.name
            groups = tokens.groups_in(claims, provider)
            rights = rights_of(provider.rules, subject, groups)
            if rights is None:
                if user is not None:
                    await people.shut_out(user)
                raise Denied(f"no rule matches; {provider.groups_claim}: {groups[:20]}", code="Unmapped")
            wishes = tokens.texts_in(
                [tokens.claim_in(claims, one) for one in (provider.name_claim, "email", "name")]
            )
            before, user = (
                user,
                await people.admit(provider.issuer, subject, wishes, rights, provider.lapse_s),
            )
            if user != before:
                kind, about = "user.change" if before else "user.create", user.name
                told = await user_changes(self._accounts.tenants, before, user) if before else []
                detail = "; ".join(told) if before else f"with role {user.role}"
                await self._accounts.audit.note(
                    kind, f"{name}:{subject}", about, network=origin.network, detail=detail
                )
            if command := COMMAND.fullmatch(to):
                given = await self._accounts.signin.hand_over(user, command["challenge"])
            else:
                given = (await self._accounts.signin.admit(user, origin)).token
        except AtollError as error:
            raise await self._failed(error, who, name, to, origin) from None
        await self._accounts.throttles.give_steps_back(origin.network)
        await self._accounts.audit.note("session.sso", user.name, name, user=user.id, network=origin.network)
        return given, to

    async def _provider(self, name: str) -> Provider:
        provider = await self._accounts.providers.get(name)
        if provider is None or not provider.label:
            raise Denied("nobody signs in through a provider of this name", code="NoSuchProvider")
        return provider

    def _open(self, text: str, browser: str) -> State:
        try:
            packed = self._accounts.sealer.open_token(
                base64.urlsafe_b64decode(f"{text}=="), _ABOUT + browser.encode()
            )
        except ValueError, Corrupt:
            why = "it began in another browser" if browser else "the browser has not sent the cookie"
            raise Denied(why, code="SignInExpired") from None
        return State(*msgpack.unpackb(packed)[: len(State._fields)])

    async def _claims(
        self, provider: Provider, state: State, answer: Mapping[str, str]
    ) -> tuple[str, dict[str, Any]]:
        """Redeem the code. Return the subject, and what the provider says about it."""
        remote = self._remotes.of(provider)
        if error := answer.get("error"):
            why = f"the provider says {error[:40]!r}: {answer.get('error_description', '')[:150]!r}"
            raise Denied(why, code="Declined" if error == "access_denied" else "ProviderError")
        names_itself = (await remote.document.get()).authorization_response_iss_parameter_supported
        if answer.get("iss", "" if names_itself else provider.issuer) != provider.issuer:
            raise Denied("another issuer has answered", code="ProviderError")
        grant = {"code": answer.get("code", ""), "redirect_uri": state.redirect_url}
        grant["code_verifier"] = state.verifier
        given = await remote.redeem(provider.client_id, self._accounts.providers.secret_of(provider), grant)
        if not isinstance(given.get("id_token"), str):
            error = str(given.get("error", "no ID token"))[:40]
            code = "SignInExpired" if error == "invalid_grant" else "ProviderError"
            raise Denied(f"for the code the provider gives {error!r}", code=code)
        token = tokens.parse(given["id_token"])
        await tokens.check_signature(token, remote)
        subject = tokens.check_claims(token, provider.issuer, [provider.client_id], self._env.wall_us() / 1e6)
        claims = token.claims
        if claims.get("azp", provider.client_id if len(token.audiences) == 1 else "") != provider.client_id:
            raise tokens.invalid("was given to another client (azp)")
        if claims.get("nonce") != state.nonce:
            raise tokens.invalid("is of another sign-in (nonce)")
        if any(tokens.claim_in(claims, one) is None for one in (provider.name_claim, provider.groups_claim)):
            more = await remote.user_info(str(given.get("access_token", "")))
            if more is not None and more.get("sub") != subject:
                raise tokens.invalid("has another subject than UserInfo")
            claims = (more or {}) | {name: value for name, value in claims.items() if value is not None}
        return subject, claims

    async def _failed(self, error: AtollError, who: str, name: str, to: str, origin: Origin) -> Failed:
        result = f"{error.code}: {error}".encode(errors="replace").decode()
        await self._accounts.audit.note("session.sso", who, name[:63], network=origin.network, result=result)

        return Failed(_REASONS.get(error.code, FAILED), to)
