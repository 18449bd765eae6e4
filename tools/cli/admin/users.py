"""`atoll user`: the users who can sign in."""

import sys
from collections.abc import Sequence
from typing import Any

import click

from atoll.client.methods.people import UserInfo
from atoll.client.model import parse_time
from atoll.errors import Conflict
from tools.cli.admin.policies import at_creation, group_option, policy_option
from tools.cli.admin.policy_files import names_in
from tools.clikit.candidates import tenants, users
from tools.clikit.common_options import confirms, connects, current, lists, to_be_set
from tools.clikit.limits import LIMITS, limits, limits_text
from tools.clikit.output import Column, clean, emit, emit_one, time_text
from tools.clikit.rules import COMMAND, Case, excludes, needs
from tools.clikit.session import confirm, connect, note, read_secret

ROLE = click.Choice(["user", "viewer", "operator"])
_LAPSED = "lapsed: no key or link works until the next sign-in"


@click.group()
def user() -> None:
    """Create and manage users. These commands are for operators.

    A new user gets a tenant of her own, and does not see your buckets. To connect an application, use
    `atoll mb BUCKET --key` instead.

    \b
      atoll user create ann --email ann@example.org     # asks for a password
      atoll key create --user ann                       # for her programs
    """


@user.command()
@excludes("--no-password", "--password-file")
@click.argument("name")
@click.option("--email", metavar="ADDRESS", help="For one-time codes and password resets.")
@click.option("--phone", metavar="NUMBER", help="For one-time codes by SMS.")
@click.option(
    "--role",
    type=ROLE,
    default="user",
    help="Operators manage cluster and accounts, viewers see the cluster.  [user]",
)
@click.option(
    "--tenant", metavar="NAME", shell_complete=tenants, help="Share the buckets of this tenant.  [a new one]"
)
@click.option("--password-file", metavar="FILE", help="File with the password; `-` reads stdin.")
@click.option(
    "--no-password", is_flag=True, help="Set no password; access keys and `atoll user link` still work."
)
@policy_option("Allow only what this policy allows; repeat it for several.")
@group_option("Make the user a member of this group of the tenant; repeat it for several.")
@limits
@confirms
@lists
@connects
def create(name: str, password_file: str | None, no_password: bool, **fields: Any) -> None:
    """Create a user. The password is asked for, or read from --password-file or ATOLL_PASSWORD.

    Without --tenant, an operator joins the operators' tenant, and any other user gets a new tenant.
    """
    fields["policies"] = at_creation("--policy", fields["policies"])
    fields["groups"] = at_creation("--group", fields["groups"])
    password = None if no_password else _password(password_file, f"Password of {name}")
    with connect() as client:
        try:
            created = client.create_user(name, password=password, **fields)
        except Conflict as error:
            if error.code != "NameRetired":
                raise
            confirm(
                f"A deleted user had the name {clean(name)}. Give the new one all that policies allow by that name, such"
                " as a home folder?"
            )
            created = client.create_user(name, password=password, reuse_name=True, **fields)
    _show(created)
    if created.warning:
        note(clean(f"warning: {created.warning}"))


@user.command("list")
@excludes("--tenant", "--search")
@click.option("--tenant", metavar="NAME", shell_complete=tenants, help="Only the users of this tenant.")
@click.option("--search", metavar="TEXT", help="Only users with this text in their name or e-mail address.")
@lists
@connects
def list_users(tenant: str | None, search: str | None) -> None:
    """List the users."""
    with connect() as client:
        infos = client.users(tenant=tenant, search=search)
    columns = [
        Column("NAME", lambda row: row["name"]),
        Column("ROLE", lambda row: row["role"]),
        Column("STATE", lambda row: _state(UserInfo.from_json(row))),
        Column("TENANT", lambda row: row["tenant"]),
        Column("EMAIL", lambda row: row["email"]),
        Column("CREATED", lambda row: time_text(parse_time(row["created"]))),
        Column(
            "SIGNED IN", lambda row: time_text(parse_time(row["signed_in"])) if row["signed_in"] else "never"
        ),
    ]
    if any(info.policies or info.groups or info.confined for info in infos):
        columns.append(Column("POLICIES", lambda row: _policies(UserInfo.from_json(row))))
    emit((info.to_json() for info in infos), columns, lambda row: str(row["name"]))


@user.command()
@click.argument("name", metavar="USER", shell_complete=users)
@lists
@connects
def show(name: str) -> None:
    """Show one user, named by name or e-mail address."""
    with connect() as client:
        _show(client.user(name))


@user.command("set")
@needs(
    COMMAND, "--email", "--phone", "--role", "--tenant", "--policy", "--group",
    Case("--confined/--unconfined", option="--confined"), *LIMITS, "--reset-factors", "--end-sessions",
)  # fmt: skip
@click.argument("name", metavar="USER", shell_complete=users)
@click.option("--email", metavar="ADDRESS", help='Another address; "" for none.')
@click.option("--phone", metavar="NUMBER", help='Another number; "" for none.')
@click.option("--role", type=ROLE, help="Operators manage the cluster and all accounts.")
@click.option(
    "--tenant",
    metavar="NAME",
    shell_complete=tenants,
    help="Move the user to this tenant; the buckets do not move.",
)
@policy_option('Replace the user\'s own policies; repeat it for several, "" for none.')
@group_option('Replace the user\'s groups; repeat it for several, "" for none.')
@click.option(
    "--confined/--unconfined",
    default=None,
    help="What the user may do without any policy or group: nothing (--confined), or everything in the tenant. A user who"
    " loses the last one becomes confined.",
)
@click.option("--reset-factors", is_flag=True, help="Remove the second factors of a user who has lost them.")
@click.option("--end-sessions", is_flag=True, help="Sign the user out everywhere; access keys keep working.")
@limits
@lists
@connects
def set_(name: str, **fields: Any) -> None:
    """Change a user.

    A user of the operators' tenant who loses the role of operator moves to a new tenant, unless you give --tenant. A
    tenant that was created for the user is deleted if the user leaves it empty.
    """
    fields |= {field: names_in(fields[field]) if fields[field] else None for field in ("policies", "groups")}
    with connect() as client:
        changed = client.change_user(name, **fields)
    _show(changed)
    if changed.warning:
        note(clean(f"warning: {changed.warning}"))


