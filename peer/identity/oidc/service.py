"""What the ports call: the web identity of a token, and the parts of a sign-in.

OIDC-2  A token of one use is refused for the other. A sign-in takes only the token that the peer fetches itself, with its
    nonce. A token for a client through which people sign in is no web identity, and neither is one of a disabled account.
"""

from functools import cached_property
from urllib.parse import quote

from atoll.errors import Denied
from peer.identity.accounts.providers import MAX_PROVIDERS, Provider, WebIdentity, rights_of
from peer.identity.accounts.records import ACTIVE, DISABLED, OPERATOR
from peer.identity.accounts.service import Accounts
from peer.identity.oidc import tokens
from peer.identity.oidc.flow import Flow
from peer.identity.oidc.people import People
from peer.identity.oidc.remote import Down, Remotes
from peer.replication.replica import Replica


class Oidc:
    """The providers, as one port of a peer talks to them."""

    def __init__(self, replica: Replica, accounts: Accounts) -> None:
        self._replica = replica
        self._accounts = accounts

    @cached_property
    def _remotes(self) -> Remotes:
        return Remotes(self._replica.env, 2 * MAX_PROVIDERS)

    @cached_property
    def flow(self) -> Flow:
        return Flow(self._replica.env, self._accounts, self._remotes)

    async def identity_of(self, text: str) -> WebIdentity:
        """Check a token, and map it by the rules. Raises Denied (InvalidIdentityToken, ExpiredToken, AccessDenied,
        TooManyGroups), Down."""
        token = tokens.parse(text)
        providers = self._accounts.providers
        provider = _for(token, await providers.cached()) or _for(token, await providers.all())
        if provider is None:
            raise tokens.invalid("has an issuer and audience that no provider here accepts; ask an operator")
        try:
            await tokens.check_signature(token, self._remotes.of(provider))
        except Down:
            raise Down("the token's issuer cannot be asked for its keys; `atoll doctor` says why") from None
        now_s = self._replica.env.wall_us() / 1e6
        subject = tokens.check_claims(token, provider.issuer, provider.audiences, now_s)
        rules = [rule for rule in provider.rules if rule.tenant is not None and rule.role != OPERATOR]
        groups = tokens.groups_in(token.claims, provider)
        rights = rights_of(rules, subject, groups)
        if rights is None or rights.tenant is None:
            raise Denied(f"no rule of provider {provider.name!r} gives {subject!r} a tenant; ask an operator")
        tenant = await self._accounts.tenants.fresh.get(rights.tenant)
        user = await People(self._accounts).find(provider.issuer, subject)
        if tenant is None or tenant.state != ACTIVE or (user is not None and user.state == DISABLED):
            raise Denied(f"the account or the tenant of {subject!r} is disabled or gone; ask an operator")
        name = f"{provider.name}:{quote(subject, safe=':@')}"
        return WebIdentity(provider.name, provider.mark, subject, name, rights.tenant, rights.policies)


def _for(token: tokens.Unchecked, providers: list[Provider]) -> Provider | None:
    """The provider that takes this token as a web identity (OIDC-2)."""
    issuers, audiences = [one for one in providers if one.issuer == token.claims.get("iss")], token.audiences
    if any(one.label and one.client_id in audiences for one in issuers):
        return None
    return next((one for one in issuers if not set(one.audiences).isdisjoint(audiences)), None)
