"""`atoll policy` and `atoll group`: limit the rights of users and access keys."""

import difflib
from collections.abc import Callable, Sequence
from typing import Any

import click

from atoll.client.methods.policies import GroupInfo, PolicyInfo
from atoll.client.sync import Client
from atoll.errors import NotFound
from tools.cli.admin.policy_files import names_in, read_policy
from tools.clikit import candidates
from tools.clikit.common_options import confirms, connects, current, lists
from tools.clikit.output import Column, clean, clean_lines, emit, emit_one, write
from tools.clikit.rules import COMMAND, needs
from tools.clikit.session import confirm, connect, note

in_tenant = click.option(
    "--tenant", metavar="NAME", shell_complete=candidates.tenants, help="In this tenant.  [your own]"
)


def policy_option[F: Callable[..., Any]](help: str) -> Callable[[F], F]:
    return click.option(
        "--policy", "policies", metavar="NAME", multiple=True, shell_complete=candidates.policies, help=help
    )


def group_option[F: Callable[..., Any]](help: str) -> Callable[[F], F]:
    return click.option(
        "--group", "groups", metavar="NAME", multiple=True, shell_complete=candidates.groups, help=help
    )


def at_creation(flag: str, given: Sequence[str]) -> list[str] | None:
    """Parse the policies or groups of a new user or key. Refuses "", so an unset variable cannot lift the limit."""
    if not all(names_in([value]) for value in given):
        raise click.UsageError(f"{flag} is empty; give a name, or leave the option out")
    return names_in(given) or None


@click.group()
def policy() -> None:
    """Policies limit what users, groups and access keys may do in their tenant. Operators manage them.

    They are written as for AWS or MinIO. readonly, readwrite, writeonly and backup are built in. For the policy of a
    bucket see `atoll bucket policy`. --tenant is required for a name that another tenant has.

    \b
      atoll tenant create family
      atoll policy set home home.json --tenant family
      atoll user create kim --tenant family --policy home
      atoll key create --user kim --policy readonly
    """


@policy.command("set")
@click.argument("name", shell_complete=candidates.policies)
@click.argument("file", type=click.Path(allow_dash=True, readable=False))
@in_tenant
@lists
@connects
def set_policy(name: str, file: str, tenant: str | None) -> None:
    """Create or replace a policy, from a JSON file; `-` reads stdin. It takes effect on all peers within 5 seconds.

    The file may also be the output of `mc admin policy info` or `aws iam get-policy-version`.
    """
    document = read_policy(file)
    with connect() as client, document.located():
        saved = client.set_policy(name, document.text, tenant=tenant)
    emit_one(saved.to_json(), saved.name, [("policy", saved.name), ("tenant", saved.tenant)])
    _note_result("policy", saved)


@policy.command()
@click.argument("name", metavar="POLICY", shell_complete=candidates.policies)
@in_tenant
@lists
@connects
def show(name: str, tenant: str | None) -> None:
    """Print a policy, in the form that `atoll policy set` reads."""
    with connect() as client:
        info = _find_by_name("policy", name, client.policies(tenant=tenant, looking_for=name), tenant)
    if current().output == "table":
        write(clean_lines(info.text.replace("\r\n", "\n").expandtabs(4).rstrip()))
    else:
        emit_one(info.to_json(), info.name, [])


@policy.command("list")
@in_tenant
@lists
@connects
def list_policies(tenant: str | None) -> None:
    """List the policies of a tenant, and the built-in ones."""
    with connect() as client:
        infos = client.policies(tenant=tenant)
    columns = [
        Column("NAME", lambda row: row["name"]),
        Column("TENANT", lambda row: "(built in)" if row["built_in"] else row["tenant"]),
    ]
    emit((info.to_json() for info in infos), columns, lambda row: str(row["name"]))
    _note_other_tenants(tenant)


