"""/v1/policies and /v1/groups: the policies and groups that limit the rights of a tenant's users and access keys."""

from typing import Annotated, Final

from msgspec import UNSET, Struct, UnsetType

from atoll.errors import NotFound
from peer.base.shapes import Time, about
from peer.base.times import iso_time
from peer.gateway.api.context import Call
from peer.gateway.api.declare import route
from peer.identity.access.actions import Action
from peer.identity.access.identity import check_policy, warning_about
from peer.identity.accounts import records
from peer.identity.accounts.builtin import BUILT_IN
from peer.identity.accounts.named_records import MAX_NAME_BYTES, NamedRecords, R
from peer.identity.accounts.schema import Group, GroupToSet, Text, shown

MAX_LISTED_MEMBERS: Final = 1000
Name = Annotated[str, about("The name, which is case-sensitive.", maxLength=MAX_NAME_BYTES)]
InTenant = Annotated[
    str | None,
    about(
        "For operators: use this tenant instead of your own. It is required if another tenant has a policy or group of the"
        " name that the request is about."
    ),
]
Sought = Annotated[
    str | None,
    about(
        "Refuse the request if another tenant has this name, and `tenant` is missing. The list is not filtered."
    ),
]


class Policy(Struct):
    """A policy of a tenant."""

    name: str
    tenant: str
    policy: Text
    built_in: bool
    """Whether the policy is one that every tenant has, and that cannot be changed."""
    created: Time | None
    new: bool | UnsetType = UNSET
    """Whether the policy was created. Only in the answer to PUT."""
    warning: str | UnsetType = UNSET
    """A warning that parts of the policy have no effect. Only in the answer to PUT."""


class Policies(Struct):
    """The policies of a tenant: the built-in ones, then the others by name."""

    policies: list[Policy]


class PolicyToSet(Struct):
    policy: Text


class Groups(Struct):
    """The groups of a tenant, by name."""

    groups: list[Group]


@route("GET /v1/policies", "view_account", Action.Authenticated, errors=[404])
async def list_policies(call: Call, *, tenant: InTenant = None, name: Sought = None) -> Policies:
    """List the policies of your tenant.

    An access key that has grants, or that a policy limits, is refused.
    """
    if not call.principal.operator:
        call.principal.need_account()
    policies = call.context.accounts.policies
    owner = await _tenant_of(call, policies, name, tenant)
    built_in = [Policy(called, owner.name, text, True, None) for called, text in BUILT_IN.items()]
    return Policies(built_in + [_policy(policy, owner) for policy in await policies.of(owner.id)])


@route(
    "PUT /v1/policies/{policy}", "change_account", Action.Operate, what="the policy", audit="policy.set",
    errors=[(409, "BuiltIn: the name is reserved. TooMany: a tenant can have at most 1,000 policies.")],
)  # fmt: skip
async def set_tenant_policy(call: Call, name: Name, body: PolicyToSet, *, tenant: InTenant = None) -> Policy:
    """Create a policy, or replace its text. Every peer applies the change within 5 s."""
    policies = call.context.accounts.policies
    owner = await _audited_tenant(call, policies, name, tenant)
    check_policy(body.policy)
    is_new = not await policies.has(owner.id, name)
    call.audit_detail = "new" if is_new else "text replaced"
    answer = _policy(await policies.set(owner.id, name, body.policy), owner)
    answer.new, answer.warning = is_new, warning_about(body.policy) or UNSET
    return answer


@route(
    "DELETE /v1/policies/{policy}", "change_account", Action.Operate, audit="policy.delete",
    errors=[(409, "PolicyInUse: the message says where the policy is used. BuiltIn: a built-in policy cannot be deleted.")],
)  # fmt: skip
async def delete_tenant_policy(call: Call, name: Name, *, tenant: InTenant = None) -> None:
    """Delete a policy that no user, group, access key or provider's rule uses."""
    policies = call.context.accounts.policies
    await policies.delete((await _audited_tenant(call, policies, name, tenant)).id, name)


@route("GET /v1/groups", "view_account", Action.Operate, errors=[404])
async def list_groups(call: Call, *, tenant: InTenant = None, name: Sought = None) -> Groups:
    """List the groups of a tenant, with their members."""
    groups = call.context.accounts.groups
    owner = await _tenant_of(call, groups, name, tenant)
    listed = await groups.of(owner.id)
    members: dict[str, list[str]] = {group.name: [] for group in listed}
    if listed:
        async for user in groups.users(owner.id):
            for group in user.groups:
                if group in members and len(members[group]) < MAX_LISTED_MEMBERS:
                    members[group].append(user.name)
    return Groups([shown(Group, g, tenant=owner.name, members=sorted(members[g.name])) for g in listed])


@route(
    "PUT /v1/groups/{group}", "change_account", Action.Operate, what="the group", audit="group.set",
    errors=[(409, "TooMany: a tenant can have at most 1,000 groups.")],
)  # fmt: skip
async def set_group(call: Call, name: Name, body: GroupToSet, *, tenant: InTenant = None) -> Group:
    """Create a group, or replace its policies.

    To add a user to the group, change that user's `groups`.
    """
    accounts = call.context.accounts
    owner = await _audited_tenant(call, accounts.groups, name, tenant)
    policies = await accounts.policies.checked(owner.id, body.policies)
    is_new = not await accounts.groups.has(owner.id, name)
    call.audit_detail = f"policies: {', '.join(policies) or 'none'}"
    group = await accounts.groups.set(owner.id, name, policies)
    return shown(Group, group, tenant=owner.name, new=is_new)


@route(
    "DELETE /v1/groups/{group}", "change_account", Action.Operate, audit="group.delete",
    errors=[(409, "GroupInUse: the group has members, which the message names.")],
)  # fmt: skip
async def delete_group(call: Call, name: Name, *, tenant: InTenant = None) -> None:
    """Delete a group that has no members."""
    groups = call.context.accounts.groups
    await groups.delete((await _audited_tenant(call, groups, name, tenant)).id, name)


async def _tenant(call: Call, name: str | None) -> records.Tenant:
    tenants = call.context.accounts.tenants
    own = await tenants.get(call.principal.caller.tenant)
    if own is not None and name in (None, own.name):
        return own
    if name is None:
        raise NotFound("your tenant was deleted meanwhile", code="NoSuchTenant")
    call.context.gate.check(call.principal, Action.Operate)
    return await tenants.find(name)


async def _tenant_of(
    call: Call, table: NamedRecords[R], name: str | None, tenant: str | None
) -> records.Tenant:
    """The tenant whose policy or group `name` is meant. Only operators learn of other tenants."""
    owner = await _tenant(call, tenant)
    if name and tenant is None and call.principal.operator:
        await table.refuse_ambiguous(owner, name)
    return owner


async def _audited_tenant(
    call: Call, table: NamedRecords[R], name: str, tenant: str | None
) -> records.Tenant:
    """Return the tenant to change, and add its name to the request's audit entry."""
    owner = await _tenant_of(call, table, name, tenant)
    assert call.audited is not None
    kind, subject = call.audited
    call.audit(kind, f"{subject} of {owner.name}")
    return owner


def _policy(policy: records.Policy, tenant: records.Tenant) -> Policy:
    return Policy(policy.name, tenant.name, policy.text, False, iso_time(policy.created_us))
