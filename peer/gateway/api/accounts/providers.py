"""/v1/providers: the OpenID Connect providers that the cluster trusts. For operators."""

import asyncio
import math
from typing import Annotated, Final

from msgspec import UNSET, Meta, Struct, UnsetType, field

from atoll.errors import invalid_argument
from peer.base.shapes import about
from peer.base.words import counted
from peer.gateway.api.accounts.sso import redirect_urls
from peer.gateway.api.accounts.users import locked_out
from peer.gateway.api.context import Call
from peer.gateway.api.declare import route
from peer.identity.access.actions import Action
from peer.identity.accounts import providers as stored
from peer.identity.accounts.records import NO_USER, OPERATOR, OPERATORS_TENANT, SSO, USER, encode
from peer.identity.accounts.schema import MAX_LIFETIME_S, Role, shown
from peer.identity.accounts.users import check_role
from peer.identity.oidc import checkup, settings
from peer.identity.oidc.people import People

MAX_RULES: Final = 200
MAX_RECORD_BYTES: Final = 48 << 10
_OWN_ACCOUNT: Final = "OwnAccount: the sender could not sign in as an operator any more."
ProviderName = Annotated[str, about("A provider's name.")]
Text = Annotated[str, Meta(max_length=255)]
Word = Annotated[str, Meta(min_length=1, max_length=255)]
Words = Annotated[list[Word], Meta(max_length=20)]


class ProviderRule(Struct):
    """Gives rights to the people who match both patterns, in which `*` stands for any text. One of the two patterns may be
    left out."""

    group: Text = ""
    subject: Text = ""
    tenant: Text = ""
    """The tenant of these people. By default each gets a tenant of their own, and an operator joins the tenant of the
    operators."""
    role: Role = USER
    policies: Words = field(default_factory=list)
    """The policies of these people. Without any, they may use the whole tenant."""


class ProviderSettings(Struct, kw_only=True):
    issuer: Annotated[str, Meta(max_length=1024)]
    """The issuer, exactly as it appears in the provider's tokens."""
    client_id: Text = ""
    audiences: Words = field(default_factory=list)
    """A token for one of these audiences can be exchanged for temporary keys (AssumeRoleWithWebIdentity)."""
    scopes: Words = field(default_factory=list)
    """The scopes to request. By default: openid, profile, email and groups, as far as the provider offers them."""
    name_claim: Word = "preferred_username"
    groups_claim: Word = "groups"
    label: Annotated[str, Meta(max_length=64)] = ""
    """The text of the provider's button on the sign-in page. Without a label, nobody signs in through the provider."""
    ca: str = ""
    """Certificates in PEM format, which are trusted for this provider in place of the system's."""
    local: bool = False
    """Whether the provider may use plain HTTP, and have an address of the peers' own machines."""
    lapse_s: Annotated[float, Meta(ge=0, le=MAX_LIFETIME_S)] | UnsetType = UNSET
    """A person's sessions, access keys and links work only for this many seconds after their last sign-in. 0 means no
    limit, and is left out of answers. If a request leaves the field out, it stays as it is. Until you choose a value, a
    provider with a label has 30 days."""
    rules: Annotated[list[ProviderRule], Meta(max_length=MAX_RULES)] = field(default_factory=list)


class ProviderToSet(ProviderSettings, kw_only=True):
    secret: Annotated[str, Meta(max_length=1024)] | None = None
    """The client secret. If it is left out, it stays as it is, unless the issuer changes. An empty string removes it."""


class Provider(ProviderSettings, kw_only=True):
    """An OpenID Connect provider."""

    name: str
    has_secret: bool
    redirect_urls: list[str]
    """The redirect URLs that you must register at the provider."""
    changes: list[str] | UnsetType = UNSET
    """After PUT: the fields that differ from before; ["name"] for a new provider."""
    problems: list[str] | UnsetType = UNSET
    """What is wrong with the provider, if `check` was given."""
    warning: str | UnsetType = UNSET
    """After PUT: a warning that the sender may no longer be an operator after the next sign-in."""


class Providers(Struct):
    """All providers, sorted by name."""

    providers: list[Provider]


@route("GET /v1/providers", "view_account", Action.Operate)
async def list_providers(
    call: Call,
    *,
    check: Annotated[
        bool, about("Try each provider from the answering peer, and report what is wrong.")
    ] = False,
) -> Providers:
    """List the OpenID Connect providers."""
    accounts, env = call.context.accounts, call.context.replica.env
    records = await accounts.providers.all()
    entries = [_entry(call, record) for record in records]
    if check:
        checks = [checkup.problems_of(env, accounts, record, redirect_urls(call)[0]) for record in records]
        for entry, problems in zip(entries, await asyncio.gather(*checks), strict=True):
            entry.problems = problems
    return Providers(entries)