@user.command()
@click.argument("name", metavar="USER", shell_complete=users)
@click.option("--password-file", metavar="FILE", help="File with the password; `-` reads stdin.")
@confirms
@connects
def passwd(name: str, password_file: str | None) -> None:
    """Set a new password for a user. This ends all of the user's sessions.

    The password is asked for, or read from --password-file or ATOLL_PASSWORD.
    """
    password = _password(password_file, f"New password of {name}")
    with connect() as client:
        client.set_user_password(name, password)
    note(clean(f"the password of {name} was changed; all sessions end within 5 seconds"))


@user.command()
@needs("--mail", "--invite")
@click.argument("name", metavar="USER", shell_complete=users)
@click.option(
    "--invite",
    is_flag=True,
    help="Print a link at which a user without a password chooses one, within 7 days.",
)
@click.option("--mail", is_flag=True, help="Also mail the invitation to the user.")
@lists
@connects
def link(name: str, invite: bool, mail: bool) -> None:
    """Print a link that signs a user in, once.

    It works for 15 minutes, without the password. A second factor is still asked for.
    """
    with connect() as client:
        info = client.make_sign_in_link(name, invite=invite, mail=mail)
    emit_one(info.to_json(), info.url, [("link", info.url), ("works until", time_text(info.expires))])
    if mail:
        note(clean(f"the invitation was mailed to {name}"))


@user.command()
@click.argument("names", metavar="USER...", nargs=-1, required=True, shell_complete=users)
@connects
def disable(names: tuple[str, ...]) -> None:
    """Disable users. Their sessions, access keys and share links stop working after at most 5 seconds. Nothing is deleted.

    The command stops at the first error, so the users after that one are not disabled.
    """
    _set_state(names, "disabled")


@user.command()
@click.argument("names", metavar="USER...", nargs=-1, required=True, shell_complete=users)
@connects
def enable(names: tuple[str, ...]) -> None:
    """Enable disabled users again. Their access keys and share links work again; former sessions and invitations do not.

    This also activates a new user who has not confirmed the e-mail address yet.
    """
    _set_state(names, "active")


@user.command()
@click.argument("names", metavar="USER...", nargs=-1, required=True, shell_complete=users)
@confirms
@connects
def delete(names: tuple[str, ...]) -> None:
    """Delete users with their sessions, access keys and share links. Buckets belong to the tenant, so they stay.

    A tenant that was created for the user is deleted, too, if it has neither buckets nor other users.
    """
    with connect() as client:
        for name in names:
            info = client.user(name)
            confirm(f"Delete user {clean(info.name)}, with all access keys and links?")
            client.delete_user(name)
            note(clean(f"user {name} deleted; any buckets stay with the tenant {info.tenant}"))


def _set_state(names: Sequence[str], state: str) -> None:
    with connect() as client:
        for name in names:
            changed = client.change_user(name, state=state)
            note(clean(f"user {name} is {_state(changed, _LAPSED)}"))


def _password(file: str | None, prompt: str) -> str:
    import os

    if file is not None:
        return to_be_set(read_secret(file))
    if (given := os.environ.get("ATOLL_PASSWORD")) is not None:
        return to_be_set(given)
    if current().no_input or not sys.stdin.isatty():
        raise click.UsageError("a password is needed: --password-file FILE, or ATOLL_PASSWORD")
    return str(click.prompt(prompt, hide_input=True, confirmation_prompt=True, err=True))


def _show(info: UserInfo) -> None:
    lines = [
        ("user", info.name),
        ("role", info.role),
        ("state", _state(info, _LAPSED)),
        ("tenant", info.tenant),
        ("e-mail", info.email or "none"),
        ("phone", info.phone or "none"),
        ("signs in with", " and ".join(_sign_in_methods(info))),
        ("policies", _policies(info)),
        ("limits", limits_text(info.max_bytes, info.max_objects)),
        ("created", time_text(info.created)),
        ("signed in", "never" if info.signed_in is None else time_text(info.signed_in)),
    ]
    emit_one(info.to_json(), info.name, lines)


def _state(info: UserInfo, lapsed: str = "lapsed") -> str:
    return lapsed if info.lapsed and info.state == "active" else info.state


def _policies(info: UserInfo) -> str:
    named = ", ".join([*info.policies, *(f"group {name}" for name in info.groups)])
    if info.confined:
        return f"{named} (confined)" if named else "none, and confined: may do nothing"
    return named or "none"


def _sign_in_methods(info: UserInfo) -> list[str]:
    if info.sso:
        return ["single sign-on, through a provider"]
    if not info.password:
        return ["nothing; there is no password"]
    return ["a password", *([f"a second factor ({', '.join(info.factors)})"] if info.factors else [])]
