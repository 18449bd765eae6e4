"""Finds out why a provider would not work, as this peer reaches it."""

import secrets
from contextlib import suppress

from peer.identity.accounts.providers import Provider, Rule
from peer.identity.accounts.records import ACTIVE, NO_USER
from peer.identity.accounts.service import Accounts
from peer.identity.oidc.flow import request_url, scopes_of
from peer.identity.oidc.remote import Document, Down, Remote, refusal_of
from peer.identity.oidc.settings import too_wide
from peer.identity.oidc.tokens import ALGORITHMS, signing_keys
from peer.replication.env import Env


async def problems_of(env: Env, accounts: Accounts, provider: Provider, redirect_url: str) -> list[str]:
    """What is wrong, each with what to do. No cache is used."""
    found = [] if provider.rules else ["it has no rule, so it lets nobody in"]
    for number, rule in enumerate(provider.rules, 1):
        if why := too_wide(provider, rule) or await _fault_of(accounts, rule):
            found.append(f"rule {number} {why}")
    remote = Remote(env, provider)
    try:
        document = await remote.document.get()
        if not signing_keys(await remote.keys.get()):
            found.append(
                "it publishes no key for signatures that is usable; give it one, such as RSA of 2048 bits"
            )
        algorithms = document.id_token_signing_alg_values_supported
        if algorithms and set(algorithms).isdisjoint(ALGORITHMS):
            found.append(f"it signs only with {', '.join(algorithms)[:80]}; let it sign with RS256 or ES256")
        if provider.label:
            found += _of_sign_in(provider, document) or await _of_scopes(provider, remote, redirect_url)
            grant = {
                "code": "atoll-doctor",
                "redirect_uri": redirect_url,
                "code_verifier": secrets.token_urlsafe(32),
            }
            answer = await remote.redeem(provider.client_id, accounts.providers.secret_of(provider), grant)
            if answer.get("error") in ("invalid_client", "unauthorized_client"):
                found.append("it refuses the client's id or secret; set them again")
    except Down as error:
        found.append(str(error))
    return found


async def _fault_of(accounts: Accounts, rule: Rule) -> str:
    """What a rule names that is not there; "" if nothing."""
    tenant = None if rule.tenant is None else await accounts.tenants.get(rule.tenant)
    if rule.tenant is not None and (tenant is None or tenant.state != ACTIVE):
        return f"names tenant {rule.tenant_name!r}, which is disabled or was deleted; enable it, or set the rules again"
    layer = await accounts.policies.layer(NO_USER if rule.tenant is None else rule.tenant, rule.policies)
    if missing := [one.name for one in layer.policies if not one.text]:
        return f"names policy {missing[0]!r}, which is missing; create it"
    return ""


def _of_sign_in(provider: Provider, document: Document) -> list[str]:
    found = []
    if why := refusal_of(document.authorization_endpoint or "", provider.local):
        found.append(f"its authorization endpoint {why}")
    asked, offered = scopes_of(provider, document), document.scopes_supported
    if offered is not None and (unknown := [one for one in asked if one not in offered]):
        found.append(f"it does not offer the scope {', '.join(unknown)}; it has {', '.join(offered)[:200]}")
    methods = document.code_challenge_methods_supported
    if methods is not None and "S256" not in methods:  # Entra ID has PKCE, and announces no methods
        found.append("it does not offer PKCE with S256; switch that on")
    return found


async def _of_scopes(provider: Provider, remote: Remote, redirect_url: str) -> list[str]:
    """Begin sign-ins for nobody: only so does a provider tell which of its scopes this client may have."""
    document = await remote.document.get()

    async def error_for(scopes: list[str]) -> str | None:
        word = secrets.token_urlsafe(32)
        url = request_url(
            provider, document, scopes, redirect_url, word, state=word, nonce=word, prompt="none"
        )
        with suppress(Down):  # only browsers need to reach this address
            return await remote.error_for(url)
        return None

    asked = scopes_of(provider, document, without_groups=True)
    if await error_for(asked) == "invalid_scope":
        return [
            f"it refuses one of the scopes {', '.join(asked)}; assign them to the client, or change --scope"
        ]
    needs_groups = provider.groups_claim == "groups" and any(rule.group for rule in provider.rules)
    left_out = provider.scopes and "groups" not in asked and "groups" in (document.scopes_supported or ())
    if needs_groups and left_out and await error_for([*asked, "groups"]) not in (None, "invalid_scope"):
        return ["rules name groups, but the scope groups is not asked for; add it"]
    return []
