"""`atoll audit`: shows who changed accounts, buckets and the cluster, and who signed in."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

import click

from atoll.client.model import parse_time
from atoll.client.sync import Client
from atoll.errors import Invalid
from peer.runtime.option import parse_time as parse_duration_s
from tools.clikit.common_options import connects, lists
from tools.clikit.output import Column, emit, time_text
from tools.clikit.rules import Case, needs
from tools.clikit.session import connect


class Moment(click.ParamType):  # type: ignore[type-arg]  # generic only in newer versions
    """An ISO time (UTC unless it has a zone), or how long ago, as in 2h or 7d."""

    name = "TIME"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> datetime:
        if isinstance(value, datetime):
            return value
        try:
            time = datetime.fromisoformat(value)
            return time if time.tzinfo else time.replace(tzinfo=UTC)
        except ValueError:
            pass
        try:
            return datetime.now(UTC) - timedelta(seconds=parse_duration_s(value))
        except Invalid, OverflowError:
            self.fail(f"{value!r} is not a time; write it like 2027-01-31T12:00, 7d or 30min", param, ctx)


@click.command()
@needs("--until", Case("an earlier --since", lambda given: given["since"] < given["until"]))
@click.option(
    "--since", type=Moment(), default="1d", show_default=True, help="Start at this time; 7d is a week ago."
)
@click.option("--until", type=Moment(), help="End before this time.")
@click.option("--user", metavar="NAME", help="Only entries by or about this user.")
@click.option(
    "--kind", metavar="KIND", help="Only kinds that begin with this: session, user, key, cluster, ..."
)
@lists
@connects
def audit(since: datetime, until: datetime | None, user: str | None, kind: str | None) -> None:
    """Show sign-ins, failures, and changes of accounts, buckets and the cluster, the oldest first. For operators.

    Failures from one network are recorded only up to a limit for each hour.

    \b
      atoll audit --since 400d -o jsonl > audit.jsonl     # everything that is kept
      atoll audit --user ann --kind session
    """
    columns = [
        Column("TIME", lambda row: time_text(parse_time(row["time"]))),
        Column("WHAT HAPPENED", lambda row: row["text"]),
        Column("KIND", lambda row: row["kind"]),
        Column("FROM", lambda row: row["network"]),
        Column("KEY", lambda row: row.get("access_key", "")),
    ]
    with connect() as client:
        emit(_rows(client, since, until, user, kind), columns, lambda row: str(row["kind"]))


def _rows(
    client: Client, since: datetime, until: datetime | None, user: str | None, kind: str | None
) -> Iterator[dict[str, Any]]:
    after: str | None = None
    while True:
        rows, after = client.audit(since, until, user=user, kind=kind, after=after)
        yield from rows
        if after is None:
            return
