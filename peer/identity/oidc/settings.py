"""Checks what an operator sets. The provider is not contacted, so it can be set before it runs."""

import ipaddress
import re
import ssl
from collections.abc import Sequence
from contextlib import suppress
from typing import Final
from urllib.parse import urlsplit

from atoll.errors import invalid_argument
from peer.identity.accounts.builtin import BUILT_IN
from peer.identity.accounts.providers import Provider, Rule
from peer.identity.accounts.records import OPERATOR
from peer.identity.oidc.remote import refusal_of
from peer.network.outgoing.guard import refusal

NAME: Final = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
_SCOPE: Final = re.compile(r"[!#-\[\]-~]+")
LAPSE_LEAST_S: Final = 60
_PUBLIC: Final = re.compile(
    r"https://(token\.actions\.githubusercontent\.com|gitlab\.com|agent\.buildkite\.com|app\.terraform\.io"
    r"|accounts\.google\.com|appleid\.apple\.com"
    r"|login\.microsoftonline\.com/9188040d-6c67-4c5b-b112-36a304b66dad/v2\.0)/?"
)
"""Issuers at which anybody can have an account. The last is that of personal Microsoft accounts."""
_OWNED: Final = re.compile(r"[^*]+$|[^*/:]+/|[^*:]+:[^*/:]+[/:]")
"""A pattern that spells out an owner before its first `*`, as `acme/*` and `repo:acme/*` do."""


def check(provider: Provider, others: Sequence[Provider], old: Provider | None = None) -> None:
    """Raise Invalid unless the provider can be stored beside the others, in place of `old`."""
    kept = old.rules if old and old.issuer == provider.issuer else ()
    why = _of_address(provider) or _of_use(provider, [one for one in others if one.issuer == provider.issuer])
    for number, rule in enumerate(provider.rules, 1):
        fault = _of_rule(rule, bool(provider.label))
        if not fault and rule not in kept:
            fault = too_wide(provider, rule) or _of_lost_policies(rule, kept)
        if fault and not why:
            why = f"rule {number} {fault}"
    if why:
        raise invalid_argument(f"provider {provider.name[:80]!r}: {why}")


def _of_lost_policies(rule: Rule, former: Sequence[Rule]) -> str:
    """Refuse to turn a rule with policies into one without, which allows everything."""
    same = [
        old
        for old in former
        if (old.group, old.subject, old.tenant) == (rule.group, rule.subject, rule.tenant)
    ]
    if rule.policies or rule.role == OPERATOR or not same or not all(old.policies for old in same):
        return ""
    return "would allow everything without its last policy; remove the rule, or give it the policy readwrite"


def too_wide(provider: Provider, rule: Rule) -> str:
    """Why a rule lets in strangers at an issuer that serves everybody; "" if it does not."""
    owned = _OWNED.match(rule.subject) or _OWNED.match(rule.group.removeprefix("/"))
    if owned or not _PUBLIC.fullmatch(provider.issuer):
        return ""
    return (
        f"lets in strangers, as anybody can get a token of {provider.issuer}; name your organization before the"
        " first *, as in subject=repo:acme@123456/* (with its id at GitHub; repo:acme/* for repositories from before"
        " July 2026), or give a subject or group without *"
    )


def _of_address(provider: Provider) -> str:
    issuer = provider.issuer
    if not NAME.fullmatch(provider.name):
        return "a name has up to 63 lower-case letters, digits and dashes"
    if why := refusal_of(issuer, provider.local):
        return f"the issuer {why}"
    if "?" in issuer or "/.well-known/" in issuer:
        return "give the issuer without a query, and without /.well-known/openid-configuration"
    host = urlsplit(issuer).hostname or ""
    with suppress(ValueError):  # a name is judged at each connection
        if why := refusal(
            str(ipaddress.ip_address("127.0.0.1" if host == "localhost" else host)), provider.local
        ):
            return why
    if "PRIVATE KEY" in provider.ca:
        return "`ca` holds a private key; give only certificates"
    try:
        if provider.ca:
            ssl.create_default_context(cadata=provider.ca)
    except ssl.SSLError, ValueError, TypeError:
        return "`ca` holds no certificate in the format PEM"
    return ""


def _of_use(provider: Provider, siblings: Sequence[Provider]) -> str:
    if not provider.label and not provider.audiences:
        return "give a label and a client id, for people, or an audience, for the tokens of programs"
    if provider.label and not provider.client_id:
        return "people sign in through a client; give its id"
    if provider.lapse_s and not provider.label:
        return "only sign-ins lapse, and without a label nobody signs in; set the lapse to 0"
    if 0 < provider.lapse_s < LAPSE_LEAST_S:
        return f"a lapse of {provider.lapse_s} seconds is too short; give a minute or more, as in 7d, or 0 for none"
    if not all(map(_SCOPE.fullmatch, provider.scopes)):
        return "a scope is one word"
    for other in siblings:
        if other.label and provider.label:
            return f"people sign in at this issuer through provider {other.name!r} already; change that one"
        if not set(other.audiences).isdisjoint(provider.audiences):
            return f"provider {other.name!r} has this issuer and audience already; change that one"
    together = [provider, *siblings]
    if any(one.label and one.client_id in other.audiences for one in together for other in together):
        return "the client through which people sign in cannot be an audience too; give programs another one"
    return ""


def _of_rule(rule: Rule, for_people: bool) -> str:
    if not rule.group and not rule.subject:
        return "needs a group or a subject, as in group=staff"
    if rule.role == OPERATOR and rule.policies:
        return "gives policies to an operator, who would be none under them"
    if rule.tenant is None and not BUILT_IN.keys() >= set(rule.policies):
        return "has no tenant, so it can give only built-in policies"
    if not for_people and (rule.role == OPERATOR or rule.tenant is None):
        return "is for programs, so it needs a tenant and cannot make an operator"
    return ""
