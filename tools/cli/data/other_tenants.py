"""What `ls` and `du` tell an operator about the buckets of other tenants."""

import sys
from collections.abc import Callable
from typing import Any

import click

from atoll.client.protocol import wire
from atoll.client.protocol.calls import Steps, read
from atoll.client.sync import Client
from atoll.errors import AtollError, Invalid
from tools.clikit.common_options import command_name
from tools.clikit.output import note
from tools.clikit.rules import Case, excludes

PROBE_PAGE = 50
"""Small, because a peer reads the rules of each bucket that it lists."""


def of_all_tenants[F: Callable[..., Any]](command: F) -> F:
    """Add the option --all, which becomes `everybody`."""
    command = excludes("--all", Case("a bucket", lambda given: given["target"]))(command)
    text = "Show the buckets of all tenants; for operators."
    return click.option("--all", "everybody", is_flag=True, help=text)(command)


def note_other_tenants(client: Client) -> None:
    """Tell an operator on stderr if the list of buckets that was just printed lacks those of other tenants."""
    sys.stdout.flush()
    command = f"`atoll {command_name()} --all`"
    try:
        if client._run_steps(_others_have_buckets()):
            note(f"other tenants have buckets, which are not shown here; {command} lists them")
    except Invalid:
        pass  # the sender may not list the buckets of all tenants
    except AtollError:
        note(f"cannot find out now whether other tenants have buckets; operators can try {command}")


def who_am_i() -> Steps[dict[str, Any]]:
    """Ask this before a question for operators, which would leave a refusal in the peers' logs for other users."""
    me: dict[str, Any] = yield read("/v1/auth/me", "who you are", dict[str, Any])
    return me


def _others_have_buckets() -> Steps[bool]:
    me = yield from who_am_i()
    if not me.get("operator"):
        return False
    after: str | None = ""
    while after is not None:
        query = wire.query({"all": "true", "limit": str(PROBE_PAGE), "after": after})
        page = yield read(f"/v1/buckets{query}", "list buckets", dict[str, Any])
        if any(bucket["tenant"] != me["tenant"] for bucket in page["buckets"]):
            return True
        after = page.get("next")
    return False