@route(
    "PUT /v1/providers/{provider}", "change_account", Action.Operate, what="the provider",
    max_body_bytes=2 * MAX_RECORD_BYTES, errors=[(409, f"TooManyProviders. {_OWN_ACCOUNT}"), 501],
)  # fmt: skip
async def set_provider(
    call: Call,
    name: ProviderName,
    body: ProviderToSet,
    *,
    plan: Annotated[bool, about("Change nothing, and only report what would change.")] = False,
) -> Provider:
    """Create an OpenID Connect provider, or replace its settings.

    Changing the issuer, the audiences or the rules ends the provider's temporary keys.
    """
    if not plan:
        call.audit("provider.set", name)
    accounts, providers = call.context.accounts, call.context.accounts.providers
    others = {provider.name: provider for provider in await providers.all()}
    now_us = call.context.replica.env.wall_us()
    if old := others.pop(name, None):
        old = old.with_lapse_begun(now_us)
    secret = providers.secret_of(old) if old else ""
    if old and secret and body.secret is None and old.issuer != body.issuer:
        raise invalid_argument("the secret is not sent to another issuer; give it again")
    rules = [await _rule(call, rule) for rule in body.rules]
    new = stored.Provider(
        name, body.issuer, body.client_id, old.sealed if old else b"", tuple(body.audiences), tuple(body.scopes),
        body.name_claim, body.groups_claim, body.label.strip(), body.ca, body.local, tuple(rules),
        old.created_us if old else now_us, more=old.more if old else None,
    ).marked()  # fmt: skip
    if body.secret not in (None, secret):
        new = new._replace(sealed=providers.seal(name, body.secret or ""))
    new = _with_requested_lapse(new, old, body.lapse_s)
    settings.check(new, list(others.values()), old)
    if len(encode(new)) > MAX_RECORD_BYTES:
        raise invalid_argument(f"`ca` and the rules are larger than {MAX_RECORD_BYTES >> 10} KiB")
    entry = _entry(call, new)
    entry.changes = ["name"] if old is None else _changes(old, new)
    changes = "new" if old is None else f"changed: {', '.join(entry.changes) or 'nothing'}"
    call.audit_detail = f"{changes}; issuer {new.issuer}; {counted(len(rules), 'rule')}"
    entry.warning = await _check_lockout(call, old, new) or UNSET
    if not plan:
        for rule in rules:
            await accounts.policies.checked(NO_USER if rule.tenant is None else rule.tenant, rule.policies)
        if old and (old.issuer != new.issuer or not new.label):
            await People(accounts).hand_lapse(old)
        await providers.put(new)
        if new.lapse_s or (old and old.lapse_s):
            await People(accounts).hand_lapse(new)
    return entry


def _with_requested_lapse(
    new: stored.Provider, old: stored.Provider | None, lapse_s: float | UnsetType
) -> stored.Provider:
    # A client that sends the default back, as `atoll provider set` does, has not chosen it.
    repeats_default = old is not None and not old.has_chosen_lapse and lapse_s == old.lapse_s != 0
    if lapse_s is not UNSET and not repeats_default:
        new = new.with_lapse(math.ceil(lapse_s))
    # Unlike an upgrade, getting a label does not count as a sign-in. That would revive people who have lapsed.
    return new.with_lapse_begun(0)


@route(
    "DELETE /v1/providers/{provider}",
    "change_account",
    Action.Operate,
    audit="provider.delete",
    errors=[(409, _OWN_ACCOUNT)],
)
async def delete_provider(call: Call, name: ProviderName) -> None:
    """Delete an OpenID Connect provider, which ends its temporary keys.

    The provider's users keep their accounts. Their sessions and access keys work until they lapse.
    """
    providers = call.context.accounts.providers
    if old := next((provider for provider in await providers.all() if provider.name == name), None):
        await _check_lockout(call, old, None)
        await People(call.context.accounts).hand_lapse(
            old.with_lapse_begun(call.context.replica.env.wall_us())
        )
    await providers.delete(name)


async def _check_lockout(call: Call, old: stored.Provider | None, new: stored.Provider | None) -> str:
    """Raise Conflict if the sender could no longer sign in as an operator. Warn if that depends on unknown groups."""
    accounts, id = call.context.accounts, call.principal.caller.user
    if old is None or not id or not (user := await accounts.users.get(id)).sso:
        return ""
    issuer, subject = (user.more or {})[SSO]

    def operator_groups(provider: stored.Provider | None) -> set[str]:
        """The groups that make the sender an operator; "" stands for any group."""
        rules = provider.rules if provider and provider.label and provider.issuer == issuer else ()
        return {
            rule.group
            for rule in rules
            if rule.role == OPERATOR and rule._replace(group="").matches(subject, ())
        }

    before, after = operator_groups(old), operator_groups(new)
    if before and not after:
        raise locked_out()
    if "" in after or before <= after:
        return ""
    return (
        f"you stay an operator only if you are in the group {' or '.join(sorted(after))};"
        " sign in in another browser before you end this session"
    )


async def _rule(call: Call, rule: ProviderRule) -> stored.Rule:
    record = stored.Rule(rule.group, rule.subject, role=check_role(rule.role), policies=tuple(rule.policies))
    if name := rule.tenant or (OPERATORS_TENANT.name if rule.role == OPERATOR else ""):
        tenant = await call.context.accounts.tenants.find(name)
        return record._replace(tenant=tenant.id, tenant_name=rule.tenant and tenant.name)
    return record


def _changes(old: stored.Provider, new: stored.Provider) -> list[str]:
    names = [name for name in ProviderSettings.__struct_fields__ if getattr(old, name) != getattr(new, name)]
    return names + (["secret"] if old.sealed != new.sealed else [])


def _entry(call: Call, record: stored.Provider) -> Provider:
    rules = [ProviderRule(r.group, r.subject, r.tenant_name, r.role, list(r.policies)) for r in record.rules]
    urls = redirect_urls(call) if record.label else []
    return shown(Provider, record, rules=rules, has_secret=bool(record.sealed), redirect_urls=urls)
