"""`atoll tenant`: the owners of buckets."""

from datetime import datetime
from typing import Any

import click

from atoll.client.methods.people import TenantInfo
from atoll.client.model import parse_time
from tools.clikit.candidates import tenants
from tools.clikit.common_options import confirms, connects, lists
from tools.clikit.limits import LIMITS, limits, limits_text
from tools.clikit.output import Column, clean, emit, emit_one, time_text
from tools.clikit.rules import COMMAND, Case, needs
from tools.clikit.session import confirm, connect, note


@click.group()
def tenant() -> None:
    """Tenants own buckets. The users of a tenant share its buckets; other users do not see them. These commands are for
    operators.

    By default, each new user who is not an operator gets a new tenant. To let several users share buckets, create a
    tenant and add them to it:

    \b
      atoll tenant create team --quota 500GB
      atoll user create ben --tenant team
      atoll user create eva
      atoll user set eva --tenant team     # moves her, but not her buckets
    """


@tenant.command()
@click.argument("name")
@limits
@lists
@connects
def create(name: str, **fields: Any) -> None:
    """Create a tenant."""
    with connect() as client:
        _show(client.create_tenant(name, **fields))


@tenant.command("list")
@lists
@connects
def list_tenants() -> None:
    """List the tenants."""
    with connect() as client:
        infos = client.tenants()
    columns = [
        Column("NAME", lambda row: row["name"]),
        Column("STATE", lambda row: row["state"]),
        Column("LIMITS", lambda row: limits_text(row["limits"]["bytes"], row["limits"]["objects"])),
        Column("CREATED", lambda row: _created(parse_time(row["created"]))),
    ]
    emit((info.to_json() for info in infos), columns, lambda row: str(row["name"]))


@tenant.command()
@click.argument("name", metavar="TENANT", shell_complete=tenants)
@lists
@connects
def show(name: str) -> None:
    """Show one tenant."""
    with connect() as client:
        _show(client.tenant(name))


@tenant.command("set")
@needs(COMMAND, *LIMITS, Case("--enable/--disable", option="--enable"))
@click.argument("name", metavar="TENANT", shell_complete=tenants)
@click.option(
    "--enable/--disable",
    "enabled",
    default=None,
    help="Enable or disable all its users, with their sessions, access keys and share links.",
)
@limits
@lists
@connects
def set_(name: str, enabled: bool | None, **fields: Any) -> None:
    """Change a tenant's limits, or enable or disable it."""
    state = {None: None, True: "active", False: "disabled"}[enabled]
    with connect() as client:
        _show(client.change_tenant(name, state=state, **fields))


@tenant.command()
@click.argument("names", metavar="TENANT...", nargs=-1, required=True, shell_complete=tenants)
@confirms
@connects
def delete(names: tuple[str, ...]) -> None:
    """Delete tenants that have neither users nor buckets. The operators' tenant cannot be deleted."""
    with connect() as client:
        for name in names:
            confirm(f"Delete tenant {clean(client.tenant(name).name)}?")
            client.delete_tenant(name)
            note(clean(f"tenant {name} deleted"))


def _show(info: TenantInfo) -> None:
    lines = [
        ("tenant", info.name),
        ("state", info.state),
        ("limits", limits_text(info.max_bytes, info.max_objects)),
        ("created", _created(info.created)),
    ]
    emit_one(info.to_json(), info.name, lines)


def _created(moment: datetime) -> str:
    """The operators' tenant has the creation time 0."""
    return time_text(moment) if moment.timestamp() else "with the cluster"