@policy.command("delete")
@click.argument("names", metavar="POLICY...", nargs=-1, required=True, shell_complete=candidates.policies)
@in_tenant
@confirms
@connects
def delete_policies(names: tuple[str, ...], tenant: str | None) -> None:
    """Delete policies. A policy that is in use cannot be deleted."""
    _delete("policy", names, tenant, Client.policies, Client.delete_policy)


@click.group()
def group() -> None:
    """Groups give the same policies to several users of a tenant. These commands are for operators.

    --tenant is required for a name that another tenant has.

    \b
      atoll tenant create office
      atoll group set staff --policy readonly --tenant office
      atoll user create lea --tenant office --group staff
    """


@group.command("set")
@needs(COMMAND, "--policy")
@click.argument("name", shell_complete=candidates.groups)
@policy_option('A policy of its members; repeat it for several, "" for none.')
@in_tenant
@lists
@connects
def set_group(name: str, policies: tuple[str, ...], tenant: str | None) -> None:
    """Create a group, or replace its policies. `atoll user set USER --group NAME` makes a user a member."""
    with connect() as client:
        info = client.set_group(name, names_in(policies), tenant=tenant)
    lines = [("group", info.name), ("tenant", info.tenant), ("policies", ", ".join(info.policies) or "none")]
    emit_one(info.to_json(), info.name, lines)
    _note_result("group", info)


@group.command("list")
@in_tenant
@lists
@connects
def list_groups(tenant: str | None) -> None:
    """List the groups of a tenant, with their members."""
    with connect() as client:
        infos = client.groups(tenant=tenant)
    columns = [
        Column("NAME", lambda row: row["name"]),
        Column("TENANT", lambda row: row["tenant"]),
        Column("POLICIES", lambda row: ", ".join(row["policies"]) or "none"),
        Column("MEMBERS", lambda row: ", ".join(row.get("members", ())) or "none"),
    ]
    emit((info.to_json() for info in infos), columns, lambda row: str(row["name"]))
    _note_other_tenants(tenant)


@group.command("delete")
@click.argument("names", metavar="GROUP...", nargs=-1, required=True, shell_complete=candidates.groups)
@in_tenant
@confirms
@connects
def delete_groups(names: tuple[str, ...], tenant: str | None) -> None:
    """Delete groups. A group with members cannot be deleted."""
    _delete("group", names, tenant, Client.groups, Client.delete_group)


def _note_result(kind: str, saved: PolicyInfo | GroupInfo) -> None:
    if saved.new:
        note(clean(f"{kind} {saved.name} created in tenant {saved.tenant}"))
    if saved.warning:
        note(clean(f"warning: {saved.warning}"))


def _note_other_tenants(tenant: str | None) -> None:
    if tenant is None and current().output == "table":
        note("this is only your own tenant; operators see another with --tenant NAME, of `atoll tenant list`")


def _delete(
    kind: str,
    names: Sequence[str],
    tenant: str | None,
    list_all: Callable[..., Any],
    delete: Callable[..., Any],
) -> None:
    with connect() as client:
        infos = [
            _find_by_name(kind, name, list_all(client, tenant=tenant, looking_for=name), tenant)
            for name in dict.fromkeys(names)
        ]
        for info in infos:
            confirm(clean(f"Delete {kind} {info.name} of tenant {info.tenant}?"))
            delete(client, info.name, tenant=tenant)
            note(clean(f"{kind} {info.name} deleted"))


def _find_by_name(kind: str, name: str, known: Sequence[Any], tenant: str | None) -> Any:
    for info in known:
        if [info.name] == names_in([name]):
            return info
    near = difflib.get_close_matches(name, [info.name for info in known], 1)
    where = f"tenant {tenant}" if tenant else "your tenant"
    advice = (
        f"did you mean {near[0]}?" if near else f"`atoll {kind} list --tenant NAME` lists those of a tenant"
    )
    raise NotFound(f"there is no {kind} {name!r} in {where}; {advice}", code=f"NoSuch{kind.title()}")
