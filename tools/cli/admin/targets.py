"""`atoll target`: the webhooks that buckets may notify."""

import click

from atoll.errors import Unavailable
from tools.clikit.candidates import targets, tenants
from tools.clikit.common_options import confirms, connects, current, lists
from tools.clikit.output import Column, clean, emit, emit_one
from tools.clikit.session import confirm, connect, note


@click.group()
def target() -> None:
    """Webhooks that buckets may notify of changes. Operators allow them:

    \b
      atoll target create hooks https://example.org/atoll
      atoll target test hooks
      atoll bucket notify photos --to hooks --events put --suffix .jpg
    """


@target.command()
@click.argument("name")
@click.argument("url", metavar="URL")
@click.option("--local", is_flag=True, help="Allow an address on a peer's own machine, or a link-local one.")
@click.option(
    "--tenant", metavar="NAME", shell_complete=tenants, help="Only the buckets of this tenant may use it."
)
@lists
@connects
def create(name: str, url: str, local: bool, tenant: str | None) -> None:
    """Allow a webhook. The secret that signs its requests is shown only now."""
    with connect() as client:
        created = client.create_target(name, url, local=local, tenant=tenant)
    lines = [("target", created.name), ("url", created.url), ("secret", str(created.secret))]
    emit_one(created.to_json(), created.name, lines)
    if current().output == "table":
        note("keep the secret: it is not shown again")


@target.command("list")
@lists
@connects
def list_targets() -> None:
    """List the targets. Users who are not operators see only the names of those that they may use."""
    with connect() as client:
        infos = client.targets()
    columns = [
        Column("NAME", lambda row: row["name"]),
        Column("URL", lambda row: row["url"]),
        Column("FOR", lambda row: row["tenant"] or "all tenants"),
        Column("LOCAL", lambda row: "yes" if row["local"] else "no"),
    ]
    emit((info.to_json() for info in infos), columns, lambda row: str(row["name"]))


@target.command()
@click.argument("name", metavar="TARGET", shell_complete=targets)
@connects
def test(name: str) -> None:
    """Send a test event. Exit code 5 if the webhook does not accept it.

    `atoll target test @alert` sends a trial message to the mail addresses and webhooks of the peer's --alert.
    """
    with connect() as client:
        problem = client.test_target(name)
    if name == "@alert":
        failed, done = "the trial message has not reached", "all receivers accepted a trial message"
    else:
        failed, done = (
            f"the target {name} did not accept the test event:",
            f"the target {name} accepted a test event",
        )
    if problem:
        raise Unavailable(f"{failed} {problem}")
    note(clean(done))


@target.command()
@click.argument("names", metavar="TARGET...", nargs=-1, required=True, shell_complete=targets)
@confirms
@connects
def delete(names: tuple[str, ...]) -> None:
    """Delete targets. Events that are still waiting for them are dropped."""
    with connect() as client:
        for name in names:
            confirm(f"Delete target {clean(name)}, with the events that are waiting for it?")
            client.delete_target(name)
            note(clean(f"target {name} deleted"))
